//! Settings for programs that keep state beside their records.

use std::sync::Arc;

use super::Builder;
use crate::hooks::{Completing, Preparation};
use crate::observer::Observer;
use crate::outcome::Reason;
use crate::riders::Assigned;

impl Builder {
    /// Adds an observer. Observers are called in the order in which they were added, after that of
    /// [`observer`](Self::observer). Libraries should use this method, which replaces nobody's observer.
    pub fn add_observer(mut self, observer: impl Observer) -> Self {
        self.hooks.observers.push(Arc::new(observer));
        self
    }

    /// Sets a function that prepares each assigned partition, as by loading its state. No record of the partition starts before
    /// the [`Preparation`] is ready. Other partitions and rebalances go on meanwhile. Default: none.
    ///
    /// The function runs on the engine's own thread: give slow work to [`Preparation::spawn`].
    ///
    /// ```
    /// # fn load_cache(_: &keyway::TopicPartition) -> std::io::Result<()> { Ok(()) }
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new())
    /// // Keyway::builder(..)
    ///     .prepare(|_, preparation| {
    ///         preparation.spawn(|preparation| load_cache(preparation.partition()).map_err(keyway::Reason::of));
    ///     })
    /// #   ;
    /// ```
    pub fn prepare(
        mut self,
        prepare: impl Fn(&Assigned, Preparation) + Send + Sync + 'static,
    ) -> Self {
        self.hooks.prepare = Some(Arc::new(prepare));
        self
    }

    /// Sets a function that adds outputs to each transaction, such as the latest state of each key. Needs
    /// [`CommitMode::Transactional`](crate::CommitMode::Transactional). Default: none.
    ///
    /// `make` is called for each partition of which the transaction completes done records, with exactly these. After an abort its
    /// outputs are dropped and it is called again, maybe with other records. So it should change nothing: [`Observer::stored`]
    /// tells what is final. It runs on the engine's own thread. An error or a panic stops the engine without that transaction.
    ///
    /// With this set, a record may depend on earlier ones of its key. When a refused output makes a record run again, all
    /// later ones of the key do too, unless they were skipped.
    ///
    /// ```
    /// # use keyway::Output;
    /// # let _ = keyway::Keyway::builder(keyway::ClientConfig::new())
    /// // Keyway::builder(..)
    ///     .commit_outputs(|completing| {
    ///         if let Some(last) = completing.done().next_back() {
    ///             last.send(Output::to("counts").value(completing.done().count().to_string()));
    ///         }
    ///         Ok(())
    ///     })
    /// #   ;
    /// ```
    pub fn commit_outputs(
        mut self,
        make: impl Fn(&Completing<'_>) -> Result<(), Reason> + Send + Sync + 'static,
    ) -> Self {
        self.hooks.commit_outputs = Some(Arc::new(make));
        self
    }
}
