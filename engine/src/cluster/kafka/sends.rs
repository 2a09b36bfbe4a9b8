//! The thread that writes the outputs of [`Engine::send`](crate::Engine::send). They have no input record, so the
//! caller handles failures.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};

use super::writer::{FailingTopics, IDLE_POLL_INTERVAL, Producers, REPORT_POLL_INTERVAL};
use crate::api::hooks::{SendError, SendRequest};
use crate::api::output::{PackedOutput, PackedOutputs};
use crate::cluster::causal_header::{Stamp, send_stamped};
use crate::cluster::jobs::writes::SendJob;
use crate::kafka::{ClientError, DeliveryReport, NotWritten};

/// How long a producer that is being replaced waits for its delivery reports. New requests wait meanwhile.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A send request with messages in flight.
struct InFlightSend {
    request: SendRequest,
    pending_reports: usize,
    failure: Option<NotWritten>,
}

pub(crate) struct Sends {
    producers: Producers,
    topics: FailingTopics,
    /// In-flight requests, by the sequence number that all their messages share.
    in_flight: BTreeMap<u64, InFlightSend>,
    last_sequence: u64,
}

impl Sends {
    pub(crate) fn new(producers: Producers) -> Self {
        Self {
            producers,
            topics: FailingTopics::default(),
            in_flight: BTreeMap::new(),
            last_sequence: 0,
        }
    }

    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(mut self, jobs: &Receiver<SendJob>) {
        loop {
            let wait = if self.in_flight.is_empty() {
                IDLE_POLL_INTERVAL
            } else {
                REPORT_POLL_INTERVAL
            };
            match jobs.recv_timeout(wait) {
                Ok(job) => self.write(job),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            self.poll_reports(Duration::ZERO);
            if self.producers.has_recreated_topic() {
                self.replace_producer();
            }
        }
        self.in_flight.clear();
        self.producers.close_current();
    }

    fn poll_reports(&mut self, timeout: Duration) {
        for DeliveryReport { number, result, .. } in self.producers.poll(timeout) {
            if let Some(mut in_flight) = self.in_flight.remove(&number) {
                in_flight.pending_reports -= 1;
                in_flight.failure = in_flight.failure.or(result.err().map(|failure| *failure));
                self.complete_or_keep(number, in_flight);
            }
        }
    }

    /// Replaces a producer that can't write to a recreated topic, once its other messages have had time to be written.
    fn replace_producer(&mut self) {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while !self.in_flight.is_empty() && Instant::now() < deadline {
            self.poll_reports(REPORT_POLL_INTERVAL);
        }
        self.producers.discard_without_backoff();
        self.fail_in_flight(&ClientError::timed_out());
    }

    /// Fails the requests of a discarded producer, which sends no more delivery reports.
    fn fail_in_flight(&mut self, error: &ClientError) {
        for InFlightSend { request, .. } in std::mem::take(&mut self.in_flight).into_values() {
            let topic = request.outputs.first().map_or("", |output| output.topic());
            let failure = NotWritten::producer_error(error.clone(), topic);
            request.set_result(Err(SendError::of(failure)));
        }
    }

    fn write(&mut self, SendJob { request, stamp }: SendJob) {
        if let Some(error) = self.producers.discard_if_fatal() {
            self.fail_in_flight(&error);
        }
        let outputs = PackedOutputs::new(&request.outputs);
        let is_wanted = |topic: &str| outputs.topics().any(|other| other == topic);
        self.topics.refresh_missing(&mut self.producers, is_wanted);
        self.last_sequence += 1;
        let mut pending_reports = 0;
        let produce = |output| self.produce(&output, &stamp).map(|()| pending_reports += 1);
        let failure = outputs.iter().try_for_each(produce).err();
        let in_flight = InFlightSend {
            request,
            pending_reports,
            failure,
        };
        self.complete_or_keep(self.last_sequence, in_flight);
    }

    fn produce(&mut self, output: &PackedOutput<'_>, stamp: &Stamp) -> Result<(), NotWritten> {
        send_stamped(output, None, stamp.as_deref(), |message| {
            match self.producers.current() {
                Ok(producer) => producer.produce(message, self.last_sequence),
                Err(error) => Err(NotWritten::producer_error(error, output.topic)),
            }
        })
    }

    fn complete_or_keep(&mut self, number: u64, in_flight: InFlightSend) {
        if in_flight.pending_reports > 0 {
            self.in_flight.insert(number, in_flight);
        } else if let Some(failure) = in_flight.failure {
            self.topics.record_missing(&failure);
            in_flight.request.set_result(Err(SendError::of(failure)));
        } else {
            in_flight.request.set_result(Ok(()));
        }
    }
}
