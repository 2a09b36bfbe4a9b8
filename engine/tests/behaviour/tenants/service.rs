//! A service with tenants, whose keys are `tenant/number`, and the traffic that it gets.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use keyway::testing::{TestCluster, TestEngine, TestRecord};
use keyway::{
    Builder, Circuit, DeadLetters, Exhausted, Failure, KeySelector, Record, Retry, Tenants,
};

use crate::world::{SECOND, base_builder};

pub(super) const PARTITIONS: u64 = 3;
pub(super) const LATENCY: Duration = Duration::from_millis(50);

/// What the service does with a call that has a record of a tenant in trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Fails,
    Throttles,
    /// It fails after 20 s.
    Hangs,
}

#[derive(Default)]
struct State {
    /// By the prefix of the keys.
    faults: BTreeMap<String, Fault>,
    /// The offsets that are done, for each key.
    done: HashMap<String, Vec<i64>>,
    fed: HashMap<String, usize>,
}

#[derive(Clone, Default)]
pub(super) struct Service(Arc<Mutex<State>>);

pub(super) fn by_prefix() -> Tenants {
    Tenants::by(KeySelector::KeyPrefix("/".into()))
}

fn key_of(record: &Record) -> String {
    String::from_utf8_lossy(record.key().expect("a key")).into_owned()
}

impl Service {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    async fn call(self, records: Vec<Record>) -> Result<(), Failure> {
        let fault = records.iter().map(key_of).find_map(|key| {
            let state = self.state();
            let mut faults = state.faults.iter();
            faults.find_map(|(prefix, fault)| key.starts_with(prefix).then_some(*fault))
        });
        match fault {
            None => tokio::time::sleep(LATENCY).await,
            Some(Fault::Fails) => return Err("down".into()),
            Some(Fault::Throttles) => return Err(Failure::overloaded("busy")),
            Some(Fault::Hangs) => {
                tokio::time::sleep(20 * SECOND).await;
                return Err("timed out".into());
            }
        }
        for record in &records {
            let mut state = self.state();
            let done = state.done.entry(key_of(record)).or_default();
            done.push(record.offset());
        }
        Ok(())
    }

    /// Returns a member with tenants, few attempts, dead letters and a circuit breaker.
    pub(super) fn builder(&self, batch: Option<usize>) -> Builder {
        let service = self.clone();
        let builder = base_builder()
            .tenants(by_prefix())
            .partition_buffer(2_000)
            .retry(Retry::exponential(SECOND).attempts(3, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers("dead"))
            .circuit(Circuit::default());
        match batch {
            None => builder.async_handler(move |record| service.clone().call(vec![record])),
            Some(records) => builder
                .async_batch_handler(move |records| service.clone().call(records))
                .batch_max(records),
        }
    }

    pub(super) fn break_keys(&self, prefix: &str, fault: Fault) {
        self.state().faults.insert(prefix.to_owned(), fault);
    }

    pub(super) fn heal(&self) {
        self.state().faults.clear();
    }

    /// Feeds records of a tenant, with pseudo-random keys below `keys`.
    pub(super) fn feed(&self, engine: &mut TestEngine, tenant: &str, records: usize, keys: u64) {
        let mut state = self.state();
        let fed = state.fed.entry(format!("{tenant}/")).or_default();
        let timestamp = TestCluster::new().wall_millis() + engine.now().as_millis() as i64;
        for number in *fed..*fed + records {
            let key = ((number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % keys;
            let record = TestRecord::new("t", (key % PARTITIONS) as i32);
            engine.feed_record(
                record
                    .key(format!("{tenant}/{key}"))
                    .value("x")
                    .timestamp(timestamp),
            );
        }
        *fed += records;
    }

    /// Plays live traffic: 90 records a second from the `large` tenants together, and 10 from twenty quiet ones.
    pub(super) fn play(&self, engine: &mut TestEngine, large: &[&str], seconds: usize) {
        for step in 0..10 * seconds {
            self.feed(engine, large[step % large.len()], 9, 50_000);
            self.feed(engine, &format!("quiet-{}", step % 20), 1, 100);
            engine.advance(SECOND / 10);
        }
    }

    pub(super) fn done(&self, prefix: &str) -> usize {
        let state = self.state();
        let done = state.done.iter().filter(|(key, _)| key.starts_with(prefix));
        done.map(|(_, offsets)| offsets.len()).sum()
    }

    /// Returns the number of records that were fed and are not done.
    pub(super) fn remaining(&self, prefix: &str) -> usize {
        let done = self.done(prefix);
        let state = self.state();
        let fed = state.fed.iter().filter(|(key, _)| key.starts_with(prefix));
        fed.map(|(_, records)| records).sum::<usize>() - done
    }

    /// Runs until each record is done, and asserts that it was done once and in the order of its key.
    #[track_caller]
    pub(super) fn assert_all_done(&self, engine: &mut TestEngine) {
        for _ in 0..1_000 {
            if self.remaining("") == 0 {
                break;
            }
            engine.advance(SECOND);
        }
        assert_eq!((self.remaining(""), engine.dead_letters().len()), (0, 0));
        let is_in_order = |offsets: &Vec<i64>| offsets.is_sorted_by(i64::lt);
        assert!(self.state().done.values().all(is_in_order));
    }
}
