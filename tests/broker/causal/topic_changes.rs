//! Topics that join or leave a causal group, and members that differ. In each partition, answer N is caused by question N.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use keyway::causality::CausalStop;
use keyway::{StartAt, TroubleKind};
use keyway_rider::descriptor::StateDescriptor;
use keyway_tests::cluster::Committed;
use keyway_tests::world::{Member, Protocol};
use keyway_tests::{released, telemetry};

use super::*;
use crate::{COMMIT_MODES, in_parallel};

/// Members compare their commits every 10 s, and need up to three rounds.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(90);

const BEYOND_THE_SCAN: i64 = 10_050;

const SKIPS_MORE: &str = "more may be skipped";
const MAY_INVERT: &str = "start a new group";

struct Deploys {
    forum: ForumFixture<'static>,
    mode: CommitMode,
}

fn in_each_mode(test: impl Fn(&Deploys) + Sync) {
    telemetry::keep();
    in_parallel(COMMIT_MODES, |mode| {
        test(&Deploys {
            forum: ForumFixture::new(),
            mode,
        });
    });
}

fn skipping() -> Causal {
    Causal::default().skip_joined()
}

impl Deploys {
    fn questions(&self) -> &str {
        &self.forum.world.topic
    }

    fn answers(&self) -> &str {
        &self.forum.answer_topic
    }

    fn post(&self, offsets: Range<i64>) {
        self.post_at(offsets, None);
    }

    fn post_at(&self, offsets: Range<i64>, timestamp: Option<i64>) {
        let places = || {
            offsets
                .clone()
                .flat_map(|offset| [(0, offset), (1, offset)])
        };
        let record = |partition| Written {
            timestamp,
            ..Written::from((Some(partition), Some("k"), ""))
        };
        let answer = |(partition, offset)| {
            let clock = clock_after(&[cause_at(self.forum.question_topic_id, partition, offset)]);
            record(partition).header(HEADER, Some(&clock.stamp()))
        };
        let cluster = self.forum.world.cluster;
        cluster.produce(
            self.questions(),
            places().map(|(partition, _)| record(partition)),
        );
        cluster.produce(self.answers(), places().map(answer));
    }

    fn both(&self, name: &str, causal: Causal) -> MemberBuilder {
        self.with_mode(self.forum.member_with(name, causal))
    }

    fn answers_only(&self, name: &str) -> MemberBuilder {
        self.both(name, Causal::default()).topics(&[self.answers()])
    }

    fn with_mode(&self, member: MemberBuilder) -> MemberBuilder {
        let mode = self.mode;
        member.with(move |builder| builder.commit_mode(mode))
    }

    fn until_committed(&self, topic: &str, offset: i64) {
        self.until_committed_at(topic, [offset; 2]);
    }

    /// Runs a member that receives all answers, and completes those below `end`.
    fn run_answers_below(&self, member: MemberBuilder, end: i64) {
        self.forum.world.fail(move |_, offset| offset >= end);
        let member = member.start();
        self.until_committed(self.answers(), end);
        member.end();
        self.forum.world.heal();
    }

    /// Checks that exactly these questions have run, each once and before its answer.
    #[track_caller]
    fn assert_questions_ran(&self, end: i64, has_run: impl Fn(i64) -> bool) {
        for at in (0..end).flat_map(|offset| [(0, offset), (1, offset)]) {
            let [question, answer] = [self.questions(), self.answers()]
                .map(|topic| self.forum.event_indices(Kind::Done, topic, at));
            assert_eq!(question.len(), usize::from(has_run(at.1)), "{at:?}");
            assert!(question < answer, "{at:?}");
        }
    }

    #[track_caller]
    fn assert_join_stops_at(&self, expected: i64) {
        let error = self.both("strict", Causal::default()).start().join_failed();
        assert!(
            matches!(error, StopReason::Causal(CausalStop::ChannelJoined { position, .. }) if position.get() == expected),
            "{error}"
        );
    }

    /// Returns the lowest epoch in the state descriptors of the answers.
    fn epoch(&self) -> Option<u32> {
        let world = &self.forum.world;
        let epoch = |commit: &Committed| {
            let offset = keyway_offsets::Offset::new(commit.offset)?;
            let read = keyway_rider::read(offset, commit.metadata.as_ref(), u64::MAX);
            Some(StateDescriptor::of(&read.rider).gated?.epoch)
        };
        let commits = world.cluster.committed(&world.group, self.answers());
        commits.iter().map(epoch).min().flatten()
    }

    fn has_warned(&self, words: &str) -> bool {
        !telemetry::logged(&[words, &self.forum.question_topic_id.to_string()]).is_empty()
    }

