//! The sentences of a verdict.

use std::time::Duration;

use crate::status::lag_trend::Trend;
use crate::status::snapshot::{Trouble, TroubleKind};

/// Formats a number with thousands separators.
pub fn number(value: u64) -> String {
    match value / 1_000 {
        0 => value.to_string(),
        thousands => format!("{},{:03}", number(thousands), value % 1_000),
    }
}

pub(super) fn count(value: u64, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        number(value),
        if value == 1 { "" } else { "s" }
    )
}

pub(super) fn time(time: Duration) -> String {
    match time.as_secs_f64() {
        seconds @ ..90.0 => format!("{seconds:.0} s"),
        seconds @ ..5_400.0 => format!("{:.0} min", seconds / 60.0),
        seconds @ ..172_800.0 => format!("{:.1} h", seconds / 3_600.0),
        seconds => format!("{:.0} days", seconds / 86_400.0),
    }
}

pub(super) fn rate(per_second: f64) -> String {
    match per_second {
        ..10.0 => format!("{per_second:.1}/s"),
        _ => format!("{}/s", number(per_second.round() as u64)),
    }
}

pub(super) fn headline(trouble: &Trouble) -> String {
    if let (TroubleKind::OnHold, Some(keys @ 2..)) = (trouble.kind, trouble.similar) {
        return format!("{} are on hold", count(keys as u64, "key"));
    }
    let mut headline = trouble.kind.to_string();
    headline[..1].make_ascii_uppercase();
    headline
}

/// Returns where a problem is, and its error.
pub(super) fn cause(trouble: &Trouble) -> String {
    let place = match (trouble.partition(), trouble.offset, &trouble.topic) {
        (Some(partition), Some(offset), _) if trouble.similar > Some(1) => {
            format!("For example in {partition} at offset {offset}")
        }
        (Some(partition), Some(offset), _) => format!("In {partition} at offset {offset}"),
        (_, _, Some(topic)) => format!("In {topic}"),
        _ => "In this member".to_owned(),
    };
    let error = trouble
        .error
        .as_ref()
        .map(|error| format!(": {}", error.trim_end_matches('.')));
    format!(
        "{place}, for {}{}.",
        time(trouble.lasting),
        error.unwrap_or_default()
    )
}

/// Returns how the backlog changes, and when it will be gone.
pub(super) fn trend_sentence(trend: Option<Trend>) -> String {
    let Some((trend, growth)) = trend.and_then(|trend| Some((trend, trend.growth?))) else {
        return "The trend is known after a minute.".to_owned();
    };
    if let Some(catch_up) = trend.catch_up() {
        return format!(
            "The backlog shrinks by {}, and will be gone in about {}.",
            rate(-growth),
            time(catch_up)
        );
    }
    let change = if growth > 0.0 {
        format!("grows by {}", rate(growth))
    } else {
        "does not shrink".to_owned()
    };
    let work = Duration::try_from_secs_f64(trend.backlog as f64 / trend.throughput).ok();
    let work = work.map(|work| format!(" Without new records it would take {}.", time(work)));
    format!(
        "The backlog {change}, so the group will not catch up.{}",
        work.unwrap_or_default()
    )
}
