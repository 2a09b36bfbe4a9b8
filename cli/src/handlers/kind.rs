//! The value of `--handler`, and what each kind needs of the host.

use std::fmt;
use std::time::Duration;

use hyper::Uri;

use super::{exhaustion, http};
use crate::parse;

/// The limit for the built-in handlers that never wait. A worker queues only 1 ms of calls. With one worker for each core,
/// the rest of a large fetch waits in the buffers, and has left the CPU's cache when it runs.
const MAX_THREADS_PER_CORE: u32 = 8;

/// The value of `--handler`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum HandlerKind {
    /// Does nothing.
    Noop,
    /// Waits, without occupying a thread.
    Sleep(Duration),
    /// Keeps a core busy.
    Spin(Duration),
    /// Fails with this probability.
    Fail(f64),
    /// Sends each record to a child process that runs this command.
    Exec(String),
    /// Posts to this URL.
    Http(Uri),
}

/// Writes the handler without its command, and without the path and query of its URL: these may hold secrets.
impl fmt::Display for HandlerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Noop => f.write_str("noop"),
            Self::Sleep(time) => write!(f, "sleep:{time:?}"),
            Self::Spin(time) => write!(f, "spin:{time:?}"),
            Self::Fail(probability) => write!(f, "fail:{probability}"),
            Self::Exec(_) => f.write_str("exec:***"),
            Self::Http(url) => {
                let server = url.authority().map_or("", |server| server.as_str());
                write!(f, "{}://{server}/***", url.scheme_str().unwrap_or_default())
            }
        }
    }
}

impl HandlerKind {
    /// Returns true if a child or a server processes the records. The built-in handlers only simulate work.
    pub(crate) fn is_external(&self) -> bool {
        matches!(self, Self::Exec(_) | Self::Http(_))
    }

    /// Returns the effective concurrency for the requested one.
    pub(crate) fn effective_concurrency(&self, requested: u32) -> u32 {
        match self {
            Self::Noop | Self::Fail(_) => requested.min(MAX_THREADS_PER_CORE * core_count()),
            _ => requested,
        }
    }

    /// Raises the open file limit to allow a connection or a child for each call, if the handler needs them.
    pub(crate) fn raise_file_limit(&self, calls: u32) {
        let fds_per_call = match self {
            Self::Http(_) => 1,
            // Two pipes, and the pidfd that tokio waits on.
            Self::Exec(_) => 3,
            _ => return,
        };
        exhaustion::raise_open_file_limit(u64::from(calls) * fds_per_call);
    }

    /// Parses `noop`, `sleep:2ms`, `spin:50us`, `fail:0.1`, `exec:CMD`, `http:URL`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "noop" => Ok(Self::Noop),
            Some(("sleep", time)) => parse::duration(time).map(Self::Sleep),
            Some(("spin", time)) => parse::duration(time).map(Self::Spin),
            Some(("fail", probability)) => match probability.parse::<f64>() {
                Ok(probability) if (0.0..=1.0).contains(&probability) => Ok(Self::Fail(probability)),
                _ => Err("a probability is a number from 0 to 1".to_owned()),
            },
            Some(("exec", command)) if !command.trim().is_empty() => {
                Ok(Self::Exec(command.to_owned()))
            }
            // A bare URL, without the `http:` prefix.
            Some(("http" | "https", rest)) if rest.starts_with("//") => {
                http::url(text).map(Self::Http)
            }
            Some(("http", url)) => http::url(url).map(Self::Http),
            Some(("https", _)) => Err(http::MISSING_SCHEME.to_owned()),
            _ => Err(
                "the handlers are noop, sleep:2ms, spin:50us, fail:P, exec:CMD and http:URL; before a command write exec:, \
                 as in 'exec:python3 handler.py'"
                    .to_owned(),
            ),
        }
    }
}

fn core_count() -> u32 {
    std::thread::available_parallelism().map_or(1, |core_count| core_count.get() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_handler_kinds() {
        for (text, kind) in [
            ("noop", HandlerKind::Noop),
            ("sleep:2ms", HandlerKind::Sleep(Duration::from_millis(2))),
            ("spin:50us", HandlerKind::Spin(Duration::from_micros(50))),
            ("fail:0.25", HandlerKind::Fail(0.25)),
            ("fail:1", HandlerKind::Fail(1.0)),
            ("exec:a b:c", HandlerKind::Exec("a b:c".to_owned())),
            (
                "http:https://h/a:b",
                HandlerKind::Http(Uri::from_static("https://h/a:b")),
            ),
            (
                "http://h:1/",
                HandlerKind::Http(Uri::from_static("http://h:1/")),
            ),
            (
                "https://h/",
                HandlerKind::Http(Uri::from_static("https://h/")),
            ),
        ] {
            assert_eq!(HandlerKind::parse(text), Ok(kind), "{text}");
        }
        for text in [
            "",
            "sleep",
            "sleep:",
            "sleep:2",
            "noop:",
            "fail:1.1",
            "fail:-1",
            "fail:NaN",
            "exec",
            "exec: ",
            "http:h",
            "http:h:1/x",
            "https:h",
            "http://u:p@h/",
        ] {
            assert!(HandlerKind::parse(text).is_err(), "{text}");
        }
    }
}