    /// Gives partition 0 of a topic more records without a stamp than a join reads.
    fn post_beyond_the_scan(&self, topic: &str) {
        let records = (0..BEYOND_THE_SCAN).map(|key| (Some(0), Some(key.to_string()), ""));
        self.forum.world.cluster.produce(topic, records);
    }

    fn until_committed_at(&self, topic: &str, offsets: [i64; 2]) {
        let world = &self.forum.world;
        wait::until(&format!("{topic} at {offsets:?}"), 2 * STEP_TIMEOUT, || {
            let commits = world.cluster.committed(&world.group, topic);
            count::each_exactly(commits.iter().map(|it| it.offset), &offsets).then_some(())
        });
    }
}

fn differs(member: &Member) -> bool {
    assert!(member.ended().is_none(), "{:?}", member.ended());
    member
        .status()
        .troubles
        .iter()
        .any(|it| it.kind == TroubleKind::MembersDiffer)
}

fn until_owns(member: &Member, topic: &str) {
    member.until("both partitions", |status| {
        let partitions = status.partitions.iter();
        partitions
            .filter(|it| &*it.partition.topic == topic)
            .count()
            == 2
    });
}

fn until_differs(member: &Member, expected: bool) {
    wait::until("the trouble changes", COMPARISON_TIMEOUT, || {
        (differs(member) == expected).then_some(())
    });
}

#[test]
fn lagging_group_skips_only_delivered_causes() {
    in_each_mode(|group| {
        group.post(0..200);
        group.run_answers_below(group.answers_only("old"), 23);
        // Recent records are enough.
        group
            .forum
            .world
            .cluster
            .delete_records(group.answers(), 0, 10);
        group.assert_join_stops_at(22);
        group.run_answers_below(group.both("new", skipping()), 200);
        group.assert_questions_ran(200, |offset| offset >= 23);
        assert!(!group.has_warned(SKIPS_MORE));
        // A deleted answer could have named a later question.
        assert!(group.has_warned(MAY_INVERT));
    });
}

#[test]
fn unknown_delivered_past_is_a_warning() {
    in_each_mode(|group| {
        group.post(0..20);
        group.run_answers_below(group.answers_only("old"), 20);
        group
            .forum
            .world
            .cluster
            .delete_records(group.answers(), 0, 20);
        group.post(20..30);
        group.run_answers_below(group.both("new", skipping()), 30);
        group.assert_questions_ran(30, |offset| offset >= 20);
        assert!(group.has_warned(SKIPS_MORE));
    });
}

#[test]
fn returning_topic_joins_like_a_new_one() {
    in_each_mode(|group| {
        group.post(0..10);
        group.run_answers_below(group.both("first", Causal::default()), 10);
        group.post(10..100);
        group.run_answers_below(group.answers_only("second"), 40);
        group.assert_join_stops_at(39);
        // Whichever member commits first must not hide the join from the other.
        let members = ["a", "b"].map(|name| group.both(name, skipping()).start());
        group.until_committed(group.answers(), 100);
        assert!(!members.iter().any(differs));
        _ = members.map(Member::end);
        group.post(100..101);
        group.run_answers_below(group.both("last", Causal::default()), 101);
        group.assert_questions_ran(101, |offset| !(10..40).contains(&offset));
    });
}

#[test]
fn rolling_deploy_checks_a_joining_topic() {
    in_each_mode(|group| {
        group.post(0..10);
        // First as a new topic, then as one that returns.
        for end in [10, 30] {
            let old = group.answers_only(&format!("old-{end}")).start();
            group.until_committed(group.answers(), end);
            group.assert_join_stops_at(end - 1);
            let new = group.both(&format!("new-{end}"), skipping()).start();
            group.until_committed(group.questions(), end);
            old.end();
            new.until_assigned(4);
            group.post(end..end + 10);
            group.until_committed(group.answers(), end + 10);
            new.end();
            group.post(end + 10..end + 20);
        }
        group.assert_questions_ran(40, |offset| offset / 10 % 2 == 1);
        assert!(!group.has_warned(SKIPS_MORE) && !group.has_warned(MAY_INVERT));
    });
}

