//! Reads a record file, which is a sequence of appended record blocks.
//!
//! ```text
//!     block | block | block | blo        the last one is torn: its writer crashed
//! ```

use std::io::{self, Read};

use crate::error::ReadError;
use crate::record::{Length, Record, block_length, check_prefix, decode_record};

/// The default maximum block length that a reader accepts. Kafka stores a batch's length in an i32, so no record comes
/// near this; a longer block is corrupt.
const MAX_BLOCK_BYTES: u64 = 1 << 31;

/// Reads blocks until the file ends.
///
/// Memory use is bounded by the longest block actually present, whatever lengths the input declares. It makes small
/// reads, so give it a [`BufReader`](io::BufReader).
///
/// A corrupt length that reaches past the end of the file, but is under the limit, is indistinguishable from a torn
/// write. Any other corruption is reported as [`ReadError::Corrupt`].
#[derive(Debug)]
pub struct RecordReader<R> {
    input: R,
    block: Vec<u8>,
    /// The byte offset of the next block.
    offset: u64,
    max_block_bytes: u64,
    has_ended: bool,
}

impl<R: Read> RecordReader<R> {
    /// Returns a reader for `input`.
    pub const fn new(input: R) -> Self {
        Self {
            input,
            block: Vec::new(),
            offset: 0,
            max_block_bytes: MAX_BLOCK_BYTES,
            has_ended: false,
        }
    }

    /// Sets the maximum block length. The default is 2 GiB.
    #[must_use]
    pub const fn with_max_block_bytes(mut self, bytes: u64) -> Self {
        self.max_block_bytes = bytes;
        self
    }

    /// Returns the total length of the blocks read so far. Truncate a file with a torn write at this offset.
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next record, or `None` at the end and after an error.
    ///
    /// # Errors
    /// If the input fails or ends within a block, or if the block is corrupt.
    pub fn read(&mut self) -> Result<Option<Record<'_>>, ReadError> {
        if self.has_ended {
            return Ok(None);
        }
        // Assume failure; `has_ended` is cleared again once a whole block has been read.
        self.has_ended = true;
        if !self.read_block()? {
            return Ok(None);
        }
        let offset = self.offset;
        let record =
            decode_record(&self.block).map_err(|fault| ReadError::Corrupt { offset, fault })?;
        self.offset += self.block.len() as u64;
        self.has_ended = false;
        Ok(Some(record))
    }

    /// Reads as many bytes as the block declares. Returns false at the end of the file.
    fn read_block(&mut self) -> Result<bool, ReadError> {
        let (offset, limit) = (self.offset, self.max_block_bytes);
        self.block.clear();
        loop {
            let length =
                block_length(&self.block).map_err(|fault| ReadError::Corrupt { offset, fault })?;
            let (Length::AtLeast(needed) | Length::Exactly(needed)) = length;
            if needed > limit {
                return Err(ReadError::TooLong {
                    offset,
                    bytes: needed,
                    limit,
                });
            }
            let is_whole = self
                .fill(needed)
                .map_err(|source| ReadError::Io { offset, source })?;
            let present = self.block.len() as u64;
            if present == 0 {
                return Ok(false);
            }
            if !is_whole {
                // An invalid record header means corruption, not a torn write.
                check_prefix(&self.block).map_err(|fault| ReadError::Corrupt { offset, fault })?;
                return Err(ReadError::Torn {
                    offset,
                    present,
                    needed,
                });
            }
            if matches!(length, Length::Exactly(_)) {
                return Ok(true);
            }
        }
    }

    /// Reads until there are `bytes` bytes of the block. Returns false if the input ends earlier.
    fn fill(&mut self, bytes: u64) -> io::Result<bool> {
        let missing = bytes - self.block.len() as u64;
        // The buffer grows as bytes arrive, not by the declared length.
        let read = self
            .input
            .by_ref()
            .take(missing)
            .read_to_end(&mut self.block)?;
        Ok(read as u64 == missing)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// If the reader preallocated the declared length, this test would allocate two gigabytes and fail.
    #[test]
    fn declared_length_is_not_preallocated() {
        let mut file = [0; 100];
        file[5] = 0x01;
        file[14..18].copy_from_slice(&(i32::MAX as u32).to_be_bytes());
        let mut blocks = RecordReader::new(&file[..]).with_max_block_bytes(u64::MAX);
        let error = blocks.read().unwrap_err();
        assert!(
            matches!(error, ReadError::Torn { present: 100, .. }),
            "{error}"
        );
        assert!(
            blocks.block.capacity() < 10 * file.len(),
            "{}",
            blocks.block.capacity()
        );
    }
}
