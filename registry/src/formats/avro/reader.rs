//! Reads Avro's binary encoding, one value at a time. Validation, serde and JSON all read through this.

use super::decimal::Decimal;
use super::schema::{DURATION_FIELDS, Field, Length, Named, Type, Types};
use crate::limits::{BYTES_PER_VALUE, Budget, Exceeded};

/// The payload is truncated or damaged, or exceeds its [`Budget`].
#[derive(Debug)]
pub(super) struct Invalid;

impl From<Exceeded> for Invalid {
    fn from(_: Exceeded) -> Self {
        Self
    }
}

/// A value, or the start of a container whose contents follow.
pub(super) enum Item<'a> {
    Null,
    Boolean(bool),
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    Bytes(&'a [u8]),
    String(&'a str),
    Symbol(usize, &'a str),
    Decimal(Decimal<'a>),
    Duration(&'a [u8; 12]),
    Record(&'a Named<Field>),
    Array(Blocks<'a>),
    Map(Blocks<'a>),
}

/// The position in an array or a map.
pub(super) struct Blocks<'a> {
    kind: &'a Type,
    /// The items that remain in the current block; `None` after the last block.
    remaining: Option<u64>,
}

#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) types: &'a Types,
    pub(super) rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Reads which branch of a union follows. Returns any other type unchanged.
    pub(super) fn branch(&mut self, kind: &'a Type) -> Result<&'a Type, Invalid> {
        match kind {
            Type::Union(branches) => {
                Ok(self.types.get(*branches.get(self.size()?).ok_or(Invalid)?))
            }
            _ => Ok(kind),
        }
    }

    pub(super) fn item(&mut self, kind: &'a Type) -> Result<Item<'a>, Invalid> {
        let types = self.types;
        let blocks = |id| Blocks {
            kind: types.get(id),
            remaining: Some(0),
        };
        Ok(match self.branch(kind)? {
            Type::Null => Item::Null,
            Type::Boolean => match self.array()? {
                [byte @ 0..=1] => Item::Boolean(*byte == 1),
                _ => return Err(Invalid),
            },
            Type::Int(_) => Item::Int(self.long()?.try_into().map_err(|_| Invalid)?),
            Type::Long(_) => Item::Long(self.long()?),
            Type::Float => Item::Float(f32::from_le_bytes(*self.array()?)),
            Type::Double => Item::Double(f64::from_le_bytes(*self.array()?)),
            Type::Bytes(length) | Type::FixedUuid(length) => Item::Bytes(self.bytes(length)?),
            Type::String(_) => Item::String(self.string()?),
            Type::Enum(symbols) => {
                let index = self.size()?;
                Item::Symbol(index, symbols.members.get(index).ok_or(Invalid)?)
            }
            Type::Decimal { length, scale, .. } => Item::Decimal(Decimal {
                unscaled: self.bytes(length)?,
                scale: (*scale).into(),
            }),
            Type::BigDecimal(length) => Item::Decimal(self.big_decimal(length)?),
            Type::Duration => Item::Duration(self.array()?),
            Type::Record(record) => Item::Record(record),
            Type::Array(items) => Item::Array(blocks(*items)),
            Type::Map(values) => Item::Map(blocks(*values)),
            // No schema has a union in a union.
            Type::Union(_) => return Err(Invalid),
        })
    }

    /// Returns the type of the next item, or `None` at the end. In a map, a [key](Self::string) precedes the item.
    pub(super) fn next_in(&mut self, blocks: &mut Blocks<'a>) -> Result<Option<&'a Type>, Invalid> {
        if blocks.remaining == Some(0) {
            let count = self.long()?;
            if count < 0 {
                // The block's size in bytes.
                self.size()?;
            }
            blocks.remaining = Some(count.unsigned_abs());
        }
        blocks.remaining = blocks.remaining.and_then(|count| count.checked_sub(1));
        Ok(blocks.remaining.map(|_| blocks.kind))
    }

    pub(super) fn string(&mut self) -> Result<&'a str, Invalid> {
        str::from_utf8(self.bytes(&Length::Prefixed)?).map_err(|_| Invalid)
    }

    /// Reads a whole value without keeping it, and counts it against the budget.
    pub(super) fn skip(
        &mut self,
        kind: &'a Type,
        budget: &Budget,
        depth: usize,
    ) -> Result<(), Invalid> {
        let size = match self.item(kind)? {
            Item::Bytes(bytes) => bytes.len(),
            Item::String(text) | Item::Symbol(_, text) => text.len(),
            Item::Decimal(decimal) => decimal.cost(),
            Item::Duration(_) => 2 * DURATION_FIELDS.len() * BYTES_PER_VALUE,
            Item::Record(record) => {
                let depth = budget.descend(depth)?;
                for field in &record.members {
                    budget.spend(BYTES_PER_VALUE + field.name.len())?;
                    self.skip(self.types.get(field.kind), budget, depth)?;
                }
                0
            }
            Item::Array(mut blocks) => {
                let depth = budget.descend(depth)?;
                while let Some(item) = self.next_in(&mut blocks)? {
                    self.skip(item, budget, depth)?;
                }
                0
            }
            Item::Map(mut blocks) => {
                let depth = budget.descend(depth)?;
                while let Some(value) = self.next_in(&mut blocks)? {
                    budget.spend(BYTES_PER_VALUE + self.string()?.len())?;
                    self.skip(value, budget, depth)?;
                }
                0
            }
            _ => 0,
        };
        Ok(budget.spend(size.saturating_add(BYTES_PER_VALUE))?)
    }

    fn big_decimal(&mut self, length: &Length) -> Result<Decimal<'a>, Invalid> {
        let rest = self.bytes(length)?;
        let mut inner = Self { rest, ..*self };
        let decimal = Decimal {
            unscaled: inner.bytes(&Length::Prefixed)?,
            scale: inner.long()?,
        };
        inner.rest.is_empty().then_some(decimal).ok_or(Invalid)
    }

    /// Reads a zigzag varint.
    fn long(&mut self) -> Result<i64, Invalid> {
        let mut zigzag = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = *self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err(Invalid)
    }

    fn size(&mut self) -> Result<usize, Invalid> {
        self.long()?.try_into().map_err(|_| Invalid)
    }

    fn bytes(&mut self, length: &Length) -> Result<&'a [u8], Invalid> {
        let size = match length {
            Length::Prefixed => self.size()?,
            Length::Fixed { size, .. } => *size,
            Length::Rest => self.rest.len(),
        };
        self.rest.split_off(..size).ok_or(Invalid)
    }

    fn array<const N: usize>(&mut self) -> Result<&'a [u8; N], Invalid> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(Invalid)?;
        self.rest = rest;
        Ok(array)
    }
}

/// Returns a duration's fields with their names.
pub(super) fn duration_fields(bytes: &[u8; 12]) -> impl Iterator<Item = (&'static str, u32)> {
    let numbers = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes);
    DURATION_FIELDS.into_iter().zip(numbers)
}
