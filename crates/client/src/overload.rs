//! Leads a frame to an answer, so that no flood leaves it to the policy.
//! `docs/connect/clients.md` has the rule. This module does no I/O and reads no clock.

use std::time::Duration;

use limiter::{Op, Request};
use wire::forwarded::{MiddlewareRequest, Mode};

use crate::Silence;
use crate::liveness::{NodeLiveness, PROBE_TIMEOUT, ProbeSeries, is_longer};
use crate::packing::{CallContent, FrameOutcome, PackedRequests};

/// What a frame adds to the default time-out. With the probes, a frozen node costs about a second.
const PATIENCE: Duration = Duration::from_millis(400);
const STRICT_PATIENCE: Duration = Duration::from_secs(1);
/// With fewer calls in progress, no flood can be the reason for a missing answer.
pub(crate) const LOADED_CALLS_MIN: usize = 16;
/// How often a call looks at the result of the probes.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// The settings of a client that the rule depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallTerms {
    pub(crate) timeout: Duration,
    pub(crate) is_timeout_fixed: bool,
    pub(crate) is_list: bool,
    /// Whether neither a fixed time-out nor a slow node leaves a reserve to the policy. It may then
    /// be repeated.
    pub(crate) is_strict: bool,
}

/// One frame's way to an answer.
#[derive(Debug)]
pub(crate) struct FrameCall<'a> {
    content: CallContent<'a>,
    terms: CallTerms,
    is_guarded: bool,
    is_loaded: bool,
    /// What replaces checks that a node may have spent.
    peeks: Option<Peeks<'a>>,
    /// Why earlier attempts have no answer.
    cause: Option<Silence>,
    is_last_overloaded: bool,
    attempts_left: u32,
    /// After a silence, the signs of life until then.
    awaits_sign_after: Option<u64>,
    /// When the current attempt began, if a slow answer to it is no sign of life.
    patient_since_ns: Option<u64>,
    has_probed: bool,
}

