//! The login of every command that connects to a cluster: OAUTHBEARER tokens, and rotated passwords (`rotation`).
//!
//! ```text
//!   OIDC client credentials (oidc) --.
//!   --oauth-token-file --------------+--> token (expiry, principal) --> provider (one cache) --> all Kafka clients
//!   --oauth-token-command -----------'
//! ```
//!
//! No error quotes a response, a file or a command's output, since any of them may contain a token.

mod oidc;
mod provider;
mod rotation;
pub(crate) mod secret_variables;
mod source;
mod token;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use keyway::group::{Group, GroupError, OpenTransactions};
use keyway::{Builder, ClientConfig, Keyway};

use self::provider::Provider;
pub(crate) use self::rotation::CredentialFile;
use self::rotation::Rotation;
use self::source::Source;
use crate::output::error::CliError;
use crate::output::log;

const MECHANISM: &str = "sasl.mechanism";
const OAUTHBEARER: &str = "OAUTHBEARER";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct Login {
    /// Log in with the OAUTHBEARER token in this file, which is read again before the token expires
    #[arg(long, value_name = "FILE", conflicts_with = "oauth_token_command")]
    oauth_token_file: Option<PathBuf>,

    /// Log in with the OAUTHBEARER token that this shell command prints
    ///
    /// It runs again before the token expires. It prints the token, or JSON with "access_token" and "expires_in" (seconds).
    /// For OIDC client credentials, set the sasl.oauthbearer properties instead.
    #[arg(long, value_name = "CMD")]
    oauth_token_command: Option<String>,

    #[arg(skip)]
    pub(crate) credential_files: Vec<CredentialFile>,
}

/// Client properties, with the token provider if they need one.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: ClientConfig,
    provider: Option<Arc<Provider>>,
}

impl Login {
    pub(crate) fn new(
        oauth_token_file: Option<PathBuf>,
        oauth_token_command: Option<String>,
        credential_files: Vec<CredentialFile>,
    ) -> Self {
        Self {
            oauth_token_file,
            oauth_token_command,
            credential_files,
        }
    }

    /// Returns this login if it names a source of tokens, and otherwise `fallback`.
    pub(crate) fn or<'l>(&'l self, fallback: &'l Self) -> &'l Self {
        if self.oauth_token_file.is_some() || self.oauth_token_command.is_some() {
            self
        } else {
            fallback
        }
    }

    /// Takes the login properties out of `client`, since librdkafka is built without an HTTP client and rejects them.
    /// Starts to follow the files of credentials.
    pub(crate) fn connection(&self, mut client: ClientConfig) -> Result<Connection, CliError> {
        rotation::watch_tls_files(&client, &self.credential_files);
        if let Some(rotation) = Rotation::of(&client, &self.credential_files) {
            rotation.start().map_err(|error| {
                CliError::Failed(format!(
                    "the thread that rereads the SASL credentials can't be started: {error}"
                ))
            })?;
        }
        keyway::__private::translate_jaas(&mut client);
        let provider = self.provider(&mut client).map_err(CliError::BadInput)?;
        Ok(Connection {
            client,
            provider: provider.map(Arc::new),
        })
    }

    fn provider(&self, client: &mut ClientConfig) -> Result<Option<Provider>, String> {
        let given = client.clone();
        let extensions = take(client, EXTENSIONS);
        let oidc = oidc::Properties::take(client);
        let source = match (&self.oauth_token_file, &self.oauth_token_command) {
            (Some(path), _) => Some(Source::File(path.clone())),
            (None, Some(command)) => Some(Source::Command(command.clone())),
            (None, None) => oidc.into_source()?,
        };
        warn_unused(&given, client, source.as_ref());
        let mechanism = client.get(MECHANISM).or(client.get("sasl.mechanisms"));
        let is_oauth =
            mechanism.map(|mechanism| mechanism.trim().eq_ignore_ascii_case(OAUTHBEARER));
        let is_unsecured = client.get("enable.sasl.oauthbearer.unsecure.jwt").is_some();
        let source = match (source, is_oauth) {
            (None, Some(true)) if !is_unsecured => {
                return Err(format!(
                    "{OAUTHBEARER} needs tokens: pass --oauth-token-file or --oauth-token-command, or set `{}` with a client id and secret",
                    oidc::ENDPOINT
                ));
            }
            (None, _) => return Ok(None),
            (Some(_), Some(false)) => {
                return Err(format!(
                    "a token needs `{MECHANISM}={OAUTHBEARER}`, but another mechanism is set"
                ));
            }
            (Some(source), _) => source,
        };
        client.remove("sasl.mechanisms").set(MECHANISM, OAUTHBEARER);
        let has_scheme = client
            .get(crate::properties::BROKERS)
            .is_some_and(|brokers| brokers.contains("://"));
        if client.get("security.protocol").is_none() && !has_scheme {
            // librdkafka's default is plaintext, which would ignore the token.
            client.set("security.protocol", "sasl_ssl");
        }
        Ok(Some(Provider::new(
            source,
            parse_extensions(&extensions.unwrap_or_default())?,
        )))
    }
}

