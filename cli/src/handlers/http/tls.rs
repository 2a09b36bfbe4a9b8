//! The TLS options of `http:URL`.

use std::path::PathBuf;

use hyper::Uri;

use crate::http::client::{Connector, TlsFiles, connector, is_https};

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct TlsOptions {
    /// With an https URL: trust the certificates in this PEM file instead of the system's
    ///
    /// It has the server's CA, or the server's own certificate if that is self-signed. It is read for each new connection.
    #[arg(long, value_name = "FILE")]
    handler_ca: Option<PathBuf>,

    /// With an https URL: the PEM file of the client certificate (mutual TLS)
    ///
    /// It is read for each new connection, so a renewed certificate needs no restart.
    #[arg(long, value_name = "FILE")]
    handler_cert: Option<PathBuf>,

    /// The PEM file of that certificate's private key [default: the certificate's file]
    #[arg(long, value_name = "FILE")]
    handler_key: Option<PathBuf>,
}

impl TlsOptions {
    /// Fails if an option is set although the handler has no https URL: its user expects encryption.
    pub(crate) fn check(&self, url: Option<&Uri>) -> Result<(), String> {
        let is_set =
            self.handler_ca.is_some() || self.handler_cert.is_some() || self.handler_key.is_some();
        if is_set && !url.is_some_and(is_https) {
            return Err("--handler-ca, --handler-cert and --handler-key need a --handler with an https:// URL".to_owned());
        }
        Ok(())
    }

    pub(super) fn connector(&self, url: &Uri) -> Result<Connector, String> {
        let files = TlsFiles {
            ca: self.handler_ca.clone(),
            certificate: self.handler_cert.clone(),
            key: self.handler_key.clone(),
        };
        connector(
            url,
            &files,
            ["--handler-ca", "--handler-cert", "--handler-key"],
        )
    }
}