/// With an incremental assignor the canary gets only the new topic, so the old member's assignment never changes.
#[test]
#[ignore = "brokers"]
fn topic_of_a_rolled_back_canary_joins_again() {
    in_parallel(Protocol::ALL, |protocol| {
        let group = Deploys {
            forum: ForumFixture::new(),
            mode: COMMIT_MODES[0],
        };
        let both = |name| group.both(name, Causal::default()).protocol(protocol);
        let old = group.answers_only("old").protocol(protocol).start();
        group.until_committed(group.answers(), 0);
        old.until("its own check is long past", |status| {
            status.idle_for > Some(Duration::from_secs(12))
        });
        let epoch = group.epoch();
        let canary = both("canary").start();
        until_owns(&canary, group.questions());
        group.post(0..5);
        group.until_committed(group.questions(), 5);
        canary.end();
        wait::until("a new epoch", COMPARISON_TIMEOUT, || {
            (group.epoch() > epoch).then_some(())
        });
        group.post(5..20);
        group.until_committed(group.answers(), 20);
        let error = both("new").start().join_failed();
        assert!(
            matches!(error, StopReason::Causal(CausalStop::ChannelJoined { position, .. }) if position.get() == 19),
            "{error}"
        );
        old.end();
    });
}

/// Otherwise a part of the topic would have commits, and it could no longer be added at its end.
#[test]
fn rejected_join_starts_no_partition() {
    in_each_mode(|group| {
        let world = &group.forum.world;
        group.post(0..10);
        // Only one partition of the questions has effects that ran.
        world.fail(|partition, _| partition == 0);
        let old = group.answers_only("old").start();
        group.until_committed_at(group.answers(), [0, 10]);
        old.end();
        world.heal();
        let members = ["a", "b", "c"].map(|name| group.both(name, Causal::default()).start());
        for error in members.map(Member::join_failed) {
            assert!(matches!(
                error,
                StopReason::Causal(CausalStop::ChannelJoined { .. })
            ));
        }
        let first = group
            .forum
            .event_indices(Kind::Done, group.questions(), (0, 0));
        assert!(first.is_empty());
        assert_eq!(world.cluster.committed(&world.group, group.questions()), []);
    });
}

#[test]
fn one_start_names_all_partitions_with_deleted_records() {
    in_each_mode(|group| {
        group.post(0..5);
        let first = group.both("first", Causal::default()).start();
        group.until_committed(group.answers(), 5);
        first.end();
        group.post(5..10);
        for partition in 0..2 {
            let cluster = group.forum.world.cluster;
            cluster.delete_records(group.questions(), partition, 8);
        }
        let error = group
            .both("second", Causal::default())
            .start()
            .join_failed();
        let StopReason::PositionsDiscardedUnread { partition, .. } = error else {
            panic!("{error}");
        };
        let other = format!(
            "--topic {} --partition {}",
            partition.topic,
            1 - partition.partition
        );
        assert!(!telemetry::logged(&["can't start", &other]).is_empty());
        assert!(telemetry::logged(&["continuing", group.questions()]).is_empty());
    });
}

#[test]
fn deleted_causes_stop_nobody() {
    in_each_mode(|group| {
        group.post(0..10);
        group.run_answers_below(group.answers_only("old"), 10);
        group.post(10..20);
        for partition in 0..2 {
            let cluster = group.forum.world.cluster;
            cluster.delete_records(group.questions(), partition, 10);
        }
        group.run_answers_below(group.both("new", Causal::default()), 20);
        group.assert_questions_ran(20, |offset| offset >= 10);
    });
}

#[test]
fn topic_added_at_its_end_stops_nobody() {
    in_each_mode(|group| {
        // A topic with only young records counts as new, and is read from its beginning.
        let hour_ago = SystemTime::now() - Duration::from_secs(3_600);
        let hour_ago = hour_ago
            .duration_since(UNIX_EPOCH)
            .expect("after 1970")
            .as_millis() as i64;
        group.post_at(0..10, Some(hour_ago));
        let old = group.answers_only("old").start();
        group.until_committed(group.answers(), 10);
        let new = group.both("new", Causal::default());
        let new = new.with(|it| it.start_at(StartAt::Latest)).start();
        group.until_committed(group.questions(), 10);
        old.end();
        new.until_assigned(4);
        group.post(10..20);
        group.until_committed(group.answers(), 20);
        new.end();
        group.assert_questions_ran(20, |offset| offset >= 10);
    });
}

