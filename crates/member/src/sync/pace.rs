//! An adaptive limit on concurrent dials.
//!
//! Each dial costs both sides a handshake. On overloaded CPUs the handshakes slow each other down
//! until all of them time out and restart. The limit therefore starts at its maximum, falls to a
//! quarter after a timeout, and grows by one after each answered round.

/// The initial and highest limit: one dial per member. A starting node thus connects at once, even
/// if its peers have lowered their own limits.
const MAX: usize = 64;

/// The lowest limit. Both sides of a partition dial, and each answer frees a slot.
const MIN: usize = 2;

#[derive(Debug)]
pub(super) struct DialPace {
    limit: usize,
    /// Dials answered since the limit last changed.
    answered: usize,
    /// When the limit was last lowered.
    lowered_ns: u64,
}

impl Default for DialPace {
    fn default() -> Self {
        Self { limit: MAX, answered: 0, lowered_ns: 0 }
    }
}

impl DialPace {
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Records a dial that reached a node, even if the node refused it.
    pub(super) fn answered(&mut self) {
        self.answered += 1;
        if self.answered >= self.limit {
            self.limit = (self.limit + 1).min(MAX);
            self.answered = 0;
        }
    }

    /// Records a timeout. A dial that began before the last decrease does not lower the limit
    /// again.
    pub(super) fn timed_out(&mut self, begun_ns: u64, now_ns: u64) {
        if begun_ns >= self.lowered_ns {
            self.limit = (self.limit / 4).max(MIN);
            self.answered = 0;
            self.lowered_ns = now_ns;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    #[test]
    fn concurrent_timeouts_quarter_the_limit_once() {
        let mut pace = DialPace::default();
        for expected in [MAX / 4, MAX / 16, MIN, MIN] {
            let begun_ns = pace.lowered_ns;
            (0..MAX).for_each(|_| pace.timed_out(begun_ns, begun_ns + S));
            assert_eq!(pace.limit(), expected);
        }
    }

    #[test]
    fn grows_by_one_in_each_round_that_is_answered() {
        let mut pace = DialPace { limit: MIN, ..DialPace::default() };
        for round in 1..=3 {
            (0..pace.limit()).for_each(|_| pace.answered());
            assert_eq!(pace.limit(), MIN + round);
        }
        (0..MAX * MAX).for_each(|_| pace.answered());
        assert_eq!(pace.limit(), MAX);
    }
}
