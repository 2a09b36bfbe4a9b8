//! Reads, searches and rewrites frames of Kafka's protocol.

use std::io::{self, Read};
use std::net::TcpStream;

pub(super) fn contains(frame: &[u8], part: impl AsRef<[u8]>) -> bool {
    let part = part.as_ref();
    frame.windows(part.len()).any(|bytes| bytes == part)
}

/// Replaces each `old` by `new`, which has the same length and differs.
pub(super) fn replace_all(bytes: &mut [u8], old: &[u8], new: &[u8]) {
    while let Some(at) = bytes.windows(old.len()).position(|window| window == old) {
        bytes[at..at + new.len()].copy_from_slice(new);
    }
}

pub(crate) fn read_frame(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut frame)?;
    Ok(frame)
}

/// Copies a response in Kafka's flexible encoding, field by field.
pub(super) struct ResponseRewriter<'r> {
    pub(super) rest: &'r [u8],
    pub(super) copy: Vec<u8>,
}

impl ResponseRewriter<'_> {
    pub(super) fn copy_bytes(&mut self, bytes: usize) {
        let (kept, rest) = self.rest.split_at(bytes);
        self.copy.extend(kept);
        self.rest = rest;
    }

    /// Copies the length prefix of an array or a string, and returns the length.
    pub(super) fn copy_length(&mut self) -> usize {
        let last = self.rest.iter().position(|byte| *byte < 0x80);
        let varint = &self.rest[..=last.expect("a varint")];
        let digits = varint.iter().rev().map(|byte| usize::from(byte & 0x7f));
        let value = digits.fold(0, |value, digit| value << 7 | digit);
        self.copy_bytes(varint.len());
        value.saturating_sub(1)
    }

    pub(super) fn copy_string(&mut self) {
        let length = self.copy_length();
        self.copy_bytes(length);
    }
}

const EMPTY_TAGS_BYTES: usize = 1;
const ERROR_CODE_BYTES: usize = 2;

/// Returns `None` if this ConsumerGroupHeartbeat response assigns no partition.
pub(super) fn without_assignment(response: &[u8]) -> Option<Vec<u8>> {
    const NULL_AND_EMPTY_TAGS: [u8; 2] = [0xff, 0];
    let mut rewriter = ResponseRewriter {
        rest: response,
        copy: Vec::new(),
    };
    // Copy the correlation id, throttle time, error code and message, member id, epoch and heartbeat interval.
    rewriter.copy_bytes(4 + EMPTY_TAGS_BYTES + 4 + ERROR_CODE_BYTES);
    rewriter.copy_string();
    rewriter.copy_string();
    rewriter.copy_bytes(4 + 4);
    rewriter.copy.extend(NULL_AND_EMPTY_TAGS);
    // An assignment begins with 1, and the number of its topics plus one.
    matches!(rewriter.rest, [1, 2..=u8::MAX, ..]).then_some(rewriter.copy)
}

pub(super) fn set_controller_if_listed(metadata_response: &mut [u8], id: i32) {
    let (id, mut is_listed) = (id.to_be_bytes(), false);
    let mut rewriter = ResponseRewriter {
        rest: metadata_response,
        copy: Vec::new(),
    };
    // Copy the correlation id and the throttle time.
    rewriter.copy_bytes(4 + EMPTY_TAGS_BYTES + 4);
    for _broker in 0..rewriter.copy_length() {
        is_listed |= rewriter.rest.starts_with(&id);
        // Copy the id, host, port and rack.
        rewriter.copy_bytes(4);
        rewriter.copy_string();
        rewriter.copy_bytes(4);
        rewriter.copy_string();
        rewriter.copy_bytes(EMPTY_TAGS_BYTES);
    }
    // Copy the cluster id.
    rewriter.copy_string();
    let at = rewriter.copy.len();
    if is_listed {
        metadata_response[at..at + id.len()].copy_from_slice(&id);
    }
}

pub(super) fn without_metadata(response: &[u8]) -> Vec<u8> {
    const EMPTY_STRING: u8 = 1;
    let mut rewriter = ResponseRewriter {
        rest: response,
        copy: Vec::new(),
    };
    // Copy the correlation id and the throttle time.
    rewriter.copy_bytes(4 + EMPTY_TAGS_BYTES + 4);
    for _group in 0..rewriter.copy_length() {
        rewriter.copy_string();
        for _topic in 0..rewriter.copy_length() {
            rewriter.copy_string();
            for _partition in 0..rewriter.copy_length() {
                // Copy the partition index, the offset and the leader epoch.
                rewriter.copy_bytes(4 + 8 + 4);
                let before = rewriter.copy.len();
                rewriter.copy_string();
                rewriter.copy.truncate(before);
                rewriter.copy.push(EMPTY_STRING);
                rewriter.copy_bytes(ERROR_CODE_BYTES + EMPTY_TAGS_BYTES);
            }
            rewriter.copy_bytes(EMPTY_TAGS_BYTES);
        }
        rewriter.copy_bytes(ERROR_CODE_BYTES + EMPTY_TAGS_BYTES);
    }
    rewriter.copy_bytes(rewriter.rest.len());
    rewriter.copy
}
