//! Decides when each sync round begins.
//!
//! A small batch costs a peer little more than its wake-up. Members with light rounds therefore send
//! *in step*, at the same times of the wall clock, and a peer handles many batches in one wake-up.
//! Heavy rounds in step would overflow its socket and delay its checks, so those have a random phase.
//!
//! The wall clock only chooses the phase. Whatever it shows, rounds are at most one interval apart.

use crate::config::MS;

/// A larger cluster forms groups of about this size, which take turns. Behind 63 batches, an
/// acknowledgement could wait until its sender counts as late.
const GROUP_MEMBERS: usize = 16;
/// The deltas that a group may send at one moment. A peer applies them in about a millisecond.
const GROUP_DELTAS: usize = 1_024;
/// A heavy round keeps this many rounds out of step, since a change of phase may cost an extra round.
const APART_ROUNDS: u64 = 50;
/// A reading of the wall clock that moves the phase by no more than this is ignored as jitter.
const JITTER_NS: u64 = MS / 2;

/// A phase is the monotonic time of a round, modulo the interval.
#[derive(Debug)]
pub(super) struct RoundTimer {
    interval_ns: u64,
    members: usize,
    next_ns: u64,
    own_phase_ns: u64,
    /// The phase of the first group, once the wall clock is known.
    common_phase_ns: Option<u64>,
    apart_until_ns: u64,
}

impl RoundTimer {
    pub(super) fn new(interval_ns: u64, seed: u64, now_ns: u64) -> Self {
        let interval_ns = interval_ns.max(1);
        let next_ns = now_ns.saturating_add(rng::Rng::new(seed).below(interval_ns));
        let own_phase_ns = next_ns % interval_ns;
        Self {
            interval_ns,
            members: 1,
            next_ns,
            own_phase_ns,
            common_phase_ns: None,
            apart_until_ns: 0,
        }
    }

    pub(super) fn next_ns(&self) -> u64 {
        self.next_ns
    }

    pub(super) fn set_members(&mut self, members: usize) {
        self.members = members.max(1);
    }

    /// Returns the number of deltas that makes a round heavy.
    pub(super) fn heavy_deltas(&self) -> usize {
        GROUP_DELTAS / self.members.min(GROUP_MEMBERS)
    }

    /// Takes the common phase from a reading of the wall clock.
    pub(super) fn set_wall_clock(&mut self, now_ns: u64, unix_ns: u64) {
        // Windows and scheduled jobs tend to begin at multiples of the interval. After a round at
        // that moment, their first usage would wait longest.
        let wait_ns = self.until(unix_ns, self.interval_ns / 2);
        let phase_ns = now_ns.saturating_add(wait_ns) % self.interval_ns;
        let shift_ns = |old_ns| self.until(old_ns, phase_ns).min(self.until(phase_ns, old_ns));
        if self.common_phase_ns.is_none_or(|old_ns| shift_ns(old_ns) > JITTER_NS) {
            self.common_phase_ns = Some(phase_ns);
        }
    }

    pub(super) fn is_in_step(&self, now_ns: u64) -> bool {
        self.common_phase_ns.is_some() && now_ns >= self.apart_until_ns
    }

    /// Moves the next round to this node's own phase, because the current one is heavy. Returns
    /// when the current one may go on.
    pub(super) fn leave_step(&mut self, now_ns: u64) -> u64 {
        let was_in_step = self.is_in_step(now_ns);
        self.apart_until_ns = now_ns.saturating_add(APART_ROUNDS.saturating_mul(self.interval_ns));
        self.next_ns = self.next_ns.min(self.after(now_ns));
        // A flood begins on all members in the same round, so even that one must be spread.
        if was_in_step { now_ns.midpoint(self.next_ns) } else { now_ns }
    }

    /// Returns whether a round is due, and plans the next one. Missed rounds are skipped.
    pub(super) fn take_round(&mut self, now_ns: u64) -> bool {
        let is_due = now_ns >= self.next_ns;
        if is_due {
            self.next_ns = self.after(now_ns);
        }
        is_due
    }

    /// Returns the time of the first round after `now_ns`.
    fn after(&self, now_ns: u64) -> u64 {
        let phase_ns = match self.common_phase_ns {
            Some(phase_ns) if self.is_in_step(now_ns) => phase_ns + self.group_offset_ns(),
            _ => self.own_phase_ns,
        };
        let from_ns = now_ns.saturating_add(1);
        from_ns.saturating_add(self.until(from_ns, phase_ns))
    }

