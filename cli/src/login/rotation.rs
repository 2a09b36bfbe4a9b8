//! Follows PLAIN and SCRAM credentials that are given as `{ file = "PATH" }`, so that a rotation needs no restart.
//!
//! The files are polled, since a mounted secret changes through a symbolic link, and nothing signals that.
//! librdkafka can't replace TLS credentials, so their files are only watched by the liveness probe.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io, thread};

use keyway::__private::{rotate_credentials, translate_jaas, watch_tls_file};
use keyway::ClientConfig;

use crate::parse::text_file;
use crate::properties::trimmed;

const USERNAME: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";

/// The properties that can hold credentials. The user is among them, since some secret stores rotate it too.
const PROPERTIES: [&str; 3] = [USERNAME, PASSWORD, "sasl.jaas.config"];

/// The prefix of the properties with certificates, keys and their passwords.
const TLS_PREFIX: &str = "ssl.";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The file of a property that holds credentials.
#[derive(Clone)]
pub(crate) struct CredentialFile {
    property: String,
    path: PathBuf,
    /// The value at startup.
    initial: String,
}

/// Omits the value.
impl fmt::Debug for CredentialFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialFile")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl CredentialFile {
    /// Returns `None` for other properties, and for a pipe, which can be read only once.
    pub(crate) fn new(property: &str, path: PathBuf, initial: String) -> Option<Self> {
        let is_credential = PROPERTIES.contains(&property) || property.starts_with(TLS_PREFIX);
        (is_credential && path.is_file()).then(|| Self {
            property: property.to_owned(),
            path,
            initial,
        })
    }

    fn is_tls(&self) -> bool {
        self.property.starts_with(TLS_PREFIX)
    }

    /// A tool's `-X` and `--config` override the service's file.
    fn is_used_by(&self, client: &ClientConfig) -> bool {
        client.get(&self.property) == Some(&self.initial)
    }

    fn read(&self) -> Result<String, String> {
        let path = self.path.display();
        let text = text_file::text(&self.path).map_err(|error| format!("{path} {error}"))?;
        match trimmed(&self.property, &text) {
            "" => Err(format!("{path} is empty")),
            value => Ok(value.to_owned()),
        }
    }
}

/// Reports the files of the client's TLS properties to the liveness probe.
pub(super) fn watch_tls_files(client: &ClientConfig, files: &[CredentialFile]) {
    for file in files {
        if file.is_tls() && file.is_used_by(client) {
            watch_tls_file(&file.path);
        }
    }
}

/// A user and a password.
type Credentials = (String, String);

fn credentials_of(mut client: ClientConfig) -> Option<Credentials> {
    translate_jaas(&mut client);
    let get = |property| client.get(property).map(str::to_owned);
    get(USERNAME).zip(get(PASSWORD))
}

/// The credentials in use, and where to read newer ones.
pub(super) struct Rotation {
    client: ClientConfig,
    files: Vec<CredentialFile>,
    current: Credentials,
}

impl Rotation {
    /// Returns `None` unless the client has credentials that come from these files.
    pub(super) fn of(client: &ClientConfig, files: &[CredentialFile]) -> Option<Self> {
        let mut files = files.to_vec();
        files.retain(|file| !file.is_tls() && file.is_used_by(client));
        let current = credentials_of(client.clone())?;
        (!files.is_empty()).then(|| Self {
            client: client.clone(),
            files,
            current,
        })
    }

    /// Polls the files until the process exits. A command has one login, so only the first call has an effect.
    pub(super) fn start(self) -> io::Result<()> {
        static IS_STARTED: AtomicBool = AtomicBool::new(false);
        if IS_STARTED.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let thread = thread::Builder::new().name("keyway-login".to_owned());
        thread.spawn(|| self.run()).map(drop)
    }

    fn run(mut self) {
        let mut logged = None;
        loop {
            thread::sleep(POLL_INTERVAL);
            let error = self.poll().err();
            if let Some(error) = error.as_ref().filter(|_| error != logged) {
                tracing::warn!(
                    runbook = crate::output::log::DENIED,
                    "keeping the current SASL credentials: {error}"
                );
            }
            logged = error;
        }
    }

    fn poll(&mut self) -> Result<(), String> {
        let credentials = self.read()?;
        if credentials != self.current {
            rotate_credentials(&credentials.0, &credentials.1)?;
            self.current = credentials;
            tracing::info!("the SASL credentials have changed: each new login uses them");
        }
        Ok(())
    }

    fn read(&self) -> Result<Credentials, String> {
        let mut client = self.client.clone();
        for file in &self.files {
            client.set(&file.property, file.read()?);
        }
        credentials_of(client).ok_or_else(|| {
            "`sasl.jaas.config` needs one login module with a username and a password".to_owned()
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use tempfile::NamedTempFile;

    use super::*;

    const JAAS: &str = "sasl.jaas.config";

    fn credential_file(property: &str, file: &NamedTempFile, initial: &str) -> CredentialFile {
        CredentialFile::new(property, file.path().into(), initial.to_owned()).unwrap()
    }

    #[test]
    fn overridden_file_is_not_followed() {
        let file = NamedTempFile::new().unwrap();
        let files = [credential_file(PASSWORD, &file, "from the file")];
        for (password, is_followed) in [("from the file", true), ("from -X", false)] {
            let mut client = ClientConfig::new();
            client.set(USERNAME, "ann").set(PASSWORD, password);
            assert_eq!(Rotation::of(&client, &files).is_some(), is_followed);
        }
    }

    #[test]
    fn jaas_config_is_followed() {
        let jaas =
            |password| format!("a.PlainLoginModule required username='ann' password='{password}';");
        let file = NamedTempFile::new().unwrap();
        let files = [credential_file(JAAS, &file, &jaas("first"))];
        let rotation = Rotation::of(ClientConfig::new().set(JAAS, jaas("first")), &files).unwrap();
        fs::write(&file, jaas("second") + "\n").unwrap();
        assert_eq!(rotation.read(), Ok(("ann".into(), "second".into())));
        fs::write(&file, jaas("third").trim_end_matches("';")).unwrap();
        let error = rotation.read().unwrap_err();
        assert!(error.contains(JAAS) && !error.contains("third"), "{error}");
    }

    #[test]
    fn password_with_nul_is_rejected() {
        let file = NamedTempFile::new().unwrap();
        let mut client = ClientConfig::new();
        client.set(USERNAME, "ann").set(PASSWORD, "first");
        let files = [credential_file(PASSWORD, &file, "first")];
        let mut rotation = Rotation::of(&client, &files).unwrap();
        fs::write(&file, "sec\0ond").unwrap();
        let error = rotation.poll().unwrap_err();
        assert!(error.contains("NUL byte"), "{error}");
        assert_eq!(rotation.current.1, "first");
    }
}
