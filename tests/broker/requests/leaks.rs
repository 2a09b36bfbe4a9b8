//! With default settings, the command shows no record and no secret to others.

use std::fs;

use keyway_tests::exec_child;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World};

const CARD: &str = "4000-1111";

/// Returns the arguments of `keyway run` for the world's group.
fn member<'w>(world: &'w World<'_>, more: &[&'w str]) -> Vec<&'w str> {
    let own = [
        "run",
        "-b",
        world.cluster.bootstrap(),
        "-G",
        &world.group,
        "-t",
        &world.topic,
    ];
    [&own, more].concat()
}

/// Tests listen on loopback, so the other host's client comes through a proxy.
#[test]
fn errors_are_served_only_to_operators() {
    const TOKEN: &str = "a-token-of-sufficient-length";
    let world = World::new(1);
    world.fill(1, 1);
    let token = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&token, TOKEN).expect("the file is writable");
    let admin = format!("--http-admin={}", token.path().display());
    let child = exec_child::handler(&format!(
        r#"while read -r line; do respond retry '"error":"no number: {CARD}"'; done"#
    ));
    let served = HttpProcess::command(&member(&world, &["--handler", &child, &admin]));
    served.until_status("the error, on loopback", |status| {
        status.to_string().contains(CARD)
    });

    let from_other_host = |path: &str, token: &str| {
        let request = minreq::get(served.url() + path)
            .with_header("X-Forwarded-For", "192.0.2.7")
            .with_header("Authorization", format!("Bearer {token}"))
            .with_timeout(WAIT_TIMEOUT.as_secs());
        let response = request.send().expect("the server responds");
        response.as_str().expect("text").to_owned()
    };
    let detailed = format!("/status?partition={}-0", world.topic);
    for path in [
        "/status",
        &detailed,
        "/",
        "/metrics",
        "/ready?strict",
        "/live",
    ] {
        let body = from_other_host(path, "another");
        assert!(!body.contains(CARD), "{path}: {body}");
    }
    assert!(from_other_host("/status", "another").contains("see this member's log"));
    assert!(from_other_host("/status", TOKEN).contains(CARD));
}
