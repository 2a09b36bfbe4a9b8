//! `--http`: the status page, probes and metrics of a run.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::guard::{Switch, is_off};
use crate::config::Source;
use crate::http::{self, Listener, Token};
use crate::refusal::Refusal;

// No doc comment: clap would take it for the command's.
#[derive(Debug, clap::Args)]
pub(super) struct Serve {
    /// Serve the status page, /status, /metrics, /live and /ready. A port alone is for this machine only; 0.0.0.0:9464
    /// lets everybody read who can reach the port
    #[arg(long, value_name = "[IP:]PORT|off", default_value = "off", value_parser = address)]
    http: Switch<SocketAddr>,

    /// Accept POST /give-up/TOPIC/PARTITION/OFFSET, /retry/.., /pause, /resume, /limits and /stop from clients that
    /// send the token in this file as "Authorization: Bearer TOKEN". Without it nothing can be changed over HTTP
    #[arg(long, value_name = "TOKENFILE")]
    http_admin: Option<PathBuf>,

    /// Name under which clients reach --http, besides IP addresses, localhost and the host name. Needed for changes,
    /// and for reading from a loopback address. Repeat the option or use commas for several
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = http::host_name)]
    http_host: Vec<String>,
}

fn address(text: &str) -> Result<Switch<SocketAddr>, String> {
    match is_off(text) {
        true => Ok(Switch::Off),
        false => http::address(text).map(Switch::On),
    }
}

impl Serve {
    /// Reads the token, if changes are allowed.
    pub(super) fn token(&self) -> Result<Option<Token>, Refusal> {
        if self.http_admin.is_some() && self.http == Switch::Off {
            return Err(Refusal::BadInput(
                "--http-admin needs --http, such as --http 9464".to_owned(),
            ));
        }
        self.http_admin.as_deref().map(Token::read).transpose()
    }

    /// Opens the port. `source` is where its address comes from.
    pub(super) fn bind(&self, source: &Source) -> Result<Option<Listener>, Refusal> {
        let Switch::On(address) = self.http else {
            return Ok(None);
        };
        match (Listener::bind(address, &self.http_host), source) {
            // Two containers in one network have the same default, and nobody has asked for a page.
            (Err(refusal), Source::DefaultVariable(_)) if self.http_admin.is_none() => {
                tracing::warn!(
                    runbook = crate::log::SETTINGS,
                    "running without a status page: {}",
                    refusal.fault()
                );
                Ok(None)
            }
            (bound, _) => bound.map(Some),
        }
    }
}
