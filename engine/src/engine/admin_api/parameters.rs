//! Reads the parameters of an admin request.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde_json::Value;

use crate::status::http::Answer;

pub(super) fn bad_request(error: impl Display) -> Answer {
    Answer::text(400, error.to_string())
}

/// The parameters of a request: from its query, and from a body that is a form or a JSON object.
pub(super) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(super) fn of(query: &str, body: &[u8]) -> Result<Self, Answer> {
        let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect();
        let body = body.trim_ascii();
        if body.starts_with(b"{") {
            let object: BTreeMap<String, Value> =
                serde_json::from_slice(body).map_err(bad_request)?;
            pairs.extend(object.into_iter().map(|(name, value)| match value {
                Value::String(text) => (name, text),
                value => (name, value.to_string()),
            }));
        } else {
            pairs.extend(form_urlencoded::parse(body).into_owned());
        }
        let count = pairs.len();
        match BTreeMap::from_iter(pairs) {
            parameters if parameters.len() == count => Ok(Self(parameters)),
            _ => Err(bad_request(
                "a parameter is given twice; put commas between partitions",
            )),
        }
    }

    /// Returns the named parameters and rejects any others: a misspelt `partition` would pause all partitions.
    pub(super) fn take_only<const N: usize>(
        mut self,
        names: [&str; N],
    ) -> Result<[Option<String>; N], Answer> {
        let values = names.map(|name| self.0.remove(name));
        match self.0.keys().next() {
            Some(name) => Err(bad_request(format!(
                "unknown parameter {name:?}: this path takes {names:?}"
            ))),
            None => Ok(values),
        }
    }
}
