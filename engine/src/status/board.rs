//! The place where a member's thread leaves its status for all others.

use std::sync::{Arc, Mutex, PoisonError};

use super::{About, Status};
use crate::clock::Clock;
use crate::health::{ALIVE_WITHIN, Health, NotReady, Pulse};
use crate::metrics::Registry;
use crate::settings::Settings;

#[derive(Debug)]
pub(crate) struct Board {
    pub(crate) about: Arc<About>,
    pub(crate) pulse: Pulse,
    pub(crate) metrics: Arc<Registry>,
    status: Mutex<Arc<Status>>,
}

impl Board {
    /// Returns an empty board, with the metrics of this thread's engine.
    pub(crate) fn new(settings: &Settings, clock: Clock) -> Self {
        let board = Self {
            about: Arc::new(About::new(settings)),
            pulse: Pulse::new(clock),
            metrics: Registry::current(),
            status: Mutex::default(),
        };
        board.post(Status::default());
        board
    }

    pub(crate) fn post(&self, mut status: Status) {
        status.about = Arc::clone(&self.about);
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(status);
    }

    pub(crate) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the health of a snapshot, with what has become of the member's thread since.
    pub(crate) fn health(&self, status: &Status, has_ended: bool) -> Health {
        let health = status.health.clone();
        if has_ended {
            return Health {
                alive: false,
                not_ready: vec![NotReady::Ended],
                ..health
            };
        }
        let last_turn = self.pulse.last();
        Health {
            alive: last_turn <= ALIVE_WITHIN,
            last_turn,
            ..health
        }
    }
}
