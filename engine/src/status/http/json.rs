//! The status as JSON, which `docs/status.md` describes. Fields may be added, and never changed.

use std::cmp::Reverse;
use std::time::Duration;

use keyway_core::{Exhausted, MAX_TENANTS_IN_TROUBLE, TenantHealth, WaitReason};
use serde_json::{Value, json};

use crate::config::circuit_breaker::CircuitStatus;
use crate::kafka::TopicPartition;
use crate::status::health::{Health, NotReady};
use crate::status::snapshot::{
    Event, History, LongLane, MemberInfo, PartitionStatus, RouteStatus, SAMPLE_INTERVAL, Sample,
    Status, TenantStatus, Trouble, batch_setting,
};
use crate::status::verdict::{Level, Verdict, remedy};
use crate::status::waits::WaitWords;

/// Number of values in each history series: ten minutes.
const HISTORY_VALUES: usize = 60;

/// Returns the whole status as JSON. For the partition `detailed`, the incomplete offset ranges are included.
pub(super) fn status(status: &Status, health: &Health, detailed: Option<&TopicPartition>) -> Value {
    let member_info = &*status.member_info;
    let mut parts: Vec<_> = status.partitions.iter().collect();
    parts.sort_by_key(|part| &part.partition);
    let part =
        |part: &PartitionStatus| partition_json(part, status, detailed == Some(&part.partition));
    let mut all = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "group": member_info.group,
        "member": member_info.client_id,
        "topics": member_info.topics,
        "at_ms": status.at_millis,
        "up_s": seconds(status.history.latest.at.since(status.started)),
        "shows_keys": member_info.shows_keys,
        "defers_keys": member_info.defers_keys,
        "overload": {
            "rejected": status.overloaded,
            "rejected_per_s": round_to_hundredths(status.history.rejection_rate()),
            "error": status.waiting.overload_error,
            "keys_delayed": status.delayed,
            "expired": status.expired,
            "superseded": status.superseded,
            "group_share": status.group_share,
        },
        "live": health.alive,
        "ready": super::is_ready(health, status.was_ready),
        "stopping": status.stopping,
        "totals": totals_json(status),
        "recent": recent_stats_json(status),
        "limits": limits_json(member_info, status),
        "history": history_json(&status.history),
    });
    all["verdict"] = Verdict::of_member(status, health).to_json();
    all["waits"] = waits_json(status);
    all["admin_api"] = member_info.admin_api.into();
    all["accelerated"] = status.causal.as_ref().map(|it| it.accelerated).into();
    all["unstamped"] = json!(status.causal.as_ref().map(|it| &it.unstamped));
    all["group_partitions"] = status.group_partitions.into();
    all["ownership"] = json!({"state": status.ownership.name(), "error": status.ownership.error()});
    all["longest_lanes"] = status.longest_lanes.iter().map(lane_json).collect();
    all["tenants"] = status.tenants.iter().map(tenant_json).collect();
    all["not_ready"] = health.not_ready.iter().map(reason).collect();
    all["routes"] = status
        .routes
        .iter()
        .zip(&member_info.dead_letter_topics)
        .map(route_json)
        .collect();
    all["troubles"] = status.troubles.iter().map(trouble_json).collect();
    all["partitions"] = parts.into_iter().map(part).collect();
    all["events"] = status.history.events.iter().map(event_json).collect();
    all
}

/// Converts a duration to seconds, with microsecond precision.
pub(super) fn seconds(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e6
}

fn round_to_hundredths(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}

pub(super) fn reason(why: &NotReady) -> Value {
    json!({"reason": why.name(), "text": why.to_string(), "runbook": why.runbook()})
}

/// Lists the reasons for which records wait, the largest share first.
fn waits_json(status: &Status) -> Value {
    let mut all = Vec::from_iter(status.waiting.records.iter());
    all.sort_by_key(|(_, records)| Reverse(*records));
    let entry = |(reason, records): (WaitReason, u64)| {
        let WaitWords {
            name,
            runbook,
            awaited,
            ..
        } = status.waiting.words(reason);
        let remedy = remedy(status, reason);
        json!({"reason": name, "records": records, "due": reason.is_due(), "text": awaited, "remedy": remedy, "runbook": runbook})
    };
    all.into_iter().map(entry).collect()
}

