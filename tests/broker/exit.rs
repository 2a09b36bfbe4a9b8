//! A program that has used OpenSSL before Keyway exits cleanly. OpenSSL then frees its memory at exit, which crashes any
//! client that still runs.
#![cfg(target_os = "linux")]

use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use keyway::{Builder, ClientConfig, CommitMode, Keyway, Output, Record, StartAt};
use keyway_stages::{Application, Message, Stage, State, Step, Topic, Utf8};
use keyway_tests::cluster::USER;
use keyway_tests::wait;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};
use rdkafka::producer::BaseProducer;

use crate::tls::tls;

/// The variable with the child's case, topic, group, brokers and CA.
const ARGUMENTS: &str = "KEYWAY_EXIT_CASE";

/// The engine's limit, which a stalled machine can reach.
const MAX_CLOSE_WAIT: Duration = Duration::from_secs(2);

fn filled_world() -> World<'static> {
    let world = World::on(&tls().cluster, 2, &[]);
    let outputs = format!("{}-out", world.topic);
    world.cluster.create_topic(&outputs, 1, &[]);
    world.fill(100, 2);
    world
}

fn run_child(case: &str, world: &World<'_>) -> Result<(), String> {
    let (group, brokers) = (world.cluster.unique("exit"), world.cluster.bootstrap());
    let arguments = [case, &world.topic, &group, brokers, tls().authority.pem()];
    let output = Command::new(env::current_exe().expect("the path of the test binary"))
        .args(["--exact", "exit::child", "--ignored"])
        .env(ARGUMENTS, arguments.join(";"))
        .output()
        .expect("the child starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    if output.status.success() && stdout.contains("1 passed") {
        return Ok(());
    }
    Err(format!("{case}: {}: {stdout}", output.status))
}

// check: consumer-protocol
#[test]
fn no_client_outlives_the_engine() {
    let world = filled_world();
    let cases = ["stop", "transactions", "abandon", "failed start", "stage"];
    let results = cases.map(|case| run_child(case, &world));
    assert!(results.iter().all(Result::is_ok), "{results:#?}");
}

#[test]
#[ignore = "long"]
fn five_hundred_exits_are_clean() {
    let world = filled_world();
    let run = || Vec::from_iter((0..125).filter_map(|_| run_child("exit", &world).err()));
    let failures = thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(run));
        threads.map(|it| it.join().expect("no panic")).concat()
    });
    assert!(failures.is_empty(), "{}: {failures:#?}", failures.len());
}

/// Returns the names of librdkafka's threads.
fn client_threads() -> Vec<String> {
    /// The kernel may still list a thread that was joined, with this flag.
    const PF_EXITING: u32 = 4;
    let tasks = fs::read_dir("/proc/self/task").expect("Linux with /proc");
    let running = tasks.flatten().filter_map(|task| {
        let stat = fs::read_to_string(task.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once("(rdk:")?.1.split_once(") ")?;
        let flags: u32 = fields.split(' ').nth(6)?.parse().ok()?;
        (flags & PF_EXITING == 0).then(|| name.to_owned())
    });
    running.collect()
}

fn assert_closes_clients(end: impl FnOnce()) {
    let started = Instant::now();
    end();
    let left = client_threads();
    assert!(
        left.is_empty() || started.elapsed() >= MAX_CLOSE_WAIT,
        "{left:?}"
    );
}

/// Starts an engine, and waits until its producer is in use.
fn start(builder: Builder) -> keyway::Engine {
    let engine = builder.build().expect("valid").start().expect("a start");
    wait::until("a completed record", WAIT_TIMEOUT, || {
        (engine.status().completed > 0).then_some(())
    });
    assert!(!client_threads().is_empty());
    engine
}

/// A stage with a fold has a client beside those of its engine.
fn run_stage(client: &ClientConfig, name: &'static str, topic: &'static str) {
    let source = Topic::new(topic, Utf8, Utf8);
    let state = State::new(name, Utf8);
    let keep = |_: String, message: Message<String, String>| Step::to(message.value);
    let stage = Stage::named("last").fold(source, state, keep);
    let application = Application::named(name).stage(stage);
    application.create_topics(client, 2).expect("a changelog");
    let running = application.start(client).expect("a start");
    wait::until("readiness", WAIT_TIMEOUT, || {
        running.is_ready().then_some(())
    });
    running.stop(WAIT_TIMEOUT);
    assert_closes_clients(|| running.wait().expect("a graceful stop"));
}

#[test]
#[ignore = "run by other tests, in a process of its own"]
fn child() {
    let Ok(arguments) = env::var(ARGUMENTS) else {
        return;
    };
    let [case, topic, group, brokers, ca] = Vec::from_iter(arguments.leak().split(';'))[..] else {
        panic!("{ARGUMENTS} needs five parts");
    };
    let mut client = keyway_tests::cluster::client(brokers);
    for (name, value) in USER.into_iter().chain([("ssl.ca.pem", ca)]) {
        client.set(name, value);
    }
    // The application's own client initializes OpenSSL.
    drop(client.create::<BaseProducer>().expect("a producer"));
    Protocol::apply_default(&mut client);
    let builder = Keyway::builder(client.clone())
        .group(group)
        .topics([topic])
        .start_at(StartAt::Earliest)
        .handler(move |_: &Record| Output::to(format!("{topic}-out")).value("v"));
    let engine = match case {
        "stage" => return run_stage(&client, group, topic),
        "failed start" => {
            // Only the producer rejects this, when the consumer already exists.
            let keyway = builder.property("retries", "0");
            let keyway = keyway.build().expect("valid so far");
            return assert_closes_clients(|| assert!(keyway.start().is_err()));
        }
        "transactions" => {
            start(builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100))))
        }
        _ => start(builder),
    };
    match case {
        "abandon" => engine.abandon(),
        _ => engine.stop(WAIT_TIMEOUT),
    }
    let wait = || assert_eq!(engine.wait().is_err(), case == "abandon");
    match case {
        "exit" => wait(),
        _ => assert_closes_clients(wait),
    }
}
