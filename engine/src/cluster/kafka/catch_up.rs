//! The catch-up consumer: a second client, outside the group, that reads the log again for deferred keys.
//!
//! Seeking the group consumer instead would stall all other keys of the partition for about half a second each time.
//!
//! ```text
//!   no client --job--> client, one partition assigned --idle--> unassigned --idle--> no client
//! ```
//!
//! A read usually begins where the last one ended, in the middle of a fetch. A [`Cursor`] keeps the rest of that fetch.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use keyway_core::Epoch;
use keyway_offsets::Offset;
use rdkafka::ClientConfig;

use super::idle::next_job;
use crate::admin::TokenSource;
use crate::base::replies::Replies;
use crate::cluster::jobs::catch_up::Read;
use crate::config::resolved::Settings;
use crate::kafka::{
    AdminClient, ClientError, LogRange, NativeRecord, Polled, Scan, configured_duration,
    fetch_bytes, reader_config,
};

/// The max wait for a prompt broker's response. The read then fails, and is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a read returns what it has, so that the keys run while a long range is scanned.
const MAX_READ_TIME: Duration = Duration::from_millis(100);

/// The idle time after which the partition is unassigned: librdkafka polls a full fetch queue every millisecond.
const UNASSIGN_AFTER: Duration = Duration::from_secs(2);

/// The idle time after which the client is closed.
const CLOSE_AFTER: Duration = Duration::from_secs(60);

/// The max number of offsets that a cursor reads past instead of seeking: about one fetch of small records.
const MAX_SKIPPED_OFFSETS: i64 = 2_000;

/// The max size of one fetch in compressed bytes. librdkafka fetches one ahead, which a seek discards.
const MAX_FETCH_BYTES: u64 = 256 << 10;

/// The catch-up consumer's thread.
pub(super) struct CatchUpConsumer {
    config: ClientConfig,
    tokens: Option<TokenSource>,
    replies: Replies<Box<Read>>,
}

/// A position in one partition's log.
struct Cursor<'c> {
    scan: Scan<'c>,
    log_version: (Epoch, Option<i32>),
    /// Every record of this range is in `fetched`.
    range: LogRange,
    fetched: VecDeque<NativeRecord>,
}

impl CatchUpConsumer {
    pub(super) fn new(
        settings: &Settings,
        tokens: Option<TokenSource>,
        replies: Replies<Box<Read>>,
    ) -> Self {
        // A sample may have raised the group consumer's size, but it says little about a few keys' records.
        let fetch_bytes = MAX_FETCH_BYTES
            .min(settings.fetch_sizing.default_bytes())
            .min(fetch_bytes(&settings.client.client));
        Self {
            config: reader_config(&settings.user_client, fetch_bytes),
            tokens,
            replies,
        }
    }

    /// Runs the thread until the job sender is dropped.
    pub(super) fn run(self, jobs: &Receiver<Box<Read>>) {
        let mut newest_assignment = Epoch(0);
        for mut read in jobs {
            match self.open() {
                Ok(client) => self.serve(&client, read, jobs, &mut newest_assignment),
                Err(error) => {
                    read.error = Some(error);
                    self.replies.send(read);
                }
            }
        }
    }

    fn open(&self) -> Result<AdminClient, ClientError> {
        let tokens = self.tokens.clone().map(TokenSource::into_requester);
        // "Stable" keeps the member's isolation level, so both consumers see the same records.
        let client = AdminClient::with_tokens(&self.config, true, tokens)
            .map_err(|error| ClientError::unsupported(&error.to_string()))??;
        Ok(client)
    }

    /// Executes reads until none has come for a while, or one fails whose assignment is newer than the client. Its topic
    /// may have been recreated, and librdkafka would keep the old topic's leader epoch.
    fn serve(
        &self,
        client: &AdminClient,
        first: Box<Read>,
        jobs: &Receiver<Box<Read>>,
        newest_assignment: &mut Epoch,
    ) {
        let newest_at_open = first.range.log_version().0.max(*newest_assignment);
        let (mut cursor, mut next) = (None, Some(first));
        while let Some(mut read) = next {
            execute(client, &mut cursor, &mut read);
            let (assignment, _) = read.range.log_version();
            *newest_assignment = assignment.max(*newest_assignment);
            let may_be_stale = read.error.is_some() && assignment > newest_at_open;
            self.replies.send(read);
            if may_be_stale {
                return;
            }
            next = jobs.recv_timeout(UNASSIGN_AFTER).ok().or_else(|| {
                cursor = None;
                next_job(client, jobs, CLOSE_AFTER)
            });
        }
    }
}

