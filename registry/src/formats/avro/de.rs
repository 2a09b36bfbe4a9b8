//! Deserializes a validated payload into a serde type. Record fields and enum symbols are matched by name.
//!
//! [`variant`] has the rules for Rust enums.

use serde::de::value::{Error, MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{
    self, Deserialize as _, DeserializeSeed, Deserializer, EnumAccess, IgnoredAny, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};
use uuid::Uuid;

use super::reader::{Blocks, Invalid, Item, Reader, duration_fields};
use super::schema::{Field, Type, TypeId};
use super::variant::{self, Selector};
use crate::limits::Budget;

impl From<Invalid> for Error {
    fn from(_: Invalid) -> Self {
        de::Error::custom("the type read a part of a value")
    }
}

/// The next value of a reader.
pub(super) struct Datum<'r, 'de> {
    reader: &'r mut Reader<'de>,
    kind: &'de Type,
    /// The union of which `kind` is a branch, unless an `Option` stands for all of it. Otherwise empty.
    branches: &'de [TypeId],
}

impl<'r, 'de> Datum<'r, 'de> {
    pub(super) fn new(reader: &'r mut Reader<'de>, kind: &'de Type) -> Self {
        Self {
            reader,
            kind,
            branches: &[],
        }
    }

    fn branches(&self) -> &'de [TypeId] {
        match self.kind {
            Type::Union(branches) => branches,
            _ => self.branches,
        }
    }

    fn item(self) -> Result<(Item<'de>, &'r mut Reader<'de>), Error> {
        Ok((self.reader.item(self.kind)?, self.reader))
    }
}

fn visit<'de, V: Visitor<'de>>(
    (item, reader): (Item<'de>, &mut Reader<'de>),
    visitor: V,
) -> Result<V::Value, Error> {
    match item {
        Item::Null => visitor.visit_unit(),
        Item::Boolean(value) => visitor.visit_bool(value),
        Item::Int(value) => visitor.visit_i32(value),
        Item::Long(value) => visitor.visit_i64(value),
        Item::Float(value) => visitor.visit_f32(value),
        Item::Double(value) => visitor.visit_f64(value),
        Item::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
        Item::String(text) | Item::Symbol(_, text) => visitor.visit_borrowed_str(text),
        Item::Decimal(decimal) => visitor.visit_string(decimal.to_string()),
        Item::Duration(bytes) => visitor.visit_map(MapDeserializer::new(duration_fields(bytes))),
        Item::Record(record) => {
            let mut fields = Fields {
                reader,
                remaining: &record.members,
            };
            let value = visitor.visit_map(&mut fields)?;
            // A visitor may stop early.
            IgnoredAny.visit_map(fields).map(|_| value)
        }
        Item::Array(blocks) => {
            let mut items = Items {
                reader,
                blocks,
                next: None,
            };
            let value = visitor.visit_seq(&mut items)?;
            match items.next_element::<IgnoredAny>()? {
                Some(_) => Err(de::Error::custom(
                    "too many items, expected a shorter array",
                )),
                None => Ok(value),
            }
        }
        Item::Map(blocks) => {
            let mut entries = Items {
                reader,
                blocks,
                next: None,
            };
            let value = visitor.visit_map(&mut entries)?;
            IgnoredAny.visit_map(entries).map(|_| value)
        }
    }
}

/// Defines the methods that ask for a wide integer, which a decimal without fraction digits provides too.
macro_rules! integers {
    ($($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visit_integer(self.item()?, visitor)
        }
    )+};
}

fn visit_integer<'de, V: Visitor<'de>>(
    read: (Item<'de>, &mut Reader<'de>),
    visitor: V,
) -> Result<V::Value, Error> {
    if let Item::Decimal(decimal) = read.0
        && let Some(integer) = decimal.integer()
    {
        return match (u64::try_from(integer), i64::try_from(integer)) {
            (_, Ok(signed)) => visitor.visit_i64(signed),
            (Ok(unsigned), _) => visitor.visit_u64(unsigned),
            _ => visitor.visit_i128(integer),
        };
    }
    visit(read, visitor)
}

impl<'de> Deserializer<'de> for Datum<'_, 'de> {
    type Error = Error;

