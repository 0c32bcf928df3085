//! The schedule of an open loop: requests are due at a constant rate, regardless of earlier
//! replies. Latency counts from the due time, so a server's stall counts for every request that it
//! delays.

use load_test::clock::NS_PER_S;

/// The due times of requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    started_ns: u64,
    checks: u64,
    checks_per_s: u64,
    sent: u64,
}

impl Pace {
    /// Starts a schedule at `started_ns`, with `checks` checks per request.
    pub(super) fn new(started_ns: u64, checks: u64, checks_per_s: u64) -> Self {
        Self { started_ns, checks, checks_per_s: checks_per_s.max(1), sent: 0 }
    }

    /// When the next request is due.
    pub(super) fn next_ns(&self) -> u64 {
        let checks = u128::from(self.sent) * u128::from(self.checks);
        let after_ns = checks * u128::from(NS_PER_S) / u128::from(self.checks_per_s);
        self.started_ns.saturating_add(u64::try_from(after_ns).unwrap_or(u64::MAX))
    }

    /// Marks the next request as sent.
    pub(super) fn advance(&mut self) {
        self.sent += 1;
    }

    /// Counts the checks that were due by `now_ns` but not sent.
    pub(super) fn behind(&self, now_ns: u64) -> u64 {
        if self.next_ns() > now_ns {
            return 0;
        }
        let passed = u128::from(now_ns - self.started_ns) * u128::from(self.checks_per_s);
        let due = passed / u128::from(NS_PER_S) / u128::from(self.checks) + 1;
        u64::try_from(due).unwrap_or(u64::MAX).saturating_sub(self.sent) * self.checks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_due_at_a_constant_rate_without_drift() {
        let mut pace = Pace::new(100, 16, 48);
        let due: Vec<u64> = (0..4)
            .map(|_| {
                let at = pace.next_ns();
                pace.advance();
                at - 100
            })
            .collect();
        assert_eq!(due, [0, 333_333_333, 666_666_666, 1_000_000_000]);
    }

    #[test]
    fn counts_overdue_requests_in_checks() {
        let mut pace = Pace::new(0, 2, 20);
        assert_eq!(pace.behind(0), 2);
        pace.advance();
        assert_eq!(pace.behind(99_999_999), 0);
        assert_eq!(pace.behind(100_000_000), 2);
        assert_eq!(pace.behind(1_000_000_000), 20);
    }
}
