//! Validates a configuration: the range of each setting, conflicting settings, and librdkafka's properties.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use keyway_core::{CommitConfig, Exhausted};
use keyway_offsets::{Limits, ThresholdRatio};
use keyway_rider::{BadMetadata, MapFormat};
use rdkafka::ClientConfig;

use super::conflicts::check_conflicts;
use super::external::prepare_output_cluster;
use super::{Builder, Keyway};
use crate::api::errors::build::{BuildError, MAX_DURATION, in_range};
use crate::api::hooks::observers::combine_observers;
use crate::api::rider::{RiderSettings, Riders};
use crate::api::subscription::{Subscription, is_topic_name};
use crate::api::trace::Tracer;
use crate::base::runbook;
use crate::base::setting_names::{Advice, is_command};
use crate::config::budget::{MIN_MEMORY_BUDGET, MemoryBudget};
use crate::config::causal::{Causal, CausalSettings};
use crate::config::fetch_size::FetchSizing;
use crate::config::key_isolation::KeyOffsetSupport;
use crate::config::resolved::{
    CommitMode, MIN_LEASE, OffsetResets, Settings, StartAt, default_commit_interval,
};
use crate::config::revoke_wait::RevokeWait;
use crate::config::route::LaneRule;
use crate::config::route::RoutePlan;
use crate::config::transactional_id::TransactionalId;
use crate::kafka::assignor::use_range_assignor;
use crate::kafka::{
    OffsetResetPolicy, check_brokers, checked_properties, max_poll_interval, may_create_topics,
    prepare, transaction_timeout,
};

/// The valid range of `transaction.timeout.ms`. On healthy brokers a transaction takes at most a second, so a shorter
/// timeout would abort live ones. The upper bound is the brokers' default `transaction.max.timeout.ms`.
const TRANSACTION_TIMEOUT_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(900);

fn check_transactions(client: &ClientConfig, interval: Duration) -> Result<(), BuildError> {
    in_range(
        "commit_mode",
        interval.as_millis(),
        interval >= Duration::from_millis(1),
        "at least 1 ms between two transactions",
    )?;
    let timeout = transaction_timeout(client);
    in_range(
        "transaction.timeout.ms",
        timeout.as_millis(),
        TRANSACTION_TIMEOUT_RANGE.contains(&timeout),
        "from 1 s to 15 min: after a crash, the next owner of a partition waits this long for the open transaction",
    )
}

fn transactional_id(client: &ClientConfig) -> TransactionalId {
    match client.get("transactional.id") {
        Some(id) => TransactionalId::chosen(id),
        None => {
            let group = client.get("group.id").unwrap_or_default();
            TransactionalId::of(group, client.get("group.instance.id"))
        }
    }
}

/// Maximum `partition_buffer`: more records than any memory holds, and small enough that its multiples don't overflow.
const MAX_PARTITION_BUFFER: usize = usize::MAX >> 8;

/// # Building
impl Builder {
    /// Checks the configuration. Opens no connection and starts no thread.
    ///
    /// # Errors
    /// For the first invalid setting, or for all rejected properties together. The message says what to do.
    pub fn build(self) -> Result<Keyway, BuildError> {
        let mut keyway = self.build_without_brokers()?;
        check_brokers(&mut keyway.settings.client.client)?;
        Ok(keyway)
    }

