//! Tells an outage from an overloaded client, as `docs/connect/middleware.md` describes. This module
//! does no I/O and reads no clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock;

pub(crate) const PROBE_ROUND: Duration = Duration::from_millis(50);
/// Together they outlast the longest default backoff.
const ROUNDS_MAX: u32 = 20;
/// The node may have returned while the client was idle, so the last two rounds are repeated.
const ROUNDS_KEPT: u32 = ROUNDS_MAX - 2;
const IDLE_NS: u64 = 1_000_000_000;
const RESERVE_PATIENCE: Duration = Duration::from_secs(1);

/// It counts rounds instead of time, so that a stalled process does not blame the node.
#[derive(Debug, Default)]
pub(crate) struct NodeLiveness {
    answers: AtomicU64,
    rounds: Mutex<ProbeRounds>,
}

/// The rounds that have begun since the answers reached `mark`.
#[derive(Debug, Default)]
struct ProbeRounds {
    mark: u64,
    count: u32,
    ends_at_ns: u64,
    silence_at_ns: u64,
}

/// What a call does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LivenessStep {
    Alive,
    Down,
    Probe,
    Pause(Duration),
}

impl NodeLiveness {
    /// Returns what a reserve adds to the default time-out.
    pub(crate) fn patience(&self) -> Duration {
        let rounds = self.rounds.lock();
        let is_down = rounds.count >= ROUNDS_KEPT && rounds.mark == self.answers();
        if is_down { Duration::ZERO } else { RESERVE_PATIENCE }
    }

    pub(crate) fn handle_answer(&self) {
        self.answers.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the mark for [`Self::poll`].
    pub(crate) fn handle_silence(&self, now_ns: u64) -> u64 {
        let mut rounds = self.rounds.lock();
        let mark = self.answers();
        if rounds.mark != mark {
            (rounds.mark, rounds.count) = (mark, 0);
        } else if now_ns.saturating_sub(rounds.silence_at_ns) > IDLE_NS {
            rounds.count = rounds.count.min(ROUNDS_KEPT);
        }
        rounds.silence_at_ns = now_ns;
        mark
    }

    /// One of the waiting calls sends the probe of each round.
    pub(crate) fn poll(&self, mark: u64, now_ns: u64) -> LivenessStep {
        let mut rounds = self.rounds.lock();
        if self.answers() != mark {
            return LivenessStep::Alive;
        }
        if rounds.count <= ROUNDS_MAX {
            if now_ns < rounds.ends_at_ns {
                return LivenessStep::Pause(Duration::from_nanos(rounds.ends_at_ns - now_ns));
            }
            rounds.ends_at_ns = now_ns + clock::to_ns(PROBE_ROUND);
            rounds.count += 1;
        }
        if rounds.count > ROUNDS_MAX { LivenessStep::Down } else { LivenessStep::Probe }
    }

    fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_confirmed_after_idleness_and_ends_with_an_answer() {
        let liveness = NodeLiveness::default();
        let probes = |now_ns: u64| {
            let mark = liveness.handle_silence(now_ns);
            let poll = |round| liveness.poll(mark, now_ns + round * clock::to_ns(PROBE_ROUND));
            (0..99_u64).map(poll).take_while(|it| *it == LivenessStep::Probe).count()
        };
        assert_eq!([0, IDLE_NS, 9 * IDLE_NS].map(probes), [20, 0, 2]);
        assert_eq!(liveness.patience(), Duration::ZERO);
        liveness.handle_answer();
        assert_eq!(liveness.poll(0, 10 * IDLE_NS), LivenessStep::Alive);
        assert_eq!((liveness.patience(), probes(10 * IDLE_NS)), (RESERVE_PATIENCE, 20));
    }
}
