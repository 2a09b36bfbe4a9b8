//! `keyway top`: the status page in a terminal.
//!
//! ```text
//!   a thread for each source --> statuses --.
//!   the keyboard's thread -----> keys ------+--> one loop --> screen
//!   a thread for each order ---> answers ---'
//! ```
//!
//! The loop waits for no server, so keys work while a member is away.

mod controls;
mod remote;
mod screen;
mod status;
mod terminal;
#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::Duration;

use hyper::Uri;
use keyway::group::OpenTransactions;
use serde_json::{Value, json};

use self::controls::{Controls, Order, Wish};
use self::remote::Remote;
use self::status::Source;
use self::terminal::{Key, Terminal};
use crate::cluster::{Fault, Target, answer, conclude, pace, say};
use crate::exit;
use crate::group::Follower;
use crate::http::Token;
use crate::refusal::Refusal;

/// Show members or a group in the terminal: what is left, what is stuck and why
///
/// Name the --http address of each member, or that of keyway group serve. With --brokers and --group it reads the group's
/// commits instead, which tell no keys and no errors.
///
/// Keys: q quits, the arrows choose a trouble, / filters. With --http-admin, g gives the chosen record up, r retries it now,
/// and p pauses or resumes all members.
///
/// Without a terminal it prints one screen. With --json it answers {"sources":[{"source":..,"status":..,"error":..}]}. In
/// both cases the exit code is 1 if a source can't be read.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Addresses of status pages: http://HOST:PORT, HOST:PORT, or a port of this machine
    #[arg(value_name = "URL", required_unless_present = "group", conflicts_with_all = ["group", "brokers"])]
    urls: Vec<String>,

    #[command(flatten)]
    target: Target,

    /// File with the members' token, for the keys that change something
    #[arg(long, value_name = "TOKENFILE", conflicts_with = "group")]
    http_admin: Option<PathBuf>,

    /// Time between two readings
    #[arg(long, value_name = "DURATION", default_value = "2s", alias = "interval", value_parser = pace::interval)]
    every: Duration,

    /// Print one screen and end
    #[arg(long)]
    once: bool,
}

/// The longest time until a new size of the terminal is noticed.
const REDRAW: Duration = Duration::from_millis(500);

enum Event {
    /// The status of the source with this index.
    Status(usize, Result<Value, String>),
    Key(Key),
    /// The answers to an order.
    Answered(String),
}

/// The sources, and the threads that read them.
struct Top {
    sources: Vec<Source>,
    /// The server of each source; none with --group.
    remotes: Vec<Arc<Remote>>,
    sender: SyncSender<Event>,
    events: Receiver<Event>,
}

pub(crate) fn execute(args: &Args, json: bool) -> ExitCode {
    let is_watched = io::stdin().is_terminal() && io::stdout().is_terminal();
    let done = Top::start(args).and_then(|top| match is_watched && !json && !args.once {
        true => top.watch(Controls::new(args.http_admin.is_some())),
        false => top.print(json),
    });
    conclude(done, json)
}

impl Top {
    fn start(args: &Args) -> Result<Self, Fault> {
        let (sender, events) = mpsc::sync_channel(0);
        let mut top = Self {
            sources: Vec::new(),
            remotes: Vec::new(),
            sender,
            events,
        };
        let token = args.http_admin.as_deref().map(Token::read).transpose()?;
        // Not left to the parser, which would quote a password in a URL.
        let urls: Result<Vec<Uri>, _> = args.urls.iter().map(|text| remote::url(text)).collect();
        for url in urls.map_err(Refusal::BadInput)? {
            let remote = Remote::new(&url, token.as_ref(), args.target.timeout());
            let remote = Arc::new(remote.map_err(Refusal::Failed)?);
            if top.sources.iter().all(|source| source.name != remote.base) {
                top.remotes.push(Arc::clone(&remote));
                top.follow(remote.base.clone(), args.every, move || remote.status())?;
            }
        }
        if args.urls.is_empty() {
            let group = args.target.open(None, OpenTransactions::LookPast)?;
            let mut follower = Follower::new(&[], true, args.every);
            let name = format!("group {}", group.id());
            top.follow(name, args.every, move || Ok(json!(follower.read(&group))))?;
        }
        Ok(top)
    }

    fn follow(
        &mut self,
        name: String,
        every: Duration,
        mut read: impl FnMut() -> Result<Value, String> + Send + 'static,
    ) -> Result<(), Refusal> {
        let (index, sender) = (self.sources.len(), self.sender.clone());
        self.sources.push(Source::new(name));
        pace::in_background("keyway-top", move || {
            while sender.send(Event::Status(index, read())).is_ok() {
                thread::sleep(every);
            }
        })
    }

    /// Prints once every source has answered or timed out.
    fn print(self, json: bool) -> Result<ExitCode, Fault> {
        let Self {
            mut sources,
            events,
            ..
        } = self;
        while sources.iter().any(Source::is_awaited) {
            if let Ok(Event::Status(index, status)) = events.recv() {
                sources[index].take(status);
            }
        }
        match json {
            true => answer(&json!({ "sources": sources }))?,
            false => say(&screen::plain(&sources))?,
        }
        Ok(exit::of(
            sources.iter().all(|source| source.error.is_none()),
        ))
    }

    fn watch(mut self, mut controls: Controls) -> Result<ExitCode, Fault> {
        let signals = pace::signals()?;
        let terminal = Terminal::take()?;
        let keys = self.sender.clone();
        pace::in_background("keyway-keys", move || {
            terminal::read_keys(|key| drop(keys.send(Event::Key(key))));
        })?;
        while signals.try_recv().is_err() {
            let (columns, rows) = terminal::size();
            controls.keep_choice(&self.sources);
            terminal.draw(
                &screen::fitted(&self.sources, &controls, columns, rows),
                columns,
            )?;
            match self.events.recv_timeout(REDRAW) {
                Ok(Event::Status(index, status)) => self.sources[index].take(status),
                Ok(Event::Answered(text)) => controls.message = text,
                Ok(Event::Key(key)) => match controls.press(key, &self.sources) {
                    Some(Wish::Quit) => break,
                    Some(Wish::Send(order)) => self.send(order)?,
                    None => {}
                },
                Err(_) => {}
            }
        }
        Ok(exit::SUCCESS)
    }

    fn send(&self, order: Order) -> Result<(), Refusal> {
        let (remotes, sender) = (self.remotes.clone(), self.sender.clone());
        pace::in_background("keyway-order", move || {
            let asked = order.sources.iter().filter_map(|&index| remotes.get(index));
            let mut answers: Vec<_> = asked.map(|remote| remote.post(&order.path)).collect();
            // Failures come first, since the line may be cut off.
            answers.sort_by_key(Result::is_ok);
            answers.dedup();
            let texts: Vec<_> = answers
                .into_iter()
                .map(|(Ok(text) | Err(text))| text)
                .collect();
            // After the end nobody needs the answer.
            let _ = sender.send(Event::Answered(texts.join("; ")));
        })
    }
}
