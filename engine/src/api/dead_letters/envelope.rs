//! The envelope format: a record and its failure metadata in one value.
//!
//! An envelope is a record block whose headers are the failure metadata and whose value is the record's own block. Both
//! therefore share one format, checksum and decoder.
//!
//! Readers detect an envelope by its content, since a marker header would change the record's headers.

use keyway_records::{Header as BlockHeader, Record as Block, decode_record, encode_record};

use super::write::{header_names, is_causal};
use crate::api::origin::is_replay_header;
use crate::api::record::{Header, Record};

/// Kafka's value for a record without a timestamp.
const NO_TIMESTAMP: i64 = -1;

/// Suffix of the `headers_unreadable` value, after the number of headers omitted from the envelope. The decoder matches
/// it, so it is part of the stored format.
const OMITTED_SUFFIX: &str =
    " headers are left out of the envelope, since no block holds them: they are the letter's own";

/// Encodes a record's envelope. `written_at` is in milliseconds since the Unix epoch.
pub(super) fn encode(
    record: &Record,
    metadata: &[(&'static str, String)],
    written_at: i64,
) -> Vec<u8> {
    let headers = block_headers(record);
    let mut metadata_headers: Vec<_> = metadata
        .iter()
        .map(|(name, value)| BlockHeader {
            name,
            value: Some(value.as_bytes()),
        })
        .collect();
    let mut block = Block {
        key: record.key(),
        value: record.value(),
        timestamp: record.timestamp().unwrap_or(NO_TIMESTAMP),
        headers: headers.clone().unwrap_or_default(),
    };
    let count = record.headers().into_iter().flatten().count();
    let omitted = format!("{count}{OMITTED_SUFFIX}");
    let own = encode_record(&block).ok().filter(|_| headers.is_some());
    let own = own.unwrap_or_else(|| {
        metadata_headers.push(BlockHeader {
            name: header_names::HEADERS_UNREADABLE,
            value: Some(omitted.as_bytes()),
        });
        block.headers.clear();
        // Without headers every record fits into a block, whose limits are above librdkafka's.
        encode_record(&block).unwrap_or_default()
    });
    let envelope = Block {
        key: None,
        value: Some(&own),
        timestamp: written_at,
        headers: metadata_headers,
    };
    encode_record(&envelope).unwrap_or_default()
}

/// Returns the headers for a record block; `None` if a name is not UTF-8. Undecodable headers are omitted, and the
/// failure metadata records why.
fn block_headers(record: &Record) -> Option<Vec<BlockHeader<'_>>> {
    let headers = record.headers().into_iter().flatten();
    headers
        .map(|header| {
            Some(BlockHeader {
                name: header.name()?,
                value: header.value(),
            })
        })
        .collect()
}

/// A decoded envelope.
pub(super) struct DecodedEnvelope<'l> {
    pub(super) key: Option<&'l [u8]>,
    pub(super) value: Option<&'l [u8]>,
    pub(super) headers: Vec<Header<'l>>,
    pub(super) metadata_headers: Vec<Header<'l>>,
}

/// Decodes a dead letter in envelope format; `None` if it is not one.
pub(super) fn decode(letter: &Record) -> Option<DecodedEnvelope<'_>> {
    let envelope = decode_record(letter.value()?).ok()?;
    let has_header = |name: &str| envelope.headers.iter().any(|header| header.name == name);
    let omitted = envelope.headers.iter().find_map(|header| {
        let text = std::str::from_utf8(header.value?).ok()?;
        let is_marker = header.name == header_names::HEADERS_UNREADABLE;
        let count = is_marker.then(|| text.strip_suffix(OMITTED_SUFFIX))??;
        count.parse::<usize>().ok()
    });
    let own = decode_record(envelope.value?).ok()?;
    let outer_headers: Vec<Header<'_>> = letter.headers().ok()?.collect();
    // If an envelope was dead-lettered again in header format, the outer record is not itself an envelope. The added
    // headers show that.
    let headers = match omitted {
        Some(count) => match_omitted(count, outer_headers),
        None => match_stored(own.headers.iter().map(header).collect(), outer_headers),
    }?;
    let is_envelope = has_header(header_names::TOPIC) && own.key == letter.key();
    is_envelope.then(|| DecodedEnvelope {
        key: own.key,
        value: own.value,
        headers,
        metadata_headers: envelope.headers.iter().map(header).collect(),
    })
}

/// Returns the record's headers, if the dead letter has those that the envelope stores.
///
/// Causal headers that were replaced are dropped, as in header format: a causal engine would reject them in a replay.
fn match_stored<'l>(inner: Vec<Header<'l>>, outer: Vec<Header<'l>>) -> Option<Vec<Header<'l>>> {
    if are_same(&inner, &outer) {
        return Some(inner);
    }
    let inner = without_causal(inner);
    are_same(&inner, &without_causal(outer)).then_some(inner)
}

/// Returns the record's headers, if the dead letter's can be the `count` that the envelope omits.
fn match_omitted(count: usize, outer: Vec<Header<'_>>) -> Option<Vec<Header<'_>>> {
    if outer.len() == count {
        return Some(outer);
    }
    // The count includes the record's causal headers, and the envelope doesn't store how many those were.
    let outer = without_causal(outer);
    (outer.len() <= count).then_some(outer)
}

fn are_same<'l>(inner: &[Header<'l>], outer: &[Header<'l>]) -> bool {
    // A dead letter that was copied to another topic has lost the outer headers of its replay.
    let is_copied = |header: &&Header<'_>| !is_replay_header(header.name_bytes());
    inner
        .iter()
        .filter(is_copied)
        .eq(outer.iter().filter(is_copied))
}

fn without_causal(mut headers: Vec<Header<'_>>) -> Vec<Header<'_>> {
    headers.retain(|header| !is_causal(header.name_bytes()));
    headers
}

fn header<'l>(header: &BlockHeader<'l>) -> Header<'l> {
    Header::new(header.name.as_bytes(), header.value)
}
