//! Bounds the memory of decoded values in flight. A value can be 30 times the size of its record, which is all that the engine counts.

use std::sync::Once;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The requests in flight may take the memory budget divided by this.
const BUDGET_DIVISOR: usize = 4;

const KIB: usize = 1 << 10;

/// A request with its body, and the capacity that it holds until it is dropped.
pub(super) type Reserved<'a, T> = (T, Vec<u8>, Option<SemaphorePermit<'a>>);

#[derive(Debug)]
pub(super) struct DecodedMemory {
    /// One permit for each KiB.
    free: Semaphore,
    limit_kib: u32,
    warned: Once,
}

impl DecodedMemory {
    pub(super) fn within(memory_budget: usize) -> Self {
        let limit_kib = u32::try_from(memory_budget / BUDGET_DIVISOR / KIB).unwrap_or(u32::MAX);
        Self {
            free: Semaphore::new(limit_kib as usize),
            limit_kib,
            warned: Once::new(),
        }
    }

    /// Builds a request once its body fits. A body above the limit waits until it is the only one.
    pub(super) async fn reserve<T, E, F>(&self, build: impl Fn() -> F) -> Result<Reserved<'_, T>, E>
    where
        F: Future<Output = Result<(T, Vec<u8>), E>>,
    {
        let (request, body) = build().await?;
        let kib = body.len().div_ceil(KIB).min(self.limit_kib as usize) as u32;
        if let Ok(permit) = self.free.try_acquire_many(kib) {
            return Ok((request, body, Some(permit)));
        }
        // The size is known only after decoding, but a call that waits must hold nothing.
        drop((request, body));
        self.warned.call_once(|| {
            tracing::warn!(
                runbook = crate::output::log::SETTINGS,
                "decoded values in flight take {} MiB, so further calls wait: raise --memory-budget for more concurrency",
                self.limit_kib >> 10
            );
        });
        let permit = self.free.acquire_many(kib).await.ok();
        let (request, body) = build().await?;
        Ok((request, body, permit))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn bodies_wait_for_capacity() {
        let memory = DecodedMemory::within(400 * KIB);
        let reserve =
            |kib| memory.reserve(move || async move { Ok::<_, ()>(((), vec![0; kib * KIB])) });
        let first = [poll(reserve(60)), poll(reserve(40))];
        assert!(first.iter().all(Poll::is_ready));
        let mut oversized = pin!(reserve(500));
        assert!(poll(&mut oversized).is_pending());
        drop(first);
        let alone = poll(&mut oversized);
        assert!(alone.is_ready());
        assert!(poll(reserve(1)).is_pending());
    }
}
