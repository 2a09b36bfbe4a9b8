//! Writes a validated payload as JSON.

use std::io::Write as _;

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;

use super::reader::{Invalid, Item, Reader, duration_fields};
use super::schema::Type;

/// Why a value has no JSON.
pub(super) enum Unwritable<'a> {
    Invalid,
    /// The value is the first of these records of a union, and would look like the second.
    Ambiguous([&'a str; 2]),
}

impl From<Invalid> for Unwritable<'_> {
    fn from(_: Invalid) -> Self {
        Self::Invalid
    }
}

pub(super) struct JsonWriter<'a> {
    pub(super) reader: Reader<'a>,
    /// True if a record in a union with several is wrapped as `{"FULL.NAME":..}`, as in Avro's own JSON encoding.
    /// `None` if the user has not decided.
    pub(super) tags_unions: Option<bool>,
    pub(super) output: Vec<u8>,
}

impl<'a> JsonWriter<'a> {
    /// Writes a whole payload. If its type's name is reported beside the JSON, a top-level union is not ambiguous.
    pub(super) fn root(
        &mut self,
        kind: &'a Type,
        is_name_reported: bool,
    ) -> Result<(), Unwritable<'a>> {
        let kind = match self.tags_unions {
            None if is_name_reported => self.reader.branch(kind)?,
            _ => kind,
        };
        self.value(kind)
    }

    fn value(&mut self, kind: &'a Type) -> Result<(), Unwritable<'a>> {
        let types = self.reader.types;
        let branch = self.reader.branch(kind)?;
        if let Type::Record(record) = branch {
            let mut others = types
                .records_in(kind)
                .filter(|other| other.name != record.name);
            match self.tags_unions {
                Some(true) if others.next().is_some() => {
                    return self.container(*b"{}", |json| {
                        json.member(Some(&record.name), |json| json.value(branch))
                    });
                }
                None if let Some(other) = others.find(|other| other.has_same_fields(record)) => {
                    return Err(Unwritable::Ambiguous([&record.name, &other.name]));
                }
                _ => {}
            }
        }
        match self.reader.item(branch)? {
            Item::Null => self.scalar(&()),
            Item::Boolean(value) => self.scalar(&value),
            Item::Int(value) => self.scalar(&value),
            Item::Long(value) => self.scalar(&value),
            Item::Float(value) if value.is_finite() => self.scalar(&value),
            Item::Double(value) if value.is_finite() => self.scalar(&value),
            Item::Float(value) => self.scalar(non_finite(value.into())),
            Item::Double(value) => self.scalar(non_finite(value)),
            Item::Bytes(bytes) => self.quoted(Base64Display::new(bytes, &BASE64_STANDARD)),
            Item::String(text) | Item::Symbol(_, text) => self.scalar(text),
            Item::Decimal(decimal) => self.quoted(decimal),
            Item::Duration(bytes) => self.container(*b"{}", |json| {
                duration_fields(bytes).try_for_each(|(name, number)| {
                    json.member(Some(name), |json| json.scalar(&number))
                })
            }),
            Item::Record(record) => self.container(*b"{}", |json| {
                let mut fields = record.members.iter();
                fields.try_for_each(|field| {
                    json.member(Some(&field.name), |json| json.value(types.get(field.kind)))
                })
            }),
            Item::Array(mut blocks) => self.container(*b"[]", |json| {
                while let Some(item) = json.reader.next_in(&mut blocks)? {
                    json.member(None, |json| json.value(item))?;
                }
                Ok(())
            }),
            Item::Map(mut blocks) => self.container(*b"{}", |json| {
                while let Some(value) = json.reader.next_in(&mut blocks)? {
                    let key = json.reader.string()?;
                    json.member(Some(key), |json| json.value(value))?;
                }
                Ok(())
            }),
        }
    }

    fn scalar(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Unwritable<'a>> {
        serde_json::to_writer(&mut self.output, value).map_err(|_| Unwritable::Invalid)
    }

    /// Writes a string that needs no escaping.
    fn quoted(&mut self, text: impl std::fmt::Display) -> Result<(), Unwritable<'a>> {
        write!(self.output, "\"{text}\"").map_err(|_| Unwritable::Invalid)
    }

    fn container(
        &mut self,
        [open, close]: [u8; 2],
        members: impl FnOnce(&mut Self) -> Result<(), Unwritable<'a>>,
    ) -> Result<(), Unwritable<'a>> {
        self.output.push(open);
        members(self)?;
        self.output.pop_if(|last| *last == b',');
        self.output.push(close);
        Ok(())
    }

    fn member(
        &mut self,
        name: Option<&str>,
        value: impl FnOnce(&mut Self) -> Result<(), Unwritable<'a>>,
    ) -> Result<(), Unwritable<'a>> {
        if let Some(name) = name {
            self.scalar(name)?;
            self.output.push(b':');
        }
        value(self)?;
        self.output.push(b',');
        Ok(())
    }
}

/// Returns the word of Protobuf's JSON mapping for a number that JSON lacks.
fn non_finite(value: f64) -> &'static str {
    match value {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}
