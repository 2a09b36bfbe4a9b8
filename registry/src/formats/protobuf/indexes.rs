//! A schema may define several messages. The *message indexes* after the schema id are the path to one of them: a count and
//! the indexes as zigzag varints, or a single zero for the first message.
//!
//! Confluent's Java serializer counts the messages that the schema's text declares. A descriptor also has an entry message
//! for each `map` field, which its Python serializer counts too.

use prost::encoding::{decode_varint, encode_varint};
use prost_reflect::MessageDescriptor;

use super::ProtoFile;

fn declared_children(
    file: &ProtoFile,
    parent: &MessageDescriptor,
) -> impl Iterator<Item = MessageDescriptor> {
    parent
        .child_messages()
        .filter(|child| file.declares_map_entries || !child.is_map_entry())
}

/// Reads the message indexes, and returns their message.
pub(super) fn read(file: &ProtoFile, bytes: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || {
        let zigzag = decode_varint(bytes).ok().filter(|zigzag| zigzag % 2 == 0)?;
        usize::try_from(zigzag / 2).ok()
    };
    let count = next()?;
    let first = file
        .descriptor
        .messages()
        .nth(if count == 0 { 0 } else { next()? })?;
    // If only one way of counting leads to a message, the writer has used that.
    let (mut declared, mut all) = (Some(first.clone()), Some(first));
    for _ in 1..count {
        let index = next()?;
        declared = declared.and_then(|parent| declared_children(file, &parent).nth(index));
        all = all.and_then(|parent| parent.child_messages().nth(index));
    }
    declared.or(all).filter(|message| !message.is_map_entry())
}

pub(super) fn write(file: &ProtoFile, message: &MessageDescriptor, output: &mut Vec<u8>) {
    let ancestors = std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message);
    let mut indexes = Vec::from_iter(ancestors.filter_map(|message| {
        match message.parent_message() {
            Some(parent) => declared_children(file, &parent).position(|child| child == message),
            None => file
                .descriptor
                .messages()
                .position(|other| other == message),
        }
    }));
    if indexes == [0] {
        indexes.clear();
    }
    for number in [indexes.len()].into_iter().chain(indexes.into_iter().rev()) {
        encode_varint(2 * number as u64, output);
    }
}
