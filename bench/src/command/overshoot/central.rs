//! An exact central limiter, the ideal for any cluster. The analysis replays a finished run through
//! it.

use sim::exact::Exact;

/// The exact limit of one key.
#[derive(Clone, Debug)]
pub(crate) struct CentralLimiter {
    exact: Exact,
    at_ns: u64,
}

impl CentralLimiter {
    /// Wraps `exact`, which must be unused.
    pub(crate) fn new(exact: Exact) -> Self {
        Self { exact, at_ns: 0 }
    }

    /// Returns how many of `units` single requests it admits at `at_ns`. Time never moves
    /// backwards.
    pub(crate) fn admit(&mut self, at_ns: u64, units: u64) -> u64 {
        self.at_ns = self.at_ns.max(at_ns);
        let passed = (0..units).take_while(|_| self.exact.try_spend(self.at_ns, 1)).count();
        passed as u64
    }
}

#[cfg(test)]
mod tests {
    use bench::clock::{NS_PER_MS, NS_PER_S};
    use limiter::Rate;

    use super::*;

    #[test]
    fn passes_the_burst_and_then_the_rate_to_the_nanosecond() {
        let rate = Rate { count: 100, period_ns: NS_PER_S };
        let mut central = CentralLimiter::new(Exact::bucket(5, rate));
        assert_eq!(central.admit(0, 3), 3);
        assert_eq!(central.admit(0, 9), 2);
        assert_eq!(central.admit(10 * NS_PER_MS - 1, 1), 0);
        assert_eq!(central.admit(10 * NS_PER_MS, 2), 1);
        // A clock that goes back gains nothing.
        assert_eq!(central.admit(5 * NS_PER_MS, 1), 0);
        assert_eq!(central.admit(20 * NS_PER_MS, 1), 1);
    }

    #[test]
    fn admits_the_full_count_again_at_a_window_edge() {
        let mut central = CentralLimiter::new(Exact::fixed_window(5, NS_PER_S, NS_PER_S / 2));
        assert_eq!((central.admit(0, 9), central.admit(NS_PER_S / 2 - 1, 9)), (5, 0));
        assert_eq!(central.admit(NS_PER_S / 2, 9), 5);
    }
}
