//! Executes an admin request that has been authorized.

use std::time::Duration;

use super::parameters::{Parameters, bad_request};
use crate::api::context::RecordId;
use crate::config::limits::{LimitError, Limits, Rate};
use crate::config::units::{is_off, numbers, records};
use crate::engine::{Engine, STOP_TIMEOUT};
use crate::kafka::TopicPartition;
use crate::status::http::Answer;
use crate::status::intervention::{Intervention, InterventionError};

const ENDPOINTS_HINT: &str = "the admin endpoints are /give-up/TOPIC/PARTITION/OFFSET, /retry/TOPIC/PARTITION/OFFSET, /retry, /probe, /pause, \
    /resume, /limits and /stop";

const PARTITIONS_HINT: &str = "/status lists its partitions; write them like orders-4";

/// A confirmation message, or the error response.
type AdminResult = Result<String, Answer>;

/// The admin requests that concern the whole program: the command also has child processes, and a stage its siblings.
pub trait AdminHooks {
    /// Starts a graceful shutdown. `within` is for a program that has no timeout of its own.
    fn shut_down(&self, within: Duration);

    /// Sets the concurrency, and returns the one that is in effect.
    fn set_concurrency(&self, limits: &Limits, calls: u32) -> Result<u32, LimitError> {
        limits.set_concurrency(calls).map(|()| calls)
    }
}

/// What admin requests act on.
pub(super) struct Actions<'a> {
    pub(super) engine: &'a Engine,
    pub(super) hooks: &'a dyn AdminHooks,
}

impl Actions<'_> {
    pub(super) fn execute(&self, target: &str, body: &[u8]) -> AdminResult {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = path.trim_matches('/');
        let parameters = Parameters::of(query, body)?;
        match path.split_once('/').unwrap_or((path, "")) {
            ("give-up", record) => self.intervene(record, parameters, Engine::give_up),
            ("retry", "") => self.retry_all(parameters),
            ("probe", "") => self.probe(parameters),
            ("retry", record) => self.intervene(record, parameters, Engine::retry_now),
            ("pause", "") => self.pause(parameters),
            ("resume", "") => self.resume(parameters),
            ("limits", "") => self.set_limits(parameters),
            ("stop", "") => {
                parameters.take_only([])?;
                self.hooks.shut_down(STOP_TIMEOUT);
                Ok("the member is shutting down, as after SIGTERM".to_owned())
            }
            _ => Err(Answer::text(404, ENDPOINTS_HINT)),
        }
    }

    fn intervene(
        &self,
        record: &str,
        parameters: Parameters,
        action: fn(&Engine, &RecordId) -> Result<Intervention, InterventionError>,
    ) -> AdminResult {
        parameters.take_only([])?;
        let record = records::record(record).map_err(|_| bad_request(ENDPOINTS_HINT))?;
        let done = action(self.engine, &record).map_err(|error| {
            let status = match error {
                InterventionError::NotAssigned => 404,
                InterventionError::NotFailing => 409,
                _ => 503,
            };
            Answer::text(status, format!("{record}: {error}"))
        })?;
        Ok(format!("{record}: {done}"))
    }

    fn retry_all(&self, parameters: Parameters) -> AdminResult {
        parameters.take_only([])?;
        let count = self
            .engine
            .retry_all()
            .map_err(|error| Answer::text(503, error.to_string()))?;
        let status = self.engine.status();
        let is_held = status
            .routes
            .iter()
            .any(|route| route.circuit.is_some_and(|circuit| circuit.holds()));
        let effect = if is_held || status.partitions.iter().any(|part| part.paused_by_user) {
            "queued: no retry starts while its circuit breaker is open or its partition is paused"
        } else {
            "tried again now"
        };
        let noun = if count == 1 { "record" } else { "records" };
        Ok(format!("{count} failing {noun}: {effect}"))
    }

    fn probe(&self, parameters: Parameters) -> AdminResult {
        parameters.take_only([])?;
        match self
            .engine
            .probe_now()
            .map_err(|error| Answer::text(503, error.to_string()))?
        {
            0 => Err(Answer::text(409, "no circuit breaker waits for a probe")),
            _ => Ok("a probe is due now: the circuit breaker closes if it succeeds".to_owned()),
        }
    }

    fn pause(&self, parameters: Parameters) -> AdminResult {
        let Some(partitions) = self.partitions(parameters)? else {
            self.engine.pause_all();
            return Ok("all partitions of this member are paused".to_owned());
        };
        self.engine.pause(&partitions);
        Ok(format!("paused: {partitions:?}"))
    }

    fn resume(&self, parameters: Parameters) -> AdminResult {
        let Some(partitions) = self.partitions(parameters)? else {
            self.engine.resume_all();
            return Ok("all partitions of this member are resumed".to_owned());
        };
        self.engine.resume(&partitions);
        Ok(format!("resumed: {partitions:?}"))
    }

    /// Returns the partitions that a request names, or `None` for all. Another member's partition is rejected, since
    /// the request would not affect it.
    fn partitions(&self, parameters: Parameters) -> Result<Option<Vec<TopicPartition>>, Answer> {
        let [names] = parameters.take_only(["partition"])?;
        let status = self.engine.status();
        let find = |name: &str| {
            let name = name.trim().replace(['/', ':'], "-");
            let mut assigned = status
                .partitions
                .iter()
                .map(|it| &it.partition)
                .chain(&status.restoring);
            let found = assigned
                .find(|partition| partition.to_string() == name)
                .cloned();
            found.ok_or_else(|| {
                Answer::text(
                    404,
                    format!("this member has no partition {name:?}: {PARTITIONS_HINT}"),
                )
            })
        };
        names
            .map(|names| names.split(',').map(find).collect())
            .transpose()
    }

    fn set_limits(&self, parameters: Parameters) -> AdminResult {
        let [concurrency, rate] = parameters.take_only(["concurrency", "rate"])?;
        if concurrency.is_none() && rate.is_none() {
            return Err(bad_request(
                "name a limit: /limits?concurrency=8, /limits?rate=50/s or /limits?rate=off",
            ));
        }
        let concurrency = concurrency.as_deref().map(numbers::count).transpose();
        let concurrency =
            concurrency.map_err(|error| bad_request(format!("concurrency: {error}")))?;
        let rate = rate.map(|rate| (!is_off(&rate)).then(|| numbers::rate(&rate)).transpose());
        let rate = rate
            .transpose()
            .map_err(|error| bad_request(format!("rate: {error}")))?;
        let limits = self.engine.limits();
        set_limits(&limits, concurrency, rate, |calls| {
            self.hooks.set_concurrency(&limits, calls)
        })
        .map_err(bad_request)
    }
}

/// Sets the given limits, or neither if one is invalid. A rate of `Some(None)` removes the rate limit. Returns a
/// confirmation message.
pub fn set_limits(
    limits: &Limits,
    concurrency: Option<u32>,
    rate: Option<Option<Rate>>,
    set_concurrency: impl FnOnce(u32) -> Result<u32, LimitError>,
) -> Result<String, LimitError> {
    if let Some(Some(rate)) = rate {
        rate.check("rate").map_err(LimitError::OutOfRange)?;
    }
    let mut done = Vec::new();
    if let Some(requested) = concurrency {
        done.push(format!("concurrency is {}", set_concurrency(requested)?));
    }
    if let Some(rate) = rate {
        limits.set_rate(rate)?;
        done.push(rate.map_or("rate is off".to_owned(), |rate| format!("rate is {rate}")));
    }
    Ok(done.join(", "))
}
