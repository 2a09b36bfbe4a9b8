//! The progress line on the terminal, and a log writer that does not garble it.
//!
//! The line has no trailing newline, so that the next one can replace it. Other output on stderr would be appended to
//! it, so the log goes through [`AboveProgress`], which clears the line first and then redraws it.

use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keyway::Status;

use crate::output::stderr::Stderr;

/// The refresh interval of the line.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Moves to the start of the line and erases it.
const ERASE_LINE: &str = "\r\x1b[2K";

/// Escape codes that disable and re-enable line wrapping. A long line must be truncated, since only the last of several
/// rows could be erased.
const NO_WRAP: (&str, &str) = ("\x1b[?7l", "\x1b[?7h");

/// The line that is on the terminal; empty if there is none.
static CURRENT_LINE: Mutex<String> = Mutex::new(String::new());

fn shown() -> MutexGuard<'static, String> {
    CURRENT_LINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A progress line on stderr that is redrawn in place.
pub(crate) struct Progress {
    shown_at: Instant,
    completed: u64,
}

impl Progress {
    /// Returns a progress line if stderr is a terminal.
    pub(crate) fn on_terminal() -> Option<Self> {
        io::stderr().is_terminal().then(|| Self {
            shown_at: Instant::now(),
            completed: 0,
        })
    }

    /// Redraws the line if the refresh interval has elapsed.
    pub(crate) fn show(&mut self, status: &Status) {
        let since = self.shown_at.elapsed();
        if since < REFRESH_INTERVAL {
            return;
        }
        let rate = (status.completed - self.completed) as f64 / since.as_secs_f64();
        self.shown_at = Instant::now();
        self.completed = status.completed;
        let line = format!(
            "{} partitions, {} records done, {rate:.0}/s, {} running, {} buffered, {} awaiting a retry",
            status.partitions.len(),
            status.completed,
            status.running,
            status.buffered,
            status.retries,
        );
        let _ = replace(&mut Stderr, &mut shown(), line);
    }

    /// Removes the line.
    pub(crate) fn clear(self) {
        let _ = replace(&mut Stderr, &mut shown(), String::new());
    }
}

fn replace(to: &mut impl Write, shown: &mut String, line: String) -> io::Result<()> {
    *shown = line;
    to.write_all(redraw_codes(shown).as_bytes())
}

/// Returns the codes that replace the line on the terminal.
fn redraw_codes(line: &str) -> String {
    let (no_wrap, wrap) = NO_WRAP;
    match line {
        "" => ERASE_LINE.to_owned(),
        line => format!("{ERASE_LINE}{no_wrap}{line}{wrap}"),
    }
}

/// Writes whole lines to stderr, above the progress line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AboveProgress;

impl Write for AboveProgress {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        write_above(&mut Stderr, &shown(), lines)?;
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Stderr.flush()
    }
}

/// Writes log lines and redraws the progress line below them, in a single write so that another process's output can't
/// interleave.
fn write_above(to: &mut impl Write, shown: &str, lines: &[u8]) -> io::Result<()> {
    if shown.is_empty() {
        return to.write_all(lines);
    }
    to.write_all(&[ERASE_LINE.as_bytes(), lines, redraw_codes(shown).as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a terminal that supports the few escape codes used here, and returns its visible lines.
    fn on_screen(written: &[u8]) -> Vec<String> {
        let text = String::from_utf8(written.to_vec()).expect("text");
        let text = text.replace(NO_WRAP.0, "").replace(NO_WRAP.1, "");
        let last_drawn = |line: &str| {
            line.rsplit(ERASE_LINE)
                .next()
                .unwrap_or_default()
                .to_owned()
        };
        text.split('\n').map(last_drawn).collect()
    }

    /// If the log went directly to stderr, its first line would be appended to the progress line.
    #[test]
    fn log_lines_appear_above_progress() {
        let (mut terminal, mut shown) = (Vec::new(), String::new());
        write_above(&mut terminal, &shown, b"starts\n").expect("written");
        replace(&mut terminal, &mut shown, "1 done".to_owned()).expect("written");
        write_above(&mut terminal, &shown, b"a warning\n").expect("written");
        assert_eq!(on_screen(&terminal), ["starts", "a warning", "1 done"]);
        replace(&mut terminal, &mut shown, "2 done".to_owned()).expect("written");
        assert_eq!(on_screen(&terminal), ["starts", "a warning", "2 done"]);
        replace(&mut terminal, &mut shown, String::new()).expect("written");
        write_above(&mut terminal, &shown, b"the end\n").expect("written");
        assert_eq!(on_screen(&terminal), ["starts", "a warning", "the end", ""]);
    }
}
