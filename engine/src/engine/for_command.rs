//! Parsers and checks that the `keyway` command shares with the library, so that each exists once. Not under semver.

use std::time::Duration;

use crate::admin::Group;
pub use crate::admin::wait::OffsetTargets;
use crate::api::errors::group::GroupError;
pub use crate::api::errors::group::partition_list;
use crate::api::errors::stop::StopReason;
use crate::api::failure::Failure;
use crate::api::outcome::Reason;
pub use crate::base::setting_names::show_settings_as_options;
use crate::cluster::kafka::restore::dry_run;
use crate::cluster::start_error::StartError;
pub use crate::config::budget::{DEFAULT_MEMORY_BUDGET, MIN_MEMORY_BUDGET};
use crate::config::filter::RecordFilter;
pub use crate::config::resolved::default_commit_interval;
pub use crate::config::units::durations::{duration, span, timeout};
pub use crate::config::units::numbers::{count, number, rate};
pub use crate::config::units::records::record;
pub use crate::config::units::sizes::bytes_per_second;
pub use crate::config::units::{adaptive, boolean, is_off, key_selector};
use crate::engine::builder::{Builder, Keyway};
pub use crate::kafka::assignor::conflicts::AssignorConflict;
use crate::status::http::Answer;
pub use crate::status::lag_trend::{Lag, LagTrends, Trend};
use crate::status::snapshot::{FetchState, PartitionStatus, Status, Trouble, TroubleKind};
pub use crate::status::verdict::{Level, Observation, Subject, Verdict, number as with_separators};

/// Returns the error of a call that the command has timed out itself.
pub fn timed_out(text: String) -> Reason {
    Reason::timed_out(text)
}

/// Returns true if every call of some route has been rejected as overloaded for long.
pub fn is_fully_rejected(status: &Status) -> bool {
    status.routes.iter().any(|route| route.is_fully_rejected)
}

/// Returns how many offsets an open transaction hides, if the partition was read up to one.
pub fn hidden_by_transaction(part: &PartitionStatus) -> Option<i64> {
    let end = part
        .log_end
        .filter(|_| part.fetch == FetchState::OpenTransaction)?;
    Some(end.saturating_sub(part.window.next))
}

/// Declares that the run ends once it is idle, so that no record waits beyond its last attempt.
pub fn until_idle(mut builder: Builder) -> Builder {
    builder.ends_when_idle = true;
    builder
}

/// Lets a tenant that is down use up its attempts, instead of opening a circuit breaker of its own.
pub fn without_tenant_breakers(mut builder: Builder) -> Builder {
    builder.key_isolation.has_no_tenant_breakers = true;
    builder
}

/// Completes tombstones without a call, if `skips_tombstones`, and likewise each record that lacks a name of `headers` or
/// has none of that name's values. For an engine with one route.
pub fn with_filter(
    mut builder: Builder,
    skips_tombstones: bool,
    headers: Vec<(String, String)>,
) -> Builder {
    builder.filter = RecordFilter {
        skips_tombstones,
        headers,
    };
    builder
}

/// Returns how many records [`with_filter`] has completed.
pub fn filtered(status: &Status) -> u64 {
    status.filtered
}

/// Adds a hint to an error, and keeps its kind.
pub fn append_hint(failure: &mut Failure, hint: &str) {
    failure.reason_mut().append(format_args!(" ({hint})"));
}

/// Sets how long the start may wait for its sample of the topics, for tests that must not depend on the machine's speed.
pub fn with_sample_timeout(mut builder: Builder, timeout: Duration) -> Builder {
    builder.sample_timeout = timeout;
    builder
}

/// Suggests the intended name for a misspelt one.
pub fn nearest<'n>(wanted: &str, names: impl Iterator<Item = &'n str>) -> Option<&'n str> {
    crate::base::suggest::nearest(wanted, names, str::to_owned)
}

/// Returns true if a terminal would act on the character instead of displaying it.
pub fn is_unsafe(character: char) -> bool {
    crate::base::error_text::is_unsafe(character)
}

/// Returns the part of a handler's error that is stored. An observer gets all of it, which may be megabytes.
pub fn stored_error(error: &str) -> &str {
    crate::base::error_text::stored_error(error)
}

/// Returns true if this value of a client property is not a secret.
pub fn is_harmless(property: &str, value: &str) -> bool {
    crate::kafka::is_harmless(property, value)
}

/// Checks the client properties as [`Keyway::start`] does, without reaching a broker.
pub fn check_clients(keyway: &Keyway) -> Result<(), StartError> {
    crate::engine::start::check_clients(&keyway.settings)
}

/// Returns the warning that [`Keyway::start`] logs about fetch properties.
pub fn fetch_warning(keyway: &Keyway) -> Option<String> {
    keyway.settings.fetch_warning()
}

/// Returns whether the group's brokers fence transactions by group generation (Kafka 2.5, KIP-447), which exactly-once
/// requires; `None` if that is unknown. Writes nothing.
pub fn supports_fencing(group: &Group) -> Result<Option<bool>, GroupError> {
    group.supports_fencing()
}

/// Returns why the live group may reject this member. Joins nothing.
pub fn assignor_conflict(
    keyway: &Keyway,
    group: &Group,
) -> Result<Option<AssignorConflict>, GroupError> {
    group.assignor_conflict(&keyway.settings.client.client)
}

/// Returns a [`StopReason::BadMetadata`] for each of the group's commits that would stop this member.
pub fn metadata_errors(keyway: &Keyway, group: &Group) -> Result<Vec<StopReason>, GroupError> {
    dry_run::metadata_errors(&keyway.settings, group)
}

/// Parses a size such as `256MiB`.
pub fn size(text: &str) -> Result<usize, String> {
    crate::config::units::sizes::bytes(text)
}

/// Replaces `sasl.jaas.config` with librdkafka's properties, if it is understood.
pub fn translate_jaas(client: &mut rdkafka::ClientConfig) {
    crate::kafka::translate_jaas(client);
}

/// Replaces the SASL user and password of every client in this process that has a password, later ones too. Each uses
/// them from its next login on. The error quotes neither.
pub fn rotate_credentials(username: &str, password: &str) -> Result<(), String> {
    crate::kafka::rotate_credentials(username, password)
}

/// Declares that a TLS property of every client in this process was read from this file, so that the liveness probe
/// notices its renewal.
pub fn watch_tls_file(path: &std::path::Path) {
    crate::kafka::watch_inlined_file(path);
}

/// Returns true if the bytes start like the wire format of a schema registry.
pub fn looks_framed(bytes: &[u8]) -> bool {
    crate::api::decode::looks_framed(bytes)
}

/// Returns a problem without details.
pub fn trouble(kind: TroubleKind, lasting: Duration) -> Trouble {
    Trouble::new(kind, lasting)
}

/// Makes the status page name the command's options, and its admin API if that is enabled.
pub fn serve_as_command(mut builder: Builder, has_admin_api: bool) -> Builder {
    builder.admin_api = Some(has_admin_api);
    builder
}

/// Returns the runbook as a page.
pub fn runbook() -> Answer {
    Answer::runbook()
}
