//! What a handler does with a record. All contenders share this code.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::{latency, meter};
use crate::http;

/// The size of a value in bytes. The first eight are the record's number.
pub const VALUE_BYTES: usize = 100;

/// A handler's workload per record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    /// Returns immediately.
    NoOp,
    /// Keeps a core busy until the thread has used this much CPU time.
    Spin(Duration),
    /// Waits for a timer.
    Wait(Duration),
    /// Waits 5 to 20 ms, or 500 ms for one record in a hundred. The record's number decides.
    Uneven,
    /// Posts the record's JSON to the service on this loopback port. In a case it is 0, for the benchmark's own service.
    Http(u16),
    /// Decodes the record's JSON, and encodes it again as its output.
    Transform,
    /// Copies 1 % of the records to the output.
    Filter,
    /// Copies the record to the output, and adds two headers.
    Headers,
}

/// The headers of [`Work::Headers`].
const HEADERS: [(&str, &str); 2] = [
    ("content-type", "application/json"),
    (
        "traceparent",
        "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
    ),
];

/// A prime, so that every key has records with and without outputs.
const FILTER_KEEPS_ONE_IN: u64 = 101;

impl Work {
    /// Returns true if only an async handler can do this work.
    pub(crate) fn is_async(self) -> bool {
        matches!(self, Work::Wait(_) | Work::Uneven | Work::Http(_))
    }

    /// Handles a record on this thread.
    #[inline]
    pub(crate) fn handle(self, value: &[u8]) {
        self.start(value);
        meter::count_handled();
    }

    /// Handles a record on this thread, and returns the value of its output.
    #[inline]
    pub(super) fn output(self, value: &[u8]) -> Option<Cow<'_, [u8]>> {
        let output = match self {
            Work::Transform => Some(http::transcode(value).into()),
            Work::Filter if !self.has_output(number_of(value)) => None,
            _ => Some(value.into()),
        };
        self.handle(value);
        output
    }

    /// Returns the names and values of each output's headers.
    pub(crate) fn headers(self) -> &'static [(&'static str, &'static str)] {
        if self == Work::Headers { &HEADERS } else { &[] }
    }

    /// Returns true if the record with this number has an output.
    pub(crate) fn has_output(self, number: u64) -> bool {
        self != Work::Filter || number.is_multiple_of(FILTER_KEEPS_ONE_IN)
    }

    /// Returns the number of the record that has written this output.
    pub(crate) fn source_of(self, output: &[u8]) -> Option<u64> {
        match self {
            Work::Transform => http::Order::decode(output).map(|order| order.id),
            // A changelog entry has a header before the record's value.
            _ => Some(number_of(output.last_chunk::<VALUE_BYTES>()?)),
        }
    }

    /// Handles a record in an async handler.
    pub(crate) async fn handle_async(self, value: &[u8]) {
        self.start(value);
        meter::count_started();
        match self {
            Work::Wait(time) => tokio::time::sleep(time).await,
            Work::Uneven => tokio::time::sleep(uneven_time(value)).await,
            // Boxed, so that the futures of the other workloads stay small.
            Work::Http(port) => Box::pin(http::post(port, value)).await,
            Work::NoOp | Work::Spin(_) | Work::Transform | Work::Filter | Work::Headers => {}
        }
        meter::count_handled();
    }

    #[inline]
    fn start(self, value: &[u8]) {
        latency::record_latency(value);
        if let Work::Spin(time) = self {
            // Use CPU time: by the wall clock, a descheduled thread would finish as soon as a running one.
            let end = thread_cpu() + time;
            while thread_cpu() < end {}
        }
    }
}

fn number_of(value: &[u8]) -> u64 {
    value
        .first_chunk()
        .map_or(0, |number| u64::from_be_bytes(*number))
}

fn uneven_time(value: &[u8]) -> Duration {
    let mut random = fastrand::Rng::with_seed(number_of(value));
    Duration::from_millis(if random.u8(..100) == 0 {
        500
    } else {
        random.u64(5..=20)
    })
}

fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

impl fmt::Display for Work {
    /// Writes `nothing`, `uneven`, `transform`, `filter`, `headers`, `spin:MICROS`, `wait:MICROS` or `http:PORT`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::NoOp => f.write_str("nothing"),
            Work::Uneven => f.write_str("uneven"),
            Work::Transform => f.write_str("transform"),
            Work::Filter => f.write_str("filter"),
            Work::Headers => f.write_str("headers"),
            Work::Spin(time) => write!(f, "spin:{}", time.as_micros()),
            Work::Wait(time) => write!(f, "wait:{}", time.as_micros()),
            Work::Http(port) => write!(f, "http:{port}"),
        }
    }
}

impl FromStr for Work {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, number) = text.split_once(':').unwrap_or((text, "0"));
        let invalid = |error| format!("{number}: {error}");
        let time = number.parse().map(Duration::from_micros).map_err(invalid)?;
        match name {
            "nothing" => Ok(Work::NoOp),
            "uneven" => Ok(Work::Uneven),
            "transform" => Ok(Work::Transform),
            "filter" => Ok(Work::Filter),
            "headers" => Ok(Work::Headers),
            "spin" => Ok(Work::Spin(time)),
            "wait" => Ok(Work::Wait(time)),
            "http" => number.parse().map(Work::Http).map_err(invalid),
            _ => Err(format!(
                "invalid workload {text:?}: expected `nothing`, `uneven`, `transform`, `filter`, `headers`, `spin:MICROS`, `wait:MICROS` or `http:PORT`"
            )),
        }
    }
}
