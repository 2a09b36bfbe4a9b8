//! A known limit: during a revoke, librdkafka fetches none of the member's partitions.

use std::time::Duration;

use keyway_tests::event_log::Kind;
use keyway_tests::world::{Protocol, World};

/// The handlers never return, so only `revoke_wait` can end the pause.
#[test]
fn kept_partition_pauses_until_revoke_wait() {
    for protocol in [Protocol::Cooperative, Protocol::Consumer] {
        let world = World::new(2);
        let start = |name| {
            let member = world.member(name).protocol(protocol).asynchronous(8);
            member
                .with(|builder| builder.revoke_wait(Duration::from_secs(5)))
                .start()
        };
        let produce =
            |key| world.produce([0, 1].map(|partition| (Some(partition), Some(key), "v")));
        world.hold(|_, offset| offset == 0);
        produce("held");
        let first = start("first");
        world.until("both calls", |seen| seen.started().len() == 2);

        let _second = start("second");
        first.until("the revoke", |status| {
            let parts = &status.partitions;
            parts.iter().any(|part| part.revoking)
                || world.seen(|seen| seen.count(Kind::Revoked, "first") > 0)
        });
        produce("free");
        world.until("a call on the kept partition", |seen| {
            seen.started_by("first").len() == 3
        });
        let mut events = world.seen(|seen| seen.events().to_vec());
        world.release();
        events.retain(|it| it.member == "first" && matches!(it.kind, Kind::Start | Kind::Revoked));
        assert_eq!(
            Vec::from_iter(events.iter().map(|event| event.kind)),
            [Kind::Start, Kind::Start, Kind::Revoked, Kind::Start],
            "{protocol:?}"
        );
    }
}
