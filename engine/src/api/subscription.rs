//! The topics that a group reads, by name and by pattern, and the route of each.
//!
//! | name or pattern | topics consumed |
//! |---|---|
//! | `orders` | that topic, even if it is an internal topic |
//! | `^orders-.*`, <code>^orders\|payments</code> | those whose *whole* name matches, in the syntax of `regex`, except internal topics |
//! | `^orders-` | those that begin with `orders-`: a pattern without regex operators is a prefix |
//!
//! Patterns are never passed to librdkafka. Under the classic protocol it would search names with the system's regex
//! engine; under KIP-848, brokers would match whole names with RE2. One pattern would then mean two sets of topics. So
//! the engine lists the cluster's topics itself, and subscribes to the matching ones by name.

mod names;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use regex::Regex;

use self::names::{is_legal_char, name_error, whitespace_hint, widen_to_prefix};
pub(crate) use self::names::{is_topic_name, nearest_topic};
use crate::api::errors::build::BuildError;
use crate::kafka::{VARIABLE, has_variable};

/// Kafka's internal topics: `Topic.INTERNAL_TOPICS`, plus those of the controllers and of tiered storage. A group that
/// consumed `__consumer_offsets` would write to it with each commit. Other names that start with `__` are not listed,
/// since applications use them too.
const INTERNAL_TOPICS: [&str; 5] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__cluster_metadata",
    "__remote_log_metadata",
];

/// A pattern of topic names. It begins with `^`.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    text: String,
    regex: Regex,
}

impl Pattern {
    /// Returns true if `topic` is written as a pattern.
    pub(crate) fn is_pattern(topic: &str) -> bool {
        topic.starts_with('^')
    }

    fn new(text: &str) -> Result<Self, BuildError> {
        let invalid = |fault: String| BuildError::BadPattern {
            pattern: text.to_owned(),
            fault,
        };
        if text == "^$" {
            return Err(invalid("a topic name can't be empty".to_owned()));
        }
        if has_variable(text) {
            return Err(invalid(format!("it {VARIABLE}")));
        }
        if let Some(fault) = whitespace_hint(text.trim_start_matches('^').trim_end_matches('$')) {
            return Err(invalid(fault));
        }
        // Compile without the enclosing group first, so that an error quotes the pattern as written.
        let written = Regex::new(text).map_err(|error| invalid(error.to_string()))?;
        let regex = if is_plain_prefix(text) {
            written
        } else {
            Regex::new(&format!("^(?:{text})$")).map_err(|e| invalid(e.to_string()))?
        };
        Ok(Self {
            text: text.to_owned(),
            regex,
        })
    }

    fn matches(&self, topic: &str) -> bool {
        self.regex.is_match(topic) && !INTERNAL_TOPICS.contains(&topic)
    }

    /// Returns a hint about topics that the pattern matches only in part and so excludes, though librdkafka's search
    /// would find them. A pattern that ends with `$` excludes them on purpose.
    fn partial_match_hint(&self, topics: &[String]) -> Option<String> {
        if self.text.ends_with('$') || is_plain_prefix(&self.text) {
            return None;
        }
        let partial = Regex::new(&self.text).ok()?;
        let is_excluded = |topic: &&String| {
            partial.is_match(topic)
                && !self.regex.is_match(topic)
                && !INTERNAL_TOPICS.contains(&&***topic)
        };
        let first = topics.iter().find(is_excluded)?;
        let wider = widen_to_prefix(&self.text);
        let matches_first = Self::new(&wider).is_ok_and(|wider| wider.matches(first));
        let to_read = if matches_first {
            format!(": write `{wider}` to read them")
        } else {
            String::new()
        };
        Some(format!(
            "a pattern has to match the whole name, and topics such as `{first}` match in part only{to_read}; end \
             the pattern with `$` to exclude them and silence this warning"
        ))
    }

    /// Returns a hint for a pattern that matches none of these topics.
    fn no_match_hint(&self, topics: &[String]) -> String {
        if topics.iter().any(|topic| self.regex.is_match(topic)) {
            return "it matches only Kafka's own topics, which must be subscribed to by name"
                .to_owned();
        }
        let wider = widen_to_prefix(&self.text);
        let prefixed =
            Self::new(&wider).map(|wider| topics.iter().find(|topic| wider.matches(topic)));
        match prefixed {
            Ok(Some(first)) => format!(
                "a pattern has to match the whole name, and topics such as `{first}` only begin with it: write `{wider}` to read them"
            ),
            _ => "no broker lists a matching topic for this client".to_owned(),
        }
    }
}

/// Returns true if a pattern is a plain prefix. A dot counts as a literal character, as intended in `^com.acme.`.
fn is_plain_prefix(pattern: &str) -> bool {
    let literal = pattern[1..].replace(r"\.", ".").replace(r"\-", "-");
    literal.chars().all(is_legal_char)
}

/// The topics that one pattern matches at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Match {
    /// The matching topics, sorted by name.
    Topics(Vec<Arc<str>>),
    /// No topic matches; holds a hint about what may have been meant.
    Nothing(String),
}

