//! Answers the requests of a run: the engine those that read, this file those that change something.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use keyway::{Answer, Engine, Intervention, InterventionError, RecordId, TopicPartition};
use serde_json::Value;

use super::guard::is_off;
use super::signals::Signal;
use super::tuning::Tuning;
use crate::http::{Request, Token, text};
use crate::units::{self, RecordName};

const PATHS: &str = "the changes are /give-up/TOPIC/PARTITION/OFFSET, /retry/TOPIC/PARTITION/OFFSET, /pause, /resume, \
    /limits and /stop";

/// A sentence about what was done, or the refusal.
type Done = Result<String, Answer>;

/// The parts of a run that requests reach.
pub(super) struct Admin {
    pub(super) engine: Arc<Engine>,
    pub(super) token: Option<Token>,
    pub(super) tuning: Tuning,
    pub(super) signals: SyncSender<Signal>,
}

impl Admin {
    pub(super) fn answer(&self, request: &Request) -> Answer {
        if request.method != "POST" {
            return self.engine.answer(&request.method, &request.target);
        }
        let Some(token) = &self.token else {
            return text(
                403,
                "nothing can be changed here: this member runs without --http-admin TOKENFILE",
            );
        };
        match token.admit(request).and_then(|()| self.change(request)) {
            Ok(done) => {
                tracing::info!("asked over HTTP: {done}");
                text(200, done)
            }
            Err(refusal) => refusal,
        }
    }

    fn change(&self, request: &Request) -> Done {
        let (path, query) = request
            .target
            .split_once('?')
            .unwrap_or((&request.target, ""));
        let path = path.trim_matches('/');
        let given = Parameters::of(query, &request.body)?;
        match path.split_once('/').unwrap_or((path, "")) {
            ("give-up", record) => self.intervene(record, given, Engine::give_up),
            ("retry", record) => self.intervene(record, given, Engine::retry_now),
            ("pause", "") => self.pause(given),
            ("resume", "") => self.resume(given),
            ("limits", "") => self.limit(given),
            ("stop", "") => {
                given.only([])?;
                // A full queue holds signals that end the run too.
                let _ = self.signals.try_send(Signal::Stop);
                Ok("the member stops, as after SIGTERM".to_owned())
            }
            _ => Err(text(404, PATHS)),
        }
    }

    fn intervene(
        &self,
        record: &str,
        given: Parameters,
        how: fn(&Engine, &RecordId) -> Result<Intervention, InterventionError>,
    ) -> Done {
        given.only([])?;
        let RecordName {
            topic,
            partition,
            offset,
        } = units::record(record).map_err(|_| bad(PATHS))?;
        let record = RecordId {
            topic,
            partition,
            offset,
        };
        let done = how(&self.engine, &record).map_err(|error| {
            let status = match error {
                InterventionError::NotAssigned => 404,
                InterventionError::NotFailing => 409,
                _ => 503,
            };
            text(status, format!("{record}: {error}"))
        })?;
        Ok(format!("{record}: {done}"))
    }

    fn pause(&self, given: Parameters) -> Done {
        let Some(partitions) = self.partitions(given)? else {
            self.engine.pause_all();
            return Ok("all partitions of this member are paused".to_owned());
        };
        self.engine.pause(&partitions);
        Ok(format!("paused: {partitions:?}"))
    }

    fn resume(&self, given: Parameters) -> Done {
        let Some(partitions) = self.partitions(given)? else {
            self.engine.resume_all();
            return Ok("all partitions of this member are resumed".to_owned());
        };
        self.engine.resume(&partitions);
        Ok(format!("resumed: {partitions:?}"))
    }

    /// Returns the partitions that a request names, or `None` for all. One of another member is refused: it would go on.
    fn partitions(&self, given: Parameters) -> Result<Option<Vec<TopicPartition>>, Answer> {
        let [names] = given.only(["partition"])?;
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
            found.ok_or_else(|| text(404, format!("this member has no partition {name:?}: /status lists its own; write orders-4")))
        };
        names
            .map(|names| names.split(',').map(find).collect())
            .transpose()
    }

    fn limit(&self, given: Parameters) -> Done {
        let [calls, rate] = given.only(["concurrency", "rate"])?;
        if calls.is_none() && rate.is_none() {
            return Err(bad(
                "name a limit: /limits?concurrency=8, /limits?rate=50/s or /limits?rate=off",
            ));
        }
        let calls = calls.as_deref().map(units::count).transpose();
        let calls = calls.map_err(|fault| bad(format!("concurrency: {fault}")))?;
        let rate = rate.map(|rate| (!is_off(&rate)).then(|| units::rate(&rate)).transpose());
        let rate = rate
            .transpose()
            .map_err(|fault| bad(format!("rate: {fault}")))?;
        self.tuning.set(calls, rate).map_err(bad)
    }
}

fn bad(fault: impl Display) -> Answer {
    text(400, fault)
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
            let object: BTreeMap<String, Value> = serde_json::from_slice(body).map_err(bad)?;
            pairs.extend(object.into_iter().map(|(name, value)| match value {
                Value::String(text) => (name, text),
                value => (name, value.to_string()),
            }));
        } else {
            pairs.extend(form_urlencoded::parse(body).into_owned());
        }
        let count = pairs.len();
        match BTreeMap::from_iter(pairs) {
            given if given.len() == count => Ok(Self(given)),
            _ => Err(bad(
                "a parameter is given twice; put commas between partitions",
            )),
        }
    }

    /// Returns these parameters and refuses others: with a misspelt `partition`, all would be paused.
    fn only<const N: usize>(mut self, names: [&str; N]) -> Result<[Option<String>; N], Answer> {
        let values = names.map(|name| self.0.remove(name));
        match self.0.keys().next() {
            Some(name) => Err(bad(format!(
                "unknown parameter {name:?}: this path takes {names:?}"
            ))),
            None => Ok(values),
        }
    }
}
