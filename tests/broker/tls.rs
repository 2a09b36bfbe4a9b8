//! A real cluster that requires TLS and SASL passwords, as managed clusters do. The command connects using the system's
//! CA store. If the cluster rejects a client, the engine and the command report why.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, Write as _};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use keyway::{Health, NotReady};
use keyway_tests::cluster::{Authority, Backend, TlsCluster, USER};
use keyway_tests::command::keyway;
use keyway_tests::container::{Image, report_skipped};
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{CLEAN, MemberBuilder, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use serde_json::Value;

/// Returns the cluster that the tests of this file share. It stops when the process exits.
pub(crate) fn tls() -> &'static TlsCluster {
    static CLUSTER: OnceLock<TlsCluster> = OnceLock::new();
    CLUSTER.get_or_init(TlsCluster::start)
}

/// Runs `keyway` with SASL credentials on a system that trusts the cluster's CA. No client property names the CA.
struct TrustingHost {
    /// An image whose certificate store contains the CA.
    image: Option<Image>,
    /// The CA as a file, for machines without Docker. It is passed in OpenSSL's `SSL_CERT_FILE`.
    store: tempfile::NamedTempFile,
}

impl TrustingHost {
    fn new(tls: &TlsCluster) -> Self {
        let image = Image::trusting(tls.authority.pem());
        if let Err(missing) = &image {
            report_skipped("the system certificate store is not tested", missing);
        }
        let mut store = tempfile::NamedTempFile::new().expect("a temporary file");
        store
            .write_all(tls.authority.pem().as_bytes())
            .expect("a temporary file");
        let image = image.ok();
        Self { image, store }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let user = USER.map(|(name, value)| format!("-X{name}={value}"));
        let mut all = arguments.to_vec();
        all.extend(user.iter().map(String::as_str));
        match &self.image {
            Some(image) => image.command(&all),
            None => {
                let mut command = Command::new(keyway());
                command.args(all).env("SSL_CERT_FILE", self.store.path());
                command
            }
        }
    }

    /// Runs the command to completion. Returns its exit code, its JSON output and its stderr.
    #[track_caller]
    fn run(&self, arguments: &[&str]) -> (Option<i32>, Value, String) {
        run_to_exit(&mut self.command(arguments))
    }
}

/// Runs a command to completion. Returns its exit code, its JSON output and its stderr.
#[track_caller]
pub(crate) fn run_to_exit(command: &mut Command) -> (Option<i32>, Value, String) {
    let [mut stdout, mut stderr] =
        [(); 2].map(|()| tempfile::tempfile().expect("a temporary file"));
    let share = |file: &File| Stdio::from(file.try_clone().expect("a cloned file handle"));
    let child = command
        .stdout(share(&stdout))
        .stderr(share(&stderr))
        .spawn();
    let mut child = child.expect("the command starts");
    let text = |file: &mut File| {
        let mut text = String::new();
        file.rewind()
            .and_then(|()| file.read_to_string(&mut text))
            .expect("UTF-8 output");
        text
    };
    let Some(status) = wait::try_until(WAIT_TIMEOUT, || {
        child.try_wait().expect("the child's status")
    }) else {
        // A rejected client may hang. Its container, if any, is removed when this process exits.
        child.kill().expect("the child is killed");
        panic!("no exit within {WAIT_TIMEOUT:?}: {}", text(&mut stderr));
    };
    let stdout = text(&mut stdout);
    let stderr = text(&mut stderr);
    let json = serde_json::from_str(&stdout);
    let json = json.unwrap_or_else(|error| panic!("{error}: {stdout:?} {stderr}"));
    (status.code(), json, stderr)
}

/// Asserts that a command with a short `--timeout` exits with 1 and reports `expected`. Repeats it, since on a busy
/// machine the timeout may expire before the broker has responded.
#[track_caller]
pub(crate) fn until_fails_with(command: &mut Command, expected: &str) {
    let mut last_stderr = String::new();
    let found = wait::try_until(WAIT_TIMEOUT, || {
        let (code, json, stderr) = run_to_exit(command);
        assert_eq!(code, Some(1), "{json} {stderr}");
        last_stderr = stderr;
        last_stderr.contains(expected).then_some(())
    });
    assert!(found.is_some(), "{last_stderr}");
}