fn totals_json(status: &Status) -> Value {
    let parts = || status.partitions.iter();
    json!({
        "done": status.completed,
        "failed": status.failed,
        "dead_letters": status.dead_letters,
        "remaining": status.lag(),
        "committed_lag": parts().filter_map(PartitionStatus::committed_lag).sum::<u64>(),
        "late_s": status.late().map(seconds),
        "calls": status.calls(),
        "calls_limit": status.routes.iter().map(|route| u64::from(route.concurrency)).sum::<u64>(),
        "keys": status.lanes,
        "keys_failing": status.keys_failing(),
        "keys_deferred": parts().flat_map(|part| &part.deferred).map(|deferred| deferred.keys).sum::<usize>(),
        "behind_failures": parts().map(|part| part.behind_failures).sum::<usize>(),
        "troubles": status.troubles.len() + status.more_troubles,
    })
}

fn recent_stats_json(status: &Status) -> Value {
    let history = &status.history;
    let previous = history.sample_before(SAMPLE_INTERVAL);
    let (latest, calls) = (&history.latest, history.recent_call_durations());
    let [minute, hour] = [60, 3600].map(|time| history.sample_before(Duration::from_secs(time)));
    json!({
        "done_per_s": round_to_hundredths(history.throughput()),
        "dead_letters_per_s": round_to_hundredths(latest.dead_letter_rate_since(previous)),
        "growth_per_s": status.trend.and_then(|trend| trend.growth).map(round_to_hundredths),
        "catch_up_s": status.trend.and_then(|trend| trend.catch_up()).map(|time| time.as_secs()),
        "failed_last_minute": latest.failed - minute.failed,
        "dead_letters_last_hour": latest.dead_letters - hour.dead_letters,
        "attempt_p50_s": calls.quantile(0.5).map(seconds),
        "attempt_p99_s": calls.quantile(0.99).map(seconds),
    })
}

fn limits_json(member_info: &MemberInfo, status: &Status) -> Value {
    json!({
        "buffered_bytes": status.buffered_bytes,
        "buffer_limit_bytes": member_info.buffer_limit_bytes,
        "full": status.full,
        "fetch_max_bytes": status.fetch_max_bytes,
        "fetch_limited": status.is_fetch_limited,
        "transaction_limited": status.waiting.is_transaction_limited,
        "metadata_chars": status.max_map_chars(),
        "metadata_limit_chars": status.metadata_limit,
        "commit_every_s": seconds(member_info.commit_every),
        "commit_age_s": status.commit_age().map(seconds),
    })
}

fn route_json((route, letters): (&RouteStatus, &Option<String>)) -> Value {
    let circuit = route.circuit.map(|circuit| match circuit {
        CircuitStatus::Closed => "closed",
        CircuitStatus::Open { .. } => "open",
        CircuitStatus::HalfOpen => "half_open",
        CircuitStatus::TooManyDeadLetters { .. } => "too_many_dead_letters",
    });
    json!({
        "topic": route.topic,
        "calls": route.calls,
        "calls_limit": route.concurrency,
        "effective_limit": route.limit,
        "limit_reason": route.limit_reason_name(),
        "latency_limit": route.latency_limit,
        "all_rejected": route.is_fully_rejected,
        "give_ups_rationed": route.is_rationing,
        "suspects": route.suspects,
        "tenants_in_trouble": route.tenants_in_trouble,
        "tenants_in_trouble_limit": route.tenants_in_trouble.map(|_| MAX_TENANTS_IN_TROUBLE),
        "batches_limited_by": route.batch_limit.map(|(limit, _)| batch_setting(limit)),
        "circuit": circuit,
        "dead_letter_topic": letters,
    })
}

fn trouble_json(trouble: &Trouble) -> Value {
    let then = trouble.then.map(|then| match then {
        Exhausted::DeadLetter => "dead_letter",
        Exhausted::Skip => "skip",
        Exhausted::Stop => "stop",
        _ => "hold",
    });
    json!({
        "kind": trouble.kind.name(),
        "level": Level::of(trouble).name(),
        "runbook": trouble.kind.runbook(),
        "topic": trouble.topic.as_deref(),
        "partition": trouble.partition().map(|only| only.partition),
        "partitions": trouble.partitions,
        "offset": trouble.offset,
        "key": trouble.key.as_deref(),
        "since_s": seconds(trouble.lasting),
        "behind": trouble.behind,
        "error": trouble.error,
        "similar": trouble.similar,
        "attempt": trouble.attempt,
        "attempts": trouble.attempts,
        "next_attempt_s": trouble.next_attempt.map(seconds),
        "then": then,
        "then_in_s": trouble.then_in.map(seconds),
        "growth_per_s": trouble.growth.map(round_to_hundredths),
    })
}

fn lane_json(lane: &LongLane) -> Value {
    json!({
        "topic": &*lane.partition.topic,
        "partition": lane.partition.partition,
        "offset": lane.offset,
        "key": lane.key.as_deref(),
        "records": lane.records,
    })
}

