//! With default settings, the command shows no record and no secret to others.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use keyway_tests::command::{Running, keyway};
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

/// Runs the command to completion, after the shell code `setup`.
fn run_after(setup: &str, arguments: &[&str]) {
    let script = format!(r#"{setup}; exec "$@""#);
    let shell = [
        "-c",
        &script,
        "sh",
        keyway().to_str().expect("a UTF-8 path"),
    ];
    let process = Running::program(Path::new("sh"), &[&shell, arguments].concat());
    assert!(process.join(WAIT_TIMEOUT).success());
}

#[test]
fn child_gets_no_kafka_password() {
    let world = World::new(1);
    world.fill(1, 1);
    let seen = tempfile::NamedTempFile::new().expect("a temporary file");
    let child = exec_child::handler(&format!(
        "env > {}; {}",
        seen.path().display(),
        exec_child::COMPLETE_ALL
    ));
    let setup = "export KEYWAY_X_SASL_PASSWORD=hunter2 DATABASE=orders";
    run_after(
        setup,
        &member(&world, &["--handler", &child, "--records=1"]),
    );
    let variables = fs::read_to_string(&seen).expect("the path exists");
    assert!(variables.contains("DATABASE=orders"));
    assert!(!variables.contains("hunter2"));
}

#[test]
fn files_are_private() {
    for (existing, expected) in [(None, 0o600), (Some(0o644), 0o600), (Some(0o640), 0o640)] {
        let world = World::new(1);
        world.fill(1, 1);
        let folder = tempfile::tempdir().expect("a temporary directory");
        let files = ["records", "events"].map(|name| folder.path().join(name));
        let [records, events] = files.each_ref().map(|path| {
            if let Some(mode) = existing {
                fs::write(path, "").expect("the folder is writable");
                fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("our file");
            }
            path.to_str().expect("a UTF-8 path")
        });
        let options = [
            "--handler=noop",
            "--records=1",
            "--record",
            records,
            "--events",
            events,
        ];
        run_after("umask 022", &member(&world, &options));
        for path in &files {
            let mode = fs::metadata(path)
                .expect("the path exists")
                .permissions()
                .mode();
            assert_eq!(mode & 0o777, expected, "{existing:?}: {}", path.display());
        }
    }
}
