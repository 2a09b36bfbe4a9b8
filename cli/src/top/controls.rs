//! Keyboard handling.

use std::collections::BTreeSet;

use super::source::Source;
use super::terminal::Key;
use crate::cluster::status::{Problem, Status};

const NO_RECORD: &str = "select a record of a member first";

/// An admin request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AdminRequest {
    /// The indexes of the sources to send it to.
    pub(super) sources: Vec<usize>,
    pub(super) path: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Quit,
    Send(AdminRequest),
}

#[derive(Debug, Default)]
enum Mode {
    #[default]
    Watching,
    Filtering,
    /// Waiting for confirmation. The request is fixed when the prompt appears, even if the list changes meanwhile.
    Confirming(String, AdminRequest),
}

/// A row of the problem list.
pub(super) struct ProblemRow<'a> {
    source: usize,
    pub(super) status: &'a Status,
    pub(super) problem: &'a Problem,
}

/// The source, group, kind and location of a problem. The selection follows this identity as rows come and go.
type ProblemId = (usize, String, String, Option<String>);

impl ProblemRow<'_> {
    fn identity(&self) -> ProblemId {
        (
            self.source,
            self.status.group.clone(),
            self.problem.kind.clone(),
            self.problem.location(),
        )
    }
}

/// The UI state that key presses change.
#[derive(Debug, Default)]
pub(super) struct Controls {
    has_token: bool,
    mode: Mode,
    filter: String,
    selected: Option<ProblemId>,
    /// True while the selected problem fills the screen.
    pub(super) shows_detail: bool,
    /// The status message from the last key press.
    pub(super) message: String,
}

impl Controls {
    pub(super) fn new(has_token: bool) -> Self {
        Self {
            has_token,
            ..Self::default()
        }
    }

