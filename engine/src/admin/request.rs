//! Admin requests, each retried until it gets a response, times out or is rejected for good.
//!
//! After an authentication or group authorization error, librdkafka keeps retrying and reports the error separately
//! from the response. So a helper thread sends the request while the caller polls for such errors.

use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::RecvTimeoutError;

use super::{Group, GroupError};
use crate::kafka::{AdminClient, ClientError, Diagnosis, InternalTopic, client_thread};

/// What a request is about. A client without ACLs for the group can still query the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Cluster,
    Group,
}

pub(super) const CLUSTER: Scope = Scope::Cluster;
pub(super) const GROUP: Scope = Scope::Group;

/// The backoff before a request is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// How often the client is polled for errors while a request is in flight.
const ERROR_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a response may still arrive after an auth error. Another broker may accept this client, or the group's ACLs
/// may have been granted since.
const AUTH_ERROR_GRACE: Duration = Duration::from_secs(3);

/// The max timeout of each request that looks for the cause of a missing coordinator.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(2);

impl Group {
    /// Sends a request, retrying until it gets a response or times out. A coordinator that is moving or loading rejects
    /// it immediately, and librdkafka does not retry.
    pub(super) fn query<T: Send + 'static>(
        &self,
        scope: Scope,
        about: &'static str,
        request: impl Fn(&AdminClient, Duration) -> Result<T, ClientError> + Send + 'static,
    ) -> Result<T, GroupError> {
        let (reply, response) = crossbeam_channel::bounded(1);
        let (admin, timeout) = (self.admin.clone(), self.timeout);
        let started = Instant::now();
        let run = move || {
            // After a permanent auth error the caller has returned, and the response is dropped.
            let _ = reply.send(retry(timeout, |remaining| request(&admin, remaining)));
        };
        let builder = thread::Builder::new().name("keyway-ask".to_owned());
        if builder.spawn(client_thread(run)).is_err() {
            return Err(self.error_for(about, ClientError::timed_out()));
        }
        loop {
            match response.recv_timeout(ERROR_POLL_INTERVAL) {
                Ok(Ok(response)) => {
                    if self.admin.auth_error(scope == GROUP).is_some() {
                        self.admin.clear_auth_error();
                    }
                    return Ok(response);
                }
                Ok(Err(error)) => return Err(self.request_error(scope, about, error)),
                Err(RecvTimeoutError::Timeout) => self.admin.poll_events(),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(self.error_for(about, ClientError::Closed));
                }
            }
            if let Some((error, since)) = self.admin.auth_error(scope == GROUP) {
                let is_new = since.elapsed() < AUTH_ERROR_GRACE;
                let is_final = if error.is_group_denied() {
                    is_new || started.elapsed() >= AUTH_ERROR_GRACE
                } else {
                    !is_new && started.elapsed() >= AUTH_ERROR_GRACE
                };
                if is_final {
                    return Err(GroupError::Refused { about, error });
                }
            }
        }
    }

    fn request_error(&self, scope: Scope, about: &'static str, error: ClientError) -> GroupError {
        match self.admin.auth_error(scope == GROUP) {
            Some((auth_error, _)) if error.is_transient() => GroupError::Refused {
                about,
                error: auth_error,
            },
            // The brokers respond, so their addresses are not at fault.
            _ if error.is_coordinator_missing() => {
                let timeout = self.timeout.min(DIAGNOSIS_TIMEOUT);
                match self.admin.diagnose(InternalTopic::Offsets, timeout) {
                    Ok(Some(Diagnosis::Certain(cause) | Diagnosis::Possible(cause))) => {
                        self.error_for(about, cause)
                    }
                    Ok(None) | Err(_) => self.error_for(about, error),
                }
            }
            _ => self.error_for(about, error),
        }
    }

    pub(super) fn error_for(&self, about: &'static str, error: ClientError) -> GroupError {
        if !error.is_transient() {
            return GroupError::Refused { about, error };
        }
        GroupError::NoAnswer {
            about,
            within: self.timeout,
            // The last connection error, if any, is more useful than the timeout itself.
            detail: self.admin.last_error().unwrap_or_else(|| error.to_string()),
        }
    }
}

/// Retries a request after transient errors until the timeout.
fn retry<T>(
    timeout: Duration,
    request: impl Fn(Duration) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let deadline = Instant::now() + timeout;
    let mut remaining = timeout;
    let mut missing_coordinator: Option<ClientError> = None;
    loop {
        let error = match request(remaining) {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        // An attempt with so little time may not get the response of the one before.
        let earlier = missing_coordinator
            .take()
            .filter(|_| remaining <= 2 * RETRY_BACKOFF);
        remaining = deadline.saturating_duration_since(Instant::now());
        if !error.is_transient() {
            return Err(error);
        }
        if remaining <= RETRY_BACKOFF {
            return Err(earlier.unwrap_or(error));
        }
        missing_coordinator = error.is_coordinator_missing().then_some(error);
        thread::sleep(RETRY_BACKOFF);
        remaining -= RETRY_BACKOFF;
    }
}
