//! Guards against `keyway run` dead-lettering a whole topic or consuming its own outputs.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use crate::common::{BINARY_VALUES, Event, Run, count_events, output};
use crate::count;
use crate::exec_child;

/// Starts a server that rejects every record. Returns the `--handler` value for it.
fn rejecting_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            thread::spawn(move || respond_400(connection));
        }
    });
    format!("http:http://{address}/")
}

/// Responds with 400 to every request on a connection.
fn respond_400(connection: TcpStream) -> Option<()> {
    let mut requests = BufReader::new(connection.try_clone().ok()?);
    loop {
        let mut length = 0;
        loop {
            let mut line = String::new();
            if requests.read_line(&mut line).ok()? == 0 {
                return None;
            }
            let line = line.trim_end().to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().ok()?;
            }
            if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        requests.read_exact(&mut body).ok()?;
        (&connection)
            .write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n")
            .ok()?;
    }
}

const DLQ_OPTIONS: &str = "--dead-letter generated.dead --generate 5000,500,10";

/// Returns true if no record is in flight.
fn nothing_in_flight(events: &[Event]) -> bool {
    count_events(events, "start") == count_events(events, "failed") + count_events(events, "done")
}

// Without the limit, all 5,000 records become dead letters and the exit code is 0.
#[test]
fn dead_letters_stop_at_default_limits() {
    let handler = rejecting_server();
    for (option, limit) in [("", 20), ("--max-dead-letters-in-a-row off ", 100)] {
        let options = format!("{option}--retry 1ms,1,1ms,5 {DLQ_OPTIONS}");
        let mut run = Run::with_args(&[BINARY_VALUES, "--handler", &handler], &options);
        run.wait_until("the dead-letter limit", |events| {
            count::at_least(count_events(events, "dead"), limit) && nothing_in_flight(events)
        });
        run.signal("TERM");
        let (status, _, events) = run.wait_for_exit();
        assert_eq!(
            (status.code(), count_events(&events, "dead")),
            (Some(1), limit)
        );
    }
}

#[test]
fn bounded_run_exits_when_all_records_fail() {
    let handler = rejecting_server();
    let options = format!("--retry 1ms,1,1ms,5 --until-idle 2s {DLQ_OPTIONS}");
    let run = Run::with_args(&[BINARY_VALUES, "--handler", &handler], &options);
    let (status, _, events) = run.wait_for_exit();
    let dead = count_events(&events, "dead");
    assert!(
        status.code() == Some(1) && (100..5000).contains(&dead),
        "{status}, {dead}"
    );
}

#[test]
fn dead_letter_limit_can_be_disabled() {
    let handler = rejecting_server();
    let options = "--retry 1ms,1,1ms,5 --dead-letter generated.dead --generate 300,100,10";
    let options = format!("{options} --records 300 --max-dead-letters off");
    let run = Run::with_args(&[BINARY_VALUES, "--handler", &handler], &options);
    let (_, events) = run.success();
    assert_eq!(count_events(&events, "dead"), 300);
}

/// A second in nanoseconds.
const NANOS_PER_SECOND: u64 = 1_000_000_000;

// Without the circuit breaker, all records become dead letters within a second.
#[test]
fn outage_causes_no_dead_letters() {
    let down = &exec_child::handler(
        r#"while read -r line; do respond retry '"error":"it is down"'; done"#,
    );
    let options = format!("--retry 2s,1,2s,2 {DLQ_OPTIONS}");
    let mut run = Run::with_args(&["--handler", down], &options);
    run.wait_until("a probe after the last attempts were due", |events| {
        let starts = events.iter().filter(|event| event.is("start"));
        let times: Vec<_> = starts
            .map(|start| start.0["ns"].as_u64().unwrap())
            .collect();
        times
            .iter()
            .any(|time| *time > times[0] + 4 * NANOS_PER_SECOND)
    });
    run.signal("TERM");
    run.signal("TERM");
    let (_, _, events) = run.wait_for_exit();
    assert_eq!(count_events(&events, "dead"), 0);
}

// If the circuit breaker always probed with the oldest key, it would need hours to reach a good key.
#[test]
fn bad_keys_do_not_stop_good_ones() {
    let first_hundred_fail = &exec_child::handler(
        r#"while read -r line; do case "$line" in
        *'"offset":'[0-9][0-9][0-9]*) respond done;; *) respond retry;; esac; done"#,
    );
    let mut run = Run::with_args(
        &["--handler", first_hundred_fail],
        "--generate 1000,1000,10",
    );
    run.wait_until("all good records", |events| {
        let failed = events.iter().filter(|event| event.is("failed"));
        let bad: BTreeSet<_> = failed.map(Event::record_id).collect();
        count::exactly(bad.len() + count_events(events, "done"), 1000) && bad.len() >= 100
    });
    run.signal("TERM");
    let (_, events) = run.success();
    assert!(count_events(&events, "done") > 0);
}

#[test]
fn output_loop_needs_allow_loop() {
    let looping = "run --brokers mock --generate 10,2,10 --output generated --records 50";
    let rejected = output(looping);
    let stderr = String::from_utf8(rejected.stderr).unwrap();
    assert_eq!(rejected.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("--allow-loop"), "{stderr}");
    let allowed = output(&format!("{looping} --allow-loop"));
    assert_eq!(allowed.status.code(), Some(0), "{allowed:?}");
}
