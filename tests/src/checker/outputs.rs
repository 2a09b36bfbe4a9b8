//! Checks exactly-once processing. Compares the committed records of the output topic with the records of the input
//! topic, and with the group's commits.
//!
//! Each output names its input record ([`Source`]). So one pass over the topic finds records with no output or with
//! several, outputs out of key order, and outputs that are visible before the commit that covers their record.
//!
//! [`KeyOrder`] checks at-least-once outputs.

mod key_order;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::str::FromStr;

use keyway_offsets::{HoleMap, Offset};

pub use self::key_order::KeyOrder;
use super::coverage;
use crate::cluster::{Committed, Received};

/// A record of the input topic, by partition and offset.
pub type Input = (i32, i64);

/// The value of an output: its input record, and the member that handled it. The text is `partition offset member`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The record of the input topic.
    pub input: Input,
    /// The member that handled it.
    pub member: String,
}

impl Source {
    /// Returns the source of an output that this process makes from `record`.
    pub fn of(record: &keyway::Record) -> Self {
        Self {
            input: (record.partition(), record.offset()),
            member: std::process::id().to_string(),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (partition, offset) = self.input;
        write!(f, "{partition} {offset} {}", self.member)
    }
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = || {
            let mut words = text.splitn(3, ' ');
            let input = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            let member = words.next()?.to_owned();
            Some(Source { input, member })
        };
        parsed().ok_or_else(|| format!("{text:?} does not name an input record"))
    }
}

/// The moment at which the topics were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// While members are running, so some outputs may still be missing. The commits were read after the outputs.
    Between,
    /// After all members have shut down gracefully.
    End,
}

/// The kinds of violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ViolationKind {
    /// An input has no output.
    Missing,
    /// An input has more than one output.
    Repeated,
    /// An output comes after the output of a later input with the same key.
    Disordered,
    /// An output is in a different partition from the other outputs of its key.
    Scattered,
    /// An output names no input record, or its key differs from that record's key.
    Foreign,
    /// An output is visible, and no commit covers its input.
    Uncommitted,
}

/// One violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The kind of violation.
    pub kind: ViolationKind,
    /// The partition and offset of the input record, or of the output if it names no input.
    pub at: Input,
    /// A human-readable description.
    pub detail: String,
}

/// All violations of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violations(pub Vec<Violation>);

impl Violations {
    /// Returns the number of violations of this kind.
    pub fn count(&self, kind: ViolationKind) -> usize {
        let same = self.0.iter().filter(|violation| violation.kind == kind);
        same.count()
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The maximum number of violations to show of each kind, enough for debugging.
        const MAX_SHOWN_PER_KIND: usize = 10;
        let kinds: BTreeSet<ViolationKind> =
            self.0.iter().map(|violation| violation.kind).collect();
        for kind in kinds {
            writeln!(f, "{kind:?}: {}", self.count(kind))?;
            let same = self.0.iter().filter(|violation| violation.kind == kind);
            for Violation { at, detail, .. } in same.take(MAX_SHOWN_PER_KIND) {
                writeln!(f, "  {}@{}: {detail}", at.0, at.1)?;
            }
        }
        Ok(())
    }
}

/// Statistics of a run without violations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunStats {
    /// Outputs. No input has more than one.
    pub outputs: usize,
    /// Members that wrote at least one of the outputs.
    pub members: usize,
}

/// Compares the outputs with the inputs and their keys. The outputs of each partition have to be in the order of their
/// offsets.
pub fn verify(
    inputs: &BTreeMap<Input, Vec<u8>>,
    outputs: &[Received],
    committed: &[Committed],
    moment: Moment,
) -> Result<RunStats, Violations> {
    let mut seen = OutputChecker::default();
    for output in outputs {
        seen.output(inputs, output);
    }
    seen.uncommitted(committed);
    if moment == Moment::End {
        seen.missing(inputs, committed);
    }
    if seen.violations.is_empty() {
        return Ok(RunStats {
            outputs: seen.first.len(),
            members: seen.members.len(),
        });
    }
    Err(Violations(seen.violations))
}

/// The checker's state: what the outputs read so far contain.
#[derive(Default)]
struct OutputChecker<'o> {
    /// A description of the first output of each input record.
    first: BTreeMap<Input, String>,
    /// For each key, the partition of its outputs and the latest input record that has an output.
    keys: HashMap<&'o [u8], (i32, Input)>,
    members: BTreeSet<String>,
    violations: Vec<Violation>,
}

