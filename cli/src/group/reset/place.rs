//! The options of a reset that say which partitions move, and where to.

use keyway::TopicPartition;
use keyway::group::{Group, GroupError};

use crate::cluster::Fault;
use crate::cluster::standing::{Standing, standings_in};
use crate::{run, units};

// No doc comment: clap would take it for the command's.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(super) struct Place {
    /// Move to the first record that the log still has
    #[arg(long)]
    to_earliest: bool,

    /// Move past the last record
    #[arg(long)]
    to_latest: bool,

    /// Move to the first record of this time or later, such as 2026-12-01T08:00:00Z or "2h ago". Without a zone it is UTC
    #[arg(long, value_name = "TIME", aliases = ["to-datetime", "by-duration"], allow_hyphen_values = true, value_parser = run::millis)]
    to_time: Option<i64>,

    /// Move to this offset, or to the nearer end of a log that does not have it
    #[arg(long, value_name = "N", value_parser = units::number)]
    to_offset: Option<u64>,

    /// Stay at the committed offset, with the hole map. Nothing is written
    #[arg(long)]
    to_current: bool,
}

impl Place {
    /// Returns the new offset of each partition; `None` to leave one without a commit.
    pub(super) fn offsets(
        &self,
        group: &Group,
        all: &[Standing],
    ) -> Result<Vec<Option<i64>>, GroupError> {
        if self.to_current {
            return Ok(all
                .iter()
                .map(|one| Some(one.committed()?.offset))
                .collect());
        }
        // `None` stands for the log's end.
        let wishes: Vec<Option<i64>> = match (self.to_time, self.to_offset) {
            (Some(time), _) => at_time(group, all, time)?,
            (_, Some(offset)) => vec![i64::try_from(offset).ok(); all.len()],
            _ => vec![self.to_earliest.then_some(0); all.len()],
        };
        let within = |(one, wish): (&Standing, Option<i64>)| {
            let log = one.log.clone()?;
            let offset = wish.unwrap_or(log.end).min(log.end).max(log.start);
            if let Some(asked) = self.to_offset.filter(|_| wish != Some(offset)) {
                eprintln!(
                    "keyway: {} has no offset {asked}: the nearest is {offset}",
                    one.at
                );
            }
            Ok(Some(offset))
        };
        all.iter().zip(wishes).map(within).collect()
    }
}

fn at_time(group: &Group, all: &[Standing], millis: i64) -> Result<Vec<Option<i64>>, GroupError> {
    let partitions: Vec<_> = all.iter().map(|one| one.at.clone()).collect();
    let refused = |error| GroupError::Refused {
        about: "the offset of that time",
        error,
    };
    let found = group.offsets_at(&partitions, millis)?.into_iter();
    found.map(|(_, offset)| offset.map_err(refused)).collect()
}

/// A topic, or some of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scope {
    topic: String,
    /// Empty for all.
    partitions: Vec<i32>,
}

impl Scope {
    /// Reads `orders`, `orders:4`, `orders/4` and `orders:0,1,2`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "a topic, or a topic with partitions, like orders:4 or orders:0,1,2";
        let number = |text: &str| text.trim().parse().ok().filter(|number| *number >= 0);
        let (topic, partitions) = match text.split_once([':', '/']) {
            Some((topic, list)) => (topic, list.split(',').map(number).collect()),
            None => (text, Some(Vec::new())),
        };
        match (topic.trim().to_owned(), partitions) {
            (topic, Some(partitions)) if !topic.is_empty() => Ok(Self { topic, partitions }),
            _ => Err(EXPECTED.to_owned()),
        }
    }

    fn has(&self, at: &TopicPartition) -> bool {
        *at.topic == self.topic
            && (self.partitions.is_empty() || self.partitions.contains(&at.partition))
    }
}

/// Reads the partitions of these scopes; without one, those of all topics in which the group has a commit.
pub(super) fn chosen(group: &Group, scopes: &[Scope]) -> Result<Vec<Standing>, Fault> {
    let topics: Vec<_> = scopes.iter().map(|scope| scope.topic.clone()).collect();
    let mut all = standings_in(group, &topics)?;
    all.retain(|one| scopes.is_empty() || scopes.iter().any(|scope| scope.has(&one.at)));
    for Scope { topic, partitions } in scopes {
        let mut named = partitions
            .iter()
            .map(|&number| TopicPartition::new(&**topic, number));
        if let Some(missing) = named.find(|at| all.iter().all(|one| one.at != *at)) {
            return Err(Fault::NotThere {
                name: "no_such_partition",
                fault: format!("there is no partition {missing}"),
            });
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_follow_their_topic() {
        for (text, partitions) in [("a-1", &[][..]), ("a-1/4", &[4]), ("a-1:0, 2", &[0, 2])] {
            let scope = Scope::parse(text).expect(text);
            assert_eq!((&*scope.topic, &*scope.partitions), ("a-1", partitions));
        }
        for text in ["", ":1", "a:", "a:-1", "a:1:2"] {
            assert!(Scope::parse(text).is_err(), "{text}");
        }
    }
}
