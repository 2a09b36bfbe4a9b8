//! Bounds on the depth and the decoded size of a value.
//!
//! A few bytes of Avro can stand for a billion nulls. So each value is first read without keeping anything, against a
//! [`Budget`]. That pass also finds damaged values, without their contents in the error.

use std::cell::Cell;
use std::{fmt, io};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use keyway::Reason;
use serde::{Serialize, de};
use serde_json::ser::Formatter;

/// The default max decoded size: about what the largest record that Kafka accepts by default can reach, if it
/// consists of one-byte numbers.
pub(crate) const DEFAULT_MAX_DECODED_BYTES: usize = 32 << 20;

/// The max nesting of records, messages, arrays and maps. Protobuf's own limit is 100.
pub(crate) const MAX_DEPTH: usize = 64;

/// The max nesting of the JSON of an Avro schema. It is the default of Jackson, with which Java's registries parse.
pub(crate) const MAX_SCHEMA_DEPTH: usize = 1_000;

/// The size that is counted for each number, string or container: that of a `serde_json::Value`.
pub(crate) const BYTES_PER_VALUE: usize = 32;

/// What one value may still use. It remembers the limit that was exceeded, since decoders rewrite errors.
pub(crate) struct Budget {
    max_bytes: usize,
    used: Cell<usize>,
    is_too_deep: Cell<bool>,
}

/// A limit is exceeded; see [`Budget::error_or`].
pub(crate) struct Exceeded;

impl Budget {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            used: Cell::new(0),
            is_too_deep: Cell::new(false),
        }
    }

    pub(crate) fn spend(&self, bytes: usize) -> Result<(), Exceeded> {
        self.used.set(self.used.get().saturating_add(bytes));
        if self.used.get() > self.max_bytes {
            Err(Exceeded)
        } else {
            Ok(())
        }
    }

    /// Returns the depth of a container's contents.
    pub(crate) fn descend(&self, depth: usize) -> Result<usize, Exceeded> {
        self.is_too_deep.set(depth >= MAX_DEPTH);
        if depth >= MAX_DEPTH {
            Err(Exceeded)
        } else {
            Ok(depth + 1)
        }
    }

    /// Returns the error for an exceeded limit, if there is one.
    pub(crate) fn exceeded(&self) -> Option<Reason> {
        if self.is_too_deep.get() {
            return Some(format!("it is nested deeper than {MAX_DEPTH} levels").into());
        }
        let max = self.max_bytes;
        (self.used.get() > max).then(|| {
            format!("it is larger than {max} bytes when decoded (max_decoded_bytes)").into()
        })
    }

    /// Returns the error for an exceeded limit, or else `other`.
    pub(crate) fn error_or(&self, other: impl fmt::Display) -> Reason {
        self.exceeded().unwrap_or_else(|| Reason::of(other))
    }

    /// Writes compact JSON, with bytes in base64.
    pub(crate) fn to_json(&self, value: &impl Serialize) -> Result<String, serde_json::Error> {
        let mut output = BoundedOutput {
            budget: self,
            bytes: Vec::new(),
        };
        let formatter = BoundedFormatter {
            budget: self,
            depth: 0,
        };
        value.serialize(&mut serde_json::Serializer::with_formatter(
            &mut output,
            formatter,
        ))?;
        String::from_utf8(output.bytes).map_err(de::Error::custom)
    }
}

impl Exceeded {
    fn io(self) -> io::Error {
        io::ErrorKind::OutOfMemory.into()
    }
}

struct BoundedOutput<'b> {
    budget: &'b Budget,
    bytes: Vec<u8>,
}

impl io::Write for BoundedOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.budget.spend(bytes.len()).map_err(Exceeded::io)?;
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits the depth again, since Protobuf's `Any` is unpacked only while it is written.
struct BoundedFormatter<'b> {
    budget: &'b Budget,
    depth: usize,
}

impl Formatter for BoundedFormatter<'_> {
    fn begin_object<W: ?Sized + io::Write>(&mut self, output: &mut W) -> io::Result<()> {
        self.depth = self.budget.descend(self.depth).map_err(Exceeded::io)?;
        output.write_all(b"{")
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, output: &mut W) -> io::Result<()> {
        self.depth -= 1;
        output.write_all(b"}")
    }

    fn write_byte_array<W: ?Sized + io::Write>(
        &mut self,
        output: &mut W,
        bytes: &[u8],
    ) -> io::Result<()> {
        write!(output, "\"{}\"", BASE64_STANDARD.encode(bytes))
    }
}
