//! A service with key isolation and overload control, configured from a file.

use std::time::Duration;

use keyway::{Builder, Failure, KeySelector, Keyway, Record, Settings, StartAt};

/// Every setting that 0.1.2 added to the file.
pub const SETTINGS: &str = r#"{
    "group-rate": "5000/s", "adaptive": "observe", "delay": "1s", "expire-after": "1000h", "expired": "skip",
    "latest-wins": false, "lease": "20s", "map-format": "compact", "defer-keys": true, "catch-up-rate": "16MiB/s"
}"#;

/// Fails for the tenant `bad`, whose keys begin with its name.
pub fn charge(record: &Record) -> Result<(), Failure> {
    match record.key() {
        Some(key) if key.starts_with(b"bad") => Err("the account is locked".to_owned().into()),
        _ => Ok(()),
    }
}

pub fn service(brokers: &str, selector: KeySelector) -> Builder {
    Keyway::connect(brokers)
        .group("billing")
        .topics(["orders"])
        .start_at(StartAt::Earliest)
        .order_by(selector)
        .defer_keys(true)
        .partition_buffer(50)
        .retry_delay(Duration::from_secs(1))
        .handler(charge)
}

pub fn configured(builder: Builder) -> Result<Builder, serde_json::Error> {
    let settings: Settings = serde_json::from_str(SETTINGS)?;
    Ok(builder.settings(&settings))
}
