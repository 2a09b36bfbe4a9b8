//! The faults of the model's server that don't depend on its load: random errors, restarts and crashes.

use std::ops::Range;
use std::time::Duration;

use keyway_core::Timestamp;

use super::server::Response;

/// What is between the consumers and the server, and so how they see that it is down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Proxy {
    #[default]
    None,
    RespondsWith502,
    RespondsWith503,
    /// The server itself is up, but what it depends on is not.
    RespondsWith500,
    DropsPackets,
}

impl Proxy {
    pub(super) const ALL: [Self; 3] = [Self::None, Self::RespondsWith502, Self::RespondsWith503];

    /// Returns the response to a call that was in flight when the server went down.
    pub(super) fn when_cut_off(self) -> Response {
        match self {
            Self::None => Response::Reset,
            Self::RespondsWith502 => Response::BadGateway,
            Self::RespondsWith503 => Response::Bare503,
            Self::RespondsWith500 => Response::Error,
            Self::DropsPackets => Response::TimedOut,
        }
    }

    fn while_down(self) -> Response {
        match self {
            Self::None => Response::Refused,
            _ => self.when_cut_off(),
        }
    }
}

/// A time in which this share of the server's replicas is down. They take their calls with them.
#[derive(Clone, Debug)]
pub(super) struct Downtime {
    pub(super) during: Range<Timestamp>,
    pub(super) share: f64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    /// This share of all calls gets this response.
    pub(super) noise: Option<(f64, Response)>,
    pub(super) downtimes: Vec<Downtime>,
    pub(super) proxy: Proxy,
    /// The first call from this time on gets a 429.
    pub(super) rejects_once_at: Option<Timestamp>,
    /// True if the calls in flight finish during a downtime.
    pub(super) is_graceful: bool,
    /// True if the duration of every fourth call is unknown, as in a report that also has a failure.
    pub(super) has_untimed_calls: bool,
    /// Calls that end this soon after a crash still succeed: their responses were on the way.
    pub(super) report_skew: Duration,
}

impl Faults {
    /// Returns the response to a call that does not reach the server. `luck` is random, from 0 to 1.
    pub(super) fn at_start(&mut self, luck: [f64; 2], now: Timestamp) -> Option<Response> {
        let is_hit = |down: &Downtime| down.during.contains(&now) && luck[0] <= down.share;
        match self.noise {
            _ if self.downtimes.iter().any(is_hit) => Some(self.proxy.while_down()),
            _ if self.rejects_once_at.take_if(|at| *at <= now).is_some() => {
                Some(Response::Rejected)
            }
            Some((share, response)) if luck[1] <= share => Some(response),
            _ => None,
        }
    }

    /// Returns the time after which a call that would take `took` is cut off.
    pub(super) fn cut_off(&self, luck: f64, took: Duration, now: Timestamp) -> Option<Duration> {
        let call = now..now.after(took);
        let cuts = |down: &&Downtime| call.contains(&down.during.start) && luck <= down.share;
        let first = self
            .downtimes
            .iter()
            .find(cuts)
            .filter(|_| !self.is_graceful)?;
        Some(first.during.start.since(now))
    }
}
