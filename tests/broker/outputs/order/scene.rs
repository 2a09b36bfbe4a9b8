//! A group with a few hot keys, whose members write an output for each record through a proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway::{DeadLetters, Exhausted, Output, Record, Retry, metrics};
use keyway_tests::checker::outputs::{Input, KeyOrder, Source};
use keyway_tests::cluster::Cluster;
use keyway_tests::count;
use keyway_tests::event_log::{Event, Kind};
use keyway_tests::proxy::{PRODUCE, Proxy};
use keyway_tests::random::Random;
use keyway_tests::world::{Member, MemberBuilder, World};

pub(super) const KEYS: usize = 8;
pub(super) const INPUT_PARTITIONS: usize = 2;
pub(super) const OUTPUT_PARTITIONS: i32 = 4;

/// The number of records that [`Scene::feed`] produces.
pub(super) const ROUND: usize = 1_200;

/// The limits of an output topic.
pub(super) const LIMITS: [(&str, &str); 2] = [
    ("max.message.bytes", "100000"),
    ("message.timestamp.after.max.ms", "3600000"),
];

/// A timestamp beyond those limits.
pub(super) const YEAR_2100: i64 = 4_102_444_800_000;

/// The value of a bad record. `fault-member` knows it too.
const BAD: &str = "large";

pub(super) const RETRY: Retry = Retry::every(Duration::from_millis(100));

pub(super) fn is_bad(record: &Record) -> bool {
    record.value() == Some(BAD.as_bytes())
}

/// Returns true for the first attempt at a bad record.
pub(super) fn is_spoiled(record: &Record) -> bool {
    is_bad(record) && record.attempt() == 1
}

/// Returns the number of the record's key.
pub(super) fn key_number(record: &Record) -> i32 {
    let digit = record.key().and_then(<[u8]>::last).expect("a key");
    i32::from(digit - b'0')
}

/// Returns an output without a key that names its record.
pub(super) fn keyless_output(topic: &str, record: &Record) -> Output {
    Output::to(topic).value(Source::of(record).to_string())
}

pub(super) fn output(topic: &str, record: &Record) -> Output {
    keyless_output(topic, record).key_of(record)
}

/// Like [`output`], but the broker rejects it at the first attempt at a bad record.
pub(super) fn rejected_once(topic: &str, record: &Record) -> Output {
    let output = output(topic, record);
    if is_spoiled(record) {
        output.timestamp(YEAR_2100)
    } else {
        output
    }
}

/// Returns bytes that do not compress.
pub(super) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = Random::of(seed);
    Vec::from_iter((0..length).map(|_| random.below(0..256) as u8))
}

/// Returns the sum of a metric's series.
pub(super) fn metric(member: &Member, name: &str) -> f64 {
    let text = member.answer("GET", "/metrics").body;
    let series = text.lines().filter(|line| line.starts_with(name));
    series
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

pub(super) struct Scene<'c> {
    pub(super) world: World<'c>,
    /// The cluster of the outputs.
    pub(super) cluster: &'c Cluster,
    pub(super) proxy: Proxy,
    pub(super) out: String,
    /// The records that must have an output, with their keys.
    pub(super) inputs: BTreeMap<Input, Vec<u8>>,
    pub(super) bad: BTreeSet<Input>,
    dead_letters: String,
}

impl<'c> Scene<'c> {
    pub(super) fn new(cluster: &'c Cluster) -> Self {
        let scene = Self::without_output_topic(cluster, cluster);
        cluster.create_topic(&scene.out, OUTPUT_PARTITIONS, &LIMITS);
        scene
    }

    pub(super) fn without_output_topic(inputs: &'c Cluster, outputs: &'c Cluster) -> Self {
        let dead_letters = outputs.unique("dead");
        outputs.create_topic(&dead_letters, 1, &[]);
        Self {
            world: World::on(inputs, INPUT_PARTITIONS as i32, &[]),
            cluster: outputs,
            proxy: Proxy::start(outputs),
            out: outputs.unique("out"),
            inputs: BTreeMap::new(),
            bad: BTreeSet::new(),
            dead_letters,
        }
    }

    /// Produces a round of records, six of them bad. The keys belong to two tenants, as in `t1/key-6`.
    pub(super) fn feed(&mut self) {
        let numbers = self.records()..self.records() + ROUND;
        let key = |n: usize| format!("t{}/key-{}", n % KEYS / (KEYS / 2), n % KEYS);
        // A prime, so that each key has its turn.
        let is_bad = |n: usize| n % 199 == 150;
        self.world.produce(numbers.clone().map(|n| {
            let value = if is_bad(n) { BAD } else { "small" };
            (Some((n % INPUT_PARTITIONS) as i32), Some(key(n)), value)
        }));
        // Not from the delivery reports: after a resend, one can have a wrong offset.
        for n in numbers {
            let input = ((n % INPUT_PARTITIONS) as i32, (n / INPUT_PARTITIONS) as i64);
            self.inputs.insert(input, key(n).into());
            self.bad.extend(is_bad(n).then_some(input));
        }
    }