#[test]
fn returning_topic_resumes_from_its_holes() {
    in_each_mode(|group| {
        let world = &group.forum.world;
        group.post_beyond_the_scan(group.answers());
        world.cluster.produce(
            group.questions(),
            ["a", "b", "c"].map(|key| (Some(1), Some(key), "")),
        );
        world.fail(|partition, offset| (partition, offset) == (1, 1));
        let first = group.both("first", Causal::default()).start();
        group.until_committed_at(group.answers(), [BEYOND_THE_SCAN, 0]);
        group.forum.until_done(group.questions(), (1, 2));
        first.end();
        assert_eq!(world.committed_holes(), [(0, 0), (1, 1)]);
        world.heal();

        world
            .cluster
            .produce(group.answers(), [(Some(1), Some("k"), "")]);
        let without = group.answers_only("without").start();
        group.until_committed_at(group.answers(), [BEYOND_THE_SCAN, 1]);
        without.end();

        let again = group.both("again", Causal::default()).start();
        group.until_committed_at(group.questions(), [0, 3]);
        again.end();
        for offset in 0..3 {
            assert_eq!(
                group
                    .forum
                    .event_indices(Kind::Done, group.questions(), (1, offset))
                    .len(),
                1
            );
        }
        assert!(!group.has_warned(SKIPS_MORE));
        assert!(
            !telemetry::logged(&["returns with unfinished records", group.questions()]).is_empty()
        );
    });
}

#[test]
fn effect_beyond_the_scan_is_a_warning() {
    in_each_mode(|group| {
        let forum = &group.forum;
        let questions = [(); 3].map(|()| forum.produce_question(QUESTION_PARTITION));
        forum.produce_answer("early", &clock_after(&questions[1..2]));
        group.post_beyond_the_scan(group.answers());
        forum.produce_answer("done", &clock_after(&questions[..1]));
        forum.produce_answer("stuck", &clock_after(&questions[2..]));
        let stuck = BEYOND_THE_SCAN + 2;
        forum.world.fail(move |_, offset| offset == stuck);
        let old = group.answers_only("old").start();
        group.until_committed_at(group.answers(), [stuck, 0]);
        old.end();
        let new = group.both("new", skipping()).start();
        group.until_committed_at(group.questions(), [0, 3]);
        new.end();
        assert!(group.has_warned(MAY_INVERT));
    });
}

#[test]
fn accepted_loss_outlasts_a_removed_topic() {
    in_each_mode(|group| {
        let forum = &group.forum;
        let start = |topics: &[&str], causal| {
            let member = forum.copying_member_with(&forum.world.cluster.unique("member"), causal);
            group.with_mode(member).topics(topics).start()
        };
        let assert_lost = |topics: &[&str]| {
            let error = start(topics, Causal::default()).join_failed();
            assert!(
                matches!(
                    error,
                    StopReason::SendingRefused(StampError::FrontierLost { .. })
                ),
                "{error}"
            );
        };
        let both = [group.answers(), group.questions()];
        // The group has no shards, and then flagged ones.
        group.post(0..1);
        let plain = group
            .with_mode(forum.world.member("plain").topics(&both))
            .start();
        both.iter()
            .for_each(|topic| group.until_committed(topic, 1));
        plain.end();
        group.post(1..2);
        let silent = group.both("silent", Causal::default()).start();
        both.iter()
            .for_each(|topic| group.until_committed(topic, 2));
        silent.end();
        // A later epoch alone hides no loss.
        group.post(2..3);
        group.run_answers_below(group.answers_only("silent-again"), 3);
        group.post(3..4);
        assert_lost(&both[..1]);

        for (causal, end) in [
            (Causal::default().accept_lost_frontier(), 4),
            (Causal::default(), 5),
        ] {
            let member = start(&both[..1], causal);
            group.until_committed(group.answers(), end);
            member.end();
            group.post(end..end + 1);
        }
    });
}

#[test]
fn deleted_topic_loses_the_frontier() {
    in_each_mode(|group| {
        let cluster = group.forum.world.cluster;
        let [retired, deleted, recreated] =
            ["retired", "deleted", "recreated"].map(|it| cluster.unique(it));
        let all = [group.answers(), &recreated, &deleted, &retired];
        all[1..]
            .iter()
            .for_each(|topic| cluster.create_topic(topic, 2, &[]));
        let start = |topics: usize, causal| {
            let member = group
                .forum
                .copying_member_with(&cluster.unique("member"), causal);
            group.with_mode(member).topics(&all[..topics]).start()
        };
        let run = |topics, causal, end| {
            let member = start(topics, causal);
            group.until_committed(group.answers(), end);
            all[1..topics]
                .iter()
                .for_each(|topic| group.until_committed(topic, 0));
            member.end();
        };
        let assert_lost = |topics| {
            let error = start(topics, Causal::default()).join_failed();
            assert!(
                matches!(
                    error,
                    StopReason::SendingRefused(StampError::FrontierLost { .. })
                ),
                "{error}"
            );
        };
        // A topic that has left the group before its deletion has passed its shards on.
        for (topics, end) in [(4, 1), (3, 2), (3, 3)] {
            group.post(end - 1..end);
            run(topics, Causal::default(), end);
            if end == 2 {
                cluster.delete_topic(&retired);
            }
        }

        cluster.delete_topic(&deleted);
        group.post(3..4);
        assert_lost(2);
        assert_lost(2);
        run(2, Causal::default().accept_lost_frontier(), 4);

        cluster.delete_topic(&recreated);
        cluster.create_topic(&recreated, 2, &[]);
        group.post(4..5);
        assert_lost(2);
        run(2, Causal::default().rebuild_lost_frontier(), 5);
    });
}

