//! The configuration from which the engine and all simulators build the core.

use std::time::Duration;

use keyway_offsets::Limits;
use keyway_rider::MapFormat;

use crate::base::{
    BufferConfig, CommitConfig, Filter, OverloadHooks, RiderSource, RouteSettings, TenantFn,
};
use crate::parts::ordering::LaneNames;
use crate::parts::stats::PayloadAccessors;
use crate::steps::deferral::KeyHashFn;

/// Everything that is fixed for the life of a [`Core`](super::Core). A new setting goes here, or in [`RouteSettings`].
#[derive(Clone, Debug)]
pub struct Config<P> {
    /// The routes; a [`RouteId`](crate::RouteId) is an index into them.
    pub routes: Vec<RouteSettings>,
    /// The buffer limits.
    pub buffers: BufferConfig,
    /// When to commit.
    pub commit: CommitConfig,
    /// Limits of the offset metadata and of the hole map's window.
    pub limits: Limits,
    /// The format in which the maps of plans are encoded, so that back-pressure measures what is written.
    pub map_format: MapFormat,
    /// Where the riders of commits come from.
    pub riders: RiderSource,
    /// Set to send keep-alive commits: at each assignment, and for a partition that has had no commit for this long.
    pub keep_alive_interval: Option<Duration>,
    /// Set if records start only under a membership lease of this length. It begins expired.
    pub lease: Option<Duration>,
    /// The max number of records that start. Retries do not count.
    pub max_starts: Option<u64>,
    /// Set for a slow start: the max output bytes of the first transaction. Without it, a backlog under a produce quota
    /// is aborted several times before a transaction is small enough.
    pub first_transaction_bytes: Option<usize>,
    /// True if each record depends on the earlier ones of its lane, so that their rollback reruns it whatever its result.
    /// Workers must report every success as [`Verdict::Staged`](crate::Verdict::Staged). No effect without transactions.
    pub chains_lanes: bool,
    /// What the lanes' pipelines need to know. It has no effect with transactions.
    pub pipelining: Pipelining<P>,
    /// Set to keep a failure ledger for each partition. It must not be combined with a merge.
    pub ledger: Option<LedgerSetup<P>>,
    /// Without it, every record is for the handler.
    pub filter: Option<Filter<P>>,
    /// Without them, status reports have no record ages or error texts.
    pub accessors: PayloadAccessors<P>,
    /// Without them, no record supersedes another.
    pub hooks: OverloadHooks<P>,
    /// The lane names that arriving records have. Routes with [`RouteSettings::keys`] need them.
    pub lane_names: LaneNames,
    /// Hashes a payload's ordering key, for those routes.
    pub hash_key: KeyHashFn<P>,
    /// Finds a payload's tenant, for routes with tenants.
    pub tenant_of: TenantFn<P>,
}

impl<P> Default for Config<P> {
    fn default() -> Self {
        Self {
            routes: vec![RouteSettings::default()],
            buffers: BufferConfig::default(),
            commit: CommitConfig::default(),
            limits: Limits::default(),
            map_format: MapFormat::Compact,
            riders: RiderSource::None,
            keep_alive_interval: None,
            lease: None,
            max_starts: None,
            first_transaction_bytes: None,
            chains_lanes: false,
            pipelining: Pipelining::default(),
            ledger: None,
            filter: None,
            accessors: PayloadAccessors::empty(),
            hooks: OverloadHooks::default(),
            lane_names: LaneNames::new(0),
            hash_key: |_, _| None,
            tenant_of: |_, _| None,
        }
    }
}

/// The settings of the lanes' pipelines. A skip that may be rewound is a [`Verdict::Staged`](crate::Verdict::Staged) whose
/// payload has a mark.
#[derive(Debug)]
pub struct Pipelining<P> {
    /// Returns true if the handler has skipped the record.
    pub is_skipped: fn(&P) -> bool,
    /// Like `is_skipped`, and removes that mark.
    pub take_skipped: fn(&P) -> bool,
    /// True to get [`Action::Completed`](crate::Action::Completed).
    pub reports_completions: bool,
    /// True to get [`Action::Stream`](crate::Action::Stream) in place of each [`Action::Send`](crate::Action::Send).
    pub is_streamed: bool,
}

impl<P> Default for Pipelining<P> {
    fn default() -> Self {
        Self {
            is_skipped: |_| false,
            take_skipped: |_| false,
            reports_completions: false,
            is_streamed: false,
        }
    }
}

impl<P> Clone for Pipelining<P> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<P> Copy for Pipelining<P> {}

/// The settings of the failure ledgers.
#[derive(Clone, Debug)]
pub struct LedgerSetup<P> {
    /// It must differ from that of other members.
    pub process: u32,
    /// Stores in a payload, for its dead letter, that it was blamed for crashes at this Unix time in milliseconds.
    pub mark_blamed: fn(P, i64) -> P,
}
