//! The records that a transaction carries: their write order, dead letters and rejections.

use std::ops::Deref;
use std::sync::Arc;

use keyway_core::{Carried, Staged};

use super::jobs::commits::RejectedRecord;
use super::notify::record_failure;
use crate::api::context::Shared;
use crate::api::observer::Observer;
use crate::api::record::{Message, Record};
use crate::kafka::NotWritten;

/// Puts a transaction's records, which arrive grouped by partition, in write order. With causal delivery or a merge,
/// a record may follow one from another partition, whose outputs must be written first.
pub(crate) fn in_writing_order<S: Deref<Target = Staged<Message>>, T>(
    mut records: impl Iterator<Item = (S, T)>,
    keeps_staging_order: bool,
) -> impl Iterator<Item = (S, T)> {
    let mut sorted = Vec::new();
    if keeps_staging_order {
        sorted.extend(&mut records);
        sorted.sort_by_key(|(staged, _)| staged.order());
    }
    sorted.into_iter().chain(records)
}

/// Marks a record whose outputs or dead letter the broker rejected. For outputs, the attempt fails with the error
/// `why`.
pub(crate) fn reject_staged(
    staged: &mut Staged<Message>,
    failure: NotWritten,
    why: &str,
    shared: &Arc<Shared>,
    observer: Option<&dyn Observer>,
) -> RejectedRecord {
    staged.refused = true;
    let is_dead_letter = matches!(staged.carried, Carried::Letter { .. });
    let carried = std::mem::replace(&mut staged.carried, Carried::Nothing);
    staged.carried = match carried {
        Carried::Outputs(message) => {
            // They would keep their buffer until the retry.
            drop(message.take_outputs());
            Carried::Outputs(record_failure(&staged.at, message, why, shared, observer))
        }
        other => other,
    };
    RejectedRecord {
        at: staged.at,
        is_dead_letter,
        failure,
    }
}

/// Returns the input record of a staged dead letter.
pub(crate) fn dead_letter_record(
    staged: &mut Staged<Message>,
    shared: &Arc<Shared>,
) -> Option<Record> {
    let carried = std::mem::replace(&mut staged.carried, Carried::Nothing);
    let (record, carried) = match carried {
        Carried::Letter { payload, tries } => {
            let message = payload.into_shared();
            let payload = Message::Shared(Arc::clone(&message));
            let record = Message::Shared(message);
            let record = Record::new(record, &staged.at, 0, Arc::clone(shared));
            (Some(record), Carried::Letter { payload, tries })
        }
        other => (None, other),
    };
    staged.carried = carried;
    record
}
