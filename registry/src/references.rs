//! Resolves schema references as Confluent's registry does.
//!
//! References are visited in their listed order, depth first, and the first of each name wins. The order matters: Avro has
//! no field tags, so a value that is read with another version of a referenced type is silently misread.
//!
//! ```text
//!   Order --+--> Money, version 2                      used for both
//!           '--> Customer --> Money, version 1         ignored, with a warning
//! ```

use std::collections::BTreeMap;

use keyway::Reason;
use serde::Deserialize;

use crate::client::{Query, SchemaResponse};

/// The max number of schemas that one schema may reference, directly or not.
const MAX_REFERENCES: usize = 1_000;

/// How a subject outside the default context begins, as in `:.eu:orders-value`.
const CONTEXT_PREFIX: &str = ":.";

#[derive(Deserialize)]
pub(crate) struct Reference {
    name: String,
    subject: String,
    /// -1 for the latest.
    version: i32,
}

/// Returns the name and text of everything that a schema references. `schema` is the response to `root`.
pub(crate) fn resolve(
    root: &Query,
    schema: &SchemaResponse,
    fetch: impl Fn(&Query) -> Result<SchemaResponse, Reason>,
) -> Result<Vec<(String, String)>, Reason> {
    let mut stack = Vec::from_iter(children(root, schema).rev());
    let (mut used, mut ignored, mut texts) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    while let Some((name, query)) = stack.pop() {
        if let Some(first) = used.get(&name) {
            if *first != query {
                ignored.entry(name).or_insert(query);
            }
            continue;
        }
        if used.len() == MAX_REFERENCES {
            return Err(format!("{root} has more than {MAX_REFERENCES} references").into());
        }
        let response = fetch(&query)?;
        stack.extend(children(&query, &response).rev());
        used.insert(name.clone(), query);
        texts.push((name, response.schema));
    }
    // Only now, since a lookup that fails is repeated every second.
    for (name, ignored) in ignored {
        tracing::warn!(
            schema = %root,
            reference = name,
            used = %used[&name],
            %ignored,
            runbook = crate::RUNBOOK_SETTINGS,
            "a schema references conflicting versions of one name, and the first is used: register it with one version, since producers may choose another"
        );
    }
    Ok(texts)
}

/// Returns the name and query of each direct reference. A subject without a context is in that of its parent.
fn children<'s>(
    parent: &'s Query,
    schema: &'s SchemaResponse,
) -> impl DoubleEndedIterator<Item = (String, Query)> {
    // An id may be found in another context than that of the requested subject.
    let subject = schema.subject.as_deref().or(parent.subject());
    let context = subject.and_then(context_of);
    schema.references.iter().flatten().map(move |reference| {
        let subject = match (context, context_of(&reference.subject)) {
            (Some(context), None) => format!("{CONTEXT_PREFIX}{context}:{}", reference.subject),
            _ => reference.subject.clone(),
        };
        let version = u32::try_from(reference.version).ok();
        (reference.name.clone(), Query::Subject(subject, version))
    })
}

fn context_of(subject: &str) -> Option<&str> {
    Some(subject.strip_prefix(CONTEXT_PREFIX)?.split_once(':')?.0)
}
