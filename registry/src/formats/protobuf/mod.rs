//! Protobuf, through `prost` and `prost-reflect`.

mod built_in;
mod compile;
mod indexes;
mod json;

use std::sync::Arc;

use keyway::Reason;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::prost_types::Any;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value};

pub(super) use self::compile::ProtoFile;
use super::{Compiled, Options, Reads, Schema, Writes};
use crate::limits::{BYTES_PER_VALUE, Budget};
use crate::wire::{Frame, SchemaId};

/// The format of [`Registry::protobuf`](crate::Registry::protobuf).
#[derive(Clone, Copy, Debug)]
pub struct Protobuf;

/// The size that is counted for each message: about one node of the B-tree in which `DynamicMessage` keeps its fields.
const BYTES_PER_MESSAGE: usize = 512;

const ANY: &str = "google.protobuf.Any";

fn file_of(schema: &Schema) -> Result<&ProtoFile, Reason> {
    match &schema.compiled {
        Compiled::Protobuf(file) => Ok(file),
        _ => Err(schema.mismatch("Protobuf")),
    }
}

/// Returns the message type, the payload and the remaining budget, after checking that the payload is within the limits.
fn validate<'r>(
    file: &ProtoFile,
    frame: Frame<'r>,
    options: Options<'_>,
) -> Result<(MessageDescriptor, &'r [u8], Budget), Reason> {
    let Frame {
        id,
        mut header_rest,
        mut body,
    } = frame;
    let message = indexes::read(file, header_rest.as_mut().unwrap_or(&mut body));
    let message =
        message.ok_or_else(|| format!("its message indexes name no message of schema id {id}"))?;
    if let Some(expected) = options
        .message
        .filter(|expected| *expected != message.full_name())
    {
        return Err(format!(
            "it is a {}, but the codec is for {expected}",
            message.full_name()
        )
        .into());
    }
    let budget = Budget::new(options.max_decoded_bytes);
    measure(Some(&message), None, &mut &*body, &budget, 0)
        .ok_or_else(|| budget.error_or(damaged(frame)))?;
    Ok((message, body, budget))
}

fn damaged(frame: Frame<'_>) -> Reason {
    format!(
        "it is not valid Protobuf for schema id {}: it is truncated or damaged",
        frame.id
    )
    .into()
}

/// Counts the fields of a message or group against the budget. Two bytes are enough for an empty message.
///
/// `group` is the field number of the end tag that must close a group.
fn measure(
    message: Option<&MessageDescriptor>,
    group: Option<u32>,
    bytes: &mut &[u8],
    budget: &Budget,
    depth: usize,
) -> Option<()> {
    let depth = budget.descend(depth).ok()?;
    budget.spend(BYTES_PER_MESSAGE).ok()?;
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(bytes).ok()?;
        let kind = message.and_then(|message| match message.get_field(number) {
            Some(field) => Some(field.kind()),
            None => Some(message.get_extension(number)?.kind()),
        });
        let nested = kind.as_ref().and_then(Kind::as_message);
        let is_map = nested.is_some_and(MessageDescriptor::is_map_entry);
        budget.spend(BYTES_PER_VALUE).ok()?;
        match wire_type {
            WireType::EndGroup => return (group == Some(number)).then_some(()),
            // The decoder reads a map entry whatever its wire type, so it would build what was not counted.
            _ if is_map && wire_type != WireType::LengthDelimited => return None,
            WireType::Varint => _ = decode_varint(bytes).ok()?,
            WireType::ThirtyTwoBit => _ = bytes.split_off(..4)?,
            WireType::SixtyFourBit => _ = bytes.split_off(..8)?,
            WireType::StartGroup => measure(nested, Some(number), bytes, budget, depth)?,
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
                let mut field = bytes.split_off(..length)?;
                match kind {
                    Some(Kind::Message(nested)) => {
                        measure(Some(&nested), None, &mut field, budget, depth)?;
                    }
                    Some(Kind::String | Kind::Bytes) | None => budget.spend(length).ok()?,
                    // Packed numbers.
                    Some(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => {
                        budget.spend(length / 8 * BYTES_PER_VALUE).ok()?;
                    }
                    Some(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => {
                        budget.spend(length / 4 * BYTES_PER_VALUE).ok()?;
                    }
                    Some(_) => budget
                        .spend(field.iter().filter(|byte| **byte < 0x80).count() * BYTES_PER_VALUE)
                        .ok()?,
                }
            }
        }
    }
    group.is_none().then_some(())
}

