//! The two encodings of a schema that is only a decimal.
//!
//! Avro puts a length before `bytes`. Confluent's serializers omit it if the whole schema has that type, whatever its
//! logical type. `02 05` is 5 in one framing and 517 in the other, so the user chooses, and Keyway never guesses.

use keyway::Reason;

use super::schema::{Type, Types};
use crate::formats::{DecimalFraming, Options};
use crate::settings::DECIMAL_FRAMING;
use crate::wire::SchemaId;

/// Returns the type of a whole payload.
pub(super) fn root<'t>(
    types: &'t Types,
    id: SchemaId,
    options: Options<'_>,
) -> Result<&'t Type, Reason> {
    match (types.unprefixed_decimal(), options.decimal_framing) {
        (Some(unprefixed), Some(DecimalFraming::Confluent)) => Ok(unprefixed),
        // A `big-decimal` has a length of its own inside, so it can't be misread in the other framing.
        (Some(Type::Decimal { .. }), None) => Err(unchosen(id)),
        _ => Ok(types.root()),
    }
}

/// Returns the error for a payload that is not exactly one decimal.
pub(super) fn mismatch(id: SchemaId, options: Options<'_>) -> Reason {
    match options.decimal_framing {
        None => unchosen(id),
        Some(_) => format!(
            "it is not a valid top-level decimal for schema id {id}: set {DECIMAL_FRAMING} to confluent if Confluent's serializers wrote it, or else to avro"
        )
        .into(),
    }
}

/// The record is not at fault, so it waits for the setting.
fn unchosen(id: SchemaId) -> Reason {
    Reason::unavailable(format_args!(
        "schema id {id} is a top-level decimal, which has two encodings: set {DECIMAL_FRAMING} to confluent if the topic's other clients use Confluent's serializers, or else to avro, and restart"
    ))
}
