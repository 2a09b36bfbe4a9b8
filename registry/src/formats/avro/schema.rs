//! Parses an Avro schema and its references into a graph of types. Only what decoding and encoding need is kept.

use std::collections::HashMap;
use std::sync::Arc;

use keyway::Reason;
use serde::Deserialize as _;
use serde_json::{Map, Value};

use crate::client::Sources;
use crate::json_text;
use crate::limits::MAX_SCHEMA_DEPTH;

/// A type's index in its [`Types`]. Records may be recursive.
#[derive(Clone, Copy, Debug)]
pub(super) struct TypeId(usize);

#[derive(Clone, Debug)]
pub(super) enum Type {
    Null,
    Boolean,
    /// These three have the [variant name](Type::variant_name) of their logical type.
    Int(&'static str),
    Long(&'static str),
    String(&'static str),
    Float,
    Double,
    Bytes(Length),
    /// Sixteen bytes, which a serde type may also have as text.
    FixedUuid(Length),
    Decimal {
        length: Length,
        precision: u32,
        scale: u32,
    },
    /// A decimal whose scale is in each value.
    BigDecimal(Length),
    Duration,
    Enum(Arc<Named<String>>),
    Record(Arc<Named<Field>>),
    Array(TypeId),
    Map(TypeId),
    Union(Arc<[TypeId]>),
}

/// How the end of some bytes is known.
#[derive(Clone, Debug)]
pub(super) enum Length {
    Prefixed,
    Fixed {
        name: Arc<str>,
        size: usize,
    },
    /// Confluent's serializers write a top-level `bytes` type without a length; see [`framing`](super::framing).
    Rest,
}

/// A record with its fields, or an enum with its symbols.
#[derive(Debug)]
pub(super) struct Named<T> {
    pub(super) name: Arc<str>,
    pub(super) members: Vec<T>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) kind: TypeId,
    pub(super) default: Option<Value>,
}

impl Named<Field> {
    /// Returns true if both records have fields of the same names, in any order.
    pub(super) fn has_same_fields(&self, other: &Self) -> bool {
        let is_shared = |field: &Field| other.members.iter().any(|it| it.name == field.name);
        self.members.len() == other.members.len() && self.members.iter().all(is_shared)
    }
}

/// The fields of a duration, each an unsigned little-endian number of four bytes.
pub(super) const DURATION_FIELDS: [&str; 3] = ["months", "days", "milliseconds"];

impl Type {
    /// Returns the full name of a record, an enum or a fixed.
    pub(super) fn full_name(&self) -> Option<&Arc<str>> {
        match self {
            Self::Record(record) => Some(&record.name),
            Self::Enum(symbols) => Some(&symbols.name),
            Self::Bytes(Length::Fixed { name, .. })
            | Self::FixedUuid(Length::Fixed { name, .. })
            | Self::Decimal {
                length: Length::Fixed { name, .. },
                ..
            } => Some(name),
            _ => None,
        }
    }

    /// Returns the name of the variant that stands for this type, if a Rust enum stands for a union.
    pub(super) fn variant_name(&self) -> &str {
        match self {
            Self::Record(record) => &record.name,
            Self::Enum(symbols) => &symbols.name,
            Self::Bytes(Length::Fixed { name, .. })
            | Self::FixedUuid(Length::Fixed { name, .. })
            | Self::Decimal {
                length: Length::Fixed { name, .. },
                ..
            } => name,
            Self::Int(name) | Self::Long(name) | Self::String(name) => name,
            Self::Null => "Null",
            Self::Boolean => "Boolean",
            Self::Float => "Float",
            Self::Double => "Double",
            Self::Bytes(_) | Self::FixedUuid(_) => "Bytes",
            Self::Decimal { .. } => "Decimal",
            Self::BigDecimal(_) => "BigDecimal",
            Self::Duration => "Duration",
            Self::Array(_) => "Array",
            Self::Map(_) => "Map",
            Self::Union(_) => "Union",
        }
    }
}

/// A compiled schema.
#[derive(Debug)]
pub(crate) struct Types {
    all: Vec<Type>,
    root: TypeId,
    unprefixed_decimal: Option<Type>,
}

impl Types {
    pub(crate) fn compile(sources: &Sources) -> Result<Self, Reason> {
        let mut parser = Parser::default();
        let mut parse = |text| parser.parse(&parse_json(text)?, "");
        let root = parse(&sources.text)?;
        for (_, text) in &sources.references {
            parse(text)?;
        }
        let mut all = parser.resolve()?;
        if let Type::Bytes(length @ Length::Prefixed) = &mut all[root.0] {
            *length = Length::Rest;
        }
        Ok(Self {
            unprefixed_decimal: without_length(all[root.0].clone()),
            all,
            root,
        })
    }

    pub(super) fn get(&self, id: TypeId) -> &Type {
        &self.all[id.0]
    }

    /// Returns the records among a union's branches; none for any other type.
    pub(super) fn records_in<'t>(
        &'t self,
        kind: &'t Type,
    ) -> impl Iterator<Item = &'t Named<Field>> {
        let branches: &[TypeId] = match kind {
            Type::Union(branches) => branches,
            _ => &[],
        };
        branches.iter().filter_map(|id| match self.get(*id) {
            Type::Record(record) => Some(&**record),
            _ => None,
        })
    }

