//! Reads a key's committed state from outside the stage.

use keyway::Reason;

use super::Fold;
use crate::changelog::Entry;
use crate::ignore_poison;
use crate::logic::catch_panic;
use crate::partitioner::Partitioner;
use crate::state::State;
use crate::store::MAX_KEY_BYTES;
use crate::topic::Codec;

/// The reason why [`Running::state`](crate::Running::state) has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The key's partition is not assigned to this member.
    #[error("partition {partition} is not assigned to this member: ask the member that owns it")]
    NotAssigned {
        /// The key's partition.
        partition: i32,
    },
    /// The key's partition is assigned, but its state is not complete yet.
    #[error("the state of partition {partition} is being restored: try again")]
    Restoring {
        /// The key's partition.
        partition: i32,
    },
    /// No stage of this process folds into the state.
    #[error("no stage of this process has the state `{0}`: check `Application::only`")]
    UnknownState(&'static str),
    /// The store or the codec has failed.
    #[error("the state can't be read: {0}")]
    Unreadable(Reason),
}

impl Fold {
    pub(crate) fn query<C: Codec>(
        &self,
        state: &State<C>,
        key: &[u8],
        partitioner: Partitioner,
    ) -> Result<Option<C::Output>, QueryError> {
        let partition = partitioner.partition_of(key, self.partitions());
        let Some(assigned) = self.partition(partition) else {
            let cell = self.partition_cell(partition);
            return Err(
                if cell.is_some_and(|cell| ignore_poison(cell.restore.lock()).is_some()) {
                    QueryError::Restoring { partition }
                } else {
                    QueryError::NotAssigned { partition }
                },
            );
        };
        if key.len() > MAX_KEY_BYTES {
            return Ok(None);
        }
        let read = || {
            let Some(stored) = assigned
                .committed
                .get(key)
                .map_err(|error| error.to_string())?
            else {
                return Ok(None);
            };
            let entry =
                Entry::read(&stored).map_err(|error| format!("the entry is corrupt, {error}"))?;
            state.read(&entry).map(Some)
        };
        catch_panic(read).map_err(QueryError::Unreadable)
    }
}
