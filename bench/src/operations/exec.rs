//! The CPU time of `keyway run --handler exec:CMD` with large values, beside a plain loop with the same child.

use std::path::Path;
use std::{env, fs};

use keyway_tests::command::{self, Running};
use keyway_tests::proxy::Proxy;
use keyway_tests::{cpu_time, wait};
use serde_json::json;

use super::exec_peer::Format;
use super::run::{Round, Run, RunResult, TIMEOUT, verify_count};

const PARTITIONS: usize = 8;
const BINARY_BYTES: usize = 10_000;

/// This many make 9 kB of JSON.
const ORDER_LINES: usize = 200;

pub(super) fn measure(run: &Run<'_>, format: Format) -> RunResult<Vec<Round>> {
    let (topic, value) = (run.topic(PARTITIONS, &[]), value(format));
    let record = |number: usize| (None::<i32>, Some(format!("key-{number}")), value.clone());
    run.cluster.produce(&topic.name, (0..run.size).map(record));

    let bench = env::current_exe()?;
    let quoted = bench.to_string_lossy().replace('\'', r"'\''");
    let handler = format!("--handler=exec:exec '{quoted}' exec-child");
    let mut keyway = vec![
        "run",
        "--json",
        "--start=earliest",
        "--concurrency=1",
        handler.as_str(),
    ];
    let plain = match format {
        Format::Json => {
            keyway.push("--content-type=application/json");
            ["exec-loop", "--format=json"]
        }
        Format::Binary => ["exec-loop", "--format=binary"],
    };
    run.compare(
        |proxy| consume(run, &topic.name, proxy, command::keyway(), &keyway),
        |proxy| consume(run, &topic.name, proxy, &bench, &plain),
    )
}

fn value(format: Format) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(1);
    match format {
        Format::Json => {
            let lines = Vec::from_iter((0..ORDER_LINES).map(|_| {
                let sku = format!("sku-{:06}", random.u32(..1_000_000));
                let (count, weight) = (random.u8(1..10), f64::from(random.u16(1..10_000)) / 100.0);
                json!({ "sku": sku, "count": count, "weight": weight })
            }));
            json!({ "lines": lines }).to_string().into_bytes()
        }
        Format::Binary => (0..BINARY_BYTES).map(|_| random.u8(..)).collect(),
    }
}

/// Runs a program until it has committed all records. Returns its microseconds of CPU per record, without its children's.
fn consume(
    run: &Run<'_>,
    topic: &str,
    proxy: &Proxy,
    program: &Path,
    arguments: &[&str],
) -> RunResult<Vec<f64>> {
    let group = run.cluster.unique("exec");
    let common = format!(
        "--brokers {} --group {group} --topic {topic} --records {}",
        proxy.address(),
        run.size
    );
    let arguments = Vec::from_iter(arguments.iter().copied().chain(common.split(' ')));
    let process = Running::program(program, &arguments);
    // Until it is reaped, a process that has exited is a zombie, whose own time can still be read.
    let path = format!("/proc/{}/stat", process.id());
    let stat = wait::try_until(TIMEOUT, || {
        fs::read_to_string(&path)
            .ok()
            .filter(|it| it.contains(") Z "))
    });
    let cpu = cpu_time::parse(&stat.ok_or("the process did not exit in time")?);
    let status = process.join(TIMEOUT);
    if !status.success() {
        return Err(format!("the process ended with {status}: see its errors above").into());
    }
    verify_count("committed records", run.committed(&group, topic), run.size)?;
    let cpu = cpu.ok_or("failed to parse the CPU time")?;
    Ok(vec![cpu.as_secs_f64() * 1e6 / run.size as f64])
}