    serde::forward_to_deserialize_any!(bool i8 i16 i32 u8 u16 u32 f32 char unit unit_struct map struct);
    integers!(deserialize_i64 deserialize_i128 deserialize_u128);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visit(self.item()?, visitor)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.item()? {
            (Item::Symbol(index, _), _) => visitor.visit_u64(index as u64),
            read => visit_integer(read, visitor),
        }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.item()? {
            (Item::Decimal(decimal), _) => visitor.visit_f64(
                decimal
                    .to_string()
                    .parse()
                    .map_err(<Error as de::Error>::custom)?,
            ),
            read => visit(read, visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let kind = self.reader.branch(self.kind)?;
        match Self::new(self.reader, kind).item()? {
            (Item::Bytes(bytes), _) if matches!(kind, Type::FixedUuid(_)) => {
                let uuid = Uuid::from_slice(bytes).map_err(|_| Invalid)?;
                visitor.visit_string(uuid.to_string())
            }
            (Item::Bytes(bytes), _) => match str::from_utf8(bytes) {
                Ok(text) => visitor.visit_borrowed_str(text),
                Err(_) => Err(de::Error::custom("invalid bytes, expected UTF-8")),
            },
            read => visit(read, visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.item()? {
            (Item::Duration(bytes), _) => visitor.visit_borrowed_bytes(bytes),
            read => visit(read, visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let types = self.reader.types;
        let branches = match self.branches() {
            branches if types.is_optional(branches) => &[],
            branches => branches,
        };
        match self.reader.branch(self.kind)? {
            Type::Null => visitor.visit_none(),
            kind => visitor.visit_some(Self {
                kind,
                branches,
                ..self
            }),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.item()? {
            (Item::Duration(bytes), _) => {
                SeqDeserializer::new(duration_fields(bytes).map(|(_, number)| number))
                    .deserialize_any(visitor)
            }
            (Item::Bytes(bytes), _) => {
                SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor)
            }
            read => visit(read, visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let branches = self.branches();
        let kind = self.reader.branch(self.kind)?;
        let selector = variant::select(*self.reader, kind, branches, variants);
        visitor.visit_enum(Variant(selector, Self::new(self.reader, kind)))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.item()? {
            (Item::Int(index @ 0..), _) => visitor.visit_u64(index as u64),
            (Item::Long(index @ 0..), _) => visitor.visit_u64(index as u64),
            read => visit(read, visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.reader.skip(self.kind, &Budget::new(usize::MAX), 0)?;
        visitor.visit_unit()
    }
}

/// A value that is read as a variant of an enum.
struct Variant<'r, 'de>(Selector<'de>, Datum<'r, 'de>);

impl<'r, 'de> EnumAccess<'de> for Variant<'r, 'de> {
    type Error = Error;
    type Variant = Datum<'r, 'de>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), Error> {
        match self {
            Self(Selector::Type(name), content) => Ok((
                seed.deserialize(StrDeserializer::<Error>::new(name))?,
                content,
            )),
            Self(Selector::Value, Datum { reader, kind, .. }) => Ok((
                seed.deserialize(Datum::new(reader, kind))?,
                Datum::new(reader, &Type::Null),
            )),
        }
    }
}

impl<'de> VariantAccess<'de> for Datum<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        IgnoredAny::deserialize(self).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_any(visitor)
    }
}

struct Fields<'r, 'de> {
    reader: &'r mut Reader<'de>,
    remaining: &'de [Field],
}

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let name = self
            .remaining
            .first()
            .map(|field| StrDeserializer::new(&field.name));
        name.map(|name| seed.deserialize(name)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let kind = self
            .reader
            .types
            .get(self.remaining.split_off_first().ok_or(Invalid)?.kind);
        seed.deserialize(Datum::new(self.reader, kind))
    }
}

/// The contents of an array or a map.
struct Items<'r, 'de> {
    reader: &'r mut Reader<'de>,
    blocks: Blocks<'de>,
    /// The type of the value whose key was read.
    next: Option<&'de Type>,
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let kind = self.reader.next_in(&mut self.blocks)?;
        kind.map(|kind| seed.deserialize(Datum::new(self.reader, kind)))
            .transpose()
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next = self.reader.next_in(&mut self.blocks)?;
        self.next
            .map(|_| seed.deserialize(Datum::new(self.reader, &Type::String("String"))))
            .transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(Datum::new(self.reader, self.next.take().ok_or(Invalid)?))
    }
}
