//! The topics that outputs may go to.
//!
//! The topics are known only when a handler returns its outputs. Two things are checked then:
//!
//! - **Loops.** An output may come back to this group as a record of the topic that it was made from. That is a mistake in the
//!   program, and would go on without end. So the engine stops before it is sent, unless the route allows it. A chain of topics
//!   that one group works through is not a loop as long as it does not come back.
//! - **Refusing topics.** One message that a topic refuses ends the transaction with all its other messages. So further outputs to
//!   that topic are refused here. Now and then one is let through, to find out whether the topic takes it again.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use super::Output;
use crate::kafka::{ClientError, NotWritten};
use crate::stop::StopReason;
use crate::subscription::{ByTopic, Subscription};

/// The most topics that are remembered. Beyond it all are forgotten, and found out again.
const MOST_TOPICS: usize = 1_000;

/// The wait after a topic's first refusal, short since a missing topic may be about to appear.
const TRY_AGAIN: Duration = Duration::from_millis(500);

/// The longest wait, to which the first one doubles: each try costs a transaction, and a missing permission takes people.
const TRY_AGAIN_AT_LAST: Duration = Duration::from_secs(30);

/// The loops and the refusing topics found so far.
#[derive(Debug, Default)]
pub(crate) struct Outlets {
    loops: Option<Loops>,
    refusing: RwLock<HashMap<String, Refusing>>,
    /// False while `refusing` is empty, so that the lock need not be taken.
    any_refuses: AtomicBool,
}

/// A topic that has refused an output in a transaction.
#[derive(Clone, Debug)]
struct Refusing {
    error: ClientError,
    until: Instant,
    wait: Duration,
}

/// The ways that outputs have taken from topic to topic.
#[derive(Debug)]
struct Loops {
    subscription: Arc<Subscription>,
    route_of: ByTopic<usize>,
    default_route: usize,
    /// For each route, true if its outputs may come back.
    allowed: Vec<bool>,
    /// For each topic seen, true if the group reads it.
    known: RwLock<HashMap<Arc<str>, bool>>,
    ways: RwLock<Ways>,
    /// The topic of the loop for which the engine stops.
    found: OnceLock<Arc<str>>,
}

/// From each topic to those that its outputs went to. The group reads all of them, and no way leads back.
type Ways = HashMap<Arc<str>, HashSet<Arc<str>>>;

impl Outlets {
    /// Returns outlets that refuse outputs which would loop back to their source topic. `route_of` and `default_route`
    /// give the route of each topic. `allowed` is true for each route whose outputs may loop.
    pub(crate) fn without_loops(
        subscription: Arc<Subscription>,
        route_of: ByTopic<usize>,
        default_route: usize,
        allowed: Vec<bool>,
    ) -> Self {
        Self {
            loops: Some(Loops {
                subscription,
                route_of,
                default_route,
                allowed,
                known: RwLock::default(),
                ways: RwLock::default(),
                found: OnceLock::new(),
            }),
            ..Self::default()
        }
    }

    /// Returns why the engine has to stop, if one of these outputs of a record of `from` would come back without end.
    pub(crate) fn loop_of(&self, from: &str, outputs: &[Output]) -> Option<String> {
        let loops = self.loops.as_ref()?;
        let mut topics = outputs.iter().map(Output::topic);
        let topic = topics.find(|topic| loops.is_loop(from, topic))?;
        Some(reason(loops.found.get_or_init(|| Arc::clone(topic))))
    }

    /// Turns the reason for the engine's end into [`StopReason::OutputLoop`], if it is one.
    pub(crate) fn name(&self, stopped: StopReason) -> StopReason {
        let found = self.loops.as_ref().and_then(|loops| loops.found.get());
        match (stopped, found) {
            (
                StopReason::Handler {
                    partition,
                    offset,
                    reason: given,
                },
                Some(topic),
            ) if given == reason(topic) => StopReason::OutputLoop {
                partition,
                offset,
                topic: topic.as_ref().to_owned(),
            },
            (stopped, _) => stopped,
        }
    }

    /// Notes that a topic refuses messages, whatever they are.
    pub(crate) fn refuse(&self, topic: &str, error: &ClientError) {
        let mut refusing = self
            .refusing
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if refusing.len() >= MOST_TOPICS {
            refusing.clear();
        }
        let wait = refusing
            .get(topic)
            .map_or(TRY_AGAIN, |before| (before.wait * 2).min(TRY_AGAIN_AT_LAST));
        let refused = Refusing {
            error: error.clone(),
            until: Instant::now() + wait,
            wait,
        };
        refusing.insert(topic.to_owned(), refused);
        // Release: a thread that reads true also sees the topic.
        self.any_refuses.store(true, Ordering::Release);
    }

    /// Notes that a topic takes messages.
    pub(crate) fn take_again(&self, topic: &str) {
        if self.any_refuse() {
            let mut refusing = self
                .refusing
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            refusing.remove(topic);
            self.any_refuses
                .store(!refusing.is_empty(), Ordering::Release);
        }
    }

    /// Returns true if any topic has refused an output, and taken none since.
    pub(crate) fn any_refuse(&self) -> bool {
        self.any_refuses.load(Ordering::Acquire)
    }

    /// Returns true if this topic has refused an output, and taken none since.
    pub(crate) fn has_refused(&self, topic: &str) -> bool {
        self.any_refuse()
            && self
                .refusing
                .read()
                .unwrap_or_else(PoisonError::into_inner)
                .contains_key(topic)
    }

