//! Runs one row with all its contenders at the same time.

use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use clap::ValueEnum as _;
use keyway_tests::cluster::Cluster;
use keyway_tests::proxy::Proxy;

use super::consumer::{Kind, Report};
use super::load::{HOT_KEY, Load};
use super::results::{Call, Latency, share_of_limit, throughput, unix_seconds};
use super::rows::{BATCH_WAIT, Metric, Row, Until};
use crate::entrant::Process;
use crate::sweep::{RECORD_OVERHEAD, unix_millis};

/// More than two refills of the default buffers, which take about 19 MB each.
const REFILLED_BYTES: usize = 45_000_000;

/// The time in which a contender fills its buffers.
const WARM_UP: Duration = Duration::from_secs(1);

/// How long the last live records may take to start. It is above the 2 s that count as prompt.
const GRACE: Duration = Duration::from_secs(3);

/// The timeout of each phase, several times what the longest takes.
const TIMEOUT: Duration = Duration::from_secs(150);

/// The interval at which live records are sent and reports are read.
const TICK: Duration = Duration::from_millis(10);

/// A contender's title, kind and build.
pub(super) type Entrant<'a> = (&'static str, Kind, &'a Path);

/// A contender's process, and what it has reported.
struct Running {
    title: &'static str,
    process: Process,
    proxy: Option<Proxy>,
    lines: Receiver<String>,
    calls: Vec<Call>,
    /// The number of records in the backlog. Live records have the numbers from there on.
    backlog: usize,
    live_handled: usize,
    /// The bytes and calls of the warm-up, unless the row measures a whole backlog.
    warm_up: (u64, usize),
    remedy: Option<String>,
}