    /// Returns how long this node's group sends after the first. Its random phase chooses the group.
    fn group_offset_ns(&self) -> u64 {
        let turn_ns = self.interval_ns.div_ceil(self.members.div_ceil(GROUP_MEMBERS) as u64);
        self.own_phase_ns / turn_ns * turn_ns
    }

    /// Returns how long a clock that shows `time_ns` takes to reach `phase_ns`.
    fn until(&self, time_ns: u64, phase_ns: u64) -> u64 {
        (phase_ns + self.interval_ns - time_ns % self.interval_ns) % self.interval_ns
    }
}

#[cfg(test)]
mod tests {
    use compact::SortedMap;

    use super::*;
    use crate::config::SECOND;

    const INTERVAL_NS: u64 = 200 * MS;

    /// Returns the times between the rounds of a minute, with a reading of `wall` every second.
    fn gaps(mut wall: impl FnMut(u64) -> u64) -> Vec<u64> {
        let mut timer = RoundTimer::new(INTERVAL_NS, 1, 0);
        let mut gaps = Vec::new();
        for second_ns in (0..60).map(|second| second * SECOND) {
            timer.set_wall_clock(second_ns, wall(second_ns));
            while timer.next_ns() < second_ns + SECOND {
                let now_ns = timer.next_ns();
                assert!(timer.take_round(now_ns));
                gaps.push(timer.next_ns() - now_ns);
            }
        }
        gaps
    }

    #[test]
    fn without_a_wall_clock_rounds_have_a_fixed_interval_and_a_random_phase() {
        let mut timer = RoundTimer::new(INTERVAL_NS, 1, SECOND);
        let first_ns = timer.next_ns();
        assert!((SECOND..SECOND + INTERVAL_NS).contains(&first_ns));
        assert_ne!(first_ns, RoundTimer::new(INTERVAL_NS, 2, SECOND).next_ns());
        assert!(!timer.take_round(first_ns - 1));
        assert!(timer.take_round(first_ns));
        assert!(!timer.take_round(first_ns));
        // Two rounds are missed; the phase stays.
        assert!(timer.take_round(first_ns + 650 * MS));
        assert_eq!(timer.next_ns(), first_ns + 800 * MS);
    }

    #[test]
    fn a_large_cluster_sends_in_groups() {
        for (members, expected_ms) in [(16, &[100][..]), (17, &[0, 100]), (64, &[0, 50, 100, 150])]
        {
            let mut groups = SortedMap::<u64, usize>::new();
            for seed in 0..members as u64 {
                let mut timer = RoundTimer::new(INTERVAL_NS, seed, 0);
                timer.set_members(members);
                timer.set_wall_clock(0, 0);
                assert!(timer.take_round(SECOND));
                *groups.entry(timer.next_ns() % INTERVAL_NS / MS).or_default() += 1;
            }
            assert!(groups.keys().eq(expected_ms), "{groups:?}");
            assert!(groups.values().all(|size| *size < 2 * GROUP_MEMBERS), "{groups:?}");
        }
    }

    #[test]
    fn jitter_in_the_readings_moves_no_round() {
        let mut rng = rng::Rng::new(1);
        // With the second offset, the phase wraps around.
        for offset_ns in [0, INTERVAL_NS / 2 - JITTER_NS / 2] {
            let gaps = gaps(|now_ns| now_ns + offset_ns + rng.below(JITTER_NS));
            assert!(gaps[1..].iter().all(|gap_ns| *gap_ns == INTERVAL_NS), "{gaps:?}");
        }
    }

    #[test]
    fn a_broken_wall_clock_delays_no_round_and_adds_at_most_one_per_reading() {
        let mut rng = rng::Rng::new(1);
        let jumping = gaps(|_| rng.next_u64());
        let (stopped, backwards) = (gaps(|_| 0), gaps(|now_ns| u64::MAX - now_ns / 7));
        let (slow, fast) = (gaps(|now_ns| now_ns / 100 * 99), gaps(|now_ns| now_ns / 99 * 100));
        for gaps in [jumping, stopped, backwards, slow, fast] {
            assert!(gaps.iter().all(|gap_ns| *gap_ns <= INTERVAL_NS), "{gaps:?}");
            assert!((300..=361).contains(&gaps.len()), "{}", gaps.len());
        }
    }
}
