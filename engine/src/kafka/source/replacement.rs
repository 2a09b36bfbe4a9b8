//! Replaces a consumer that has lost its group's ACL.
//!
//! Under the consumer protocol, librdkafka (2.16.0) takes that for a fatal error. A classic member just retries, so this one gets a
//! new client, which joins after a backoff. The group keeps the old member until its session expires, and rejects a static
//! member's new client meanwhile. That is retried too.

use std::time::{Duration, Instant};

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::{Source, SourceEvent};
use crate::kafka::ClientError;
use crate::kafka::advice::{NO_ONLINE_UPGRADE, is_fatal_heartbeat};
use crate::kafka::native::Failure;

/// The backoff before the first new client joins, which doubles until one has an assignment, and its max.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// How long a static member waits for its old session to expire. Only the broker knows the session, which is at most 60 s by default.
const MAX_SESSION_WAIT: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct Replacements {
    has_joined: bool,
    /// When the ACL was last found missing, unless the member has joined since.
    denied_at: Option<Instant>,
    backoff: Duration,
}

impl Replacements {
    /// Returns true from the start, and from a lost ACL, until [`Self::record_join`].
    pub(super) fn awaits_join(&self) -> bool {
        !self.has_joined || self.denied_at.is_some()
    }

    pub(super) fn record_join(&mut self) {
        (self.has_joined, self.denied_at) = (true, None);
        self.backoff = Duration::ZERO;
    }

    /// Returns the event for an error of the client.
    pub(super) fn classify(&mut self, mut error: ClientError, now: Instant) -> SourceEvent {
        let ClientError::Fatal { text, .. } = &mut error else {
            return SourceEvent::Error(error);
        };
        let denied = Rd::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED;
        if is_fatal_heartbeat(text, denied) {
            self.denied_at = Some(now);
            return SourceEvent::ConsumerFailed(ClientError::of(Failure::of_code(denied as i32)));
        }
        let in_use = Rd::RD_KAFKA_RESP_ERR_UNRELEASED_INSTANCE_ID;
        let may_be_own = self.denied_at.is_some_and(|at| now < at + MAX_SESSION_WAIT);
        if may_be_own && is_fatal_heartbeat(text, in_use) {
            return SourceEvent::ConsumerFailed(ClientError::of(Failure {
                code: in_use as i32,
                text: "waiting for this static member's previous session to expire".to_owned(),
            }));
        }
        if !self.has_joined && is_fatal_heartbeat(text, Rd::RD_KAFKA_RESP_ERR_GROUP_ID_NOT_FOUND) {
            *text = format!("{text}: {NO_ONLINE_UPGRADE}");
        }
        SourceEvent::Error(error)
    }

    fn next_backoff(&mut self) -> Duration {
        self.backoff = (2 * self.backoff).clamp(BACKOFF.0, BACKOFF.1);
        self.backoff
    }
}

impl Source {
    /// Responds to [`SourceEvent::ConsumerFailed`]. The group clients and wakers of this source then use the new client.
    ///
    /// # Errors
    /// As [`Source::open`].
    pub(crate) fn replace_client(&mut self) -> Result<(), ClientError> {
        let (new, ..) = Self::open(&self.config)?;
        let mut old = std::mem::replace(self, new);
        std::mem::swap(&mut self.group, &mut old.group);
        std::mem::swap(&mut self.subscription, &mut old.subscription);
        std::mem::swap(&mut self.replacements, &mut old.replacements);
        std::mem::swap(&mut self.fetched, &mut old.fetched);
        self.is_eager = old.is_eager;
        self.group.switch_to(&self.shared);
        let backoff = self.replacements.next_backoff();
        self.subscription.suspend_until(Instant::now() + backoff);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(replacements: &mut Replacements, cause: Rd, now: Instant) -> SourceEvent {
        let cause = Failure::of_code(cause as i32).text;
        let error = ClientError::of(Failure {
            code: Rd::RD_KAFKA_RESP_ERR__FATAL as i32,
            text: format!("ConsumerGroupHeartbeat fatal error: {cause}"),
        });
        replacements.classify(error, now)
    }

    #[test]
    fn instance_id_is_awaited_only_after_a_lost_acl() {
        let (replacements, now) = (&mut Replacements::default(), Instant::now());
        let mut is_replaced = |cause, at| {
            matches!(
                event(replacements, cause, at),
                SourceEvent::ConsumerFailed(_)
            )
        };
        let in_use = Rd::RD_KAFKA_RESP_ERR_UNRELEASED_INSTANCE_ID;
        assert!(!is_replaced(in_use, now));
        assert!(is_replaced(
            Rd::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
            now
        ));
        assert!(is_replaced(in_use, now + Duration::from_secs(60)));
        assert!(!is_replaced(
            Rd::RD_KAFKA_RESP_ERR_GROUP_MAX_SIZE_REACHED,
            now
        ));
        assert!(!is_replaced(in_use, now + MAX_SESSION_WAIT));
    }

    #[test]
    fn only_a_new_member_is_told_of_the_upgrade() {
        let has_advice = |replacements: &mut Replacements| {
            let cause = Rd::RD_KAFKA_RESP_ERR_GROUP_ID_NOT_FOUND;
            format!("{:?}", event(replacements, cause, Instant::now()))
                .contains("cooperative-sticky")
        };
        let replacements = &mut Replacements::default();
        assert!(has_advice(replacements));
        replacements.record_join();
        assert!(!has_advice(replacements));
    }
}
