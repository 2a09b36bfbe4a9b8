//! The settings of a service that the other commands need in order to reach its cluster.
//!
//! Nothing else is validated, so that a mistake in the handler's settings does not disable the tools.

use std::path::{Path, PathBuf};

use keyway::ClientConfig;

use super::command_line::{OptionDefinitions, file_of_environment};
use super::layer::{Layer, Setting};
use super::resolved::{add_properties_file, read_file_and_variables};
use crate::login::Login;
use crate::output::error::CliError;
use crate::properties::{BROKERS, GROUP};

/// Properties that identify one member. A tool that used them could fence that member.
const IDENTITY_PROPERTIES: [&str; 2] = ["group.instance.id", "transactional.id"];

/// What the configuration file and the environment say about the cluster.
pub(crate) struct ServiceSettings {
    /// The client properties, with the brokers but without the group.
    pub(crate) client: ClientConfig,
    pub(crate) group: Option<String>,
    pub(crate) dead_letter_topic: Option<String>,
    pub(crate) login: Login,
}

impl ServiceSettings {
    /// Reads the environment, and `path` or else the file that it names.
    pub(crate) fn read(path: Option<&Path>) -> Result<Self, CliError> {
        let definitions = OptionDefinitions::new();
        let path = path.map(Path::to_owned).or_else(file_of_environment);
        let (defaults, file, overrides) = read_file_and_variables(path.as_deref(), &definitions)?;
        let mut layers = [defaults.layer, file, overrides.layer];
        add_properties_file(&mut layers)?;
        let mut settings = Layer::default();
        for layer in layers {
            settings.override_with(layer);
        }

        let option = |name: &str| settings.options.get(name).map(Setting::text);
        let mut client = ClientConfig::new();
        for (name, setting) in &settings.properties {
            if name != GROUP && !IDENTITY_PROPERTIES.contains(&name.as_str()) {
                client.set(name, setting.text());
            }
        }
        if let Some(brokers) = option("brokers") {
            client.set(BROKERS, brokers);
        }
        Ok(Self {
            client,
            group: option("group").or_else(|| settings.properties.get(GROUP).map(Setting::text)),
            dead_letter_topic: option("dead-letter"),
            login: Login::new(
                option("oauth-token-file").map(PathBuf::from),
                option("oauth-token-command"),
                settings.credential_files(),
            ),
        })
    }
}
