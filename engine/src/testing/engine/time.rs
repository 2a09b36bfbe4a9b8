//! The test's clock, and the steps of the member and its handlers.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use keyway_core::Timestamp;

use super::TestEngine;
use crate::build_error::FOR_EVER;
use crate::member::Inbound;
use crate::stop::{Report, StopReason};
use crate::testing::member::{ORIGIN, TestMember, Turn};

/// The number of steps, without a completed record or time passing, that counts as an endless loop. A retry without a delay is one.
const ENDLESS: u64 = 100_000;

/// The turns for tasks that handlers spawned, before the runtime counts as idle.
const IDLE_TURNS: usize = 16;

/// The real time between two looks at handlers that wait for I/O.
const LOOK_AT_IO: Duration = Duration::from_millis(1);

impl TestEngine {
    /// The time on the test's clock, from zero at the start.
    pub fn now(&self) -> Duration {
        self.around.since_start()
    }

    pub(super) fn timestamp(&self) -> Timestamp {
        self.around.now()
    }

    /// Runs handlers until none can go on at this moment. What is left waits for time, for records, or for something that the test
    /// does. The clock stands still; see [`advance`](Self::advance).
    ///
    /// # Panics
    /// When there is no end, such as with retries without a delay.
    #[track_caller]
    pub fn run(&mut self) -> &mut Self {
        let (mut steps, mut completed, mut idle) = (0, 0, 0);
        while steps < ENDLESS {
            steps += 1;
            match self.turn() {
                Turn::Ended => return self,
                Turn::Moved => idle = 0,
                Turn::Idle => idle += 1,
            }
            let done = self.member.as_ref().map_or(0, TestMember::completed);
            if done != completed {
                (steps, completed) = (0, done);
            }
            // One turn may decide what the next carries out.
            if idle >= 2 {
                if !self.turn_runtime() {
                    return self;
                }
                idle = 0;
            }
        }
        panic!(
            "{ENDLESS} steps, and there is always more to run without a record done or time passing"
        );
    }

    /// Runs handlers like [`run`](Self::run), and waits in *real* time until all calls have returned: for async handlers that
    /// use sockets, files or `spawn_blocking`. The test's clock stands still, so no timeout fires and no retry comes due.
    ///
    /// # Panics
    /// When a call has not returned `within` this time, and as [`run`](Self::run).
    #[track_caller]
    pub fn settle(&mut self, within: Duration) -> &mut Self {
        let began = Instant::now();
        while self.run().running() > 0 && self.end.is_none() {
            assert!(
                began.elapsed() < within,
                "calls that have not returned within {within:?}: {}. A handler that sleeps needs `advance`",
                self.running()
            );
            std::thread::sleep(LOOK_AT_IO);
        }
        self
    }

    fn turn(&mut self) -> Turn {
        self.turn_with(true)
    }

    pub(super) fn turn_with(&mut self, may_work: bool) -> Turn {
        let _inside = self.runtime.enter();
        let Some(member) = &mut self.member else {
            return Turn::Ended;
        };
        let turn = member.turn(&mut self.log, may_work);
        if turn == Turn::Ended {
            self.left = (member.buffered(), member.running());
            self.end = self.member.take().map(|member| member.finish(&self.log));
        }
        turn
    }

    /// Moves the clock by `time`. All that is due on the way happens at its own moment: retries, commits, waits for batches, timers of
    /// async handlers.
    ///
    /// # Panics
    /// As [`run`](Self::run).
    #[track_caller]
    pub fn advance(&mut self, time: Duration) -> &mut Self {
        let until = self.timestamp().after(time);
        self.run();
        while self.timestamp() < until {
            self.sleep_towards(until);
            self.run();
        }
        self
    }

    /// Runs the tasks that handlers have spawned. Returns true if a handler can go on because of them.
    fn turn_runtime(&mut self) -> bool {
        let bell = Arc::clone(&self.around.bell);
        self.runtime.block_on(async move {
            let mut rung = pin!(bell.notified());
            for _ in 0..IDLE_TURNS {
                let poll = poll_fn(|context| Poll::Ready(rung.as_mut().poll(context).is_ready()));
                if poll.await {
                    return true;
                }
                tokio::task::yield_now().await;
            }
            false
        })
    }

    /// Moves the clock to the next moment at which something is due, at most to `until`.
    pub(super) fn sleep_towards(&mut self, until: Timestamp) {
        let next = self.member.as_ref().map(TestMember::next_deadline);
        let next = next.unwrap_or(until).min(until);
        // A deadline that has passed and is still there waits for something else than time.
        let step = Duration::from_millis(1);
        let next = if next <= self.timestamp() {
            until.min(self.timestamp().after(step))
        } else {
            next
        };
        let bell = Arc::clone(&self.around.bell);
        // After the engine's end no handler goes on.
        let listens = self.member.is_some();
        let target = self.began + Duration::from_nanos(next.as_nanos()) - ORIGIN;
        // A paused runtime jumps to its next timer, a handler's or this one.
        let now = self.runtime.block_on(async move {
            let mut rung = pin!(bell.notified());
            let mut over = pin!(tokio::time::sleep_until(target));
            poll_fn(|context| {
                let rung = listens && rung.as_mut().poll(context).is_ready();
                if rung || over.as_mut().poll(context).is_ready() {
                    // Keeps the notice for the next one who waits for the bell.
                    if rung {
                        bell.notify_one();
                    }
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
            tokio::time::Instant::now()
        });
        let nanos = u64::try_from((now - self.began + ORIGIN).as_nanos()).unwrap_or(u64::MAX);
        self.around.time.store(nanos, Ordering::Relaxed);
        self.end_what_is_due();
    }

    /// Ends the calls that are due now, before the engine's own deadlines of the same moment: a handler that is just in time counts.
    fn end_what_is_due(&mut self) {
        for _ in 0..ENDLESS {
            let inside = self.runtime.enter();
            let moved = self.member.as_mut().is_some_and(TestMember::step);
            drop(inside);
            if !moved && !self.turn_runtime() {
                return;
            }
        }
    }

    /// Finishes what is buffered, commits and ends the engine, in at most `within` on the test's clock, which moves as far as needed. A
    /// retry that is due later is not waited for.
    ///
    /// # Errors
    /// When it has ended for a reason of its own.
    pub fn drain(&mut self, within: Duration) -> Result<Report, StopReason> {
        self.finish(within, |deadline| Inbound::Drain { deadline })
    }

    /// Finishes what runs, commits and ends the engine, in at most `within` on the test's clock, which moves as far as needed.
    ///
    /// # Errors
    /// When it has ended for a reason of its own.
    pub fn stop(&mut self, within: Duration) -> Result<Report, StopReason> {
        self.finish(within, |deadline| Inbound::Stop { deadline })
    }

    fn finish(
        &mut self,
        within: Duration,
        ask: fn(Timestamp) -> Inbound,
    ) -> Result<Report, StopReason> {
        if let Some(member) = &self.member {
            member.tell(ask(self.timestamp().after(within.min(FOR_EVER))));
        }
        loop {
            self.run();
            if let Some(end) = &self.end {
                return end.clone();
            }
            // The engine ends by itself, at the latest soon after its deadline.
            self.sleep_towards(self.timestamp().after(within.min(FOR_EVER)));
        }
    }
}
