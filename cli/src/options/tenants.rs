//! The options of tenants.

use keyway::{Builder, KeySelector, Rate, Tenants};

use crate::parse;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct TenantOptions {
    /// Isolate tenants from each other's bursts, quotas and outages. A record's tenant is a header, or the part of its key
    /// before a delimiter. Keys stay in order, and a tenant's backlog stays in Kafka. A stuck key blocks a share of its
    /// tenant, so use --dead-letter or --expire-after too
    #[arg(long, value_name = "header:NAME|prefix:DELIMITER", value_parser = keyway::__private::key_selector, conflicts_with = "order_by")]
    tenant: Option<KeySelector>,

    /// Lanes of each tenant in a partition, and so its max concurrent calls there. Change it only while no key is deferred
    /// [default: 16]
    #[arg(long, value_name = "N", value_parser = parse::count::<u32>, requires = "tenant")]
    tenant_lanes: Option<u32>,

    /// Rate limit of each tenant in this member
    #[arg(long, value_name = "N/s|N/min", value_parser = parse::rate, requires = "tenant")]
    tenant_rate: Option<Rate>,
}

impl TenantOptions {
    pub(crate) fn apply(&self, builder: Builder) -> Builder {
        let Some(selector) = &self.tenant else {
            return builder;
        };
        let mut tenants = Tenants::by(selector.clone());
        if let Some(lanes) = self.tenant_lanes {
            tenants = tenants.lanes(lanes);
        }
        if let Some(rate) = self.tenant_rate {
            tenants = tenants.rate(rate);
        }
        builder.tenants(tenants)
    }
}
