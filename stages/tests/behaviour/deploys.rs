//! A seeded search over deploys, on the real member loop. Each restart may change the program's settings, and topics and
//! offsets may change while the group is stopped.
//!
//! ```text
//!   incident, new settings --> produce --> run --> stop or crash --> oracle
//!                                           ^                          |
//!                                           '-- roll back, or apply <--' if the member has stopped with an error
//!                                               the error's remedy
//! ```
//!
//! `KEYWAY_DEPLOY_SEEDS=0..2000` chooses other seeds. A single seed prints its steps.

mod oracle;
mod program;
mod shape;
mod world;

use std::collections::BTreeMap;

use fastrand::Rng;

use self::oracle::{Oracle, Violation, ensure};
use self::program::{Bug, Program};
use self::shape::Shape;
use self::world::{End, Incident, QUESTIONS, World};

const DEPLOYS: usize = 7;

/// One deploy can lose several kinds of state, some of them once in each partition.
const MAX_REMEDIES: usize = 8;

/// How often each kind of event has happened.
type Coverage = BTreeMap<&'static str, usize>;

struct Search<'a> {
    rng: Rng,
    world: World,
    oracle: Oracle,
    program: Program,
    steps: &'a mut Vec<String>,
    coverage: &'a mut Coverage,
}

impl Search<'_> {
    fn run(&mut self) -> Result<(), Violation> {
        let mut had_canary = false;
        for round in 0..DEPLOYS {
            // These two switches are meant for one start.
            (
                self.program.accepts_lost_frontier,
                self.program.skips_joined,
            ) = (false, false);
            let mut previous = (round > 0).then(|| self.program.clone());
            // A canary that was rolled back is mostly followed by the deploy that it has tried.
            if std::mem::take(&mut had_canary) && self.rng.u8(..4) > 0 {
                self.program.toggle(QUESTIONS);
            }
            for _ in 0..self.rng.usize(0..3) {
                self.program.change(&mut self.rng);
            }
            // Few members leave deferred keys, so the next one mostly has a setting that matters for them.
            if self.world.has_deferred_keys() {
                self.count("deferred keys");
                match self.rng.u8(..4) {
                    0 | 1 => self.program.batches = Some(true),
                    2 => self.program.ordering = keyway::Ordering::Partition,
                    _ => {}
                }
            }
            // Few topics leave with holes and return, so these mostly do.
            if self.program.shape.has_open_questions && self.world.has_holes(QUESTIONS) {
                self.count("questions with holes");
                if self.rng.u8(..4) > 0 {
                    self.program.toggle(QUESTIONS);
                }
            }
            if round > 0 && self.rng.u8(..4) == 0 {
                let incident = Incident::random(&mut self.rng);
                self.steps.push(format!("{incident:?}"));
                self.world.apply(incident);
                self.oracle.on_incident(incident);
                previous = None;
            }
            self.world.produce(&mut self.rng);
            had_canary = self.program.canary().is_some();
            let end = if had_canary {
                End::AfterCanary(self.rng.u64(..))
            } else {
                End::random(&mut self.rng, self.program.shape)
            };
            self.deploy(previous, end)?;
            self.program.bug = Bug::None;
        }
        self.world.produce(&mut self.rng);
        self.deploy(None, End::Drain)?;
        ensure!(
            self.world.is_drained(&self.program),
            "stall: records remain"
        );
        Ok(())
    }

    /// Starts the program until it runs without an error. `previous` is set if only settings have changed.
    fn deploy(&mut self, mut previous: Option<Program>, end: End) -> Result<(), Violation> {
        for _ in 0..MAX_REMEDIES {
            let Some(error) = self.start(end)? else {
                return Ok(());
            };
            // Other stops leave every commit as it is. These two come after the member has processed records.
            let has_run = error.contains("`accept_lost_frontier`")
                || matches!(self.program.bug, Bug::Apply | Bug::Encode);
            match previous.take().filter(|_| !has_run && self.rng.bool()) {
                Some(previous) => {
                    self.count("rollback");
                    self.program = previous;
                    let error = self
                        .start(end)?
                        .filter(|error| !error.contains("`accept_lost_frontier`"));
                    ensure!(error.is_none(), "rollback: {error:?}");
                }
                None => self.apply_remedy(&error)?,
            }
        }
        Err("remedy: the member keeps stopping".to_owned())
    }

    /// Runs one member, and returns its error.
    fn start(&mut self, end: End) -> Result<Option<String>, Violation> {
        let life = self.world.run(&self.program, end);
        self.steps
            .push(format!("{:?}\n  {end:?}: {life}", self.program));
        if let Some((canary, life)) = self.program.canary().zip(life.canary.as_ref()) {
            self.count("canary");
            self.steps.push(format!("  its canary: {life}"));
            self.oracle.check(&canary, life, &self.world.records)?;
        }
        self.oracle
            .check(&self.program, &life, &self.world.records)?;
        Ok(life.error)
    }

    /// Does what an operator would after reading the error.
    fn apply_remedy(&mut self, error: &str) -> Result<(), Violation> {
        let program = &mut self.program;
        let remedy = if let Some((_, rest)) = error.split_once("accept_state_loss(\"") {
            program
                .accepted_losses
                .push(rest.split('"').next().unwrap().to_owned());
            self.oracle.forget_totals();
            "accept a state loss"
        } else if error.contains("count twice") {
            self.world.apply(Incident::RecreateChangelogs);
            self.oracle.on_incident(Incident::RecreateChangelogs);
            self.oracle.forget_totals();
            "new changelog"
        } else if error.contains("`accept_lost_frontier`") {
            program.accepts_lost_frontier = true;
            "accept a lost frontier"
        } else if error.contains("`skip_joined`") {
            program.skips_joined = true;
            "skip joined"
        } else if error.contains("deferred keys") {
            (program.scope, program.ordering) = (None, keyway::Ordering::Key);
            "previous ordering"
        } else {
            ensure!(error.contains("rider state"), "remedy: none in `{error}`");
            program.bug = Bug::None;
            "fix the rider state"
        };
        self.count(remedy);
        Ok(())
    }

    fn count(&mut self, event: &'static str) {
        *self.coverage.entry(event).or_default() += 1;
    }
}

