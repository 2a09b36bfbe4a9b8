//! The operator's interface on a test engine: status, interventions, pauses and sends.

use std::sync::Arc;

use super::TestEngine;
use crate::api::context::RecordId;
use crate::api::hooks::{Receipt, Sender};
use crate::api::output::Output;
use crate::kafka::TopicPartition;
use crate::member::{Inbound, PauseTarget};
use crate::status::http::{Answer, ErrorTexts};
use crate::status::intervention::{
    Action, BulkAction, Intervention, InterventionError, Reply, Request,
};
use crate::status::snapshot::Status;

impl TestEngine {
    /// Returns the status at this moment, or the last one of an engine that has ended. No handler runs.
    ///
    /// For the ages of records, the test clock starts one millisecond after the Unix epoch.
    pub fn status(&mut self) -> Arc<Status> {
        if let Some(member) = &mut self.member {
            member.publish(&mut self.log);
        }
        self.shared_status.status()
    }

    /// Responds to an HTTP request, as [`Engine::answer`](crate::Engine::answer) does.
    pub fn answer(&mut self, method: &str, path_and_query: &str) -> Answer {
        self.respond(method, path_and_query, ErrorTexts::Hidden)
    }

    /// Responds like [`answer`](Self::answer), with the error texts that [`Engine::answer_admin`](crate::Engine::answer_admin)
    /// shows to a client with the token.
    pub fn answer_with_errors(&mut self, method: &str, path_and_query: &str) -> Answer {
        self.respond(method, path_and_query, ErrorTexts::Shown)
    }

    fn respond(&mut self, method: &str, target: &str, errors: ErrorTexts) -> Answer {
        self.status();
        self.shared_status
            .answer(method, target, self.exit_result.is_some(), errors)
    }

    /// Gives up on a failing record. Its key continues with the next [`run`](Self::run).
    ///
    /// # Errors
    /// Fails in the same cases as [`Engine::give_up`](crate::Engine::give_up).
    pub fn give_up(&mut self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Action::GiveUp, record)
    }

    /// Retries a failing record with the next [`run`](Self::run).
    ///
    /// # Errors
    /// Fails in the same cases as [`Engine::retry_now`](crate::Engine::retry_now).
    pub fn retry_now(&mut self, record: &RecordId) -> Result<Intervention, InterventionError> {
        self.intervene(Action::Retry, record)
    }

    /// Retries all failing records with the next [`run`](Self::run), and returns their number.
    ///
    /// # Errors
    /// Fails in the same cases as [`Engine::retry_all`](crate::Engine::retry_all).
    pub fn retry_all(&mut self) -> Result<usize, InterventionError> {
        self.request(BulkAction::RetryAll, Inbound::InterveneInBulk)
    }

    /// Makes the open circuit breakers probe with the next [`run`](Self::run), and returns their number.
    ///
    /// # Errors
    /// Fails in the same cases as [`Engine::probe_now`](crate::Engine::probe_now).
    pub fn probe_now(&mut self) -> Result<usize, InterventionError> {
        self.request(BulkAction::Probe, Inbound::InterveneInBulk)
    }

    /// Pauses partitions, as [`Engine::pause`](crate::Engine::pause) does, until they are resumed or the engine
    /// restarts.
    pub fn pause(&mut self, partitions: &[TopicPartition]) -> &mut Self {
        self.inbox
            .send(Inbound::Pause(PauseTarget::Some(partitions.to_vec())));
        self
    }

    /// Resumes partitions with the next [`run`](Self::run).
    pub fn resume(&mut self, partitions: &[TopicPartition]) -> &mut Self {
        self.inbox
            .send(Inbound::Resume(PauseTarget::Some(partitions.to_vec())));
        self
    }

    /// Sends outputs with the next [`run`](Self::run), as [`Engine::send`](crate::Engine::send) does.
    pub fn send(&self, outputs: impl IntoIterator<Item = Output>) -> Receipt {
        self.sender().send(outputs)
    }

    /// Returns a handle for [`send`](Self::send). Call this again after a crash or a restart.
    pub fn sender(&self) -> Sender {
        self.inbox.output_sender()
    }

    fn intervene(&mut self, action: Action, record: &RecordId) -> Reply {
        self.request((action, record.clone()), Inbound::Intervene)
    }

    fn request<A, T>(&mut self, action: A, message: fn(Request<A, T>) -> Inbound) -> Reply<T> {
        // Let the member first process any partition loss that the test has just caused.
        self.step_member(false);
        let member = self.member.as_ref().ok_or(InterventionError::Ended)?;
        let (request, pending) = Request::new(action, self.timestamp());
        member.send_message(message(request));
        self.step_member(false);
        pending.wait()
    }
}
