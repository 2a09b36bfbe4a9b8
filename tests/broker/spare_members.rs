//! A member for which no partition is left, like the new pod of a rolling update.

use keyway_tests::world::{Protocol, World};

#[test]
fn spare_member_becomes_ready() {
    let run = |protocol| {
        let world = World::new(1);
        let start = |name| world.member(name).protocol(protocol).start();
        let owner = start("owner");
        owner.until_assigned(1);
        let spare = start("spare");
        spare.until("it is ready and idle", |status| {
            status.health.not_ready.is_empty() && status.idle_for.is_some()
        });
        owner.end();
        world.fill(10, 10);
        spare.until_completed(10);
        spare.end();
    };
    std::thread::scope(|scope| {
        for protocol in Protocol::ALL {
            scope.spawn(move || run(protocol));
        }
    });
}
