//! Key isolation: the backlog of a stuck or slow key stays in the log, so that it fills neither hole map nor buffers.
//!
//! A *deferred* key has its own committed offset, its *key offset*. From its `start` on, its records are gaps for the
//! tracker, and lie in this order:
//!
//! ```text
//!   start       key offset               unread.first     unread.last    the group consumer's position
//!     | complete | staged | unfinished | ......... unread .......... |  not yet fetched
//!                '---- in memory ------'  read by the catch-up consumer
//! ```
//!
//! Two facts make that safe. A key's hash depends on the record alone, so any reader finds the same records. And a
//! deferred key's finished records are always a prefix of its records, so one offset describes them.
//!
//! | module | decides |
//! |---|---|
//! | [`deferred_keys`](crate::parts::deferred_keys) | the state of one key and of a partition's keys, and the key offsets of a commit |
//! | [`arrival`] | which of the group consumer's records join their lane |
//! | [`catch_up`](crate::parts::catch_up), [`reads`] | which range of the log is read again, and what each key takes from it |
//! | [`transitions`] | how a key is deferred and rejoins, and when that is safe |
//! | [`policy`] | when that is useful |
//! | [`rollback`] | what a rejected transaction discards |
//!
//! The rest of the core only calls these while a partition has deferred keys.

pub(crate) mod arrival;
pub(crate) mod policy;
pub(crate) mod reads;
pub(crate) mod rollback;
pub(crate) mod transitions;

use std::collections::BTreeSet;

use keyway_offsets::KeySelector;

use self::policy::ReviewSchedule;
use super::back_pressure::review::Reviews;
use super::queue::LaneQueue;
use crate::base::{Counters, KeyDeferral, PartitionSlot, RouteId, RouteSettings, Timestamp};
use crate::parts::commits::schedule::Commits;
use crate::parts::deferred_keys::DeferralRule;
use crate::parts::flow_control::buffers::Buffers;
use crate::parts::flow_control::outputs::Outputs;
use crate::parts::flow_control::rate_limit::RateLimiter;
use crate::parts::ordering::LaneNames;
use crate::parts::stats::Stats;
use crate::parts::timers::Retries;
use crate::shared::leases::Leases;
use crate::state::lanes::LaneTable;
use crate::state::partition::Partition;
use crate::state::route::Route;

/// Returns the [hash](KeySelector::hash) of a payload's ordering key, if it has one.
pub type KeyHashFn<P> = fn(&KeySelector, &P) -> Option<u64>;

/// A route whose lanes are named by [`LaneNames::hashed`].
#[derive(Debug)]
struct KeyedRoute {
    route: RouteId,
    selector: KeySelector,
    /// The rule with which each assignment begins.
    rule: DeferralRule,
}

/// The deferral state that all partitions share.
#[derive(Debug)]
pub(crate) struct Deferral<P> {
    names: LaneNames,
    hash: KeyHashFn<P>,
    routes: Vec<KeyedRoute>,
    /// The partitions that had deferred keys at the last review, or have got some since.
    slots: BTreeSet<PartitionSlot>,
    /// The partition of the last catch-up read. Partitions are served round-robin.
    last_read: PartitionSlot,
    schedule: ReviewSchedule,
    /// The records of deferred keys that are known to be deleted, until the caller takes the count.
    pub(crate) deleted_records: u64,
}

impl<P> Deferral<P> {
    pub(crate) fn new(names: LaneNames, hash: KeyHashFn<P>, routes: &[RouteSettings]) -> Self {
        let keyed = |(route, settings): (u16, &RouteSettings)| {
            let (selector, deferral) = settings.keys.clone()?;
            let rule = match deferral {
                KeyDeferral::Never => DeferralRule::Never,
                KeyDeferral::IfUseful | KeyDeferral::Tenants { .. } => DeferralRule::IfUseful,
                KeyDeferral::IfBlocked => DeferralRule::AwaitsPermit,
            };
            Some(KeyedRoute {
                route: RouteId(route),
                selector,
                rule,
            })
        };
        Self {
            names,
            hash,
            routes: (0..).zip(routes).filter_map(keyed).collect(),
            slots: BTreeSet::new(),
            last_read: PartitionSlot(0),
            schedule: ReviewSchedule::default(),
            deleted_records: 0,
        }
    }

    pub(crate) fn slots(&self) -> impl ExactSizeIterator<Item = PartitionSlot> {
        self.slots.iter().copied()
    }

    /// Returns when the next review is due.
    pub(crate) fn deadline(&self, counters: &Counters) -> Timestamp {
        let may_defer = |route: &KeyedRoute| route.rule != DeferralRule::Never;
        if !self.slots.is_empty() || self.routes.iter().any(may_defer) {
            self.schedule.deadline(counters)
        } else {
            Timestamp::NEVER
        }
    }

    /// Resumes the reviews after a change that no counter shows.
    pub(crate) fn wake(&mut self) {
        self.schedule.wake();
    }
}

/// Handler that defers keys and moves their records between the log and their lanes. It emits no actions.
pub(crate) struct DeferralHandler<'a, P> {
    pub(crate) deferral: &'a mut Deferral<P>,
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a mut [Route<P>],
    pub(crate) retries: &'a mut Retries,
    pub(crate) leases: &'a Leases,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) flow_reviews: &'a Reviews,
    pub(crate) stats: &'a mut Stats<P>,
    pub(crate) commits: &'a Commits,
    pub(crate) rate_limiter: &'a RateLimiter<P>,
    pub(crate) outputs: &'a Outputs,
}

impl<P> DeferralHandler<'_, P> {
    fn queue(&mut self) -> LaneQueue<'_, P> {
        LaneQueue {
            lanes: self.lanes,
            partitions: self.partitions,
            routes: self.routes,
            retries: self.retries,
            leases: self.leases,
        }
    }
}
