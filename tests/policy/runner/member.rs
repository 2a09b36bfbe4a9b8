//! The member of a scenario, whose handler calls the model of the service.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use keyway::{
    Builder, Circuit, CommitMode, DeadLetters, Exhausted, Failure, KeySelector, Keyway, Outcome,
    Output, Record, Retry, Tenants,
};
use tokio::time::Instant;

use crate::scenario::{Batches, Breaker, Error, Member};
use crate::service::Service;

pub(crate) const TOPIC: &str = "orders";
pub(crate) const TENANT_HEADER: &str = "tenant";

const BATCH_SIZE: usize = 10;

/// The handler's connection to the service.
pub(crate) struct Client {
    member: Member,
    service: Mutex<Service>,
    /// The first record starts at once, so this is the start of the run.
    first_call_at: OnceLock<Instant>,
}

impl Client {
    pub(crate) fn new(member: Member, service: Service) -> Arc<Self> {
        Arc::new(Self {
            member,
            service: Mutex::new(service),
            first_call_at: OnceLock::new(),
        })
    }

    pub(crate) fn service(&self) -> MutexGuard<'_, Service> {
        self.service.lock().expect("no panic under the lock")
    }

    fn now(&self) -> f64 {
        let start = self.first_call_at.get_or_init(Instant::now);
        start.elapsed().as_secs_f64()
    }

    async fn call(&self, records: &[Record]) -> Result<Vec<Outcome>, Failure> {
        let part = |record: &Record| (record_number(record.value()), record.attempt());
        let parts = Vec::from_iter(records.iter().map(part));
        let mut call = self.service().begin(&parts, self.now());
        tokio::time::sleep(call.duration).await;
        if self.member.obeys_cancellation && records.iter().any(Record::cancelled) {
            call.error = Some(Error::Cancelled);
        }
        self.service().end(&call, self.now());
        match call.error {
            Some(error) => Err(failure(error)),
            None => Ok(records.iter().map(|it| self.outcome(it)).collect()),
        }
    }

    fn outcome(&self, record: &Record) -> Outcome {
        if !self.member.has_transactions {
            return Outcome::Done;
        }
        let value = record.value().unwrap_or_default().to_vec();
        Output::to("results").key_of(record).value(value).into()
    }

    pub(crate) fn builder(self: &Arc<Self>) -> Builder {
        let (builder, client) = (settings(&self.member), Arc::clone(self));
        let Some(batches) = self.member.batches else {
            return builder.async_handler(move |record: Record| {
                let client = Arc::clone(&client);
                async move { Ok::<_, Failure>(client.call(&[record]).await?.remove(0)) }
            });
        };
        builder
            .batch_max(BATCH_SIZE)
            .batch_same_lane(batches == Batches::SameLane)
            .async_batch_handler(move |records: Vec<Record>| {
                let client = Arc::clone(&client);
                async move { client.call(&records).await }
            })
    }
}

/// Each record's value, and so that of its output and its dead letter, is its number.
pub(crate) fn record_number(value: Option<&[u8]>) -> usize {
    let bytes = value.and_then(|bytes| bytes.try_into().ok());
    usize::from_be_bytes(bytes.expect("a record's number"))
}

fn failure(error: Error) -> Failure {
    const TEXT: &str = "the call failed";
    match error {
        Error::Plain | Error::Cancelled => Failure::from(TEXT),
        Error::BadGateway => Failure::http_status(502, None, TEXT),
        Error::Bare503 => Failure::http_status(503, None, TEXT),
        Error::ConnectionLost => Failure::connection_lost(TEXT),
        Error::Refused => Failure::connect_failed(TEXT),
        Error::GiveUp => Failure::give_up(TEXT),
        Error::DeadLetter => Failure::dead_letter(TEXT),
        Error::Unavailable => Failure::unavailable(TEXT),
        Error::Overloaded => Failure::overloaded(TEXT),
    }
}

fn settings(member: &Member) -> Builder {
    let timeout = Duration::from_secs_f64(member.timeout);
    let backoff = Duration::from_secs_f64(member.backoff);
    let retry = if member.is_backoff_fixed {
        Retry::every(backoff)
    } else {
        Retry::exponential(backoff)
    };
    let retry = match member.attempts {
        Some(attempts) => retry.attempts(attempts, Exhausted::DeadLetter),
        None => retry.then(Exhausted::DeadLetter),
    };
    let mut dead_letters = DeadLetters::headers("dead");
    if member.limits_dead_letters {
        dead_letters = dead_letters
            .at_most(100, Duration::from_secs(60))
            .at_most_in_a_row(20);
    }
    let mut builder = Keyway::connect("127.0.0.1:1")
        .group("billing")
        .topics([TOPIC])
        .concurrency(member.concurrency)
        .timeout(timeout)
        // The same in each release, so that a comparison shows only the failure policy.
        .revoke_wait(Duration::from_secs(10))
        .retry(retry)
        .dead_letters(dead_letters);
    if let Some(breaker) = member.breaker {
        let window = Duration::from_secs(10) + timeout * 20_u32.div_ceil(member.concurrency);
        builder = builder.circuit(match breaker {
            Breaker::Library => Circuit::default(),
            Breaker::Command => Circuit::default().window(window),
        });
    }
    if member.has_tenants {
        builder = builder.tenants(Tenants::by(KeySelector::Header(TENANT_HEADER.into())));
    }
    if member.has_transactions {
        builder = builder.commit_mode(CommitMode::Transactional(Duration::from_millis(500)));
    }
    if member.remembers_failures {
        builder = builder.remember_failures();
    }
    if member.is_strict {
        // As a setting from a file, so that this also compiles with a release that lacks it.
        let strict = serde_json::from_str(r#"{"retry": {"strict": true}}"#);
        builder = builder.settings(&strict.expect("this version has strict retries"));
    }
    builder
}
