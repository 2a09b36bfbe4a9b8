//! Seeded simulations with injected faults. At each commit, state and emissions must equal the fold of the complete
//! records.
//!
//! `KEYWAY_STAGE_SEEDS=0..5000` chooses other seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use fastrand::Rng;
use keyway::hooks::Stored;
use keyway::offsets::{HoleMap, Offset};
use keyway::{Observer, Record, TopicPartition};
use keyway_stages::changelog::Entry;
use keyway_stages::{Emission, Harness, Step};

use crate::words::*;

const PARTITIONS: i32 = 2;

/// The topics' contents after a simulation.
struct TopicContents {
    words: Vec<Word>,
    changelog: Vec<Record>,
    dead_lettered: BTreeSet<(i32, i64)>,
}

impl TopicContents {
    fn read(test: &mut Harness) -> Self {
        let source_record = |letter: &Record| {
            let letter = keyway::dead_letters::DeadLetter::open(letter)
                .unwrap()
                .story;
            (letter.partition, letter.offset)
        };
        Self {
            words: test.messages(&WORDS),
            changelog: test.cluster().records(STATE.name()),
            dead_lettered: test
                .cluster()
                .records("dead")
                .iter()
                .map(source_record)
                .collect(),
        }
    }

    /// Compares the changelog below `end` with a plain replay of the complete records. Returns the replay's emissions
    /// by key.
    fn compare(
        &self,
        partition: i32,
        is_complete: impl Fn(i64) -> bool,
        end: i64,
    ) -> BTreeMap<String, Vec<Emission>> {
        let (mut folded, mut sent) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        let mut waiting = BTreeSet::new();
        for word in self.words.iter().filter(|word| word.partition == partition) {
            if !is_complete(word.offset) {
                waiting.insert(&word.key);
                continue;
            }
            assert!(
                !waiting.contains(&word.key),
                "{word:?} is complete before an earlier record of its key"
            );
            if self.dead_lettered.contains(&(partition, word.offset)) {
                continue;
            }
            let step = join(
                folded.get(&word.key).cloned().unwrap_or_default(),
                word.clone(),
            )
            .unwrap();
            if let Some(text) = step.state() {
                folded.insert(word.key.clone(), text.clone());
            } else if step == Step::clear() {
                folded.remove(&word.key);
            }
            for emission in step.emissions() {
                sent.entry(word.key.clone())
                    .or_default()
                    .push(emission.clone());
            }
        }
        let mut written = BTreeMap::new();
        for record in self
            .changelog
            .iter()
            .filter(|record| record.partition() == partition && record.offset() < end)
        {
            let key = record.key_as(keyway_stages::Utf8).unwrap();
            match record.value() {
                Some(value) => {
                    written.insert(key, STATE.read(&Entry::read(value).unwrap()).unwrap())
                }
                None => written.remove(&key),
            };
        }
        assert_eq!(
            written, folded,
            "the changelog of partition {partition} differs from the replay below offset {end}"
        );
        sent
    }
}

pub(crate) fn assert_is_fold_of_complete_records(test: &mut Harness) {
    let log = TopicContents::read(test);
    let mut expected = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let commit = test.engine(STAGE).committed("words", partition);
        let map = commit.map_or(HoleMap::caught_up(Offset::ZERO), |commit| commit.map);
        let is_complete = |offset| map.is_complete(Offset::new(offset).unwrap());
        expected.extend(log.compare(partition, is_complete, i64::MAX));
    }
    let mut sent = BTreeMap::<_, Vec<_>>::new();
    for text in test.messages(&TEXTS) {
        sent.entry(text.key.clone())
            .or_default()
            .push(TEXTS.send(text.key, text.value));
    }
    assert_eq!(sent, expected);
}

/// One partition's part of a commit.
struct Commit {
    partition: i32,
    offset: i64,
    /// The complete records above `offset`.
    complete: BTreeSet<i64>,
    /// The changelog's end offset, if the commit wrote there.
    end: Option<i64>,
}

/// The key of each record that has started, by partition and offset.
type Keys = BTreeMap<(i32, i64), Option<Vec<u8>>>;

#[derive(Clone, Default)]
struct Commits {
    keys: Arc<Mutex<Keys>>,
    stored: Arc<Mutex<Vec<Commit>>>,
}

impl Observer for Commits {
    fn started(&self, record: &Record) {
        let position = (record.partition(), record.offset());
        let key = record.key().map(<[u8]>::to_vec);
        self.keys.lock().unwrap().insert(position, key);
    }

