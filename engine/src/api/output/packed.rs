//! A record's outputs in one buffer, on their way from a worker to the producer.
//!
//! An [`Output`] has several allocations. The worker frees them cheaply, while they are in its cache; another thread does not.
//!
//! ```text
//!   buffer = the start of each output, then the outputs
//!   output = fields: topic, partition, timestamp, key, value, and each header's name and value
//!   field  = NULL | length in a byte, bytes | LONG, length in a word, bytes
//! ```

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use keyway_causal::Lineage;

use super::Output;
use crate::kafka::{Outgoing, RawHeader, prefetch_value};

/// Small outputs share buffers of this size. One that waits for long keeps no more memory than that.
const CHUNK_BYTES: usize = 2_048;

/// Outputs above this size get a buffer of their own.
const MAX_SHARED_BYTES: usize = CHUNK_BYTES / 4;

const WORD: usize = size_of::<usize>();
const NULL: u8 = u8::MAX;
const LONG: u8 = u8::MAX - 1;

thread_local! {
    /// The unused part of this thread's latest chunk.
    static CHUNK: RefCell<BytesMut> = RefCell::default();
}

#[derive(Clone, Default)]
pub(crate) struct PackedOutputs {
    bytes: Bytes,
    /// For each output, if any has one. A thin pointer keeps the writer's jobs small enough to be moved without `memcpy`.
    lineages: Option<Arc<Vec<Option<Arc<Lineage>>>>>,
}

impl PackedOutputs {
    pub(crate) fn new(outputs: &[Output]) -> Self {
        Self::default().followed_by(outputs)
    }

    /// Returns a copy with more outputs at its end.
    pub(crate) fn followed_by(&self, outputs: &[Output]) -> Self {
        let count = self.len() + outputs.len();
        let max_bytes = self.bytes.len() + outputs.iter().map(max_packed_bytes).sum::<usize>();
        let bytes = build(max_bytes, |buffer| {
            buffer.put_bytes(0, count * WORD);
            for index in 0..count {
                let start = buffer.len().to_ne_bytes();
                buffer[index * WORD..][..WORD].copy_from_slice(&start);
                match self.fields(index) {
                    Some(fields) => buffer.extend_from_slice(fields.0),
                    None => put_output(buffer, &outputs[index - self.len()]),
                }
            }
        });
        let mut lineages = self.lineages.clone();
        if outputs.iter().any(|output| output.lineage.is_some()) {
            let lineages = Arc::make_mut(lineages.get_or_insert_default());
            lineages.resize(self.len(), None);
            lineages.extend(outputs.iter().map(|output| output.lineage.clone()));
        }
        Self { bytes, lineages }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.start(0).map_or(0, |start| start / WORD)
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<PackedOutput<'_>> {
        let mut fields = self.fields(index)?;
        Some(PackedOutput {
            topic: std::str::from_utf8(fields.next()??).ok()?,
            fields,
            lineage: self
                .lineages
                .as_ref()
                .and_then(|all| all.get(index)?.as_deref()),
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = PackedOutput<'_>> {
        (0..).map_while(|index| self.get(index))
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|output| output.topic)
    }

    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_value(&self.bytes[..]);
    }

    #[inline]
    fn start(&self, index: usize) -> Option<usize> {
        Some(usize::from_ne_bytes(
            *self.bytes.get(index * WORD..)?.first_chunk()?,
        ))
    }

    #[inline]
    fn fields(&self, index: usize) -> Option<Fields<'_>> {
        let end = match self.len().checked_sub(index + 1)? {
            0 => self.bytes.len(),
            _ => self.start(index + 1)?,
        };
        self.bytes.get(self.start(index)?..end).map(Fields)
    }
}

impl fmt::Debug for PackedOutputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.topics()).finish()
    }
}

/// One of a record's outputs.
pub(crate) struct PackedOutput<'p> {
    pub(crate) topic: &'p str,
    fields: Fields<'p>,
    lineage: Option<&'p Lineage>,
}

impl<'p> PackedOutput<'p> {
    /// The bytes of key, value and headers, with their lengths.
    pub(crate) fn size(&self) -> usize {
        self.fields.0.len()
    }

    /// Returns the lineage header that goes with `stamp`, if the output has one.
    pub(crate) fn lineage_header(&self, stamp: Option<&[u8]>) -> Option<Vec<u8>> {
        self.lineage?.encode(stamp?)
    }

