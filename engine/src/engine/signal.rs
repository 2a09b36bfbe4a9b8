//! Graceful shutdown on SIGTERM and Ctrl-C.

use std::future::{Future, pending};
use std::time::Duration;

use futures_util::future::select_all;
use tokio::signal::unix::{SignalKind, signal};

use super::Engine;
use crate::api::errors::stop::{Report, StopReason};
use crate::base::runbook;

/// Returns a future that completes at SIGTERM or SIGINT (Ctrl-C). Needs the default feature `signal`.
///
/// From this call on, neither signal ends the process any more. Every such future completes, so an engine and a server can
/// each have their own.
///
/// # Panics
/// Outside a tokio runtime with its I/O driver enabled, as `#[tokio::main]` has.
#[doc(alias("SIGTERM", "ctrl_c", "graceful_shutdown"))]
pub fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
    let listen = |kind| {
        let failed = |error: &_| tracing::warn!(%error, runbook = runbook::THREADS, "could not install a signal handler");
        signal(kind).inspect_err(failed).ok()
    };
    let listeners = [SignalKind::terminate(), SignalKind::interrupt()].map(listen);
    let received = listeners.map(|listener| {
        Box::pin(async move {
            match listener {
                Some(mut listener) => listener.recv().await,
                None => pending().await,
            }
        })
    });
    async move { drop(select_all(received).await) }
}

impl Engine {
    /// Runs until SIGTERM or Ctrl-C, then [stops](Engine::stop) `within` this time and waits for the end. Needs the default feature
    /// `signal`.
    ///
    /// # Errors
    /// The reason, if the engine ended without being asked to.
    ///
    /// # Panics
    /// As [`shutdown_signal`].
    pub async fn run_until_signal(&self, within: Duration) -> Result<Report, StopReason> {
        self.run_until(shutdown_signal(), within).await
    }
}
