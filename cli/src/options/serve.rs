//! `--http`: the status page, probes and metrics of a run.

use std::path::PathBuf;

use super::guard::Switch;
use crate::http::{self, Listener, Token};
use crate::options::sources::Source;
use crate::output::error::CliError;
use crate::parse::is_off;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct Serve {
    /// Serve the status page, /status, /metrics, /live and /ready. A bare port listens on loopback only; with
    /// '*:9464' anyone who can reach the port can read. The handler's errors are shown only on loopback, or with the token of --http-admin
    #[arg(long, value_name = "[IP:]PORT|off", default_value = "off", value_parser = address)]
    http: Switch<http::ListenAddress>,

    /// Accept POST /give-up/TOPIC/PARTITION/OFFSET, /retry/.., /retry, /probe, /pause, /resume, /limits and /stop from clients that
    /// send the token in this file as "Authorization: Bearer TOKEN". Without it nothing can be changed over HTTP
    #[arg(long, value_name = "TOKENFILE")]
    http_admin: Option<PathBuf>,

    /// Allowed Host name for --http, besides IP addresses, localhost and the machine's host name. Checked for admin
    /// requests, and for all requests on a loopback address. Repeat the option or use commas for several
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = http::host_name)]
    http_host: Vec<String>,
}

fn address(text: &str) -> Result<Switch<http::ListenAddress>, String> {
    if is_off(text) {
        Ok(Switch::Off)
    } else {
        http::address(text).map(Switch::On)
    }
}

impl Serve {
    pub(crate) fn has_admin_api(&self) -> bool {
        self.http_admin.is_some()
    }

    /// Reads the admin token, if --http-admin is set.
    pub(crate) fn token(&self) -> Result<Option<Token>, CliError> {
        if self.http_admin.is_some() && self.http == Switch::Off {
            return Err(CliError::BadInput(
                "--http-admin needs --http, such as --http 9464".to_owned(),
            ));
        }
        self.http_admin.as_deref().map(http::read_token).transpose()
    }

    /// Binds the port. `source` is where the address was configured.
    pub(crate) fn bind(&self, source: &Source) -> Result<Option<Listener>, CliError> {
        let Switch::On(address) = self.http else {
            return Ok(None);
        };
        match (Listener::bind(address, &self.http_host), source) {
            // The port is only the image's default, which two containers in one network share, so a conflict is not
            // fatal.
            (Err(error), Source::DefaultVariable(_)) if self.http_admin.is_none() => {
                tracing::warn!(
                    runbook = crate::output::log::SETTINGS,
                    "running without a status page: {}",
                    error.message()
                );
                Ok(None)
            }
            (bound, _) => bound.map(Some),
        }
    }
}
