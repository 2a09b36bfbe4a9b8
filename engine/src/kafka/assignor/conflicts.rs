//! Predicts whether a live classic group would reject a member.
//!
//! A member needs one assignor that all others offer. The brokers report only the one in use, so a mismatch is inconclusive
//! where the others' defaults include the member's.

use rdkafka::ClientConfig;

use super::{CLASSIC_ASSIGNOR, RANGE, assignor_property};
use crate::kafka::Description;
use crate::kafka::advice::NO_ONLINE_UPGRADE;
use crate::kafka::config::consumer_config;

const COOPERATIVE: &str = "cooperative-sticky";
const LIBRDKAFKA_DEFAULT: [&str; 2] = [RANGE, "roundrobin"];
const JAVA_DEFAULT: [&str; 2] = [RANGE, COOPERATIVE];

/// Why a group may reject a member, with the remedy.
#[derive(Debug)]
pub enum AssignorConflict {
    /// The group's assignor excludes the member.
    Found(String),
    /// The brokers don't report enough to decide.
    Possible(String),
}

/// Compares a member's properties with its group.
pub(crate) fn find(member: &ClientConfig, group: &Description) -> Option<AssignorConflict> {
    let in_use = group
        .classic_assignor
        .as_deref()
        .filter(|_| group.members > 0)?;
    // Java's default `client.id` is `consumer-GROUP-N`.
    let java_prefix = format!("consumer-{}-", member.get("group.id")?);
    let is_java = group
        .assignments
        .iter()
        .all(|other| other.client_id.starts_with(&java_prefix));
    compare(member, in_use, is_java)
}

fn compare(member: &ClientConfig, in_use: &str, is_java: bool) -> Option<AssignorConflict> {
    use AssignorConflict::{Found, Possible};
    if in_use.is_empty() {
        return Some(Possible(
            "the group is rebalancing, so its assignor is unknown: check again".to_owned(),
        ));
    }
    if assignor_property(member) != CLASSIC_ASSIGNOR {
        // librdkafka copies this assignor's user data into the assignments, and Kafka converts no group that has any.
        return (in_use == COOPERATIVE && !is_java).then(|| Found(NO_ONLINE_UPGRADE.to_owned()));
    }
    let config = consumer_config(member);
    let offered = match config.get(CLASSIC_ASSIGNOR) {
        Some(names) => Vec::from_iter(names.split(',')),
        None => LIBRDKAFKA_DEFAULT.to_vec(),
    };
    if offered.contains(&in_use) {
        return None;
    }
    let remedy = if in_use == COOPERATIVE || LIBRDKAFKA_DEFAULT.contains(&in_use) {
        format!("set `{CLASSIC_ASSIGNOR}={in_use}`")
    } else {
        "add this member's assignor to theirs".to_owned()
    };
    let detail = format!(
        "the group's members use the assignor {in_use:?}, and reject one with {:?} unless they all offer that too: {remedy}, or stop all members first",
        offered.join(",")
    );
    let defaults = if is_java {
        JAVA_DEFAULT
    } else {
        LIBRDKAFKA_DEFAULT
    };
    let may_share = in_use == defaults[0] && offered.iter().any(|name| defaults.contains(name));
    Some(if may_share {
        Possible(detail)
    } else {
        Found(detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_defaults_are_inconclusive() {
        let consumer = ("group.protocol", "consumer");
        for ((property, value), in_use, is_java, expected) in [
            (
                (CLASSIC_ASSIGNOR, "roundrobin, range"),
                RANGE,
                false,
                "none",
            ),
            ((CLASSIC_ASSIGNOR, "roundrobin"), RANGE, false, "possible"),
            ((CLASSIC_ASSIGNOR, "roundrobin"), RANGE, true, "found"),
            ((CLASSIC_ASSIGNOR, COOPERATIVE), RANGE, true, "possible"),
            ((CLASSIC_ASSIGNOR, COOPERATIVE), RANGE, false, "found"),
            ((CLASSIC_ASSIGNOR, RANGE), COOPERATIVE, true, "found"),
            (
                (CLASSIC_ASSIGNOR, RANGE),
                "RoundRobinAssigner",
                false,
                "found",
            ),
            ((CLASSIC_ASSIGNOR, RANGE), "", false, "possible"),
            (consumer, COOPERATIVE, true, "none"),
            (consumer, COOPERATIVE, false, "found"),
        ] {
            let result = match compare(ClientConfig::new().set(property, value), in_use, is_java) {
                None => "none",
                Some(AssignorConflict::Possible(_)) => "possible",
                Some(AssignorConflict::Found(_)) => "found",
            };
            assert_eq!(result, expected, "{value} joins {in_use}, Java: {is_java}");
        }
    }
}
