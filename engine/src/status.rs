//! The status of a running engine, for operators.

mod about;
mod board;
mod history;
mod trouble;
mod window;

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{PartitionSlot, RouteId, Timestamp};

pub(crate) use self::about::About;
pub(crate) use self::board::Board;
pub(crate) use self::history::{Event, History, SAMPLE_EVERY, Sample};
pub use self::trouble::{Trouble, TroubleKind};
pub use self::window::Window;
use crate::causal::CausalStatus;
use crate::circuit::CircuitStatus;
use crate::health::Health;
use crate::hooks::Preparing;
use crate::kafka::{ClientError, TopicPartition};

/// The engine at one moment, at most a quarter of a second ago.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// Assigned partitions.
    pub partitions: Vec<PartitionStatus>,
    /// The routes. The default route, for topics without one of their own, comes first if there is one.
    pub routes: Vec<RouteStatus>,
    /// Assigned partitions whose committed offsets are not known yet.
    pub restoring: Vec<TopicPartition>,
    /// The time for which the first of them has waited.
    pub restoring_for: Option<Duration>,
    /// Assigned partitions that wait for [`Builder::prepare`](crate::Builder::prepare).
    pub preparing: Vec<Preparing>,
    /// True while the engine is stopping.
    pub stopping: bool,
    /// True if no record starts for a moment because of [`Builder::rate`](crate::Builder::rate).
    pub paced: bool,
    /// True if the buffers are full, so that nothing more is fetched.
    pub full: bool,
    /// True if the buffers have been full for so long that partitions with few buffered records are fetched all the
    /// same.
    pub reserve_open: bool,
    /// Records that were received and are not complete.
    pub buffered: usize,
    /// The bytes of these records, as the buffers count them.
    pub buffered_bytes: usize,
    /// Records at workers.
    pub running: usize,
    /// Lanes with a record. A lane is the queue of one key.
    pub lanes: usize,
    /// Keys whose next record waits for another attempt.
    pub retries: usize,
    /// Records whose next attempt is due and waits for a free call.
    pub retries_due: usize,
    /// Calls that have lasted longer than [`Route::stuck_after`](crate::Route::stuck_after).
    pub stuck: usize,
    /// The number of these that have another call in their place.
    pub replaced: usize,
    /// The time for which the oldest call has been running.
    pub oldest_running: Option<Duration>,
    /// Records completed since the start.
    pub completed: u64,
    /// Attempts that failed since the start.
    pub failed: u64,
    /// Records completed since the start by the acknowledgement of their outputs.
    pub sent: u64,
    /// The number of times that outputs of a record could not be sent.
    pub sends_failed: u64,
    /// Records whose outputs are being sent.
    pub sending: usize,
    /// Finished records that wait for the transaction that makes them complete, including the one under way.
    pub staged: usize,
    /// The size of outputs that are being sent or staged: their bytes, and 256 for each.
    pub output_bytes: usize,
    /// True if no record starts until some outputs are acknowledged: they take more than a sixteenth of the memory
    /// budget.
    pub outputs_full: bool,
    /// The reason why outputs could not be sent to a topic. Cleared when the topic takes some, or nothing was sent
    /// there for 5 minutes.
    pub send_error: Option<ClientError>,
    /// Records completed by a dead letter since the start.
    pub dead_letters: u64,
    /// Records whose dead letter is being written.
    pub dead_letters_being_written: usize,
    /// Records whose dead letter could not be written and waits for its next try.
    pub dead_letters_waiting: usize,
    /// The reason why the last of these could not be written. Cleared when a letter is written, or none waits.
    pub dead_letter_error: Option<ClientError>,
    /// The last error of the Kafka client, at most 30 s old: why no broker can be reached, or the group does not accept
    /// this member.
    pub client_error: Option<ClientError>,
    /// Commit requests acknowledged since the start.
    pub commits: u64,
    /// The most characters that the broker stores beside an offset, as far as known.
    pub metadata_limit: usize,
    /// The time for which the engine has had nothing to do: no record received, at a worker, or waiting for an attempt.
    /// `None` before the first assignment, and while there is something to do.
    pub idle_for: Option<Duration>,
    /// Causal delivery, if it is on.
    pub causal: Option<CausalStatus>,
    /// The health at this moment. [`Engine::health`](crate::Engine::health) also knows when the engine's own thread
    /// stands still.
    pub health: Health,
    /// The things that need a look, the worst first; at most 100.
    pub troubles: Vec<Trouble>,
    /// The number of troubles beyond those.
    pub more_troubles: usize,
    /// True if the member has been ready at some time.
    pub(crate) was_ready: bool,
    pub(crate) started: Timestamp,
    /// The time of the snapshot in milliseconds since 1970.
    pub(crate) at_millis: i64,
    pub(crate) history: History,
    pub(crate) about: Arc<About>,
}

/// One route.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RouteStatus {
    /// Its topic; `None` for the default route.
    pub topic: Option<String>,
    /// The most calls at once.
    pub concurrency: u32,
    /// The state of its circuit, if it has one.
    pub circuit: Option<CircuitStatus>,
    /// Calls above that number which have not returned since it was lowered.
    pub leaving: usize,
    /// Calls of the handler that have not returned.
    pub calls: usize,
}

impl RouteStatus {
    /// Returns true if its circuit stops its records.
    pub(crate) fn is_stopped(&self) -> bool {
        self.circuit.is_some_and(|circuit| circuit.holds())
    }
}

/// The reasons why a partition is paused: labels of the metric `keyway_partitions_paused`.
pub(crate) const PAUSE_REASONS: [&str; 4] = ["user", "partition_buffer", "total_buffer", "map"];

