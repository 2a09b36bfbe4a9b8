//! Runs the real engine on the test clock, against a model of a service. Each line of stdin is a scenario in JSON, and gets a line
//! with its results.
//!
//! It is also built against the last release, so it uses only what that has.

mod member;
mod scenario;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway::testing::{TestEngine, TestRecord};

use self::member::{Client, TENANT_HEADER, TOPIC, record_number};
use self::scenario::{Interruption, Results, Scenario};
use self::service::Service;

/// How often a run checks whether it is over.
const CHECK_INTERVAL: f64 = 1.0;

/// The grace of a stop, as in the command.
const GRACE: Duration = Duration::from_secs(25);

fn main() {
    for line in std::io::stdin().lines() {
        let scenario = serde_json::from_str(&line.expect("a line")).expect("a scenario");
        let results = Run::new(scenario).play();
        println!("{}", serde_json::json!(results));
    }
}

struct Run {
    scenario: Scenario,
    engine: TestEngine,
    client: Arc<Client>,
    /// The records that have arrived.
    arrived: usize,
    /// When each dead letter was first seen, and how many have been.
    dead_letters: BTreeMap<usize, f64>,
    seen_dead_letters: usize,
    interruptions: u32,
}

impl Run {
    fn new(scenario: Scenario) -> Self {
        let client = Client::new(scenario.member, Service::new(scenario));
        let mut engine = TestEngine::new(client.builder()).expect("valid settings");
        for partition in 0..scenario.traffic.partitions {
            engine.assign(TOPIC, partition as i32);
        }
        Self {
            scenario,
            engine,
            client,
            arrived: 0,
            dead_letters: BTreeMap::new(),
            seen_dead_letters: 0,
            interruptions: 0,
        }
    }

    fn now(&self) -> f64 {
        self.engine.now().as_secs_f64()
    }

    fn arrival(&self, record: usize) -> f64 {
        record as f64 * self.scenario.traffic.gap
    }

    fn play(mut self) -> Results {
        while !self.is_over() {
            let until = self.now() + CHECK_INTERVAL;
            while self.arrived < self.scenario.traffic.records && self.arrival(self.arrived) < until
            {
                self.advance_to(self.arrival(self.arrived));
                self.feed();
            }
            self.advance_to(until);
            self.interrupt_if_due();
            self.collect_dead_letters();
        }
        // The last transaction commits.
        self.engine.commit();
        self.collect_dead_letters();
        self.results()
    }

    fn advance_to(&mut self, second: f64) {
        let time = Duration::from_secs_f64(second).saturating_sub(self.engine.now());
        if !time.is_zero() {
            self.engine.advance(time);
        }
    }

    fn feed(&mut self) {
        let service = self.client.service();
        let state = &service.records[self.arrived];
        let record = TestRecord::new(TOPIC, state.partition as i32)
            .key(state.key.to_string())
            .value(self.arrived.to_be_bytes())
            .header(TENANT_HEADER, state.tenant.to_string());
        drop(service);
        self.engine.feed_record(record);
        self.arrived += 1;
    }

    fn interrupt_if_due(&mut self) {
        let (number, now) = (self.interruptions + 1, self.now());
        let due = self.scenario.interruptions;
        let Some(due) = due.filter(|it| number <= it.count && now >= it.every * f64::from(number))
        else {
            return;
        };
        self.interruptions = number;
        self.client.service().is_interrupted = true;
        let partition = number as usize % self.scenario.traffic.partitions;
        match due.kind {
            Interruption::Restart => {
                self.engine.stop(GRACE).expect("a clean stop");
                let assignments = &mut self.client.service().assignments;
                assignments.iter_mut().for_each(|count| *count += 1);
                self.engine.restart();
            }
            Interruption::Rebalance => self.reassign(partition..partition + 1),
            Interruption::EagerRebalance => self.reassign(0..self.scenario.traffic.partitions),
        }
        self.client.service().is_interrupted = false;
    }

    fn reassign(&mut self, partitions: Range<usize>) {
        for partition in partitions.clone() {
            self.engine.revoke(TOPIC, partition as i32);
            self.client.service().assignments[partition] += 1;
        }
        for partition in partitions {
            self.engine.assign(TOPIC, partition as i32);
        }
    }

    fn collect_dead_letters(&mut self) {
        let (all, now) = (self.engine.dead_letters(), self.now());
        for letter in &all[self.seen_dead_letters..] {
            let record = record_number(letter.value.as_deref());
            self.dead_letters.entry(record).or_insert(now);
        }
        self.seen_dead_letters = all.len();
    }

    fn is_over(&self) -> bool {
        assert!(self.engine.ended().is_none(), "{:?}", self.engine.ended());
        let service = self.client.service();
        // The last records are the likeliest to be incomplete.
        let mut records = service.records.iter().enumerate().rev();
        self.now() >= self.scenario.seconds
            || records.all(|(record, state)| {
                state.succeeded_at.is_some()
                    || self.dead_letters.contains_key(&record)
                    || (state.is_bad && !self.scenario.lists_calls)
            })
    }

    fn results(&self) -> Results {
        let (service, end) = (self.client.service(), self.now());
        let mut results = Results {
            healthy_dead_letters: 0,
            healthy_left: 0,
            bad_left: 0,
            healthy_until: 0.0,
            mean_delay: 0.0,
            violations: self.violations(&service),
            dead_letters: self.dead_letters.keys().copied().collect(),
            calls: Vec::new(),
        };
        let mut delays = Vec::new();
        for (record, state) in service.records[..self.arrived].iter().enumerate() {
            let given_up_at = self.dead_letters.get(&record).copied();
            let ended_at = given_up_at.or(state.succeeded_at);
            if state.is_bad {
                results.bad_left += usize::from(ended_at.is_none());
                continue;
            }
            results.healthy_left += usize::from(ended_at.is_none());
            results.healthy_until = results.healthy_until.max(ended_at.unwrap_or(end));
            match given_up_at {
                Some(_) => results.healthy_dead_letters += 1,
                None => delays.push(ended_at.unwrap_or(end) - self.arrival(record)),
            }
        }
        results.mean_delay = delays.iter().sum::<f64>() / delays.len().max(1) as f64;
        if self.scenario.lists_calls {
            results.calls.clone_from(&service.calls);
        }
        results
    }

    fn violations(&self, service: &Service) -> usize {
        let outputs = self.engine.outputs().iter();
        let outputs = Vec::from_iter(outputs.map(|it| record_number(it.value.as_deref())));
        let has_transactions = self.scenario.member.has_transactions;
        let successes = if has_transactions {
            &outputs
        } else {
            &service.successes
        };
        let (mut seen, mut newest_of_key) = (BTreeSet::new(), BTreeMap::new());
        let firsts = successes.iter().filter(|record| seen.insert(**record));
        let overtaken = firsts
            .filter(|record| {
                newest_of_key.insert(service.records[**record].key, *record) > Some(record)
            })
            .count();
        let duplicates =
            successes.len() - seen.len() + self.seen_dead_letters - self.dead_letters.len();
        overtaken + if has_transactions { duplicates } else { 0 }
    }
}
