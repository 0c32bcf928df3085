//! Tells an outage from an overloaded client, as `docs/connect/clients.md` describes. This module
//! does no I/O and reads no clock.

use std::io;
use std::time::Duration;

use crate::packing::FrameOutcome;
use crate::{Error, Silence, clock};

/// The time-out of a probe, and the least time between two. A slower answer is no sign of life.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(50);
/// A loaded process can be later than [`PROBE_TIMEOUT`] itself, and would then never end an outage.
const LOADED_PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
const PROBES_MAX: u32 = 16;
/// A probe that took longer to find no node has waited for a connection or for a test.
const REFUSAL_TIME_MAX: Duration = Duration::from_millis(12);
/// A series whose probe has not ended by then has lost its runtime. It outlasts the wait for a round.
const PROBE_NS_MAX: u64 = 2_000_000_000;
/// In an outage, a probe needs this many calls and this long since the last one. Few blocking calls
/// then wait for a probe, and a dead node gets few connections.
const OUTAGE_CALLS_PER_PROBE: u32 = 16;
const OUTAGE_PROBE_GAP_NS: u64 = 500_000_000;

/// It counts unanswered probes instead of time, so that a stalled process does not blame the node.
#[derive(Debug, Default)]
pub(crate) struct NodeLiveness {
    signs: u64,
    failed_probes: u32,
    probe_at_ns: u64,
    calls_since_probe: u32,
    /// When the first patient frame since the last sign of life was sent.
    asked_at_ns: Option<u64>,
    /// Whether the policy has answered since the last sign of life.
    pub(crate) is_silent: bool,
    /// Whether the last sign of life was [`Silence::Overloaded`].
    pub(crate) is_overloaded: bool,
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

    pub(crate) fn probe_timeout(&self, is_loaded: bool) -> Duration {
        if is_loaded && self.is_outage() { LOADED_PROBE_TIMEOUT } else { PROBE_TIMEOUT }
    }

    pub(crate) fn handle_sign_of_life(&mut self) {
        self.signs += 1;
        self.failed_probes = 0;
        self.asked_at_ns = None;
        self.is_silent = false;
        self.is_overloaded = false;
    }

    pub(crate) fn handle_overload(&mut self) {
        self.handle_sign_of_life();
        self.is_overloaded = true;
    }

    /// Notes a frame. Returns whether it calls for probes, which find out if
    /// the node is slow or this process, or if a distant node is back.
    pub(crate) fn handle_frame(&mut self, now_ns: u64, is_patient: bool) -> bool {
        if self.is_outage() {
            self.calls_since_probe = self.calls_since_probe.saturating_add(1);
            return self.calls_since_probe >= OUTAGE_CALLS_PER_PROBE;
        }
        is_patient && is_longer(*self.asked_at_ns.get_or_insert(now_ns), now_ns, PROBE_TIMEOUT)
    }

    /// Returns a series of probes for the caller to run, unless one is running or has just ended.
    pub(crate) fn poll_probes(&mut self, now_ns: u64) -> Option<ProbeSeries> {
        let gap_ns = if self.is_outage() { OUTAGE_PROBE_GAP_NS } else { 0 };
        (now_ns >= self.probe_at_ns + gap_ns).then(|| {
            self.probe_at_ns = now_ns + PROBE_NS_MAX;
            self.calls_since_probe = 0;
            ProbeSeries { signs: self.signs }
        })
    }

    /// Returns the pause before the next probe of `series`, or `None` at its end.
    pub(crate) fn handle_probe(
        &mut self,
        series: &ProbeSeries,
        sent_at_ns: u64,
        now_ns: u64,
        outcome: &FrameOutcome,
    ) -> Option<Duration> {
        let is_late = is_longer(sent_at_ns, now_ns, REFUSAL_TIME_MAX);
        match (outcome, outcome.silence()) {
            (FrameOutcome::Failed(Error::Busy), _) => self.handle_missed_probe(),
            (FrameOutcome::Failed(_), _) => self.failed_probes = PROBES_MAX,
            (_, None) => self.handle_sign_of_life(),
            (_, Some(Silence::Overloaded)) => self.handle_overload(),
            (_, Some(Silence::TimedOut | Silence::Unreachable(io::ErrorKind::WouldBlock))) => {
                self.handle_missed_probe();
            }
            (_, Some(Silence::Unreachable(_))) if is_late => self.handle_missed_probe(),
            (_, Some(_)) => self.failed_probes = PROBES_MAX,
        }
        let next_ns = sent_at_ns + clock::to_ns(PROBE_TIMEOUT);
        let goes_on = self.signs == series.signs && !self.is_outage();
        self.probe_at_ns = if goes_on { now_ns + PROBE_NS_MAX } else { next_ns };
        goes_on.then(|| Duration::from_nanos(next_ns.saturating_sub(now_ns)))
    }

    fn handle_missed_probe(&mut self) {
        self.failed_probes = self.failed_probes.saturating_add(1);
    }
}

/// The right to send probes until a sign of life or an outage.
#[derive(Debug)]
pub(crate) struct ProbeSeries {
    signs: u64,
}

pub(crate) fn is_longer(start_ns: u64, end_ns: u64, bound: Duration) -> bool {
    end_ns.saturating_sub(start_ns) > clock::to_ns(bound)
}
