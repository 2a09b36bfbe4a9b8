//! Subscribing, and rejoining the group. librdkafka has no call for a rejoin, so that takes three steps: unsubscribe,
//! finish the revoke, and subscribe.

use std::time::Instant;

use super::{Source, SourceEvent};
use crate::kafka::ClientError;
use crate::kafka::group::joined;

#[derive(Debug, Default)]
pub(super) struct Subscription {
    topics: Vec<String>,
    /// True from the start of a rejoin until the client has left the group.
    is_suspended: bool,
    not_before: Option<Instant>,
}

impl Subscription {
    pub(super) fn suspend_until(&mut self, at: Instant) {
        (self.is_suspended, self.not_before) = (true, Some(at));
    }
}

impl Source {
    /// Replaces the subscription with these topics. The first one joins the group; each later one starts a rebalance, which
    /// revokes everything under an eager protocol. During a rebalance librdkafka keeps the new subscription for later.
    ///
    /// # Errors
    /// `Fatal` when librdkafka rejects the subscription.
    pub(crate) fn subscribe<'t>(
        &mut self,
        topics: impl Iterator<Item = &'t str>,
    ) -> Result<(), ClientError> {
        self.subscription.topics = topics.map(str::to_owned).collect();
        if self.subscription.is_suspended {
            return Ok(());
        }
        self.apply_subscription()
    }

    fn apply_subscription(&self) -> Result<(), ClientError> {
        let client = self.shared.client();
        // librdkafka aborts the process if a client without a member id changes its subscription while it joins (an
        // assertion in `rd_kafka_cgrp_modify_subscription`). A first subscription takes another path.
        if !self.shared.has_consumer_protocol() && !self.is_in_group() {
            client.unsubscribe().map_err(ClientError::of)?;
        }
        let topics = self.subscription.topics.iter().map(String::as_str);
        client.subscribe(topics).map_err(ClientError::of)
    }

    /// Leaves the group, which revokes all partitions. A later poll joins it again.
    ///
    /// # Errors
    /// When librdkafka rejects the call, as after a fatal error.
    pub(crate) fn rejoin(&mut self) -> Result<(), ClientError> {
        self.shared
            .client()
            .unsubscribe()
            .map_err(ClientError::of)?;
        self.subscription.is_suspended = true;
        Ok(())
    }

    /// Subscribes again once the client has left the group. librdkafka does that without a coordinator too.
    pub(super) fn poll_rejoin(&mut self) {
        let Subscription {
            is_suspended,
            not_before,
            ..
        } = self.subscription;
        let is_due = is_suspended && not_before.is_none_or(|at| at <= Instant::now());
        if !is_due || self.rebalance.is_outstanding() || self.is_in_group() {
            return;
        }
        self.subscription.is_suspended = false;
        if let Err(error) = self.apply_subscription() {
            self.events.push_back(SourceEvent::Error(error));
        }
    }

    pub(super) fn is_in_group(&self) -> bool {
        // Under the consumer protocol a client outside the group has an id, and the epoch 0.
        joined(self.shared.client()).is_some_and(|member| member.generation > 0)
    }
}
