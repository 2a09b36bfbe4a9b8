//! The list of accepted breaks, `compat/breaks.md`. Each kind has one test, which passes all that it has found to
//! [`assert_accepted`].

use std::collections::BTreeSet;
use std::fs;

use keyway_tests::released;

const LIST: &str = "compat/breaks.md";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rust,
    Flag,
    Metric,
    Json,
    Route,
}

impl Kind {
    const ALL: [Self; 5] = [
        Self::Rust,
        Self::Flag,
        Self::Metric,
        Self::Json,
        Self::Route,
    ];

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Returns the names that the list has for this kind.
fn entries(list: &str, kind: Kind) -> Vec<&str> {
    let rows = list.lines().filter(|line| line.starts_with('|'));
    let mut names = Vec::new();
    // The first two are the table's header.
    for row in rows.skip(2) {
        let cells = Vec::from_iter(row.trim_matches('|').splitn(3, '|').map(str::trim));
        let is_kind = |cell: &str| Kind::ALL.iter().any(|kind| kind.name() == cell);
        assert!(
            cells.len() == 3 && is_kind(cells[0]) && !cells.contains(&""),
            "each row of {LIST} needs one of the kinds {:?}, a name and an upgrade step: {row}",
            Kind::ALL.map(Kind::name)
        );
        if cells[0] == kind.name() {
            names.push(cells[1].trim_matches('`'));
        }
    }
    names
}

/// Returns true if `text` has the name, other than as a part of a longer one.
fn mentions(text: &str, name: &str) -> bool {
    let is_in_name = |it: char| it.is_alphanumeric() || "_-".contains(it);
    text.match_indices(name).any(|(at, _)| {
        !text[..at].ends_with(is_in_name) && !text[at + name.len()..].starts_with(is_in_name)
    })
}

/// Returns a line for each break that the list lacks, and for each of its entries that no longer breaks.
fn differences(list: &str, kind: Kind, breaks: &BTreeSet<String>) -> Vec<String> {
    let (names, kind) = (entries(list, kind), kind.name());
    let unlisted = breaks
        .iter()
        .filter(|text| !names.iter().any(|name| mentions(text, name)))
        .map(|text| format!("not accepted ({kind}): {text}"));
    let stale = names
        .iter()
        .filter(|name| !breaks.iter().any(|text| mentions(text, name)))
        .map(|name| format!("no longer breaks ({kind}): {name}"));
    unlisted.chain(stale).collect()
}

/// Asserts that the list has exactly these breaks of this kind.
#[track_caller]
pub(super) fn assert_accepted(kind: Kind, breaks: &BTreeSet<String>) {
    let list = fs::read_to_string(released::workspace().join(LIST)).expect(LIST);
    let differences = differences(&list, kind, breaks);
    assert!(
        differences.is_empty(),
        "keep what {} has documented, or update {LIST}:\n{}",
        released::LAST.version(),
        differences.join("\n")
    );
}

#[test]
fn unlisted_breaks_and_stale_entries_differ() {
    let list = "| kind | name | upgrade step |\n|---|---|---|\n\
        | flag | `replay --group` | write `--progress-group` |\n\
        | flag | `--old` | remove it |\n\
        | rust | `--retry` | none |";
    let breaks = [
        "keyway replay --group",
        "keyway run --older",
        "keyway run --retry",
    ];
    assert_eq!(
        differences(list, Kind::Flag, &breaks.map(String::from).into()),
        [
            "not accepted (flag): keyway run --older",
            "not accepted (flag): keyway run --retry",
            "no longer breaks (flag): --old"
        ]
    );
}

#[test]
#[should_panic(expected = "a name and an upgrade step")]
fn entry_needs_an_upgrade_step() {
    entries("| header |\n|---|\n| flag | `--old` | |", Kind::Rust);
}
