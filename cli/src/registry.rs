//! `--schema-registry`.

use keyway::ClientConfig;
use keyway_registry::Registry;

use crate::output::error::CliError;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct RegistryOption {
    /// Decode Avro, Protobuf and JSON Schema values into JSON
    ///
    /// Without a URL, the property schema.registry.url has it. Credentials come from basic.auth.user.info. While the
    /// registry is down, records wait and use no attempts. --output and dead letters keep the original bytes.
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = "on")]
    schema_registry: Option<String>,
}

impl RegistryOption {
    /// Returns the registry's client, if the option is given. The property alone changes nothing, since a provider's
    /// file has it whether or not a topic uses the registry.
    pub(crate) fn open(&self, client: &ClientConfig) -> Result<Option<Registry>, CliError> {
        let mut properties = client.clone();
        match self.schema_registry.as_deref().map(str::trim) {
            None | Some("off" | "false" | "no") => return Ok(None),
            Some("on" | "true" | "yes") => {}
            Some(url) => _ = properties.set("schema.registry.url", url),
        }
        let registry = Registry::from_properties(&properties);
        registry
            .map(Some)
            .map_err(|error| CliError::BadInput(format!("--schema-registry: {error}")))
    }
}
