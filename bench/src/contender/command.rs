//! Runs the `keyway` command with its no-op handler.

use std::time::Duration;

use keyway_tests::{command, cpu_time};

use super::{Measurement, Task};

/// The command exits after this long without a record.
const IDLE_TIME: Duration = Duration::from_millis(100);

/// Takes the time from the command's summary. The CPU time is that of its whole process.
pub(super) fn run(task: &Task) -> Measurement {
    let Task {
        brokers,
        group,
        topic,
        ..
    } = task;
    let mut arguments = format!(
        "run --brokers {brokers} --group {group} --topic {topic} --start earliest --handler noop --until-idle {IDLE_TIME:?}"
    );
    if let Some(output) = &task.output {
        arguments += &format!(" --output {output}");
    }
    // Built first, since cargo is a child process too.
    let program = command::keyway();
    let before = cpu_time::of_children();
    let summary = command::run_json_with(program, &Vec::from_iter(arguments.split(' ')));
    assert_eq!(summary.json["records"], task.records, "{}", summary.stderr);
    let time_of = |field: &str| {
        let seconds = summary.json[field].as_f64();
        Duration::from_secs_f64(seconds.expect("the summary has the time"))
    };
    let time = match task.output {
        // `seconds` ends with the last handler, before its output is acknowledged.
        Some(_) => time_of("seconds_total").saturating_sub(IDLE_TIME),
        None => time_of("seconds"),
    };
    Measurement {
        records: task.records,
        nanos: time.as_nanos() as u64,
        cpu_nanos: (cpu_time::of_children() - before).as_nanos() as u64,
        ..Measurement::default()
    }
}