    /// Returns the message, if it has no headers and no timestamp.
    #[inline]
    pub(crate) fn plain(&self) -> Option<Outgoing<'p>> {
        let (message, headers) = self.split();
        (message.timestamp.is_none() && headers.0.is_empty()).then_some(message)
    }

    /// Returns the message without headers, and its headers.
    #[inline]
    pub(crate) fn unpack(&self) -> (Outgoing<'p>, Vec<RawHeader<'p>>) {
        let (message, mut fields) = self.split();
        let mut next = || fields.next().flatten();
        (
            message,
            std::iter::from_fn(|| Some((next()?, next()))).collect(),
        )
    }

    #[inline]
    fn split(&self) -> (Outgoing<'p>, Fields<'p>) {
        let mut fields = self.fields.clone();
        let mut next = || fields.next().flatten();
        let message = Outgoing {
            topic: self.topic,
            partition: next()
                .and_then(<[u8]>::first_chunk)
                .copied()
                .map(i32::from_ne_bytes),
            timestamp: next()
                .and_then(<[u8]>::first_chunk)
                .copied()
                .map(i64::from_ne_bytes),
            key: next(),
            value: next(),
            headers: &[],
        };
        (message, fields)
    }
}

#[derive(Clone)]
struct Fields<'p>(&'p [u8]);

impl<'p> Iterator for Fields<'p> {
    type Item = Option<&'p [u8]>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (len, rest) = match self.0.split_first()? {
            (&NULL, rest) => (None, rest),
            (&LONG, rest) => {
                let (len, rest) = rest.split_first_chunk()?;
                (Some(usize::from_ne_bytes(*len)), rest)
            }
            (&len, rest) => (Some(len.into()), rest),
        };
        let field;
        (field, self.0) = rest.split_at_checked(len.unwrap_or(0))?;
        Some(len.map(|_| field))
    }
}

/// Returns what `fill` writes, which is at most `max_bytes`.
fn build(max_bytes: usize, fill: impl Fn(&mut BytesMut)) -> Bytes {
    let in_chunk = |chunk: &RefCell<BytesMut>| {
        let chunk = &mut *chunk.borrow_mut();
        if chunk.capacity() < max_bytes {
            *chunk = BytesMut::with_capacity(CHUNK_BYTES);
        }
        fill(chunk);
        chunk.split()
    };
    let shared = (max_bytes <= MAX_SHARED_BYTES).then(|| CHUNK.try_with(in_chunk).ok());
    let buffer = shared.flatten().unwrap_or_else(|| {
        let mut own = BytesMut::with_capacity(max_bytes);
        fill(&mut own);
        own
    });
    buffer.freeze()
}

fn max_packed_bytes(output: &Output) -> usize {
    let fields = 5 + 2 * (output.headers.len() + output.replay_headers.len());
    WORD + output.topic.len() + output.size() + fields * (1 + size_of::<u64>())
}

fn put_output(buffer: &mut BytesMut, output: &Output) {
    put_field(buffer, Some(output.topic.as_bytes()));
    put_field(buffer, output.partition.map(i32::to_ne_bytes));
    put_field(buffer, output.timestamp.map(i64::to_ne_bytes));
    put_field(buffer, output.key.as_deref());
    put_field(buffer, output.value.as_deref());
    if output.headers.is_empty() && output.replay_headers.is_empty() {
        return;
    }
    for (name, value) in output.raw_headers() {
        put_field(buffer, Some(name));
        put_field(buffer, value);
    }
}

#[inline]
fn put_field(buffer: &mut BytesMut, field: Option<impl AsRef<[u8]>>) {
    let Some(bytes) = field.as_ref().map(AsRef::as_ref) else {
        return buffer.extend_from_slice(&[NULL]);
    };
    match u8::try_from(bytes.len()) {
        Ok(len @ ..LONG) => buffer.extend_from_slice(&[len]),
        _ => {
            buffer.extend_from_slice(&[LONG]);
            buffer.extend_from_slice(&bytes.len().to_ne_bytes());
        }
    }
    buffer.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_survive_packing() {
        let mut all = Vec::new();
        for len in (0..600).chain([CHUNK_BYTES, 100_000]) {
            let bytes = vec![len as u8; len];
            let outputs = [
                Output::to("a").value(bytes.clone()),
                Output::to(""),
                Output::to("é")
                    .key(bytes.clone())
                    .partition(-1)
                    .timestamp(i64::MIN)
                    .null_header("")
                    .header(bytes, ""),
            ];
            let (first, rest) = outputs.split_at(len % 4);
            all.push((PackedOutputs::new(first), first.to_vec()));
            all.push((
                PackedOutputs::new(first).followed_by(rest),
                outputs.to_vec(),
            ));
        }
        for (packed, outputs) in all {
            assert_eq!([packed.len(), packed.iter().count()], [outputs.len(); 2]);
            assert!(packed.bytes.len() <= outputs.iter().map(max_packed_bytes).sum());
            for (packed, output) in packed.iter().zip(&outputs) {
                assert_eq!(
                    packed.unpack(),
                    (output.outgoing(&[]), output.raw_headers())
                );
            }
        }
    }
}