    /// Returns true if any of these texts matches the filter.
    pub(super) fn matches_filter<'t>(&self, texts: impl IntoIterator<Item = &'t String>) -> bool {
        let filter = self.filter.to_lowercase();
        texts
            .into_iter()
            .any(|text| text.to_lowercase().contains(&filter))
    }

    /// Returns the problems that match the filter, severe ones first.
    pub(super) fn problems<'a>(&self, sources: &'a [Source]) -> Vec<ProblemRow<'a>> {
        let mut all = Vec::new();
        for (source, status) in statuses(sources) {
            all.extend(status.troubles.iter().map(|problem| ProblemRow {
                source,
                status,
                problem,
            }));
        }
        all.retain(
            |ProblemRow {
                 status, problem, ..
             }| {
                let partition = problem.topic.as_ref().zip(problem.partition);
                let partition = partition.map(|(topic, number)| format!("{topic}-{number}"));
                let texts = [
                    &problem.location(),
                    &partition,
                    &problem.key,
                    &problem.error,
                    &status.member,
                ];
                self.matches_filter(texts.into_iter().flatten().chain([&status.group]))
            },
        );
        // The filter has been applied, so each key of a shared row can still be found.
        let mut errors = BTreeSet::new();
        all.retain(
            |ProblemRow {
                 status, problem, ..
             }| {
                problem.shared_by().is_none()
                    || errors.insert((&status.group, &status.member, &problem.kind, &problem.error))
            },
        );
        all.sort_by_key(|listed| listed.problem.level != "bad");
        all
    }

    /// Returns the row of the selected problem.
    pub(super) fn row(&self, listed: &[ProblemRow<'_>]) -> Option<usize> {
        listed
            .iter()
            .position(|item| Some(item.identity()) == self.selected)
    }

    /// Selects the first problem if the selected one is gone.
    pub(super) fn update_selection(&mut self, sources: &[Source]) {
        self.move_selection(sources, 0);
    }

    fn move_selection(&mut self, sources: &[Source], by: isize) {
        let listed = self.problems(sources);
        let row = self
            .row(&listed)
            .map_or(0, |row| row.saturating_add_signed(by));
        self.selected = listed.get(row).or(listed.last()).map(ProblemRow::identity);
    }

    pub(super) fn press(&mut self, key: Key, sources: &[Source]) -> Option<Action> {
        self.message.clear();
        match (std::mem::take(&mut self.mode), key) {
            (_, Key::Quit) | (Mode::Watching, Key::Char('q')) => return Some(Action::Quit),
            (Mode::Confirming(_, request), Key::Char('y' | 'Y')) => {
                return Some(Action::Send(request));
            }
            (Mode::Confirming(..), _) => self.message += "nothing was changed",
            (Mode::Watching, Key::Escape) if self.shows_detail => self.shows_detail = false,
            (Mode::Watching, Key::Enter) => self.shows_detail = !self.shows_detail,
            (_, Key::Escape) => self.filter.clear(),
            (Mode::Filtering, Key::Char(typed)) => {
                self.filter.push(typed);
                self.mode = Mode::Filtering;
            }
            (Mode::Filtering, Key::Backspace) => {
                self.filter.pop();
                self.mode = Mode::Filtering;
            }
            (_, Key::Char('/')) => self.mode = Mode::Filtering,
            (_, Key::Up | Key::Char('k')) => self.move_selection(sources, -1),
            (_, Key::Down | Key::Char('j')) => self.move_selection(sources, 1),
            (_, Key::Char(key @ ('g' | 'r' | 'R' | 'p'))) => match self.request(key, sources) {
                Ok((Some(prompt), request)) => self.mode = Mode::Confirming(prompt, request),
                Ok((None, request)) => return Some(Action::Send(request)),
                Err(reason) => self.message += reason,
            },
            _ => {}
        }
        None
    }

    /// Returns the request for a key, with its confirmation prompt if it needs one.
    fn request(
        &self,
        key: char,
        sources: &[Source],
    ) -> Result<(Option<String>, AdminRequest), &'static str> {
        let members = || statuses(sources).filter(|(_, status)| status.member.is_some());
        if !self.has_token || members().next().is_none() {
            return Err("this key needs the URLs of members, and --http-admin TOKENFILE");
        }
        if key == 'p' {
            let is_paused = members()
                .flat_map(|(_, status)| &status.partitions)
                .any(|item| item.is_paused_by_user());
            let verb = if is_paused { "resume" } else { "pause" };
            let sources: Vec<_> = members().map(|(source, _)| source).collect();
            let prompt = format!("{verb} all partitions of {} member(s)?", sources.len());
            return Ok((
                Some(prompt),
                AdminRequest {
                    sources,
                    path: format!("/{verb}"),
                },
            ));
        }
        if key == 'R' {
            let sources: Vec<_> = members().map(|(source, _)| source).collect();
            let prompt = format!("retry all failing records of {} member(s)?", sources.len());
            return Ok((
                Some(prompt),
                AdminRequest {
                    sources,
                    path: "/retry".to_owned(),
                },
            ));
        }
        let listed = self.problems(sources);
        let selected = self.row(&listed).map(|row| &listed[row]);
        let ProblemRow {
            source,
            status,
            problem,
        } = selected
            .filter(|item| item.status.member.is_some())
            .ok_or(NO_RECORD)?;
        let (prompt, path) = match (key, problem.record()) {
            ('r', None) if problem.kind == "circuit_open" => (None, "/probe".to_owned()),
            (_, None) => return Err(NO_RECORD),
            ('g', Some(record)) => {
                let prompt = match status.dead_letter_topic(problem.topic.as_deref()) {
                    Some(topic) => format!("give up {record}? It goes to {topic}."),
                    None => {
                        format!("DISCARD {record}? No copy is kept: there is no dead-letter topic.")
                    }
                };
                (Some(prompt), format!("/give-up/{record}"))
            }
            (_, Some(record)) => (None, format!("/retry/{record}")),
        };
        Ok((
            prompt,
            AdminRequest {
                sources: vec![*source],
                path,
            },
        ))
    }

    /// Returns the screen's last line.
    pub(super) fn prompt(&self) -> String {
        const KEYS: &str =
            "q quit  j/k select  Enter details  r/R retry/all  g give up  p pause  / filter";
        match &self.mode {
            Mode::Confirming(prompt, _) => format!("[y/N] {prompt}"),
            Mode::Filtering => format!("/{}_", self.filter),
            Mode::Watching if self.filter.is_empty() => KEYS.to_owned(),
            Mode::Watching => format!("/{} (Esc clears)  {KEYS}", self.filter),
        }
    }
}

/// Returns each status with the index of its source.
fn statuses(sources: &[Source]) -> impl Iterator<Item = (usize, &Status)> {
    let numbered = sources.iter().enumerate();
    numbered.flat_map(|(index, source)| source.statuses.iter().map(move |status| (index, status)))
}