/// Returns the max wait for a response. After a seek, the broker may hold both the fetch in flight and the next one.
fn request_timeout(client: &AdminClient) -> Duration {
    let fetch_wait = configured_duration(client.config(), "fetch.wait.max.ms").unwrap_or_default();
    client
        .group()
        .extend_timeout(REQUEST_TIMEOUT + 2 * fetch_wait)
}

/// Executes a read, and leaves `cursor` where it has ended.
fn execute<'c>(client: &'c AdminClient, cursor: &mut Option<Cursor<'c>>, read: &mut Read) {
    let timeout = request_timeout(client);
    let reusable = cursor.take().filter(|cursor| cursor.can_serve(read));
    let opened = reusable.map_or_else(|| Cursor::open(client, read), Ok);
    match opened.and_then(|opened| opened.read(read, timeout)) {
        Ok(advanced) => *cursor = advanced,
        Err(error) => {
            read.error = Some(error);
            // Retention may have deleted the offset.
            let ranges = client.log_ranges(std::slice::from_ref(&read.partition), timeout);
            let range = ranges
                .ok()
                .and_then(|ranges| ranges.into_iter().next()?.1.ok());
            read.log_start = range.and_then(|range| Offset::new(range.start));
        }
    }
}

impl<'c> Cursor<'c> {
    fn open(client: &'c AdminClient, read: &Read) -> Result<Self, ClientError> {
        let start = read.range.position().get();
        let all = LogRange {
            start,
            end: i64::MAX,
        };
        Ok(Self {
            // The group consumer has read these offsets, so no open transaction hides them.
            scan: client.read(&[(read.partition.clone(), all)], Duration::ZERO)?,
            log_version: read.range.log_version(),
            range: LogRange { start, end: start },
            fetched: VecDeque::new(),
        })
    }

    /// Epochs are unique across partitions, so an equal log version means the same partition.
    fn can_serve(&self, read: &Read) -> bool {
        let reach = self.range.start..=self.range.end.saturating_add(MAX_SKIPPED_OFFSETS);
        self.log_version == read.range.log_version() && reach.contains(&read.range.position().get())
    }

    /// Offers records until the read ends. Returns the cursor, unless it has reached the end of the log.
    fn read(mut self, read: &mut Read, timeout: Duration) -> Result<Option<Self>, ClientError> {
        let (started, from) = (Instant::now(), read.range.position());
        while self.offer_fetched(read) && read.wants_more() {
            if read.range.position() > from && started.elapsed() >= MAX_READ_TIME {
                break;
            }
            let reached = match self.scan.next(timeout)? {
                Polled::Records(records) => {
                    let bytes = records.iter().map(|record| record.payload_bytes() as u64);
                    read.fetched_bytes += bytes.sum::<u64>();
                    self.fetched.extend(records);
                    self.fetched.back().map(|last| last.offset() + 1)
                }
                Polled::Advanced(positions) => positions.first().copied(),
                Polled::End => {
                    let end = self
                        .scan
                        .hidden()
                        .pop()
                        .and_then(|(_, end)| Offset::new(end));
                    read.range.advance_to(end.unwrap_or(from));
                    return Ok(None);
                }
            };
            self.range.end = reached.unwrap_or_default().max(self.range.end);
        }
        Ok(Some(self))
    }

    /// Returns true if the read has taken all fetched records.
    fn offer_fetched(&mut self, read: &mut Read) -> bool {
        while let Some(record) = self.fetched.front() {
            if !read.offer(record) {
                return false;
            }
            self.range.start = record.offset() + 1;
            self.fetched.pop_front();
        }
        if let Some(end) = Offset::new(self.range.end) {
            read.range.advance_to(end);
        }
        true
    }
}
