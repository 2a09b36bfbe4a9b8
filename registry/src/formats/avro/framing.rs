//! The two encodings of a schema that is only a decimal.
//!
//! Avro puts a length before `bytes`. Confluent's serializers omit it if the whole schema has that type, whatever its
//! logical type. `02 05` is 5 in one framing and 517 in the other, so the user chooses, and Keyway never guesses.

use keyway::Reason;

use super::schema::{Type, Types};
use crate::formats::{DecimalFraming, Options, Schema};
use crate::settings::DECIMAL_FRAMING;
use crate::wire::SchemaId;

/// Returns the type of a whole payload.
pub(super) fn root<'t>(
    schema: &Schema,
    types: &'t Types,
    id: SchemaId,
    options: Options<'_>,
) -> &'t Type {
    match (types.unprefixed_decimal(), options.decimal_framing) {
        (Some(unprefixed), Some(DecimalFraming::Confluent)) => return unprefixed,
        (Some(_), None) => schema.framing_warning.call_once(|| {
            tracing::warn!(
                schema_id = %id,
                runbook = crate::RUNBOOK_SETTINGS,
                "a schema is a top-level decimal, which Confluent's serializers write without a length, so its values may be misread: set {DECIMAL_FRAMING} to confluent, or to avro to keep the length"
            );
        }),
        _ => {}
    }
    types.root()
}

/// Returns the error for a payload that is not exactly one decimal.
pub(super) fn mismatch(id: SchemaId) -> Reason {
    format!(
        "it is not a valid top-level decimal for schema id {id}: set {DECIMAL_FRAMING} to confluent if Confluent's serializers wrote it, or else to avro"
    )
    .into()
}
