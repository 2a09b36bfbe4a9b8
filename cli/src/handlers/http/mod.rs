//! `http:URL`: posts each record. The response status determines the record's outcome.
//!
//! ```text
//!   record --> POST, value as body, all else as headers --> status --> done     once the body has ended
//!                                                                      retry    after Retry-After or as --retry says
//!                                                                      overloaded: fewer calls, and no attempt is used
//!                                                                      reject   a retry would fail too
//! ```
//!
//! It uses hyper directly: reqwest would add a layer, and ureq needs a thread per call. Certificates come from the system's store,
//! which has private authorities and does not go stale like a bundled list.

mod body;
mod headers;
mod passed;
mod pool;
mod reserved;
mod retry_after;
mod statuses;
mod template;
mod tls;
mod unanswered;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hyper::body::Incoming;
use hyper::header::LOCATION;
use hyper::http::response::Parts;
use hyper::{HeaderMap, Response, StatusCode, Uri};
use keyway::{BatchOutcome, Failure, FailureAction, Outcome, Record};
use tokio::time::Instant;

pub(super) use self::passed::HeaderPattern;
use self::passed::PassedHeaders;
use self::pool::{Pool, PostError, Resend};
pub(crate) use self::statuses::Statuses;
use self::template::ExtraHeaders;
pub(super) use self::template::HeaderTemplate;
pub(crate) use self::tls::TlsOptions;
use self::unanswered::Unanswered;
use super::batch::Batch;
use super::request::Requests;
use super::{Concurrency, External, OnSuccess, Settings, is_retryable_failure, tombstones};
pub(super) use crate::http::client::{MISSING_SCHEME, url};

/// Max bytes quoted from an error response. Quoting is opt-in, since a server may echo the record that it rejects.
const MAX_QUOTED_BYTES: usize = 200;

/// Posts records to a server.
#[derive(Debug)]
pub(super) struct HttpHandler {
    pool: Pool,
    concurrency: Arc<Concurrency>,
    unanswered: Unanswered,
    timeout: Duration,
    on_success: OnSuccess,
    requests: Requests,
    extra_headers: ExtraHeaders,
    passed_headers: PassedHeaders,
    statuses: Statuses,
    max_quoted_bytes: usize,
}

impl HttpHandler {
    pub(super) fn new(url: Uri, settings: &Settings<'_>) -> Result<Self, String> {
        settings.statuses.check()?;
        let connector = settings.tls.connector(&url)?;
        let handler = Self {
            pool: Pool::new(
                url,
                connector,
                settings.handler_timeout,
                Arc::clone(settings.concurrency),
            )?,
            concurrency: Arc::clone(settings.concurrency),
            unanswered: Unanswered::default(),
            timeout: settings.handler_timeout,
            on_success: OnSuccess::new(settings),
            requests: Requests::new(settings),
            extra_headers: ExtraHeaders::new(&settings.requests.header)?,
            passed_headers: PassedHeaders::new(
                &settings.requests.pass_headers,
                &settings.requests.header,
            )?,
            statuses: settings
                .statuses
                .clone()
                .for_batches(settings.batch.is_some()),
            max_quoted_bytes: if settings.quote_responses {
                MAX_QUOTED_BYTES
            } else {
                0
            },
        };
        if settings.batch.is_none() {
            handler.requests.require_content_type()?;
        }
        Ok(handler)
    }

