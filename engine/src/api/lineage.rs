//! Builds the lineage of outputs and dead letters: their inputs, with the inputs' ancestors.
//!
//! A worker attaches the lineage to its handler's outputs, so nothing else that is sent has one. It becomes a header only
//! at the send, because it refers to the stamp.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use keyway_causal::{Channel, Lineage, Position, TopicId};

use super::output::Output;
use super::record::Message;

/// The state that workers need to write lineages.
#[derive(Debug, Default)]
pub(crate) struct LineageWriter {
    /// The ids of the consumed topics, which are known before any record starts.
    topic_ids: RwLock<HashMap<Arc<str>, TopicId>>,
}

impl LineageWriter {
    pub(crate) fn add_topic(&self, name: &Arc<str>, id: TopicId) {
        let mut topic_ids = self
            .topic_ids
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        // If the topic was recreated, the member stops, and its buffered records belong to the old id.
        topic_ids.entry(Arc::clone(name)).or_insert(id);
    }

    /// Returns the lineage of a record that depends on `inputs` alone.
    pub(crate) fn of<'m>(&self, inputs: impl IntoIterator<Item = &'m Message>) -> Lineage {
        let topic_ids = self
            .topic_ids
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let add = |mut lineage: Lineage, input: &Message| {
            let native = input.native();
            let topic = *topic_ids.get(native.topic_name())?;
            let channel = Channel::from_kafka(topic, native.partition())?;
            let headers = Vec::from_iter(input.raw_headers()?);
            lineage
                .add_input(channel, Position::new(native.offset())?, &headers)
                .ok()?;
            // The rest of a large batch need not be read.
            (!lineage.is_incomplete()).then_some(lineage)
        };
        let lineage = inputs.into_iter().try_fold(Lineage::default(), add);
        lineage.unwrap_or_else(Lineage::unknown)
    }

    /// Makes `inputs` the ancestors of those outputs that have none yet.
    pub(crate) fn attach<'o, 'm>(
        &self,
        outputs: impl IntoIterator<Item = &'o mut Output>,
        inputs: impl IntoIterator<Item = &'m Message>,
    ) {
        let outputs = outputs.into_iter();
        let mut outputs = outputs.filter(|output| output.lineage.is_none()).peekable();
        if outputs.peek().is_some() {
            let lineage = Arc::new(self.of(inputs));
            outputs.for_each(|output| output.lineage = Some(Arc::clone(&lineage)));
        }
    }
}
