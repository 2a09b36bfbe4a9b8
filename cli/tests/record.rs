//! `keyway run --record FILE` and the record file that it writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Event, Run, count_events, keyway, keyway_with_ulimit, temp_file};
use crate::count;
use crate::exec_child;

fn record_file_path() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("records");
    (folder, path)
}

fn start_recording(path: &Path, arguments: &str) -> Run {
    Run::with_args(&["--record", path.to_str().unwrap()], arguments)
}

/// Returns the output lines and exit code of `keyway record decode --file`.
fn decode_record_file(path: &Path) -> (Vec<Value>, Option<i32>) {
    let output = keyway("record decode --file").arg(path).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    (lines.collect(), output.status.code())
}

/// Returns the file's blocks, asserting that none is truncated.
fn complete_blocks(path: &Path) -> Vec<Value> {
    let (blocks, code) = decode_record_file(path);
    assert_eq!(code, Some(0), "{:?}", blocks.last());
    blocks
}

/// Asserts that the command rejects `path` as its record file. Returns stderr.
fn rejection_of(path: &Path) -> String {
    let output = keyway("run --brokers mock --until-idle 1s --record")
        .arg(path)
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    stderr
}

/// Each record is written to the file once. Writing every attempt would give hundreds of blocks.
#[test]
fn retries_are_not_recorded_again() {
    let (_folder, path) = record_file_path();
    for runs in 1..=2 {
        let run = start_recording(
            &path,
            "--handler fail:0.5 --retry 1ms,1,1ms,0 --generate 100,10,30 --records 100",
        );
        let (summary, _) = run.success();
        assert!(summary["failed"].as_u64().unwrap() > 0);
        let blocks = complete_blocks(&path);
        assert_eq!(blocks.len(), runs * 100);
        for block in &blocks {
            assert_eq!(block["value"], hex::encode(".".repeat(30)));
            assert!(
                block["key"]
                    .as_str()
                    .unwrap()
                    .starts_with(&hex::encode("key-"))
            );
            assert!(block["timestamp"].as_i64().unwrap() > 0);
            assert_eq!(block["headers"], Value::Array(Vec::new()));
        }
    }
}

/// After a kill, the file has every started record and at most one partial block. If writes were deferred, it would
/// have none.
#[test]
fn record_is_written_before_handler_runs() {
    let (_folder, path) = record_file_path();
    let mut run = start_recording(&path, "--handler sleep:5ms --generate 5000,100,1000");
    run.wait_until("some records are done", |events| {
        count::at_least(count_events(events, "done"), 100)
    });
    run.signal("KILL");
    let (_, _, events) = run.wait_for_exit();
    let (mut blocks, code) = decode_record_file(&path);
    if code != Some(0) {
        assert_eq!(blocks.pop().unwrap()["error"], "torn");
    }
    let started = count_events(&events, "start");
    assert!(
        blocks.len() >= started,
        "only {} of {started} started records are in the file",
        blocks.len()
    );
}

/// A call that uses no attempt repeats attempt 1.
#[test]
fn postponed_record_is_recorded_once() {
    let (_folder, path) = record_file_path();
    let child = &exec_child::handler(
        r#"read -r line; respond postpone '"after":"1ms"'
        while read -r line; do respond done; done"#,
    );
    let run = Run::with_args(
        &["--record", path.to_str().unwrap(), "--handler", child],
        "--generate 10,10,30 --records 10",
    );
    assert!(count_events(&run.success().1, "start") > 10);
    assert_eq!(complete_blocks(&path).len(), 10);
}

/// Blocks appended after a partial block would be unreadable.
#[test]
fn rerun_repairs_torn_block() {
    let (_folder, path) = record_file_path();
    start_recording(&path, "--generate 10,10,30 --records 10").success();
    let whole = fs::read(&path).unwrap();
    let block = whole.len() / 10;
    for length in [whole.len() - 1, 4 * block + 3, block - 1] {
        fs::write(&path, &whole[..length]).unwrap();
        let intact = length / block;
        let (mut lines, code) = decode_record_file(&path);
        let last = lines.pop().unwrap();
        assert_eq!(
            (lines.len(), code, &last["error"]),
            (intact, Some(2), &"torn".into())
        );
        let detail = last["detail"].as_str().unwrap();
        assert!(detail.contains(&(intact * block).to_string()), "{last}");

        start_recording(&path, "--generate 10,10,30 --records 10").success();
        let blocks = complete_blocks(&path);
        assert_eq!((blocks.len(), &blocks[..intact]), (intact + 10, &lines[..]));
    }
}