    pub(super) fn records(&self) -> usize {
        self.world.produced().len()
    }

    /// Configures a member whose outputs are [rejected once](rejected_once). The second failed attempt makes a dead letter.
    pub(super) fn member(&self, name: &str) -> MemberBuilder {
        let dead_letters = DeadLetters::headers(self.dead_letters.as_str());
        let member = self.member_with(name, rejected_once).with(|builder| {
            let retry = RETRY.attempts(2, Exhausted::DeadLetter);
            builder.retry(retry).dead_letters(dead_letters)
        });
        // librdkafka's default, so that only an error reveals a change of leaders.
        member.property("topic.metadata.refresh.interval.ms", "300000")
    }

    /// Configures a member with unlimited attempts, whose handler gets the output topic and the record.
    pub(super) fn member_with(
        &self,
        name: &str,
        handler: impl Fn(&str, &Record) -> Output + Send + Sync + 'static,
    ) -> MemberBuilder {
        let (out, address) = (self.out.clone(), self.proxy.address());
        let member = self.world.member(name);
        let member =
            member.with(|builder| builder.handler(move |record: &Record| handler(&out, record)));
        if std::ptr::eq(self.cluster, self.world.cluster) {
            return member.property("bootstrap.servers", &address);
        }
        let mut client = self.cluster.client();
        client.set("bootstrap.servers", address);
        member.with(|builder| builder.write_to(client))
    }

    /// Feeds a round, and waits until it is finished.
    pub(super) fn run_round(&mut self) {
        self.feed();
        self.world.until_finished(self.records());
    }

    /// Feeds a round, and injects a fault while the member's keys are far ahead of their outputs. Those reach the brokers
    /// afterwards. The member must have written to the topic before.
    pub(super) fn while_ahead<T>(
        &mut self,
        member: &Member,
        fault: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.world.until_finished(self.records());
        self.proxy.hold(Some(PRODUCE));
        self.feed();
        member.until("keys that run ahead", |status| {
            count::at_least(status.sending, ROUND / 4)
        });
        let result = fault(self);
        self.proxy.hold(None);
        result
    }

    /// Waits for all commits, stops the member, and checks the output topic. A dead letter takes its output's place.
    #[track_caller]
    pub(super) fn finish(&mut self, member: Member) -> KeyOrder {
        self.world.until_committed(self.records());
        self.end(member);
        let dead = self.records_with(Kind::Dead);
        assert_eq!(self.cluster.read(&self.dead_letters).len(), dead.len());
        self.inputs.retain(|input, _| !dead.contains(input));
        let order = self.assert_order(&self.out);
        assert!(dead.is_subset(&self.bad), "healthy dead letters: {dead:?}");
        order
    }

    #[track_caller]
    pub(super) fn end(&self, member: Member) {
        let split = metric(&member, metrics::OUTPUT_BATCHES_SPLIT);
        assert_eq!(split, 0.0, "librdkafka has split batches");
        member.end();
    }

    #[track_caller]
    pub(super) fn assert_order(&self, topic: &str) -> KeyOrder {
        let order = KeyOrder::of(&self.inputs, &self.cluster.read(topic));
        assert!(order.is_kept(), "{order:?}");
        order
    }

    /// Asserts that the bad records, and no others, have used an attempt.
    #[track_caller]
    pub(super) fn assert_only_bad_failed(&self) {
        assert_eq!(self.failed(), self.bad, "the records that have failed");
    }

    /// Returns the records that were reported as failed, or had a second attempt.
    pub(super) fn failed(&self) -> BTreeSet<Input> {
        let has_failed = |event: &Event| event.kind == Kind::Failed || event.attempt > 1;
        self.events(has_failed).into_iter().collect()
    }

    pub(super) fn records_with(&self, kind: Kind) -> BTreeSet<Input> {
        BTreeSet::from_iter(self.events(|event| event.kind == kind))
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        self.events(|event| event.kind == kind).len()
    }

    /// Returns the number of calls that repeat a successful one.
    pub(super) fn reruns(&self) -> usize {
        let unused = self.count(Kind::Failed) + self.count(Kind::Done);
        self.count(Kind::Start) - unused
    }

    /// Returns the record of each selected event.
    pub(super) fn events(&self, selects: impl Fn(&Event) -> bool) -> Vec<Input> {
        self.world.seen(|seen| {
            let events = seen.events().iter().filter(|event| selects(event));
            let record = |event: &Event| Some((event.partition, event.offset?.get()));
            events.filter_map(record).collect()
        })
    }
}
