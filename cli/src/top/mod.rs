//! `keyway top`: the status page in a terminal.
//!
//! ```text
//!   a thread for each source --> statuses --.
//!   the keyboard's thread -----> keys ------+--> one loop --> screen
//!   a thread for each request -> responses -'
//! ```
//!
//! The loop never waits for a server, so keys still work while a member is unreachable.

mod controls;
mod detail;
mod remote;
mod screen;
mod source;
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

use self::controls::{Action, AdminRequest, Controls};
use self::remote::Remote;
use self::source::Source;
use self::terminal::{Key, Terminal};
use crate::cluster::monitor::GroupMonitor;
use crate::cluster::{CommandError, Target, finish_command, polling};
use crate::http::read_token;
use crate::output::error::CliError;
use crate::output::{exit, print_json, print_text};

/// Monitor members or a group in the terminal: remaining work, stuck records and their errors
///
/// Pass the --http address of each member, or that of keyway group serve. With --brokers and --group, or --file, it reads the
/// group's commits instead, which contain no keys or errors.
///
/// Keys: q quits, the arrows select a problem, Enter shows its details, / filters. With --http-admin, r retries the
/// selected record or probes the selected circuit breaker, R retries all records, g gives up on the selected one, and p
/// pauses or resumes all members.
///
/// Without a terminal it prints one screen. With --json it prints {"sources":[{"source":..,"status":..,"error":..}]}.
/// In both cases the exit code is 1 if a source can't be read.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Addresses of status pages: http://HOST:PORT, HOST:PORT, or a port of this machine
    #[arg(value_name = "URL", conflicts_with_all = ["group", "brokers", "file"])]
    urls: Vec<String>,

    #[command(flatten)]
    target: Target,

    /// File with the members' admin token, for the keys r, R, g and p, and for the errors of members on other hosts
    #[arg(long, value_name = "TOKENFILE", conflicts_with = "group")]
    http_admin: Option<PathBuf>,

    /// Refresh interval
    #[arg(long, value_name = "DURATION", default_value = "2s", alias = "interval", value_parser = polling::interval)]
    every: Duration,

    /// Print one screen and exit
    #[arg(long)]
    once: bool,
}

/// The redraw interval, which bounds how long a terminal resize goes unnoticed.
const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

enum Event {
    /// The status of the source with this index.
    Status(usize, Result<Value, String>),
    Key(Key),
    /// The responses to an admin request.
    Responded(String),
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
    let done = Top::start(args).and_then(|top| {
        if is_watched && !json && !args.once {
            top.watch(Controls::new(args.http_admin.is_some()))
        } else {
            top.print(json)
        }
    });
    finish_command(done, json)
}

impl Top {
    fn start(args: &Args) -> Result<Self, CommandError> {
        let (sender, events) = mpsc::sync_channel(0);
        let mut top = Self {
            sources: Vec::new(),
            remotes: Vec::new(),
            sender,
            events,
        };
        let token = args.http_admin.as_deref().map(read_token).transpose()?;
        // The URLs are not parsed by clap, whose errors would quote a password in a URL.
        let urls: Result<Vec<Uri>, _> = args.urls.iter().map(|text| remote::url(text)).collect();
        for url in urls.map_err(CliError::BadInput)? {
            let remote = Remote::new(&url, token.as_ref(), args.target.timeout());
            let remote = Arc::new(remote.map_err(CliError::Failed)?);
            if top.sources.iter().all(|source| source.name != remote.base) {
                top.remotes.push(Arc::clone(&remote));
                top.poll_source(remote.base.clone(), args.every, move || remote.status())?;
            }
        }
        if args.urls.is_empty() {
            let group = args.target.open(None, OpenTransactions::LookPast)?;
            let mut monitor = GroupMonitor::new(&[], true, args.every);
            let name = format!("group {}", group.id());
            top.poll_source(name, args.every, move || Ok(json!(monitor.read(&group))))?;
        }
        Ok(top)
    }

    fn poll_source(
        &mut self,
        name: String,
        every: Duration,
        mut read: impl FnMut() -> Result<Value, String> + Send + 'static,
    ) -> Result<(), CliError> {
        let (index, sender) = (self.sources.len(), self.sender.clone());
        self.sources.push(Source::new(name));
        polling::spawn_detached("keyway-top", move || {
            while sender.send(Event::Status(index, read())).is_ok() {
                thread::sleep(every);
            }
        })
    }

    /// Prints once every source has responded or timed out.
    fn print(self, json: bool) -> Result<ExitCode, CommandError> {
        let Self {
            mut sources,
            events,
            ..
        } = self;
        while sources.iter().any(Source::is_pending) {
            if let Ok(Event::Status(index, status)) = events.recv() {
                sources[index].update(status);
            }
        }
        if json {
            print_json(&json!({ "sources": sources }))?;
        } else {
            print_text(&screen::plain(&sources))?;
        }
        Ok(exit::of(
            sources.iter().all(|source| source.error.is_none()),
        ))
    }

    fn watch(mut self, mut controls: Controls) -> Result<ExitCode, CommandError> {
        let signals = polling::signals()?;
        let terminal = Terminal::enter_raw_mode()?;
        let keys = self.sender.clone();
        polling::spawn_detached("keyway-keys", move || {
            terminal::read_keys(|key| drop(keys.send(Event::Key(key))));
        })?;
        while signals.try_recv().is_err() {
            let (columns, rows) = terminal::size();
            controls.update_selection(&self.sources);
            terminal.draw(
                &screen::render_for_terminal(&self.sources, &controls, columns, rows),
                columns,
            )?;
            match self.events.recv_timeout(REDRAW_INTERVAL) {
                Ok(Event::Status(index, status)) => self.sources[index].update(status),
                Ok(Event::Responded(text)) => controls.message = text,
                Ok(Event::Key(key)) => match controls.press(key, &self.sources) {
                    Some(Action::Quit) => break,
                    Some(Action::Send(request)) => self.send(request)?,
                    None => {}
                },
                Err(_) => {}
            }
        }
        Ok(exit::SUCCESS)
    }

    fn send(&self, request: AdminRequest) -> Result<(), CliError> {
        let (remotes, sender) = (self.remotes.clone(), self.sender.clone());
        polling::spawn_detached("keyway-order", move || {
            let targets = request
                .sources
                .iter()
                .filter_map(|&index| remotes.get(index));
            let mut responses: Vec<_> = targets.map(|remote| remote.post(&request.path)).collect();
            // Failures come first, since the line may be truncated.
            responses.sort_by_key(Result::is_ok);
            responses.dedup();
            let texts: Vec<_> = responses
                .into_iter()
                .map(|(Ok(text) | Err(text))| text)
                .collect();
            // The receiver is gone after quitting.
            let _ = sender.send(Event::Responded(texts.join("; ")));
        })
    }
}
