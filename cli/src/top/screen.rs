//! Renders the screen: a header for each group, then the problems, then the partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::controls::{Controls, ProblemRow};
use super::detail;
use super::source::Source;
use super::terminal::{Line, Style};
use crate::cluster::status::{Lane, Partition, Status};
use crate::output::table::{or_unknown, pluralize, printable, with_separators};

/// The screen width when there is no terminal.
const PLAIN_COLUMNS: usize = 100;

/// The state letters in a partition's offset window, worst first, each with the character that is drawn for it.
const CELL_SYMBOLS: [(char, char); 5] =
    [('f', 'F'), ('w', 'w'), ('r', 'r'), ('u', '.'), ('d', '#')];

/// The max number of lines of one verdict.
const MAX_VERDICT_LINES: usize = 2;

/// The max number of long lanes that are shown.
const MAX_LANES: usize = 3;

const LEGEND: &str = "# done  F failing  w waiting  r running  . not reached";

/// Renders the whole screen as plain text.
pub(super) fn plain(sources: &[Source]) -> String {
    let lines = render_body(sources, &Controls::default(), PLAIN_COLUMNS, usize::MAX);
    lines
        .iter()
        .map(|(_, text)| printable(text) + "\n")
        .collect()
}

/// Renders exactly one line per terminal row.
pub(super) fn render_for_terminal(
    sources: &[Source],
    controls: &Controls,
    columns: usize,
    rows: usize,
) -> Vec<Line> {
    let capacity = rows.saturating_sub(2);
    let listed = controls.problems(sources);
    let mut lines = match controls.row(&listed).filter(|_| controls.shows_detail) {
        Some(row) => detail::render(&listed[row], columns),
        None => render_body(sources, controls, columns, capacity),
    };
    lines.resize(capacity, blank_line());
    lines.push((Style::Warn, controls.message.clone()));
    lines.push((Style::Bold, controls.prompt()));
    lines
}

fn render_body(sources: &[Source], controls: &Controls, columns: usize, rows: usize) -> Vec<Line> {
    // A group may appear twice: as reported by its members, and from its commits. The two must not be summed.
    let mut groups: BTreeMap<_, Vec<&Status>> = BTreeMap::new();
    for (index, source) in sources.iter().enumerate() {
        for status in &source.statuses {
            groups
                .entry((&status.group, status.member.is_none().then_some(index)))
                .or_default()
                .push(status);
        }
    }
    let label = |status: &Status| {
        if groups.len() > 1 {
            format!("{} ", status.group)
        } else {
            String::new()
        }
    };
    let mut headers: Vec<_> = groups.iter().collect();
    headers.sort_by_key(|((name, _), _)| !controls.matches_filter([*name]));
    let headers = headers
        .into_iter()
        .flat_map(|(_, parts)| group_header(parts, columns));
    let mut lines = truncate(
        sources
            .iter()
            .filter_map(no_data_line)
            .chain(headers)
            .collect(),
        0,
        rows / 3,
    );

    let listed = controls.problems(sources);
    let selected = controls.row(&listed);
    let each = listed
        .iter()
        .enumerate()
        .flat_map(|(row, item)| problem(item, &label(item.status), Some(row) == selected));
    if !listed.is_empty() {
        lines.push(blank_line());
        lines.extend(truncate(
            each.collect(),
            selected.unwrap_or(0) * 2 + 1,
            (rows / 2) | 1,
        ));
    }

    let lanes = longest_lanes(groups.values().flatten().copied());
    if !lanes.is_empty() {
        lines.push(blank_line());
        lines.extend(lanes);
    }
    let mut shown = Vec::new();
    for status in groups.values().flatten() {
        let passes = |item: &&Partition| {
            controls.matches_filter(
                [&item.name(), &status.group]
                    .into_iter()
                    .chain(&status.member),
            )
        };
        shown.extend(
            status
                .partitions
                .iter()
                .filter(passes)
                .map(|item| (label(status) + &item.name(), item)),
        );
    }
    if !shown.is_empty() {
        lines.push(blank_line());
        lines.extend(partitions(shown, columns, rows.saturating_sub(lines.len())));
    }
    lines
}

fn blank_line() -> Line {
    (Style::Plain, String::new())
}

/// Truncates a list to `capacity` lines, keeping line `keep` visible, and appends the number of omitted lines.
fn truncate(lines: Vec<Line>, keep: usize, capacity: usize) -> Vec<Line> {
    if lines.len() <= capacity.max(1) {
        return lines;
    }
    let shown = capacity.saturating_sub(1).max(1);
    let more = (
        Style::Plain,
        format!(
            "  and {} more: press / to filter",
            pluralize(lines.len() - shown, "line")
        ),
    );
    lines
        .into_iter()
        .skip((keep + 1).saturating_sub(shown))
        .take(shown)
        .chain([more])
        .collect()
}