impl<'o> OutputChecker<'o> {
    fn report(&mut self, kind: ViolationKind, at: Input, detail: String) {
        self.violations.push(Violation { kind, at, detail });
    }

    fn output(&mut self, inputs: &BTreeMap<Input, Vec<u8>>, output: &'o Received) {
        let text = String::from_utf8_lossy(output.value.as_deref().unwrap_or_default());
        let output_at = (output.partition, output.offset);
        let Source { input, member } = match text.parse() {
            Ok(source) => source,
            Err(why) => return self.report(ViolationKind::Foreign, output_at, why),
        };
        let key = output.key.as_deref().unwrap_or_default();
        let here = format!("output {}@{} by {member}", output_at.0, output_at.1);
        if inputs.get(&input).map(Vec::as_slice) != Some(key) {
            let key = String::from_utf8_lossy(key);
            return self.report(
                ViolationKind::Foreign,
                input,
                format!("{here} has key {key}, but no such input record exists"),
            );
        }
        self.members.insert(member);
        match self.first.entry(input) {
            Entry::Vacant(vacant) => drop(vacant.insert(here.clone())),
            Entry::Occupied(first) => {
                let detail = format!("{here} duplicates {}", first.get());
                return self.report(ViolationKind::Repeated, input, detail);
            }
        }
        let (partition, latest) = *self.keys.entry(key).or_insert((output_at.0, input));
        if partition != output_at.0 {
            let detail =
                format!("{here}, but earlier outputs of its key are in partition {partition}");
            self.report(ViolationKind::Scattered, input, detail);
        } else if latest > input {
            let detail = format!(
                "{here} comes after the output of the later input {}@{}",
                latest.0, latest.1
            );
            self.report(ViolationKind::Disordered, input, detail);
        } else {
            self.keys.insert(key, (partition, input));
        }
    }

    /// Reports outputs without a commit. The outputs and offsets of one transaction become visible together.
    fn uncommitted(&mut self, committed: &[Committed]) {
        let covered = CommittedRecords::by(committed);
        let uncovered = self.first.iter().filter(|(input, _)| !covered.has(**input));
        let found = uncovered.map(|(&at, here)| Violation {
            kind: ViolationKind::Uncommitted,
            at,
            detail: format!("{here} is visible, but no commit covers its input record"),
        });
        self.violations.extend(found);
    }

    fn missing(&mut self, inputs: &BTreeMap<Input, Vec<u8>>, committed: &[Committed]) {
        let covered = CommittedRecords::by(committed);
        let without = inputs
            .keys()
            .filter(|input| !self.first.contains_key(input));
        let found = without.map(|&at| Violation {
            kind: ViolationKind::Missing,
            at,
            detail: if covered.has(at) {
                "the input record has no output, although a commit covers it".to_owned()
            } else {
                "the input record has no output and is not committed".to_owned()
            },
        });
        self.violations.extend(found);
    }
}

/// The records that the group's commits cover. Undecodable metadata covers nothing.
struct CommittedRecords(BTreeMap<i32, HoleMap>);

impl CommittedRecords {
    fn by(committed: &[Committed]) -> Self {
        let maps = committed.iter().filter_map(|committed| {
            let offset = Offset::new(committed.offset)?;
            let map = coverage::of(offset, &committed.metadata).ok()?;
            Some((committed.partition, map))
        });
        Self(maps.collect())
    }