#[derive(Debug)]
enum Peeks<'a> {
    Checks(Vec<Request<'a>>),
    Forward(Box<MiddlewareRequest<'a>>),
}

/// What a call does next.
#[derive(Debug)]
pub(crate) enum CallStep {
    /// Sends [`FrameCall::content`] with this time-out.
    Send(Duration),
    /// Runs the series. An async call leaves it to a task, which outlives a cancelled caller.
    Probe(ProbeSeries),
    Pause,
    End(FrameOutcome),
}

impl<'a> FrameCall<'a> {
    /// A call that `has_waited` for its turn behind a silent node is not sent.
    pub(crate) fn new(
        content: CallContent<'a>,
        terms: CallTerms,
        has_waited: bool,
        liveness: &mut NodeLiveness,
    ) -> Self {
        let was_called = std::mem::replace(&mut liveness.was_called, true);
        let mut call = Self {
            content,
            terms,
            is_guarded: terms.is_strict || (was_called && !terms.is_timeout_fixed),
            is_loaded: terms.is_strict,
            peeks: None,
            cause: None,
            is_last_overloaded: false,
            attempts_left: 2,
            awaits_sign_after: None,
            patient_since_ns: None,
            has_probed: false,
        };
        if has_waited && liveness.is_silent {
            call.handle_silence(Silence::NotAsked, liveness);
        }
        call
    }

    pub(crate) fn content(&self) -> CallContent<'_> {
        match &self.peeks {
            None => self.content,
            Some(Peeks::Checks(peeks)) => CallContent::Checks(peeks),
            Some(Peeks::Forward(peek)) => CallContent::Forward(peek),
        }
    }

    /// Notes the number of the client's calls in progress.
    pub(crate) fn handle_load(&mut self, calls: usize) {
        self.is_loaded |= calls >= LOADED_CALLS_MIN;
    }

    pub(crate) fn poll(&mut self, liveness: &mut NodeLiveness, now_ns: u64) -> CallStep {
        // Under a flood, every call may wait for its turn, and none is sent. The outage must still end.
        if self.cause == Some(Silence::NotAsked)
            && liveness.is_outage()
            && liveness.handle_frame(now_ns, false)
            && let Some(series) = liveness.poll_probes(now_ns)
        {
            return CallStep::Probe(series);
        }
        if let Some(cause) = self.cause {
            let may_be_alive = self.is_guarded && !liveness.is_outage();
            if may_be_alive && self.awaits_sign_after == Some(liveness.signs()) {
                return liveness.poll_probes(now_ns).map_or(CallStep::Pause, CallStep::Probe);
            }
            // A peek could deny a check for its own spending, which only a flood justifies.
            let may_repeat =
                self.attempts_left > 0 && (self.is_loaded || !cause.may_have_been_spent());
            if !may_be_alive || !may_repeat {
                let is_short = self.is_last_overloaded || liveness.is_overloaded;
                if may_be_alive && (self.is_loaded || (is_short && !cause.may_have_been_spent())) {
                    return CallStep::End(FrameOutcome::Overloaded(cause));
                }
                liveness.is_silent = true;
                return CallStep::End(FrameOutcome::Silent(cause));
            }
        }
        // In a list, the usual time-out is what causes fail-over.
        let may_wait = self.is_guarded && (!self.terms.is_list || self.cause.is_some());
        let is_patient = may_wait && !self.terms.is_timeout_fixed && !liveness.is_outage();
        if !self.has_probed
            && liveness.handle_frame(now_ns, is_patient)
            && let Some(series) = liveness.poll_probes(now_ns)
        {
            self.has_probed = true;
            return CallStep::Probe(series);
        }
        self.patient_since_ns = (is_patient && !self.terms.is_strict).then_some(now_ns);
        let patience = if self.terms.is_strict { STRICT_PATIENCE } else { PATIENCE };
        CallStep::Send(self.terms.timeout + if is_patient { patience } else { Duration::ZERO })
    }

    /// Records how an attempt has ended. Returns whether that is the result of the frame.
    pub(crate) fn handle_outcome(
        &mut self,
        (packed, outcome): &(PackedRequests, FrameOutcome),
        liveness: &mut NodeLiveness,
        now_ns: u64,
    ) -> bool {
        if !packed.has_checks() || matches!(outcome, FrameOutcome::Failed(_)) {
            return true;
        }
        if let Some(silence) = outcome.silence() {
            self.handle_silence(silence, liveness);
            return false;
        }
        if !self.patient_since_ns.is_some_and(|it| is_longer(it, now_ns, PROBE_TIMEOUT)) {
            liveness.handle_sign_of_life();
        }
        true
    }

    fn handle_silence(&mut self, silence: Silence, liveness: &mut NodeLiveness) {
        self.cause = self.cause.filter(|it| it.may_have_been_spent()).or(Some(silence));
        self.attempts_left -= 1;
        if !self.is_guarded {
            return;
        }
        self.awaits_sign_after = Some(liveness.signs());
        self.is_last_overloaded = silence == Silence::Overloaded;
        if self.is_last_overloaded {
            liveness.handle_overload();
        }
        if silence.may_have_been_spent() && !self.terms.is_strict {
            self.peeks = to_peeks(self.content);
            if self.peeks.is_none() {
                self.attempts_left = 0;
            }
        }
    }
}

/// Returns `None` unless `content` has only checks and peeks.
fn to_peeks(content: CallContent<'_>) -> Option<Peeks<'_>> {
    match content {
        CallContent::Checks(requests) => {
            let is_decision = |it: &Request<'_>| matches!(it.op, Op::Check | Op::Peek);
            let to_peek = |it| is_decision(it).then(|| it.clone().with_op(Op::Peek));
            requests.iter().map(to_peek).collect::<Option<_>>().map(Peeks::Checks)
        }
        CallContent::Forward(request) if request.mode == Mode::Check => {
            let peek = MiddlewareRequest { mode: Mode::Peek, ..request.clone() };
            Some(Peeks::Forward(Box::new(peek)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A flood kept the queue full, so no call was sent, and the outage never ended.
    #[test]
    fn calls_that_are_not_sent_start_a_probe_in_an_outage() {
        let mut liveness = NodeLiveness::default();
        let series = liveness.poll_probes(0).unwrap();
        liveness.handle_probe(&series, 0, 0, &FrameOutcome::Silent(Silence::Starting));
        liveness.is_silent = true;
        let terms = CallTerms {
            timeout: PROBE_TIMEOUT,
            is_timeout_fixed: false,
            is_list: false,
            is_strict: false,
        };
        let starts_probe = |_: &u32| {
            let mut call = FrameCall::new(CallContent::Checks(&[]), terms, true, &mut liveness);
            matches!(call.poll(&mut liveness, 1_000_000_000), CallStep::Probe(_))
        };
        assert_eq!((0..40).filter(starts_probe).count(), 1);
    }
}
