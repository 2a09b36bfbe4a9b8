//! Outages on three brokers, with lengths on both sides of each timeout.

use std::time::Duration;
use std::{iter, thread};

use keyway_tests::checker::outputs::KeyOrder;
use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::proxy::Outage;
use keyway_tests::random::{Random, seed};
use keyway_tests::world::{Member, MemberBuilder, Protocol};

use super::case::{Case, REVOKE_WAIT};
use super::until_sending;
use crate::fleet::sleep_millis;

const MESSAGE_TIMEOUT: Duration = Duration::from_secs(4);
const LEASE: Duration = Duration::from_secs(7);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The time in which a group completes a rebalance.
const REBALANCE: Duration = Duration::from_secs(4);

/// What happens to the group during the outage.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    None,
    /// A second member joins.
    Join,
    /// It joins, and the first one stops.
    Leave,
    /// It joins, and the first one loses all connections.
    CutOff,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    protocol: Protocol,
    sets_message_timeout: bool,
    /// `None` if a broker is killed instead, so that no member can write.
    outage: Option<Outage>,
    millis: u64,
    change: Change,
}

impl Scenario {
    fn configure(self, member: MemberBuilder, is_first: bool) -> MemberBuilder {
        let mut member = member.with(|builder| builder.lease(LEASE));
        // Under the consumer protocol the group keeps this setting. Repeating it needs a controller, which may be killed.
        if is_first || self.protocol != Protocol::Consumer {
            let millis = SESSION_TIMEOUT.as_millis().to_string();
            member = member.property("session.timeout.ms", &millis);
        }
        if self.sets_message_timeout {
            member.property(
                "message.timeout.ms",
                &MESSAGE_TIMEOUT.as_millis().to_string(),
            )
        } else {
            member
        }
    }

    /// Runs the outage, and returns the second member.
    fn run(self, case: &mut Case<'_>, first: &Member) -> Option<Member> {
        case.proxy.set_outage(self.outage);
        case.produce(3);
        until_sending(first);
        match self.change {
            Change::None | Change::Join => {}
            Change::Leave => first.stop(REVOKE_WAIT),
            Change::CutOff => case.proxy.set_outage(Some(Outage::Network)),
        }
        let second = (self.change != Change::None)
            .then(|| self.configure(case.member("second"), false).start());
        for _ in 0..2 {
            sleep_millis(self.millis / 2);
            case.produce(1);
        }
        case.proxy.set_outage(None);
        second
    }
}

#[test]
#[ignore = "long"]
fn outputs_keep_key_order() {
    let mut random = Random::of(seed("KEYWAY_FAULT_SEED"));
    let cluster = Cluster::with(Config {
        nodes: 3,
        ..Config::default()
    });
    let bounds = [
        Duration::ZERO,
        REVOKE_WAIT,
        MESSAGE_TIMEOUT,
        LEASE,
        SESSION_TIMEOUT,
        SESSION_TIMEOUT + REBALANCE,
        SESSION_TIMEOUT + 2 * REBALANCE,
    ]
    .map(|bound| bound.as_millis() as u64);
    let rounds = bounds.windows(2).map(|pair| (pair[0]..pair[1], None));
    let killed_node = random.below(1..4) as usize;
    // The broker is killed first, while it has few logs to recover.
    for (millis, killed_node) in iter::once((bounds[2]..bounds[6], Some(killed_node))).chain(rounds)
    {
        let mut scenarios = Vec::new();
        for change in [Change::None, Change::Join, Change::Leave, Change::CutOff] {
            scenarios.push(Scenario {
                protocol: random.pick(Protocol::selected()),
                sets_message_timeout: random.pick(&[false, true]),
                outage: killed_node
                    .is_none()
                    .then(|| random.pick(&[Outage::Writes, Outage::Writes, Outage::Acks])),
                millis: random.below(millis.clone()),
                change,
            });
        }
        let violations = run_round(&cluster, scenarios, killed_node);
        assert!(violations.is_empty(), "{violations:#?}");
    }
}

/// Runs the scenarios at the same time, and describes those in which a key's outputs are out of order or missing.
fn run_round(
    cluster: &Cluster,
    scenarios: Vec<Scenario>,
    killed_node: Option<usize>,
) -> Vec<String> {
    let started = map_concurrently(scenarios, |scenario| {
        let mut case = Case::new(cluster, scenario.protocol);
        let first = case.start_first(|member| scenario.configure(member, true));
        (scenario, case, first)
    });
    killed_node.inspect(|node| cluster.kill_node(*node));
    let ran = map_concurrently(started, |(scenario, mut case, first)| {
        let second = scenario.run(&mut case, &first);
        (scenario, case, [Some(first), second])
    });
    killed_node.inspect(|node| cluster.start_node(*node));
    let violations = map_concurrently(ran, |(scenario, case, members)| {
        let all = case.all_versions();
        let mut outputs = case.finish(members.into_iter().flatten()).into_iter();
        let (key, versions) =
            outputs.find(|(_, versions)| !KeyOrder::of_key(&all, versions).is_kept())?;
        Some(format!("{scenario:?}: key {key} has {versions:?}"))
    });
    violations.into_iter().flatten().collect()
}

fn map_concurrently<T: Send, U: Send>(items: Vec<T>, map: impl Fn(T) -> U + Sync) -> Vec<U> {
    thread::scope(|scope| {
        let threads = Vec::from_iter(items.into_iter().map(|item| scope.spawn(|| map(item))));
        let results = threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"));
        results.collect()
    })
}
