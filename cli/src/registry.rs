//! `--schema-registry`.

use keyway::ClientConfig;
use keyway_registry::Registry;

use crate::output::error::CliError;
use crate::output::log;
use crate::parse;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct RegistryOption {
    /// Decode Avro, Protobuf and JSON Schema values into JSON
    ///
    /// Without a URL, the property schema.registry.url has it. Credentials come from basic.auth.user.info. While the
    /// registry is down, records wait and use no attempts. --output and dead letters keep the original bytes.
    /// For an Avro schema that is only a decimal, set schema.registry.avro.decimal.framing to confluent or avro.
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = "on")]
    schema_registry: Option<String>,

    /// JSON of an Avro union with several records
    ///
    /// tagged wraps such a record in its full name, as in {"shop.Paid":{"order":7}}. plain does not, and is the default, except that a
    /// record waits if another one of a nested union has the same field names.
    #[arg(long, value_name = "FORM", ignore_case = true)]
    avro_unions: Option<AvroUnions>,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum AvroUnions {
    Plain,
    Tagged,
}

impl RegistryOption {
    /// Returns the registry's client, if the option is given. The property alone changes nothing, since a provider's
    /// file has it whether or not a topic uses the registry.
    pub(crate) fn open(&self, client: &ClientConfig) -> Result<Option<Registry>, CliError> {
        let mut properties = client.clone();
        let given = self.schema_registry.as_deref().unwrap_or("off");
        match parse::switch(given) {
            Ok(false) => {
                if self.avro_unions.is_some() {
                    log::warn_unused("--avro-unions", "--schema-registry");
                }
                return Ok(None);
            }
            Ok(true) => {}
            Err(_) => _ = properties.set("schema.registry.url", given.trim()),
        }
        let registry = Registry::from_properties(&properties);
        let registry =
            registry.map_err(|error| CliError::BadInput(format!("--schema-registry: {error}")))?;
        Ok(Some(match self.avro_unions {
            Some(form) => registry.tagged_unions(form == AvroUnions::Tagged),
            None => registry,
        }))
    }
}