/// The handshake fails unless the engine sets `ssl.ca.location=probe`: a vendored OpenSSL looks for certificates in a
/// directory that no system has.
#[test]
fn command_works_over_tls() {
    assert_command_works(tls());
}

#[test]
#[ignore = "long"]
fn long_command_works_over_tls_without_docker() {
    assert_command_works(&TlsCluster::by(Backend::Process));
}

fn assert_command_works(tls: &TlsCluster) {
    const RECORDS: usize = 200;
    let cluster = &tls.cluster;
    let world = World::on(cluster, 2, &[]);
    let [outputs, letters] = ["outputs", "letters"].map(|name| cluster.unique(name));
    for topic in [&outputs, &letters] {
        cluster.create_topic(topic, 1, &[]);
    }
    world.fill(RECORDS, 20);
    let host = TrustingHost::new(tls);
    let member = ["--brokers", cluster.bootstrap(), "--group", &world.group];
    let work = [
        &["run", "--topic", &world.topic][..],
        &member,
        &["--handler", "fail:0.5", "--retry", "1ms,1,1ms,1"],
        &["--output", &outputs, "--dead-letter", &letters],
        &["--exactly-once"],
    ]
    .concat();
    let (code, summary, stderr) =
        host.run(&[&work[..], &["--records", &RECORDS.to_string()]].concat());
    assert_eq!(
        (code, &summary["records"]),
        (Some(0), &Value::from(RECORDS)),
        "{stderr}"
    );
    let [done, dead] = [&outputs, &letters].map(|topic| cluster.read(topic).len());
    assert!(done > 0 && dead > 0, "{done} outputs, {dead} dead letters");
    assert_eq!(done + dead, RECORDS);

    let (code, group, stderr) = host.run(&[&["--json", "group", "inspect"][..], &member].concat());
    assert_eq!(code, Some(0), "{stderr}");
    let committed = group["partitions"].as_array().map(|partitions| {
        let offsets = partitions.iter().map(|part| part["committed"].as_i64());
        offsets.collect::<Vec<_>>()
    });
    let ends = cluster.end_offsets(&world.topic).into_iter().map(Some);
    assert_eq!(committed, Some(ends.collect()), "{group}");

    if let Some(image) = &host.image {
        assert_container_stops(image, &world, &work);
    }
}

/// Asserts that the container runs unprivileged, and shuts down gracefully on SIGTERM within Docker's ten seconds.
fn assert_container_stops(image: &Image, world: &World<'_>, work: &[&str]) {
    let user = USER.map(|(name, value)| format!("-X{name}={value}"));
    let all: Vec<&str> = work
        .iter()
        .copied()
        .chain(user.iter().map(String::as_str))
        .collect();
    let running = image.start(&all);
    world.fill(50, 5);
    let ends = world.cluster.end_offsets(&world.topic);
    wait::until("the new records are committed", WAIT_TIMEOUT, || {
        let committed = world.committed().into_iter().map(|part| part.offset);
        count::each_exactly(committed, &ends).then_some(())
    });
    assert_eq!(running.user(), "65532:65532");
    let (status, _) = running.docker_stop();
    assert_eq!(status.code(), Some(0));
}

/// The engine runs in this process, whose system does not trust the CA, so a property supplies the certificate.
#[test]
fn engine_works_over_tls() {
    let tls = tls();
    let world = World::on(&tls.cluster, 2, &[]);
    world.fill(100, 10);
    let user = USER.into_iter();
    let member = user.fold(world.member("m"), |member, (name, value)| {
        member.property(name, value)
    });
    let member = member.property("ssl.ca.pem", tls.authority.pem()).start();
    world.until_finished(100);
    wait::until("readiness", WAIT_TIMEOUT, || {
        member.health().is_ready().then_some(())
    });
    member.end();
    world.verify(&CLEAN);
}

