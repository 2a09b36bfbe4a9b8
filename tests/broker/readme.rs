//! The README's first program, as a process.

use keyway::group::{Group, OpenTransactions};
use keyway_tests::cluster::Cluster;
use keyway_tests::command::{Running, example_path};
use keyway_tests::wait;
use keyway_tests::world::WAIT_TIMEOUT;

#[test]
fn example_is_the_program_of_the_readme() {
    let readme = include_str!("../../README.md");
    let program = readme
        .split("```")
        .find_map(|block| block.strip_prefix("rust,no_run\n"));
    let example = include_str!("../examples/readme.rs")
        .replace("argument(1)", "\"localhost:9092\"")
        .replace("argument(2)", "\"billing\"")
        .replace("argument(3)", "\"orders\"");
    assert!(example.contains(program.expect("a program")));
}

#[test]
fn program_leaves_its_group_at_sigterm() {
    let cluster = Cluster::start();
    let (name, topic) = (cluster.unique("billing"), cluster.unique("orders"));
    cluster.create_topic(&topic, 1, &[]);
    let mut client = cluster.client();
    client.set("group.id", &name);
    let group = Group::open(&client, WAIT_TIMEOUT, OpenTransactions::LookPast).expect("a client");

    let program = Running::program(
        &example_path("readme"),
        &[cluster.bootstrap(), &name, &topic],
    );
    wait::until("the program to join", WAIT_TIMEOUT, || {
        let state = group.state().ok()?;
        (state.name == "stable" && state.members == 1).then_some(())
    });
    program.signal("TERM");
    assert!(program.join(WAIT_TIMEOUT).success());
    // A crashed member would count until its session has timed out.
    assert_eq!(group.state().expect("the group's state").members, 0);
}
