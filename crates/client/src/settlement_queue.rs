//! The async client's queue of settlements that no caller waits for: those of dropped guards, and
//! the releases of reservations that were granted too late.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use limiter::ReservationId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::reservation::OwnedSettlement;

/// The maximum number of queued settlements. It covers a gateway that cancels thousands of calls at
/// once. A further settlement is dropped and counted, and its reservation expires.
const QUEUED_MAX: usize = 8_192;
/// The settlements that are sent at once. They leave most frames in flight to the callers, and fit
/// in the default buffer of a UDP socket.
const IN_FLIGHT_MAX: usize = 64;

type QueuedSettlement = (ReservationId, OwnedSettlement);

/// The client's end of the queue. Dropping it closes the queue.
#[derive(Debug)]
pub(crate) struct SettlementQueue {
    /// Only keeps the queue open.
    _sender: mpsc::Sender<QueuedSettlement>,
    handle: QueueHandle,
}

impl SettlementQueue {
    pub(crate) fn new() -> (Self, QueueWorker) {
        let (sender, queue) = mpsc::channel(QUEUED_MAX);
        let lost = Arc::<AtomicU64>::default();
        let handle = QueueHandle { sender: sender.downgrade(), lost: Arc::clone(&lost) };
        (Self { _sender: sender, handle }, QueueWorker { queue, lost })
    }

    pub(crate) fn handle(&self) -> &QueueHandle {
        &self.handle
    }
}

/// Adds to the queue without keeping it open, so that the worker's own links can hold one.
#[derive(Clone, Debug)]
pub(crate) struct QueueHandle {
    sender: mpsc::WeakSender<QueuedSettlement>,
    lost: Arc<AtomicU64>,
}

impl QueueHandle {
    /// Queues a settlement. It never blocks and needs no runtime.
    pub(crate) fn push(&self, id: ReservationId, settlement: OwnedSettlement) {
        if self.sender.upgrade().is_none_or(|sender| sender.try_send((id, settlement)).is_err()) {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of settlements that were dropped or had no outcome.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

/// The sending end of the queue.
#[derive(Debug)]
pub(crate) struct QueueWorker {
    queue: mpsc::Receiver<QueuedSettlement>,
    lost: Arc<AtomicU64>,
}

impl QueueWorker {
    /// Passes each settlement to `send`, which returns whether it had an outcome. Ends when the
    /// queue is closed and empty. After the close, the first failure ends it too, so that a silent
    /// node cannot delay a shutdown for long.
    pub(crate) async fn run<F>(mut self, send: impl Fn(ReservationId, OwnedSettlement) -> F)
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let mut sending = JoinSet::new();
        loop {
            tokio::select! {
                Some((id, settlement)) = self.queue.recv(), if sending.len() < IN_FLIGHT_MAX => {
                    sending.spawn(send(id, settlement));
                }
                Some(has_outcome) = sending.join_next() => {
                    if !matches!(has_outcome, Ok(true)) {
                        self.lost.fetch_add(1, Ordering::Relaxed);
                        if self.queue.is_closed() {
                            break;
                        }
                    }
                }
                else => break,
            }
        }
        sending.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock;

    fn push(handle: &QueueHandle, count: usize) {
        for _ in 0..count {
            handle.push(ReservationId::from_bytes([1; 16]), OwnedSettlement::Release);
        }
    }

    /// Runs the worker of a full and closed queue, where each settlement takes a second. Returns
    /// the seconds until it ended, and the number of lost settlements.
    async fn drain(has_outcome: bool) -> (u64, u64) {
        let (settlement_queue, worker) = SettlementQueue::new();
        let handle = settlement_queue.handle().clone();
        push(&handle, QUEUED_MAX);
        drop(settlement_queue);
        let started = clock::timer_now();
        let send = |_, _| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            has_outcome
        };
        worker.run(send).await;
        ((clock::timer_now() - started).as_secs(), handle.lost())
    }

    #[test]
    fn a_full_or_closed_queue_drops_and_counts() {
        let (settlement_queue, _worker) = SettlementQueue::new();
        let handle = settlement_queue.handle().clone();
        push(&handle, QUEUED_MAX + 2);
        assert_eq!(handle.lost(), 2);
        drop(settlement_queue);
        push(&handle, 1);
        assert_eq!(handle.lost(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_queue_is_sent_a_bounded_number_at_a_time() {
        assert_eq!(drain(true).await, ((QUEUED_MAX / IN_FLIGHT_MAX) as u64, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_queue_is_given_up_at_the_first_failure() {
        assert_eq!(drain(false).await, (1, 1));
    }
}