#[test]
fn state_survives_random_deploys() {
    let seeds = std::env::var("KEYWAY_DEPLOY_SEEDS").unwrap_or("0..40".into());
    let (from, to) = seeds.split_once("..").expect("FROM..TO");
    let seeds = Vec::from_iter(from.parse::<u64>().unwrap()..to.parse().unwrap());
    search(&seeds, Shape::random);
}

/// In these, a topic joins just after another was recreated with the shard that named it.
#[test]
fn lost_shard_does_not_hide_a_join() {
    search(&[11_174, 11_293, 11_544, 11_814], |_| Shape::default());
}

/// In the first, a rolling deploy adds a topic. In the others, a topic returns with holes.
#[test]
fn joins_neither_invert_nor_stop_falsely() {
    search(&[4, 55, 93], Shape::without_canaries);
}

fn search(seeds: &[u64], shape: fn(&mut Rng) -> Shape) {
    let (mut coverage, mut failures) = (Coverage::new(), Vec::new());
    for &seed in seeds {
        let (mut rng, mut steps) = (Rng::with_seed(seed), Vec::new());
        let shape = shape(&mut Rng::with_seed(!seed));
        let mut search = Search {
            program: Program::random(&mut rng, shape),
            world: World::new(shape),
            oracle: Oracle::default(),
            steps: &mut steps,
            coverage: &mut coverage,
            rng,
        };
        failures.extend(search.run().err().map(|it| format!("seed {seed}: {it}")));
        if seeds.len() == 1 {
            println!("{}", steps.join("\n"));
        }
    }
    println!("{coverage:?}");
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
