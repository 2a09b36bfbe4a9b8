//! Routes whose records the application reads as a stream.

use keyway_core::Timestamp;

use super::Member;
use crate::cluster::Cluster;
use crate::stream::OpenStream;

impl<C: Cluster> Member<C> {
    /// Stops the member when a stream is dropped, and ends the streams when the member stops.
    pub(super) fn watch_streams(&mut self, now: Timestamp) {
        if self.streams.is_empty() {
            return;
        }
        if !self.shared.is_stopping() && self.streams.iter().any(OpenStream::is_dropped) {
            tracing::info!("the stream of records was dropped");
            self.stop_soon(now);
        }
        if self.shared.is_stopping() {
            self.streams.clear();
        } else if self.is_rebalancing() {
            self.streams.iter().for_each(OpenStream::withdraw_cancelled);
        }
    }
}
