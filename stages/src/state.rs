//! The declaration of a fold's state: its changelog, its codec and its schema.

use std::cmp::Ordering;
use std::fmt;

use keyway::Reason;

use crate::changelog::Entry;
use crate::topic::Codec;

type Upgrade<S> = fn(u16, &[u8]) -> Result<S, Reason>;

/// The state that a fold keeps for each key, named by its changelog topic. Declare it as a constant.
pub struct State<C: Codec> {
    pub(crate) name: &'static str,
    pub(crate) schema: u16,
    codec: C,
    upgrade: Option<Upgrade<C::Output>>,
}

impl<C: Codec> State<C> {
    /// Declares a state of schema 1. `changelog` is a compacted topic with as many partitions as the fold's source.
    pub const fn new(changelog: &'static str, codec: C) -> Self {
        Self {
            name: changelog,
            schema: 1,
            codec,
            upgrade: None,
        }
    }

    /// Sets the schema version that is written. State of an older schema is decoded by `upgrade`, which gets that
    /// version and the bytes. A newer schema stops the stage, and so does an `Err` from `upgrade`.
    #[must_use]
    pub const fn schema(mut self, schema: u16, upgrade: Upgrade<C::Output>) -> Self {
        self.schema = schema;
        self.upgrade = Some(upgrade);
        self
    }

    /// Returns the changelog's name as it was declared.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Reads the state in an entry of the changelog.
    ///
    /// # Errors
    /// When the codec or the upgrade fails, or the entry's schema is not known.
    pub fn read(&self, entry: &Entry<'_>) -> Result<C::Output, Reason> {
        match (entry.schema.cmp(&self.schema), self.upgrade) {
            (Ordering::Equal, _) => self.codec.decode(entry.state),
            (Ordering::Less, Some(upgrade)) => upgrade(entry.schema, entry.state),
            _ => Err(format!(
                "its schema is {}, and the program's is {}",
                entry.schema, self.schema
            )
            .into()),
        }
    }

    pub(crate) fn write(&self, state: &C::Output) -> Result<Vec<u8>, Reason> {
        match self.codec.encode(state) {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) => {
                Err("the state is encoded as null: return `Step::clear()` to remove it".into())
            }
            Err(reason) => Err(reason.context("the state can't be encoded")),
        }
    }
}

impl<C: Codec> fmt::Debug for State<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "State({}, schema {})", self.name, self.schema)
    }
}
