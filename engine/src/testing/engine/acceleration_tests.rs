//! Two members whose records wait for each other: how fast they get on, and how many requests they make.

use std::time::Duration;

use keyway_offsets::Offset;

use crate::causality::{Causes, Channel, HEADER, Position};
use crate::testing::{TestEngine, TestRecord, topic_id};
use crate::{Builder, Causal, CommitMode, Keyway, Record, StartAt, TopicPartition};

const MILLI: Duration = Duration::from_millis(1);

/// Member `n` owns the only partition of topic `n`.
const TOPICS: [&str; 2] = ["ping", "pong"];

/// The requests of a member in one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Requests {
    commits: usize,
    polls: usize,
}

/// A record's value is the duration of its call, in milliseconds.
fn builder() -> Builder {
    Keyway::connect("b:1")
        .group("g")
        .topics(TOPICS)
        .start_at(StartAt::Earliest)
        .causal(Causal::default())
        .concurrency(1_000)
        .async_handler(|record: Record| async move {
            let millis = record.value().and_then(|it| it.try_into().ok());
            tokio::time::sleep(MILLI * millis.map_or(0, u32::from_be_bytes)).await;
        })
}

/// The default interval, set by the user, so that nothing is accelerated.
fn unaccelerated() -> Builder {
    builder().commit_interval(100 * MILLI)
}

struct Pair {
    members: [TestEngine; 2],
    ends: [i64; 2],
    /// How often the members see each other's commits. Long tests take long steps.
    step_millis: u32,
    /// True if a stamp also names its own topic, as when real services' causes flow back.
    has_whole_stamps: bool,
}

impl Pair {
    fn new(builder: impl Fn() -> Builder, step_millis: u32) -> Self {
        let members = TOPICS.map(|_| {
            let engine = TestEngine::new(builder()).expect("valid");
            for topic in TOPICS {
                engine.log.records.create(TopicPartition::new(topic, 0));
            }
            engine
        });
        Self {
            members,
            ends: [0; 2],
            step_millis,
            has_whole_stamps: false,
        }
    }

    /// Appends a record whose cause, if it has one, is the other topic's last record.
    fn append(&mut self, member: usize, has_cause: bool, millis: u32) {
        let mut causes = Causes::default();
        for (topic, is_named) in [(1 - member, has_cause), (member, self.has_whole_stamps)] {
            if let Some(position) = Position::new(self.ends[topic] - 1).filter(|_| is_named) {
                let channel = Channel::new(topic_id(TOPICS[topic]), 0);
                causes.merge(channel.expect("a partition"), position);
            }
        }
        let record = TestRecord::new(TOPICS[member], 0)
            .key(self.ends[member].to_string())
            .value(millis.to_be_bytes())
            .header(HEADER, causes.encode());
        for engine in &mut self.members {
            engine.log.append(record.clone());
        }
        self.ends[member] += 1;
    }

    /// Appends records to both topics in turns, each caused by the one before.
    fn append_chain(&mut self, records: usize) {
        (0..records).for_each(|number| self.append(number % 2, true, 0));
    }

    fn start(&mut self) {
        for (engine, topic) in self.members.iter_mut().zip(TOPICS) {
            engine.assign(topic, 0);
        }
    }

    /// Advances both clocks, and shows each member the other's commit.
    fn step(&mut self) {
        for (member, topic) in TOPICS.into_iter().enumerate() {
            let Some(commit) = self.members[member]
                .advance(self.step_millis * MILLI)
                .committed(topic, 0)
            else {
                continue;
            };
            let offset = Offset::new(commit.offset).expect("not negative");
            let log = &mut self.members[1 - member].log;
            log.commit(
                &TopicPartition::new(topic, 0),
                offset,
                Some(0),
                commit.metadata,
            );
            log.commit_count -= 1;
        }
    }

    /// Runs for a second, and calls `produce` with the millisecond before each step. Returns each member's requests.
    fn second_with(&mut self, mut produce: impl FnMut(&mut Self, u32)) -> [Requests; 2] {
        for engine in &mut self.members {
            (engine.log.commit_count, engine.log.poll_count) = (0, 0);
        }
        for millis in (0..1_000).step_by(self.step_millis as usize) {
            produce(self, millis);
            self.step();
        }
        self.members.each_ref().map(|engine| Requests {
            commits: engine.log.commit_count,
            polls: engine.log.poll_count,
        })
    }

    fn second(&mut self) -> [Requests; 2] {
        self.second_with(|_, _| {})
    }

    fn started(&self) -> usize {
        self.members.iter().map(|it| it.attempts().len()).sum()
    }

    fn is_accelerated(&mut self) -> bool {
        let is_accelerated =
            |it: &mut TestEngine| it.status().causal.as_ref().is_some_and(|it| it.accelerated);
        self.members.iter_mut().any(is_accelerated)
    }
}

