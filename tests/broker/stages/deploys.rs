//! Deploys and resets that would leave a fold's state behind its offsets.

use std::path::PathBuf;

use keyway::group::{Group, OpenTransactions};
use keyway::{MapFormat, StartAt, StopReason, TroubleKind};
use keyway_offsets::{HoleMap, Limits, Offset};
use keyway_rider::{CommitMap, Offer, RiderBytes, Sections};
use keyway_stages::Fault;
use keyway_tests::cluster::RESTARTABLE;
use keyway_tests::command::{self, JsonOutput};
use keyway_tests::released;
use rdkafka::admin::{AdminClient, AdminOptions};

use super::lost_state::block_on;
use super::*;
use crate::group::group_of;

fn renamed_stage() -> Stage {
    Stage::named("joining")
        .fold(WORDS, State::new("renamed", Utf8), join)
        .sink(TEXTS)
}

pub(super) fn accepting(stage: Stage, loss: &str) -> Stage {
    let loss = loss.to_owned();
    stage.configure(move |builder| builder.accept_state_loss(&loss))
}

/// Returns the name of a loss of this kind.
#[track_caller]
pub(super) fn loss_in(error: &StageError, kind: &str) -> String {
    match error.fault() {
        Fault::Stopped(StopReason::StateLoss { loss, .. }) if loss.starts_with(kind) => {
            loss.clone()
        }
        _ => panic!("{error}"),
    }
}

impl Namespace<'_> {
    /// Returns a fold whose state is "x".
    fn with_state() -> Self {
        let fixture = Self::new(&[COMPACT]);
        fixture.text_after(concatenating_stage(), "x");
        fixture
    }

    fn text_after(&self, stage: Stage, word: &str) -> String {
        self.run_word(self.application().stage(stage), word).0
    }

    fn group(&self) -> String {
        self.topic("joining")
    }

    fn command(&self, verb: &str, options: &[&str]) -> JsonOutput {
        let output = group_of(self.cluster, &self.group(), verb, options);
        assert_eq!(output.code, 0, "{output:?}");
        output
    }

    fn shown_descriptor(&self) -> serde_json::Value {
        self.command("inspect", &[]).json["partitions"][0]["rider"]["sections"]["state_descriptor"]
            .clone()
    }

    /// Checks that the stage stops for this kind of loss, and leaves its commit alone. Returns the loss's name.
    #[track_caller]
    fn loss_of(&self, stage: Stage, kind: &str) -> String {
        let commits = || self.cluster.committed(&self.group(), &self.topic("words"));
        let before = commits();
        let error = self.startup_error(self.application().stage(stage));
        assert_eq!(commits(), before);
        loss_in(&error, kind)
    }

    fn recreate_changelog(&self) {
        self.cluster.delete_topic(&self.topic("state"));
        self.create("state", 1, &[COMPACT]);
    }
}

#[test]
fn renamed_state_stops_until_accepted() {
    let fixture = Fixture::with_state();
    fixture.create("renamed", 1, &[COMPACT]);
    let loss = fixture.loss_of(renamed_stage(), "renamed");
    assert_eq!(fixture.text_after(concatenating_stage(), "y"), "xy");
    assert_eq!(
        fixture.text_after(accepting(renamed_stage(), &loss), "z"),
        "z"
    );
    fixture.loss_of(accepting(concatenating_stage(), &loss), "renamed");
}

#[test]
fn deleted_changelog_stops_until_rebuilt() {
    let fixture = Fixture::with_state();
    let id = fixture.cluster.topic_id(&fixture.topic("state"));
    assert_eq!(
        fixture.shown_descriptor()["fold"]["changelog_id"],
        id.to_string()
    );
    fixture.recreate_changelog();
    fixture.loss_of(concatenating_stage(), "deleted");
    fixture.command("reset", &["--to-earliest", "--yes"]);
    fixture.produce_words(&[("a", "y")]);
    let running = fixture.start(concatenating_stage()).expect("it starts");
    assert_eq!(fixture.wait_for_texts(&running, 3), ["x", "x", "xy"]);
    stop(running);
}

#[test]
fn version_without_the_fold_stops() {
    let fixture = Fixture::with_state();
    let loss = fixture.loss_of(Stage::named("joining").on(WORDS, drop), "removed");
    fixture.produce_words(&[("a", "y")]);
    let (group, words) = (fixture.group(), fixture.topic("words"));
    let run = [
        "run",
        "--handler=noop",
        "--brokers",
        fixture.cluster.bootstrap(),
        "--group",
        &group,
        "--topic",
        &words,
        "--records",
        "1",
    ];
    let accepted = command::Running::start(&[&run[..], &["--accept-state-loss", &loss]].concat());
    assert!(accepted.join(WAIT_TIMEOUT).success());
    fixture.loss_of(accepting(concatenating_stage(), &loss), "outdated");
    // Adding a fold is no loss.
    fixture.create("renamed", 1, &[COMPACT]);
    assert_eq!(fixture.text_after(renamed_stage(), "z"), "z");
}

