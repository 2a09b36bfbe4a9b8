//! Answers to HTTP requests for probes, metrics, the status and the page. The server is the application's.

mod json;
mod page;
#[cfg(feature = "serde")]
mod serialize;

use crate::health::{Health, NotReady};
use crate::kafka::TopicPartition;
use crate::status::{Board, Status};

/// The answer to an HTTP request; see [`Engine::answer`](crate::Engine::answer).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The value of the header `Content-Type`.
    pub content_type: &'static str,
    /// The body.
    pub body: String,
}

impl Answer {
    /// Returns the status page: one file, which asks for `status` beside its own address.
    pub fn page() -> Self {
        Self::ok("text/html; charset=utf-8", page::PAGE.to_owned())
    }

    /// Returns an answer with this JSON.
    pub fn json(body: String) -> Self {
        Self::ok("application/json", body)
    }

    /// Returns an answer with this Prometheus text; see [`Text`](crate::metrics::Text).
    pub fn metrics(body: String) -> Self {
        Self::ok("text/plain; version=0.0.4; charset=utf-8", body)
    }

    /// Returns an answer with plain text. A line break is added if it does not end with one.
    pub fn text(status: u16, text: impl Into<String>) -> Self {
        let mut body = text.into();
        if !body.ends_with('\n') {
            body.push('\n');
        }
        Self {
            status,
            ..Self::ok("text/plain; charset=utf-8", body)
        }
    }

    fn ok(content_type: &'static str, body: String) -> Self {
        Self {
            status: 200,
            content_type,
            body,
        }
    }
}

impl Board {
    pub(crate) fn answer(&self, method: &str, target: &str, has_ended: bool) -> Answer {
        if !["GET", "HEAD"]
            .iter()
            .any(|known| known.eq_ignore_ascii_case(method))
        {
            return Answer::text(405, "only GET and HEAD are answered");
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let status = self.status();
        let health = self.health(&status, has_ended);
        match path.trim_matches('/') {
            "" => Answer::page(),
            "live" | "ready" if has_ended => not_ready(&health),
            "live" | "ready" if !health.alive => Answer::text(
                503,
                format!(
                    "the engine's thread has not turned for {:.1?}",
                    health.last_turn
                ),
            ),
            "live" => Answer::text(200, "live"),
            "ready" => {
                let is_strict = !matches!(parameter(query, "strict"), None | Some("false" | "0"));
                match is_ready(&health, status.was_ready && !is_strict) {
                    true => Answer::text(200, "ready"),
                    false => not_ready(&health),
                }
            }
            "metrics" => Answer::metrics(self.metrics.text()),
            "status" => match parameter(query, "partition")
                .map(|name| find(&status, name))
                .transpose()
            {
                Ok(detailed) => {
                    Answer::json(json::status(&status, &health, detailed.as_ref()).to_string())
                }
                Err(refusal) => refusal,
            },
            _ => Answer::text(
                404,
                "no such path: there are /, /status, /metrics, /ready and /live",
            ),
        }
    }
}

/// Returns the value of a query's parameter, which is empty for one without `=`.
fn parameter<'q>(query: &'q str, name: &str) -> Option<&'q str> {
    let mut pairs = query
        .split('&')
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.find_map(|(its, value)| (its == name).then_some(value))
}

/// Returns the assigned partition of this name.
fn find(status: &Status, name: &str) -> Result<TopicPartition, Answer> {
    // No character of a topic's name needs an escape in a URL.
    let separators = ["%2F", "%2f", "%3A", "%3a", "/", ":", "-"];
    let parts = separators
        .iter()
        .find_map(|separator| name.rsplit_once(separator));
    let partition =
        parts.and_then(|(topic, number)| Some(TopicPartition::new(topic, number.parse().ok()?)));
    let partition = partition.ok_or_else(|| {
        Answer::text(
            400,
            "name a partition by its topic and number: ?partition=orders-4",
        )
    })?;
    match status
        .partitions
        .iter()
        .any(|part| part.partition == partition)
    {
        true => Ok(partition),
        false => Err(Answer::text(
            404,
            "that partition is not assigned to this member: /status lists those that are",
        )),
    }
}

/// Returns true if a probe finds the member ready. A lenient one overlooks what hits all members at once, since the
/// rollout that mends it could not finish otherwise.
fn is_ready(health: &Health, is_lenient: bool) -> bool {
    let mut reasons = health.not_ready.iter();
    let is_cut_off = reasons
        .clone()
        .any(|why| matches!(why, NotReady::BrokersDown { .. }));
    let hits_all = |why: &NotReady| match why {
        NotReady::CircuitOpen { .. } | NotReady::BrokersDown { .. } => true,
        // These follow within a minute without brokers.
        NotReady::Unassigned
        | NotReady::Restoring { .. }
        | NotReady::Preparing { .. }
        | NotReady::CommitOverdue { .. } => is_cut_off,
        _ => false,
    };
    health.alive && reasons.all(|why| is_lenient && hits_all(why))
}

fn not_ready(health: &Health) -> Answer {
    let line = |why: &NotReady| format!("{}: {why} (runbook: {})\n", why.name(), why.runbook());
    Answer::text(503, health.not_ready.iter().map(line).collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_outage_of_the_brokers_is_overlooked_with_what_follows_from_it() {
        let down = || NotReady::BrokersDown {
            lasting: Duration::ZERO,
        };
        for (not_ready, is_overlooked) in [
            (vec![down()], true),
            (vec![NotReady::Unassigned, down()], true),
            (vec![NotReady::Unassigned], false),
            (vec![down(), NotReady::Stopping], false),
        ] {
            let health = Health {
                not_ready,
                ..Health::default()
            };
            assert_eq!(is_ready(&health, true), is_overlooked, "{health:?}");
            assert!(!is_ready(&health, false));
        }
    }
}
