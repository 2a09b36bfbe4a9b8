//! Runs the members of `deploy/kubernetes.yml` as processes, and replaces them as a Kubernetes Deployment would.

use std::collections::HashMap;
use std::fs;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use keyway_tests::cluster::use_default_group_timeouts;
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::http_process::HttpProcess;
use keyway_tests::wait;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use tempfile::NamedTempFile;

fn manifest() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/kubernetes.yml");
    fs::read_to_string(path).expect("the manifest")
}

/// Returns the number that follows these keys in the manifest.
fn number(keys: &[&str]) -> Option<u64> {
    let manifest = manifest();
    let mut rest = manifest.as_str();
    for key in keys {
        rest = rest.split_once(&format!("{key}: "))?.1;
    }
    rest.split([' ', ',', '\n']).next()?.parse().ok()
}

fn seconds(keys: &[&str]) -> Option<Duration> {
    number(keys).map(Duration::from_secs)
}

pub(super) fn replicas() -> i32 {
    number(&["replicas"]).expect("a replica count") as i32
}

fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, text).expect("a writable file");
    file
}

fn path(file: &NamedTempFile) -> &str {
    file.path().to_str().expect("a UTF-8 path")
}

/// The manifest's configuration, with a test's addresses and names.
pub(super) struct Deployment {
    config: NamedTempFile,
    _token: NamedTempFile,
}

impl Deployment {
    pub(super) fn new(world: &World<'_>, handler_url: &str) -> Self {
        use_default_group_timeouts(&world.client(), &world.group);
        let dead_letters = world.cluster.unique("dead");
        world.cluster.create_topic(&dead_letters, 1, &[]);
        let token = file_with("a-secret-of-sufficient-length");
        let manifest = manifest();
        let (_, config) = manifest
            .split_once("keyway.toml: |\n")
            .expect("a ConfigMap");
        let mut config = config
            .split_once("\n---")
            .expect("a Deployment")
            .0
            .to_owned();
        for (shipped, own) in [
            ("kafka:9092", world.cluster.bootstrap()),
            ("billing", &world.group),
            ("orders", &world.topic),
            ("orders.dead", &dead_letters),
            ("*:9464", "127.0.0.1:0"),
            ("/run/secrets/keyway/token", path(&token)),
            (
                "http://billing-api:8080/orders",
                &format!("{handler_url}/orders"),
            ),
        ] {
            let shipped = format!("{shipped:?}");
            assert!(config.contains(&shipped), "the manifest lacks {shipped}");
            config = config.replace(&shipped, &format!("{own:?}"));
        }
        Self {
            config: file_with(&config),
            _token: token,
        }
    }

    /// Starts a pod. `overrides` are options that replace the manifest's.
    pub(super) fn start(&self, overrides: &[&str]) -> Pod {
        let events = file_with("");
        let run = [
            "run",
            "--file",
            path(&self.config),
            "--events",
            path(&events),
        ];
        Pod {
            http: HttpProcess::command(&[&run, overrides].concat()),
            events,
        }
    }

    /// Replaces each pod, and returns the new ones. Like Kubernetes, it does not wait for a terminating pod.
    pub(super) fn roll_out(&self, old: &mut [Pod], overrides: &[&str]) -> Vec<Pod> {
        let strategy = ["maxSurge", "maxUnavailable"].map(|key| number(&[key]));
        assert_eq!(strategy, [Some(1), Some(0)], "the simulated strategy");
        thread::scope(|scope| {
            let mut new = Vec::new();
            for pod in old {
                let replacement = self.start(overrides);
                replacement.until_available();
                new.push(replacement);
                scope.spawn(|| pod.terminate());
            }
            new
        })
    }
}

/// A gap between two calls of one assignment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pause {
    length: Duration,
    /// True if the pod released another partition meanwhile.
    pub(super) has_revoke: bool,
}

pub(super) struct Pod {
    pub(super) http: HttpProcess,
    events: NamedTempFile,
}

impl Pod {
    /// Probes `/ready` until the pod has been ready for `minReadySeconds`.
    fn until_available(&self) {
        /// Kubernetes' default for the failed probes in a row that make a pod unready.
        const FAILURE_THRESHOLD: u32 = 3;
        let period = seconds(&["readinessProbe", "periodSeconds"]).expect("a readiness probe");
        let min_ready = seconds(&["minReadySeconds"]).unwrap_or_default();
        let (mut ready_for, mut failures) = (None, 0);
        let available = wait::try_until_every(period, WAIT_TIMEOUT + min_ready, || {
            let probe =
                minreq::get(self.http.url() + "/ready").with_timeout(WAIT_TIMEOUT.as_secs());
            let is_ready = probe.send().is_ok_and(|it| it.status_code == 200);
            failures = if is_ready { 0 } else { failures + 1 };
            ready_for = match ready_for {
                Some(time) if failures < FAILURE_THRESHOLD => Some(time + period),
                _ => is_ready.then_some(Duration::ZERO),
            };
            ready_for.filter(|time| *time >= min_ready)
        });
        assert!(
            available.is_some(),
            "the pod is not ready: {}",
            self.http.log()
        );
    }

    /// Sends SIGTERM, and asserts that the pod exits before Kubernetes would kill it.
    pub(super) fn terminate(&mut self) {
        let grace = seconds(&["terminationGracePeriodSeconds"]).expect("a grace period");
        self.http.process.signal("TERM");
        let status = wait::until("the pod to exit", grace, || self.http.process.ended());
        assert!(status.success(), "{status}: {}", self.http.log());
    }

    pub(super) fn partitions(&self) -> usize {
        self.http.status()["partitions"]
            .as_array()
            .map_or(0, Vec::len)
    }

    /// Returns the pauses that are at least this long.
    pub(super) fn pauses(&self, min: Duration) -> Vec<Pause> {
        let (mut pauses, mut called_at, mut revoked_at) = (Vec::new(), HashMap::new(), 0);
        for event in EventLog::read(self.events.path()).events {
            match event.kind {
                Kind::Assigned => _ = called_at.remove(&event.partition),
                Kind::Revoked => revoked_at = event.ns,
                Kind::Start => {
                    let previous = called_at.insert(event.partition, event.ns);
                    pauses.extend(previous.map(|since| Pause {
                        length: Duration::from_nanos(event.ns.saturating_sub(since)),
                        // Fetched records still start after a revoke has begun, and it lasts for a slow call at most.
                        has_revoke: Duration::from_nanos(since.saturating_sub(revoked_at)) + min
                            <= super::SLOW_CALL,
                    }));
                }
                _ => {}
            }
        }
        pauses.retain(|pause| pause.length >= min);
        pauses
    }

    /// Returns the time from the first to the last call's start, in nanoseconds, for each assignment of a partition.
    pub(super) fn active_spans(&self) -> Vec<Range<u64>> {
        let (mut spans, mut current) = (Vec::new(), HashMap::new());
        for event in EventLog::read(self.events.path()).events {
            match event.kind {
                Kind::Assigned => spans.extend(current.remove(&event.partition)),
                Kind::Start => {
                    current
                        .entry(event.partition)
                        .or_insert(event.ns..event.ns)
                        .end = event.ns;
                }
                _ => {}
            }
        }
        spans.extend(current.into_values());
        spans
    }
}
