//! The types that can name an output's topic.

use std::borrow::Cow;
use std::sync::Arc;

/// A topic's name, as any string of the standard library. An `Arc<str>` is shared, and the others are copied.
// `Into<Arc<str>>` lacks `&String`, and `AsRef<str>` would copy an `Arc<str>` for each output.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a topic's name",
    note = "pass a `&str`, a `String` or an `Arc<str>`"
)]
pub trait IntoTopic {
    /// Returns the name.
    fn into_topic(self) -> Arc<str>;
}

impl IntoTopic for Arc<str> {
    fn into_topic(self) -> Arc<str> {
        self
    }
}

impl IntoTopic for &Arc<str> {
    fn into_topic(self) -> Arc<str> {
        Arc::clone(self)
    }
}

macro_rules! copied {
    ($($string:ty),+) => {
        $(impl IntoTopic for $string {
            fn into_topic(self) -> Arc<str> {
                Arc::from(AsRef::<str>::as_ref(&self))
            }
        })+
    };
}

copied!(&str, String, &String, Box<str>, Cow<'_, str>);
