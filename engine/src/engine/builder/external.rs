//! Builder methods for what lies outside the consumer's cluster.

use rdkafka::ClientConfig;

use super::Builder;
use crate::api::errors::build::BuildError;
use crate::kafka::{ConfigError, Prefetch, Prepared, check_brokers, prepare};

/// # Other clusters and stores
impl Builder {
    /// Writes all outputs, dead letters and those of [`Engine::send`](crate::Engine::send) to another cluster, at least once. A
    /// record is committed only after that cluster has acknowledged what it wrote. Default: the consumer's cluster.
    ///
    /// `cluster` has the producer's brokers, login and tuning. It inherits no property of the consumer, nor its
    /// [`oauth_token`](Self::oauth_token). An output topic with the name of an input needs
    /// [`allow_output_loops`](Self::allow_output_loops), since the two clusters could be the same.
    ///
    /// `build` rejects transactions, which all stages use, and causal delivery.
    #[doc(alias("mirror", "producer_config"))]
    pub fn write_to(mut self, cluster: ClientConfig) -> Self {
        self.output_cluster = Some(cluster);
        self
    }

    /// Lets your store decide where each partition starts, with [`Preparation::seek`](crate::hooks::Preparation::seek) in
    /// [`prepare`](Self::prepare). Without that call the group's commit applies. Nothing new is committed for a partition until
    /// it is prepared. Afterwards the group commits as usual, for monitoring. Default: off.
    ///
    /// `build` rejects what keeps state in the commit: transactions, causal delivery, a rider state, `defer_keys(true)`, tenants
    /// and `remember_failures`. Don't use it with receipts, which skip what the group has committed.
    #[doc(alias("seek", "store_offsets"))]
    pub fn external_offsets(mut self) -> Self {
        self.hooks.has_external_offsets = true;
        self
    }
}

/// Validates the properties of [`Builder::write_to`].
pub(super) fn prepare_output_cluster(mut given: ClientConfig) -> Result<Prepared, BuildError> {
    // Topic ids are queried with a consumer, which needs a group's name. It never joins.
    if given.get("group.id").is_none() {
        given.set("group.id", "keyway-topic-id");
    }
    let mut prepared = prepare(&given, Prefetch::default())?;
    match check_brokers(&mut prepared.client) {
        Ok(()) => Ok(prepared),
        Err(ConfigError::Missing { .. } | ConfigError::Brokers { .. }) => {
            Err(BuildError::Conflict {
                setting: "write_to",
                why: "its configuration needs `bootstrap.servers`, as HOST:PORT with commas between several",
            })
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use crate::{ClientConfig, Keyway, OauthToken, Record};

    #[test]
    fn other_cluster_gets_no_credentials() {
        let mut other = ClientConfig::new();
        other.set("bootstrap.servers", "other:9092");
        let builder = Keyway::connect("own:9092")
            .group("g")
            .topics(["t"])
            .handler(|_: &Record| ());
        let builder = builder
            .property("sasl.password", "secret")
            .oauth_token(|| async { Err::<OauthToken, _>("unused") });
        let settings = builder
            .write_to(other)
            .build()
            .expect("valid settings")
            .settings;
        let (config, tokens) = settings.producer_login();
        assert_eq!(config.get("bootstrap.servers"), Some("other:9092"));
        assert!(config.get("sasl.password").is_none() && tokens.is_none());
    }
}
