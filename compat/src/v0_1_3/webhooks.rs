//! A service with tenants, which can add a failure ledger and a rider of its own.

use std::time::Duration;

use keyway::{Builder, KeySelector, Keyway, Settings, StartAt, Tenants};

use crate::v0_1_2::isolation::charge;

/// Too few for a tenant's circuit breaker, so a failing tenant uses attempts.
pub const LANES: u16 = 4;

pub const RIDER: &[u8] = b"hello";

/// Every setting that 0.1.3 added to the file.
pub const SETTINGS: &str = r#"{
    "remember-failures": true, "tenants": {"by": "header:tenant", "lanes": 8, "rate": "100/s"}
}"#;

pub fn member(brokers: &str) -> Builder {
    Keyway::connect(brokers)
        .group("webhooks")
        .topics(["orders"])
        .start_at(StartAt::Earliest)
        .retry_delay(Duration::from_secs(1))
        .handler(charge)
}

pub fn with_tenants(builder: Builder, tenant: KeySelector) -> Builder {
    let tenants = Tenants::by(tenant).lanes(LANES.into());
    builder.tenants(tenants).partition_buffer(50)
}

pub fn with_rider(builder: Builder) -> Builder {
    builder.rider(|_| Some(RIDER.to_vec()))
}

pub fn configured(builder: Builder) -> Result<Builder, serde_json::Error> {
    let settings: Settings = serde_json::from_str(SETTINGS)?;
    Ok(builder.settings(&settings))
}
