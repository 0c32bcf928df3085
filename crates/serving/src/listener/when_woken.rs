//! Keeps a connection from polling its timers and its shutdown signal for each request.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Polls a future only after that future has asked for it.
///
/// `select!` polls all of its branches whenever one of them wakes the task. A timer then registers
/// its waker again, and the shutdown signal takes a lock that other connections share. This wrapper
/// reads a flag instead. It allocates, so it suits only a future that outlives many requests.
#[derive(Debug)]
pub(super) struct WhenWoken<F> {
    future: Pin<Box<F>>,
    /// The waker that `future` got when it was last polled.
    waker: Option<Arc<FlaggedWaker>>,
}

impl<F> WhenWoken<F> {
    pub(super) fn new(future: F) -> Self {
        Self { future: Box::pin(future), waker: None }
    }
}

impl<F: Future> Future for WhenWoken<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if let Some(waker) = &self.waker
            && !waker.is_woken.load(Ordering::Acquire)
            && waker.task.will_wake(cx.waker())
        {
            return Poll::Pending;
        }
        let waker = FlaggedWaker { is_woken: AtomicBool::new(false), task: cx.waker().clone() };
        let waker = Waker::from(Arc::clone(self.waker.insert(Arc::new(waker))));
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

#[derive(Debug)]
struct FlaggedWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for FlaggedWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::poll_immediate;
    use tokio::sync::oneshot;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test]
    async fn polls_once_at_first_and_once_for_a_wake() {
        let task = tokio::spawn(async {
            let (sender, mut receiver) = oneshot::channel();
            let mut polls = 0;
            let mut counted = WhenWoken::new(poll_fn(|cx| {
                polls += 1;
                receiver.poll_unpin(cx).map(|_| polls)
            }));
            for _ in 0..5 {
                assert_eq!(poll_immediate(&mut counted).await, None);
                tokio::task::yield_now().await;
            }
            sender.send(()).expect("the receiver waits");
            poll_immediate(counted).await
        });
        assert_eq!(task.await.expect("no panic"), Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn wakes_the_task_that_polled_last() {
        let mut timer = WhenWoken::new(sleep(Duration::from_secs(1)));
        assert_eq!((&mut timer).now_or_never(), None);
        assert!(timeout(Duration::from_secs(2), tokio::spawn(timer)).await.is_ok());
    }
}
