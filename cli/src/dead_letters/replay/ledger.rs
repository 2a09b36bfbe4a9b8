//! The commits of a replay with filters: hole maps in which the letters that were sent are complete.

use std::collections::BTreeMap;

use keyway::group::{Commit, Group, Rewrite};
use keyway_offsets::{HoleMap, Limits, OffsetRange};
use keyway_rider::{CommitMap, Offer};

use super::chosen::Chosen;
use crate::cluster::Fault;
use crate::cluster::standing::{offset, standings};
use crate::refusal::Refusal;

/// Each partition's map, with its next commit.
pub(super) struct Ledger(BTreeMap<i32, (HoleMap, Rewrite)>);

impl Ledger {
    /// Reads the group's commits, and checks that they have room for all chosen letters.
    pub(super) fn open(group: &Group, topic: &str, chosen: &Chosen) -> Result<Self, Fault> {
        group.ensure_stopped_or_new()?;
        let all = standings(group, &[topic.to_owned()])?;
        let partitions: Vec<_> = all.iter().map(|one| one.at.clone()).collect();
        let mut ledger = BTreeMap::new();
        for (one, (at, end)) in all.iter().zip(group.log_ends(&partitions)?) {
            let Some(letters) = chosen.0.get(&at.partition) else {
                continue;
            };
            let map = one.start()?;
            if text(&with_sent(&map, letters)).is_none() {
                return Err(Fault::Incompletable {
                    name: "too_long",
                    fault: Refusal::Failed(format!(
                        "the chosen letters of {at} are too scattered for a commit to tell which were sent. Choose fewer or all, \
                         or send them with --no-commit"
                    )),
                });
            }
            let next = Rewrite {
                leader_epoch: end.ok().and_then(|end| end.leader_epoch),
                ..Rewrite::text(at, one.seen(), String::new())
            };
            ledger.insert(one.at.partition, (map, next));
        }
        Ok(Self(ledger))
    }

    /// Commits these letters as sent.
    pub(super) fn commit(&mut self, group: &Group, sent: &Chosen) -> Result<(), Fault> {
        let mut changes = Vec::new();
        for (partition, (map, next)) in &mut self.0 {
            let Some(letters) = sent.0.get(partition) else {
                continue;
            };
            *map = with_sent(map, letters);
            // The last map is known to fit. One on the way there may not, and then a later commit makes up for it.
            if let Some(metadata) = text(map) {
                (next.offset, next.metadata) = (map.base().get(), metadata);
                changes.push(next.clone());
                next.seen = Commit {
                    offset: next.offset,
                    leader_epoch: next.leader_epoch,
                    metadata: next.metadata.clone().into_bytes(),
                };
            }
        }
        let failure = match group.rewrite(&changes) {
            Ok(results) => results
                .into_iter()
                .find_map(|result| Some(result.err()?.to_string())),
            Err(error) => Some(error.to_string()),
        };
        failure.map_or(Ok(()), |error| {
            let fault = format!("the last letters were sent but not committed, so the next replay sends them again: {error}");
            Err(Fault::Incompletable { name: "not_rewritten", fault: Refusal::Failed(fault) })
        })
    }
}

/// Returns the map's text; `None` if it is too long for a broker or too wide for a reader.
fn text(map: &HoleMap) -> Option<String> {
    let limits = Limits::default();
    let commit = (map.span() <= limits.max_window).then(|| CommitMap::new(map, &limits))?;
    (!commit.is_stripped()).then(|| commit.with(&Offer::Nothing).text)
}

/// Completes sorted ranges in one pass. [`HoleMap::with_complete`] would copy all holes for each of them.
fn with_sent(map: &HoleMap, sent: &[OffsetRange]) -> HoleMap {
    let highest = map
        .highest()
        .max(sent.last().map_or(-1, |range| range.last.get()));
    let known = map
        .holes()
        .iter()
        .map(|hole| (hole.first.get(), hole.last.get()));
    let mut holes = Vec::new();
    let mut keep = |first: i64, last: i64| {
        if first <= last {
            holes.push(OffsetRange {
                first: offset(first),
                last: offset(last),
            });
        }
    };
    for (mut first, last) in known.chain([(map.highest() + 1, highest)]) {
        let from = sent.partition_point(|range| range.last.get() < first);
        for range in sent[from..]
            .iter()
            .take_while(|range| range.first.get() <= last)
        {
            keep(first, range.first.get() - 1);
            first = range.last.get() + 1;
        }
        keep(first, last);
    }
    let base = holes.first().map_or(offset(highest + 1), |hole| hole.first);
    HoleMap::new(base, highest, holes)
        .expect("the holes are in order, and the first is at the base")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pass_gives_the_same_map_as_one_range_after_another() {
        let ranges = |bits: u32| -> Vec<_> {
            let set = (0..7).filter(|at| bits >> at & 1 == 1);
            set.map(|at| OffsetRange {
                first: offset(2 * at),
                last: offset(2 * at + 1),
            })
            .collect()
        };
        let slowly = |map: HoleMap, bits| {
            ranges(bits)
                .into_iter()
                .fold(map, |map, range| map.with_complete(range))
        };
        for (before, sent) in (0..1 << 14).map(|bits| (bits >> 7, bits & 127)) {
            let map = slowly(HoleMap::caught_up(offset(i64::from(before % 3))), before);
            assert_eq!(
                with_sent(&map, &ranges(sent)),
                slowly(map, sent),
                "{before:b} {sent:b}"
            );
        }
    }
}
