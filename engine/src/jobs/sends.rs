//! The thread that writes the outputs of [`Engine::send`](crate::Engine::send). They have no record, so the caller decides what
//! follows a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};

use super::writer::{FailingTopics, LOOK_FOR_REPORTS, LOOK_IDLE, Producers};
use crate::causal::{Stamp, output_headers};
use crate::hooks::{SendError, SendRequest};
use crate::kafka::{Delivered, NotWritten};
use crate::output::Output;

pub(crate) struct SendJob {
    pub(crate) request: SendRequest,
    pub(crate) stamp: Stamp,
}

/// A request with messages in librdkafka.
struct Open {
    request: SendRequest,
    unreported: usize,
    failure: Option<NotWritten>,
}

pub(crate) struct Sends {
    producers: Producers,
    topics: FailingTopics,
    /// Requests by the number that all their messages have.
    open: BTreeMap<u64, Open>,
    last_number: u64,
}

impl Sends {
    pub(crate) fn new(producers: Producers) -> Self {
        Self {
            producers,
            topics: FailingTopics::default(),
            open: BTreeMap::new(),
            last_number: 0,
        }
    }

    /// Runs the thread, until the sender of its jobs is dropped.
    pub(crate) fn run(mut self, jobs: &Receiver<SendJob>) {
        loop {
            let wait = match self.open.is_empty() {
                true => LOOK_IDLE,
                false => LOOK_FOR_REPORTS,
            };
            match jobs.recv_timeout(wait) {
                Ok(job) => self.write(job),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            for Delivered { number, result } in self.producers.poll(Duration::ZERO) {
                if let Some(mut open) = self.open.remove(&number) {
                    open.unreported -= 1;
                    open.failure = open.failure.or(result.err());
                    self.answer_or_keep(number, open);
                }
            }
        }
        self.open.clear();
        self.producers.drop_current();
    }

    fn write(&mut self, SendJob { request, stamp }: SendJob) {
        if let Some(error) = self.producers.drop_fatal() {
            // No report comes for these.
            for Open { request, .. } in std::mem::take(&mut self.open).into_values() {
                let topic = request.outputs.first().map_or("", |output| output.topic());
                let failure = NotWritten::of_the_producer(error.clone(), topic);
                request.answer(Err(SendError::of(failure)));
            }
        }
        let outputs = &request.outputs;
        let is_wanted = |topic: &str| outputs.iter().any(|output| **output.topic() == *topic);
        self.topics.look_for_missing(&mut self.producers, is_wanted);
        self.last_number += 1;
        let mut unreported = 0;
        let produce = |output| self.produce(output, &stamp).map(|()| unreported += 1);
        let failure = outputs.iter().try_for_each(produce).err();
        let open = Open {
            request,
            unreported,
            failure,
        };
        self.answer_or_keep(self.last_number, open);
    }

    fn produce(&mut self, output: &Output, stamp: &Stamp) -> Result<(), NotWritten> {
        let headers = output_headers(output, None, stamp.as_deref())?;
        match self.producers.current() {
            Ok(producer) => producer.produce(&output.outgoing(&headers), self.last_number),
            Err(error) => Err(NotWritten::of_the_producer(error, output.topic())),
        }
    }

    fn answer_or_keep(&mut self, number: u64, open: Open) {
        if open.unreported > 0 {
            self.open.insert(number, open);
        } else if let Some(failure) = open.failure {
            self.topics.note_missing(&failure);
            open.request.answer(Err(SendError::of(failure)));
        } else {
            open.request.answer(Ok(()));
        }
    }
}
