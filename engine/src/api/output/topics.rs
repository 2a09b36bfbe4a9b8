//! Checks on the topics that outputs go to.
//!
//! Output topics are known only when a handler returns its outputs, so two checks run at that point:
//!
//! - **Loops.** An output may be consumed again by this group and lead back to its source topic. That is a bug in the
//!   application and would loop forever, so the engine stops before sending it, unless the route allows it. A chain of
//!   topics that one group consumes is fine as long as it has no cycle.
//! - **Rejecting topics.** One rejected message aborts the whole transaction. So further outputs to that topic are
//!   not staged. They wait for a check of the topic, since only the broker's current response may fail an attempt.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use super::{Output, PackedOutputs};
use crate::api::errors::stop::StopReason;
use crate::api::subscription::{ByTopic, Subscription};
use crate::base::setting_names::Setting;
use crate::kafka::{ClientError, NotWritten};

/// Maximum number of cached topics. Beyond it the cache is cleared and rebuilt.
const MAX_CACHED_TOPICS: usize = 1_000;

/// Detects output loops, and tracks the topics that reject outputs.
#[derive(Debug, Default)]
pub(crate) struct OutputTopics {
    loops: Option<LoopDetector>,
    /// The topics that have rejected a message in a transaction, each with its latest error.
    rejecting: RwLock<HashMap<String, ClientError>>,
    /// False while `rejecting` is empty, so that the lock can be skipped.
    any_rejecting: AtomicBool,
    checks: Mutex<Checks>,
}

/// The checks of rejecting topics, numbered from 1.
#[derive(Debug, Default)]
struct Checks {
    /// The topics of the next check.
    requested: BTreeSet<String>,
    last_begun: u64,
    last_finished: u64,
}

/// Finds cycles in the graph of source topics and output topics.
#[derive(Debug)]
struct LoopDetector {
    subscription: Arc<Subscription>,
    route_of: ByTopic<usize>,
    default_route: Option<usize>,
    /// For each route, true if its outputs may loop.
    loops_allowed: Vec<bool>,
    /// For each topic seen, true if the group reads it.
    is_consumed: RwLock<foldhash::HashMap<Arc<str>, bool>>,
    graph: RwLock<TopicGraph>,
    /// The topic of the detected loop, for the stop reason.
    loop_topic: OnceLock<Arc<str>>,
}

/// Edges from each topic to the consumed topics that its outputs went to. The graph is acyclic.
type TopicGraph = HashMap<Arc<str>, HashSet<Arc<str>>>;

impl OutputTopics {
    /// Enables loop detection. `route_of` and `default_route` give the route of each topic. `loops_allowed` is true
    /// for each route whose outputs may loop.
    pub(crate) fn with_loop_detection(
        subscription: Arc<Subscription>,
        route_of: ByTopic<usize>,
        default_route: Option<usize>,
        loops_allowed: Vec<bool>,
    ) -> Self {
        Self {
            loops: Some(LoopDetector {
                subscription,
                route_of,
                default_route,
                loops_allowed,
                is_consumed: RwLock::default(),
                graph: RwLock::default(),
                loop_topic: OnceLock::new(),
            }),
            ..Self::default()
        }
    }

    /// Returns a stop reason if one of these outputs of a record from topic `from` would close a loop.
    pub(crate) fn detect_loop(&self, from: &str, outputs: &[Output]) -> Option<String> {
        let loops = self.loops.as_ref()?;
        let mut topics = outputs.iter().map(Output::topic);
        let topic = topics.find(|topic| loops.is_loop(from, topic))?;
        Some(loop_message(
            loops.loop_topic.get_or_init(|| Arc::clone(topic)),
        ))
    }

    /// Converts a stop caused by a detected loop into [`StopReason::OutputLoop`].
    pub(crate) fn classify_stop(&self, stopped: StopReason) -> StopReason {
        let loop_topic = self.loops.as_ref().and_then(|loops| loops.loop_topic.get());
        match (stopped, loop_topic) {
            (
                StopReason::Handler {
                    partition,
                    offset,
                    reason: given,
                },
                Some(topic),
            ) if given == loop_message(topic) => StopReason::OutputLoop {
                partition,
                offset,
                topic: topic.as_ref().to_owned(),
            },
            (stopped, _) => stopped,
        }
    }

    /// Records that a topic rejects all messages.
    pub(crate) fn mark_rejecting(&self, topic: &str, error: &ClientError) {
        let mut rejecting = self
            .rejecting
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if rejecting.len() >= MAX_CACHED_TOPICS {
            rejecting.clear();
        }
        rejecting.insert(topic.to_owned(), error.clone());
        // Release: a thread that reads true also sees the topic.
        self.any_rejecting.store(true, Ordering::Release);
    }