/// The topics that a group reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscription {
    /// In the order given.
    names: Vec<Arc<str>>,
    /// The same names, for lookups.
    name_set: BTreeSet<Arc<str>>,
    patterns: Vec<Pattern>,
}

impl Subscription {
    /// Creates a subscription from names and patterns, without duplicates.
    pub(crate) fn of<'t>(topics: impl IntoIterator<Item = &'t str>) -> Result<Self, BuildError> {
        let mut all = Self::default();
        let mut seen_patterns = BTreeSet::new();
        for topic in topics {
            if Pattern::is_pattern(topic) {
                if seen_patterns.insert(topic) {
                    all.patterns.push(Pattern::new(topic)?);
                }
            } else if let Some(why) = name_error(topic) {
                let topic = topic.chars().take(60).collect::<String>();
                let topic = topic.escape_debug().to_string();
                return Err(BuildError::BadTopic { topic, why });
            } else if !all.is_named(topic) {
                let name = Arc::<str>::from(topic);
                all.name_set.insert(Arc::clone(&name));
                all.names.push(name);
            }
        }
        if all.names.is_empty() && all.patterns.is_empty() {
            return Err(BuildError::NoTopic);
        }
        Ok(all)
    }

    /// The topics that are given by name.
    pub(crate) fn names(&self) -> &[Arc<str>] {
        &self.names
    }

    /// Returns all topic names, then all patterns, as the user wrote them.
    pub(crate) fn written(&self) -> Vec<String> {
        let names = self.names.iter().map(|name| &**name);
        names.chain(self.patterns()).map(str::to_owned).collect()
    }

    pub(crate) fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// The patterns as they were given, in the order of [`matches`](Self::matches).
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.patterns.iter().map(|pattern| &*pattern.text)
    }

    /// Returns a hint if the pattern at `index` matches some topics only in part.
    pub(crate) fn partial_match_hint(&self, index: usize, topics: &[String]) -> Option<String> {
        self.patterns.get(index)?.partial_match_hint(topics)
    }

    pub(crate) fn is_named(&self, topic: &str) -> bool {
        self.name_set.contains(topic)
    }

    /// Returns true if the group reads the topic.
    pub(crate) fn reads(&self, topic: &str) -> bool {
        self.is_named(topic) || self.patterns.iter().any(|pattern| pattern.matches(topic))
    }

    /// Returns the matches of each pattern among all `topics` of the cluster.
    pub(crate) fn matches(&self, topics: &[String]) -> Vec<Match> {
        let of_pattern = |pattern: &Pattern| {
            let found = topics.iter().filter(|topic| pattern.matches(topic));
            let mut found: Vec<Arc<str>> = found.map(|topic| topic.as_str().into()).collect();
            found.sort_unstable();
            if found.is_empty() {
                Match::Nothing(pattern.no_match_hint(topics))
            } else {
                Match::Topics(found)
            }
        };
        self.patterns.iter().map(of_pattern).collect()
    }
}

/// Maps each topic that has its own route to a value.
///
/// An exact name takes precedence over all patterns, even if it has no route of its own. Among matching patterns the
/// first one given wins; those without a route of their own come last.
#[derive(Clone, Debug)]
pub(crate) struct ByTopic<T> {
    /// Values by topic name or pattern text. `None` means the default route.
    named: HashMap<String, Option<T>>,
    patterns: Vec<(Pattern, T)>,
}

impl<T: Copy + PartialEq> ByTopic<T> {
    /// Builds the map. All topics in `own` must be part of the subscription.
    pub(crate) fn new(
        subscription: &Subscription,
        own: impl IntoIterator<Item = (String, T)>,
    ) -> Self {
        let names = subscription.names.iter();
        let mut named: HashMap<_, _> = names.map(|name| (name.to_string(), None)).collect();
        let mut patterns: Vec<(Pattern, T)> = Vec::new();
        for (topic, value) in own {
            let mut known = subscription.patterns.iter();
            if let Some(pattern) = known.find(|pattern| pattern.text == topic) {
                patterns.push((pattern.clone(), value));
            }
            named.insert(topic, Some(value));
        }
        Self { named, patterns }
    }

    /// Returns a topic's value; `None` if the topic uses the default route.
    pub(crate) fn get(&self, topic: &str) -> Option<T> {
        if let Some(value) = self.named.get(topic) {
            return *value;
        }
        let mut patterns = self.patterns.iter();
        patterns.find_map(|(pattern, value)| pattern.matches(topic).then_some(*value))
    }

    /// Returns the values of all topics and patterns.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.named.values().flatten()
    }

    /// The topic, or the pattern, that has this value.
    pub(crate) fn topic_of(&self, value: &T) -> Option<&str> {
        let mut named = self.named.iter();
        named.find_map(|(topic, own)| (own.as_ref() == Some(value)).then_some(topic.as_str()))
    }
}

#[cfg(test)]
mod tests;