    /// Returns why one of these outputs is refused without being sent; `None` if all may be sent.
    pub(crate) fn refusal(&self, outputs: &[Output]) -> Option<NotWritten> {
        if !self.any_refuse() {
            return None;
        }
        let refusing = self.refusing.read().unwrap_or_else(PoisonError::into_inner);
        outputs.iter().find_map(|output| {
            let topic = output.topic();
            let refused = refusing.get(&**topic)?;
            (Instant::now() < refused.until)
                .then(|| NotWritten::of_the_message(refused.error.clone(), topic))
        })
    }
}

impl Loops {
    fn is_loop(&self, from: &str, to: &Arc<str>) -> bool {
        if !self.reads(to) {
            return false;
        }
        let ways = self.ways.read().unwrap_or_else(PoisonError::into_inner);
        if ways.get(from).is_some_and(|known| known.contains(to)) {
            return false;
        }
        drop(ways);
        // Asked last, since it may try each pattern.
        if self.allows(from) {
            return false;
        }
        if from == &**to {
            return true;
        }
        let mut ways = self.ways.write().unwrap_or_else(PoisonError::into_inner);
        if leads(&ways, to, from) {
            return true;
        }
        if ways.len() >= MOST_TOPICS {
            ways.clear();
        }
        let known = ways.entry(from.into()).or_default();
        known.insert(Arc::clone(to));
        false
    }

    /// Returns true if outputs of this topic's records may come back.
    fn allows(&self, from: &str) -> bool {
        let route = self.route_of.get(from).unwrap_or(self.default_route);
        self.allowed.get(route).is_some_and(|allowed| *allowed)
    }

    fn reads(&self, topic: &Arc<str>) -> bool {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(reads) = known.get(topic) {
            return *reads;
        }
        drop(known);
        let reads = self.subscription.reads(topic);
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MOST_TOPICS {
            known.clear();
        }
        known.insert(Arc::clone(topic), reads);
        reads
    }
}

/// Returns true if a way leads from one topic to another.
fn leads(ways: &Ways, from: &str, to: &str) -> bool {
    let (mut seen, mut open) = (HashSet::from([from]), vec![from]);
    while let Some(topic) = open.pop() {
        if topic == to {
            return true;
        }
        let next = ways.get(topic).into_iter().flatten();
        open.extend(next.map(|next| &**next).filter(|next| seen.insert(next)));
    }
    false
}

fn reason(topic: &str) -> String {
    format!(
        "an output goes to the topic `{topic}`, which this group reads, and would come back from there, without end: send it elsewhere, or allow it with `allow_output_loops`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientConfig, Keyway, Record, Route};

    fn to(topics: &[&str]) -> Vec<Output> {
        topics.iter().map(|topic| Output::to(*topic)).collect()
    }

    fn route() -> Route {
        Route::handler(|_: &Record| ())
    }

    fn outlets(wish: impl FnOnce(crate::Builder) -> crate::Builder) -> Outlets {
        let mut client = ClientConfig::new();
        client.set("test.mock.num.brokers", "1");
        let keyway = wish(Keyway::builder(client).group("g")).build();
        keyway.expect("a configuration").settings.outlets()
    }

    #[test]
    fn an_output_to_the_topic_of_its_record_is_a_loop() {
        let outlets = outlets(|builder| {
            let builder = builder.handler(|_: &Record| ()).topics(["orders"]);
            builder.topic_pattern("retry-.*")
        });
        for (topics, is_loop) in [
            (&["out"][..], false),
            (&["out", "orders"], true),
            (&["no-retry-5"], false),
            // Read by the same handler, and so far it does not come back.
            (&["retry-5"], false),
        ] {
            // Twice, since the second answer is a remembered one.
            for _ in 0..2 {
                let reason = outlets.loop_of("orders", &to(topics));
                assert_eq!(reason.is_some(), is_loop, "{topics:?}: {reason:?}");
            }
        }
        assert!(outlets.loop_of("retry-5", &to(&["orders"])).is_some());
    }

    #[test]
    fn a_chain_of_topics_is_a_loop_only_where_it_comes_back() {
        let outlets = outlets(|builder| {
            let builder = builder.topic("a", route()).topic("b", route());
            builder.topic("c", route())
        });
        assert_eq!(outlets.loop_of("a", &to(&["b"])), None);
        assert_eq!(outlets.loop_of("b", &to(&["c"])), None);
        assert_eq!(outlets.loop_of("a", &to(&["c"])), None);
        assert!(outlets.loop_of("c", &to(&["a"])).is_some());
        assert_eq!(outlets.loop_of("a", &to(&["b"])), None, "still");
    }

    #[test]
    fn who_says_that_he_means_it_may() {
        let outlets = outlets(|builder| {
            let builder = builder.handler(|_: &Record| ()).topics(["a"]);
            builder.allow_output_loops().topic("b", route())
        });
        assert_eq!(outlets.loop_of("a", &to(&["a", "b"])), None);
        assert!(outlets.loop_of("b", &to(&["b"])).is_some());
    }

    #[test]
    fn a_topic_that_refuses_is_spared_for_a_while_and_no_other() {
        let outlets = Outlets::default();
        assert!(outlets.refusal(&to(&["a"])).is_none());
        outlets.refuse("a", &ClientError::missing_topic("a"));
        let refused = outlets.refusal(&to(&["b", "a"])).expect("refused");
        assert!(refused.is_of_the_message() && refused.topic == "a");
        assert!(outlets.refusal(&to(&["b"])).is_none());
        assert!(outlets.has_refused("a"));
        outlets.take_again("a");
        assert!(!outlets.has_refused("a") && outlets.refusal(&to(&["a"])).is_none());
    }
}
