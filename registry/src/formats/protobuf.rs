//! Protobuf, through `prost` and `prost-reflect`.
//!
//! A schema may define several messages. The *message indexes* after the schema id are the path to one of them: a count
//! and the indexes as zigzag varints, or a single zero for the first message.

use keyway::Reason;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_varint};
use prost_reflect::prost_types::Any;
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MessageDescriptor, SerializeOptions};
use serde::{Serialize, Serializer};

use super::{Compiled, Options, Reads, Schema, Writes};
use crate::limits::{BYTES_PER_VALUE, Budget};
use crate::wire::Frame;

/// The format of [`Registry::protobuf`](crate::Registry::protobuf).
#[derive(Clone, Copy, Debug)]
pub struct Protobuf;

/// The size that is counted for each message: about one node of the B-tree in which `DynamicMessage` keeps its fields.
const BYTES_PER_MESSAGE: usize = 512;

const ANY_VALUE_FIELD: u32 = 2;

fn file_of(schema: &Schema) -> Result<&FileDescriptor, Reason> {
    match &schema.compiled {
        Compiled::Protobuf(file) => Ok(file),
        _ => Err(schema.mismatch("Protobuf")),
    }
}

/// Reads the message indexes, and returns their message.
fn read_indexes(file: &FileDescriptor, bytes: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || {
        let zigzag = decode_varint(bytes).ok().filter(|zigzag| zigzag % 2 == 0)?;
        usize::try_from(zigzag / 2).ok()
    };
    let count = next()?;
    let mut message = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    for _ in 1..count {
        let child = message.child_messages().nth(next()?)?;
        message = child;
    }
    Some(message)
}

fn write_indexes(message: &MessageDescriptor, output: &mut Vec<u8>) {
    // A descriptor's path alternates between field numbers and indexes.
    let indexes: Vec<_> = message
        .path()
        .iter()
        .skip(1)
        .step_by(2)
        .map(|&index| index as u64)
        .collect();
    let indexes = if indexes == [0] { &[] } else { &indexes[..] };
    for number in [indexes.len() as u64].iter().chain(indexes) {
        encode_varint(2 * number, output);
    }
}

/// Returns the message type and the payload, after checking that it is within the limits.
fn validate<'r>(
    file: &FileDescriptor,
    frame: Frame<'r>,
    options: Options<'_>,
) -> Result<(MessageDescriptor, &'r [u8]), Reason> {
    let Frame {
        id,
        mut header_rest,
        mut body,
    } = frame;
    let message = read_indexes(file, header_rest.as_mut().unwrap_or(&mut body));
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
    measure(Some(&message), &mut &*body, &budget, 0)
        .ok_or_else(|| budget.error_or(damaged(frame)))?;
    Ok((message, body))
}

fn damaged(frame: Frame<'_>) -> Reason {
    format!(
        "it is not valid Protobuf for schema id {}: it is truncated or damaged",
        frame.id
    )
    .into()
}

/// Counts the fields of a message or group against the budget. Two bytes are enough for an empty message.
fn measure(
    message: Option<&MessageDescriptor>,
    bytes: &mut &[u8],
    budget: &Budget,
    depth: usize,
) -> Option<()> {
    let depth = budget.descend(depth).ok()?;
    budget.spend(BYTES_PER_MESSAGE).ok()?;
    // The JSON mapping unpacks an `Any`, so its payload counts too. Its two fields may come in either order.
    let any = message.filter(|message| message.full_name() == "google.protobuf.Any");
    let packed = any.and_then(|any| packed_type(any, bytes));
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(bytes).ok()?;
        let kind = match (&packed, number) {
            (Some(packed), ANY_VALUE_FIELD) => Some(Kind::Message(packed.clone())),
            _ => message
                .and_then(|message| message.get_field(number))
                .map(|field| field.kind()),
        };
        budget.spend(BYTES_PER_VALUE).ok()?;
        match wire_type {
            WireType::Varint => _ = decode_varint(bytes).ok()?,
            WireType::ThirtyTwoBit => _ = bytes.split_off(..4)?,
            WireType::SixtyFourBit => _ = bytes.split_off(..8)?,
            WireType::StartGroup => measure(
                kind.as_ref().and_then(Kind::as_message),
                bytes,
                budget,
                depth,
            )?,
            WireType::EndGroup => break,
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
                let mut field = bytes.split_off(..length)?;
                match kind {
                    Some(Kind::Message(nested)) => {
                        measure(Some(&nested), &mut field, budget, depth)?;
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
    Some(())
}

/// Returns the type that an `Any` contains, if the schema has it.
fn packed_type(any: &MessageDescriptor, bytes: &[u8]) -> Option<MessageDescriptor> {
    let url = Any::decode(bytes).ok()?.type_url;
    any.parent_pool()
        .get_message_by_name(url.rsplit('/').next()?)
}

pub(super) fn to_json(
    file: &FileDescriptor,
    frame: Frame<'_>,
    options: Options<'_>,
) -> Result<String, Reason> {
    let (message, body) = validate(file, frame, options)?;
    let message = DynamicMessage::decode(message, body).map_err(|_| damaged(frame))?;
    let budget = Budget::new(options.max_decoded_bytes);
    budget.to_json(&WithDefaults(message)).map_err(|_| {
        budget.error_or("it has no JSON form: an Any has a type that the schema doesn't import, or a time is out of range")
    })
}

/// Protobuf's JSON mapping, with the schema's field names and with default values, so that a zero is not a missing field.
struct WithDefaults(DynamicMessage);

impl Serialize for WithDefaults {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let options = SerializeOptions::new()
            .use_proto_field_name(true)
            .skip_default_fields(false);
        self.0.serialize_with_options(serializer, &options)
    }
}

impl<T: Message + Default> Reads<T> for Protobuf {
    fn read(schema: &Schema, frame: Frame<'_>, options: Options<'_>) -> Result<T, Reason> {
        let (message, body) = validate(file_of(schema)?, frame, options)?;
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
        value: &T,
        options: Options<'_>,
        output: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let file = file_of(schema)?;
        let message = match options.message {
            Some(name) => file
                .parent_pool()
                .get_message_by_name(name)
                .filter(|message| message.parent_file() == *file),
            None => file.messages().next(),
        };
        let message = message.ok_or_else(|| {
            format!(
                "the subject's schema defines no message {}",
                options.message.unwrap_or("at all")
            )
        })?;
        write_indexes(&message, output);
        value.encode(output).map_err(Reason::of)
    }
}