#[test]
fn pem_variants_are_accepted() {
    let tls = tls();
    let world = World::on(&tls.cluster, 1, &[]);
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let path = file.path().to_string_lossy();
    // Another `Authority` would have the same subject, and OpenSSL tries only the first such CA.
    let other = rcgen::generate_simple_self_signed([])
        .expect("a certificate")
        .cert
        .pem();
    let mut records = 0;
    let bundle = format!("{other}{}", tls.authority.pem());
    let marked = format!("\u{feff}{}", bundle.replace('\n', "\r\n"));
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes);
    fs::write(&file, Vec::from_iter(utf16)).expect("a temporary file");
    for ca in [
        ("ssl.ca.location", &*path),
        ("ssl.ca.pem", &marked),
        ("ssl.ca.pem", &bundle.replace('\n', "\\n")),
        ("ssl.ca.pem", &bundle.replace('\n', " ")),
        ("ssl.ca.pem", &bundle.replace('\n', "")),
    ] {
        world.fill(1, 1);
        records += 1;
        // A member trusts the cluster unless `ssl.ca.pem` is replaced.
        let properties = USER.into_iter().chain([("ssl.ca.pem", &*other), ca]);
        let member = properties.fold(
            world.member(&format!("m{records}")),
            |member, (name, value)| member.property(name, value),
        );
        let member = member.start();
        world.until_finished(records);
        member.end();
    }
    world.verify(&CLEAN);
}

#[test]
fn key_of_another_certificate_is_rejected() {
    let issued = rcgen::generate_simple_self_signed(["client".to_owned()]).expect("a certificate");
    for algorithm in [
        &rcgen::PKCS_ECDSA_P256_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
    ] {
        let key = rcgen::KeyPair::generate_for(algorithm)
            .expect("a key")
            .serialize_pem();
        let mut command = Command::new(keyway());
        command.args([
            "--json",
            "group",
            "inspect",
            "--group",
            "g",
            "-Xsecurity.protocol=ssl",
        ]);
        command.args(["--brokers", tls().cluster.bootstrap()]);
        command.arg(format!("-Xssl.certificate.pem={}", issued.cert.pem()));
        command.arg(format!("-Xssl.key.pem={}", key.replace('\n', "\\n")));
        let (_, _, stderr) = run_to_exit(&mut command);
        assert!(stderr.contains("`ssl.key.pem` does not match"), "{stderr}");
        assert!(key.lines().all(|line| !stderr.contains(line)), "{stderr}");
    }
}

/// A client that can't connect to the cluster.
struct BadClient<'a> {
    cause: &'a str,
    brokers: &'a str,
    trusted_ca: &'a Authority,
    password: &'a str,
    /// The expected part of the error text.
    expected: &'a str,
}

impl BadClient<'_> {
    fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        let own = [
            ("ssl.ca.pem", self.trusted_ca.pem()),
            ("sasl.password", self.password),
            ("bootstrap.servers", self.brokers),
        ];
        USER.into_iter().chain(own)
    }
}

