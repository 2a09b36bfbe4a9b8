//! Schema Registry's id headers. Readers prefer them to an id inside the bytes, so one that is copied from a record may
//! stay only with the key or value that it describes.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;

use crate::api::record::Record;

const KEY_HEADER: &[u8] = b"__key_schema_id";
const VALUE_HEADER: &[u8] = b"__value_schema_id";

/// A key or a value.
type Bytes<'b> = Option<&'b [u8]>;

/// The schema id headers that were copied from records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopiedSchemaIds(Vec<CopiedId>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct CopiedId {
    name: &'static [u8],
    id: Option<Vec<u8>>,
    /// The hash of the key or value that it describes.
    described: u64,
}

fn hash_described(name: &[u8], key: Bytes<'_>, value: Bytes<'_>) -> u64 {
    FixedState::default().hash_one(if name == KEY_HEADER { key } else { value })
}

impl CopiedSchemaIds {
    /// Remembers a header of `record`, if it has a schema id.
    pub fn add(&mut self, record: &Record, name: &[u8], id: Bytes<'_>) {
        if let Some(name) = [KEY_HEADER, VALUE_HEADER]
            .into_iter()
            .find(|it| *it == name)
        {
            self.0.push(CopiedId {
                name,
                id: id.map(Vec::from),
                described: hash_described(name, record.key(), record.value()),
            });
        }
    }

    /// Removes the copied headers that describe another key or value than these.
    pub fn remove_stale<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        headers: &mut Vec<(N, Option<V>)>,
        key: Bytes<'_>,
        value: Bytes<'_>,
    ) {
        for copied in &self.0 {
            if copied.described == hash_described(copied.name, key, value) {
                continue;
            }
            let is_copy = |(name, id): &(N, Option<V>)| {
                name.as_ref() == copied.name && id.as_ref().map(V::as_ref) == copied.id.as_deref()
            };
            // An equal header that the application has added itself stays.
            if let Some(at) = headers.iter().position(is_copy) {
                headers.remove(at);
            }
        }
    }
}
