//! Where tokens come from.

use std::fmt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;

use super::oidc::Endpoint;
use super::secret_variables;
use crate::parse::text_file;

/// The max size of a token with the JSON around it. Brokers accept 512 KiB by default.
pub(super) const MAX_TOKEN_BYTES: usize = 512 << 10;

/// The timeout for one token. It is below the engine's 30 s, so that the error names the source.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) enum Source {
    Oidc(Endpoint),
    File(PathBuf),
    Command(String),
}

/// Omits the path and the command, which may be or contain a secret.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Oidc(_) => "the token endpoint",
            Self::File(_) => "the token file",
            Self::Command(_) => "--oauth-token-command",
        })
    }
}

impl Source {
    /// Returns the text of a token, or of a token response.
    pub(super) async fn fetch(&self) -> Result<String, String> {
        let fetch = async {
            match self {
                Self::Oidc(endpoint) => endpoint.request().await,
                Self::File(path) => text_file::bytes(path),
                Self::Command(command) => run(command).await,
            }
        };
        match tokio::time::timeout(TIMEOUT, fetch).await {
            Ok(bytes) => text_file::decode(&bytes?),
            Err(_) => Err(format!("no token within {TIMEOUT:?}")),
        }
    }
}

/// Returns a command's stdout. Its stderr is discarded, since tools and `set -x` print credentials there.
async fn run(command: &str) -> Result<Vec<u8>, String> {
    let mut child = secret_variables::shell(command)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("sh can't be started: {error}"))?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        let read = stdout
            .take(MAX_TOKEN_BYTES as u64 + 1)
            .read_to_end(&mut output)
            .await;
        read.map_err(|error| error.to_string())?;
    }
    if output.len() > MAX_TOKEN_BYTES {
        return Err(format!("it printed more than {MAX_TOKEN_BYTES} bytes"));
    }
    match child.wait().await.map_err(|error| error.to_string())? {
        status if status.success() => Ok(output),
        status => Err(format!(
            "it failed with {status}. Run it in a shell to see its error"
        )),
    }
}
