//! A rider state that counts records, across versions that are slow, panic, or don't know it.

use std::convert::identity;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway::{
    Builder, Causal, CommitMode, Failure, Outcome, Record, Rider, RiderState, StopReason,
    TroubleKind,
};
use keyway_causal::sections_of;
use keyway_tests::cluster::Cluster;
use keyway_tests::world::{Member, MemberBuilder, Protocol, World};
use keyway_tests::{command, telemetry, wait};

use crate::group::group;
use crate::{COMMIT_MODES, STEP_TIMEOUT};

#[derive(Clone)]
enum Fault {
    None,
    PanicsIn(&'static str),
    Encodes(Option<Vec<u8>>),
    Waits(Arc<Latch>),
}

/// `encode` waits while the test holds the lock.
#[derive(Default)]
struct Latch {
    lock: RwLock<()>,
    is_reached: AtomicBool,
}

impl Fault {
    fn check(&self, place: &str) {
        assert!(
            !matches!(self, Self::PanicsIn(at) if *at == place),
            "on purpose"
        );
    }
}

#[derive(Clone)]
struct Count(u8, Fault);

impl RiderState for Count {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.1.check("apply");
        self.0 += 1;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        match &self.1 {
            Fault::Encodes(bytes) => return bytes.clone(),
            Fault::Waits(latch) => {
                latch.is_reached.store(true, Ordering::Relaxed);
                drop(latch.lock.read());
            }
            fault => fault.check("encode"),
        }
        Some(vec![self.0])
    }
}

struct Counter {
    world: World<'static>,
    mode: CommitMode,
}

/// Runs the test with and without transactions, on a group that has counted one record.
fn in_each_mode(test: impl Fn(&Counter) + Sync) {
    telemetry::keep();
    crate::in_parallel(COMMIT_MODES, |mode| {
        let counter = Counter {
            world: World::new(1),
            mode,
        };
        counter.run_one(counter.member(Fault::None)).end();
        test(&counter);
    });
}

impl Counter {
    fn stateless(&self) -> MemberBuilder {
        let mode = self.mode;
        self.world
            .member(&self.world.cluster.unique("member"))
            .with(move |it| it.commit_mode(mode))
    }

    fn member(&self, fault: Fault) -> MemberBuilder {
        self.stateless().with(|builder| {
            builder
                .handler(|_: &Record| Outcome::done_with(()))
                .rider_state(move |assigned| {
                    fault.check("restore");
                    Count(
                        assigned.rider.bytes().map_or(0, |bytes| bytes[0]),
                        fault.clone(),
                    )
                })
        })
    }

    /// Adds a record, and starts a member that commits it.
    fn run_one(&self, member: MemberBuilder) -> Member {
        self.world.fill(1, 1);
        let member = member.start();
        self.world.until_committed(self.world.produced().len());
        member
    }

    /// Adds a record, and starts a member whose commit of it waits for the latch.
    fn run_until_encode(
        &self,
        latch: &Arc<Latch>,
        change: fn(MemberBuilder) -> MemberBuilder,
    ) -> Member {
        self.world.fill(1, 1);
        let short = |it: Builder| {
            it.supplier_timeout(Duration::from_millis(10))
                .revoke_wait(Duration::from_secs(1))
        };
        let member = change(self.member(Fault::Waits(Arc::clone(latch))))
            .with(short)
            .start();
        wait::until("`encode`", STEP_TIMEOUT, || {
            latch.is_reached.load(Ordering::Relaxed).then_some(())
        });
        member
    }

    fn stored(&self) -> (i64, Rider) {
        let commit = self.world.committed().remove(0);
        let offset = Offset::new(commit.offset).expect("an offset");
        let rider = keyway::rider::read(offset, &commit.metadata, DEFAULT_MAX_WINDOW).rider;
        (commit.offset, sections_of(&rider).application)
    }

    fn has_logged(&self, words: &str) -> bool {
        !telemetry::logged(&["WARN", &self.world.topic, words]).is_empty()
    }
}

fn counted(records: u8) -> (i64, Rider) {
    (records.into(), Rider::Present(vec![records]))
}

fn causal(builder: Builder) -> Builder {
    builder.causal(Causal::default())
}

// check: guarantee
#[test]
fn slow_encode_postpones_the_commit() {
    in_each_mode(|counter| {
        let latch = Arc::<Latch>::default();
        let closed = latch.lock.write();
        let member = counter.run_until_encode(&latch, identity);
        assert!(member.commit(Duration::from_millis(1_500)).is_err());
        assert_eq!(counter.stored(), counted(1));
        drop(closed);
        member.end();
        assert_eq!(counter.stored(), counted(2));
    });
}