#[test]
fn each_reset_stops_until_undone_or_accepted() {
    let fixture = Fixture::with_state();
    let skip_one = |stage| {
        fixture.produce_words(&[("a", "-")]);
        fixture.command("reset", &["--to-latest", "--yes"]);
        fixture.loss_of(stage, "reset")
    };
    let loss = skip_one(concatenating_stage());
    assert_eq!(
        fixture.text_after(accepting(concatenating_stage(), &loss), "y"),
        "xy"
    );
    skip_one(accepting(concatenating_stage(), &loss));
    assert_eq!(fixture.shown_descriptor()["fold"]["reset_from"], 3);
    fixture.command("reset", &["--to-offset", "3", "--yes"]);
    assert_eq!(fixture.text_after(concatenating_stage(), "z"), "xy-");
}

#[test]
fn foreign_reset_is_a_trouble() {
    let fixture = Fixture::with_state();
    let troubles_after = |word, texts| {
        fixture.produce_words(&[("a", word)]);
        let running = fixture.start(concatenating_stage()).expect("it starts");
        fixture.wait_for_texts(&running, texts);
        let engine = running.engine("joining").expect("the stage");
        let status = wait::until("the status has the record", WAIT_TIMEOUT, || {
            Some(engine.status()).filter(|it| it.completed == 1)
        });
        stop(running);
        Vec::from_iter(status.troubles.iter().map(|it| it.kind))
    };
    assert_eq!(troubles_after("y", 2), []);

    fixture.produce_words(&[("a", "-")]);
    let reset = fixture.cluster.commit_as_other_program(
        &fixture.group(),
        &fixture.topic("words"),
        0,
        3,
        b"",
    );
    reset.expect("committed");
    assert_eq!(troubles_after("z", 3), [TroubleKind::FoldOffsetReset]);

    // A scrub keeps the leader epoch, until a reset follows.
    fixture.command("scrub", &["--yes"]);
    assert_eq!(troubles_after("z", 4), []);
    fixture.produce_words(&[("a", "-")]);
    fixture.command("scrub", &["--yes"]);
    fixture.command("reset", &["--to-latest", "--yes"]);
    assert_eq!(troubles_after("z", 5), [TroubleKind::FoldOffsetReset]);
}

#[test]
fn reset_that_erases_a_map_has_a_way_on() {
    const ERASES: &str = "use keyway group complete";
    let fixture = Fixture::with_state();
    fixture.produce_words(&[("b", "bad"), ("a", "y")]);
    assert!(
        !fixture
            .command("reset", &["--to-latest"])
            .stderr
            .contains(ERASES)
    );
    let picky = Stage::named("joining").sink(TEXTS).fold(
        WORDS,
        State::new("state", Utf8),
        |text, word: Message<String, String>| {
            if word.value == "bad" {
                Err("stuck")
            } else {
                Ok(join(text, word))
            }
        },
    );
    let running = fixture.start(picky).expect("it starts");
    fixture.wait_for_texts(&running, 2);
    stop(running);
    assert!(
        fixture
            .command("reset", &["--to-latest"])
            .stderr
            .contains(ERASES)
    );

    fixture.command("reset", &["--to-latest", "--yes"]);
    let start = || {
        fixture
            .startup_error(fixture.application().stage(concatenating_stage()))
            .to_string()
    };
    let error = start();
    assert!(
        error.contains("erased its hole map") && !error.contains("Reset it to"),
        "{error}"
    );
    // Whoever goes back all the same is told how to go on.
    fixture.command("reset", &["--to-offset", "1", "--yes"]);
    assert!(start().contains("reset past the last record"));
    fixture.command("reset", &["--to-latest", "--yes"]);
    let loss = fixture.loss_of(concatenating_stage(), "reset");
    assert_eq!(
        fixture.text_after(accepting(concatenating_stage(), &loss), "z"),
        "xyz"
    );
}

#[test]
fn expired_offsets_stop_before_any_commit() {
    let fixture = Fixture::with_state();
    fixture.produce_words(&[("a", "y")]);
    let admin: AdminClient<_> = fixture.cluster.client().create().expect("a client");
    wait::until("the group is deleted", WAIT_TIMEOUT, || {
        block_on(admin.delete_groups(&[&fixture.group()], &AdminOptions::new()))
            .ok()?
            .pop()?
            .ok()
    });
    let latest = || concatenating_stage().configure(|it| it.start_at(StartAt::Latest));
    assert_eq!(
        fixture.loss_of(latest(), "offsets"),
        fixture.loss_of(latest(), "offsets")
    );
    fixture.command(
        "reset",
        &[
            "--topic",
            &fixture.topic("words"),
            "--to-offset",
            "1",
            "--yes",
        ],
    );
    assert_eq!(fixture.text_after(latest(), "z"), "xy");
}

