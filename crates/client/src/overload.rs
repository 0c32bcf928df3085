//! Leads a frame to an answer, so that only an outage leaves it to the policy.
//! `docs/connect/clients.md` has the rule. This module does no I/O and reads no clock.

use std::time::Duration;

use limiter::{Op, Request};

use crate::Silence;
use crate::liveness::{NodeLiveness, PROBE_TIMEOUT, is_longer};
use crate::packing::{CallContent, FrameOutcome, PackedRequests};

/// What a frame adds to the default time-out. With the probes, a frozen node costs about a second.
const PATIENCE: Duration = Duration::from_millis(400);
const STRICT_PATIENCE: Duration = Duration::from_secs(1);
/// How often a call looks at the result of another call's probe.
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
    /// What replaces checks that a node may have spent.
    peeks: Option<Vec<Request<'a>>>,
    /// Why earlier attempts have no answer.
    cause: Option<Silence>,
    attempts_left: u32,
    /// After a silence, the signs of life until then.
    awaits_sign_after: Option<u64>,
    /// When the current attempt began, if a slow answer to it is no sign of life.
    patient_since_ns: Option<u64>,
    has_probed: bool,
}

/// What a call does next.
#[derive(Debug)]
pub(crate) enum CallStep {
    /// Sends [`FrameCall::content`] with this time-out.
    Send(Duration),
    Probe,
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
            peeks: None,
            cause: None,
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
        self.peeks.as_deref().map_or(self.content, CallContent::Checks)
    }

    pub(crate) fn poll(&mut self, liveness: &mut NodeLiveness, now_ns: u64) -> CallStep {
        if let Some(cause) = self.cause {
            if !self.is_guarded || liveness.is_outage() {
                liveness.is_silent = true;
                return CallStep::End(FrameOutcome::Silent(cause));
            }
            if self.awaits_sign_after == Some(liveness.signs()) {
                return if liveness.poll_probe(now_ns) { CallStep::Probe } else { CallStep::Pause };
            }
            if self.attempts_left == 0 {
                return CallStep::End(FrameOutcome::Overloaded(cause));
            }
        }
        // In a list, the usual time-out is what causes fail-over.
        let may_wait = self.is_guarded && (!self.terms.is_list || self.cause.is_some());
        let is_patient = may_wait && !self.terms.is_timeout_fixed && !liveness.is_outage();
        let is_in_doubt = is_patient && liveness.handle_patient_frame(now_ns);
        if is_in_doubt && !self.has_probed && liveness.poll_probe(now_ns) {
            self.has_probed = true;
            return CallStep::Probe;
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
        if silence == Silence::Overloaded {
            liveness.handle_sign_of_life();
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
fn to_peeks(content: CallContent<'_>) -> Option<Vec<Request<'_>>> {
    let CallContent::Checks(requests) = content else { return None };
    let is_decision = |it: &Request<'_>| matches!(it.op, Op::Check | Op::Peek);
    requests.iter().map(|it| is_decision(it).then(|| it.clone().with_op(Op::Peek))).collect()
}
