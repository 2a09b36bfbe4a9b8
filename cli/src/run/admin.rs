//! Routes the HTTP requests of a run: read-only ones go to the engine, and admin requests are handled here.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use keyway::{Answer, Engine, Intervention, InterventionError, RecordId, TopicPartition};
use serde_json::Value;

use super::rejections::RejectionLog;
use super::tuning::RuntimeLimits;
use crate::http::{Request, Token, text};
use crate::output::table::pluralize;
use crate::parse::{self, is_off};
use crate::supervisor::signals::Signal;

const ENDPOINTS_HINT: &str = "the admin endpoints are /give-up/TOPIC/PARTITION/OFFSET, /retry/TOPIC/PARTITION/OFFSET, /retry, /probe, /pause, \
    /resume, /limits and /stop";

/// A confirmation message, or the error response.
type AdminResult = Result<String, Answer>;

/// The parts of a run that admin requests act on.
pub(super) struct Admin {
    pub(super) engine: Arc<Engine>,
    pub(super) token: Option<Token>,
    pub(super) tuning: RuntimeLimits,
    pub(super) signals: SyncSender<Signal>,
    pub(super) rejections: RejectionLog,
}

impl Admin {
    pub(super) fn respond(&self, request: &Request) -> Answer {
        if request.method != "POST" {
            return self.read(request);
        }
        let authorized = match &self.token {
            Some(token) => token.authorize(request),
            None => Err(text(
                403,
                "nothing can be changed here: this member runs without --http-admin TOKENFILE",
            )),
        };
        match authorized.and_then(|()| self.apply_request(request)) {
            Ok(done) => {
                tracing::info!("admin request: {done}");
                text(200, done)
            }
            Err(error) => {
                self.rejections.log(&request.target, &error);
                error
            }
        }
    }

    /// Responds to a read. Error texts can quote records, so only an operator gets them.
    fn read(&self, request: &Request) -> Answer {
        let has_token = || {
            self.token
                .as_ref()
                .is_some_and(|token| token.authorize(request).is_ok())
        };
        if request.is_local() || has_token() {
            self.engine
                .answer_with_errors(&request.method, &request.target)
        } else {
            self.engine.answer(&request.method, &request.target)
        }
    }

    fn apply_request(&self, request: &Request) -> AdminResult {
        let (path, query) = request
            .target
            .split_once('?')
            .unwrap_or((&request.target, ""));
        let path = path.trim_matches('/');
        let parameters = Parameters::of(query, &request.body)?;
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
                // If the queue is full, it already holds signals that stop the run.
                let _ = self.signals.try_send(Signal::Stop);
                Ok("the member is shutting down, as after SIGTERM".to_owned())
            }
            _ => Err(text(404, ENDPOINTS_HINT)),
        }
    }

    fn intervene(
        &self,
        record: &str,
        parameters: Parameters,
        action: fn(&Engine, &RecordId) -> Result<Intervention, InterventionError>,
    ) -> AdminResult {
        parameters.take_only([])?;
        let record = parse::record(record).map_err(|_| bad_request(ENDPOINTS_HINT))?;
        let done = action(&self.engine, &record).map_err(|error| {
            let status = match error {
                InterventionError::NotAssigned => 404,
                InterventionError::NotFailing => 409,
                _ => 503,
            };
            text(status, format!("{record}: {error}"))
        })?;
        Ok(format!("{record}: {done}"))
    }

    fn retry_all(&self, parameters: Parameters) -> AdminResult {
        parameters.take_only([])?;
        let count = self.engine.retry_all().map_err(|error| text(503, error))?;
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
        Ok(format!("{}: {effect}", pluralize(count, "failing record")))
    }

    fn probe(&self, parameters: Parameters) -> AdminResult {
        parameters.take_only([])?;
        match self.engine.probe_now().map_err(|error| text(503, error))? {
            0 => Err(text(409, "no circuit breaker waits for a probe")),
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
            found.ok_or_else(|| text(404, format!("this member has no partition {name:?}: /status lists its partitions; write them like orders-4")))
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
        let concurrency = concurrency.as_deref().map(parse::count).transpose();
        let concurrency =
            concurrency.map_err(|error| bad_request(format!("concurrency: {error}")))?;
        let rate = rate.map(|rate| (!is_off(&rate)).then(|| parse::rate(&rate)).transpose());
        let rate = rate
            .transpose()
            .map_err(|error| bad_request(format!("rate: {error}")))?;
        self.tuning.set(concurrency, rate).map_err(bad_request)
    }
}

fn bad_request(error: impl Display) -> Answer {
    text(400, error)
}

/// The parameters of a request: from its query, and from a body that is a form or a JSON object.
struct Parameters(BTreeMap<String, String>);

impl Parameters {
    fn of(query: &str, body: &[u8]) -> Result<Self, Answer> {
        let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect();
        let body = body.trim_ascii();
        if body.starts_with(b"{") {
            let object: BTreeMap<String, Value> =
                serde_json::from_slice(body).map_err(bad_request)?;
            pairs.extend(object.into_iter().map(|(name, value)| match value {
                Value::String(text) => (name, text),
                value => (name, value.to_string()),
            }));
        } else {
            pairs.extend(form_urlencoded::parse(body).into_owned());
        }
        let count = pairs.len();
        match BTreeMap::from_iter(pairs) {
            parameters if parameters.len() == count => Ok(Self(parameters)),
            _ => Err(bad_request(
                "a parameter is given twice; put commas between partitions",
            )),
        }
    }

    /// Returns the named parameters and rejects any others: a misspelt `partition` would pause all partitions.
    fn take_only<const N: usize>(
        mut self,
        names: [&str; N],
    ) -> Result<[Option<String>; N], Answer> {
        let values = names.map(|name| self.0.remove(name));
        match self.0.keys().next() {
            Some(name) => Err(bad_request(format!(
                "unknown parameter {name:?}: this path takes {names:?}"
            ))),
            None => Ok(values),
        }
    }
}