    fn has(&self, (partition, offset): Input) -> bool {
        let map = self.0.get(&partition);
        map.zip(Offset::new(offset))
            .is_some_and(|(map, offset)| map.is_complete(offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::world::text_of;

    /// A run with one input per character, keyed by that character. All inputs are committed.
    struct Run {
        inputs: BTreeMap<Input, Vec<u8>>,
        outputs: Vec<Received>,
        committed: Committed,
    }

    impl Run {
        fn over(keys: &str) -> Run {
            let keys = (0..).zip(keys.chars());
            let inputs: BTreeMap<_, _> = keys
                .map(|(offset, key)| ((0, offset), vec![key as u8]))
                .collect();
            let offset = inputs.len() as i64;
            Run {
                inputs,
                outputs: Vec::new(),
                committed: Committed {
                    partition: 0,
                    offset,
                    metadata: Vec::new(),
                    leader_epoch: None,
                },
            }
        }

        /// Adds outputs of these inputs, in this order, in one partition.
        fn outputs(self, of: &[i64]) -> Run {
            let write = |run: Run, &of: &i64| run.output(0, of);
            of.iter().fold(self, write)
        }

        fn output(self, partition: i32, of: i64) -> Run {
            let key = self.inputs[&(0, of)].clone();
            let value = format!("0 {of} member-1");
            self.raw(partition, &key, &value)
        }

        fn raw(mut self, partition: i32, key: &[u8], value: &str) -> Run {
            self.outputs.push(Received {
                partition,
                offset: self.outputs.len() as i64,
                key: Some(key.to_vec()),
                value: Some(value.as_bytes().to_vec()),
                headers: Vec::new(),
                timestamp: None,
            });
            self
        }

        fn committed(mut self, offset: i64, highest: i64, holes: &[i64]) -> Run {
            self.committed.offset = offset;
            self.committed.metadata = text_of(offset, highest, holes).into_bytes();
            self
        }

        fn check_at(&self, moment: Moment) -> Result<RunStats, Violations> {
            let committed = std::slice::from_ref(&self.committed);
            verify(&self.inputs, &self.outputs, committed, moment)
        }

        #[track_caller]
        fn assert_no_violations(&self) {
            let members = 1;
            let outputs = self.outputs.len();
            assert_eq!(
                self.check_at(Moment::End),
                Ok(RunStats { outputs, members })
            );
        }

        /// Asserts that the run has exactly these violations, each for one record.
        #[track_caller]
        fn violates(&self, kinds: &[(ViolationKind, i64)]) {
            let error = self.check_at(Moment::End).expect_err("a violation");
            let found: Vec<_> = error.0.iter().map(|v| (v.kind, v.at.1)).collect();
            assert_eq!(found, kinds, "{error}");
        }
    }

    #[test]
    fn one_ordered_output_per_input_passes() {
        Run::over("abab")
            .outputs(&[1, 0, 2, 3])
            .assert_no_violations();
        Run::over("ab")
            .output(1, 1)
            .output(0, 0)
            .assert_no_violations();
    }

    #[test]
    fn detects_missing_output() {
        Run::over("aba")
            .outputs(&[0, 1])
            .violates(&[(ViolationKind::Missing, 2)]);
        Run::over("aba")
            .outputs(&[0, 1])
            .committed(2, 1, &[])
            .violates(&[(ViolationKind::Missing, 2)]);
    }

    #[test]
    fn detects_duplicate_output() {
        Run::over("aa")
            .outputs(&[0, 0, 1])
            .violates(&[(ViolationKind::Repeated, 0)]);
        Run::over("aa")
            .outputs(&[0, 1, 0])
            .violates(&[(ViolationKind::Repeated, 0)]);
        Run::over("aa")
            .outputs(&[0, 1])
            .output(1, 1)
            .violates(&[(ViolationKind::Repeated, 1)]);
    }

    #[test]
    fn detects_reordered_output() {
        Run::over("aaa")
            .outputs(&[0, 2, 1])
            .violates(&[(ViolationKind::Disordered, 1)]);
    }

    #[test]
    fn detects_key_split_across_partitions() {
        Run::over("aa")
            .output(0, 0)
            .output(1, 1)
            .violates(&[(ViolationKind::Scattered, 1)]);
    }

    #[test]
    fn detects_output_without_input() {
        let run = || Run::over("a").outputs(&[0]);
        run()
            .raw(0, b"a", "0 7 member-1")
            .violates(&[(ViolationKind::Foreign, 7)]);
        run()
            .raw(0, b"a", "something")
            .violates(&[(ViolationKind::Foreign, 1)]);
        Run::over("ab")
            .outputs(&[0])
            .raw(0, b"a", "0 1 member-1")
            .violates(&[(ViolationKind::Foreign, 1), (ViolationKind::Missing, 1)]);
    }

    #[test]
    fn detects_uncommitted_output() {
        let run = || Run::over("abc").outputs(&[0, 1, 2]);
        run()
            .committed(2, 1, &[])
            .violates(&[(ViolationKind::Uncommitted, 2)]);
        run().committed(0, 2, &[0, 1]).violates(&[
            (ViolationKind::Uncommitted, 0),
            (ViolationKind::Uncommitted, 1),
        ]);
    }

    #[test]
    fn mid_run_check_allows_only_missing_outputs() {
        let run = Run::over("abc").outputs(&[0]).committed(2, 1, &[]);
        let result = run.check_at(Moment::Between);
        assert_eq!(result.map(|stats| stats.outputs), Ok(1));
        let run = run.outputs(&[2, 0]);
        let error = run
            .check_at(Moment::Between)
            .expect_err("a repeat without a commit");
        assert_eq!(error.count(ViolationKind::Repeated), 1);
        assert_eq!(error.count(ViolationKind::Uncommitted), 1);
    }
}