    /// Validates everything but the broker list, for an engine without a cluster.
    pub(crate) fn build_without_brokers(mut self) -> Result<Keyway, BuildError> {
        let (routes, topic_routes, default_route) = self.take_routes()?;
        let subscription = self.subscription(&topic_routes)?;
        check_dead_letters(&routes, &subscription)?;
        for route in &routes {
            route.check_overload(self.causal.is_some(), self.hooks.commit_outputs.is_some())?;
        }
        let budget = self.checked_budget()?;
        let mut buffers = budget.buffers();
        // Causal delivery queues its early records in the same share. And a lowered `partition_buffer` must hold.
        let is_lowered = |records| records < buffers.partition_records;
        if self.causal.is_some() || self.partition_records.is_some_and(is_lowered) {
            buffers.loan_bytes = 0;
        }
        if let Some(records) = self.partition_records {
            in_range(
                "partition_buffer",
                records,
                records > 0,
                "at least 1 record",
            )?;
            let records = records.min(MAX_PARTITION_BUFFER);
            buffers.partition_records = records;
            // Leave capacity for other partitions when one has filled its buffer.
            buffers.total_records = buffers.total_records.max(records * 2);
        }
        let revoke_wait = self.checked_revoke_wait()?;
        let limits = self.checked_limits()?;
        let riders = self.checked_riders(revoke_wait.base)?;
        if let Some(causal) = &self.causal {
            self.check_causal(causal, &routes, &subscription)?;
            if causal.config.scope.is_copartitioned {
                use_range_assignor(&mut self.client).map_err(|setting| BuildError::NotWithCausal {
                    setting,
                    why: "`copartitioned` needs partitions with equal numbers on one member: remove the property, \
                          or set it to `range`",
                })?;
            }
        }
        let fetch_sizing = FetchSizing {
            budget,
            is_causal: self.causal.is_some(),
            is_delayed: routes.iter().all(|route| !route.overload.delay.is_zero()),
        };
        checked_properties(&self.client, self.property_errors.into_values().next())?;
        let mut client = prepare(&self.client, fetch_sizing.default_prefetch())?;
        let start = match (self.start, client.start) {
            // In ListOffsets, negative timestamps are special values, such as -1 for the log end offset.
            (Some(StartAt::Timestamp(millis)), _) => StartAt::Timestamp(millis.max(0)),
            (Some(start), _) => start,
            (None, Some(OffsetResetPolicy::Earliest | OffsetResetPolicy::Error) | None) => {
                StartAt::Earliest
            }
            (None, Some(OffsetResetPolicy::ByDuration(age))) => {
                let start = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age);
                StartAt::Timestamp(i64::try_from(start.as_millis()).unwrap_or(i64::MAX))
            }
            (None, Some(OffsetResetPolicy::Latest)) => StartAt::Latest,
        };
        let resets = match (client.start, self.start) {
            (Some(OffsetResetPolicy::Error), None) => OffsetResets::Never,
            (Some(OffsetResetPolicy::Error), Some(_)) => OffsetResets::WithoutCommit,
            _ => OffsetResets::Always,
        };
        // Beside `start_at`, `error` names no start.
        if self.causal.is_some() && client.start.is_some() && resets != OffsetResets::WithoutCommit
        {
            return Err(BuildError::NotWithCausal {
                setting: "auto.offset.reset",
                why: "set the group's start offsets with `start_at`, which commits them at once",
            });
        }
        in_range(
            "commit_timeout",
            self.commit_timeout.as_millis(),
            self.commit_timeout >= Duration::from_millis(100),
            "at least 100 ms, or responses in flight would count as lost",
        )?;
        if let Some(lease) = self.lease {
            in_range(
                "lease",
                lease.as_millis(),
                lease.is_zero() || lease >= MIN_LEASE,
                "at least 1 s and below the group's session timeout, or zero for no lease",
            )?;
        }
        if let Some(rate) = self.rate {
            rate.check("rate")?;
        }
        if let Some(rate) = self.group_rate {
            rate.check("group_rate")?;
        }
        if let Some(rate) = self.key_isolation.catch_up_rate {
            in_range(
                "catch_up_rate",
                rate,
                rate >= 1024,
                "at least 1 KiB per second",
            )?;
        }
        if let Some(name) = self.metric_labels.invalid_name() {
            return Err(BuildError::OutOfRange {
                setting: "metric_label",
                value: format!("`{name}`"),
                expected: "another name: topic, partition, reason, kind, answer and outcome are the engine's own, and \
                           Prometheus reserves le and quantile",
            });
        }
        let default = CommitMode::Periodic(default_commit_interval(self.causal.is_some()));
        let commit = self.commit.unwrap_or(default);
        let interval = match commit {
            CommitMode::Periodic(interval) => interval,
            CommitMode::Transactional(interval) => interval,
            CommitMode::Synchronous => Duration::ZERO,
        };
        if subscription.has_patterns() && may_create_topics(&client.client) {
            let hint = "`allow.auto.create.topics`: it is off while topics are matched by a pattern, since a deleted topic would \
                           come back: create the topics that you name";
            client.unused.push(hint.to_owned());
        }
        let interval = interval.min(MAX_DURATION);
        let transactional = matches!(commit, CommitMode::Transactional(_));
        if transactional {
            check_transactions(&client.client, interval)?;
        } else if self.hooks.commit_outputs.is_some() {
            return Err(BuildError::CommitOutputsWithoutTransactions);
        } else if self.client.get("transactional.id").is_some() {
            let hint = "`transactional.id`: it is only used with `CommitMode::Transactional`";
            client.unused.push(Advice(hint).to_string());
        }
        let skips = |route: &RoutePlan| route.retry.policy().exhausted == Exhausted::Skip;
        if self.hooks.commit_outputs.is_some() && routes.iter().any(skips) {
            return Err(BuildError::SkipWithCommitOutputs);
        }
        let bad_metadata = self.bad_metadata.unwrap_or(if transactional {
            // Ignoring the hole map would duplicate outputs that were already written.
            BadMetadata::Fail
        } else {
            BadMetadata::Ignore
        });
        let causal = self.causal.map(|causal| CausalSettings {
            causal,
            client: self.client.clone(),
            allows_early_commits: self.commit.is_none(),
        });
        let tracer = self.trace.map(|trace| Tracer::new(trace, &self.client));
        let is_unordered = routes.iter().all(|route| {
            matches!(
                route.lanes,
                LaneRule::Ordering(keyway_core::Ordering::Unordered)
            )
        });
        let sequencing = self
            .sequencing
            .filter(|sequencing| sequencing.has_merge() || !is_unordered);
        let is_keyed = routes.iter().any(|route| route.needs.is_keyed);
        let observer = combine_observers(
            self.observer
                .into_iter()
                .chain(self.hooks.observers.drain(..)),
        );
        let keyway = Keyway {
            settings: Settings {
                client,
                subscription: subscription.into(),
                routes,
                topic_routes,
                default_route,
                start,
                resets,
                bad_metadata,
                maps_without_epoch: self.maps_without_epoch,
                map_format: self.map_format,
                key_isolation: self.key_isolation,
                limits,
                buffers,
                fetch_sizing,
                sample_timeout: self.sample_timeout,
                commit: CommitConfig {
                    interval,
                    transactional,
                    ..CommitConfig::default()
                },
                transactional_id: transactional.then(|| transactional_id(&self.client)),
                commit_timeout: self.commit_timeout.min(MAX_DURATION),
                revoke_wait,
                lease: self.lease.map(|lease| lease.min(MAX_DURATION)),
                record_limit: self.record_limit,
                rate: self.rate,
                group_rate: self.group_rate,
                riders,
                causal,
                stamps_outputs: self.stamps_outputs,
                observer,
                stages_done_records: self.hooks.commit_outputs.is_some()
                    || (is_keyed && transactional),
                hooks: self.hooks,
                user_client: self.client,
                metric_labels: self.metric_labels,
                log_keys: self.log_keys,
                remembers_failures: self.remembers_failures,
                admin_api: self.admin_api,
                ends_when_idle: self.ends_when_idle,
                sequencing,
                skips_wakes: self.skips_wakes,
                filter: self.filter,
                partitioners: self.partitioners,
                tracer,
                token_provider: self.token_provider,
                output_cluster: self
                    .output_cluster
                    .map(prepare_output_cluster)
                    .transpose()?,
            },
        };
        keyway.settings.check_tenants()?;
        check_conflicts(&keyway.settings)?;
        warn_if_no_key_can_be_deferred(&keyway.settings);
        warn_if_nothing_is_superseded(&keyway.settings);
        warn_if_dead_letters_are_unused(&keyway.settings);
        Ok(keyway)
    }

    fn subscription(&self, topic_routes: &[(String, usize)]) -> Result<Subscription, BuildError> {
        let own = topic_routes.iter().map(|(topic, _)| topic);
        Subscription::of(self.topics.iter().chain(own).map(String::as_str))
    }

    fn checked_budget(&self) -> Result<MemoryBudget, BuildError> {
        in_range(
            "memory_budget",
            self.memory_budget,
            self.memory_budget >= MIN_MEMORY_BUDGET,
            "at least 16 MiB, since a smaller budget can't hold one fetch",
        )?;
        Ok(MemoryBudget(self.memory_budget))
    }

    fn checked_revoke_wait(&self) -> Result<RevokeWait, BuildError> {
        let interval = max_poll_interval(&self.client);
        let Some(wait) = self.revoke_wait else {
            return Ok(RevokeWait::within(interval));
        };
        in_range(
            "revoke_wait",
            wait.as_millis(),
            wait < interval / 2,
            "below half of `max.poll.interval.ms`, or the member would be evicted from the group while it waits",
        )?;
        Ok(RevokeWait::fixed(wait))
    }

    fn checked_riders(&mut self, revoke_wait: Duration) -> Result<RiderSettings, BuildError> {
        if self.has_two_rider_sources {
            return Err(BuildError::TwoRiders);
        }
        let mut riders = std::mem::take(&mut self.riders);
        in_range(
            "supplier_timeout",
            riders.timeout.as_micros(),
            !riders.timeout.is_zero(),
            "longer than zero",
        )?;
        // The supplier's call and the final commit of a revoke must both fit into `revoke_wait`.
        riders.timeout = riders.timeout.min(revoke_wait / 2);
        if let Some(interval) = self.rider_refresh {
            in_range(
                "rider_refresh",
                interval.as_millis(),
                interval >= Duration::from_millis(10),
                "at least 10 ms",
            )?;
            match &mut riders.riders {
                Riders::Supplier { refresh, .. } => *refresh = Some(interval.min(MAX_DURATION)),
                Riders::None | Riders::State(_) => return Err(BuildError::RefreshWithoutSupplier),
            }
        }
        Ok(riders)
    }

    /// Rejects settings that are incompatible with causal delivery.
    fn check_causal(
        &self,
        causal: &Causal,
        routes: &[RoutePlan],
        subscription: &Subscription,
    ) -> Result<(), BuildError> {
        let reject = |setting, why| Err(BuildError::NotWithCausal { setting, why });
        if subscription.has_patterns() {
            return reject(
                "topic_pattern",
                "all topics of the group must be known from the start: name each of them",
            );
        }
        let mut stamped = causal.stamped_topics.iter().flatten();
        if let Some(topic) = stamped.find(|topic| !subscription.reads(topic)) {
            return Err(BuildError::OutOfRange {
                setting: "require_stamps",
                value: format!("`{topic}`"),
                expected: "a topic that the group reads",
            });
        }
        let has_dead_letters = routes.iter().any(|route| route.dead_letters.is_some());
        if has_dead_letters && !causal.dead_letters_settle {
            return reject(
                "dead_letters",
                "a record would run although its cause was dead-lettered: allow that with \
                 `Causal::dead_letters_settle`",
            );
        }
        Ok(())
    }

    fn checked_limits(&self) -> Result<Limits, BuildError> {
        let ratio =
            ThresholdRatio::new(self.metadata_threshold).map_err(|_| BuildError::OutOfRange {
                setting: "metadata_threshold",
                value: self.metadata_threshold.to_string(),
                expected: "from 0 to 1",
            })?;
        in_range(
            "max_window",
            self.max_window,
            self.max_window > 0,
            "at least 1 offset",
        )?;
        Ok(Limits::new(self.metadata_limit, ratio).with_max_window(self.max_window))
    }
}

