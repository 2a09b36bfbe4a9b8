//! Keyway's registry client, for the tests that compare it with Confluent's serializers.

use keyway::{ClientConfig, Reason};
use keyway_registry::Registry;
use keyway_tests::wait;
use keyway_tests::world::WAIT_TIMEOUT;
use serde_json::Value;

/// Returns a client that frames top-level decimals as those serializers do.
pub(crate) fn confluent_client(url: &str) -> Registry {
    let mut properties = ClientConfig::new();
    properties
        .set("schema.registry.url", url)
        .set("schema.registry.avro.decimal.framing", "confluent");
    Registry::from_properties(&properties).expect("valid properties")
}

/// Returns the first result after the schema's lookup, which may take long on a busy machine.
pub(crate) fn when_available<T>(call: impl Fn() -> Result<T, Reason>) -> Result<T, Reason> {
    wait::until("the schema", WAIT_TIMEOUT, || {
        Some(call()).filter(|result| !result.as_ref().is_err_and(Reason::is_unavailable))
    })
}

pub(crate) fn to_json(registry: &Registry, bytes: &[u8]) -> Result<Value, Reason> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime");
    let text = when_available(|| runtime.block_on(registry.to_json(bytes, None)))?;
    Ok(serde_json::from_str(&text).expect("JSON"))
}