    /// Records that a topic accepts messages again.
    pub(crate) fn mark_accepting(&self, topic: &str) {
        if self.any_rejects() {
            let mut rejecting = self
                .rejecting
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            rejecting.remove(topic);
            self.any_rejecting
                .store(!rejecting.is_empty(), Ordering::Release);
        }
    }

    /// Returns true if any topic has rejected an output and accepted none since.
    pub(crate) fn any_rejects(&self) -> bool {
        self.any_rejecting.load(Ordering::Acquire)
    }

    /// Returns true if this topic has rejected an output and accepted none since.
    pub(crate) fn is_rejecting(&self, topic: &str) -> bool {
        self.any_rejects()
            && self
                .rejecting
                .read()
                .unwrap_or_else(PoisonError::into_inner)
                .contains_key(topic)
    }

    /// Returns the cached error if one of these outputs goes to a rejecting topic; `None` if all may be sent.
    pub(crate) fn cached_rejection(&self, outputs: &PackedOutputs) -> Option<NotWritten> {
        if !self.any_rejects() {
            return None;
        }
        let rejecting = self
            .rejecting
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        outputs.topics().find_map(|topic| {
            let error = rejecting.get(topic)?;
            Some(NotWritten::message_error(error.clone(), topic))
        })
    }

    /// Requests a check of the rejecting topics of these outputs, and returns its number.
    pub(crate) fn request_check(&self, outputs: &PackedOutputs) -> u64 {
        let rejecting = outputs.topics().filter(|topic| self.is_rejecting(topic));
        let mut checks = self.checks();
        checks.requested.extend(rejecting.map(str::to_owned));
        checks.last_begun + 1
    }

    /// Runs the next check. `query` gets the requested topics, and marks each as rejecting or accepting.
    pub(crate) fn check(&self, query: impl FnOnce(BTreeSet<String>)) {
        let topics = {
            let mut checks = self.checks();
            checks.last_begun += 1;
            std::mem::take(&mut checks.requested)
        };
        if !topics.is_empty() {
            query(topics);
        }
        self.checks().last_finished += 1;
    }

    /// Returns true once the check with this number has finished.
    pub(crate) fn is_checked(&self, number: u64) -> bool {
        self.checks().last_finished >= number
    }