/// Returns the line for a source that has no data.
fn no_data_line(source: &Source) -> Option<Line> {
    let (style, text) = match &source.error {
        Some(error) => (Style::Bad, error.as_str()),
        None if source.is_pending() => (Style::Plain, "waiting for a response"),
        None if source.statuses.is_empty() => (Style::Plain, "no groups"),
        None => return None,
    };
    Some((style, format!("{}: {text}", source.name)))
}

/// Renders a group's statistics, and why members are not ready.
fn group_header(parts: &[&Status], columns: usize) -> Vec<Line> {
    let sum = |statistic: fn(&Status) -> Option<f64>| {
        let sum: Option<f64> = parts.iter().map(|status| statistic(status)).sum();
        sum.map(|sum| with_separators(sum.round() as u64))
    };
    let first = parts[0];
    let members = first.member.as_ref().map(|_| parts.len()).or(first.members);
    let state = match parts
        .iter()
        .filter(|status| !status.not_ready.is_empty())
        .count()
    {
        _ if first.member.is_none() => first.state.clone(),
        0 => Some("ready".to_owned()),
        count => Some(format!("{count} not ready")),
    };
    let title = join_present([
        Some(first.group.clone()),
        members.map(|count| pluralize(count, "member")),
        state,
    ]);
    let (left, lag) = (
        sum(|status| Some(status.totals.remaining? as f64)),
        sum(|status| Some(status.totals.committed_lag? as f64)),
    );
    let time_lag = parts
        .iter()
        .filter_map(|status| status.totals.late_s)
        .reduce(f64::max);
    let calls = sum(|status| status.totals.calls).zip(sum(Status::calls_limit));
    let statistics = join_present([
        sum(|status| status.recent.done_per_s).map(|rate| format!("{rate}/s")),
        Some(format!(
            "{} remaining (lag: {})",
            or_unknown(left),
            or_unknown(lag)
        )),
        time_lag.map(|time_lag| format!("time lag {}", format_duration(time_lag))),
        calls.map(|(calls, limit)| format!("{calls}/{limit} in flight")),
        sum(|status| status.recent.dead_letters_last_hour).map(|dead| format!("{dead} DLQ/h")),
    ]);
    let mut lines = match format!("{title}    {statistics}") {
        both if both.len() <= columns => vec![(Style::Bold, both)],
        _ => vec![(Style::Bold, title), (Style::Bold, statistics)],
    };
    lines.extend(verdict_lines(parts, columns));
    lines.extend(waits_line(parts));
    for status in parts {
        let member = or_unknown(status.member.as_ref());
        lines.extend(
            status
                .not_ready
                .iter()
                .map(|why| (Style::Bad, format!("  {member}: {}", why.text))),
        );
    }
    lines
}

/// Renders each verdict that is not good, or else the first one's headline.
fn verdict_lines(parts: &[&Status], columns: usize) -> Vec<Line> {
    let verdicts = || {
        parts
            .iter()
            .filter_map(|status| Some((status, status.verdict()?)))
    };
    let mut lines = Vec::new();
    for (status, verdict) in verdicts().filter(|(_, verdict)| verdict.level != "good") {
        let member = status
            .member
            .as_ref()
            .map(|member| format!("{member}: "))
            .unwrap_or_default();
        let style = match verdict.level.as_str() {
            "bad" => Style::Bad,
            "warn" => Style::Warn,
            _ => Style::Plain,
        };
        let text = format!("{member}{}. {}", verdict.headline, verdict.explanation);
        // The detail view has the whole error.
        lines.extend(
            detail::wrap(&text, columns.saturating_sub(2))
                .into_iter()
                .take(MAX_VERDICT_LINES)
                .map(|line| (style, format!("  {line}"))),
        );
    }
    if lines.is_empty() {
        lines.extend(verdicts().next().map(|(_, verdict)| {
            (
                Style::Plain,
                format!("  {}", verdict.headline.trim_end_matches(" on this member")),
            )
        }));
    }
    lines
}

/// Renders what the records of a group's members wait for, the largest share first.
fn waits_line(parts: &[&Status]) -> Option<Line> {
    let mut sums = BTreeMap::<&str, u64>::new();
    for wait in parts.iter().flat_map(|status| &status.waits) {
        let sum = sums.entry(&wait.reason).or_default();
        *sum = sum.saturating_add(wait.records);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, records)| Reverse(*records));
    let shares = Vec::from_iter(sums.iter().map(|(reason, records)| {
        format!("{} {}", reason.replace('_', " "), with_separators(*records))
    }));
    (!shares.is_empty()).then(|| {
        (
            Style::Plain,
            format!("  waiting for: {}", shares.join(", ")),
        )
    })
}

