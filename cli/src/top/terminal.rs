//! The terminal: a screen of its own, and keys as they are pressed.

use std::io::{self, Read, Write};

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

use crate::cluster::table::printable;

/// Switches to the second screen, without a cursor and without wrapping.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";

/// Undoes [`ENTER`].
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The columns and rows of a terminal that does not tell them.
const USUAL_SIZE: (usize, usize) = (80, 24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Char(char),
    Up,
    Down,
    Enter,
    Backspace,
    Escape,
    /// Ctrl-C, or the end of the input.
    Quit,
}

/// The look of a line, as its number in ANSI's "select graphic rendition".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain = 0,
    Bold = 1,
    Chosen = 7,
    Bad = 31,
    Warn = 33,
}

pub(super) type Line = (Style, String);

/// The terminal in raw mode. Dropping it gives it back as it was.
pub(super) struct Terminal {
    before: Termios,
    has_colours: bool,
}

impl Terminal {
    pub(super) fn take() -> io::Result<Self> {
        let terminal = Self {
            before: tcgetattr(io::stdin())?,
            has_colours: std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
        };
        let mut raw = terminal.before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        write(ENTER)?;
        Ok(terminal)
    }

    /// Replaces one row of the screen with each line.
    pub(super) fn draw(&self, lines: &[Line], columns: usize) -> io::Result<()> {
        let mut codes = String::new();
        for (row, (style, text)) in (1..).zip(lines) {
            let style = match style {
                Style::Bad | Style::Warn if !self.has_colours => Style::Plain,
                style => *style,
            };
            codes += &format!(
                "\x1b[{row};1H\x1b[K\x1b[{}m{:.columns$}\x1b[0m",
                style as u8,
                printable(text)
            );
        }
        write(&codes)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        let _ = write(LEAVE);
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

fn write(codes: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(codes.as_bytes())?;
    out.flush()
}

/// Returns columns and rows.
pub(super) fn size() -> (usize, usize) {
    let size = tcgetwinsize(io::stdout())
        .ok()
        .filter(|size| size.ws_col > 0 && size.ws_row > 0);
    size.map_or(USUAL_SIZE, |size| (size.ws_col.into(), size.ws_row.into()))
}

/// Passes on each key until the input ends.
pub(super) fn read_keys(mut pressed: impl FnMut(Key)) {
    let mut bytes = [0; 1024];
    while let Ok(count @ 1..) = io::stdin().read(&mut bytes) {
        keys(&String::from_utf8_lossy(&bytes[..count]))
            .into_iter()
            .for_each(&mut pressed);
    }
    pressed(Key::Quit);
}

/// Splits one read into keys. A terminal sends the sequence of a key in one piece.
pub(super) fn keys(typed: &str) -> Vec<Key> {
    let (mut chars, mut keys) = (typed.chars().peekable(), Vec::new());
    while let Some(first) = chars.next() {
        keys.push(match first {
            '\x1b' if chars.next_if(|next| matches!(next, '[' | 'O')).is_some() => {
                match chars.find(|last| ('@'..='~').contains(last)) {
                    Some('A') => Key::Up,
                    Some('B') => Key::Down,
                    _ => continue,
                }
            }
            '\x1b' => Key::Escape,
            '\r' | '\n' => Key::Enter,
            '\x08' | '\x7f' => Key::Backspace,
            '\x03' | '\x04' | '\x1c' => Key::Quit,
            other if other.is_control() => continue,
            other => Key::Char(other),
        });
    }
    keys
}