/// The error that names the cause must not be replaced by a later one, which would only say that no broker is
/// reachable.
#[test]
fn handshake_failures_are_reported_promptly() {
    /// The deadline for the first error on a busy machine.
    const STEP_TIMEOUT: Duration = Duration::from_secs(30);
    let tls = tls();
    let world = World::on(&tls.cluster, 1, &[]);
    let address = tls.cluster.bootstrap();
    let by_name = address.replace("127.0.0.1", "localhost");
    let another = Authority::new();
    let user = BadClient {
        cause: "",
        brokers: address,
        trusted_ca: &tls.authority,
        password: "a password of this test",
        expected: "certificate verify failed",
    };
    let clients = [
        BadClient {
            cause: "a wrong password",
            password: "another one",
            expected: "uthentication fail",
            ..user
        },
        BadClient {
            cause: "an unknown CA",
            trusted_ca: &another,
            ..user
        },
        BadClient {
            cause: "a certificate for another name",
            brokers: &by_name,
            expected: "certificate is not issued for localhost",
            ..user
        },
    ];
    let keyway = keyway();
    for client in &clients {
        let cause = client.cause;
        let set = |member: MemberBuilder, (name, value): (&str, &str)| member.property(name, value);
        let member = client.properties().fold(world.member("m"), set).start();
        let is_reported = |health: &Health| {
            let why = |why: &NotReady| {
                matches!(why, NotReady::Denied { .. }) && why.to_string().contains(client.expected)
            };
            health.not_ready.iter().any(why)
        };
        let met = wait::try_until(STEP_TIMEOUT, || is_reported(&member.health()).then_some(()));
        assert!(met.is_some(), "{cause}: {:#?}", member.health());
        // The less specific "no broker reachable" error must not replace the handshake error.
        let persists = |health: &Health| {
            let lasting = health.not_ready.iter().filter_map(|why| match why {
                NotReady::Denied { lasting, .. } => Some(*lasting),
                _ => None,
            });
            is_reported(health) && lasting.max() > Some(Duration::from_secs(3))
        };
        let met = wait::try_until(STEP_TIMEOUT, || persists(&member.health()).then_some(()));
        assert!(met.is_some(), "{cause}: {:#?}", member.health());
        member.kill();

        let given = client
            .properties()
            .map(|(name, value)| format!("-X{name}={value}"));
        let (code, json, stderr) = run_to_exit(
            Command::new(keyway)
                .args(["--json", "group", "inspect", "--group", &world.group])
                // Only the failed handshake can end the command.
                .args(["--timeout", "1h"])
                .args(given),
        );
        assert_eq!(code, Some(1), "{cause}: {json} {stderr}");
        assert!(stderr.contains(client.expected), "{cause}: {stderr}");
        for (remedy, of) in [
            ("and password", "a wrong password"),
            ("ssl.ca.location", "an unknown CA"),
        ] {
            assert_eq!(stderr.contains(remedy), cause == of, "{cause}: {stderr}");
        }
    }
}

/// Without librdkafka's own text, the error would only report a transport failure.
#[test]
fn plaintext_client_gets_tls_hint() {
    let address = tls().cluster.bootstrap();
    let mut command = Command::new(keyway());
    command.args(["group", "inspect", "--group", "g", "--timeout", "2s"]);
    until_fails_with(
        command.args(["--brokers", address]),
        "the port may require TLS",
    );
}

/// The broker changes its CA. The consumer's connections stay open, but the idle producer has to reconnect.
#[test]
#[ignore = "brokers"]
fn renewed_ca_fails_the_liveness_probe() {
    let (tls, renewed) = (TlsCluster::start(), Authority::new());
    let cluster = &tls.cluster;
    let (world, outputs) = (World::on(cluster, 1, &[]), cluster.unique("outputs"));
    cluster.create_topic(&outputs, 1, &[]);
    world.fill(1, 1);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let write = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::write(&path, text).expect("a temporary file");
        path.display().to_string()
    };
    let [ca, unchanged] = ["ca", "unchanged"].map(|name| write(name, tls.authority.pem()));
    let inline = format!("[kafka]\n'ssl.ca.pem' = {{ file = '{ca}' }}");
    let start = |trust: String| {
        let run = format!(
            "run -b {} -G {} -t {} --handler noop --output {outputs} -Xconnections.max.idle.ms=5000",
            cluster.bootstrap(),
            cluster.unique("group"),
            world.topic,
        );
        let user = USER.map(|(name, value)| format!("-X{name}={value}"));
        let more = user.iter().chain([&trust]).map(String::as_str);
        let member = HttpProcess::command(&Vec::from_iter(run.split(' ').chain(more)));
        wait::until("an output", WAIT_TIMEOUT, || {
            member
                .get("/metrics")
                .contains(r#"outcome="done"} 1"#)
                .then_some(())
        });
        member
    };
    let control = start(format!("-Xssl.ca.location={unchanged}"));
    let members = [
        start(format!("-Xssl.ca.location={ca}")),
        start(format!("--file={}", write("keyway.toml", &inline))),
    ];
    let is_live = |member: &HttpProcess| member.status()["live"] == true;
    write("ca", renewed.pem());
    tls.renew_certificate(&renewed);
    for member in &members {
        wait::until("a failed liveness probe", WAIT_TIMEOUT, || {
            (!is_live(member)).then_some(())
        });
        assert!(member.get("/live").contains("CA has changed"));
    }
    assert!(is_live(&control), "a restart would not help");
    assert!(is_live(&start(format!("-Xssl.ca.location={ca}"))));
}
