//! Tells an outage from an overloaded client, as `docs/connect/clients.md` describes. This module
//! does no I/O and reads no clock.

use std::io;
use std::time::Duration;

use crate::packing::FrameOutcome;
use crate::{Error, Silence, clock};

/// The time-out of a probe, and the least time between two. A slower answer is no sign of life.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(50);
const PROBES_MAX: u32 = 16;
/// A probe that took longer to find no node has waited for a connection or for a test.
const REFUSAL_TIME_MAX: Duration = Duration::from_millis(12);
/// A probe that has not ended by then was cancelled.
const PROBE_NS_MAX: u64 = 1_000_000_000;

/// It counts unanswered probes instead of time, so that a stalled process does not blame the node.
#[derive(Debug, Default)]
pub(crate) struct NodeLiveness {
    signs: u64,
    failed_probes: u32,
    probe_at_ns: u64,
    /// When the first patient frame since the last sign of life was sent.
    asked_at_ns: Option<u64>,
    /// Whether the policy has answered since the last sign of life.
    pub(crate) is_silent: bool,
    pub(crate) was_called: bool,
}

impl NodeLiveness {
    /// Returns a number that grows with each sign of life.
    pub(crate) fn signs(&self) -> u64 {
        self.signs
    }

    pub(crate) fn is_outage(&self) -> bool {
        self.failed_probes >= PROBES_MAX
    }

    pub(crate) fn handle_sign_of_life(&mut self) {
        self.signs += 1;
        self.failed_probes = 0;
        self.asked_at_ns = None;
        self.is_silent = false;
    }

    /// Returns whether probes must find out if the node is slow, or this process.
    pub(crate) fn handle_patient_frame(&mut self, now_ns: u64) -> bool {
        is_longer(*self.asked_at_ns.get_or_insert(now_ns), now_ns, PROBE_TIMEOUT)
    }

    /// Returns whether the caller must send the next probe.
    pub(crate) fn poll_probe(&mut self, now_ns: u64) -> bool {
        let is_due = now_ns >= self.probe_at_ns;
        if is_due {
            self.probe_at_ns = now_ns + PROBE_NS_MAX;
        }
        is_due
    }

    pub(crate) fn handle_probe(&mut self, sent_at_ns: u64, now_ns: u64, outcome: &FrameOutcome) {
        self.probe_at_ns = sent_at_ns + clock::to_ns(PROBE_TIMEOUT);
        let is_refused = match (outcome, outcome.silence()) {
            (FrameOutcome::Failed(error), _) => *error != Error::Busy,
            (_, None | Some(Silence::Overloaded)) => return self.handle_sign_of_life(),
            (_, Some(Silence::TimedOut | Silence::Unreachable(io::ErrorKind::WouldBlock))) => false,
            (_, Some(Silence::Unreachable(_))) => !is_longer(sent_at_ns, now_ns, REFUSAL_TIME_MAX),
            (_, Some(_)) => true,
        };
        self.failed_probes = if is_refused { PROBES_MAX } else { self.failed_probes + 1 };
    }
}

pub(crate) fn is_longer(start_ns: u64, end_ns: u64, bound: Duration) -> bool {
    end_ns.saturating_sub(start_ns) > clock::to_ns(bound)
}
