//! Keep-alive commits: a quiet partition's commit outlives the broker's offset retention, and is not applied to a
//! recreated topic.

use std::time::{Duration, Instant};

use keyway::CommitMode;
use keyway::group::{Group, OpenTransactions};
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::proxy::{OFFSET_FETCH, Proxy};
use keyway_tests::wait;
use keyway_tests::world::{Member, MemberBuilder, Protocol, WAIT_TIMEOUT, World};

use crate::STEP_TIMEOUT;

const RETENTION: Duration = Duration::from_secs(60);

/// Commits of groups without members, which the broker expires by age. They show how far expiry has progressed.
struct ExpiryCanaries<'c> {
    world: World<'c>,
    groups: Vec<String>,
    committed_at: Option<Instant>,
}

impl ExpiryCanaries<'_> {
    /// Waits until one more canary has expired, committing a new one each second meanwhile.
    fn until_next_expiry(&mut self) {
        let (cluster, topic) = (self.world.cluster, &self.world.topic);
        let is_alive = |group: &String| !cluster.committed(group, topic).is_empty();
        let expired = self.groups.iter().take_while(|it| !is_alive(it)).count();
        self.groups.drain(..expired);
        wait::until("a canary expires", RETENTION + WAIT_TIMEOUT, || {
            if self
                .committed_at
                .is_some_and(|at| at.elapsed().as_secs() < 1)
            {
                return None;
            }
            self.committed_at = Some(Instant::now());
            let group = cluster.unique("canary");
            let committed_canary = cluster.commit_as_other_program(&group, topic, 0, 0, b"");
            committed_canary.expect("the group has no members");
            self.groups.push(group);
            (!is_alive(&self.groups[0])).then_some(())
        });
    }
}

fn start(member: MemberBuilder, protocol: Protocol, mode: CommitMode) -> Member {
    let member = member.protocol(protocol).with(move |builder| {
        let builder = builder.commit_mode(mode).retry_delay(10 * RETENTION);
        builder.rider(|_| Some(b"state".to_vec()))
    });
    member.start()
}

/// The test sets each group protocol explicitly, so that one broker and one retention period serve all cases.
#[test]
#[ignore = "brokers"]
fn quiet_commit_outlives_offset_retention() {
    let properties = &[
        ("offsets.retention.minutes", "1"),
        ("offsets.retention.check.interval.ms", "500"),
    ];
    let cluster = Cluster::with(Config {
        properties,
        ..Config::default()
    });
    let second = Duration::from_secs(1);
    let modes = [
        CommitMode::Periodic(second),
        CommitMode::Synchronous,
        CommitMode::Transactional(second),
    ];
    let (mut cases, mut members) = (Vec::new(), Vec::new());
    for protocol in [Protocol::Cooperative, Protocol::Consumer] {
        for (mode, crashes) in modes.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let world = World::on(&cluster, 1, &[]);
            world.fill(20, 20);
            world.fail(|_, offset| offset == 5);
            let first = if crashes {
                world.member("first").short_session()
            } else {
                world.member("first")
            };
            members.push((start(first, protocol, mode), crashes));
            cases.push((world, protocol, mode));
        }
    }
    for (world, ..) in &cases {
        world.until_committed(19);
    }
    let commits = || Vec::from_iter(cases.iter().map(|(world, ..)| world.committed()));
    let before = commits();
    let mut canaries = ExpiryCanaries {
        world: World::on(&cluster, 1, &[]),
        groups: Vec::new(),
        committed_at: None,
    };
    canaries.until_next_expiry();

    for (member, crashes) in members {
        if crashes {
            member.kill();
        } else {
            member.end();
        }
    }
    // The broker only expires offsets of topics that no member subscribes to.
    for (world, ..) in &cases {
        let mut client = world.client();
        client.set("group.id", &world.group);
        let group =
            Group::open(&client, STEP_TIMEOUT, OpenTransactions::LookPast).expect("a client");
        wait::until("an empty group", WAIT_TIMEOUT, || {
            (group.state().ok()?.members == 0).then_some(())
        });
    }
    // Wait for two expiries, since the broker's first expiry pass may have started before the groups were empty.
    canaries.until_next_expiry();
    canaries.until_next_expiry();
    assert_eq!(commits(), before);

    let restart = |(world, protocol, mode): &(World<'_>, _, _)| {
        world.heal();
        start(world.member("second"), *protocol, *mode)
    };
    let members: Vec<_> = cases.iter().map(restart).collect();
    for ((world, ..), member) in cases.iter().zip(members) {
        world.until_finished(20);
        member.end();
        assert_eq!(world.seen(|seen| seen.started_by("second")), [(0, 5)]);
    }
}

/// The topic is recreated while a keep-alive waits for its check. If it had passed that, Kafka would accept the old offset: see
/// `docs/known-limits.md`.
#[test]
fn recreated_topic_does_not_get_old_offset() {
    let world = World::new(1);
    world.fill(50, 50);
    let proxy = Proxy::start(world.cluster);
    let member = world
        .member("only")
        .property("bootstrap.servers", &proxy.address());
    // The minimum lease, which gives three keep-alive commits per second.
    let member = member.with(|it| it.lease(Duration::from_secs(1))).start();
    world.until_committed(50);
    member.pause_all();
    member.until("a paused partition with a topic id", |status| {
        let mut partitions = status.partitions.iter();
        partitions.any(|part| part.identified && part.paused_by_user)
    });

    proxy.hold(Some(OFFSET_FETCH));
    wait::until("a keep-alive's check", WAIT_TIMEOUT, || {
        proxy.has_held().then_some(())
    });
    world.cluster.delete_topic(&world.topic);
    world.cluster.create_topic(&world.topic, 1, &[]);
    let committed = || world.committed().first().map(|commit| commit.offset);
    wait::until("the deletion of the old offset", WAIT_TIMEOUT, || {
        (committed() != Some(50)).then_some(())
    });
    proxy.hold(None);
    let first = wait::until("a commit for the new topic", WAIT_TIMEOUT, committed);
    assert_eq!(first, 0);
    member.end();
}
