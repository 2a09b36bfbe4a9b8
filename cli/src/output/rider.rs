//! A rider and its sections, as JSON and as text.

use keyway_rider::{Rider, Sections};
use serde::Serialize;

use super::descriptor::DescriptorJson;
use super::ledger::LedgerJson;

/// The JSON form of a rider, or of one section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct RiderJson {
    pub(crate) state: &'static str,
    pub(crate) bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sections: Option<Box<SectionsJson>>,
}

/// The sections of a rider that is not plain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SectionsJson {
    application: RiderJson,
    causal_shard: RiderJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure_ledger: Option<LedgerJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state_descriptor: Option<DescriptorJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pruned_ranges: Option<RiderJson>,
}

impl From<&Rider> for RiderJson {
    fn from(rider: &Rider) -> Self {
        Self {
            sections: SectionsJson::of(rider).map(Box::new),
            ..Self::plain(rider)
        }
    }
}

impl RiderJson {
    fn plain(rider: &Rider) -> Self {
        Self {
            state: rider.name(),
            bytes: rider.bytes().map_or(0, <[u8]>::len),
            hex: rider.bytes().map(hex::encode),
            sections: None,
        }
    }

    pub(crate) fn to_text(&self) -> String {
        match self.bytes {
            0 => self.state.to_owned(),
            bytes => format!("{}, {bytes} bytes", self.state),
        }
    }
}

impl SectionsJson {
    pub(crate) fn of(rider: &Rider) -> Option<Self> {
        let sections = Sections::decode(rider.bytes()?)?;
        Some(Self {
            application: RiderJson::plain(&sections.application),
            causal_shard: RiderJson::plain(&sections.shard.map_or(Rider::None, Rider::Present)),
            failure_ledger: sections.ledger.as_deref().map(LedgerJson::decode),
            state_descriptor: sections.descriptor.as_deref().map(DescriptorJson::decode),
            pruned_ranges: sections
                .pruned_ranges
                .map(|bytes| RiderJson::plain(&Rider::Present(bytes))),
        })
    }

    pub(crate) fn to_text(&self) -> String {
        let (application, shard) = (self.application.to_text(), self.causal_shard.to_text());
        let sections =
            format!("sections: the application's is {application}; the causal shard is {shard}");
        let ledger = self.failure_ledger.as_ref().map(LedgerJson::to_text);
        let descriptor = self.state_descriptor.as_ref().map(DescriptorJson::to_text);
        let pruned = self
            .pruned_ranges
            .as_ref()
            .map(|it| format!("the receipts' pruned ranges have {} bytes", it.bytes));
        Vec::from_iter(
            [Some(sections), ledger, descriptor, pruned]
                .into_iter()
                .flatten(),
        )
        .join("; ")
    }
}
