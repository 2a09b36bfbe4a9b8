//! Settings of riders: a few bytes of the application's own beside each committed offset.

use std::sync::Arc;
use std::time::Duration;

use super::Builder;
#[cfg(feature = "serde")]
use crate::api::rider::serde_state::{self, SerdeState};
use crate::api::rider::{Assigned, IntoRiderState, RiderContext, Riders, state_factory};

/// # Riders
impl Builder {
    /// Sets the function that supplies *riders*: a few bytes of the application's own that are committed beside a
    /// partition's offset. [`Builder::on_assigned`] gets them back when the partition is assigned. Default: none.
    ///
    /// The supplier is called once for each partition of a commit, on a thread of its own, with the offset that the commit
    /// carries. It returns `None` for a commit without a rider.
    ///
    /// A rider that is computed from the [`RiderContext`] alone, such as a stream time, agrees with its commit. Handlers keep
    /// running meanwhile, so state that they share with the supplier may be *ahead* of the committed offset and hole map.
    /// For such state use [`Builder::rider_state`].
    ///
    /// Only the rider is lost after a panic, an empty value, more than [`max_bytes`](crate::RiderContext::max_bytes),
    /// or a result later than [`Builder::supplier_timeout`]. The offset and the hole map are still committed, and the
    /// next reader gets [`Rider::Dropped`](crate::Rider::Dropped). The supplier is called again at the next commit, or after
    /// a backoff of 1 s to 60 s if the partition is idle.
    ///
    /// Every member of the group must understand riders. Java's Parallel Consumer does not.
    pub fn rider(
        self,
        supplier: impl Fn(&RiderContext) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Self {
        self.set_riders(Riders::Supplier {
            supplier: Arc::new(supplier),
            refresh: None,
        })
    }

    /// Keeps a state for each partition, which changes with its records and is the rider of each commit. Offset, hole
    /// map and state are always consistent: a record's update is in the committed state exactly when the commit marks
    /// the record done. Default: none.
    ///
    /// Handlers change the state by returning [`Outcome::done_with`](crate::Outcome::done_with), and read it with
    /// [`Record::rider`](crate::Record::rider). With the feature `serde`, `serde_state` encodes and restores a state for you.
    ///
    /// `restore` returns a partition's initial state, built from the rider of its last commit, or a `Result` of it. It is called before any
    /// record of the partition starts, on the engine's own thread, and must not block.
    ///
    /// - An error of `restore`, or a panic in it or in the state's methods, stops the engine with
    ///   [`StopReason::RiderState`](crate::StopReason::RiderState), and leaves the last commit as it is.
    /// - A commit waits for the encoding of its states. If that takes over 60 s, the engine stops in the same way.
    /// - If the hole map beside that rider was discarded ([`Assigned::map_discarded`]), some records that are in the state
    ///   run again.
    /// - The hole map leaves space for the state, so it is full sooner. A state that is too large for any commit, by default
    ///   over 3,069 bytes, stops the engine too.
    ///
    /// ```
    /// use keyway::{Assigned, Outcome, Record, Rider, RiderState};
    ///
    /// /// The total size of a partition's values. Each committed record is counted exactly once.
    /// #[derive(Clone)]
    /// struct Total(u64);
    ///
    /// impl RiderState for Total {
    ///     type Update = u64;
    ///     fn apply(&mut self, bytes: &u64) {
    ///         self.0 += bytes;
    ///     }
    ///     fn encode(&self, _max_bytes: usize) -> Option<Vec<u8>> {
    ///         Some(self.0.to_be_bytes().to_vec())
    ///     }
    /// }
    ///
    /// let restore = |assigned: &Assigned| match &assigned.rider {
    ///     Rider::None => Ok(Total(0)),
    ///     Rider::Present(bytes) => match bytes[..].try_into() {
    ///         Ok(bytes) => Ok(Total(u64::from_be_bytes(bytes))),
    ///         Err(_) => Err("the rider is not a total"),
    ///     },
    ///     _ => Err("the total is lost"),
    /// };
    /// let handler = |record: &Record| Outcome::done_with(record.value().map_or(0, <[u8]>::len) as u64);
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new()).group("g").topics(["t"])
    /// // Keyway::builder(..)
    ///     .handler(handler)
    ///     .rider_state(restore)
    /// #   ;
    /// ```
    pub fn rider_state<S: IntoRiderState + 'static>(
        self,
        restore: impl Fn(&Assigned) -> S + Send + Sync + 'static,
    ) -> Self {
        self.set_riders(Riders::State(state_factory(restore)))
    }

    /// Like [`Builder::rider_state`], for a state that Keyway encodes and restores with serde. [`SerdeState`] has an example.
    /// Needs the feature `serde`.
    ///
    /// A state that is lost, has a newer version, or can't be upgraded stops the engine with
    /// [`StopReason::RiderState`](crate::StopReason::RiderState), and leaves the last commit as it is.
    #[cfg(feature = "serde")]
    pub fn serde_state<S: SerdeState>(self) -> Self {
        self.set_riders(Riders::State(Arc::new(serde_state::restore::<S>)))
    }

    fn set_riders(mut self, riders: Riders) -> Self {
        self.has_two_rider_sources |= !matches!(self.riders.riders, Riders::None);
        self.riders.riders = riders;
        self
    }

    /// Sets how often the supplier of [`Builder::rider`] is called for partitions with nothing new to commit. A rider that
    /// has changed is committed at the same offset. Default: never; at least 10 ms.
    pub fn rider_refresh(mut self, interval: Duration) -> Self {
        self.rider_refresh = Some(interval);
        self
    }

    /// Sets how long the supplier may take for one commit, all its partitions together. Default: 1 s. It is capped at
    /// 5 s, or half of a [`Builder::revoke_wait`] that you set. It does not apply to [`Builder::rider_state`].
    pub fn supplier_timeout(mut self, timeout: Duration) -> Self {
        self.riders.timeout = timeout;
        self
    }

    /// Sets a function that gets each assigned partition with the rider of its last commit, before any of its records
    /// start. It is called on the engine's own thread and must not wait. Default: none.
    pub fn on_assigned(mut self, on_assigned: impl Fn(&Assigned) + Send + Sync + 'static) -> Self {
        self.riders.on_assigned = Some(Arc::new(on_assigned));
        self
    }
}