/// Returns the result of each entrant.
pub(super) fn measure(
    cluster: &Cluster,
    row: &Row,
    entrants: &[Entrant<'_>],
) -> Result<Vec<String>, String> {
    let mut load = Load::fill(cluster, *row);
    let started = entrants
        .iter()
        .map(|entrant| Running::start(cluster, row, &load, *entrant));
    let results = started.collect::<Result<Vec<_>, _>>().and_then(|mut all| {
        let window = drive(row, &mut load, &mut all)?;
        let now = unix_seconds();
        Ok(all
            .iter()
            .map(|it| it.result(row, &load, &window, now))
            .collect())
    });
    load.delete();
    results
}

/// Sends live records until the row ends. Returns the times between which it did.
fn drive(row: &Row, load: &mut Load<'_>, all: &mut [Running]) -> Result<Range<f64>, String> {
    wait_for_all(all, |it, _| !it.calls.is_empty())?;
    wait_for_all(all, |_, elapsed| elapsed >= WARM_UP)?;
    if !matches!(row.until, Until::Drained) {
        for it in &mut *all {
            it.warm_up = (it.downloaded(), it.calls.len());
        }
    }
    let (start, before) = (unix_seconds(), all.iter().map(|it| it.calls.len()).max());
    let refilled =
        before.unwrap_or(0) + REFILLED_BYTES / (row.value_bytes + RECORD_OVERHEAD as usize);
    wait_for_all(all, |it, elapsed| {
        load.send_live(elapsed);
        match row.until {
            Until::Drained => it.calls.len() >= row.backlog,
            Until::Refilled => it.calls.len() >= refilled,
            Until::Seconds(seconds) => elapsed.as_secs() >= seconds,
        }
    })?;
    let (window, live) = (start..unix_seconds(), load.sent.len() - row.backlog);
    wait_for_all(all, |it, elapsed| {
        it.live_handled >= live || elapsed >= GRACE
    })?;
    Ok(window)
}

/// Reads reports until each contender `is_done`, which also gets the time since this call.
fn wait_for_all(
    all: &mut [Running],
    mut is_done: impl FnMut(&Running, Duration) -> bool,
) -> Result<(), String> {
    let start = Instant::now();
    loop {
        all.iter_mut().try_for_each(Running::read_reports)?;
        match all.iter().find(|it| !is_done(it, start.elapsed())) {
            None => return Ok(()),
            Some(late) if start.elapsed() > TIMEOUT => {
                return Err(format!(
                    "{} timed out after {TIMEOUT:?} and {} calls",
                    late.title,
                    late.calls.len()
                ));
            }
            Some(_) => thread::sleep(TICK),
        }
    }
}

impl Running {
    fn start(
        cluster: &Cluster,
        row: &Row,
        load: &Load<'_>,
        (title, kind, program): Entrant<'_>,
    ) -> Result<Self, String> {
        let proxy = (row.metric == Metric::Downloads).then(|| Proxy::start(cluster));
        let brokers = proxy
            .as_ref()
            .map_or_else(|| cluster.bootstrap().to_owned(), Proxy::address);
        // The first record is due once the contender has joined and filled its buffers.
        let first_due = unix_millis() + 3 * WARM_UP.as_millis() as u64;
        let delay = row.due_per_second.map_or(0, |_| first_due - load.began);
        let kind = kind.to_possible_value().expect("no variant is skipped");
        let mut child = Command::new(program)
            .args(["consume", kind.get_name(), row.name])
            .args([brokers, cluster.unique("contender"), delay.to_string()])
            .args(&load.topics)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("{}: {error}", program.display()))?;
        let stdout = BufReader::new(child.stdout.take().expect("the child's stdout is piped"));
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Ok(Self {
            title,
            process: Process(child),
            proxy,
            lines,
            calls: Vec::new(),
            backlog: row.backlog,
            live_handled: 0,
            warm_up: (0, 0),
            remedy: None,
        })
    }

    fn read_reports(&mut self) -> Result<(), String> {
        if let Ok(Some(status)) = self.process.0.try_wait() {
            return Err(format!("{} has ended with {status}", self.title));
        }
        for line in self.lines.try_iter() {
            let report: Report = serde_json::from_str(&line)
                .map_err(|error| format!("{}: invalid report: {error}", self.title))?;
            let records = report.calls.iter().flat_map(|call| &call.records);
            self.live_handled += records.filter(|number| **number >= self.backlog).count();
            self.calls.extend(report.calls);
            self.remedy = report.remedy;
        }
        Ok(())
    }

    fn result(&self, row: &Row, load: &Load<'_>, window: &Range<f64>, now: f64) -> String {
        let (rate, batch) = throughput(&self.calls, window);
        let live = load.sent.iter().enumerate().skip(row.backlog);
        let counted = live.filter(|(_, sent)| row.metric != Metric::Latency || sent.key != HOT_KEY);
        let latency = Latency::of(counted, &self.calls, now);
        let above = if latency.is_lower_bound { "> " } else { "" };
        match row.metric {
            Metric::Latency => format!("p99 {above}{:.2} s, {rate:.0} records/s", latency.p99),
            Metric::Remedy => format!("{rate:.0} records/s{}", self.named_settings()),
            Metric::ShareOfLimit => format!(
                "{:.2} of the limit",
                share_of_limit(&load.sent, &self.calls, row.workers)
            ),
            Metric::Batches { .. } => {
                let waits = latency.max / BATCH_WAIT.as_secs_f64();
                format!("max {above}{waits:.1} waits, batches of {batch:.0}")
            }
            Metric::Downloads => {
                let bytes = (self.downloaded() - self.warm_up.0) as f64;
                let needed = (self.calls.len() - self.warm_up.1) as f64
                    * load.wire_bytes.unwrap_or(f64::NAN);
                let ends = self.calls.first().zip(self.calls.last());
                let seconds = ends.map_or(0.0, |(first, last)| last.end - first.start);
                format!(
                    "downloaded {:.2} times, {:.0} records/s",
                    bytes / needed,
                    self.calls.len() as f64 / seconds
                )
            }
        }
    }

    fn downloaded(&self) -> u64 {
        self.proxy.as_ref().map_or(0, Proxy::fetched_bytes)
    }

    fn named_settings(&self) -> String {
        let Some(remedy) = &self.remedy else {
            return String::new();
        };
        let quoted = Vec::from_iter(remedy.split('`').skip(1).step_by(2));
        if quoted.is_empty() {
            ", the status names no setting".to_owned()
        } else {
            format!(", the status names `{}`", quoted.join("` and `"))
        }
    }
}
