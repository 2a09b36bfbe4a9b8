//! Takeovers between the current and the last release, in a group that writes lineages and in one that follows them. The
//! follower always has the other release than the writer.
//!
//! ```text
//!   orders ──> writer, with key-0 stuck ──> payments ──┐
//!      └───────────────────────────────────────────────┴──> follower, with the orders of key-1 stuck
//! ```

use std::collections::BTreeSet;
use std::path::Path;

use keyway_causal::{Channel, Lineage, find_causes};
use keyway_offsets::Offset;
use keyway_tests::cluster::{Produced, Received};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::world::{CLEAN, World, holes};
use keyway_tests::{command, released};

use super::{
    KEYS, PIPELINED, STUCK_KEY_HANDLER, assert_each_finished_once, assert_each_forwarded_once,
    input_of, produce_numbered, run_arguments, run_until, started_offsets, until_holes,
};

/// The offset of the order that fails in the follower, and the number of its key.
const STUCK_ORDER: i64 = 1;

fn is_blocked(order: i64) -> bool {
    order % KEYS as i64 == STUCK_ORDER
}

/// The two groups, with the event logs of their members so far.
struct Saga {
    writer: World<'static>,
    /// The follower's group on each of its topics.
    orders: World<'static>,
    payments: World<'static>,
    writer_logs: Vec<EventLog>,
    follower_logs: Vec<EventLog>,
    /// How the writer names its outputs' causes.
    writer_options: &'static [&'static str],
    /// The options of the last release's follower. The current one always follows lineages.
    old_options: &'static [&'static str],
}

impl Saga {
    fn new() -> Self {
        let (writer, mut payments) = (World::new(1), World::new(1));
        let orders = writer.another_group();
        payments.group.clone_from(&orders.group);
        Self {
            writer,
            orders,
            payments,
            writer_logs: Vec::new(),
            follower_logs: Vec::new(),
            writer_options: &["--causal", "--write-lineage"],
            old_options: &["--follow-lineage"],
        }
    }

    fn add_orders(&self) {
        produce_numbered(&self.writer);
        self.orders
            .remember(&self.writer.produced()[self.orders.produced().len()..]);
    }

    fn read_payments(&self) -> Vec<Received> {
        self.payments.cluster.read(&self.payments.topic)
    }

    /// Runs a writer until this many orders remain. Returns its payments.
    fn write(&mut self, program: &Path, handler: &str, remaining: usize) -> Vec<Received> {
        let options = [
            self.writer_options,
            &["--output", &self.payments.topic, "--handler", handler],
        ];
        let arguments = run_arguments(&self.writer, &options.concat());
        let log = run_until(program, &arguments, |_| {
            until_holes(&self.writer, remaining);
        });
        self.writer_logs.push(log);
        let new = self
            .read_payments()
            .split_off(self.payments.produced().len());
        for &Received {
            partition, offset, ..
        } in &new
        {
            self.payments.remember(&[Produced { partition, offset }]);
        }
        new
    }

    /// Runs a follower until these many orders and payments remain. Returns the offsets that it started of each.
    fn follow(
        &mut self,
        program: &Path,
        handler: &str,
        remaining: [usize; 2],
    ) -> [BTreeSet<i64>; 2] {
        let is_old = program == released::LAST.keyway();
        let options = [
            if is_old { self.old_options } else { &[] },
            &["--causal"],
            &["--topic", &self.payments.topic, "--handler", handler],
        ];
        let arguments = run_arguments(&self.orders, &options.concat());
        let log = run_until(program, &arguments, |_| {
            until_holes(&self.orders, remaining[0]);
            until_holes(&self.payments, remaining[1]);
        });
        let started =
            [&self.orders, &self.payments].map(|world| started_offsets(&events_of(world, &log)));
        self.follower_logs.push(log);
        started
    }

    /// Asserts that each payment names only its order, and started after that was done. Its stamp includes the stuck
    /// order, so no payment starts beside that one unless its lineage is followed.
    fn assert_causal_order(&self, log: &EventLog) {
        let topic = self.orders.cluster.topic_id(&self.orders.topic);
        let orders = Channel::from_kafka(topic, 0).expect("a partition");
        for payment in self.read_payments() {
            let order = input_of(&payment);
            let headers = || payment.headers.iter().map(|it| (&it.0, it.1.as_deref()));
            let stamp = find_causes(headers()).expect("valid").expect("a stamp");
            assert!(
                stamp
                    .iter()
                    .any(|it| it.0 == orders && it.1.get() >= STUCK_ORDER)
            );
            let lineage = Lineage::find(headers(), &stamp)
                .expect("valid")
                .expect("a lineage");
            let ancestors = lineage
                .ancestors()
                .map(|it| (it.channel, it.position.get(), it.is_prefix));
            assert_eq!(Vec::from_iter(ancestors), [(orders, order, false)]);
            self.assert_waited(log, &payment);
        }
    }

