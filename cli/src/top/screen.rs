//! The lines of the screen: a head for each group, the troubles, the partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::controls::{Controls, Listed};
use super::status::{Partition, Source, Status};
use super::terminal::{Line, Style};
use crate::cluster::table::{counted, grouped, known, printable};

/// The width that windows are fitted to without a terminal.
const PLAIN_COLUMNS: usize = 100;

/// The states of a window's cells, the worst first, and how each is drawn.
const CELLS: [(char, char); 5] = [('f', 'F'), ('w', 'w'), ('r', 'r'), ('u', '.'), ('d', '#')];

const LEGEND: &str = "# done  F fails  w waits  r runs  . not reached";

/// Returns everything as text.
pub(super) fn plain(sources: &[Source]) -> String {
    let lines = body(sources, &Controls::default(), PLAIN_COLUMNS, usize::MAX);
    lines
        .iter()
        .map(|(_, text)| printable(text) + "\n")
        .collect()
}

/// Returns a line for each row of a terminal.
pub(super) fn fitted(
    sources: &[Source],
    controls: &Controls,
    columns: usize,
    rows: usize,
) -> Vec<Line> {
    let room = rows.saturating_sub(2);
    let mut lines = body(sources, controls, columns, room);
    lines.resize(room, blank());
    lines.push((Style::Warn, controls.message.clone()));
    lines.push((Style::Bold, controls.prompt()));
    lines
}

fn body(sources: &[Source], controls: &Controls, columns: usize, rows: usize) -> Vec<Line> {
    // A group may be there twice: as its members see it, and by its commits. The two must not be added up.
    let mut groups: BTreeMap<_, Vec<&Status>> = BTreeMap::new();
    for (index, source) in sources.iter().enumerate() {
        for of in &source.parts {
            groups
                .entry((&of.group, of.member.is_none().then_some(index)))
                .or_default()
                .push(of);
        }
    }
    let label = |of: &Status| {
        if groups.len() > 1 {
            format!("{} ", of.group)
        } else {
            String::new()
        }
    };
    let mut heads: Vec<_> = groups.iter().collect();
    heads.sort_by_key(|((name, _), _)| !controls.shows([*name]));
    let heads = heads
        .into_iter()
        .flat_map(|(_, parts)| head(parts, columns));
    let mut lines = cut(
        sources.iter().filter_map(absence).chain(heads).collect(),
        0,
        rows / 3,
    );

    let listed = controls.troubles(sources);
    let chosen = controls.row(&listed);
    let each = listed
        .iter()
        .enumerate()
        .flat_map(|(row, one)| trouble(one, &label(one.of), Some(row) == chosen));
    if !listed.is_empty() {
        lines.push(blank());
        lines.extend(cut(
            each.collect(),
            chosen.unwrap_or(0) * 2 + 1,
            (rows / 2) | 1,
        ));
    }

    let mut shown = Vec::new();
    for of in groups.values().flatten() {
        let passes = |one: &&Partition| {
            controls.shows([&one.name(), &of.group].into_iter().chain(&of.member))
        };
        shown.extend(
            of.partitions
                .iter()
                .filter(passes)
                .map(|one| (label(of) + &one.name(), one)),
        );
    }
    if !shown.is_empty() {
        lines.push(blank());
        lines.extend(partitions(shown, columns, rows.saturating_sub(lines.len())));
    }
    lines
}

fn blank() -> Line {
    (Style::Plain, String::new())
}

/// Shortens a list to `room` lines, among them the one at `keep`, and says how many are left out.
fn cut(lines: Vec<Line>, keep: usize, room: usize) -> Vec<Line> {
    if lines.len() <= room.max(1) {
        return lines;
    }
    let shown = room.saturating_sub(1).max(1);
    let more = (
        Style::Plain,
        format!(
            "  and {} more: / filters",
            counted(lines.len() - shown, "line")
        ),
    );
    lines
        .into_iter()
        .skip((keep + 1).saturating_sub(shown))
        .take(shown)
        .chain([more])
        .collect()
}

/// Returns the line of a source whose figures are missing.
fn absence(source: &Source) -> Option<Line> {
    let (style, text) = match &source.error {
        Some(error) => (Style::Bad, error.as_str()),
        None if source.is_awaited() => (Style::Plain, "waiting for its answer"),
        None if source.parts.is_empty() => (Style::Plain, "no groups"),
        None => return None,
    };
    Some((style, format!("{}: {text}", source.name)))
}

