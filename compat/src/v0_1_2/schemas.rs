//! Typed Schema Registry codecs. Their bounds are private, so the generated signatures lack these calls.

use keyway::{Failure, Output, Record};
use keyway_registry::{Avro, Codec, JsonSchema, Registry};
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
pub struct Order {
    pub cents: i64,
}

pub fn codecs(registry: &Registry) -> (Codec<Order, Avro>, Codec<Order, JsonSchema>) {
    (registry.avro(), registry.json_schema().subject("bills"))
}

pub async fn bill(registry: Registry, record: Record) -> Result<Output, Failure> {
    let (orders, bills) = codecs(&registry);
    let key = bills.serialize(&orders.key(&record).await?).await?;
    let value = orders.serialize(&bills.value(&record).await?).await?;
    Ok(Output::to("bills").key(key).value(value))
}
