//! A cluster that accepts only TLS and passwords, as managed clusters do. The command and the engine work with it
//! without a property for trusted certificates. If the cluster refuses them, they report why.

use std::fs::File;
use std::io::{Read as _, Seek as _, Write as _};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use keyway::{Health, NotReady};
use keyway_tests::cluster::{Authority, Encrypted, USER, Way};
use keyway_tests::command::keyway;
use keyway_tests::container::{Image, left_out};
use keyway_tests::wait;
use keyway_tests::world::{CLEAN, MemberBuilder, PATIENCE, World};
use serde_json::Value;

use crate::transactions::read_settled;

/// Returns the cluster that all tests of this file share. It ends with the process.
fn encrypted() -> &'static Encrypted {
    static ENCRYPTED: OnceLock<Encrypted> = OnceLock::new();
    ENCRYPTED.get_or_init(Encrypted::start)
}

/// Runs `keyway` with the user's properties, on a system that trusts the cluster's authority. No property names the
/// authority.
struct Trusting {
    /// An image whose certificate store has the authority.
    image: Option<Image>,
    /// A file with the authority, for machines without a Docker engine. A variable names it, as for other programs that
    /// use OpenSSL.
    store: tempfile::NamedTempFile,
}

impl Trusting {
    fn new(encrypted: &Encrypted) -> Self {
        let image = Image::that_trusts(encrypted.authority.pem());
        if let Err(missing) = &image {
            left_out(
                "a system's own store of certificates is not tested",
                missing,
            );
        }
        let mut store = tempfile::NamedTempFile::new().expect("temporary files can be written");
        store
            .write_all(encrypted.authority.pem().as_bytes())
            .expect("temporary files can be written");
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

    /// Runs the command to its end. Returns its exit code, its answer, and its text on stderr.
    #[track_caller]
    fn run(&self, arguments: &[&str]) -> (Option<i32>, Value, String) {
        ended(&mut self.command(arguments))
    }
}

/// Runs a command to its end. Returns its exit code, its answer, and its text on stderr.
#[track_caller]
pub(crate) fn ended(command: &mut Command) -> (Option<i32>, Value, String) {
    let [mut answer, mut said] = [(); 2].map(|()| tempfile::tempfile().expect("temporary files"));
    let share = |file: &File| Stdio::from(file.try_clone().expect("another handle"));
    let child = command.stdout(share(&answer)).stderr(share(&said)).spawn();
    let mut child = child.expect("it was built before");
    let text = |file: &mut File| {
        let mut text = String::new();
        file.rewind()
            .and_then(|()| file.read_to_string(&mut text))
            .expect("what was written is there, in UTF-8");
        text
    };
    let Some(status) = wait::try_until(PATIENCE, || child.try_wait().expect("our child")) else {
        // As of a client that is not let in. What it runs in goes with this process.
        child.kill().expect("our child");
        panic!("no end within {PATIENCE:?}: {}", text(&mut said));
    };
    let answer = text(&mut answer);
    let said = text(&mut said);
    let json = serde_json::from_str(&answer);
    let json = json.unwrap_or_else(|error| panic!("{error}: {answer:?} {said}"));
    (status.code(), json, said)
}

/// Fails at the handshake if the engine does not set `ssl.ca.location=probe`: OpenSSL built from source looks for
/// certificates in a folder that no system has.
#[test]
fn the_command_works_on_an_encrypted_cluster_with_outputs_dead_letters_and_transactions() {
    work_on(encrypted());
}

#[test]
#[ignore = "long: the same by the other way; `cargo test -p keyway-tests -- --ignored long`"]
fn long_the_command_works_on_an_encrypted_cluster_of_plain_processes() {
    work_on(&Encrypted::by(Way::Process));
}

fn work_on(encrypted: &Encrypted) {
    const RECORDS: usize = 200;
    let cluster = &encrypted.cluster;
    let world = World::on(cluster, 2, &[]);
    let [outputs, letters] = ["outputs", "letters"].map(|name| cluster.unique(name));
    for topic in [&outputs, &letters] {
        cluster.create_topic(topic, 1, &[]);
    }
    world.fill(RECORDS, 20);
    let trusting = Trusting::new(encrypted);
    let member = ["--brokers", cluster.bootstrap(), "--group", &world.group];
    let work = [
        &["run", "--topic", &world.topic][..],
        &member,
        &["--handler", "fail:0.5", "--retry", "1ms,1,1ms,1"],
        &["--output", &outputs, "--dead-letter", &letters],
        &["--exactly-once"],
    ]
    .concat();
    let (code, summary, said) = trusting.run(&[&work[..], &["--until-idle", "3s"]].concat());
    assert_eq!(
        (code, &summary["records"]),
        (Some(0), &Value::from(RECORDS)),
        "{said}"
    );
    let [done, dead] = [&outputs, &letters].map(|topic| read_settled(cluster, topic).len());
    assert!(done > 0 && dead > 0, "{done} outputs, {dead} dead letters");
    assert_eq!(done + dead, RECORDS);

    let (code, group, said) =
        trusting.run(&[&["--json", "group", "inspect"][..], &member].concat());
    assert_eq!(code, Some(0), "{said}");
    let committed = group["partitions"].as_array().map(|partitions| {
        let offsets = partitions.iter().map(|part| part["committed"].as_i64());
        offsets.collect::<Vec<_>>()
    });
    let ends = cluster.end_offsets(&world.topic).into_iter().map(Some);
    assert_eq!(committed, Some(ends.collect()), "{group}");

    if let Some(image) = &trusting.image {
        ends_well(image, &world, &work);
    }
}

/// Asserts that the process in the container runs without privileges, and that SIGTERM ends it in good order within
/// Docker's ten seconds.
fn ends_well(image: &Image, world: &World<'_>, work: &[&str]) {
    let user = USER.map(|(name, value)| format!("-X{name}={value}"));
    let all: Vec<&str> = work
        .iter()
        .copied()
        .chain(user.iter().map(String::as_str))
        .collect();
    let running = image.start(&all);
    world.fill(50, 5);
    let ends = world.cluster.end_offsets(&world.topic);
    wait::until("the new records are committed", PATIENCE, || {
        let committed = world.committed().into_iter().map(|part| part.offset);
        committed.eq(ends.iter().copied()).then_some(())
    });
    assert_eq!(running.user(), "65532:65532");
    let (status, _) = running.stop_by_default();
    assert_eq!(status.code(), Some(0));
}

/// Runs the engine in this process. Its system does not know the authority, so a property has the certificate.
#[test]
fn an_engine_works_on_an_encrypted_cluster() {
    let encrypted = encrypted();
    let world = World::on(&encrypted.cluster, 2, &[]);
    world.fill(100, 10);
    let user = USER.into_iter();
    let member = user.fold(world.member("m"), |member, (name, value)| {
        member.property(name, value)
    });
    let member = member
        .property("ssl.ca.pem", encrypted.authority.pem())
        .start();
    world.until_finished(100);
    wait::until("readiness", PATIENCE, || {
        member.health().is_ready().then_some(())
    });
    member.end();
    world.judge(&CLEAN);
}

/// A client that the cluster refuses.
struct Stranger<'a> {
    because: &'a str,
    brokers: &'a str,
    trusts: &'a Authority,
    password: &'a str,
    /// A part of the error text.
    told: &'a str,
}

