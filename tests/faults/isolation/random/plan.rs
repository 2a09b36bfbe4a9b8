//! The faults that a seed draws: isolations of brokers, and changes of members during them.

use std::ops::Range;

use keyway_tests::random::Random;

/// The lease of members under the consumer protocol, in milliseconds: two thirds of their session timeout.
pub(super) const LEASE_MILLIS: u64 = 4_000;

/// A property of members under the consumer protocol. An isolation makes heartbeats time out, and a revoke whose response is
/// lost takes this long (`docs/brokers.md`). The default of five minutes would outlast the test's waits.
pub(super) const MAX_POLL_INTERVAL: &str = "max.poll.interval.ms=30000";

/// Below all leases, which are at least 3.7 s.
const SHORT_MILLIS: Range<u64> = 500..3_000;
/// Around the leases, the members' session timeouts of 4 or 6 s, and the brokers' session timeout of 6 s.
const MEDIUM_MILLIS: Range<u64> = 3_000..10_000;
/// Beyond all of them and the transaction timeout of 10 s, with time to work again after the failover.
const LONG_MILLIS: Range<u64> = 25_000..45_000;

/// The members of each group at the start.
pub(super) const MEMBERS: usize = 2;

#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// The coordinator of all groups.
    Coordinator,
    /// The first or second other node. Like the coordinator, it leads a third of the partitions and transactions.
    Other(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Isolation {
    pub(super) target: Target,
    pub(super) millis: u64,
}

impl Isolation {
    /// Returns a short and a medium isolation of any node, and a long one of each kind of node, in random order.
    pub(super) fn plan(random: &mut Random) -> Vec<Isolation> {
        let others = [Target::Other(0), Target::Other(1)];
        let any = [
            Target::Coordinator,
            Target::Coordinator,
            others[0],
            others[1],
        ];
        let kinds = [
            (&any[..], SHORT_MILLIS),
            (&any, MEDIUM_MILLIS),
            (&[Target::Coordinator], LONG_MILLIS),
            (&others, LONG_MILLIS),
        ];
        let mut plan = Vec::new();
        for (targets, millis) in kinds {
            let isolation = Isolation {
                target: random.pick(targets),
                millis: random.below(millis),
            };
            plan.insert(random.below(0..plan.len() as u64 + 1) as usize, isolation);
        }
        plan
    }

    /// Returns true if the other nodes have time to replace the isolated one.
    pub(super) fn is_long(self) -> bool {
        LONG_MILLIS.contains(&self.millis)
    }
}

/// What happens to a group during an isolation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    /// An extra member joins. It leaves after the isolation.
    Join,
    /// The member in this slot gets SIGTERM, and is replaced after the isolation.
    Leave(usize),
    /// The member in this slot gets SIGKILL, and is replaced at once.
    Kill(usize),
}

impl Change {
    pub(super) fn choose_random(random: &mut Random) -> Change {
        let slot = random.below(0..MEMBERS as u64) as usize;
        random.pick(&[Change::Join, Change::Leave(slot), Change::Kill(slot)])
    }
}
