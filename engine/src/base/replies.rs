//! A type-erased reply channel, so that a worker thread need not know the requester.

use std::fmt;
use std::sync::Arc;

/// Sends responses of one type back to the requesting thread.
pub(crate) struct Replies<T>(Arc<dyn Fn(T) -> bool + Send + Sync>);

impl<T> Replies<T> {
    /// Wraps `send`, which returns true while the receiver exists.
    pub(crate) fn new(send: impl Fn(T) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(send))
    }

    /// Sends a response. Returns true if the receiver still exists.
    pub(crate) fn send(&self, response: T) -> bool {
        (self.0)(response)
    }

    /// Returns true for clones of one sender.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T: 'static> Replies<T> {
    /// Returns a sender of another type, whose messages `wrap` converts before they are sent.
    pub(crate) fn map<U>(&self, wrap: impl Fn(U) -> T + Send + Sync + 'static) -> Replies<U> {
        let replies = self.clone();
        Replies::new(move |message| replies.send(wrap(message)))
    }
}

impl<T> Clone for Replies<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for Replies<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Replies")
    }
}
