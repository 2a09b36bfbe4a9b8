//! Tells a torn last block of a record file from other damage.
//!
//! A corrupt length that points past the end of the file reads like a torn write, and truncating there would delete all
//! later blocks. So a tail counts as torn only if no intact block begins within it.

use keyway_records::RecordReader;

/// Max bytes that the search checks, a second's work. Each position of a binary value may look like a long block.
const MAX_CHECKED_BYTES: usize = 1 << 30;

/// The size of a block's checksum. Any file that is no longer reads like a torn block.
const CHECKSUM_BYTES: usize = 4;

/// Returns true if `tail`, the bytes from `offset` to the end of the file, can only be one incomplete block.
pub(super) fn is_torn(offset: u64, tail: &[u8]) -> bool {
    if offset == 0 && tail.len() <= CHECKSUM_BYTES {
        return false;
    }
    let mut checked = 0;
    (1..tail.len()).all(|start| {
        let mut rest = &tail[start..];
        let available = rest.len();
        let mut blocks = RecordReader::new(&mut rest).with_max_block_bytes(available as u64);
        let is_block = blocks.read().is_ok();
        checked += available - rest.len();
        !is_block && checked < MAX_CHECKED_BYTES
    })
}
