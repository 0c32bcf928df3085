//! The pacer for a thread without a runtime.

use std::time::Duration;

use limiter::{Rate, Request};

use super::queue::{PacerArrival, PacerStep, TurnQueue};
use super::{AcquireError, DENIED_MAX, DenialBudget, PacerError, check_rate, interpret};
use crate::{blocking, clock};

/// Grants evenly spaced turns to one thread. For concurrent callers, use the async
/// [`Pacer`](crate::Pacer).
#[derive(Debug)]
pub struct Pacer {
    queue: TurnQueue,
    limit: Option<BlockingPacerLimit>,
    /// The creation time, on a clock that includes suspension.
    created_ns: u64,
    denied_max: Duration,
}

#[derive(Debug)]
struct BlockingPacerLimit {
    client: blocking::Client,
    endpoint: Box<[u8]>,
    key: Box<[u8]>,
}

impl Pacer {
    /// Creates a local pacer that grants turns at `rate`, the first one at once.
    ///
    /// # Errors
    /// Fails if the rate's count or period is 0.
    pub fn new(rate: Rate) -> Result<Self, PacerError> {
        check_rate(rate)?;
        Ok(Self::build(TurnQueue::local(rate, 1), None))
    }

    /// Creates a pacer that shares the limit matching `endpoint` and `key` with other processes. It
    /// uses the rate `alone` while no node answers. See
    /// [`Pacer::of_limit`](crate::Pacer::of_limit).
    ///
    /// # Errors
    /// Fails if the rate's count or period is 0, or if the endpoint or key is invalid.
    pub fn of_limit(
        client: blocking::Client,
        endpoint: &[u8],
        key: &[u8],
        alone: Rate,
    ) -> Result<Self, PacerError> {
        check_rate(alone)?;
        Request::check(endpoint, key).validate().map_err(PacerError::Request)?;
        let limit = BlockingPacerLimit { client, endpoint: endpoint.into(), key: key.into() };
        Ok(Self::build(TurnQueue::following_limit(alone, 1), Some(limit)))
    }

    fn build(queue: TurnQueue, limit: Option<BlockingPacerLimit>) -> Self {
        Self { queue, limit, created_ns: clock::now_ns(), denied_max: DENIED_MAX }
    }

    /// Sets how long a call waits out denials. It fails if the next wait would end more than
    /// `denied_max` after its start. The default is [`DENIED_MAX`].
    #[must_use]
    pub fn with_denied_max(mut self, denied_max: Duration) -> Self {
        self.denied_max = denied_max;
        self
    }

    /// Blocks the thread until its turn.
    ///
    /// # Errors
    /// Only a pacer of a limit fails, with [`AcquireError::Denied`] or [`AcquireError::Client`]. No
    /// turn was used.
    pub fn acquire(&mut self) -> Result<(), AcquireError> {
        let arrived_ns = self.now_ns();
        let arrival = self.queue.enter(arrived_ns).expect("the only caller finds the queue empty");
        if arrival == PacerArrival::Turn {
            return Ok(());
        }
        let turn = self.wait(arrived_ns.saturating_add(clock::to_ns(self.denied_max)));
        self.queue.leave();
        turn
    }

    fn wait(&mut self, deadline_ns: u64) -> Result<(), AcquireError> {
        self.queue.begin(self.now_ns());
        let mut attempt = 0;
        loop {
            let now_ns = self.now_ns();
            match self.queue.step(now_ns) {
                PacerStep::Turn => return Ok(()),
                PacerStep::Wait { until_ns } => clock::sleep(until_ns.saturating_sub(now_ns)),
                PacerStep::Check => {
                    self.check(deadline_ns, attempt)?;
                    attempt += 1;
                }
            }
        }
    }

    fn check(&mut self, deadline_ns: u64, attempt: u32) -> Result<(), AcquireError> {
        let sent_ns = self.now_ns();
        let BlockingPacerLimit { client, endpoint, key } =
            self.limit.as_mut().expect("only a pacer of a limit sends checks");
        let answer = client.check(&Request::check(endpoint, key)).map_err(AcquireError::Client)?;
        let now_ns = clock::now_ns().saturating_sub(self.created_ns);
        // The only caller sent this check itself, so the answer has not aged.
        let left_ns = deadline_ns.saturating_sub(now_ns);
        let budget = DenialBudget { attempt, left_ns, age_ns: 0 };
        let reply = interpret(answer, client.retry(), budget)?;
        self.queue.handle_answer(sent_ns, now_ns, reply);
        Ok(())
    }

    fn now_ns(&self) -> u64 {
        clock::now_ns().saturating_sub(self.created_ns)
    }
}