impl Stranger<'_> {
    fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        let own = [
            ("ssl.ca.pem", self.trusts.pem()),
            ("sasl.password", self.password),
            ("bootstrap.servers", self.brokers),
        ];
        USER.into_iter().chain(own)
    }
}

/// Fails if the last error is reported in place of the one with the reason: the text then only says that no broker can
/// be reached.
#[test]
fn who_is_not_let_in_is_told_why_and_soon() {
    /// The time for the first refusal, on a busy machine.
    const SOON: Duration = Duration::from_secs(30);
    let encrypted = encrypted();
    let world = World::on(&encrypted.cluster, 1, &[]);
    let address = encrypted.cluster.bootstrap();
    let by_name = address.replace("127.0.0.1", "localhost");
    let another = Authority::new();
    let user = Stranger {
        because: "",
        brokers: address,
        trusts: &encrypted.authority,
        password: "a password of this test",
        told: "certificate verify failed",
    };
    let strangers = [
        Stranger {
            because: "a wrong password",
            password: "another one",
            told: "uthentication fail",
            ..user
        },
        Stranger {
            because: "an authority that he does not know",
            trusts: &another,
            ..user
        },
        Stranger {
            because: "a certificate for another name",
            brokers: &by_name,
            ..user
        },
    ];
    for stranger in &strangers {
        let because = stranger.because;
        let set = |member: MemberBuilder, (name, value): (&str, &str)| member.property(name, value);
        let member = stranger.properties().fold(world.member("m"), set).start();
        let is_told = |health: &Health| {
            let why = |why: &NotReady| {
                matches!(why, NotReady::Denied { .. }) && why.to_string().contains(stranger.told)
            };
            health.not_ready.iter().any(why)
        };
        let met = wait::try_until(SOON, || is_told(&member.health()).then_some(()));
        assert!(met.is_some(), "{because}: {:#?}", member.health());
        // That no broker can be reached is true as well, says less, and does not take its place.
        let lasts = |health: &Health| {
            let lasting = health.not_ready.iter().filter_map(|why| match why {
                NotReady::Denied { lasting, .. } => Some(*lasting),
                _ => None,
            });
            is_told(health) && lasting.max() > Some(Duration::from_secs(3))
        };
        let met = wait::try_until(SOON, || lasts(&member.health()).then_some(()));
        assert!(met.is_some(), "{because}: {:#?}", member.health());
        member.kill();

        // Built here, if it was not before.
        let keyway = keyway();
        let began = Instant::now();
        let given = stranger
            .properties()
            .map(|(name, value)| format!("-X{name}={value}"));
        let (code, answer, said) = ended(
            Command::new(keyway)
                .args(["--json", "group", "inspect", "--group", &world.group])
                .args(given),
        );
        assert!(began.elapsed() < SOON, "{because}: {:?}", began.elapsed());
        assert_eq!(code, Some(1), "{because}: {answer} {said}");
        assert!(said.contains(stranger.told), "{because}: {said}");
    }
}

/// Fails if the error leaves out librdkafka's own text: it then only says that the transport has failed.
#[test]
fn who_speaks_plain_text_to_a_port_of_tls_is_told_so() {
    let address = encrypted().cluster.bootstrap();
    let mut command = Command::new(keyway());
    command.args(["group", "inspect", "--group", "g", "--timeout", "2s"]);
    let (code, answer, said) = ended(command.args(["--brokers", address]));
    assert_eq!(code, Some(1), "{answer} {said}");
    assert!(said.contains("the port may want TLS"), "{said}");
}