#[test]
fn aborted_entries_are_no_state() {
    let fixture = Fixture::new(&[COMPACT]);
    fixture.cluster.produce_transaction(
        &fixture.topic("state"),
        [(Some(0), Some("a"), "junk")],
        false,
    );
    assert_eq!(fixture.text_after(concatenating_stage(), "x"), "x");
}

#[test]
#[ignore = "brokers"]
fn changelog_without_its_tail_stops() {
    let cluster = Cluster::with(RESTARTABLE);
    let fixture = Namespace::on(&cluster).with_topics(&[COMPACT]);
    let running = fixture.start(concatenating_stage()).expect("it starts");
    for count in 1..=2 {
        fixture.produce_words(&[("a", "x")]);
        fixture.wait_for_texts(&running, count);
    }
    stop(running);
    cluster.kill_node_with_log(1, &fixture.topic("state"), 0);
    cluster.start_node(1);
    let loss = fixture.loss_of(concatenating_stage(), "truncated");
    assert_eq!(
        fixture.text_after(accepting(concatenating_stage(), &loss), "y"),
        "y"
    );
}

#[test]
fn damaged_descriptor_counts_as_missing() {
    let fixture = Fixture::with_state();
    let mut sections = Sections::default();
    sections.descriptor = Some(vec![0xff; 9]);
    let map = HoleMap::caught_up(Offset::new(1).expect("an offset"));
    let rider = Offer::Rider(RiderBytes::new(sections.encode()).expect("a rider"));
    let text = CommitMap::in_format(MapFormat::Java, &map, &Limits::default())
        .with(&rider)
        .text;
    fixture
        .cluster
        .commit_as_other_program(
            &fixture.group(),
            &fixture.topic("words"),
            0,
            1,
            text.as_bytes(),
        )
        .expect("committed");
    assert_eq!(fixture.shown_descriptor()["state"], "unreadable");
    assert_eq!(fixture.text_after(concatenating_stage(), "y"), "xy");
}

/// Members of both releases run the fault suite's fold, alone and beside each other.
#[test]
#[ignore = "upgrade"]
fn rollout_from_the_last_release_and_back_keeps_totals() {
    let (fixture, marks) = (Fixture::empty(), tempfile::tempdir().expect("a directory"));
    for topic in ["numbers", "sums", "dead"] {
        fixture.create(topic, 2, &[]);
    }
    fixture.create("state", 2, &[COMPACT]);
    let arguments = [
        format!("brokers={}", fixture.cluster.bootstrap()),
        format!("fold={}", fixture.name),
        format!("marks={}", marks.path().display()),
        "protocol=cooperative".to_owned(),
    ];
    let (old, new) = (
        released::LAST.fault_member(),
        env!("CARGO_BIN_EXE_fault-member").into(),
    );
    let start = |program: &PathBuf| {
        command::Running::program(program, &arguments.each_ref().map(String::as_str))
    };
    let stop = |member: command::Running| {
        member.signal("TERM");
        assert!(member.join(WAIT_TIMEOUT).success());
    };
    let (mut rounds, mut sum) = (0, 0_u64);
    let mut client = fixture.cluster.client();
    client.set("group.id", fixture.topic("sum"));
    let group = Group::open(&client, WAIT_TIMEOUT, OpenTransactions::LookPast).expect("a client");
    // Waits until these members share the partitions. Then adds to each key until the commits are theirs.
    let mut work = |members: &[&PathBuf]| {
        let share = 2 / members.len();
        wait::until("the members have their partitions", WAIT_TIMEOUT, || {
            let assignments = group.state().ok()?.assignments;
            let shares = Vec::from_iter(assignments.iter().map(|it| it.partitions.len()));
            (shares == vec![share; members.len()]).then_some(())
        });
        wait::until("the owners commit", WAIT_TIMEOUT, || {
            (rounds, sum) = (rounds + 1, sum.wrapping_mul(1_000_003).wrapping_add(2));
            fixture.cluster.produce(
                &fixture.topic("numbers"),
                [(Some(0), Some("a"), "1"), (Some(1), Some("b"), "1")],
            );
            let sums = wait::until("the sums", WAIT_TIMEOUT, || {
                Some(fixture.cluster.read(&fixture.topic("sums")))
                    .filter(|it| count::exactly(it.len(), 2 * rounds))
            });
            let right = sums
                .iter()
                .filter(|it| it.value == Some(sum.to_string().into_bytes()));
            assert_eq!(right.count(), 2);
            // A marker of a dropped rider would count too.
            let commits = fixture
                .cluster
                .committed(&fixture.topic("sum"), &fixture.topic("numbers"));
            (commits.iter().filter(|it| !it.metadata.is_empty()).count() == 2).then_some(())
        });
    };
    let mut member = start(&old);
    work(&[&old]);
    for program in [&new, &old, &new] {
        let next = start(program);
        work(&[&old, &new]);
        stop(std::mem::replace(&mut member, next));
        work(&[program]);
    }
    stop(member);
}
