//! Static information about a member.

use std::time::Duration;

use crate::config::key_isolation::Deferral;
use crate::config::resolved::Settings;

#[derive(Debug, Default)]
pub(crate) struct MemberInfo {
    pub(crate) group: String,
    pub(crate) client_id: String,
    /// The group's protocol: `classic` or `consumer`.
    pub(crate) protocol: String,
    /// The subscribed topics and patterns, as the user configured them.
    pub(crate) topics: Vec<String>,
    /// The dead-letter topic of each route.
    pub(crate) dead_letter_topics: Vec<Option<String>>,
    pub(crate) shows_keys: bool,
    pub(crate) defers_keys: bool,
    /// Whether the command serves its admin API; `None` in the library.
    pub(crate) admin_api: Option<bool>,
    pub(crate) buffer_limit_bytes: usize,
    pub(crate) commit_every: Duration,
}

impl MemberInfo {
    pub(crate) fn new(settings: &Settings) -> Self {
        let client = &settings.client.client;
        let letters = settings
            .routes
            .iter()
            .map(|route| route.dead_letters.as_ref());
        Self {
            group: client.get("group.id").unwrap_or_default().to_owned(),
            // The defaults are librdkafka's.
            client_id: client.get("client.id").unwrap_or("rdkafka").to_owned(),
            protocol: client
                .get("group.protocol")
                .unwrap_or("classic")
                .to_lowercase(),
            topics: settings.subscription.written(),
            dead_letter_topics: letters
                .map(|letters| Some(letters?.topic().to_owned()))
                .collect(),
            shows_keys: settings.log_keys,
            admin_api: settings.admin_api,
            defers_keys: settings.key_isolation.defers_keys.unwrap_or_else(|| {
                settings
                    .deferrals()
                    .iter()
                    .any(|its| !matches!(its, Deferral::Never(_)))
            }),
            buffer_limit_bytes: settings.buffers.total_bytes,
            commit_every: settings.commit.interval,
        }
    }
}
