//! `keyway run` with each option's minimum and maximum, with common alternative spellings, and with invalid broker
//! addresses.

use std::thread;

use crate::common::{keyway, run_json, run_stderr};

/// Asserts that the command processes five records from the mock broker with each set of options. Runs several at once.
#[track_caller]
fn assert_runs(options: &[&str]) {
    let run = |options: &&str| {
        let mut command = keyway("run --brokers mock --generate 5,2,1 --json");
        if !options.contains("--records") && !options.contains("--until-idle") {
            command.args(["--records", "5"]);
        }
        // `|` separates arguments, since values may contain spaces.
        command.args(options.split('|')).env("RUST_LOG", "error");
        let (code, summary) = run_json(&mut command);
        (code, summary["records"].as_u64())
    };
    for options in options.chunks(4) {
        thread::scope(|scope| {
            let runs: Vec<_> = options
                .iter()
                .map(|options| (options, scope.spawn(|| run(options))))
                .collect();
            for (options, ended) in runs {
                assert_eq!(ended.join().unwrap(), (0, Some(5)), "{options}");
            }
        });
    }
}

#[test]
fn accepts_min_and_max_values() {
    assert_runs(&[
        "--concurrency|1",
        "--concurrency|4294967295",
        "--concurrency|1000000|--handler|sleep:0",
        "--concurrency|4096|--handler|spin:1ns",
        "--batch|1",
        "--batch|18446744073709551615",
        "--rate|300/min",
        "--rate|10000000/s",
        "--commit-interval|0s",
        "--commit-interval|366d",
        "--handler-timeout|100ms",
        "--handler-timeout|1h",
        "--retry|0s,1,0s,1",
        "--retry|366d,1e300,366d,4294967295",
        "--retry|1s,1,1s,1|--dead-letter|d|--max-dead-letters|0/min",
        "--retry|1s,1,1s,1|--dead-letter|d|--max-dead-letters|4294967295/min",
        "--circuit|0.001%/1",
        "--circuit|100%/10000",
        "--until-idle|1s",
        "--exactly-once|--output|o|--commit-interval|1ms",
        "--exactly-once|--output|o|--commit-interval|1s",
        "--rider-hex|00",
    ]);
}

#[test]
fn accepts_common_spellings() {
    assert_runs(&[
        "--ordering|KEY",
        "--ordering|Unordered",
        "--concurrency|1_000",
        "--concurrency|1k",
        "--commit-interval|5 sec",
        "--commit-interval|PT1S",
        "--rate|500",
        "--retry|1s, 2, 1m, 10",
        // The consumer settings of rdkafka's examples.
        "-X|enable.auto.commit=true|-X|auto.commit.interval.ms=5000|-X|enable.partition.eof=false|-X|session.timeout.ms=6000",
    ]);
}

#[test]
fn rejects_invalid_broker_addresses() {
    for (brokers, expected) in [
        // With librdkafka's built-in mock cluster, these addresses are not contacted even if they are accepted.
        ("http://broker.invalid:9092", "scheme"),
        ("broker.invalid:port", "port"),
        ("ann:hunter2@broker.invalid:9092", "sasl.password"),
        (",", "missing"),
        ("", "missing"),
    ] {
        let more: &[&str] = if brokers.contains("invalid") {
            &["-X", "test.mock.num.brokers=1"]
        } else {
            &[]
        };
        for command in [
            "run --topic t --handler noop",
            "group inspect",
            "dead-letters list --topic t",
        ] {
            let (code, text) = run_stderr(
                command,
                &[&["--group", "g", "--brokers", brokers], more].concat(),
            );
            assert_eq!(code, Some(2), "{brokers}: {text}");
            assert!(
                text.contains("--brokers") && text.contains(expected),
                "{brokers}: {text}"
            );
            assert!(!text.contains("hunter2"), "{text}");
        }
    }
}

#[test]
fn rejects_ambiguous_values_with_advice() {
    for (option, expected) in [
        ("--commit-interval 5", "5ms or 5s"),
        ("--commit-interval 5M", "lower-case"),
        ("--concurrency 10.000", "thousands"),
        ("--concurrency 0", "at least 1"),
    ] {
        let (code, text) = run_stderr(&format!("run --brokers mock {option}"), &[]);
        assert_eq!(code, Some(2), "{option}: {text}");
        assert!(text.contains(expected), "{option}: {text}");
    }
}
