//! Answers checks when the node does not.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use limiter::{Limiter, Request};

use crate::answer::{Answer, Silence, Source};
use crate::clock;
use crate::{Error, OnSilence};

/// The number of buckets to sweep after each local decision. It exceeds the one bucket that a
/// decision adds, so that removing idle buckets keeps up.
const SWEEP_BUCKETS: usize = 4;

/// Applies an [`OnSilence`] policy.
#[derive(Debug)]
pub(crate) struct Fallback {
    on_silence: OnSilence,
    /// The `retry_after` of the closed policy. The client's reconnect backoff has ended by then.
    closed_retry_after: Duration,
    answers: AtomicU64,
}

impl Fallback {
    pub(crate) fn new(on_silence: OnSilence, closed_retry_after: Duration) -> Self {
        Self { on_silence, closed_retry_after, answers: AtomicU64::new(0) }
    }

    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    pub(crate) fn is_unset(&self) -> bool {
        matches!(self.on_silence, OnSilence::Unset)
    }

    /// Answers like the closed policy.
    pub(crate) fn deny(&self, silence: Silence) -> Answer {
        self.answers.fetch_add(1, Ordering::Relaxed);
        Answer::without_limit(silence, false, Some(self.closed_retry_after))
    }

    /// Answers a request that the caller has validated.
    pub(crate) fn answer(&self, request: &Request<'_>, silence: Silence) -> Result<Answer, Error> {
        let answer = match &self.on_silence {
            OnSilence::Unset | OnSilence::Open => {
                Answer::without_limit(silence, true, Some(Duration::ZERO))
            }
            OnSilence::Closed => return Ok(self.deny(silence)),
            OnSilence::Local(limiter) => decide(limiter, request, silence)?,
        };
        self.answers.fetch_add(1, Ordering::Relaxed);
        Ok(answer)
    }
}

fn decide(limiter: &Limiter, request: &Request<'_>, silence: Silence) -> Result<Answer, Error> {
    let now_ns = clock::now_ns();
    let decision = limiter.decide(now_ns, request)?;
    limiter.sweep(now_ns, SWEEP_BUCKETS);
    Ok(Answer::from_decision(Source::Fallback(silence), &decision, clock::wall()))
}
