//! Serializes a serde type as Avro. The value is first captured whole, so that its fields may come in any order.

use serde::Serialize;
use uuid::Uuid;

use super::content::Content;
use super::schema::{DURATION_FIELDS, Field, Length, Named, Type, TypeId, Types};
use super::variant::branch_named;
use super::{decimal, defaults};

/// Why a value doesn't fit. It names only fields and types of the schema.
type Mismatch = String;

pub(super) fn write(
    types: &Types,
    root: &Type,
    value: &impl Serialize,
    output: &mut Vec<u8>,
) -> Result<(), Mismatch> {
    let captured = serde_content::Serializer::new()
        .human_readable()
        .serialize(value);
    let captured = captured.map_err(|_| "its `Serialize` implementation failed")?;
    Writer::new(types, output).value(root, Content::of(&captured))
}

pub(super) struct Writer<'w> {
    pub(super) types: &'w Types,
    pub(super) output: &'w mut Vec<u8>,
}

impl<'w> Writer<'w> {
    fn new(types: &'w Types, output: &'w mut Vec<u8>) -> Self {
        Self { types, output }
    }

    fn value(&mut self, kind: &Type, content: Content<'_>) -> Result<(), Mismatch> {
        let types = self.types;
        let mismatch = || format!("expected {}", kind.variant_name());
        match (kind, content) {
            (Type::Union(branches), content) => {
                let (index, content) = select_branch(types, branches, content)?;
                self.long(index as i64);
                self.value(types.get(branches[index]), content)
            }
            (_, Content::Named(_, content)) => self.value(kind, *content),
            (Type::Record(record), Content::Entries(entries)) => self.record(record, entries),
            (Type::Array(items), Content::Items(values)) => self
                .block(values.into_iter(), |writer, value| {
                    writer.value(types.get(*items), value)
                }),
            (Type::Map(values), Content::Entries(entries)) => {
                self.block(entries.into_iter(), |writer, (key, value)| {
                    writer.value(&Type::String("String"), key)?;
                    writer.value(types.get(*values), value)
                })
            }
            (
                Type::Decimal {
                    length,
                    precision,
                    scale,
                },
                content,
            ) => {
                let number = content
                    .number_text()
                    .and_then(|text| decimal::parse(&text, Some(*scale)));
                let unscaled = fitting(number.ok_or_else(mismatch)?, *precision)?;
                let unscaled = match length {
                    Length::Fixed { size, .. } => {
                        decimal::sign_extend(&unscaled, *size).ok_or_else(mismatch)?
                    }
                    _ => unscaled,
                };
                self.bytes(length, &unscaled).ok_or_else(mismatch)
            }
            (_, content) => self.scalar(kind, &content).ok_or_else(mismatch),
        }
    }

    fn record(
        &mut self,
        record: &Named<Field>,
        entries: Vec<(Content<'_>, Content<'_>)>,
    ) -> Result<(), Mismatch> {
        let mut values = Vec::from_iter(record.members.iter().map(|_| None));
        for (position, (key, value)) in entries.into_iter().enumerate() {
            let is_named = |field: &Field| key.text().is_some_and(|name| name == field.name);
            let index = if record.members.get(position).is_some_and(is_named) {
                Some(position)
            } else {
                record.members.iter().position(is_named)
            };
            // A map's key may be data.
            let index =
                index.ok_or_else(|| format!("it has a field that {} lacks", record.name))?;
            if values[index].replace(value).is_some() {
                return Err(format!(
                    "it has the field {} twice",
                    record.members[index].name
                ));
            }
        }
        for (field, value) in record.members.iter().zip(values) {
            let kind = self.types.get(field.kind);
            match value {
                Some(value) => self
                    .value(kind, value)
                    .map_err(|error| format!("{}: {error}", field.name))?,
                None => self.omitted(field)?,
            }
        }
        Ok(())
    }

    /// Writes null if the field allows it, since serde may omit a `None`, and otherwise its default.
    fn omitted(&mut self, field: &Field) -> Result<(), Mismatch> {
        let (kind, name) = (self.types.get(field.kind), &field.name);
        self.value(kind, Content::Null)
            .or_else(|_| match &field.default {
                Some(default) => defaults::write(self, kind, default).ok_or_else(|| {
                    format!("missing field {name}, whose default doesn't fit its type")
                }),
                None => Err(format!("missing field {name}")),
            })
    }