#[test]
#[ignore = "brokers"]
fn rolling_change_of_topics_is_a_trouble() {
    in_parallel([Causal::default(), skipping()], |causal| {
        roll_topics(&causal);
    });
}

fn roll_topics(causal: &Causal) {
    in_each_mode(|group| {
        let old = group.answers_only("old").start();
        group.until_committed(group.answers(), 0);
        let new = group.both("new", causal.clone()).start();
        group.until_committed(group.questions(), 0);
        until_differs(&new, true);
        old.end();
        until_differs(&new, false);
        group.post(0..10);
        group.until_committed(group.answers(), 10);
        group.assert_questions_ran(10, |_| true);

        // A rolling removal counts once the last member with the topic has left.
        let without = group.answers_only("without").start();
        until_differs(&without, true);
        // A member of the old version that restarts meanwhile takes nothing for a join.
        let restarted = group.both("restarted", causal.clone()).start();
        until_differs(&restarted, true);
        new.end();
        until_owns(&restarted, group.questions());
        restarted.end();
        until_differs(&without, false);
        without.until_assigned(2);
        group.post(10..20);
        group.until_committed(group.answers(), 20);
        without.end();
        group.assert_join_stops_at(19);
    });
}

#[test]
#[ignore = "brokers"]
fn member_without_causal_delivery_is_a_trouble() {
    in_each_mode(|group| {
        let causal = group.both("causal", Causal::default()).start();
        group.until_committed(group.answers(), 0);
        let plain = group
            .forum
            .world
            .member("plain")
            .topics(&[group.questions(), group.answers()]);
        let plain = group.with_mode(plain).start();
        plain.until_assigned(2);
        // Until it commits a record, it keeps the shards that it has found.
        group.post(0..1);
        until_differs(&causal, true);
        plain.end();
        until_differs(&causal, false);
        causal.end();
    });
}

#[test]
#[ignore = "upgrade"]
fn rollout_from_the_last_release_and_back_is_quiet() {
    in_each_mode(|group| {
        let (world, log) = (
            &group.forum.world,
            tempfile::NamedTempFile::new().expect("a file"),
        );
        let mut arguments = vec![
            "run",
            "--causal",
            "--brokers",
            world.cluster.bootstrap(),
            "--group",
            &world.group,
        ];
        arguments.extend([
            "--topic",
            group.questions(),
            "--topic",
            group.answers(),
            "--output",
            &group.forum.out,
        ]);
        arguments
            .extend(matches!(group.mode, CommitMode::Transactional(_)).then_some("--exactly-once"));
        let start_old = || {
            command::Running::program_logged(
                released::LAST.keyway(),
                &arguments,
                log.as_file().try_clone().expect("a file"),
            )
        };
        let stop_old = |old: command::Running| {
            old.signal("TERM");
            assert!(old.join(STEP_TIMEOUT).success());
        };
        let mut end = 0;
        let mut work = || {
            end += 5;
            group.post(end - 5..end);
            group.until_committed(group.answers(), end);
            group.until_committed(group.questions(), end);
        };
        let mut old = start_old();
        work();
        let new = group.with_mode(group.forum.copying_member("new")).start();
        for _ in 0..2 {
            new.until_assigned(2);
            work();
            stop_old(old);
            new.until_assigned(4);
            work();
            assert_eq!(new.status().troubles, []);
            old = start_old();
        }
        new.end();
        work();
        stop_old(old);
        assert_eq!(group.forum.outputs().len() as i64, 4 * end);
        for partition in partitions(&crate::group::group(world, "inspect", &[])) {
            assert_eq!(partition["causal_shard"]["lossy"], false);
        }
        let log = std::fs::read_to_string(log.path()).expect("the log");
        assert!(
            ![
                "rider-dropped",
                "causal-delivery",
                "metadata-discarded",
                "members-differ"
            ]
            .iter()
            .any(|it| log.contains(it)),
            "{log}"
        );
    });
}