#[test]
fn shutdown_reports_a_missed_commit() {
    in_each_mode(|counter| {
        let latch = Arc::<Latch>::default();
        let _closed = latch.lock.write();
        let member = counter.run_until_encode(&latch, identity);
        member.stop(Duration::from_secs(3));
        assert!(!member.join().all_committed);
        assert_eq!(counter.stored(), counted(1));
    });
}

#[test]
fn revoke_does_not_wait_for_encode() {
    in_each_mode(|counter| {
        let latch = Arc::<Latch>::default();
        let closed = latch.lock.write();
        let eager = |member: MemberBuilder| member.protocol(Protocol::Range);
        let slow = counter.run_until_encode(&latch, eager);
        let other = eager(counter.member(Fault::None)).start();
        counter
            .world
            .until("the next owner repeats the record", |seen| {
                seen.starts(0, 1) > 1
            });
        assert!(counter.has_logged("the final commit before a revoke timed out"));
        drop(closed);
        counter.world.until_committed(2);
        assert_eq!(counter.stored(), counted(2));
        slow.end();
        other.end();
    });
}

#[test]
#[ignore = "brokers"]
fn hanging_encode_stops_the_member() {
    in_each_mode(|counter| {
        let latch = Arc::<Latch>::default();
        let _closed = latch.lock.write();
        let member = counter.run_until_encode(&latch, identity);
        let error = wait::until_ended(&member, 4 * STEP_TIMEOUT).expect_err("a stop");
        assert!(error.to_string().contains("took over 60s"), "{error}");
        assert_eq!(counter.stored(), counted(1));
    });
}

// check: guarantee
#[test]
fn panic_leaves_the_commit_intact() {
    in_each_mode(|counter| {
        counter.world.fill(1, 1);
        for place in ["restore", "apply", "encode"] {
            let error = counter.member(Fault::PanicsIn(place)).start().join_failed();
            assert!(matches!(error, StopReason::RiderState { .. }), "{error}");
            assert_eq!(counter.stored(), counted(1), "{place}");
        }
        counter.run_one(counter.member(Fault::None)).end();
        assert_eq!(counter.stored(), counted(3));
        // The error's other remedy.
        assert_eq!(group(&counter.world, "scrub", &["--yes"]).code, 0);
        assert_eq!(counter.stored(), (3, Rider::None));
    });
}

#[test]
fn removed_and_dropped_states_are_reported() {
    in_each_mode(|counter| {
        counter.run_one(counter.stateless()).end();
        assert_eq!(counter.stored(), (2, Rider::Dropped));
        assert!(!counter.has_logged("rider-state-lost"));
        let member = counter.member(Fault::None).start();
        member.until("a trouble", |status| {
            status
                .troubles
                .iter()
                .any(|it| it.kind == TroubleKind::RiderStateLost)
        });
        assert!(counter.has_logged("rider-state-lost"));
        member.end();
        counter.run_one(counter.member(Fault::None)).end();
        counter.run_one(counter.member(Fault::Encodes(None))).end();
        assert!(counter.has_logged("`RiderState::encode` returned `None`"));
    });
}

#[test]
fn undecodable_metadata_is_an_unreadable_rider() {
    // With transactions, such metadata stops the member in any case.
    let counter = Counter {
        world: World::new(1),
        mode: COMMIT_MODES[0],
    };
    let world = &counter.world;
    let overwrite = |metadata: &[u8]| {
        let offset = world.produced().len() as i64;
        world
            .cluster
            .commit_as_other_program(&world.group, &world.topic, 0, offset, metadata)
            .expect("the group is empty");
    };
    let is_reported = |metadata: &[u8]| {
        overwrite(metadata);
        let member = counter.run_one(counter.member(Fault::None));
        member.until_completed(1);
        let status = member.status();
        member.end();
        status
            .troubles
            .iter()
            .any(|it| it.kind == TroubleKind::RiderStateLost)
    };
    assert!(is_reported(b"not base64!") && is_reported(b"WQAA"));
    // Kafka Streams' metadata, and none.
    assert!(!is_reported(b"AQ==") && !is_reported(b""));

    overwrite(b"not base64!");
    let idle = counter.member(Fault::None).start();
    idle.until("a state in place of that metadata", |_| {
        counter.stored().1 == Rider::Present([0].into())
    });
    idle.end();

    overwrite(b"not base64!");
    counter.run_one(counter.stateless()).end();
    assert_eq!(world.committed()[0].metadata, b"", "no marker");

    overwrite(b"not base64!");
    let error = counter
        .member(Fault::PanicsIn("restore"))
        .start()
        .join_failed();
    let scope = format!("{}:0", world.topic);
    for advice in ["needs `--all`", &format!("scrub --topic {scope}`")] {
        assert!(error.to_string().contains(advice), "{error}");
    }
    let scrubbed = group(world, "scrub", &["--topic", &scope, "--all", "--yes"]);
    assert_eq!(scrubbed.code, 0);
    assert_eq!(world.committed()[0].metadata, b"");
}

