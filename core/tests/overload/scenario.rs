//! Seeded scenarios of ordinary trouble: traffic, a service with faults, and the consumers' settings.
//!
//! Explicit pushback is obeyed by design, so it is not drawn. `partial_failure` has its guarantees.

mod focused;

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use keyway_core::Adaptive::Off;
use keyway_core::{CircuitPolicy, Exhausted, RetryPolicy, Timestamp};

use super::faults::{Downtime, Faults, Proxy};
use super::member::{Handler, Settings};
use super::model::{Model, SECOND, Spread, at_second};
use super::server::{Response, Server, TIMEOUT, Trouble, UNLIMITED};
use crate::support::invariance::Change;
use crate::support::seeds::Dice;

/// The engine's default.
pub(super) const BACKOFF: RetryPolicy = RetryPolicy {
    initial: SECOND,
    factor: 2.0,
    max: Duration::from_secs(60),
    jitter: 0.2,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// A scenario lasts for as long as its workers need for this many records, within [`SECONDS`].
const RECORDS: f64 = 20_000.0;
const SECONDS: (f64, f64) = (40.0, 240.0);

/// Returns the settings of `keyway run --handler http:..` with this concurrency.
pub(super) fn command_defaults(concurrency: u32) -> Settings {
    let default = CircuitPolicy::default();
    let window = default.window + TIMEOUT * default.at_least.div_ceil(concurrency);
    Settings {
        handler: Handler::Command,
        circuit: Some(CircuitPolicy { window, ..default }),
        retry: BACKOFF,
        ..Settings::default()
    }
}

/// Returns the default backoff, after which a record is skipped.
pub(super) fn with_attempts(attempts: u32) -> RetryPolicy {
    RetryPolicy {
        attempts: NonZeroU32::new(attempts),
        exhausted: Exhausted::Skip,
        ..BACKOFF
    }
}

/// Returns `count` downtimes of `seconds` each, which begin `every` so many seconds from `first` on.
pub(super) fn downtimes(
    (first, every, count): (f64, f64, u32),
    seconds: f64,
    share: f64,
) -> Vec<Downtime> {
    let at = |second| Timestamp::ZERO.after(SECOND.mul_f64(second));
    let starts = (0..count).map(|index| first + every * f64::from(index));
    Vec::from_iter(starts.map(|start| Downtime {
        during: at(start)..at(start + seconds),
        share,
    }))
}

fn records_per_second(workers: u32, batch: Option<usize>, latency_millis: u64) -> f64 {
    f64::from(workers) * batch.unwrap_or(1) as f64 * 1e3 / latency_millis as f64
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Load {
    /// This many records are stored at the start, and no more follow.
    Stored(usize),
    /// This many arrive per second.
    Trickle(f64),
    /// 40 % of what the workers can do.
    Steady,
    /// More is stored than the workers can do.
    Backlog,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Incident {
    None,
    /// Each minute, a third of the replicas is down for 10 s.
    RollingDeploys,
    /// The service is down for this many seconds, once.
    Restart(f64),
    /// The same, three times with 4 s between them.
    ThreeRestarts(f64),
    RestartEachMinute(f64),
    /// The service is down eight times.
    BriefOutages {
        seconds: f64,
        every: f64,
    },
    /// Calls go to a random one `of` the service's workers, and one of those stays broken.
    BadWorker {
        of: u32,
    },
    /// From the record `first` on, many are bad.
    BadBacklog {
        first: usize,
        bad: usize,
        response: Response,
        took: Duration,
    },
    /// The server queues calls before this many workers, which stall for 45 s.
    Stall(usize),
    /// This many records in a row are bad, and get this response.
    BadRun(usize, Response),
    /// The calls of this percentage of the keys hang.
    HangingKeys(u32),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    seed: u64,
    load: Load,
    keys: u32,
    is_zipf: bool,
    pub(super) latency_millis: u64,
    spread: Spread,
    noise: Option<(f64, Response)>,
    pub(super) incident: Incident,
    proxy: Proxy,
    bad_records: usize,
    ignored_share: f64,
    is_graceful: bool,
    pub(super) members: u32,
    pub(super) concurrency: u32,
    pub(super) settings: Settings,
    pub(super) seconds: u32,
}

impl Scenario {
    pub(super) fn draw(seed: u64) -> Self {
        Self::draw_with(seed, None)
    }

    /// Like [`Scenario::draw`], for a sink: a few slow calls at a time, each with a batch.
    pub(super) fn draw_with_batches(seed: u64) -> Self {
        Self::draw_with(seed, Some(Dice(!seed >> 1).pick(&[10, 10, 100])))
    }

    /// Draws one long incident, often with little traffic, few lanes or slow calls.
    pub(super) fn draw_long(seed: u64) -> Self {
        let dice = &mut Dice(seed << 20 | 1 << 19);
        let concurrency = dice.pick(&[4, 16, 16, 64]);
        let defaults = match dice.pick(&Handler::ALL) {
            Handler::Command => command_defaults(concurrency),
            handler => Settings {
                handler,
                circuit: (dice.fraction() < 0.7).then(CircuitPolicy::default),
                ..Settings::default()
            },
        };
        let responses = [Response::Error, Response::BadGateway, Response::TimedOut];
        let outage = Incident::Restart(dice.pick(&[60.0, 300.0, 300.0, 3_600.0]));
        let bad_run = Incident::BadRun(dice.pick(&[2, 3, 5, 10, 20]), dice.pick(&responses));
        let (stall, hangs) = (
            Incident::Stall(dice.pick(&[2, 4])),
            Incident::HangingKeys(dice.pick(&[10, 30, 60])),
        );
        let incident = dice.pick(&[outage, outage, outage, bad_run, bad_run, stall, hangs]);
        let mut latency_millis = dice.pick(&[20, 20, 200, 2_000, 10_000]);
        let mut keys = dice.pick(&[1, 2, 3, 4, 5, 6, 40, 100_000, 100_000]);
        let mut rate = dice.pick(&[1.0 / 60.0, 0.04, 0.2, 1.0, 5.0]);
        if incident == stall || incident == hangs {
            keys = dice.pick(&[100, 1_000]);
        }
        if let Incident::Stall(workers) = incident {
            latency_millis = dice.pick(&[1_500, 4_000]);
            rate = dice.pick(&[0.3, 0.6, 1.5])
                * records_per_second(workers as u32, None, latency_millis);
        }
        Self {
            seed,
            load: Load::Trickle(rate),
            keys,
            is_zipf: false,
            latency_millis,
            spread: Spread::Uniform(dice.pick(&[0.01, 0.5])),
            noise: None,
            incident,
            proxy: dice.pick(&[
                Proxy::None,
                Proxy::RespondsWith502,
                Proxy::RespondsWith503,
                Proxy::RespondsWith500,
                Proxy::DropsPackets,
                Proxy::DropsPackets,
            ]),
            bad_records: 0,
            ignored_share: dice.pick(&[0.0, 0.0, 0.1, 0.5]),
            is_graceful: dice.pick(&[false, true]),
            members: dice.pick(&[1, 1, 1, 3]),
            concurrency,
            settings: Settings {
                retry: with_attempts(dice.pick(&[0, 5, 5, 5, 10])),
                has_tenants: dice.fraction() < 0.15,
                partitions: dice.pick(&[1, 4]),
                batch: (dice.fraction() < 0.15).then_some(10),
                ..defaults
            },
            seconds: match incident {
                Incident::Restart(seconds) => seconds as u32 + 300,
                Incident::BadRun(..) => 3_600,
                _ => 900,
            },
        }
    }

    /// Returns the second at which the scenario begins.
    fn start(&self) -> u32 {
        match self.settings.change {
            Some(Change::EarlierIncident) => 1_200,
            _ => 0,
        }
    }

    pub(super) fn end(&self) -> u32 {
        self.start() + self.seconds
    }

    fn draw_with(seed: u64, batch: Option<usize>) -> Self {
        let dice = &mut Dice(seed << 20);
        let latency_millis = dice.pick(&[10, 50, 50, 200, 200, 400, 2_000]);
        let latency_millis = latency_millis.max(5 * batch.unwrap_or(0) as u64);
        let concurrency = match latency_millis {
            _ if batch.is_some() => dice.pick(&[1, 4]),
            ..200 => dice.pick(&[4, 16, 16]),
            _ => dice.pick(&[4, 16, 16, 64]),
        };
        let members = dice.pick(&[1, 1, 2, 3]);
        let defaults = match dice.pick(&[Handler::Library, Handler::Command]) {
            Handler::Command => command_defaults(concurrency),
            _ => Settings {
                circuit: dice.pick(&[None, Some(CircuitPolicy::default())]),
                ..Settings::default()
            },
        };
        let settings = Settings {
            retry: with_attempts(dice.pick(&[0, 0, 3, 5, 5])),
            has_tenants: dice.fraction() < 0.15,
            partitions: dice.pick(&[1, 2, 4, 12 / members as usize]),
            batch,
            ..defaults
        };
        let errors = [
            Response::Error,
            Response::Bare503,
            Response::Bare503,
            Response::Reset,
            Response::TimedOut,
        ];
        let noise = (
            dice.pick(&[0.0, 0.0, 0.01, 0.05, 0.1, 0.25]),
            dice.pick(&errors),
        );
        let down = dice.pick(&[1.0, 3.0, 10.0, 20.0]);
        let incidents = [
            Incident::None,
            Incident::None,
            Incident::RollingDeploys,
            Incident::Restart(down),
            Incident::ThreeRestarts(down.min(3.0)),
            Incident::RestartEachMinute(down.min(10.0)),
        ];
        let loads = [
            Load::Stored(dice.pick(&[10, 100, 1_000])),
            Load::Trickle(dice.pick(&[0.2, 1.0, 5.0])),
            Load::Steady,
            Load::Backlog,
        ];
        let capacity = records_per_second(members * concurrency, batch, latency_millis);
        let load = dice.pick(&loads);
        let seconds = match load {
            Load::Stored(_) | Load::Trickle(_) => SECONDS.1,
            Load::Steady | Load::Backlog => (RECORDS / capacity).clamp(SECONDS.0, SECONDS.1),
        };
        Self {
            seed,
            load,
            keys: dice.pick(&[3, 20, 100, 1_000, 100_000]),
            is_zipf: dice.fraction() < 0.3,
            latency_millis,
            spread: dice.pick(&[
                Spread::Uniform(0.5),
                Spread::Exponential,
                Spread::Tail(0.005),
            ]),
            noise: Some(noise).filter(|(share, _)| *share > 0.0),
            incident: dice.pick(&incidents),
            proxy: dice.pick(&Proxy::ALL),
            bad_records: dice.pick(&[0, 0, 1, 3]),
            ignored_share: 0.0,
            is_graceful: false,
            members,
            concurrency,
            settings,
            seconds: seconds as u32,
        }
    }

    /// Returns true if the whole service restarts, and has no other fault.
    pub(super) fn has_only_restarts(&self) -> bool {
        self.noise.is_none() && !matches!(self.incident, Incident::None | Incident::RollingDeploys)
    }

    /// Plays one run of the scenario. Both kinds of consumer get the same records, and the same luck in each call.
    pub(super) fn run(&self, run: u64, is_plain: bool) -> Model {
        let seed = 1 + self.seed * 16 + run;
        let dice = &mut Dice(!(seed << 30) >> 1);
        let mut model = Model::seeded(UNLIMITED, self.latency_millis, seed);
        (model.spread, model.settings) = (self.spread, self.settings);
        if self.settings.change == Some(Change::MorePartitions) {
            model.settings.partitions *= 2;
        }
        model.script(Vec::new());
        for _ in 0..self.members {
            if is_plain {
                model.join_plain(self.concurrency)
            } else {
                model.join(self.concurrency, Off)
            };
        }
        if self.start() > 0 {
            self.play_earlier_outage(&mut model);
        }
        model.ignored_share = self.ignored_share;
        model.trouble = Some(match self.incident {
            Incident::BadRun(_, response) => Trouble::Gets(response),
            Incident::BadBacklog { response, took, .. } => Trouble::GetsAfter(response, took),
            Incident::HangingKeys(_) => Trouble::Hangs,
            _ => Trouble::Fails,
        });
        // Stored records may be done within moments, so their incident comes early.
        let first = f64::from(self.start())
            + match self.load {
                Load::Stored(_) => dice.fraction(),
                _ => 5.0 + 10.0 * dice.fraction(),
            };
        if let Incident::Stall(workers) = self.incident {
            (model.server, model.timeout) = (Server::Queues(workers), TIMEOUT);
            model
                .dependency
                .stall(at_second(first as u32)..at_second(first as u32 + 45));
        }
        model.faults = Faults {
            is_graceful: self.is_graceful,
            rejects_once_at: (self.settings.change == Some(Change::OneRejection))
                .then_some(at_second(1)),
            noise: self.noise,
            proxy: self.proxy,
            downtimes: match self.incident {
                Incident::None
                | Incident::Stall(_)
                | Incident::BadRun(..)
                | Incident::BadBacklog { .. }
                | Incident::HangingKeys(_) => Vec::new(),
                Incident::RollingDeploys => downtimes((first, 60.0, 4), 10.0, 1.0 / 3.0),
                Incident::Restart(seconds) => downtimes((first, 0.0, 1), seconds, 1.0),
                Incident::ThreeRestarts(seconds) => {
                    downtimes((first, seconds + 4.0, 3), seconds, 1.0)
                }
                Incident::RestartEachMinute(seconds) => downtimes((first, 60.0, 4), seconds, 1.0),
                Incident::BriefOutages { seconds, every } => {
                    downtimes((first, every, 8), seconds, 1.0)
                }
                Incident::BadWorker { of } => {
                    downtimes((first, 0.0, 1), self.seconds.into(), 1.0 / f64::from(of))
                }
            },
            ..Faults::default()
        };
        model.script(self.records(dice));
        model.run_until(self.end());
        model
    }

    /// Plays a minute of downtime among 100 records.
    fn play_earlier_outage(&self, model: &mut Model) {
        model.faults.proxy = self.proxy;
        model.faults.downtimes = downtimes((10.0, 0.0, 1), 60.0, 1.0);
        model.script((0..100).map(|key| (at_second(key), key, false)).collect());
        model.run_until(self.start()).forget_records();
    }

    /// Returns the arrival time and the key of each record, and whether it is bad.
    fn records(&self, dice: &mut Dice) -> Vec<(Timestamp, u32, bool)> {
        let seconds = f64::from(self.seconds);
        let capacity = records_per_second(
            self.members * self.concurrency,
            self.settings.batch,
            self.latency_millis,
        );
        let (count, gap) = match self.load {
            Load::Stored(count) => (count as f64, 0.0),
            Load::Trickle(rate) => (rate * seconds, 1.0 / rate),
            Load::Steady => (0.4 * capacity * seconds, 2.5 / capacity),
            Load::Backlog => (1.05 * capacity * seconds, 0.0),
        };
        let (mut second, keys) = (f64::from(self.start()), f64::from(self.keys));
        let mut records = Vec::from_iter((0..count as usize).map(|_| {
            second += gap * dice.fraction().ln().abs();
            let key = if self.is_zipf {
                (keys + 1.0).powf(dice.fraction()) - 1.0
            } else {
                keys * dice.fraction()
            };
            (
                Timestamp::ZERO.after(SECOND.mul_f64(second)),
                key as u32 % self.keys,
                false,
            )
        }));
        // The bad records are in the first quarter, so that there is time to give them up.
        for _ in 0..self.bad_records {
            records[(dice.fraction() * count / 4.0) as usize].2 = true;
        }
        for (index, (_, key, is_bad)) in records.iter_mut().enumerate() {
            *is_bad |= match self.incident {
                Incident::BadRun(length, _) => (3..3 + length).contains(&index),
                Incident::BadBacklog { first, bad, .. } => (first..first + bad).contains(&index),
                Incident::HangingKeys(percent) => *key % 100 < percent,
                _ => false,
            };
        }
        records
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { settings, .. } = self;
        let zipf = if self.is_zipf { " Zipf" } else { "" };
        let breaker = settings.circuit.map_or("", |_| ", breaker");
        let tenants = if settings.has_tenants {
            ", tenants"
        } else {
            ""
        };
        write!(
            f,
            "seed {}: {:?} for {} s, {}{zipf} keys, {} bad, {} skipped | {} ms {:?}, {:?}, {:?}, proxy {:?} | {:?}{breaker}{tenants}, {} x {} x {}, \
             {:?} attempts",
            self.seed,
            self.load,
            self.seconds,
            self.keys,
            self.bad_records,
            self.ignored_share,
            self.latency_millis,
            self.spread,
            self.noise,
            self.incident,
            self.proxy,
            settings.handler,
            self.members,
            self.concurrency,
            settings.batch.unwrap_or(1),
            settings.retry.attempts,
        )
    }
}
