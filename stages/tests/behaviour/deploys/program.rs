//! The application that is deployed, with the settings that a deploy may change.

use std::sync::{Arc, Mutex};

use fastrand::Rng;
use keyway::{
    Assigned, Builder, Causal, ClientConfig, CommitMode, Failure, Keyway, Ordering, Outcome,
    Output, Rate, Record, Rider, RiderState, StartAt,
};
use keyway_stages::{Application, Json, Message, Stage, State, Step, Topic, Utf8, json};

use super::shape::Shape;
use super::world::{
    ANSWERS, CHANGELOGS, GROUP, HOT_KEY, NOTES, OUTPUTS, QUESTIONS, RecordId, STEP,
};

#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) shape: Shape,
    /// A stage, or a plain engine. No deploy changes this.
    pub(super) is_stage: bool,
    pub(super) topics: Vec<&'static str>,
    pub(super) scope: Option<Scope>,
    pub(super) has_rider: bool,
    /// Whether that rider is a state or a supplier's. No deploy changes this.
    pub(super) is_rider_state: bool,
    pub(super) bug: Bug,
    /// The changelog of a stage's fold over the answers.
    pub(super) fold: Option<&'static str>,
    pub(super) ordering: Ordering,
    pub(super) starts_at_latest: bool,
    has_ledger: bool,
    has_transactions: bool,
    /// `Some(batch_same_lane)` for a batch handler.
    pub(super) batches: Option<bool>,
    merges: bool,
    pub(super) accepts_lost_frontier: bool,
    pub(super) skips_joined: bool,
    pub(super) accepted_losses: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Scope {
    Stamps,
    Copartitioned,
}

/// Where the rider state panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    None,
    Restore,
    Apply,
    Encode,
}

/// What one member's callbacks have seen.
#[derive(Default)]
pub(super) struct Journal {
    pub(super) is_hot_key_stuck: bool,
    pub(super) assigned: Vec<Assigned>,
    /// The successful calls, each with the total that a fold got.
    pub(super) calls: Vec<(RecordId, Option<i64>)>,
}

pub(super) type SharedJournal = Arc<Mutex<Journal>>;

fn call(
    journal: &SharedJournal,
    record: RecordId,
    key: &[u8],
    total: Option<i64>,
) -> Result<(), &'static str> {
    let mut journal = journal.lock().unwrap();
    if journal.is_hot_key_stuck && key == HOT_KEY.as_bytes() {
        return Err("stuck");
    }
    journal.calls.push((record, total));
    Ok(())
}

/// The number of a partition's records.
#[derive(Clone)]
struct Count(i64, Bug);

impl Bug {
    fn strike(self, place: Self) {
        if self == place {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("a bug"));
        }
    }
}

impl RiderState for Count {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.1.strike(Bug::Apply);
        self.0 += 1;
    }

    fn encode(&self, _: usize) -> Option<Vec<u8>> {
        self.1.strike(Bug::Encode);
        Some(self.0.to_be_bytes().to_vec())
    }
}

pub(super) fn number_in(rider: &Rider) -> Option<i64> {
    Some(i64::from_be_bytes(rider.bytes()?.try_into().unwrap()))
}

impl Program {
    pub(super) fn random(rng: &mut Rng, shape: Shape) -> Self {
        let is_stage = rng.u8(..5) < 2;
        Self {
            shape,
            is_stage,
            topics: [ANSWERS, NOTES, QUESTIONS][..rng.usize(1..=3)].to_vec(),
            scope: rng.bool().then_some(Scope::Stamps),
            has_rider: rng.bool(),
            is_rider_state: !is_stage && rng.u8(..4) > 0,
            bug: Bug::None,
            fold: (is_stage && rng.u8(..4) > 0).then_some(CHANGELOGS[0]),
            ordering: Ordering::Key,
            starts_at_latest: rng.u8(..5) == 0,
            has_ledger: false,
            has_transactions: rng.bool(),
            batches: None,
            merges: false,
            accepts_lost_frontier: false,
            skips_joined: false,
            accepted_losses: Vec::new(),
        }
    }

    pub(super) fn change(&mut self, rng: &mut Rng) {
        let scopes = [
            None,
            None,
            Some(Scope::Stamps),
            Some(Scope::Copartitioned),
            Some(Scope::Stamps),
        ];
        match (rng.u8(..12), self.is_stage) {
            (0..=2, _) => self.toggle(QUESTIONS),
            (3, _) => self.toggle(NOTES),
            (4, _) => self.scope = rng.choice(scopes).unwrap(),
            (5 | 6, _) => self.has_rider ^= true,
            (7, _) => self.has_ledger ^= true,
            (8, true) => self.merges ^= true,
            (_, true) => self.fold = CHANGELOGS.get(rng.usize(..3)).copied(),
            (8, _) => self.has_transactions ^= true,
            (9, _) => self.batches = rng.choice([None, Some(false), Some(true)]).unwrap(),
            (10, _) => {
                self.ordering = rng
                    .choice([Ordering::Key, Ordering::Partition, Ordering::Unordered])
                    .unwrap();
            }
            _ => self.bug = rng.choice([Bug::Restore, Bug::Apply, Bug::Encode]).unwrap(),
        }
    }

