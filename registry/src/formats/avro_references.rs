//! Joins an Avro schema and its references into one document, in which each named type is defined at its first use.

use std::collections::{BTreeMap, BTreeSet};

use keyway::Reason;
use serde_json::{Map, Value};

use crate::client::Sources;

/// The max nesting of the joined document: the limit of the parser that reads it next.
const MAX_DEPTH: usize = 128;

pub(super) fn inline(sources: &Sources) -> Result<String, Reason> {
    if sources.references.is_empty() {
        return Ok(sources.text.clone());
    }
    let parse = |text| serde_json::from_str::<Value>(text).map_err(Reason::of);
    let mut types = Types::default();
    for (_, text) in &sources.references {
        types.visit(&mut parse(text)?, "", 0, Pass::Collect)?;
    }
    let mut root = parse(&sources.text)?;
    types.visit(&mut root, "", 0, Pass::Inline)?;
    Ok(root.to_string())
}

#[derive(Clone, Copy, PartialEq)]
enum Pass {
    /// Moves each definition into [`Types::referenced`], and leaves its full name. A schema may use any type that a
    /// reference defines, also a nested one.
    Collect,
    Inline,
}

#[derive(Default)]
struct Types {
    /// The definitions that are not used yet, by full name.
    referenced: BTreeMap<String, Value>,
    defined: BTreeSet<String>,
}

impl Types {
    fn visit(
        &mut self,
        schema: &mut Value,
        namespace: &str,
        depth: usize,
        pass: Pass,
    ) -> Result<(), Reason> {
        if depth > MAX_DEPTH {
            return Err("it is nested too deeply".into());
        }
        match schema {
            Value::String(name) if pass == Pass::Inline => {
                let candidates = [full_name(name, namespace), name.clone()];
                let unused = candidates
                    .iter()
                    .take_while(|name| !self.defined.contains(*name));
                let name = unused
                    .into_iter()
                    .find(|name| self.referenced.contains_key(*name));
                if let Some(definition) = name.and_then(|name| self.referenced.remove(name)) {
                    *schema = definition;
                    self.visit(schema, namespace, depth + 1, pass)?;
                }
            }
            Value::Array(branches) => {
                for branch in branches {
                    self.visit(branch, namespace, depth + 1, pass)?;
                }
            }
            Value::Object(object) => {
                let name = qualify(object, namespace);
                let namespace = name.as_deref().map_or(namespace, |name| {
                    name.rsplit_once('.').unwrap_or_default().0
                });
                if pass == Pass::Inline {
                    self.defined.extend(name.clone());
                }
                for child in children(object) {
                    self.visit(child, namespace, depth + 1, pass)?;
                }
                if let (Some(name), Pass::Collect) = (name, pass) {
                    self.referenced
                        .insert(name.clone(), std::mem::replace(schema, name.into()));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Makes the namespace of a named type explicit, so that its definition can move. Returns its full name.
fn qualify(object: &mut Map<String, Value>, enclosing: &str) -> Option<String> {
    let text = |key| object.get(key).and_then(Value::as_str);
    text("type").filter(|kind| ["record", "error", "enum", "fixed"].contains(kind))?;
    let namespace = text("namespace").unwrap_or(enclosing).to_owned();
    let name = full_name(text("name")?, &namespace);
    object.insert("namespace".to_owned(), namespace.into());
    Some(name)
}

fn full_name(name: &str, namespace: &str) -> String {
    match name.contains('.') || namespace.is_empty() {
        true => name.to_owned(),
        false => format!("{namespace}.{name}"),
    }
}

/// Returns the schemas directly inside a record, an array or a map.
fn children(object: &mut Map<String, Value>) -> Vec<&mut Value> {
    let nested = object
        .iter_mut()
        .flat_map(|(key, value)| match (key.as_str(), value) {
            ("fields", Value::Array(fields)) => fields
                .iter_mut()
                .filter_map(|field| field.get_mut("type"))
                .collect(),
            ("items" | "values", value) => vec![value],
            _ => Vec::new(),
        });
    nested.collect()
}