/// Removes a property, and returns its value unless that is empty.
fn take(client: &mut ClientConfig, name: &str) -> Option<String> {
    let value = client.get(name).map(|value| value.trim().to_owned());
    client.remove(name);
    value.filter(|value| !value.is_empty())
}

/// Warns about each login property that this source of tokens ignores. `remaining` lacks those that were taken for OIDC.
fn warn_unused(given: &ClientConfig, remaining: &ClientConfig, source: Option<&Source>) {
    let mut names = Vec::from_iter(
        given
            .config_map()
            .into_iter()
            .filter(|(_, value)| !value.trim().is_empty())
            .map(|(name, _)| name),
    );
    names.sort_unstable();
    for name in names {
        let is_taken = remaining.get(name).is_none();
        let needs = match (name, source) {
            ("sasl.username" | "sasl.password", Some(_)) => "PLAIN or SCRAM",
            (EXTENSIONS, None) => "a source of OAUTHBEARER tokens",
            (EXTENSIONS, _) | (_, Some(Source::Oidc(_))) => continue,
            // These only select OIDC, or the token's file.
            (oidc::METHOD, _) => continue,
            (oidc::ENDPOINT, _)
                if given
                    .get(name)
                    .is_some_and(|url| url.trim().starts_with("file:")) =>
            {
                continue;
            }
            _ if is_taken && !name.ends_with(".class") => "a login with OIDC client credentials",
            _ => continue,
        };
        log::warn_unused(&format!("`{name}`"), needs);
    }
}

/// Parses `name=value,..`. As in librdkafka, a backslash escapes a comma or a backslash.
fn parse_extensions(list: &str) -> Result<Vec<(String, String)>, String> {
    let (mut items, mut item) = (Vec::new(), String::new());
    let mut characters = list.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => item.extend(characters.next()),
            ',' => items.push(std::mem::take(&mut item)),
            _ => item.push(character),
        }
    }
    items.push(item);
    let pair = |item: &String| {
        let (name, value) = item.split_once('=')?;
        Some((name.trim().to_owned(), value.trim().to_owned()))
    };
    let pairs: Option<_> = items
        .iter()
        .filter(|item| !item.trim().is_empty())
        .map(pair)
        .collect();
    pairs.ok_or_else(|| {
        format!("`{EXTENSIONS}` is a list like logicalCluster=lkc-1,identityPoolId=pool-1")
    })
}

impl Connection {
    /// Returns this connection for another consumer group.
    pub(crate) fn with_group(&self, group: &str) -> Self {
        let mut connection = self.clone();
        connection.client.set(crate::properties::GROUP, group);
        connection
    }

    pub(crate) fn builder(&self) -> Builder {
        let builder = Keyway::builder(self.client.clone());
        match self.provider.clone() {
            Some(provider) => builder.oauth_token(move || Arc::clone(&provider).token()),
            None => builder,
        }
    }

    /// Opens an admin client.
    pub(crate) fn open(
        &self,
        timeout: Duration,
        transactions: OpenTransactions,
    ) -> Result<Group, GroupError> {
        match self.provider.clone() {
            Some(provider) => {
                Group::open_with_tokens(&self.client, timeout, transactions, move || {
                    Arc::clone(&provider).token()
                })
            }
            None => Group::open(&self.client, timeout, transactions),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extension_values_may_have_escaped_commas() {
        let expected = [("pools", "a,b"), ("path", r"c\d=")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(
            parse_extensions(r"pools=a\,b, path=c\\d=,"),
            Ok(expected.to_vec())
        );
    }
}