/// A length that points past the end of the file looks like a torn block, and so does any file of a few bytes.
#[test]
fn other_damage_is_not_truncated() {
    const VALUE_LENGTH_AT: usize = 18;
    let (_folder, path) = record_file_path();
    start_recording(&path, "--generate 10,10,30 --records 10").success();
    let mut corrupt = fs::read(&path).unwrap();
    let block = corrupt.len() / 10;
    corrupt[3 * block + VALUE_LENGTH_AT + 1] = 1;
    for content in [&corrupt[..], &corrupt[..corrupt.len() - 1], b"hi\n"] {
        fs::write(&path, content).unwrap();
        assert!(rejection_of(&path).contains("truncate -s"));
        assert_eq!(fs::read(&path).unwrap(), content);
    }
}

/// The record file must be validated before the run starts.
#[test]
fn rejects_invalid_record_file() {
    let (folder, path) = record_file_path();
    fs::write(&path, "no blocks at all, but long enough for one").unwrap();
    assert!(rejection_of(&path).contains("is not a file of record blocks"));
    assert!(rejection_of(folder.path()).contains("can't be written"));
    assert!(rejection_of(Path::new("/dev/null")).contains("is not a regular file"));
}

/// Without the lock, two processes would append, each expecting only its own blocks.
#[test]
fn file_is_locked_to_one_writer() {
    let (_folder, path) = record_file_path();
    let mut run = start_recording(&path, "--generate 10,10,30");
    run.wait_until("all records are done", |events| {
        count::exactly(count_events(events, "done"), 10)
    });
    assert!(rejection_of(&path).contains("by another process"));
    run.signal("TERM");
    run.success();
    assert_eq!(complete_blocks(&path).len(), 10);
}

/// Runs until the file of `option` is full, at 16 KiB (32 KiB with some shells). Returns the number of completed records,
/// and stderr.
fn run_until_full(option: &str, path: &Path, handler: &str) -> (usize, String) {
    let output = keyway_with_ulimit("-f 32")
        .args("run --brokers mock --generate 1000,100,1000 --records 1000".split(' '))
        .args([option, path.to_str().unwrap()])
        .args(handler.split(' '))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{handler}: {stderr}");
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(summary["failed"], 0, "{handler}");
    (summary["records"].as_u64().unwrap() as usize, stderr)
}

#[test]
fn unwritten_record_stays_incomplete() {
    // The options are split at whitespace.
    let script = temp_file(&exec_child::handler(exec_child::COMPLETE_ALL)["exec:".len()..]);
    let child = format!("--handler exec:sh${{IFS}}{}", script.path().display());
    for handler in [
        "--handler noop",
        "--handler noop --batch 7",
        "--handler spin:1us",
        "--handler spin:1us --batch 7",
        "--handler sleep:1ms",
        "--handler sleep:1ms --batch 7",
        &child,
        &format!("{child} --batch 7"),
    ] {
        let (_folder, path) = record_file_path();
        let (completed, stderr) = run_until_full("--record", &path, handler);
        let length = fs::metadata(&path).unwrap().len();
        assert!(
            stderr.contains(&format!("the file is complete up to byte {length}\n")),
            "{stderr}"
        );
        let recorded = complete_blocks(&path).len();
        assert!(recorded > 0);
        assert!(completed <= recorded, "{handler}: {completed} > {recorded}");
    }
}

#[test]
fn no_call_without_its_start_event() {
    let (_folder, path) = record_file_path();
    let (completed, stderr) = run_until_full("--events", &path, "--handler noop");
    assert!(stderr.contains("the event log is incomplete"), "{stderr}");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.ends_with('\n'), "the last line is torn");
    let events = text
        .lines()
        .map(|line| Event(serde_json::from_str(line).unwrap()));
    let started = count_events(&Vec::from_iter(events), "start");
    assert!(completed <= started, "{completed} > {started}");
}
