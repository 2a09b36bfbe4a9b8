//! The membership lease: its duration, and what renews it under each group protocol. The core enforces it.
//!
//! | protocol | librdkafka | the lease is renewed by |
//! |---|---|---|
//! | consumer | has no session timer, so a disconnected member never notices its eviction | only proof of membership: an assignment, or a commit that the coordinator has accepted |
//! | classic | reports an expired session, but up to a second late | also the member's own loop, while it runs and its commits get responses |
//!
//! Under the classic protocol, the lease therefore only covers librdkafka's delay of up to a second. That delay matters
//! for a process that was suspended, and for a member whose successor is already waiting in a rebalance.

use std::time::Duration;

use keyway_core::Timestamp;

use crate::base::runbook;
use crate::cluster::Cluster;
use crate::config::resolved::{MIN_LEASE, Settings};
use crate::kafka::configured_duration;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

/// The default lease duration under the consumer protocol, which does not reveal the session timeout. Brokers default
/// to 45 s, and the last heartbeat may be 5 s older than the last commit.
const DEFAULT_LEASE: Duration = Duration::from_secs(30);

/// librdkafka's defaults of `session.timeout.ms` and `heartbeat.interval.ms`.
const DEFAULT_SESSION: Duration = Duration::from_secs(45);
const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(3);

/// The max interval between two commits of a partition. It is far below the min `offsets.retention.minutes`.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The number of renewal attempts per lease duration. With three, a lease survives two failed renewals.
const RENEWALS_PER_LEASE: u32 = 3;

/// The interval between self-renewals by the member loop. Each one invalidates a cache line that all workers read.
const SELF_RENEWAL_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for librdkafka to report an expired session after the process was suspended: twice the period of
/// its session timer.
const SESSION_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The length of the lease, and the interval of the keep-alive commits that renew it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTimes {
    /// `None` if the user has turned the lease off.
    pub(crate) length: Option<Duration>,
    pub(crate) keep_alive_interval: Duration,
    is_classic: bool,
}

impl LeaseTimes {
    /// Returns `None` for a cluster without sessions, unless a lease is configured.
    pub(crate) fn of<C: Cluster>(settings: &Settings) -> Option<Self> {
        let is_classic = C::HAS_SESSIONS && !settings.has_consumer_protocol();
        let length = match settings.lease {
            Some(length) => length,
            None if is_classic => guaranteed_session(settings),
            None if C::HAS_SESSIONS => DEFAULT_LEASE,
            None => return None,
        };
        let length = (!length.is_zero()).then_some(length);
        let renewal = length.map_or(Duration::MAX, |length| length / RENEWALS_PER_LEASE);
        Some(Self {
            length,
            keep_alive_interval: renewal.min(KEEP_ALIVE_INTERVAL),
            is_classic,
        })
    }
}

/// The state that the member keeps for renewing the lease.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// True if the coordinator assigns partitions by topic id, and so revokes those of a recreated topic.
    assigns_by_topic_id: bool,
    /// The state for renewing the lease from the member loop. `Some` only under the classic group protocol.
    self_renewal: Option<SelfRenewal>,
    /// True if the expiry was logged.
    is_expiry_logged: bool,
}

#[derive(Debug, Default)]
struct SelfRenewal {
    /// The max time by which the last contact with the coordinator may precede a request.
    keep_alive_interval: Duration,
    /// When the oldest commit that still awaits a response from the coordinator was sent.
    awaiting_response_since: Option<Timestamp>,
    renewed_at: Timestamp,
    /// Since when the member loop has been running without a stall.
    running_since: Timestamp,
}

impl Lease {
    pub(super) fn new<C: Cluster>(settings: &Settings) -> Self {
        let Some(times) = LeaseTimes::of::<C>(settings) else {
            return Self::default();
        };
        Self {
            assigns_by_topic_id: !times.is_classic,
            self_renewal: times.is_classic.then(|| SelfRenewal {
                keep_alive_interval: times.keep_alive_interval,
                ..SelfRenewal::default()
            }),
            is_expiry_logged: false,
        }
    }

    pub(super) fn assigns_by_topic_id(&self) -> bool {
        self.assigns_by_topic_id
    }

