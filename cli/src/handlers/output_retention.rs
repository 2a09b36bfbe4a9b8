//! Keeps the retention of `--output` from deleting a copy before anyone reads it.
//!
//! A copy has its original's timestamp, which is what retention goes by. The current time instead would reverse a key's
//! event-time order. So the run stops before it writes such a copy, but only if the source keeps its records clearly longer:
//! with equal retentions, the copy lasts as long as the original.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use keyway::__private::{Retention, auto_create_topic, max_emission_age, max_output_age};
use keyway::group::{Group, GroupError, OpenTransactions};
use keyway::{Failure, Record};

use crate::login::Connection;

/// Younger records are not checked, so a run without a backlog needs no admin client.
const MIN_AGE: Duration = Duration::from_secs(60);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long handlers wait for a missing topic. Their calls are repeated after that.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a topic's settings are used. It may be created or changed meanwhile.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The same if a refresh has failed, for which handlers have waited.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// One read of a topic's settings. The first handler that needs it sends the request, and the others wait for it.
#[derive(Default)]
struct Lookup {
    /// Stays in use if the request fails.
    previous: Option<Limits>,
    /// The limits or the error, and when that expires.
    result: OnceLock<(Result<Limits, String>, Instant)>,
}

impl Lookup {
    fn current(&self) -> Option<Limits> {
        let (limits, expiry) = self.result.get()?;
        limits
            .as_ref()
            .ok()
            .copied()
            .filter(|_| Instant::now() < *expiry)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Source,
    Output,
}

/// Checks the records that are copied to the output topic.
pub(crate) struct OutputRetention {
    connection: Connection,
    is_transactional: bool,
    admin: OnceLock<Group>,
    /// The client that may auto-create a topic.
    creator: OnceLock<Group>,
    topics: RwLock<HashMap<String, Arc<Lookup>>>,
}

impl fmt::Debug for OutputRetention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OutputRetention").finish_non_exhaustive()
    }
}

/// What a topic's settings mean for old records.
#[derive(Clone, Copy)]
struct Limits {
    retention: Retention,
    /// The max age of a copy in this topic, if it has one.
    max_copy_age: Option<Duration>,
}

impl Limits {
    fn of(configs: &HashMap<String, String>, is_transactional: bool) -> Self {
        let max_age = if is_transactional {
            max_emission_age(configs)
        } else {
            max_output_age(configs)
        };
        Self {
            retention: Retention::of(configs),
            max_copy_age: max_age.map(|millis| Duration::from_millis(millis.unsigned_abs())),
        }
    }

    /// Returns true if this source keeps its records clearly longer than `output` does.
    fn outlasts(self, output: Self) -> bool {
        self.retention.time.is_none()
            || (self.retention.is_known && self.retention.max_copy_age() > output.retention.time)
    }
}

impl OutputRetention {
    /// Contacts no cluster yet.
    pub(crate) fn new(connection: Connection, is_transactional: bool) -> Self {
        Self {
            connection,
            is_transactional,
            admin: OnceLock::new(),
            creator: OnceLock::new(),
            topics: RwLock::default(),
        }
    }

    /// Fails if `output` would delete the record's copy too soon, or the brokers have not said yet, as for a missing topic. One
    /// whose settings this client may not read passes.
    pub(super) fn check(&self, record: &Record, output: &str) -> Result<(), Failure> {
        let Some(age) = age_of(record).filter(|age| *age > MIN_AGE) else {
            return Ok(());
        };
        let (topic, limits) = (record.topic(), self.limits(output, Role::Output)?);
        if limits.max_copy_age.is_none_or(|max| age <= max) {
            return Ok(());
        }
        let source = self.limits(topic, Role::Source)?;
        if !source.outlasts(limits) {
            return Ok(());
        }
        let retention = match source.retention.time {
            Some(_) => format!("the retention.ms of `{topic}`, or retention.ms=-1"),
            None => "retention.ms=-1".to_owned(),
        };
        Err(Failure::stop(format!(
            "the retention of `{output}` can delete this record's copy before it is read, because its timestamp is old: give \
             `{output}` {retention}, or message.timestamp.type=LogAppendTime, and run again. The copy was not sent"
        )))
    }

