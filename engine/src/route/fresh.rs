//! Handlers that keep something. One configuration can start many members, and each gets such a handler anew.

use std::fmt;
use std::sync::Arc;

use super::Route;
use crate::handler::Handler;
use crate::hooks::observers::joined;
use crate::observer::Observer;
use crate::settings::Settings;

/// A handler, and the observer that it needs.
type Made = (Handler, Option<Arc<dyn Observer>>);

/// The maker of one member's handler.
#[derive(Clone)]
pub(crate) struct Fresh(Arc<dyn Fn() -> Made + Send + Sync>);

impl fmt::Debug for Fresh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fresh")
    }
}

impl Route {
    /// Makes a route whose handler is made for each member. The first one only tells the handler's kind.
    pub(super) fn for_each_member(make: impl Fn() -> Made + Send + Sync + 'static) -> Self {
        let mut route = Self::new(make().0);
        route.needs.fresh = Some(Fresh(Arc::new(make)));
        route
    }
}

impl Settings {
    /// Returns the settings of one member, with handlers that have kept nothing yet.
    pub(crate) fn of_new_member(mut self) -> Self {
        for route in &mut self.routes {
            if let Some(Fresh(make)) = &route.needs.fresh {
                let (handler, observer) = make();
                route.handler = handler;
                self.observer = joined(observer.into_iter().chain(self.observer));
            }
        }
        self
    }
}