    /// Renews a classic member's lease, and reports an expiry and its end. Call it after the core's tick.
    pub(super) fn maintain(&mut self, core: &mut EngineCore, cx: &mut Context, now: Timestamp) {
        let is_expired = cx.shared.is_membership_expired();
        let renewal = self.self_renewal.as_mut();
        if let Some(presumed_contact_at) =
            renewal.and_then(|renewal| renewal.presumed_contact_at(is_expired, now))
        {
            core.renew_lease(presumed_contact_at, now);
        }
        let is_expired = core.lease_expired_at().is_some();
        if std::mem::replace(&mut self.is_expiry_logged, is_expired) == is_expired {
            return;
        }
        if is_expired {
            let error = cx.owned.any_commit_error();
            tracing::warn!(
                error = error.as_ref().map(tracing::field::display),
                runbook = runbook::LEASE_EXPIRED,
                "the membership lease has expired: no record starts until the group coordinator confirms this member"
            );
            let text = "the membership lease has expired";
            cx.record_event("lease_expired", text.to_owned());
        } else if !cx.shared.is_membership_expired() {
            tracing::info!("the membership lease is renewed: records start again");
            let text = "the membership lease is renewed";
            cx.record_event("lease_renewed", text.to_owned());
        }
    }

    /// Records a commit that is retried until the coordinator responds.
    pub(super) fn request_sent(&mut self, now: Timestamp) {
        if let Some(renewal) = &mut self.self_renewal {
            renewal.awaiting_response_since.get_or_insert(now);
        }
    }

    /// Records that the coordinator was reachable at `sent_at`, although a commit still awaits its response.
    pub(super) fn resent(&mut self, sent_at: Timestamp) {
        self.response_received();
        self.request_sent(sent_at);
    }

    /// Records a response of the coordinator, even an error: the connection that carries the heartbeats works.
    pub(super) fn response_received(&mut self) {
        if let Some(renewal) = &mut self.self_renewal {
            renewal.awaiting_response_since = None;
        }
    }
}

/// Returns the session timeout. The consumer protocol does not reveal it, but whoever changes it sets the lease to two thirds of it.
pub(super) fn session_timeout(settings: &Settings) -> Duration {
    let configured = if settings.has_consumer_protocol() {
        let lease = settings.lease.filter(|lease| !lease.is_zero());
        lease.map(|lease| lease * 3 / 2)
    } else {
        configured_duration(&settings.client.client, "session.timeout.ms")
    };
    configured.unwrap_or(DEFAULT_SESSION)
}

/// Returns how long a classic session is guaranteed to last after any contact with the coordinator.
fn guaranteed_session(settings: &Settings) -> Duration {
    let client = &settings.client.client;
    let session = session_timeout(settings);
    let heartbeat =
        configured_duration(client, "heartbeat.interval.ms").unwrap_or(DEFAULT_HEARTBEAT);
    (session - heartbeat.min(session / 2)).max(MIN_LEASE)
}

impl SelfRenewal {
    /// Returns the time of the latest presumed contact with the coordinator, if a renewal is due.
    fn presumed_contact_at(&mut self, is_expired: bool, now: Timestamp) -> Option<Timestamp> {
        let gap = now.since(self.renewed_at);
        if gap < SELF_RENEWAL_INTERVAL {
            return None;
        }
        self.renewed_at = now;
        if gap >= self.keep_alive_interval {
            self.running_since = now;
        }
        let may_be_lost = is_expired && now.since(self.running_since) < SESSION_CHECK_TIMEOUT;
        let request = self.awaiting_response_since.unwrap_or(now);
        (!may_be_lost).then(|| request.before(self.keep_alive_interval))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Timestamp {
        Timestamp::from_nanos(millis * 1_000_000)
    }

    fn running_at(millis: u64) -> SelfRenewal {
        SelfRenewal {
            keep_alive_interval: KEEP_ALIVE_INTERVAL,
            renewed_at: at(millis),
            ..SelfRenewal::default()
        }
    }

    #[test]
    fn pending_commit_stops_self_renewal() {
        let mut renewal = running_at(60_000);
        assert_eq!(
            renewal.presumed_contact_at(false, at(60_100)),
            Some(at(50_100))
        );
        renewal.awaiting_response_since = Some(at(61_000));
        assert_eq!(
            renewal.presumed_contact_at(false, at(65_000)),
            Some(at(51_000))
        );
    }

    #[test]
    fn suspended_member_waits_for_session_check() {
        let mut renewal = running_at(60_000);
        assert_eq!(renewal.presumed_contact_at(true, at(120_000)), None);
        assert_eq!(renewal.presumed_contact_at(true, at(121_900)), None);
        assert_eq!(
            renewal.presumed_contact_at(true, at(122_000)),
            Some(at(112_000))
        );
    }
}