/// Returns a group's figures, and why members are not ready.
fn head(parts: &[&Status], columns: usize) -> Vec<Line> {
    let sum = |figure: fn(&Status) -> Option<f64>| {
        let sum: Option<f64> = parts.iter().map(|of| figure(of)).sum();
        sum.map(|sum| grouped(sum.round() as u64))
    };
    let first = parts[0];
    let members = first.member.as_ref().map(|_| parts.len()).or(first.members);
    let state = match parts.iter().filter(|of| !of.not_ready.is_empty()).count() {
        _ if first.member.is_none() => first.state.clone(),
        0 => Some("ready".to_owned()),
        count => Some(format!("{count} not ready")),
    };
    let who = joined([
        Some(first.group.clone()),
        members.map(|count| counted(count, "member")),
        state,
    ]);
    let (left, lag) = (
        sum(|of| of.totals.remaining),
        sum(|of| of.totals.committed_lag),
    );
    let late = parts
        .iter()
        .filter_map(|of| of.totals.late_s)
        .reduce(f64::max);
    let calls = sum(|of| of.totals.calls).zip(sum(|of| of.totals.calls_limit));
    let figures = joined([
        sum(|of| of.recent.done_per_s).map(|rate| format!("{rate}/s")),
        Some(format!("{} left (Kafka: {})", known(left), known(lag))),
        late.map(|late| format!("{} late", time(late))),
        calls.map(|(calls, limit)| format!("{calls}/{limit} calls")),
        sum(|of| of.recent.dead_letters_last_hour).map(|dead| format!("{dead} dead/h")),
    ]);
    let mut lines = match format!("{who}    {figures}") {
        both if both.len() <= columns => vec![(Style::Bold, both)],
        _ => vec![(Style::Bold, who), (Style::Bold, figures)],
    };
    for of in parts {
        let member = known(of.member.as_ref());
        lines.extend(
            of.not_ready
                .iter()
                .map(|why| (Style::Bad, format!("  {member}: {}", why.text))),
        );
    }
    lines
}

fn trouble(listed: &Listed<'_>, label: &str, is_chosen: bool) -> [Line; 2] {
    let it = listed.trouble;
    let after = |word: &str, seconds: Option<f64>| {
        seconds
            .map(|seconds| format!("{word} {}", time(seconds)))
            .unwrap_or_default()
    };
    let limit = it
        .attempts
        .map(|limit| format!("/{limit}"))
        .unwrap_or_default();
    let what = joined([
        it.place(),
        it.key.as_ref().map(|key| format!("key {key}")),
        Some(it.kind.replace('_', " ") + &after(" for", it.since_s)),
        it.behind
            .filter(|behind| *behind > 0)
            .map(|behind| format!("{} behind", grouped(behind))),
        it.attempt.map(|attempt| {
            format!(
                "attempt {attempt}{limit}{}",
                after(", next in", it.next_attempt_s)
            )
        }),
    ]);
    let why = joined([
        it.error.clone(),
        it.then.as_ref().map(|then| {
            format!(
                "then {}{}",
                then.replace('_', " "),
                after(" in", it.then_in_s)
            )
        }),
        listed
            .of
            .member
            .as_ref()
            .map(|member| format!("on {member}")),
        Some(format!("runbook: {}", it.runbook)),
    ]);
    let (style, mark) = match it.level.as_str() {
        _ if is_chosen => (Style::Chosen, '>'),
        "bad" => (Style::Bad, '!'),
        _ => (Style::Warn, '!'),
    };
    [
        (style, format!("{mark} {label}{what}")),
        (Style::Plain, format!("    {why}")),
    ]
}

/// Returns a row for each partition with something to see: those that fail first, then those with the most left.
fn partitions(mut all: Vec<(String, &Partition)>, columns: usize, rows: usize) -> Vec<Line> {
    let count = all.len();
    all.retain(|(_, one)| {
        one.remaining != Some(0) || one.error.is_some() || one.is_paused_by_user()
    });
    let fails = |one: &Partition| {
        one.error.is_some() || one.window.as_ref().is_some_and(|cells| cells.contains('f'))
    };
    all.sort_by_key(|(_, one)| Reverse((fails(one), one.remaining)));
    let width = all
        .iter()
        .map(|(name, _)| name.len())
        .max()
        .unwrap_or(0)
        .min(columns);
    let row = |(name, one): &(String, &Partition)| {
        let paused = if one.is_paused_by_user() {
            "paused  "
        } else {
            ""
        };
        let text = format!(
            "{name:width$} {:>10} left  {paused}",
            known(one.remaining.map(grouped))
        );
        let room = columns.saturating_sub(text.len());
        let rest = one
            .error
            .clone()
            .unwrap_or_else(|| window(one.window.as_deref().unwrap_or_default(), room));
        (
            if fails(one) {
                Style::Warn
            } else {
                Style::Plain
            },
            text + &rest,
        )
    };
    let mut lines = cut(all.iter().map(row).collect(), 0, rows.saturating_sub(1));
    let idle = count - all.len();
    let last = joined([
        (idle > 0).then(|| format!("nothing left in {}.", counted(idle, "partition"))),
        (!all.is_empty()).then(|| LEGEND.to_owned()),
    ]);
    lines.push((Style::Plain, last));
    lines
}

/// Draws a window in at most `room` characters. The worst state within a character wins.
pub(super) fn window(cells: &str, room: usize) -> String {
    let cells: Vec<char> = cells.chars().collect();
    let worst = |some: &[char]| {
        CELLS
            .iter()
            .find(|(state, _)| some.contains(state))
            .map_or('?', |(_, drawn)| *drawn)
    };
    cells
        .chunks(cells.len().div_ceil(room.max(1)).max(1))
        .map(worst)
        .collect()
}

fn joined<const N: usize>(parts: [Option<String>; N]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join("  ")
}

fn time(seconds: f64) -> String {
    match seconds {
        ..10.0 => format!("{seconds:.1} s"),
        ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.0} h", seconds / 3_600.0),
    }
}
