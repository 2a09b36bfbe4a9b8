//! Writes a field's default, which a schema has as JSON.
//!
//! It is not the JSON of a serde value: bytes are a string of code points up to 255, and a logical type has the default of
//! its underlying type.

use serde_json::Value;

use super::content::Content;
use super::schema::{Length, Type};
use super::ser::Writer;
use crate::limits::{BYTES_PER_VALUE, Budget, DEFAULT_MAX_DECODED_BYTES};

/// Returns `None` if the default doesn't fit the type. Registries check that only on request.
pub(super) fn write(writer: &mut Writer<'_>, kind: &Type, default: &Value) -> Option<()> {
    // A record's default takes missing fields from their own defaults, which may never end.
    write_within(
        writer,
        kind,
        default,
        &Budget::new(DEFAULT_MAX_DECODED_BYTES),
        0,
    )
}

fn write_within(
    writer: &mut Writer<'_>,
    kind: &Type,
    default: &Value,
    budget: &Budget,
    depth: usize,
) -> Option<()> {
    let types = writer.types;
    budget
        .spend(BYTES_PER_VALUE + default.as_str().map_or(0, str::len))
        .ok()?;
    let nested = |writer: &mut Writer<'_>, id, default: &Value| {
        write_within(
            writer,
            types.get(id),
            default,
            budget,
            budget.descend(depth).ok()?,
        )
    };
    match (kind, default) {
        // The first branch that fits, as of Avro 1.12. Earlier versions allow only the first branch.
        (Type::Union(branches), _) => branches.iter().enumerate().find_map(|(index, id)| {
            let start = writer.output.len();
            writer.long(index as i64);
            write_within(writer, types.get(*id), default, budget, depth).or_else(|| {
                writer.output.truncate(start);
                None
            })
        }),
        (Type::Record(record), Value::Object(values)) => {
            record.members.iter().try_for_each(|field| {
                nested(
                    writer,
                    field.kind,
                    values.get(&field.name).or(field.default.as_ref())?,
                )
            })
        }
        (Type::Array(id), Value::Array(items)) => writer
            .block(items.iter(), |writer, item| {
                nested(writer, *id, item).ok_or(())
            })
            .ok(),
        (Type::Map(id), Value::Object(entries)) => writer
            .block(entries.iter(), |writer, (key, value)| {
                budget.spend(key.len()).map_err(drop)?;
                writer.bytes(&Length::Prefixed, key.as_bytes()).ok_or(())?;
                nested(writer, *id, value).ok_or(())
            })
            .ok(),
        (
            Type::Bytes(length)
            | Type::FixedUuid(length)
            | Type::Decimal { length, .. }
            | Type::BigDecimal(length),
            Value::String(text),
        ) => writer.bytes(length, &latin1(text)?),
        (Type::Duration, Value::String(text)) => {
            writer.scalar(kind, &Content::Bytes(&latin1(text)?))
        }
        _ => writer.scalar(kind, &primitive(kind, default)?),
    }
}

fn primitive<'v>(kind: &Type, default: &'v Value) -> Option<Content<'v>> {
    Some(match (kind, default) {
        (Type::Null, Value::Null) => Content::Null,
        (Type::Boolean, Value::Bool(value)) => Content::Boolean(*value),
        (Type::Int(_) | Type::Long(_), _) => Content::Long(default.as_i64()?.into()),
        // Java writes NaN and the infinities as strings.
        (Type::Float | Type::Double, Value::String(text)) => Content::Double(
            text.parse()
                .ok()
                .filter(|number: &f64| !number.is_finite())?,
        ),
        (Type::Float | Type::Double, _) => Content::Double(default.as_f64()?),
        (Type::String(_) | Type::Enum(_), Value::String(text)) => Content::Text(text.into()),
        _ => return None,
    })
}

fn latin1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|code| u8::try_from(code).ok()).collect()
}