    /// Makes one attempt for these records. Returns its outcome unless it has succeeded.
    async fn post(
        &self,
        records: &[Record],
        mut headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<(), Outcome> {
        self.extra_headers.add_to(&mut headers);
        let deadline = Instant::now() + self.timeout;
        let _call = self.concurrency.enter();
        let was_unanswered = self.unanswered.take(records);
        let resend = if was_unanswered {
            Resend::Never
        } else {
            Resend::Once
        };
        let posted = self.pool.post(headers, body.into(), deadline, resend).await;
        let (unavailable, error) = match posted {
            Ok((response, connection)) => {
                // These come from a proxy whose upstream did not respond.
                if matches!(
                    response.status(),
                    StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT
                ) {
                    self.unanswered.add(records);
                }
                let result = self.classify(records, response, deadline).await;
                let has_failed = result.as_ref().is_err_and(is_retryable_failure);
                self.pool.release(connection, has_failed).await;
                if let Some(limit) = self.concurrency.lowered() {
                    let other_calls = self.concurrency.calls() - 1;
                    self.pool.shrink_to(limit.saturating_sub(other_calls));
                }
                return result.map_err(|outcome| tombstones::explain(records, outcome));
            }
            Err(PostError::Exhausted(cause, error)) => (
                Some(self.concurrency.exhausted(cause, &error)),
                error.into(),
            ),
            Err(PostError::NotConnected(error)) => {
                (self.concurrency.exhausted_if_evident(&error), error)
            }
            Err(PostError::Failed(error)) => (None, error),
        };
        if was_unanswered || unavailable.is_none() {
            self.unanswered.add(records);
        }
        Err(match unavailable {
            Some(reason) => Outcome::Failed(Failure::unavailable(reason.context("http"))),
            None => Outcome::Failed(error.context("http").into()),
        })
    }

    async fn classify(
        &self,
        records: &[Record],
        response: Response<Incoming>,
        deadline: Instant,
    ) -> Result<(), Outcome> {
        let (head, body) = response.into_parts();
        let status = self.statuses.equivalent(head.status);
        if self.statuses.needs_complete_body(head.status) {
            let read = body::read_to_end(&head, body, deadline, self.timeout).await;
            return read.map_err(|error| {
                self.unanswered.add(records);
                Outcome::Failed(error.context("http").into())
            });
        }
        let quoted = body::drain(body, deadline, self.max_quoted_bytes).await;
        if status.is_success() {
            return Ok(());
        }
        let delay = retry_after::delay(&head.headers, SystemTime::now());
        let error = format!("http: {}{}{quoted}", head.status, advice(&head));
        Err(Failure::http_status(status.as_u16(), delay, error).into())
    }

    async fn request_of(&self, record: &Record) -> Result<(HeaderMap, Vec<u8>), Outcome> {
        let decoded = self.requests.decode(record).await?;
        // If the record's headers can't be converted, a retry would fail in the same way.
        let give_up = |error| Outcome::Failed(Failure::give_up(format!("http: {error}")));
        let mut headers = headers::of(record, &decoded, &self.requests).map_err(give_up)?;
        self.passed_headers
            .add_to(&mut headers, record)
            .map_err(give_up)?;
        let body = match decoded.value {
            Some(value) => value.json.into_bytes(),
            None => record.value().unwrap_or_default().to_vec(),
        };
        Ok((headers, body))
    }

    async fn post_record(&self, record: &Record) -> Result<(), Outcome> {
        self.requests.suggest_registry(record);
        let (headers, body, _reserved) = self.requests.prepare(|| self.request_of(record)).await?;
        self.post(std::slice::from_ref(record), headers, body).await
    }
}

impl External for HttpHandler {
    async fn handle(&self, record: &Record) -> Outcome {
        match self.post_record(record).await {
            Ok(()) => self.on_success.of(record),
            Err(outcome) => outcome,
        }
    }

    async fn handle_batch(&self, records: &[Record]) -> BatchOutcome {
        let build = || Batch::of(records, &self.requests);
        let (batch, body, _reserved) = match self.requests.prepare(build).await {
            Ok(prepared) => prepared,
            Err(outcome) => return outcome,
        };
        let outcome = match self.post(records, headers::of_batch(), body).await {
            Ok(()) => BatchOutcome::Each(
                batch
                    .records
                    .iter()
                    .map(|record| self.on_success.of(record))
                    .collect(),
            ),
            // A server that names a delay expects the same request again, so the batch is not split.
            Err(Outcome::Failed(failure))
                if matches!(failure.action(), FailureAction::Retry(Some(_))) =>
            {
                BatchOutcome::All(failure.into())
            }
            Err(outcome) => outcome.into(),
        };
        batch.finish(outcome)
    }
}

/// Returns what to do about a status, if that is known.
fn advice(head: &Parts) -> String {
    let location = head.headers.get(LOCATION).and_then(|url| url.to_str().ok());
    match (head.status, location) {
        (StatusCode::MULTI_STATUS, _) => {
            " (if it means that every record is done, set --done-status 207)".to_owned()
        }
        (StatusCode::UNSUPPORTED_MEDIA_TYPE, _) => " (see --content-type)".to_owned(),
        (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, _) => " (see --forward-headers)".to_owned(),
        (status, Some(location)) if status.is_redirection() => {
            // A query, a fragment or a user may hold secrets.
            let url = location.split(['?', '#', ';']).next().unwrap_or_default();
            let url = url.rsplit('@').next().unwrap_or_default();
            let url = url.get(..MAX_QUOTED_BYTES).unwrap_or(url);
            format!(" to {url:?} (redirects are not followed: see --handler)")
        }
        _ => String::new(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn url_needs_scheme_and_host_without_password() {
        for text in [
            "http://h",
            "https://h:8443/a?b=c",
            "http://[::1]:80/",
            "http://[::1]/",
            "http://h:/",
        ] {
            assert!(url(text).is_ok(), "{text}");
        }
        for text in [
            "",
            "h",
            "/a",
            "h:80",
            "ftp://h/",
            "http://",
            "http:///a",
            "http://u:p@h/",
            "http://h /",
            "http://h:80800/",
            "http://h:8o80",
            "http://h:-1/",
            "https://[::1]:65536/",
        ] {
            assert!(url(text).is_err(), "{text}");
        }
    }
}
