//! The effect of each key.

use super::status::{Source, Status, Trouble};
use super::terminal::Key;

/// A request that changes something.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Order {
    /// The indexes of the sources that get it.
    pub(super) sources: Vec<usize>,
    pub(super) path: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wish {
    Quit,
    Send(Order),
}

#[derive(Debug, Default)]
enum Mode {
    #[default]
    Watching,
    Filtering,
    /// The order is fixed when the question is asked, however the list changes before the answer.
    Asking(String, Order),
}

/// A trouble in the list.
pub(super) struct Listed<'a> {
    source: usize,
    pub(super) of: &'a Status,
    pub(super) trouble: &'a Trouble,
}

/// The source, group, kind and place of a trouble. The choice follows these while rows come and go.
type Identity = (usize, String, String, Option<String>);

impl Listed<'_> {
    fn identity(&self) -> Identity {
        (
            self.source,
            self.of.group.clone(),
            self.trouble.kind.clone(),
            self.trouble.place(),
        )
    }
}

/// The state that keys change.
#[derive(Debug, Default)]
pub(super) struct Controls {
    has_token: bool,
    mode: Mode,
    filter: String,
    chosen: Option<Identity>,
    /// The outcome of the last key.
    pub(super) message: String,
}

impl Controls {
    pub(super) fn new(has_token: bool) -> Self {
        Self {
            has_token,
            ..Self::default()
        }
    }

    /// Returns true if the filter lets a row with these texts pass.
    pub(super) fn shows<'t>(&self, texts: impl IntoIterator<Item = &'t String>) -> bool {
        let filter = self.filter.to_lowercase();
        texts
            .into_iter()
            .any(|text| text.to_lowercase().contains(&filter))
    }

    /// Returns the troubles that pass the filter, the bad ones first.
    pub(super) fn troubles<'a>(&self, sources: &'a [Source]) -> Vec<Listed<'a>> {
        let mut all = Vec::new();
        for (source, of) in parts(sources) {
            all.extend(of.troubles.iter().map(|trouble| Listed {
                source,
                of,
                trouble,
            }));
        }
        all.retain(|Listed { of, trouble, .. }| {
            let partition = trouble.topic.as_ref().zip(trouble.partition);
            let partition = partition.map(|(topic, number)| format!("{topic}-{number}"));
            let texts = [
                &trouble.place(),
                &partition,
                &trouble.key,
                &trouble.error,
                &of.member,
            ];
            self.shows(texts.into_iter().flatten().chain([&of.group]))
        });
        all.sort_by_key(|listed| listed.trouble.level != "bad");
        all
    }

    /// Returns the row of the chosen trouble.
    pub(super) fn row(&self, listed: &[Listed<'_>]) -> Option<usize> {
        listed
            .iter()
            .position(|one| Some(one.identity()) == self.chosen)
    }

    /// Chooses the first trouble if the chosen one is gone.
    pub(super) fn keep_choice(&mut self, sources: &[Source]) {
        self.step(sources, 0);
    }

    fn step(&mut self, sources: &[Source], by: isize) {
        let listed = self.troubles(sources);
        let row = self
            .row(&listed)
            .map_or(0, |row| row.saturating_add_signed(by));
        self.chosen = listed.get(row).or(listed.last()).map(Listed::identity);
    }

    pub(super) fn press(&mut self, key: Key, sources: &[Source]) -> Option<Wish> {
        self.message.clear();
        match (std::mem::take(&mut self.mode), key) {
            (_, Key::Quit) | (Mode::Watching, Key::Char('q')) => return Some(Wish::Quit),
            (Mode::Asking(_, order), Key::Char('y' | 'Y')) => return Some(Wish::Send(order)),
            (Mode::Asking(..), _) => self.message += "nothing was changed",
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
            (_, Key::Up | Key::Char('k')) => self.step(sources, -1),
            (_, Key::Down | Key::Char('j')) => self.step(sources, 1),
            (_, Key::Char(key @ ('g' | 'r' | 'p'))) => match self.order(key, sources) {
                Ok((Some(question), order)) => self.mode = Mode::Asking(question, order),
                Ok((None, order)) => return Some(Wish::Send(order)),
                Err(reason) => self.message += reason,
            },
            _ => {}
        }
        None
    }

    /// Returns a key's order, with the question to ask first.
    fn order(
        &self,
        key: char,
        sources: &[Source],
    ) -> Result<(Option<String>, Order), &'static str> {
        let members = || parts(sources).filter(|(_, of)| of.member.is_some());
        if !self.has_token || members().next().is_none() {
            return Err("this key needs the URLs of members, and --http-admin TOKENFILE");
        }
        if key == 'p' {
            let is_paused = members()
                .flat_map(|(_, of)| &of.partitions)
                .any(|one| one.is_paused_by_user());
            let verb = if is_paused { "resume" } else { "pause" };
            let sources: Vec<_> = members().map(|(source, _)| source).collect();
            let question = format!("{verb} all partitions of {} member(s)?", sources.len());
            return Ok((
                Some(question),
                Order {
                    sources,
                    path: format!("/{verb}"),
                },
            ));
        }
        let listed = self.troubles(sources);
        let chosen = self
            .row(&listed)
            .map(|row| &listed[row])
            .filter(|one| one.of.member.is_some());
        let (source, record) = chosen
            .and_then(|one| Some((one.source, one.trouble.record()?)))
            .ok_or("choose a record of a member first")?;
        let (verb, question) = match key {
            'g' => (
                "give-up",
                Some(format!(
                    "give up {record}? Without a dead-letter topic it is skipped."
                )),
            ),
            _ => ("retry", None),
        };
        Ok((
            question,
            Order {
                sources: vec![source],
                path: format!("/{verb}/{record}"),
            },
        ))
    }

    /// Returns the screen's last line.
    pub(super) fn prompt(&self) -> String {
        const KEYS: &str = "q quit  j/k choose  g give up  r retry now  p pause/resume  / filter";
        match &self.mode {
            Mode::Asking(question, _) => format!("[y/N] {question}"),
            Mode::Filtering => format!("/{}_", self.filter),
            Mode::Watching if self.filter.is_empty() => KEYS.to_owned(),
            Mode::Watching => format!("/{} (Esc clears)  {KEYS}", self.filter),
        }
    }
}

/// Returns each status with the index of its source.
fn parts(sources: &[Source]) -> impl Iterator<Item = (usize, &Status)> {
    let numbered = sources.iter().enumerate();
    numbered.flat_map(|(index, source)| source.parts.iter().map(move |of| (index, of)))
}
