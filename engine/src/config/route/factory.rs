//! Factories for stateful handlers. One configuration can start many members, and each gets its own handler instance.

use std::fmt;
use std::sync::Arc;

use super::Route;
use crate::api::handler::Handler;
use crate::api::hooks::observers::combine_observers;
use crate::api::observer::Observer;
use crate::config::resolved::Settings;

/// A handler, and the observer that it needs.
type HandlerInstance = (Handler, Option<Arc<dyn Observer>>);

/// Creates the handler of one member.
#[derive(Clone)]
pub(crate) struct HandlerFactory(Arc<dyn Fn() -> HandlerInstance + Send + Sync>);

impl fmt::Debug for HandlerFactory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HandlerFactory")
    }
}

impl Route {
    /// Creates a route with a handler instance per member. The first instance only determines the handler's kind.
    pub(super) fn for_each_member(
        make: impl Fn() -> HandlerInstance + Send + Sync + 'static,
    ) -> Self {
        let mut route = Self::new(make().0);
        route.needs.factory = Some(HandlerFactory(Arc::new(make)));
        route
    }
}

impl Settings {
    /// Returns the settings of one member, with fresh instances of stateful handlers.
    pub(crate) fn of_new_member(mut self) -> Self {
        for route in &mut self.routes {
            if let Some(HandlerFactory(make)) = &route.needs.factory {
                let (handler, observer) = make();
                route.handler = handler;
                self.observer = combine_observers(observer.into_iter().chain(self.observer));
            }
        }
        self
    }
}
