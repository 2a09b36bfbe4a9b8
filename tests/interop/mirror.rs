//! Fails a group over to another cluster with Kafka's MirrorMaker 2, which translates each committed offset and copies
//! its metadata unchanged.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use keyway::{Builder, CommitMode, MapFormat, MapsWithoutEpoch, StopReason};
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::world::{World, holes};
use keyway_tests::{count, java, wait};

/// The timeout for starting MirrorMaker and copying everything.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// The number of records that the group has read before the failover, and the offset of the one that it has not
/// finished.
const RECORDS_READ: i64 = 1_000;
const STUCK_OFFSET: i64 = 250;
/// The number of records at the time of the failover.
const RECORDS: i64 = 1_500;

/// Runs its arguments until EOF on stdin, so that MirrorMaker never outlives the test process.
const SUPERVISOR: &str = r#""$@" </dev/null >log 2>&1 & read -r _; kill -KILL $!; wait"#;

/// A MirrorMaker 2 process. It is killed on drop.
struct MirrorMaker {
    supervisor: Child,
    directory: PathBuf,
}

impl MirrorMaker {
    /// Starts mirroring `topic` and the offsets of `groups`, under the same names.
    fn start(source: &Cluster, target: &Cluster, topic: &str, groups: &[&str]) -> Self {
        let directory = std::env::temp_dir().join(source.unique("keyway-mirror"));
        fs::create_dir(&directory).expect("a temporary directory");
        let properties = format!(
            "clusters=a,b
            a.bootstrap.servers={}
            b.bootstrap.servers={}
            a->b.enabled=true
            a->b.topics={topic}
            a->b.groups={}
            replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
            sync.group.offsets.enabled=true
            sync.group.offsets.interval.seconds=1
            emit.checkpoints.interval.seconds=1
            emit.heartbeats.enabled=false
            sync.topic.acls.enabled=false
            offset-syncs.topic.location=target
            plugin.discovery=service_load
            replication.factor=1
            checkpoints.topic.replication.factor=1
            heartbeats.topic.replication.factor=1
            offset-syncs.topic.replication.factor=1
            offset.storage.replication.factor=1
            offset.storage.partitions=1
            status.storage.replication.factor=1
            status.storage.partitions=1
            config.storage.replication.factor=1",
            source.bootstrap(),
            target.bootstrap(),
            groups.join(","),
        );
        fs::write(directory.join("mm2.properties"), properties).expect("a temporary file");
        let log_config = java::BROKER.directory().join("log4j2.xml");
        let supervisor = Command::new("sh")
            .args(["-c", SUPERVISOR, "sh"])
            .arg(java::program("java"))
            .args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            .arg(format!(
                "-Dlog4j2.configurationFile={}",
                log_config.display()
            ))
            .arg("-cp")
            .arg(java::built(&java::BROKER).join("libs").join("*"))
            .args([
                "org.apache.kafka.connect.mirror.MirrorMaker",
                "mm2.properties",
            ])
            .current_dir(&directory)
            .process_group(0)
            .stdin(Stdio::piped())
            .spawn()
            .expect("the shell starts");
        Self {
            supervisor,
            directory,
        }
    }

    /// Waits until `condition` holds. On timeout, panics with the tail of MirrorMaker's log.
    #[track_caller]
    fn until(&self, what: &str, condition: impl Fn() -> bool) {
        if wait::try_until(WAIT_TIMEOUT, || condition().then_some(())).is_none() {
            let log = fs::read_to_string(self.directory.join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(60)..].join("\n");
            panic!("timed out waiting for {what}:\n{tail}");
        }
    }
}

impl Drop for MirrorMaker {
    fn drop(&mut self) {
        // `wait` closes the supervisor's stdin first.
        let _ = self.supervisor.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Runs the group until all records but the stuck one are committed, and stops it.
fn commit_with_hole(world: &World<'_>, configure: fn(Builder) -> Builder) {
    world.fail(|_, offset| offset == STUCK_OFFSET);
    let member = world.member("source").with(configure).start();
    world.until_finished(RECORDS_READ as usize - 1);
    member.end();
    assert_eq!(world.committed_holes(), [(STUCK_OFFSET, 1)]);
}

/// Returns the same group and topic on the target cluster.
fn failed_over<'c>(source: &World<'_>, target: &'c Cluster) -> World<'c> {
    let mut world = World::on(target, 1, &[]);
    world.group.clone_from(&source.group);
    world.topic.clone_from(&source.topic);
    world
}

/// Runs the group to the end of the log, and asserts that every record from the translated offset on has run.
fn assert_nothing_is_skipped(world: &World<'_>, configure: fn(Builder) -> Builder) {
    let translated = world.committed()[0].offset;
    let member = world.member("target").with(configure).start();
    wait::until("the log end offset is committed", WAIT_TIMEOUT, || {
        count::exactly(world.committed()[0].offset, RECORDS).then_some(())
    });
    member.end();
    let skipped: Vec<i64> = world.seen(|seen| {
        let is_skipped = |offset: &i64| seen.starts(0, *offset) == 0;
        (translated..RECORDS).filter(is_skipped).collect()
    });
    assert!(skipped.is_empty(), "never ran: {skipped:?}");
}

#[test]
fn failover_runs_every_unfinished_record() {
    let target = Cluster::with(Config::default());
    let compact = World::new(1);
    compact.fill(RECORDS_READ as usize, RECORDS_READ as usize);
    let java = compact.another_group();
    commit_with_hole(&compact, |builder| builder);
    commit_with_hole(&java, |builder| builder.map_format(MapFormat::Java));
    compact.fill((RECORDS - RECORDS_READ) as usize, RECORDS_READ as usize);

    let groups = [&*compact.group, &*java.group];
    target.create_topic(&compact.topic, 1, &[]);
    let mirror = MirrorMaker::start(compact.cluster, &target, &compact.topic, &groups);
    let sources = [compact, java];
    let [compact, java] = sources.each_ref().map(|world| failed_over(world, &target));
    mirror.until("the records and both groups", || {
        let has_commit = |world: &World<'_>| !world.committed().is_empty();
        count::each_exactly(target.end_offsets(&compact.topic), &[RECORDS])
            && has_commit(&compact)
            && has_commit(&java)
    });
    drop(mirror);
    for (source, copy) in sources.iter().zip([&compact, &java]) {
        let (source, copy) = (&source.committed()[0], &copy.committed()[0]);
        assert!(copy.offset < STUCK_OFFSET, "not translated: {copy:?}");
        assert_eq!(copy.metadata, source.metadata);
    }

    // With transactions, repeating finished records would duplicate their outputs, so the operator must decide.
    let exactly_once = compact
        .member("exactly-once")
        .with(|builder| builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100))));
    let stop = exactly_once.start().join_failed();
    assert!(
        matches!(
            stop,
            StopReason::BadMetadata {
                reason: "bad_check",
                ..
            }
        ),
        "{stop}"
    );
    assert!(stop.to_string().contains("keyway group scrub --all"));
    assert!(compact.seen(|seen| seen.started().is_empty()));

    assert_nothing_is_skipped(&compact, |builder| builder);

    // Java's format has no checksum. The hole has shifted with the offset, and only the policy protects its record.
    let shifted = holes(&java.committed()[0]);
    assert!(shifted.iter().all(|hole| hole.last.get() < STUCK_OFFSET));
    assert_nothing_is_skipped(&java, |builder| {
        builder.maps_without_epoch(MapsWithoutEpoch::Discard)
    });
}