    pub(super) fn toggle(&mut self, topic: &'static str) {
        if self.topics.contains(&topic) {
            self.topics.retain(|other| *other != topic);
        } else {
            self.topics.push(topic);
        }
    }

    /// Returns the version that also reads the questions, if the group tries that with a canary.
    pub(super) fn canary(&self) -> Option<Self> {
        let is_possible =
            !self.is_stage && self.scope.is_some() && !self.topics.contains(&QUESTIONS);
        (self.shape.has_canaries && is_possible).then(|| Self {
            topics: [&self.topics[..], &[QUESTIONS]].concat(),
            skips_joined: true,
            ..self.clone()
        })
    }

    fn causal(&self) -> Option<Causal> {
        let mut causal = match self.scope? {
            Scope::Stamps => Causal::default(),
            Scope::Copartitioned => Causal::default().copartitioned(),
        };
        if self.accepts_lost_frontier {
            causal = causal.accept_lost_frontier();
        }
        if self.skips_joined {
            causal = causal.skip_joined();
        }
        Some(causal)
    }

    /// Applies the settings that engines and stages share.
    fn configure(&self, builder: Builder, journal: &SharedJournal) -> Builder {
        let (journal, bug) = (Arc::clone(journal), self.bug);
        let mut builder = builder
            .memory_budget(16 << 20)
            .rate(Rate::per_second(100))
            .start_at(if self.starts_at_latest {
                StartAt::Latest
            } else {
                StartAt::Earliest
            })
            .on_assigned(move |assigned| journal.lock().unwrap().assigned.push(assigned.clone()));
        if let Some(causal) = self.causal() {
            builder = builder.causal(causal);
        }
        if self.has_ledger && !self.merges {
            builder = builder.remember_failures();
        }
        for loss in &self.accepted_losses {
            builder = builder.accept_state_loss(loss);
        }
        match (self.has_rider, self.is_rider_state) {
            (false, _) => builder,
            (true, false) => builder.rider(|commit| Some(commit.offset.to_be_bytes().to_vec())),
            (true, true) => builder.rider_state(move |assigned| {
                bug.strike(Bug::Restore);
                Count(number_in(&assigned.rider).unwrap_or(0), bug)
            }),
        }
    }

    pub(super) fn engine(&self, journal: &SharedJournal) -> Builder {
        let mut builder = self
            .configure(Keyway::builder(ClientConfig::new()), journal)
            .group(GROUP)
            .topics(self.topics.iter().copied().chain(self.shape.idle_topics()))
            .concurrency(4)
            .ordering(self.ordering);
        if self.has_transactions {
            builder = builder.commit_mode(CommitMode::Transactional(STEP));
        }
        let (journal, topics) = (Arc::clone(journal), self.topics.clone());
        let has_state = self.has_rider && self.is_rider_state;
        let handle = move |record: &Record| {
            let topic = topics
                .iter()
                .find(|topic| **topic == record.topic())
                .unwrap();
            let id = ((*topic, record.partition()), record.offset());
            let outputs = vec![Output::to(OUTPUTS)];
            match call(&journal, id, record.key().unwrap(), None) {
                Err(error) => Outcome::Failed(Failure::retry_after(STEP * 10, error)),
                Ok(()) if has_state => Outcome::SendWith(outputs, keyway::Update::new(())),
                Ok(()) => Outcome::Send(outputs),
            }
        };
        match self.batches {
            None => builder.handler(handle),
            Some(same_lane) => builder
                .batch_handler(move |records| Vec::from_iter(records.iter().map(&handle)))
                .batch_max(5)
                .batch_same_lane(same_lane),
        }
    }

    pub(super) fn application(&self, journal: &SharedJournal) -> Application {
        const SINK: Topic<Utf8, Utf8> = Topic::new(OUTPUTS, Utf8, Utf8);
        let (application, stage) = GROUP.split_once('.').unwrap();
        let mut stage = Stage::named(stage).sink(SINK);
        for &topic in &self.topics {
            let (source, journal) = (Topic::new(topic, Utf8, Utf8), Arc::clone(journal));
            let handle = move |message: Message<String, String>, total| {
                let id = ((topic, message.partition), message.offset);
                call(&journal, id, message.key.as_bytes(), total)
                    .map(|()| SINK.send(message.key, String::new()))
            };
            stage = match self.fold.filter(|_| topic == ANSWERS) {
                Some(name) => stage.fold(
                    source,
                    State::<Json<i64>>::new(name, json()),
                    move |total, message| {
                        handle(message, Some(total)).map(|output| Step::to(total + 1).send(output))
                    },
                ),
                None => stage.on(source, move |message| handle(message, None)),
            };
        }
        for topic in self.shape.idle_topics() {
            stage = stage.on(Topic::new(topic, Utf8, Utf8), drop);
        }
        if self.merges && self.topics.len() > 1 {
            stage = stage.in_timestamp_order(STEP);
        }
        let (program, journal) = (self.clone(), Arc::clone(journal));
        Application::named(application)
            .stage(stage.configure(move |builder| program.configure(builder, &journal)))
    }
}