    pub(super) fn block<T, E>(
        &mut self,
        mut items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), E>,
    ) -> Result<(), E> {
        if items.len() > 0 {
            self.long(items.len() as i64);
        }
        items.try_for_each(|item| write(self, item))?;
        self.long(0);
        Ok(())
    }

    pub(super) fn scalar(&mut self, kind: &Type, content: &Content<'_>) -> Option<()> {
        match (kind, content) {
            (Type::Null, Content::Null | Content::UnitStruct(_) | Content::UnitVariant("Null")) => {
            }
            (Type::Boolean, Content::Boolean(value)) => self.output.push(u8::from(*value)),
            (Type::Int(_), _) => self.long(content.integer::<i32>()?.into()),
            (Type::Long(_), _) => self.long(content.integer()?),
            (Type::Float, Content::Float(value)) => self.output.extend(value.to_le_bytes()),
            (Type::Float, Content::Double(value)) => {
                self.output.extend((*value as f32).to_le_bytes());
            }
            (Type::Double, Content::Float(value)) => {
                self.output.extend(f64::from(*value).to_le_bytes());
            }
            (Type::Double, Content::Double(value)) => self.output.extend(value.to_le_bytes()),
            (Type::Float, _) => self
                .output
                .extend((content.integer::<i128>()? as f32).to_le_bytes()),
            (Type::Double, _) => self
                .output
                .extend((content.integer::<i128>()? as f64).to_le_bytes()),
            (Type::String(_), _) => self.bytes(&Length::Prefixed, content.text()?.as_bytes())?,
            (Type::Bytes(length), _) => self.bytes(length, &content.bytes()?)?,
            (Type::FixedUuid(length), _) => match content.text().map(Uuid::try_parse) {
                Some(Ok(uuid)) => self.bytes(length, uuid.as_bytes())?,
                _ => self.bytes(length, &content.bytes()?)?,
            },
            (Type::Enum(symbols), _) => {
                let index = match content.text() {
                    Some(text) => symbols.members.iter().position(|symbol| *symbol == text),
                    None => content
                        .integer()
                        .filter(|index| *index < symbols.members.len()),
                };
                self.long(index? as i64);
            }
            (Type::BigDecimal(length), _) => {
                let number = decimal::parse(&content.number_text()?, None)?;
                let mut output = Vec::new();
                let mut inner = Writer::new(self.types, &mut output);
                inner.bytes(&Length::Prefixed, &number.unscaled)?;
                inner.long(number.scale);
                self.bytes(length, &output)?;
            }
            (Type::Duration, _) => self.output.extend(duration_bytes(content)?),
            _ => return None,
        }
        Some(())
    }

    pub(super) fn bytes(&mut self, length: &Length, bytes: &[u8]) -> Option<()> {
        match length {
            Length::Prefixed => self.long(bytes.len() as i64),
            Length::Fixed { size, .. } if *size != bytes.len() => return None,
            Length::Fixed { .. } | Length::Rest => {}
        }
        self.output.extend(bytes);
        Some(())
    }

    /// Writes a zigzag varint.
    pub(super) fn long(&mut self, value: i64) {
        let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
        while zigzag >= 0x80 {
            self.output.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.output.push(zigzag as u8);
    }
}

/// Returns a decimal's unscaled bytes, unless it would need rounding or exceeds the precision. Java rejects both too.
fn fitting(number: decimal::Parsed, precision: u32) -> Result<Vec<u8>, Mismatch> {
    let scale = number.scale;
    if !number.is_exact {
        Err(format!(
            "the decimal has more fraction digits than its scale of {scale}: round it first"
        ))
    } else if number.precision > u64::from(precision) {
        Err(format!(
            "the decimal is too large for precision {precision} and scale {scale}: check it, or raise the schema's precision"
        ))
    } else {
        Ok(number.unscaled)
    }
}

