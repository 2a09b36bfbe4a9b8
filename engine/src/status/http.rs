//! HTTP responses for probes, metrics, the status and the status page. The application provides the server.

mod json;
mod page;
mod redaction;
mod response;
pub(crate) mod runbook;
#[cfg(feature = "serde")]
mod serialize;

pub(crate) use self::redaction::ErrorTexts;
use crate::kafka::TopicPartition;
use crate::status::health::{Health, NotReady};
use crate::status::snapshot::{SharedStatus, Status};

/// An HTTP response; see [`Engine::answer`](crate::Engine::answer). It converts into an [`http::Response`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "Response")]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The value of the header `Content-Type`.
    pub content_type: &'static str,
    /// The body.
    pub body: String,
}

impl Answer {
    /// Returns the status page: a single document that fetches the relative URL `status`.
    pub fn page() -> Self {
        Self::ok("text/html; charset=utf-8", page::PAGE.to_owned())
    }

    /// Returns the runbook, which the status page links to as the relative URL `runbook`.
    pub(crate) fn runbook() -> Self {
        Self::ok("text/html; charset=utf-8", runbook::html())
    }

    /// Returns a JSON response.
    pub fn json(body: String) -> Self {
        Self::ok("application/json", body)
    }

    /// Returns a response with Prometheus text; see [`Text`](crate::metrics::Text).
    pub fn metrics(body: String) -> Self {
        Self::ok("text/plain; version=0.0.4; charset=utf-8", body)
    }

    /// Returns a plain-text response. A trailing newline is added if it is missing.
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

impl SharedStatus {
    pub(crate) fn answer(
        &self,
        method: &str,
        target: &str,
        has_ended: bool,
        errors: ErrorTexts,
    ) -> Answer {
        if !["GET", "HEAD"]
            .iter()
            .any(|known| known.eq_ignore_ascii_case(method))
        {
            return Answer::text(405, "only GET and HEAD are allowed");
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let status = self.status();
        let health = self.health(&status, has_ended);
        match path.trim_matches('/') {
            "" => Answer::page(),
            "runbook" => Answer::runbook(),
            "live" | "ready" if has_ended => not_ready_response(&health),
            "live" | "ready" if !health.alive => match health.restart {
                Some(reason) => Answer::text(503, reason.to_string()),
                None => Answer::text(
                    503,
                    format!(
                        "the engine's thread has been stalled for {:.1?}",
                        health.last_turn
                    ),
                ),
            },
            "live" => Answer::text(200, "live"),
            "ready" => {
                let is_strict =
                    !matches!(query_parameter(query, "strict"), None | Some("false" | "0"));
                if is_ready(&health, status.was_ready && !is_strict) {
                    Answer::text(200, "ready")
                } else {
                    not_ready_response(&health)
                }
            }
            "metrics" => Answer::metrics(self.metrics.text()),
            "status" => match query_parameter(query, "partition")
                .map(|name| find_assigned_partition(&status, name))
                .transpose()
            {
                Ok(detailed) => {
                    let status = match errors {
                        ErrorTexts::Shown => status,
                        ErrorTexts::Hidden => redaction::redacted(&status).into(),
                    };
                    Answer::json(json::status(&status, &health, detailed.as_ref()).to_string())
                }
                Err(rejection) => rejection,
            },
            _ => Answer::text(
                404,
                "no such path: there are /, /status, /metrics, /ready, /live and /runbook",
            ),
        }
    }
}

/// Returns the value of a URL query parameter. A parameter without `=` has an empty value.
fn query_parameter<'q>(query: &'q str, name: &str) -> Option<&'q str> {
    let mut pairs = query
        .split('&')
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.find_map(|(key, value)| (key == name).then_some(value))
}

/// Parses a partition name such as `orders-4`. Returns an error response if it is malformed or not assigned to this
/// member.
fn find_assigned_partition(status: &Status, name: &str) -> Result<TopicPartition, Answer> {
    // Only the separator can be percent-encoded: topic names need no escaping in a URL.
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
    if status
        .partitions
        .iter()
        .any(|part| part.partition == partition)
    {
        Ok(partition)
    } else {
        Err(Answer::text(
            404,
            "that partition is not assigned to this member: /status lists those that are",
        ))
    }
}

/// Returns the result of the readiness probe. A lenient probe ignores conditions that hit all members at once, since
/// they would block the rollout that fixes them.
fn is_ready(health: &Health, is_lenient: bool) -> bool {
    let mut reasons = health.not_ready.iter();
    let are_brokers_down = reasons
        .clone()
        .any(|why| matches!(why, NotReady::BrokersDown { .. }));
    let affects_all = |why: &NotReady| match why {
        NotReady::CircuitOpen { .. } | NotReady::BrokersDown { .. } => true,
        // These are consequences of a broker outage, and appear within a minute of it.
        NotReady::Unassigned
        | NotReady::Restoring { .. }
        | NotReady::Preparing { .. }
        | NotReady::CommitOverdue { .. } => are_brokers_down,
        _ => false,
    };
    health.alive && reasons.all(|why| is_lenient && affects_all(why))
}

fn not_ready_response(health: &Health) -> Answer {
    let line = |why: &NotReady| format!("{}: {why} (runbook: {})\n", why.name(), why.runbook());
    Answer::text(503, health.not_ready.iter().map(line).collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lenient_probe_ignores_a_broker_outage() {
        let down = || NotReady::BrokersDown {
            lasting: Duration::ZERO,
        };
        let expired = NotReady::LeaseExpired {
            lasting: Duration::ZERO,
            error: None,
        };
        for (not_ready, is_ignored) in [
            (vec![down()], true),
            (vec![NotReady::Unassigned, down()], true),
            (vec![NotReady::Unassigned], false),
            (vec![down(), NotReady::Stopping], false),
            // An isolated member can't tell its own network partition from a broker outage.
            (vec![down(), expired], false),
        ] {
            let health = Health {
                not_ready,
                ..Health::default()
            };
            assert_eq!(is_ready(&health, true), is_ignored, "{health:?}");
            assert!(!is_ready(&health, false));
        }
    }
}
