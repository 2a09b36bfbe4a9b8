//! Says why a blocked partition defers no key.

use std::collections::HashSet;
use std::sync::Arc;

use crate::base::runbook;
use crate::base::setting_names::Advice;
use crate::config::key_isolation::Deferral;
use crate::member::topics::TopicSettings;
use crate::status::snapshot::Status;

pub(super) struct DeferralExplainer {
    /// By route.
    deferrals: Vec<Deferral>,
    /// The topics whose unreadable settings were logged.
    logged: HashSet<Arc<str>>,
}

impl DeferralExplainer {
    pub(super) fn new(deferrals: Vec<Deferral>) -> Self {
        Self {
            deferrals,
            logged: HashSet::new(),
        }
    }

    /// Fills in the reason for each partition that is blocked by its hole map, or by buffers full of waiting records.
    pub(super) fn explain(&mut self, status: &mut Status, settings: &TopicSettings) {
        for part in &mut status.partitions {
            let is_full =
                (part.paused || status.full) && !part.paused_by_delay && !part.awaits_refill;
            let is_waiting = part.keys_failing > 0 || (part.running == 0 && part.buffered > 0);
            let is_blocked = part.is_map_full() || (is_full && is_waiting);
            if !is_blocked || part.paused_by_user {
                continue;
            }
            let topic = &part.partition.topic;
            let is_compacted = settings.of(topic).map(|its| its.is_compacted);
            let reason = match (self.deferrals[part.route.index()], is_compacted) {
                (Deferral::Never(reason), _) => format!("this member {reason}"),
                (Deferral::IfBlocked, Some(Some(true))) => {
                    "the topic is compacted, and `defer_keys` is not set".to_owned()
                }
                (Deferral::IfBlocked, Some(None)) => {
                    if part.keys_failing > 0 && self.logged.insert(Arc::clone(topic)) {
                        log_unreadable(topic);
                    }
                    "the topic's settings can't be read, and `defer_keys` is not set".to_owned()
                }
                (Deferral::IfBlocked, _) if part.is_map_full() && part.keys_failing == 0 => {
                    "no key is failing or overloaded, and `defer_keys` is not set".to_owned()
                }
                _ => continue,
            };
            part.not_deferred = Some(reason);
        }
    }
}

fn log_unreadable(topic: &str) {
    tracing::warn!(
        topic,
        runbook = runbook::MAP_FULL,
        "{}",
        Advice(
            "failing keys are not deferred, since the topic might be compacted: grant DescribeConfigs on it, or set \
         `defer_keys`"
        )
    );
}