fn duration_bytes(content: &Content<'_>) -> Option<Vec<u8>> {
    let numbers: Vec<&Content<'_>> = match content {
        Content::Bytes(bytes) => return (bytes.len() == 12).then(|| bytes.to_vec()),
        Content::Items(items) if items.len() == DURATION_FIELDS.len() => items.iter().collect(),
        Content::Entries(entries) if entries.len() == DURATION_FIELDS.len() => {
            let field = |name| {
                entries
                    .iter()
                    .find(|(key, _)| key.text().is_some_and(|key| key == name))
            };
            DURATION_FIELDS
                .into_iter()
                .map(|name| Some(&field(name)?.1))
                .collect::<Option<_>>()?
        }
        _ => return None,
    };
    let bytes = numbers
        .into_iter()
        .map(|number| number.integer().map(u32::to_le_bytes));
    Some(bytes.collect::<Option<Vec<_>>>()?.concat())
}

/// Returns the branch that has the value's name, or else the one that suits its kind best.
fn select_branch<'c>(
    types: &Types,
    branches: &[TypeId],
    content: Content<'c>,
) -> Result<(usize, Content<'c>), Mismatch> {
    let kinds = || branches.iter().map(|id| types.get(*id));
    if let Content::Named(name, inner) = content {
        return match branch_named(types, branches, name) {
            Some(index) => Ok((index, *inner)),
            None => select_branch(types, branches, *inner),
        };
    }
    let ranks = || kinds().map(|kind| rank(kind, &content));
    let best = ranks()
        .flatten()
        .min()
        .ok_or("no branch of the union has its type")?;
    match (
        ranks().position(|rank| rank == Some(best)),
        ranks().rposition(|rank| rank == Some(best)),
    ) {
        (Some(first), Some(last)) if first == last => Ok((first, content)),
        _ => Err(
            "several branches of the union fit: use an enum whose variants have their names"
                .to_owned(),
        ),
    }
}

/// Returns how well a branch suits a value, the best first; `None` if it doesn't.
fn rank(kind: &Type, content: &Content<'_>) -> Option<u8> {
    use Content as C;
    let is_fixed = matches!(kind, Type::Bytes(Length::Fixed { .. }) | Type::FixedUuid(_));
    Some(match (content, kind) {
        (_, Type::Int(_)) if content.integer::<i32>().is_none() => return None,
        (_, Type::Long(_)) if content.integer::<i64>().is_none() => return None,
        (C::Null | C::UnitStruct(_), Type::Null)
        | (C::Boolean(_), Type::Boolean)
        | (C::Int(_), Type::Int(_))
        | (C::Long(_), Type::Long(_))
        | (C::Float(_), Type::Float)
        | (C::Double(_), Type::Double)
        | (C::Text(_) | C::UnitStruct(_), Type::String(_))
        | (C::UnitVariant(_) | C::UnitStruct(_), Type::Enum(_))
        | (C::Bytes(_), Type::Bytes(_) | Type::FixedUuid(_))
        | (C::Items(_), Type::Array(_))
        | (C::Entries(_), Type::Record(_) | Type::Map(_)) => 0,
        (C::Int(_), Type::Long(_))
        | (C::Long(_), Type::Int(_))
        | (C::Float(_), Type::Double)
        | (C::Double(_), Type::Float)
        | (C::Text(_), Type::Enum(_))
        | (C::UnitVariant(_) | C::Bytes(_), Type::String(_))
        | (C::Items(_), Type::Bytes(_) | Type::FixedUuid(_)) => 1,
        (
            C::Int(_) | C::Long(_) | C::Float(_) | C::Double(_),
            Type::Decimal { .. } | Type::BigDecimal(_),
        )
        | (C::UnitVariant(_), Type::Null)
        | (C::Bytes(_) | C::Items(_) | C::Entries(_), Type::Duration) => 2,
        (C::Int(_) | C::Long(_), Type::Enum(_)) => 3,
        (
            C::Text(_) | C::UnitStruct(_) | C::UnitVariant(_),
            Type::Bytes(_) | Type::FixedUuid(_),
        ) => 3 + u8::from(is_fixed),
        (C::Text(_), Type::Decimal { .. } | Type::BigDecimal(_)) => 5,
        (C::Int(_) | C::Long(_), Type::Double) => 6,
        (C::Int(_) | C::Long(_), Type::Float) => 7,
        _ => return None,
    })
}