#[test]
fn oversized_state_leaves_the_commit_intact() {
    in_each_mode(|counter| {
        counter.world.fill(1, 1);
        // The shard alone fills this limit.
        let tight = |it: Builder| {
            causal(it)
                .metadata_limit(36)
                .map_format(keyway::MapFormat::Java)
        };
        for member in [
            counter.member(Fault::Encodes(Some(vec![1; 9_000]))),
            counter.member(Fault::None).with(tight),
        ] {
            let error = member.start().join_failed();
            assert!(matches!(error, StopReason::RiderState { .. }), "{error}");
            assert_eq!(counter.stored(), counted(1));
        }
    });
}

/// The number of done records, padded to 2,500 bytes.
#[derive(Clone)]
struct LargeCount(u64);

impl LargeCount {
    fn of(rider: &Rider) -> Option<Self> {
        Some(Self(u64::from_be_bytes(*rider.bytes()?.first_chunk()?)))
    }
}

impl RiderState for LargeCount {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.0 += 1;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        let mut bytes = self.0.to_be_bytes().to_vec();
        bytes.resize(2_500, 7);
        Some(bytes)
    }
}

// check: guarantee
#[test]
fn large_state_survives_a_full_map() {
    crate::in_parallel(Protocol::ALL, |protocol| {
        let counter = Counter {
            world: World::new(1),
            mode: COMMIT_MODES[0],
        };
        counter.world.fill(60_000, 60_000);
        let handler = |record: &Record| {
            if crate::pseudo_random_bit(record.offset()) {
                let after = Duration::from_secs(3_600);
                return Outcome::Failed(Failure::retry_after(after, "again"));
            }
            Outcome::done_with(())
        };
        let member = counter
            .world
            .member("member")
            .protocol(protocol)
            .with(move |builder| {
                builder
                    .handler(handler)
                    .rider_state(|it| LargeCount::of(&it.rider).unwrap_or(LargeCount(0)))
            });
        let member = member.start();
        member.until("a full map", |status| {
            status
                .troubles
                .iter()
                .any(|it| it.kind == TroubleKind::MapFull)
        });
        member.stop(STEP_TIMEOUT);
        let summary = member.join();
        assert!(
            summary.all_committed && summary.records > 10_000,
            "{summary:?}"
        );
        let stored = LargeCount::of(&counter.stored().1).map(|it| it.0);
        assert_eq!(stored, Some(summary.records));
    });
}

#[test]
fn causal_member_keeps_an_idle_rider() {
    in_each_mode(|counter| {
        let before = counter.world.committed();
        let member = counter.stateless().with(causal).start();
        wait::until("a shard", STEP_TIMEOUT, || {
            (counter.world.committed() != before).then_some(())
        });
        member.end();
        assert_eq!(counter.stored(), counted(1));
        counter.run_one(counter.stateless().with(causal)).end();
        assert_eq!(counter.stored(), (2, Rider::Dropped));
    });
}

#[test]
fn leftover_shard_leaves_no_marker() {
    crate::in_parallel(COMMIT_MODES, |mode| {
        let counter = Counter {
            world: World::new(1),
            mode,
        };
        counter.run_one(counter.stateless().with(causal)).end();
        counter.run_one(counter.stateless()).end();
        assert_eq!(counter.world.committed()[0].metadata, b"");
    });
}

/// The example kills a member, adds and removes a canary whose state has another type, and then deploys that type.
// check: guarantee
#[test]
fn serde_total_survives_kill_canary_and_deploy() {
    let output = command::example(
        "running_total",
        &["--brokers", Cluster::start().bootstrap()],
    );
    for line in [
        "killed at",
        "version 2, which is newer",
        "Every payment counted once.",
    ] {
        assert!(output.contains(line), "{output}");
    }
}