fn backlog(builder: impl Fn() -> Builder) -> Pair {
    let mut pair = Pair::new(builder, 2);
    pair.append_chain(600);
    pair.start();
    pair.second();
    pair
}

#[test]
fn backlog_takes_short_steps() {
    let (mut fast, mut slow) = (backlog(builder), backlog(unaccelerated));
    fast.second();
    slow.second();
    assert!(fast.is_accelerated() && !slow.is_accelerated());
    let mut pages = fast
        .members
        .iter_mut()
        .map(|it| it.answer("GET", "/status").body);
    assert!(pages.any(|page| page.contains(r#""accelerated":true"#)));
    assert!(
        fast.started() > 8 * slow.started(),
        "{} and {}",
        fast.started(),
        slow.started()
    );
}

/// Each step releases records that complete one after the other, so there is always something to commit.
fn wide_backlog(builder: impl Fn() -> Builder) -> Pair {
    let mut pair = Pair::new(builder, 1);
    for step in 0..200 {
        (0..10).for_each(|millis| pair.append(step % 2, true, millis));
        pair.append(1 - step % 2, false, 0);
    }
    pair.start();
    pair.second();
    pair
}

#[test]
fn requests_are_rate_limited() {
    let requests = wide_backlog(builder).second();
    for Requests { commits, polls } in requests {
        assert!((50..=200).contains(&commits), "{requests:?}");
        assert!((100..=200).contains(&polls), "{requests:?}");
    }
}

#[test]
fn large_commits_are_rarer() {
    const RIDER_BYTES: usize = 30_000;
    let with_rider = || {
        builder()
            .metadata_limit(100_000)
            .rider(|_: &_| Some(vec![7; RIDER_BYTES]))
    };
    let requests = wide_backlog(with_rider).second();
    for Requests { commits, .. } in requests {
        assert!(
            (11..=1_000_000 / RIDER_BYTES).contains(&commits),
            "{requests:?}"
        );
    }
}

#[test]
fn chosen_interval_stays_and_polls_follow() {
    for mode in [CommitMode::Periodic, CommitMode::Transactional] {
        for (millis, polls) in [(20, 40..=50), (100, 5..=20), (500, 1..=20)] {
            let requests = backlog(|| builder().commit_mode(mode(millis * MILLI))).second();
            for member in requests {
                assert!(
                    member.commits <= 1_000 / millis as usize,
                    "{millis} ms: {requests:?}"
                );
                assert!(polls.contains(&member.polls), "{millis} ms: {requests:?}");
            }
        }
    }
}

#[test]
fn stuck_cause_ends_the_acceleration() {
    let mut pair = Pair::new(builder, 50);
    pair.append_chain(20);
    pair.append(0, true, 20_000);
    (1..600).for_each(|number| pair.append(number % 2, true, 0));
    pair.start();
    pair.second();
    assert_eq!(pair.started(), 21);
    for _ in 0..3 {
        pair.second();
    }
    for _ in 0..15 {
        let requests = pair.second();
        assert_eq!(
            requests,
            [Requests {
                commits: 0,
                polls: 1
            }; 2]
        );
    }
    assert!(!pair.is_accelerated());
    for _ in 0..4 {
        pair.second();
    }
    assert!(pair.is_accelerated() && pair.started() > 50);
}

#[test]
fn live_traffic_is_not_accelerated() {
    // Each member has causes and their effects, which wait for several calls.
    let produce = |call_millis| {
        move |pair: &mut Pair, millis: u32| {
            if millis.is_multiple_of(50) {
                pair.append(0, false, call_millis);
                pair.append(1, false, call_millis);
                let member = millis as usize / 50 % 2;
                pair.append(member, millis % 500 < 100, call_millis);
            }
        }
    };
    for call_millis in [0, 20, 200] {
        let [default, chosen] = [builder, unaccelerated].map(|builder| {
            let mut pair = Pair::new(builder, 50);
            pair.start();
            Vec::from_iter((0..8).map(|_| pair.second_with(produce(call_millis))))
        });
        assert!(default[7][0].polls > 0, "{default:?}");
        assert_eq!(default, chosen, "calls of {call_millis} ms");
    }
}

#[test]
fn slow_causes_are_no_backlog() {
    for (call_seconds, records_per_slow_call) in [(7, 1), (7, 5), (12, 1), (65, 1)] {
        let mut pair = Pair::new(builder, 100);
        pair.start();
        for second in 0..4 * call_seconds {
            pair.second_with(|pair, millis| {
                let is_slow = millis / 100 % records_per_slow_call == 0;
                pair.append(0, false, if is_slow { call_seconds * 1_000 } else { 0 });
                pair.append(1, true, 0);
            });
            // A first wait of over a minute looks like that for a stuck cause.
            let is_first_long_wait = call_seconds > 60 && second < 2 * call_seconds + 3;
            assert!(
                is_first_long_wait || !pair.is_accelerated(),
                "second {second}"
            );
        }
        assert!(pair.members[1].attempts().len() as u32 > 25 * call_seconds);
    }
}

#[test]
fn bursts_of_slow_causes_are_no_backlog() {
    let mut pair = Pair::new(builder, 100);
    pair.start();
    for second in 0..48 {
        pair.second_with(|pair, _| {
            pair.append(0, false, if second % 16 < 3 { 7_000 } else { 0 });
            pair.append(1, true, 0);
        });
        assert!(!pair.is_accelerated(), "second {second}");
    }
    assert!(pair.members[1].attempts().len() > 400);
}

#[test]
fn bursty_producer_with_slow_calls_is_no_backlog() {
    let mut pair = Pair::new(builder, 100);
    pair.start();
    for second in 0..48 {
        pair.second_with(|pair, _| {
            if second % 16 < 5 {
                pair.append(0, false, 6_000);
                pair.append(1, true, 0);
            }
        });
        assert!(!pair.is_accelerated(), "second {second}");
    }
    assert_eq!(pair.members[1].attempts().len(), 150);
}

#[test]
fn delay_is_no_backlog() {
    let mut pair = backlog(|| builder().delay(100 * MILLI));
    assert!(pair.started() > 0 && !pair.is_accelerated());
}

#[test]
fn live_traffic_that_falls_behind_is_accelerated() {
    let mut pair = Pair::new(builder, 10);
    pair.start();
    // Returns how many records start in a second in which 40 arrive. Ordinary steps start under half of those.
    let second = |pair: &mut Pair| {
        let before = pair.started();
        pair.second_with(|pair, millis| {
            if millis % 50 == 0 {
                pair.append_chain(2);
            }
        });
        pair.started() - before
    };
    let catches_up_at = (0..200).find(|_| second(&mut pair) > 40);
    assert!(catches_up_at >= Some(60), "{catches_up_at:?}");
    assert!(pair.is_accelerated());
}

/// Returns a pair with an endless chain, and a function that runs a second in which this many records arrive.
fn live_chain(builder: fn() -> Builder, step_millis: u32) -> (Pair, fn(&mut Pair, u32)) {
    let mut pair = Pair::new(builder, step_millis);
    pair.has_whole_stamps = true;
    pair.start();
    (pair, |pair, rate| {
        pair.second_with(|pair, millis| {
            let due = (millis + pair.step_millis) * rate / 2_000;
            pair.append_chain(2 * (due - millis * rate / 2_000) as usize);
        });
    })
}

#[test]
fn endless_chain_keeps_up() {
    for rate in [20, 40, 60] {
        let (mut pair, second) = live_chain(builder, 5);
        for elapsed in 1..=20 {
            second(&mut pair, rate);
            let behind = elapsed * rate - pair.started() as u32;
            assert!(behind < 2 * rate, "{behind} after {elapsed} s at {rate}");
        }
        // At this rate, ordinary steps are enough.
        (0..4).for_each(|_| second(&mut pair, 2));
        for _ in 0..5 {
            second(&mut pair, 2);
            assert!(!pair.is_accelerated(), "after {rate}");
        }
    }
}

#[test]
fn status_names_the_remedy_for_a_chain() {
    for has_whole_stamps in [true, false] {
        let (mut pair, second) = live_chain(unaccelerated, 50);
        pair.has_whole_stamps = has_whole_stamps;
        (0..90).for_each(|_| second(&mut pair, 80));
        let page = pair.members[0].answer("GET", "/status").body;
        let page: serde_json::Value = serde_json::from_str(&page).expect("JSON");
        let verdict = page["verdict"].to_string();
        assert!(verdict.contains("falls_behind"), "{verdict}");
        for words in ["form a chain", "stamp_outputs", "per_key"] {
            assert_eq!(verdict.contains(words), has_whole_stamps, "{verdict}");
        }
    }
}

#[test]
fn wait_in_one_direction_commits_little() {
    let mut pair = Pair::new(builder, 10);
    for number in 0..1_000 {
        pair.append(0, false, 5 * number);
        pair.append(1, true, 5 * (number % 20));
    }
    pair.start();
    pair.second();
    let [cause, effect] = pair.second();
    assert!(pair.is_accelerated());
    assert!(cause.commits <= 10 && cause.polls == 0, "{cause:?}");
    assert!(effect.commits <= 30, "{effect:?}");
}

#[test]
fn busy_handlers_are_not_accelerated() {
    let mut pair = Pair::new(|| builder().concurrency(1), 50);
    for number in 0..2_000 {
        pair.append(number % 2, number % 10 >= 8, 10);
    }
    pair.start();
    for _ in 0..3 {
        pair.second();
        assert!(!pair.is_accelerated());
    }
    let status = pair.members[0].status();
    assert!(status.causal.as_ref().is_some_and(|it| it.held > 0));
}