    fn stored(&self, commit: &Stored<'_>) {
        let (partition, offset) = (commit.partition().partition, commit.offset());
        let keys = self.keys.lock().unwrap();
        let complete = keys
            .range((partition, offset)..(partition, i64::MAX))
            .filter(|((_, offset), key)| commit.is_complete_for(*offset, key.as_deref()))
            .map(|((_, offset), _)| *offset)
            .collect();
        self.stored.lock().unwrap().push(Commit {
            partition,
            offset,
            complete,
            end: commit.output_end(&TopicPartition::new(STATE.name(), partition)),
        });
    }
}

fn random_action(test: &mut Harness, random: &mut Rng) {
    let partition = random.i32(0..PARTITIONS);
    match random.u8(0..20) {
        0..7 => {
            for _ in 0..random.choice([1, 3, 8, 8, 100]).unwrap() {
                let words = ["A", "B", "C", "d", "e", "f", "g", "keep", "clear", "first"];
                test.send_words(&random.u8(0..7).to_string(), random.choice(words).unwrap());
            }
            test.run_uncommitted();
        }
        7 => _ = test.run(),
        8 => _ = test.crash(STAGE),
        9 => {
            test.engine(STAGE)
                .revoke("words", partition)
                .assign("words", partition);
        }
        10 => {
            test.engine(STAGE)
                .lose("words", partition)
                .assign("words", partition);
        }
        11 => _ = test.engine(STAGE).abort_transactions(1),
        12 => {
            test.reject_outputs_to(
                random
                    .choice(["texts", STATE.name(), "nothing", "nothing"])
                    .unwrap(),
            );
        }
        13 | 14 => {
            let last = random.choice(*b"ABd").unwrap();
            test.engine(STAGE).refuse_outputs_where(move |output| {
                output
                    .value
                    .as_ref()
                    .is_some_and(|value| value.ends_with(&[last]))
            });
        }
        15 => _ = test.engine(STAGE).refuse_dead_letters(random.u8(0..3) == 0),
        _ => _ = test.advance(SECOND * random.u32(1..15) / 10),
    }
}

/// Runs one simulation, and returns the number of its commits.
fn simulate(seed: u64) -> usize {
    println!("KEYWAY_STAGE_SEEDS={seed}..{}", seed + 1);
    let mut random = Rng::with_seed(seed);
    let commits = Commits::default();
    let (observer, limit, concurrency) = (
        commits.clone(),
        random.choice([24, 4_096]).unwrap(),
        random.u32(1..5),
    );
    let stage = joining_stage()
        .configure(dead_letter_after(random.choice([1, 2, 100]).unwrap()))
        .configure(move |engine| {
            engine
                .observer(observer.clone())
                .metadata_limit(limit)
                .concurrency(concurrency)
        });
    let mut application = if random.bool() {
        application_of(stage)
    } else {
        application_of(stage).stores(crate::stores::DurableMemory::default())
    };
    // The smaller metadata limit is too small for causal riders.
    if limit > 24 && random.bool() {
        application = application.causal(keyway::Causal::default().dead_letters_settle());
    }
    let mut test = application.test_with_partitions(PARTITIONS as u32);
    for _ in 0..40 {
        random_action(&mut test, &mut random);
    }
    assert_is_fold_of_complete_records(&mut test);
    test.reject_outputs_to("nothing")
        .engine(STAGE)
        .refuse_dead_letters(false);
    for _ in 0..60 {
        if test.advance(SECOND).engine(STAGE).buffered() == 0 {
            break;
        }
    }
    assert_is_fold_of_complete_records(&mut test);

    let (log, commits) = (
        TopicContents::read(&mut test),
        std::mem::take(&mut *commits.stored.lock().unwrap()),
    );
    let (mut ends, mut bases) = ([0; PARTITIONS as usize], [0; PARTITIONS as usize]);
    for commit in &commits {
        let index = commit.partition as usize;
        (ends[index], bases[index]) = (commit.end.unwrap_or(ends[index]), commit.offset);
        let is_complete = |offset| offset < commit.offset || commit.complete.contains(&offset);
        log.compare(commit.partition, is_complete, ends[index]);
    }
    assert_eq!(
        bases.iter().sum::<i64>(),
        log.words.len() as i64,
        "all records are complete at the end"
    );
    commits.len()
}

#[test]
fn state_matches_model_at_each_commit() {
    let seeds = std::env::var("KEYWAY_STAGE_SEEDS").unwrap_or("0..20".into());
    let (from, to) = seeds.split_once("..").expect("FROM..TO");
    let commits: usize = (from.parse().unwrap()..to.parse().unwrap())
        .map(simulate)
        .sum();
    println!("{commits} commits were compared");
}
