//! A typed codec that accepts tombstones. Its bounds are private, so the generated signatures lack this call.

use keyway::{Failure, Record};
use keyway_registry::Registry;

use crate::v0_1_2::schemas::codecs;

pub async fn cents(registry: Registry, record: Record) -> Result<i64, Failure> {
    let (orders, _) = codecs(&registry);
    let order = orders.value_or_null(&record).await?;
    Ok(order.map_or(0, |order| order.cents))
}
