//! Waiting for a job with an open client.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};

use crate::kafka::AdminClient;

/// How often an idle client is polled. Only a poll delivers its request for a new token.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the next job; `None` after `timeout`, or if the member has ended.
pub(super) fn next_job<J>(
    client: &AdminClient,
    jobs: &Receiver<J>,
    timeout: Duration,
) -> Option<J> {
    let deadline = Instant::now() + timeout;
    loop {
        client.poll_events();
        match jobs.recv_deadline(deadline.min(Instant::now() + POLL_INTERVAL)) {
            Err(RecvTimeoutError::Timeout) if Instant::now() < deadline => {}
            received => return received.ok(),
        }
    }
}