fn tenant_json(tenant: &TenantStatus) -> Value {
    let state = match tenant.health {
        TenantHealth::Outage => "outage",
        TenantHealth::TooManyDeadLetters => "too_many_dead_letters",
        TenantHealth::Throttled => "throttled",
        TenantHealth::Failing => "failing",
        TenantHealth::Healthy => "healthy",
    };
    json!({
        "topic": tenant.topic.as_deref(),
        "id": tenant.id,
        "name": tenant.name.as_deref(),
        "state": state,
        "records": tenant.records,
        "lanes": tenant.lanes,
        "lanes_deferred": tenant.deferred_lanes,
        "lanes_failing": tenant.failing_lanes,
        "failing_s": tenant.failing_for.map(seconds),
        "error": tenant.error,
    })
}

fn partition_json(part: &PartitionStatus, status: &Status, is_detailed: bool) -> Value {
    let mut value = json!({
        "topic": &*part.partition.topic,
        "partition": part.partition.partition,
        "topic_id": part.topic_id.map(|id| id.to_string()),
        "committed": part.committed,
        "log_end": part.log_end,
        "fetch": part.fetch.name(),
        "fetch_confirmed_s": seconds(part.fetch_confirmed),
        "remaining": part.lag(),
        "committed_lag": part.committed_lag(),
        "late_s": part.late.map(seconds),
        "calls": part.calls,
        "running": part.running,
        "waiting": part.buffered.saturating_sub(part.running),
        "keys_failing": part.keys_failing,
        "behind_failures": part.behind_failures,
        "paused": part.pause_reasons(status.reserve_open).collect::<Vec<_>>(),
        "window": part.window.cells(),
    });
    if let Some(used) = part.retention_used {
        value["retention_used"] = round_to_hundredths(used).into();
    }
    if let Some(reason) = &part.not_deferred {
        value["not_deferred"] = reason.as_str().into();
    }
    if let Some(deferred) = &part.deferred {
        value["deferred"] = json!({
            "keys": deferred.keys,
            "keys_limit": deferred.max_keys,
            "remaining": deferred.remaining,
            "oldest_s": deferred.oldest.map(seconds),
            "retention_used": deferred.retention_used.map(round_to_hundredths),
            "rate_limited": deferred.rate_limited,
        });
    }
    let mut preparing = status.preparing.iter();
    if let Some(one) = preparing.find(|one| one.partition == part.partition) {
        value["preparing"] =
            json!({"done": one.done, "total": one.total, "since_s": seconds(one.lasting)});
    }
    if is_detailed {
        let ranges = part.window.incomplete();
        value["incomplete"] = ranges
            .map(|range| json!([range.start, range.end - 1]))
            .collect();
    }
    value
}

fn history_json(history: &History) -> Value {
    let samples = history.samples.iter();
    let samples = samples.skip(history.samples.len().saturating_sub(HISTORY_VALUES + 1));
    let steps = samples.clone().zip(samples.skip(1));
    let series =
        |value: fn((&Sample, &Sample)) -> Value| steps.clone().map(value).collect::<Value>();
    json!({
        "every_s": SAMPLE_INTERVAL.as_secs(),
        "done": series(|(before, now)| round_to_hundredths(now.rate_since(before)).into()),
        "remaining": series(|(_, now)| now.remaining.into()),
        "failed": series(|(before, now)| (now.failed - before.failed).into()),
        "late_s": series(|(_, now)| seconds(now.time_lag).into()),
        "calls": series(|(_, now)| now.calls.into()),
        "dead_letters": series(|(before, now)| (now.dead_letters - before.dead_letters).into()),
    })
}

fn event_json(event: &Event) -> Value {
    let time = event.at / 1_000;
    let at = format!(
        "{:02}:{:02}:{:02}",
        time / 3600 % 24,
        time / 60 % 60,
        time % 60
    );
    json!({"at": at, "at_ms": event.at, "what": event.kind, "text": event.text, "count": event.count})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::waits::Waiting;

    #[test]
    fn round_trips_name_their_cause() {
        for awaits_round_trips in [false, true] {
            let mut waiting = Waiting {
                awaits_round_trips,
                ..Waiting::default()
            };
            waiting.records.add(WaitReason::Writes, 1);
            let status = Status {
                waiting,
                ..Status::default()
            };
            let remedy = waits_json(&status)[0]["remedy"].to_string();
            assert_eq!(remedy.contains("expire_after"), awaits_round_trips);
        }
    }
}
