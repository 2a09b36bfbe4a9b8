//! Workers without threads, for `keyway::testing`: their owner runs them one step at a time, so that the order is the same in every
//! run.
//!
//! They run the code of the other flavours: a thread's worker with its queue and closed lanes, a job of the CPU pool, a run of the
//! tokio pool.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use keyway_core::{LaneIndex, RunningCall, Task, Work, WorkerIndex};
use tokio::sync::Notify;

use super::RouteContext;
use super::lives::Lives;
use super::rayon::Runner;
use super::threads::Stepped;
use super::tokio::Run;
use crate::handler::{AsyncHandler, Handler, SyncHandler};
use crate::record::Message;

/// The workers of one route.
pub(crate) struct InlineWorkers {
    flavour: Flavour,
}

enum Flavour {
    Threads {
        handler: SyncHandler,
        context: RouteContext,
        /// Each is made with the first work for it.
        seats: Vec<Stepped>,
        /// The index of the seat whose turn is next.
        next: usize,
    },
    Cpu {
        runner: Runner,
        waiting: VecDeque<Work<Message>>,
    },
    Async {
        handler: AsyncHandler,
        context: Arc<RouteContext>,
        lives: Lives,
        runs: Vec<Running>,
        /// Notified whenever one of the runs can go on.
        bell: Arc<Notify>,
    },
}

/// A run of an async handler that has not ended.
struct Running {
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
    alarm: Arc<Alarm>,
    call: Arc<keyway_core::Running>,
}

/// The waker of a run: remembers that it can go on.
struct Alarm {
    woken: AtomicBool,
    bell: Arc<Notify>,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Release: the poll that follows sees what the waker's thread did before.
        self.woken.store(true, Ordering::Release);
        self.bell.notify_one();
    }
}

impl std::fmt::Debug for InlineWorkers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InlineWorkers")
            .field("running", &self.running())
            .finish_non_exhaustive()
    }
}

impl InlineWorkers {
    pub(crate) fn new(handler: Handler, context: RouteContext, bell: Arc<Notify>) -> Self {
        let flavour = match handler {
            Handler::Threads(handler) => Flavour::Threads {
                handler,
                context,
                seats: Vec::new(),
                next: 0,
            },
            Handler::Cpu(handler) => Flavour::Cpu {
                // There is no pool, and so no thread of one.
                runner: Runner::new(handler, context, 0),
                waiting: VecDeque::new(),
            },
            Handler::Async(handler) => Flavour::Async {
                handler,
                context: Arc::new(context),
                lives: Lives::new(),
                runs: Vec::new(),
                bell,
            },
        };
        Self { flavour }
    }

    /// Queues work, which runs in [`InlineWorkers::step`].
    pub(crate) fn dispatch(
        &mut self,
        worker: Option<WorkerIndex>,
        work: Work<Message>,
    ) -> Option<Vec<Task<Message>>> {
        match &mut self.flavour {
            Flavour::Threads {
                handler,
                context,
                seats,
                ..
            } => {
                let worker = worker.map_or(0, WorkerIndex::index);
                while seats.len() <= worker {
                    let index = WorkerIndex(seats.len() as u32);
                    seats.push(Stepped::new(handler.clone(), context.clone(), index));
                }
                seats[worker].queue().push(work)
            }
            Flavour::Cpu { waiting, .. } => {
                waiting.push_back(work);
                None
            }
            Flavour::Async {
                handler,
                context,
                lives,
                runs,
                bell,
            } => {
                let call = Arc::default();
                let (run, spent) = Run::new(context, work, Arc::clone(&call), lives.life()?);
                let alarm = Alarm {
                    woken: AtomicBool::new(true),
                    bell: Arc::clone(bell),
                };
                runs.push(Running {
                    future: Box::pin(run.alone(handler.clone())),
                    alarm: Arc::new(alarm),
                    call,
                });
                spent
            }
        }
    }

    pub(crate) fn reopen(&self, worker: WorkerIndex, lane: LaneIndex) {
        if let Flavour::Threads { seats, .. } = &self.flavour {
            if let Some(seat) = seats.get(worker.index()) {
                seat.queue().reopen(lane);
            }
        }
    }

    /// Takes back the records that a worker has not started.
    pub(crate) fn take_back(&self, worker: WorkerIndex, into: &mut Vec<Task<Message>>) {
        if let Flavour::Threads { seats, .. } = &self.flavour {
            if let Some(seat) = seats.get(worker.index()) {
                seat.queue().take_back(into);
            }
        }
    }

    /// Runs the next piece of work: a record or a batch of the workers in turn, a job of the CPU pool, or an async handler up to where
    /// it waits. Returns false when there is none.
    pub(crate) fn step(&mut self) -> bool {
        match &mut self.flavour {
            Flavour::Threads { seats, next, .. } => {
                for turn in 0..seats.len() {
                    let seat = (*next + turn) % seats.len();
                    if seats[seat].step() {
                        *next = seat + 1;
                        return true;
                    }
                }
                false
            }
            Flavour::Cpu { runner, waiting } => match waiting.pop_front() {
                Some(work) => {
                    runner.run(work);
                    true
                }
                None => false,
            },
            Flavour::Async { runs, .. } => {
                // Acquire: pairs with the alarm.
                let woken = |run: &Running| run.alarm.woken.swap(false, Ordering::Acquire);
                let Some(index) = runs.iter().position(woken) else {
                    return false;
                };
                let waker = Waker::from(Arc::clone(&runs[index].alarm));
                let mut context = Context::from_waker(&waker);
                if let Poll::Ready(()) = runs[index].future.as_mut().poll(&mut context) {
                    runs.remove(index);
                }
                true
            }
        }
    }

    /// Returns the calls of async handlers that wait. Other calls run on the thread that would look.
    pub(crate) fn calls(&self) -> impl Iterator<Item = RunningCall> + '_ {
        let runs = match &self.flavour {
            Flavour::Threads { .. } | Flavour::Cpu { .. } => &[][..],
            Flavour::Async { runs, .. } => runs,
        };
        runs.iter().filter_map(|run| run.call.call())
    }

    /// The number of async runs that have begun and not ended.
    pub(crate) fn running(&self) -> usize {
        match &self.flavour {
            Flavour::Threads { .. } | Flavour::Cpu { .. } => 0,
            Flavour::Async { runs, .. } => runs.len(),
        }
    }
}