    /// Returns true if these are the branches of a union of null and one other type.
    pub(super) fn is_optional(&self, branches: &[TypeId]) -> bool {
        branches.len() == 2
            && branches
                .iter()
                .any(|id| matches!(self.get(*id), Type::Null))
    }

    pub(super) fn root(&self) -> &Type {
        self.get(self.root)
    }

    /// Returns the root in Confluent's framing, if it is a decimal that otherwise has a length.
    pub(super) fn unprefixed_decimal(&self) -> Option<&Type> {
        self.unprefixed_decimal.as_ref()
    }
}

fn without_length(mut decimal: Type) -> Option<Type> {
    match &mut decimal {
        Type::Decimal {
            length: length @ Length::Prefixed,
            ..
        }
        | Type::BigDecimal(length) => *length = Length::Rest,
        _ => return None,
    }
    Some(decimal)
}

/// Bounds the nesting of a document, and so the parser's recursion. `serde_json`'s own limit of 128 is too low, since one
/// level of a value takes up to four in its schema.
fn parse_json(text: &str) -> Result<Value, Reason> {
    if json_text::measure(text.as_bytes()).depth > MAX_SCHEMA_DEPTH {
        return Err(format!("its JSON is nested deeper than {MAX_SCHEMA_DEPTH} levels").into());
    }
    let mut reader = serde_json::Deserializer::from_str(text);
    reader.disable_recursion_limit();
    let document = Value::deserialize(&mut reader).map_err(Reason::of)?;
    reader.end().map_err(Reason::of)?;
    Ok(document)
}

#[derive(Default)]
struct Parser {
    all: Vec<Type>,
    /// The first definition of each full name.
    defined: HashMap<Arc<str>, TypeId>,
    /// Each use of a name: its placeholder, the name as written, and its namespace. A later document may define it.
    uses: Vec<(TypeId, String, String)>,
}

impl Parser {
    fn add(&mut self, kind: Type) -> TypeId {
        let id = TypeId(self.all.len());
        if let Some(name) = kind.full_name() {
            self.defined.entry(Arc::clone(name)).or_insert(id);
        }
        self.all.push(kind);
        id
    }

    fn parse(&mut self, schema: &Value, namespace: &str) -> Result<TypeId, Reason> {
        match schema {
            Value::String(name) => self.parse_type(name, &Map::new(), namespace),
            Value::Object(object) => match attribute(object, "type")? {
                Value::String(name) => self.parse_type(name, object, namespace),
                nested => self.parse(nested, namespace),
            },
            Value::Array(branches) => {
                let branches = branches.iter().map(|branch| self.parse(branch, namespace));
                let branches: Arc<[TypeId]> = branches.collect::<Result<_, _>>()?;
                if branches
                    .iter()
                    .any(|id| matches!(self.all[id.0], Type::Union(_)))
                {
                    return Err("a union directly contains a union".into());
                }
                Ok(self.add(Type::Union(branches)))
            }
            _ => Err("a type must be a name, an object or an array".into()),
        }
    }

    /// Parses a type with its attributes. An unknown or invalid logical type is ignored, as the specification says.
    fn parse_type(
        &mut self,
        kind: &str,
        object: &Map<String, Value>,
        namespace: &str,
    ) -> Result<TypeId, Reason> {
        let logical = object.get("logicalType").and_then(Value::as_str);
        let parsed = match (kind, logical.unwrap_or_default()) {
            ("null", _) => Type::Null,
            ("boolean", _) => Type::Boolean,
            ("int", "date") => Type::Int("Date"),
            ("int", "time-millis") => Type::Int("TimeMillis"),
            ("int", _) => Type::Int("Int"),
            ("long", "time-micros") => Type::Long("TimeMicros"),
            ("long", "timestamp-millis") => Type::Long("TimestampMillis"),
            ("long", "timestamp-micros") => Type::Long("TimestampMicros"),
            ("long", _) => Type::Long("Long"),
            ("float", _) => Type::Float,
            ("double", _) => Type::Double,
            ("string", "uuid") => Type::String("Uuid"),
            ("string", _) => Type::String("String"),
            ("bytes", "big-decimal") => Type::BigDecimal(Length::Prefixed),
            ("bytes", "decimal") => decimal(object, Length::Prefixed),
            ("bytes", _) => Type::Bytes(Length::Prefixed),
            // Without attributes, these words can only be names.
            ("array", _) if !object.is_empty() => {
                Type::Array(self.parse(attribute(object, "items")?, namespace)?)
            }
            ("map", _) if !object.is_empty() => {
                Type::Map(self.parse(attribute(object, "values")?, namespace)?)
            }
            ("fixed", logical) if !object.is_empty() => {
                return self.parse_fixed(object, logical, namespace);
            }
            ("enum", _) if !object.is_empty() => parse_enum(object, namespace)?,
            ("record" | "error", _) if !object.is_empty() => {
                self.parse_record(object, namespace)?
            }
            (name, _) => {
                let placeholder = self.add(Type::Null);
                self.uses
                    .push((placeholder, name.to_owned(), namespace.to_owned()));
                return Ok(placeholder);
            }
        };
        Ok(self.add(parsed))
    }

