//! The command follows SASL credentials that are rotated in the files that its configuration names.

use std::fs;
use std::path::PathBuf;

use keyway_tests::cluster::{ADMIN, Cluster, Config};
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use tempfile::TempDir;

use crate::park::retry_topic;

const RECORDS: usize = 20;

/// A cluster whose SCRAM connections must log in again every five seconds. The test's own client uses PLAIN.
const SCRAM_CLUSTER: Config<'static> = Config {
    nodes: 1,
    properties: &[
        (
            "listener.security.protocol.map",
            "PLAINTEXT:SASL_PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512,PLAIN"),
        (
            "listener.name.plaintext.scram-sha-512.connections.max.reauth.ms",
            "5000",
        ),
        (
            "listener.name.plaintext.scram-sha-512.sasl.jaas.config",
            "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        ),
        (
            "listener.name.plaintext.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"secret\";",
        ),
    ],
    client: &ADMIN,
};

/// A configuration file, and the files that it names for the user and the password.
struct Files(TempDir);

impl Files {
    fn new(cluster: &Cluster, mechanism: &str, username: &str, password: &str) -> Self {
        let files = Self(tempfile::tempdir().expect("a temporary directory"));
        let config = format!(
            r#"brokers = "{}"
            [kafka]
            "security.protocol" = "SASL_PLAINTEXT"
            "sasl.mechanism" = "{mechanism}"
            "sasl.username" = {{ file = {:?} }}
            "sasl.password" = {{ file = {:?} }}"#,
            cluster.bootstrap(),
            files.path("username"),
            files.path("password"),
        );
        files.write("keyway.toml", &config);
        files.write("username", username);
        files.write("password", password);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, line: &str) {
        fs::write(self.path(name), format!("{line}\n")).expect("a writable file");
    }

    fn start(&self, arguments: &[&str]) -> HttpProcess {
        let file = format!("--file={}", self.path("keyway.toml").display());
        HttpProcess::command(&[arguments, &[&file]].concat())
    }

    /// Starts a member that forwards the world's records to `output`.
    fn forward(&self, world: &World<'_>, output: &str, more: &[&str]) -> HttpProcess {
        let member = ["run", "--group", &world.group, "--topic", &world.topic];
        self.start(&[&member, &["--output", output][..], more].concat())
    }
}

#[track_caller]
fn until_logged(process: &HttpProcess, text: &str) {
    let found = wait::try_until(WAIT_TIMEOUT, || process.log().contains(text).then_some(()));
    assert!(found.is_some(), "{text}: {}", process.log());
}

/// Produces more records, and waits until the member has committed them, and so their outputs.
#[track_caller]
fn assert_forwards(world: &World<'_>, member: &HttpProcess) {
    world.fill(RECORDS, RECORDS);
    let end = world.produced().len() as i64;
    let commit = wait::try_until(WAIT_TIMEOUT, || {
        world
            .committed()
            .pop()
            .filter(|it| count::exactly(it.offset, end))
    });
    assert!(commit.is_some(), "no commit: {}", member.log());
}

#[track_caller]
fn assert_hidden(process: &HttpProcess, passwords: &[&str]) {
    let shown = process.log() + &process.get("/status");
    for password in passwords {
        assert!(!shown.contains(password), "{shown}");
    }
}

#[test]
fn scram_password_is_rotated() {
    let (old, new) = ("Tr0ub4dor", " c0rrect-h0rse");
    let cluster = Cluster::with(SCRAM_CLUSTER);
    let set_password = |password| cluster.set_scram_password("billing", password);
    set_password(old);
    let files = Files::new(&cluster, "SCRAM-SHA-512", "billing", old);
    let world = World::on(&cluster, 1, &[]);
    let output = retry_topic(&world, &[]);
    let member = files.forward(&world, &output, &["--exactly-once"]);
    assert_forwards(&world, &member);
    let server = files.start(&["group", "serve", "--every=200ms"]);
    // The server opens a client for each group that it finds.
    let assert_new_client_logs_in = || {
        let group = cluster.unique("group");
        let committed = cluster.commit_as_other_program(&group, &world.topic, 0, 1, b"");
        committed.expect("a group without members");
        wait::until("the new group's metrics", WAIT_TIMEOUT, || {
            server.sum("remaining_offsets", &group)
        });
    };
    assert_new_client_logs_in();

    set_password(new);
    until_logged(&member, "invalid credentials");
    files.write("password", new);
    assert_forwards(&world, &member);
    assert_eq!(cluster.read(&output).len(), 2 * RECORDS);
    assert_new_client_logs_in();

    files.write("password", "");
    until_logged(&server, "is empty");
    assert_new_client_logs_in();
    fs::remove_file(files.path("password")).expect("the file exists");
    until_logged(&server, "can't be read");
    assert_new_client_logs_in();

    for process in [&member, &server] {
        assert_hidden(process, &[old, new.trim()]);
    }
}

/// No client has logged in with the first credentials, so each needs the new ones.
#[test]
fn plain_user_and_password_are_rotated() {
    let [_, _, (_, username), (_, password)] = ADMIN;
    let world = World::on(crate::acls::cluster(), 1, &[]);
    let files = Files::new(world.cluster, "PLAIN", "retired", "Tr0ub4dor");
    let member = files.forward(&world, &retry_topic(&world, &[]), &["-Xdebug=security"]);
    until_logged(&member, "Invalid username or password");

    files.write("username", username);
    files.write("password", password);
    assert_forwards(&world, &member);
    member.until_status("readiness", |status| status["ready"] == true);
    assert_hidden(&member, &["Tr0ub4dor", password]);

    member.process.signal("HUP");
    until_logged(&member, "SIGHUP");
    member.process.signal("HUP");
    wait::until("the first reload to end", WAIT_TIMEOUT, || {
        (member.log().matches("SIGHUP").count() > 1).then_some(())
    });
    assert!(!member.log().contains("only with a restart"));
}
