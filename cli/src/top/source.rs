//! A server or a group that is shown, and its latest response.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cluster::status::Status;

pub(super) const NOT_A_STATUS_ERROR: &str =
    "the response is not a Keyway status: pass the --http address of a member";

/// A server or a group, with its latest response.
#[derive(Debug, Default, Serialize)]
pub(super) struct Source {
    #[serde(rename = "source")]
    pub(super) name: String,
    status: Option<Value>,
    pub(super) error: Option<String>,
    /// The decoded statuses: one from a member, or one per group from `keyway group serve`.
    #[serde(skip)]
    pub(super) statuses: Vec<Status>,
}

impl Source {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    /// Returns true until the first response or error.
    pub(super) fn is_pending(&self) -> bool {
        self.status.is_none() && self.error.is_none()
    }

    /// Replaces the last response, even with an error: stale statistics would look current.
    pub(super) fn update(&mut self, response: Result<Value, String>) {
        (self.status, self.statuses) = (None, Vec::new());
        self.error = response.and_then(|status| self.read(status)).err();
    }

    fn read(&mut self, status: Value) -> Result<(), String> {
        let statuses = match status.get("groups") {
            Some(groups) => Vec::deserialize(groups),
            None => Status::deserialize(&status).map(|item| vec![item]),
        };
        self.statuses = statuses.map_err(|_| NOT_A_STATUS_ERROR)?;
        let of_group = |item: &Status| Some(format!("{}: {}", item.group, item.error.as_ref()?));
        let error = status["error"].as_str().map(str::to_owned);
        self.status = Some(status);
        error
            .or_else(|| self.statuses.iter().find_map(of_group))
            .map_or(Ok(()), Err)
    }
}