    fn parse_fixed(
        &mut self,
        object: &Map<String, Value>,
        logical: &str,
        namespace: &str,
    ) -> Result<TypeId, Reason> {
        let name = defined_name(object, namespace)?;
        let size = attribute(object, "size")?
            .as_u64()
            .and_then(|size| usize::try_from(size).ok());
        let size = size.ok_or_else(|| format!("the size of {name} is not a number"))?;
        let length = Length::Fixed {
            name: Arc::clone(&name),
            size,
        };
        let id = self.add(match (logical, size) {
            ("decimal", _) => decimal(object, length),
            ("duration", 12) => Type::Duration,
            ("uuid", 16) => Type::FixedUuid(length),
            _ => Type::Bytes(length),
        });
        self.defined.entry(name).or_insert(id);
        Ok(id)
    }

    fn parse_record(
        &mut self,
        object: &Map<String, Value>,
        namespace: &str,
    ) -> Result<Type, Reason> {
        let name = defined_name(object, namespace)?;
        let (namespace, _) = name.rsplit_once('.').unwrap_or_default();
        let field = |field: &Value| match (field["name"].as_str(), field.get("type")) {
            (Some(name), Some(kind)) => Ok(Field {
                name: name.to_owned(),
                kind: self.parse(kind, namespace)?,
                default: field.get("default").cloned(),
            }),
            _ => Err(Reason::from(format!(
                "a field of {name} lacks its name or type"
            ))),
        };
        let members = list(object, "fields")?
            .iter()
            .map(field)
            .collect::<Result<_, _>>()?;
        Ok(Type::Record(Arc::new(Named { name, members })))
    }

    /// Replaces each placeholder with the type that it names.
    fn resolve(mut self) -> Result<Vec<Type>, Reason> {
        for (placeholder, name, namespace) in &self.uses {
            let qualified = full_name(name, namespace);
            let definition = self.defined.get(&*qualified).or(self.defined.get(&**name));
            let definition =
                definition.ok_or_else(|| format!("the type {qualified} is not defined"))?;
            self.all[placeholder.0] = self.all[definition.0].clone();
        }
        Ok(self.all)
    }
}

fn parse_enum(object: &Map<String, Value>, namespace: &str) -> Result<Type, Reason> {
    let name = defined_name(object, namespace)?;
    let symbols = list(object, "symbols")?
        .iter()
        .map(|symbol| symbol.as_str().map(str::to_owned));
    let members = symbols
        .collect::<Option<_>>()
        .ok_or_else(|| format!("a symbol of {name} is not a string"))?;
    Ok(Type::Enum(Arc::new(Named { name, members })))
}

/// Returns a decimal, or plain bytes if its precision or scale is invalid.
fn decimal(object: &Map<String, Value>, length: Length) -> Type {
    let number = |value: &Value| u32::try_from(value.as_u64()?).ok();
    let max_precision = match length {
        // One bit is the sign.
        Length::Fixed { size, .. } => {
            ((8.0 * size as f64 - 1.0) * std::f64::consts::LOG10_2) as u32
        }
        _ => u32::MAX,
    };
    match (
        object.get("precision").and_then(number),
        object.get("scale").map_or(Some(0), number),
    ) {
        (Some(precision), Some(scale)) if (scale.max(1)..=max_precision).contains(&precision) => {
            Type::Decimal {
                length,
                precision,
                scale,
            }
        }
        _ => Type::Bytes(length),
    }
}

fn attribute<'s>(object: &'s Map<String, Value>, name: &str) -> Result<&'s Value, Reason> {
    object
        .get(name)
        .ok_or_else(|| format!("a type lacks `{name}`").into())
}

fn list<'s>(object: &'s Map<String, Value>, name: &str) -> Result<&'s [Value], Reason> {
    let items = attribute(object, name)?.as_array().map(Vec::as_slice);
    items.ok_or_else(|| format!("`{name}` is not an array").into())
}

fn defined_name(object: &Map<String, Value>, enclosing: &str) -> Result<Arc<str>, Reason> {
    let name = attribute(object, "name")?
        .as_str()
        .ok_or("`name` is not a string")?;
    let namespace = object.get("namespace").and_then(Value::as_str);
    Ok(full_name(name, namespace.unwrap_or(enclosing)).into())
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}
