//! Keeps the groups in step with the isolations.
//!
//! ```text
//!   each group:  ready --.                .--> changes a member ... --> restores its members --> ready
//!   conductor:           '--> isolates --'-- reconnects, settles --'
//! ```
//! A group that panics drops its channels, and the others go on without it.

use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::random::Random;

use super::plan::{Change, Isolation, MEMBERS, Target};
use crate::fleet::sleep_millis;

/// The time between two batches of input records.
const BATCH_INTERVAL: Duration = Duration::from_millis(300);

/// The members of a group, in slots from 0 to [`MEMBERS`]. The last is that of an extra member.
pub(super) trait Slots {
    fn start(&mut self, slot: usize);
    fn kill(&mut self, slot: usize);
    /// Stops a member gracefully.
    fn leave(&mut self, slot: usize);
    /// Like [`leave`](Self::leave), but the last commit may fail, since no coordinator may be able to store it.
    fn leave_during_outage(&mut self, slot: usize);
    /// Waits until the members in these slots share the partitions, and fails if one has stopped on its own.
    fn until_balanced(&mut self, running: &[usize]);
}

enum Step {
    Isolated(Isolation),
    Settled,
}

/// Isolates the nodes.
#[derive(Default)]
pub(super) struct Conductor {
    groups: Vec<(Sender<Step>, Receiver<()>)>,
}

impl Conductor {
    pub(super) fn add_timeline(&mut self, random: Random) -> Timeline {
        let ((step_sender, steps), (ready, ready_receiver)) = (mpsc::channel(), mpsc::channel());
        self.groups.push((step_sender, ready_receiver));
        Timeline {
            random,
            steps,
            ready,
        }
    }

    pub(super) fn run(mut self, cluster: &Cluster, isolations: &[Isolation]) {
        for &isolation in isolations {
            self.groups.retain(|(_, ready)| ready.recv().is_ok());
            let coordinator = cluster.until_settled();
            let node = match isolation.target {
                Target::Coordinator => coordinator,
                Target::Other(index) => cluster.other_nodes(coordinator)[index],
            };
            cluster.isolate_node(node);
            let began = Instant::now();
            self.announce(|| Step::Isolated(isolation));
            sleep_millis(isolation.millis);
            if isolation.is_long() {
                cluster.until_fenced();
                if node == coordinator {
                    cluster.until_coordinator_replaced();
                }
            }
            cluster.reconnect_node();
            let lasted = began.elapsed();
            cluster.until_settled();
            println!(
                "  node {node} was isolated for {lasted:.1?}, and all had settled after {:.1?}",
                began.elapsed()
            );
            self.announce(|| Step::Settled);
        }
    }

    fn announce(&mut self, step: impl Fn() -> Step) {
        self.groups.retain(|(steps, _)| steps.send(step()).is_ok());
    }
}

/// One group's view of the isolations.
pub(super) struct Timeline {
    random: Random,
    steps: Receiver<Step>,
    ready: Sender<()>,
}

impl Timeline {
    /// Starts the members, and changes one during each isolation. On return, [`MEMBERS`] of them work.
    pub(super) fn follow(mut self, slots: &mut impl Slots) {
        let regular = Vec::from_iter(0..MEMBERS);
        regular.iter().for_each(|slot| slots.start(*slot));
        slots.until_balanced(&regular);
        while let Some(isolation) = self.next_isolation() {
            let change = Change::choose_random(&mut self.random);
            let at = self.random.below(0..isolation.millis);
            println!(
                "  {}: {change:?} after {at} ms",
                thread::current().name().unwrap_or_default()
            );
            sleep_millis(at);
            match change {
                Change::Join => slots.start(MEMBERS),
                Change::Leave(slot) => slots.leave_during_outage(slot),
                Change::Kill(slot) => {
                    slots.kill(slot);
                    slots.start(slot);
                }
            }
            assert!(
                matches!(self.steps.recv(), Ok(Step::Settled)),
                "the cluster has not settled"
            );
            match change {
                Change::Join => {
                    slots.until_balanced(&Vec::from_iter(0..=MEMBERS));
                    slots.leave(MEMBERS);
                }
                Change::Leave(slot) => slots.start(slot),
                Change::Kill(_) => {}
            }
            slots.until_balanced(&regular);
        }
    }

    /// Follows the isolations while another thread calls `feed` for each batch.
    pub(super) fn follow_feeding(self, slots: &mut impl Slots, mut feed: impl FnMut() + Send) {
        let (stop, stopped) = mpsc::channel::<()>();
        thread::scope(|scope| {
            scope.spawn(move || {
                // Ends when the sender is dropped, even after a panic.
                while stopped.recv_timeout(BATCH_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                    feed();
                }
            });
            let _stop = stop;
            self.follow(slots);
        });
    }

    fn next_isolation(&self) -> Option<Isolation> {
        self.ready.send(()).ok()?;
        match self.steps.recv().ok()? {
            Step::Isolated(isolation) => Some(isolation),
            Step::Settled => unreachable!("the steps alternate"),
        }
    }
}