    /// Asserts that a payment started after its order was done.
    fn assert_waited(&self, log: &EventLog, payment: &Received) {
        let index = |kind, world: &World<'_>, offset| {
            let mut events = log.events.iter().map(|it| (it.kind, &it.topic, it.offset));
            let found = events.position(|it| it == (kind, &world.topic, Offset::new(offset)));
            found.expect("an event")
        };
        let (order, started) = (
            input_of(payment),
            index(Kind::Start, &self.payments, payment.offset),
        );
        assert!(index(Kind::Done, &self.orders, order) < started, "{order}");
    }
}

/// Returns the log without the events of other topics.
fn events_of(world: &World<'_>, log: &EventLog) -> EventLog {
    let mut log = log.clone();
    log.events
        .retain(|it| it.topic.is_empty() || it.topic == world.topic);
    log
}

#[test]
#[ignore = "upgrade"]
fn takeovers_share_lineages() {
    let (current, previous) = (command::keyway(), released::LAST.keyway());
    let mut saga = Saga::new();
    let stuck_orders = STUCK_KEY_HANDLER.replace("key-0", &format!("key-{STUCK_ORDER}"));
    let mut followed = 0;
    saga.add_orders();

    for (writer, follower) in [
        (current, previous),
        (previous, current),
        (current, previous),
    ] {
        let per_key = saga.writer.produced().len() / KEYS;
        let mut payments = saga.write(writer, STUCK_KEY_HANDLER, per_key);
        // These are paid in the next round, whose follower knows only from the restored hole map that they are complete.
        saga.add_orders();
        let end = saga.orders.produced().len();
        let started = saga.follow(follower, &stuck_orders, [end / KEYS, per_key]);

        let orders = (followed..end as i64).filter(|&order| !is_blocked(order));
        assert_eq!(
            started[0],
            orders.chain([STUCK_ORDER]).collect(),
            "{follower:?}"
        );
        payments.retain(|payment| !is_blocked(input_of(payment)));
        assert_eq!(
            started[1],
            payments.iter().map(|it| it.offset).collect(),
            "{follower:?}"
        );
        followed = end as i64;
        for world in [&saga.writer, &saga.orders] {
            assert!(holes(&world.committed()[0]).len() >= per_key);
        }
    }

    // The blocked payments of earlier rounds lie below complete ones.
    assert!(!holes(&saga.payments.committed()[0]).is_empty());
    saga.write(previous, "noop", 0);
    saga.follow(current, "noop", [0, 0]);
    let log = EventLog::merge(saga.follower_logs.clone());
    saga.assert_causal_order(&log);
    for world in [&saga.orders, &saga.payments] {
        assert_each_finished_once(world, vec![events_of(world, &log)], &CLEAN);
    }
    assert_each_forwarded_once(&saga.writer, &saga.payments.topic);
    assert_each_finished_once(&saga.writer, saga.writer_logs, &PIPELINED);
}

/// The last release reads the headers of new senders, and takes over from a reader that has followed them, with or without
/// following them itself.
#[test]
#[ignore = "upgrade"]
fn last_release_reads_new_senders() {
    let (current, previous) = (command::keyway(), released::LAST.keyway());
    let stuck_orders = STUCK_KEY_HANDLER.replace("key-0", &format!("key-{STUCK_ORDER}"));
    let senders: [&[_]; 2] = [&["--stamp-outputs"], &["--causal", "--per-key"]];
    for (writer_options, follows) in senders.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut saga = Saga {
            writer_options,
            old_options: if follows { &["--follow-lineage"] } else { &[] },
            ..Saga::new()
        };
        saga.add_orders();
        saga.write(current, "noop", 0);
        let blocked = saga.orders.produced().len() / KEYS;
        saga.follow(
            if follows { previous } else { current },
            &stuck_orders,
            [blocked; 2],
        );
        saga.add_orders();
        saga.write(current, "noop", 0);
        saga.follow(if follows { current } else { previous }, "noop", [0, 0]);
        let log = EventLog::merge(saga.follower_logs.clone());
        for payment in saga.read_payments() {
            saga.assert_waited(&log, &payment);
        }
        for world in [&saga.orders, &saga.payments] {
            assert_each_finished_once(world, vec![events_of(world, &log)], &CLEAN);
        }
    }
}