/// Renders the longest lanes of all members.
fn longest_lanes<'s>(statuses: impl Iterator<Item = &'s Status>) -> Vec<Line> {
    let mut lanes: Vec<_> = statuses.flat_map(|status| &status.longest_lanes).collect();
    lanes.sort_by_key(|lane| Reverse(lane.records));
    let line = |lane: &&Lane| {
        let key = lane
            .key
            .as_ref()
            .map_or("one key".to_owned(), |key| format!("key {key}"));
        (
            Style::Plain,
            format!(
                "{}-{}: {} records of {key}",
                lane.topic,
                lane.partition,
                with_separators(lane.records)
            ),
        )
    };
    lanes.iter().take(MAX_LANES).map(line).collect()
}

fn problem(listed: &ProblemRow<'_>, label: &str, is_selected: bool) -> [Line; 2] {
    let it = listed.problem;
    let after = |word: &str, seconds: Option<f64>| {
        seconds
            .map(|seconds| format!("{word} {}", format_duration(seconds)))
            .unwrap_or_default()
    };
    let limit = it
        .attempts
        .map(|limit| format!("/{limit}"))
        .unwrap_or_default();
    let summary = join_present([
        it.location(),
        it.key.as_ref().map(|key| format!("key {key}")),
        Some(it.kind.replace('_', " ") + &after(" for", it.since_s)),
        it.shared_by()
            .map(|keys| format!("one of {} keys with this error", with_separators(keys))),
        it.behind
            .filter(|behind| *behind > 0)
            .map(|behind| format!("{} queued behind", with_separators(behind))),
        it.attempt.map(|attempt| {
            format!(
                "attempt {attempt}{limit}{}",
                after(", next in", it.next_attempt_s)
            )
        }),
    ]);
    let why = join_present([
        it.error.clone(),
        it.then.as_ref().map(|then| {
            format!(
                "then {}{}",
                then.replace('_', " "),
                after(" in", it.then_in_s)
            )
        }),
        listed
            .status
            .owner_of(it)
            .map(|member| format!("on {member}")),
        Some(format!("runbook: {}", it.runbook)),
    ]);
    let (style, mark) = match it.level.as_str() {
        _ if is_selected => (Style::Selected, '>'),
        "bad" => (Style::Bad, '!'),
        _ => (Style::Warn, '!'),
    };
    [
        (style, format!("{mark} {label}{summary}")),
        (Style::Plain, format!("    {why}")),
    ]
}

/// Renders a row for each partition that has remaining work, an error or a pause: failing ones first, then by most
/// remaining.
fn partitions(mut all: Vec<(String, &Partition)>, columns: usize, rows: usize) -> Vec<Line> {
    let count = all.len();
    all.retain(|(_, item)| {
        item.remaining != Some(0) || item.error.is_some() || item.is_paused_by_user()
    });
    let fails = |item: &Partition| {
        item.error.is_some()
            || item
                .window
                .as_ref()
                .is_some_and(|cells| cells.contains('f'))
    };
    all.sort_by_key(|(_, item)| Reverse((fails(item), item.remaining)));
    let width = all
        .iter()
        .map(|(name, _)| name.len())
        .max()
        .unwrap_or(0)
        .min(columns);
    let row = |(name, item): &(String, &Partition)| {
        let paused = if item.is_paused_by_user() {
            "paused  "
        } else {
            ""
        };
        let owner = item
            .member
            .as_ref()
            .map(|owner| format!("{owner}  "))
            .unwrap_or_default();
        let text = format!(
            "{name:width$} {:>10} remaining  {paused}{owner}",
            or_unknown(item.remaining.map(with_separators))
        );
        let capacity = columns.saturating_sub(text.len());
        let rest = item
            .error
            .clone()
            .unwrap_or_else(|| window(item.window.as_deref().unwrap_or_default(), capacity));
        (
            if fails(item) {
                Style::Warn
            } else {
                Style::Plain
            },
            text + &rest,
        )
    };
    let mut lines = truncate(all.iter().map(row).collect(), 0, rows.saturating_sub(1));
    let idle = count - all.len();
    let last = join_present([
        (idle > 0).then(|| format!("nothing remaining in {}.", pluralize(idle, "partition"))),
        (!all.is_empty()).then(|| LEGEND.to_owned()),
    ]);
    lines.push((Style::Plain, last));
    lines
}

/// Draws a partition's offset window in at most `capacity` characters. Each character shows the worst state of its
/// cells.
pub(super) fn window(cells: &str, capacity: usize) -> String {
    let cells: Vec<char> = cells.chars().collect();
    let worst = |some: &[char]| {
        CELL_SYMBOLS
            .iter()
            .find(|(state, _)| some.contains(state))
            .map_or('?', |(_, drawn)| *drawn)
    };
    cells
        .chunks(cells.len().div_ceil(capacity.max(1)).max(1))
        .map(worst)
        .collect()
}

fn join_present<const N: usize>(parts: [Option<String>; N]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join("  ")
}

pub(super) fn format_duration(seconds: f64) -> String {
    match seconds {
        ..10.0 => format!("{seconds:.1} s"),
        ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.0} h", seconds / 3_600.0),
    }
}
