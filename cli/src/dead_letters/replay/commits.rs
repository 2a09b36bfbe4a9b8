//! Commits the progress of a filtered replay, as hole maps in which the sent dead letters are complete.

use std::collections::BTreeMap;

use keyway::group::{Commit, Group, Rewrite};
use keyway_offsets::{HoleMap, Limits, OffsetRange};
use keyway_rider::{CommitMap, MapFormat, Offer};

use super::filtered::Selection;
use crate::cluster::CommandError;
use crate::cluster::position::{copied_maps, fetch_positions, offset};
use crate::output::error::CliError;

/// For each partition, the hole map of sent dead letters and the next commit to write.
pub(super) struct ProgressCommits(BTreeMap<i32, (HoleMap, Rewrite)>);

impl ProgressCommits {
    /// Fetches the group's commits, and checks that the maps will still fit once all selected dead letters are sent.
    pub(super) fn open(
        group: &Group,
        topic: &str,
        selection: &Selection,
    ) -> Result<Self, CommandError> {
        group.ensure_stopped_or_new()?;
        let positions = fetch_positions(group, &[topic.to_owned()])?;
        let partitions: Vec<_> = positions
            .iter()
            .map(|position| position.tp.clone())
            .collect();
        let commits = positions
            .iter()
            .filter_map(|it| Some((&it.tp, it.committed()?)));
        let copied = copied_maps::find(group, commits)?;
        let mut progress = BTreeMap::new();
        for (position, (tp, end)) in positions.iter().zip(group.log_ends(&partitions)?) {
            let Some(ranges_sent) = selection.0.get(&tp.partition) else {
                continue;
            };
            let mut map = position.starting_progress()?.clipped();
            if copied.contains(&tp) {
                let start = position
                    .log
                    .clone()?
                    .start
                    .max(position.expected_commit().offset);
                map = HoleMap::caught_up(offset(start).min(map.base()));
            }
            if encode_map(&with_sent(&map, ranges_sent)).is_none() {
                return Err(CommandError::Rejected {
                    name: "too_long",
                    error: CliError::Failed(format!(
                        "the selected dead letters of {tp} are too scattered for a commit to record which were \
                         sent. Select fewer or all, or send them with --no-commit"
                    )),
                });
            }
            let next = Rewrite {
                leader_epoch: end.ok().and_then(|end| end.leader_epoch),
                ..Rewrite::text(tp, position.expected_commit(), String::new())
            };
            progress.insert(position.tp.partition, (map, next));
        }
        Ok(Self(progress))
    }

    /// Commits these dead letters as sent.
    pub(super) fn commit(&mut self, group: &Group, sent: &Selection) -> Result<(), CommandError> {
        let mut changes = Vec::new();
        for (partition, (map, next)) in &mut self.0 {
            let Some(ranges_sent) = sent.0.get(partition) else {
                continue;
            };
            *map = with_sent(map, ranges_sent);
            // `open` has checked that the final hole map fits in the offset metadata. An intermediate map may not fit;
            // it is skipped, and a later commit covers its progress.
            if let Some(metadata) = encode_map(map) {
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
            let message = format!("the last dead letters were sent but not committed, so the next replay sends them again: {error}");
            Err(CommandError::Rejected { name: "not_rewritten", error: CliError::Failed(message) })
        })
    }
}

/// Encodes the map; `None` if it exceeds the broker's metadata limit or a reader's max window.
fn encode_map(map: &HoleMap) -> Option<String> {
    let limits = Limits::default();
    let in_format = |format| {
        let commit = CommitMap::in_format(format, map, &limits).with(&Offer::Nothing);
        // A rejected commit is not retried, so the metadata must also fit on a broker whose limit counts bytes instead
        // of characters.
        (!commit.stripped && commit.text.len() <= limits.cap_chars).then_some(commit.text)
    };
    let formats = [MapFormat::Compact, MapFormat::Java].into_iter();
    formats
        .filter(|_| map.span() <= limits.max_window)
        .find_map(in_format)
}

/// Returns the map with the sorted ranges `sent` marked complete, in one pass. [`HoleMap::with_complete`] would copy
/// all holes for each range.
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
        .expect("the holes are sorted, and the first starts at the map's base offset")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_map_is_bound_to_its_offset() {
        let map = HoleMap::caught_up(offset(3)).with_complete(OffsetRange::single(offset(9)));
        let bound = encode_map(&map).and_then(|text| keyway_rider::bound_of(text.as_bytes()));
        assert_eq!(bound, Some(keyway_offsets::Bound::Offset));
    }

    #[test]
    fn bulk_completion_matches_incremental() {
        let ranges = |bits: u32| -> Vec<_> {
            let set = (0..7).filter(|bit| bits >> bit & 1 == 1);
            set.map(|bit| OffsetRange {
                first: offset(2 * bit),
                last: offset(2 * bit + 1),
            })
            .collect()
        };
        let incrementally = |map: HoleMap, bits| {
            ranges(bits)
                .into_iter()
                .fold(map, |map, range| map.with_complete(range))
        };
        for (before, sent) in (0..1 << 14).map(|bits| (bits >> 7, bits & 127)) {
            let map = incrementally(HoleMap::caught_up(offset(i64::from(before % 3))), before);
            assert_eq!(
                with_sent(&map, &ranges(sent)),
                incrementally(map, sent),
                "{before:b} {sent:b}"
            );
        }
    }
}