    fn checks(&self) -> MutexGuard<'_, Checks> {
        self.checks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LoopDetector {
    fn is_loop(&self, from: &str, to: &Arc<str>) -> bool {
        if !self.reads(to) {
            return false;
        }
        let graph = self.graph.read().unwrap_or_else(PoisonError::into_inner);
        if graph.get(from).is_some_and(|known| known.contains(to)) {
            return false;
        }
        drop(graph);
        // Checked last, since finding the topic's route may try every pattern.
        if self.allows_loops_from(from) {
            return false;
        }
        if from == &**to {
            return true;
        }
        let mut graph = self.graph.write().unwrap_or_else(PoisonError::into_inner);
        if has_path(&graph, to, from) {
            return true;
        }
        if graph.len() >= MAX_CACHED_TOPICS {
            graph.clear();
        }
        let known = graph.entry(from.into()).or_default();
        known.insert(Arc::clone(to));
        false
    }

    /// Returns true if outputs of this topic's records may loop.
    fn allows_loops_from(&self, from: &str) -> bool {
        let route = self.route_of.get(from).or(self.default_route);
        route
            .and_then(|route| self.loops_allowed.get(route))
            .is_some_and(|allowed| *allowed)
    }

    fn reads(&self, topic: &Arc<str>) -> bool {
        let known = self
            .is_consumed
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(reads) = known.get(topic) {
            return *reads;
        }
        drop(known);
        let reads = self.subscription.reads(topic);
        let mut known = self
            .is_consumed
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_CACHED_TOPICS {
            known.clear();
        }
        known.insert(Arc::clone(topic), reads);
        reads
    }
}

/// Returns true if the graph has a path from one topic to the other.
fn has_path(graph: &TopicGraph, from: &str, to: &str) -> bool {
    let (mut seen, mut to_visit) = (HashSet::from([from]), vec![from]);
    while let Some(topic) = to_visit.pop() {
        if topic == to {
            return true;
        }
        let next = graph.get(topic).into_iter().flatten();
        to_visit.extend(next.map(|next| &**next).filter(|next| seen.insert(next)));
    }
    false
}

fn loop_message(topic: &str) -> String {
    format!(
        "an output goes to the topic `{topic}`, which this group reads, and would loop forever: send it elsewhere, \
         or allow it with {}",
        Setting("allow_output_loops")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientConfig, Keyway, Record, Route};

    fn outputs_to(topics: &[&str]) -> Vec<Output> {
        topics.iter().map(|topic| Output::to(*topic)).collect()
    }

    fn route() -> Route {
        Route::handler(|_: &Record| ())
    }

    fn output_topics(configure: impl FnOnce(crate::Builder) -> crate::Builder) -> OutputTopics {
        let mut client = ClientConfig::new();
        client.set("test.mock.num.brokers", "1");
        let keyway = configure(Keyway::builder(client).group("g")).build();
        keyway.expect("a configuration").settings.output_topics()
    }

    #[test]
    fn output_to_the_source_topic_is_a_loop() {
        let output_topics = output_topics(|builder| {
            let builder = builder.handler(|_: &Record| ()).topics(["orders"]);
            builder.topic_pattern("retry-.*")
        });
        for (topics, is_loop) in [
            (&["out"][..], false),
            (&["out", "orders"], true),
            (&["no-retry-5"], false),
            // Consumed by the same handler, but not yet part of a cycle.
            (&["retry-5"], false),
        ] {
            // Check twice, since the second result comes from the cache.
            for _ in 0..2 {
                let reason = output_topics.detect_loop("orders", &outputs_to(topics));
                assert_eq!(reason.is_some(), is_loop, "{topics:?}: {reason:?}");
            }
        }
        assert!(
            output_topics
                .detect_loop("retry-5", &outputs_to(&["orders"]))
                .is_some()
        );
    }

    #[test]
    fn only_a_cyclic_chain_is_a_loop() {
        let output_topics = output_topics(|builder| {
            let builder = builder.topic("a", route()).topic("b", route());
            builder.topic("c", route())
        });
        assert_eq!(output_topics.detect_loop("a", &outputs_to(&["b"])), None);
        assert_eq!(output_topics.detect_loop("b", &outputs_to(&["c"])), None);
        assert_eq!(output_topics.detect_loop("a", &outputs_to(&["c"])), None);
        assert!(
            output_topics
                .detect_loop("c", &outputs_to(&["a"]))
                .is_some()
        );
        assert_eq!(
            output_topics.detect_loop("a", &outputs_to(&["b"])),
            None,
            "the rejected edge was not recorded"
        );
    }

    #[test]
    fn loops_can_be_allowed_per_route() {
        let output_topics = output_topics(|builder| {
            let builder = builder.handler(|_: &Record| ()).topics(["a"]);
            builder.allow_output_loops().topic("b", route())
        });
        assert_eq!(
            output_topics.detect_loop("a", &outputs_to(&["a", "b"])),
            None
        );
        assert!(
            output_topics
                .detect_loop("b", &outputs_to(&["b"]))
                .is_some()
        );
    }

    /// A query that was sent before the outputs existed may miss the topic's creation.
    #[test]
    fn running_check_serves_no_later_request() {
        let output_topics = OutputTopics::default();
        output_topics.mark_rejecting("a", &ClientError::missing_topic("a"));
        let outputs = PackedOutputs::new(&outputs_to(&["b", "a"]));
        let (first, mut second) = (output_topics.request_check(&outputs), 0);
        output_topics.check(|topics| {
            assert_eq!(Vec::from_iter(topics), ["a"]);
            assert!(!output_topics.is_checked(first));
            second = output_topics.request_check(&outputs);
        });
        assert!(output_topics.is_checked(first) && !output_topics.is_checked(second));
        output_topics.check(drop);
        assert!(output_topics.is_checked(second));
    }

    #[test]
    fn rejection_is_cached_by_topic() {
        let output_topics = OutputTopics::default();
        assert!(
            output_topics
                .cached_rejection(&PackedOutputs::new(&outputs_to(&["a"])))
                .is_none()
        );
        output_topics.mark_rejecting("a", &ClientError::missing_topic("a"));
        let rejection = output_topics
            .cached_rejection(&PackedOutputs::new(&outputs_to(&["b", "a"])))
            .expect("a cached rejection");
        assert!(rejection.is_message_error() && rejection.topic == "a");
        assert!(
            output_topics
                .cached_rejection(&PackedOutputs::new(&outputs_to(&["b"])))
                .is_none()
        );
        assert!(output_topics.is_rejecting("a"));
        output_topics.mark_accepting("a");
        assert!(
            !output_topics.is_rejecting("a")
                && output_topics
                    .cached_rejection(&PackedOutputs::new(&outputs_to(&["a"])))
                    .is_none()
        );
    }
}
