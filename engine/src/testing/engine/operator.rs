//! The things that an operator sees of the engine, and does to it.

use std::sync::Arc;

use super::TestEngine;
use crate::answer::Answer;
use crate::context::RecordId;
use crate::hooks::{Receipt, Sender};
use crate::intervention::{Intervention, InterventionError, Reply, Request, Wish};
use crate::kafka::TopicPartition;
use crate::member::{Inbound, Which};
use crate::output::Output;
use crate::status::Status;

impl TestEngine {
    /// Returns the status at this moment, or the last one of an engine that has ended. No handler runs.
    ///
    /// For the ages of records, the test's clock starts one millisecond after the beginning of 1970.
    pub fn status(&mut self) -> Arc<Status> {
        if let Some(member) = &mut self.member {
            member.publish(&mut self.log);
        }
        self.board.status()
    }

    /// Answers a request at this moment, as [`Engine::answer`](crate::Engine::answer) does.
    pub fn answer(&mut self, method: &str, path_and_query: &str) -> Answer {
        self.status();
        self.board
            .answer(method, path_and_query, self.end.is_some())
    }

    /// Gives up a record that fails. Its key goes on with the next [`run`](Self::run).
    ///
    /// # Errors
    /// As [`Engine::give_up`](crate::Engine::give_up).
    pub fn give_up(&mut self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Wish::GiveUp, record)
    }

    /// Tries a record that fails again with the next [`run`](Self::run).
    ///
    /// # Errors
    /// As [`Engine::retry_now`](crate::Engine::retry_now).
    pub fn retry_now(&mut self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Wish::Retry, record)
    }

    /// Pauses partitions, as [`Engine::pause`](crate::Engine::pause) does, until they are resumed or the engine starts anew.
    pub fn pause(&mut self, partitions: &[TopicPartition]) -> &mut Self {
        self.sender
            .inbox
            .send(Inbound::Pause(Which::Some(partitions.to_vec())));
        self
    }

    /// Resumes partitions with the next [`run`](Self::run).
    pub fn resume(&mut self, partitions: &[TopicPartition]) -> &mut Self {
        self.sender
            .inbox
            .send(Inbound::Resume(Which::Some(partitions.to_vec())));
        self
    }

    /// Sends outputs with the next [`run`](Self::run), as [`Engine::send`](crate::Engine::send) does.
    pub fn send(&self, outputs: impl IntoIterator<Item = Output>) -> Receipt {
        self.sender.send(outputs)
    }

    /// Returns a handle for [`send`](Self::send). Call this again after a crash or a restart.
    pub fn sender(&self) -> Sender {
        self.sender.clone()
    }

    fn intervene(&mut self, wish: Wish, record: &RecordId) -> Reply {
        // The member learns first of a partition that the test has just taken away.
        self.turn_with(false);
        let member = self.member.as_ref().ok_or(InterventionError::Ended)?;
        let (request, pending) = Request::new(wish, record, self.timestamp());
        member.tell(Inbound::Intervene(request));
        self.turn_with(false);
        pending.wait()
    }
}
