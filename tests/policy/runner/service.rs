//! The model of the service: decides how each call ends, and remembers the calls.

use std::time::Duration;

use keyway_tests::random::Random;

use crate::scenario::{Call, Delay, Error, Outages, Pattern, Response, Scenario};

/// The duration of a call that fails at once.
const QUICK_FAILURE: f64 = 0.002;

/// How far the duration of a call varies around its mean.
const SPREAD: f64 = 0.3;

impl Outages {
    /// Returns the share of the calls that fail at this time.
    fn failing_share(&self, now: f64) -> f64 {
        let share = |number: u32| {
            let is_last = number == self.count;
            let length = if is_last {
                self.length_of_last
            } else {
                self.length
            };
            match now - self.first_at - self.every * f64::from(number - 1) {
                since if (0.0..length).contains(&since) => 1.0,
                since if (-self.ramp..0.0).contains(&since) => 1.0 + since / self.ramp,
                _ => 0.0,
            }
        };
        (1..=self.count).map(share).fold(0.0, f64::max)
    }
}

/// What a random number is drawn for.
#[derive(Clone, Copy)]
enum Draw {
    Key,
    Badness,
    Latency,
    Noise,
    Ramp,
}

pub(crate) struct Service {
    scenario: Scenario,
    pub(crate) records: Vec<RecordState>,
    pub(crate) calls: Vec<Call>,
    /// The records in the order of their successes.
    pub(crate) successes: Vec<usize>,
    /// For each partition, its [`Call::assignment`].
    pub(crate) assignments: Vec<u32>,
    pub(crate) is_interrupted: bool,
    crashed_until: f64,
}

pub(crate) struct RecordState {
    pub(crate) key: usize,
    pub(crate) tenant: usize,
    pub(crate) partition: usize,
    pub(crate) is_bad: bool,
    pub(crate) succeeded_at: Option<f64>,
    calls: u64,
}

/// A call that has begun.
pub(crate) struct PendingCall {
    /// Its place in [`Service::calls`].
    parts: std::ops::Range<usize>,
    pub(crate) duration: Duration,
    pub(crate) error: Option<Error>,
}

impl Service {
    pub(crate) fn new(scenario: Scenario) -> Self {
        let (traffic, mut of_first_tenant) = (scenario.traffic, 0);
        let record = |record| {
            let key = (uniform(&scenario, Draw::Key, record, 0) * traffic.keys as f64) as usize;
            // Each tenant has keys in all partitions.
            let tenant = key / traffic.partitions % traffic.tenants;
            of_first_tenant += usize::from(tenant == 0);
            let is_bad = |pattern| match pattern {
                Pattern::Share(share) => uniform(&scenario, Draw::Badness, record, 0) < share,
                Pattern::Run { first, length } => (first..first + length).contains(&record),
                Pattern::RunOfTenant { first, length } => {
                    tenant == 0 && (first..first + length).contains(&(of_first_tenant - 1))
                }
            };
            let bad_records = scenario.service.bad_records;
            RecordState {
                key,
                tenant,
                partition: key % traffic.partitions,
                is_bad: bad_records.is_some_and(|bad| is_bad(bad.pattern)),
                succeeded_at: None,
                calls: 0,
            }
        };
        Self {
            scenario,
            records: (0..traffic.records).map(record).collect(),
            calls: Vec::new(),
            successes: Vec::new(),
            assignments: vec![0; traffic.partitions],
            is_interrupted: false,
            crashed_until: 0.0,
        }
    }

    /// Begins a call with these records and attempts. Its luck depends on its first record, so that two builds get the same.
    pub(crate) fn begin(&mut self, records: &[(usize, u32)], now: f64) -> PendingCall {
        let parts = self.calls.len()..self.calls.len() + records.len();
        for &(record, attempt) in records {
            self.records[record].calls += 1;
            self.calls.push(Call {
                record,
                began: now,
                attempt,
                size: records.len(),
                assignment: self.assignments[self.records[record].partition],
                was_interrupted: false,
                // This stays if the call times out.
                error: Some(Error::Plain),
            });
        }
        let (scenario, first) = (self.scenario, records[0].0);
        let count = self.records[first].calls;
        let luck = |draw| uniform(&scenario, draw, first, count);
        let usual = scenario.service.latency * (1.0 + SPREAD * (2.0 * luck(Draw::Latency) - 1.0));
        let failure = self.failure(records, luck, now);
        let seconds = match failure.map_or(Delay::Usual, |response| response.delay) {
            Delay::None => QUICK_FAILURE,
            Delay::Usual => usual,
            Delay::Timeout => 2.0 * scenario.member.timeout,
        };
        PendingCall {
            parts,
            duration: Duration::from_secs_f64(seconds),
            error: failure.map(|response| response.error),
        }
    }

    fn failure(
        &mut self,
        records: &[(usize, u32)],
        luck: impl Fn(Draw) -> f64,
        now: f64,
    ) -> Option<Response> {
        let service = self.scenario.service;
        let mut states = records.iter().map(|(record, _)| &self.records[*record]);
        let crash = service.bad_records.and_then(|bad| bad.crash);
        if let Some((_, error)) = crash.filter(|_| now < self.crashed_until) {
            let delay = Delay::None;
            return Some(Response { error, delay });
        }
        let is_hit = |outages: &Outages| {
            luck(Draw::Ramp) < outages.failing_share(now)
                && (!outages.is_of_tenant || states.clone().any(|state| state.tenant == 0))
        };
        if let Some(outages) = service.outages.filter(is_hit) {
            return Some(outages.response);
        }
        if states.any(|state| state.is_bad) {
            self.crashed_until = crash.map_or(0.0, |(downtime, _)| now + downtime);
            return service.bad_records.map(|bad| bad.response);
        }
        let noise = service
            .noise
            .filter(|(share, _)| luck(Draw::Noise) < *share);
        noise.map(|(_, response)| response)
    }

    pub(crate) fn end(&mut self, call: &PendingCall, now: f64) {
        for part in &mut self.calls[call.parts.clone()] {
            (part.error, part.was_interrupted) = (call.error, self.is_interrupted);
            if call.error.is_none() {
                self.records[part.record].succeeded_at.get_or_insert(now);
                self.successes.push(part.record);
            }
        }
    }
}

/// Returns a pseudo-random number from 0 to below 1, for a record's call.
fn uniform(scenario: &Scenario, draw: Draw, record: usize, call: u64) -> f64 {
    let mix = |state: u64, value: u64| Random::of(state ^ value).below(0..1 << 53);
    let values = [scenario.seed, draw as u64, record as u64, call];
    values.into_iter().fold(0, mix) as f64 / (1_u64 << 53) as f64
}