/// One assigned partition.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionStatus {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset that a commit would carry: the lowest incomplete one, or one past the highest received.
    pub base: i64,
    /// The highest complete offset, at least `base - 1`.
    pub highest_complete: i64,
    /// Incomplete offsets between the two.
    pub holes: u64,
    /// One past the last offset of the log, as the last fetch said: it stands still while nothing is fetched. `None`
    /// before the first fetch.
    pub log_end: Option<i64>,
    /// True if the topic's id is known, so that a topic that is deleted and made again is noticed. Older brokers do not
    /// tell it.
    pub identified: bool,
    /// Records received and not complete.
    pub buffered: usize,
    /// Records at workers.
    pub running: usize,
    /// Records on hold: their last attempt has failed, and they stay incomplete until the next assignment
    /// ([`Exhausted::Hold`](crate::Exhausted::Hold)).
    pub on_hold: usize,
    /// Records whose outputs are being sent. Their keys wait.
    pub sending: usize,
    /// Records whose dead letter is not acknowledged yet: being written, or waiting for another try. Their keys wait.
    pub dead_letters: usize,
    /// True if fetching is paused because the buffers are full.
    pub paused: bool,
    /// True if the user has paused it with [`Engine::pause`](crate::Engine::pause).
    pub paused_by_user: bool,
    /// True if none of its records starts for a moment because of its topic's rate.
    pub paced: bool,
    /// Keys whose next record waits for a moment because of the rate of a key.
    pub lanes_paced: usize,
    /// True if it is about to leave this member.
    pub revoking: bool,
    /// True if records above the highest complete one wait because the hole map is too long.
    pub blocked_by_map: bool,
    /// Keys whose next record waits because the hole map might outgrow the limit if it ran.
    pub lanes_behind_map: usize,
    /// The length of the hole map's text, in characters.
    pub map_chars: usize,
    /// True if something complete is not committed yet.
    pub uncommitted: bool,
    /// The time for which the oldest complete record has waited for its commit.
    pub uncommitted_for: Option<Duration>,
    /// True if the broker denies commits of it.
    pub commit_denied: bool,
    /// Lanes that wait for the end of an attempt which began under an earlier assignment.
    pub stale_lanes: usize,
    /// The offset that the broker has; `None` before the first commit.
    pub committed: Option<i64>,
    /// The age, by its timestamp, of the first record that is not done; zero without one. Keys that fail or hang do not
    /// count. `None` if the record has no timestamp.
    pub late: Option<Duration>,
    /// Calls of the handler that have not returned. A batch counts for the partition of its first record.
    pub calls: usize,
    /// Keys whose first record has failed and is not complete, also while its next attempt runs.
    pub keys_failing: usize,
    /// The time for which the first of them has failed.
    pub failing_for: Option<Duration>,
    /// Buffered records that wait behind those.
    pub behind_failures: usize,
    /// The states of its offsets.
    pub window: Window,
    pub(crate) slot: PartitionSlot,
    pub(crate) route: RouteId,
}

impl PartitionStatus {
    /// Returns how many offsets of the log are not complete: those above the highest complete one, and the holes below
    /// it. Offsets without a record (markers, compaction) count until the reading has passed them. `None` before the
    /// first fetch.
    pub fn lag(&self) -> Option<u64> {
        let above = self
            .log_end?
            .saturating_sub(self.highest_complete.saturating_add(1));
        Some(u64::try_from(above).unwrap_or(0) + self.holes)
    }

    /// Returns the end of the log minus the committed offset, which Kafka's tools call lag. One stuck record makes it
    /// grow for ever.
    pub fn committed_lag(&self) -> Option<u64> {
        Some(u64::try_from(self.log_end?.saturating_sub(self.committed?)).unwrap_or(0))
    }

    /// Returns why nothing of it is fetched, or nothing above its highest complete offset starts: of [`PAUSE_REASONS`].
    pub(crate) fn pauses(&self, reserve_open: bool) -> impl Iterator<Item = &'static str> {
        let [user, partition_buffer, total_buffer, map] = PAUSE_REASONS;
        let by_buffers = match reserve_open {
            true => total_buffer,
            false => partition_buffer,
        };
        [
            (self.paused_by_user, user),
            (self.paused, by_buffers),
            (self.blocked_by_map, map),
        ]
        .into_iter()
        .filter_map(|(holds, reason)| holds.then_some(reason))
    }
}

impl Status {
    /// Returns the sum of [`PartitionStatus::lag`] over all partitions, without those that have none.
    pub fn lag(&self) -> u64 {
        self.partitions
            .iter()
            .filter_map(PartitionStatus::lag)
            .sum()
    }

    /// Returns the longest [`PartitionStatus::late`] of all partitions.
    pub fn late(&self) -> Option<Duration> {
        self.partitions.iter().filter_map(|part| part.late).max()
    }

    /// Returns the sum of [`PartitionStatus::keys_failing`] over all partitions.
    pub fn keys_failing(&self) -> usize {
        self.partitions.iter().map(|part| part.keys_failing).sum()
    }

    /// Returns the number of calls of all handlers that have not returned.
    pub fn calls(&self) -> usize {
        self.routes.iter().map(|route| route.calls).sum()
    }

    /// Returns the length of the longest hole map, in characters.
    pub(crate) fn longest_map(&self) -> usize {
        let lengths = self.partitions.iter().map(|part| part.map_chars);
        lengths.max().unwrap_or(0)
    }

    /// Returns how long the oldest complete record of all partitions has waited for its commit.
    pub fn commit_age(&self) -> Option<Duration> {
        let ages = self
            .partitions
            .iter()
            .filter_map(|part| part.uncommitted_for);
        ages.max()
    }
}