/// Counts the payload of each `Any` in a message, since the JSON mapping unpacks it.
///
/// This needs the decoded message: occurrences of a field are merged, so the type and the payload can be far apart.
fn measure_any_payloads(message: &DynamicMessage, budget: &Budget, depth: usize) -> Option<()> {
    let depth = budget.descend(depth).ok()?;
    let descriptor = message.descriptor();
    if descriptor.full_name() != ANY {
        let fields = message.fields().map(|(_, value)| value);
        let extensions = message.extensions().map(|(_, value)| value);
        return fields
            .chain(extensions)
            .try_for_each(|value| measure_any_payloads_in(value, budget, depth));
    }
    let any: Any = message.transcode_to().ok()?;
    let Some(packed) = packed_type(&descriptor, &any.type_url) else {
        return Some(());
    };
    measure(Some(&packed), None, &mut &*any.value, budget, depth)?;
    let payload = DynamicMessage::decode(packed, &*any.value).ok()?;
    measure_any_payloads(&payload, budget, depth)
}

fn measure_any_payloads_in(value: &Value, budget: &Budget, depth: usize) -> Option<()> {
    match value {
        Value::Message(message) => measure_any_payloads(message, budget, depth),
        Value::List(items) => items
            .iter()
            .try_for_each(|item| measure_any_payloads_in(item, budget, depth)),
        // Each entry is a message of its own.
        Value::Map(entries) => entries
            .values()
            .try_for_each(|item| measure_any_payloads_in(item, budget, depth + 1)),
        _ => Some(()),
    }
}

/// Returns the type that an `Any` contains, if the schema has it.
fn packed_type(any: &MessageDescriptor, type_url: &str) -> Option<MessageDescriptor> {
    any.parent_pool()
        .get_message_by_name(type_url.rsplit_once('/')?.1)
}

/// Returns the JSON, and the name of its message.
pub(super) fn to_json(
    file: &ProtoFile,
    frame: Frame<'_>,
    options: Options<'_>,
) -> Result<(String, Option<Arc<str>>), Reason> {
    let (message, body, budget) = validate(file, frame, options)?;
    let name = message.full_name().into();
    let message = DynamicMessage::decode(message, body).map_err(|_| damaged(frame))?;
    let types = file.descriptor.parent_pool();
    if types.get_message_by_name(ANY).is_some() {
        measure_any_payloads(&message, &budget, 0)
            .ok_or_else(|| budget.error_or(damaged(frame)))?;
    }
    Ok((json::of(message, options.max_decoded_bytes)?, Some(name)))
}

impl<T: Message + Default> Reads<T> for Protobuf {
    fn read(schema: &Schema, frame: Frame<'_>, options: Options<'_>) -> Result<T, Reason> {
        let (message, body, _) = validate(file_of(schema)?, frame, options)?;
        // prost's errors name only types and fields.
        T::decode(body).map_err(|error| {
            format!(
                "this {} doesn't fit the Rust type: {error}",
                message.full_name()
            )
            .into()
        })
    }
}

impl<T: Message> Writes<T> for Protobuf {
    fn write(
        schema: &Schema,
        _: SchemaId,
        value: &T,
        options: Options<'_>,
        output: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let file = file_of(schema)?;
        let message = match options.message {
            Some(name) => file
                .descriptor
                .parent_pool()
                .get_message_by_name(name)
                .filter(|message| message.parent_file() == file.descriptor),
            None => file.descriptor.messages().next(),
        };
        let message = message.ok_or_else(|| {
            format!(
                "the subject's schema defines no message {}",
                options.message.unwrap_or("at all")
            )
        })?;
        indexes::write(file, &message, output);
        value.encode(output).map_err(Reason::of)
    }
}