fn warn_if_nothing_is_superseded(settings: &Settings) {
    let route = settings
        .default_route
        .and_then(|route| settings.routes.get(route));
    if settings.sequencing.is_some() && route.is_some_and(|route| route.overload.latest_wins) {
        tracing::warn!(
            runbook = runbook::SETTINGS,
            "`latest_wins` sheds no backlog in a stage that keeps its partition's order: add `parallel_keys`"
        );
    }
}

fn warn_if_no_key_can_be_deferred(settings: &Settings) {
    let is_ordered = |route| matches!(route, KeyOffsetSupport::Ordered(_));
    let can_defer = settings.map_format == MapFormat::Compact
        && settings.key_offset_support().into_iter().any(is_ordered);
    if settings.key_isolation.defers_keys == Some(true) && !can_defer {
        tracing::warn!(
            runbook = runbook::SETTINGS,
            "{}",
            Advice(
                "`defer_keys` has no effect: it needs the compact map format, and a route that orders by key or with \
             `order_by`, without `batch_same_lane` or causal delivery"
            )
        );
    }
}

/// `Skip` and `Stop` are a choice, whereas `Hold` is what remains if the policy was forgotten. The command sets the policy itself.
fn warn_if_dead_letters_are_unused(settings: &Settings) {
    let holding = settings.routes.iter().filter(|route| {
        let expires_there = matches!(route.overload.expiry, Some((_, Exhausted::DeadLetter)));
        route.retry.policy().exhausted == Exhausted::Hold && !expires_there && !is_command()
    });
    let topics = holding.filter_map(|route| Some(route.dead_letters.as_ref()?.topic()));
    for topic in BTreeSet::from_iter(topics) {
        tracing::warn!(
            topic,
            runbook = runbook::SETTINGS,
            "the retry policy does not use this dead-letter topic, so a record that keeps failing or can't be decoded blocks its \
             key: set `Retry::attempts(n, Exhausted::DeadLetter)`, or `Retry::then(Exhausted::DeadLetter)` for permanent failures only"
        );
    }
}

fn check_dead_letters(routes: &[RoutePlan], subscription: &Subscription) -> Result<(), BuildError> {
    for route in routes {
        let Some(letters) = &route.dead_letters else {
            if route.retry.policy().exhausted == Exhausted::DeadLetter {
                return Err(BuildError::NoDeadLetterTopic);
            }
            continue;
        };
        let topic = letters.topic();
        in_range(
            "dead_letters",
            topic,
            is_topic_name(topic),
            "a topic's name: 1 to 249 of a-z, A-Z, 0-9, `.`, `_` and `-`",
        )?;
        if subscription.reads(topic) {
            return Err(BuildError::DeadLettersConsumed {
                topic: topic.to_owned(),
            });
        }
    }
    Ok(())
}