    fn limits(&self, topic: &str, role: Role) -> Result<Limits, Failure> {
        let topics = self.topics.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(limits) = topics.get(topic).and_then(|lookup| lookup.current()) {
            return Ok(limits);
        }
        drop(topics);
        let lookup = self.renewed_lookup(topic);
        let read = || match (self.read(topic, role), lookup.previous) {
            (Ok(limits), _) => (Ok(limits), Instant::now() + REFRESH_INTERVAL),
            (Err(_), Some(limits)) => (Ok(limits), Instant::now() + RETRY_INTERVAL),
            (Err(error), None) => (Err(error), Instant::now()),
        };
        // The other calls of an async handler go on meanwhile.
        let (limits, _) = tokio::task::block_in_place(|| lookup.result.get_or_init(read));
        limits.clone().map_err(|error| {
            Failure::unavailable(format!(
                "--output can't check the retention of `{topic}`: {error}"
            ))
        })
    }

    /// Returns the topic's lookup, or a new one if that has expired.
    fn renewed_lookup(&self, topic: &str) -> Arc<Lookup> {
        let mut topics = self.topics.write().unwrap_or_else(PoisonError::into_inner);
        let lookup = topics.entry(topic.to_owned()).or_default();
        if let Some((limits, _)) = lookup.result.get()
            && lookup.current().is_none()
        {
            *lookup = Arc::new(Lookup {
                previous: limits.as_ref().ok().copied(),
                result: OnceLock::new(),
            });
        }
        Arc::clone(lookup)
    }

    fn read(&self, topic: &str, role: Role) -> Result<Limits, String> {
        let text = |error: GroupError| error.to_string();
        let admin = opened(&self.admin, || self.connection.clone()).map_err(text)?;
        if role == Role::Output && !self.exists_or_is_created(admin, topic).map_err(text)? {
            return Err(
                "it does not exist, or this user has no ACL for it. Create it, and grant Write"
                    .to_owned(),
            );
        }
        let configs = match admin.topic_settings(topic) {
            Err(GroupError::Refused { .. }) => HashMap::new(),
            configs => configs.map_err(text)?,
        };
        Ok(Limits::of(&configs, self.is_transactional))
    }

    /// The producer would let the broker create the topic, but gets no record before the check.
    fn exists_or_is_created(&self, admin: &Group, topic: &str) -> Result<bool, GroupError> {
        const AUTO_CREATE: &str = "allow.auto.create.topics";
        let exists = || admin.partitions_of(topic).map(|all| !all.is_empty());
        if exists()? {
            return Ok(true);
        }
        let creator = opened(&self.creator, || {
            let mut connection = self.connection.clone();
            if connection.client.get(AUTO_CREATE).is_none() {
                connection.client.set(AUTO_CREATE, "true");
            }
            connection
        })?;
        auto_create_topic(creator, topic)?;
        let deadline = Instant::now() + CREATION_TIMEOUT;
        while Instant::now() < deadline {
            thread::sleep(CREATION_TIMEOUT / 20);
            if exists()? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the client in `slot`, which the first call opens.
fn opened(
    slot: &OnceLock<Group>,
    connection: impl FnOnce() -> Connection,
) -> Result<&Group, GroupError> {
    if let Some(admin) = slot.get() {
        return Ok(admin);
    }
    let admin = connection().open(REQUEST_TIMEOUT, OpenTransactions::LookPast)?;
    Ok(slot.get_or_init(|| admin))
}

/// Returns `None` for a record without a timestamp, or from the future.
fn age_of(record: &Record) -> Option<Duration> {
    let millis = Timestamp::now()
        .as_millisecond()
        .checked_sub(record.timestamp()?)?;
    millis.try_into().ok().map(Duration::from_millis)
}
