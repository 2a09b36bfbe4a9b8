//! `Debug` that people can read: keys, values and headers as text, and errors as their message.

use std::fmt::{self, Debug, Formatter};

/// Wraps bytes, optional bytes or headers so that `Debug` prints them as text.
pub(crate) struct AsText<'a, T: ?Sized>(pub(crate) &'a T);

impl Debug for AsText<'_, [u8]> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(self.0) {
            Ok(text) => text.fmt(f),
            Err(_) => write!(f, "b\"{}\"", self.0.escape_ascii()),
        }
    }
}

impl Debug for AsText<'_, Option<Vec<u8>>> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.as_deref().map(AsText).fmt(f)
    }
}

impl<N: AsRef<[u8]>> Debug for AsText<'_, Vec<(N, Option<Vec<u8>>)>> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let headers = self.0.iter();
        let headers = headers.map(|(name, value)| (AsText(name.as_ref()), AsText(value)));
        f.debug_map().entries(headers).finish()
    }
}

/// Implements `Debug` for a struct. List all of its fields: those after the semicolon are printed as text, and
/// those after `hide` are left out.
macro_rules! debug_as_text {
    ($name:ident: $($plain:ident),+; $($text:ident),+ $(; hide $($hidden:ident),+)?) => {
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let Self { $($plain,)+ $($text,)+ $($($hidden: _,)+)? } = self;
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($plain), $plain))+
                    $(.field(stringify!($text), &$crate::base::debug_text::AsText($text)))+
                    .finish()
            }
        }
    };
}

pub(crate) use debug_as_text;

/// Implements `Debug` as `Display`, for an error that `main` may return. Rust prints that with `Debug`, and a variant's
/// name does not say what to do.
macro_rules! debug_as_display {
    ($name:ident) => {
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
    };
}

pub(crate) use debug_as_display;
