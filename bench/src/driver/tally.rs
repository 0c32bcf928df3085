//! A driver's results: counts of checks by outcome, and latency histograms.

use hdrhistogram::Histogram;

/// A histogram clamps longer times to this. A minute exceeds every timeout of the bench.
const LONGEST_NS: u64 = 60_000_000_000;
/// Significant digits of a histogram.
const DIGITS: u8 = 3;

/// A histogram of nanoseconds with [`DIGITS`] significant digits.
#[derive(Clone, Debug)]
pub(crate) struct TimeHistogram(Histogram<u64>);

impl TimeHistogram {
    /// Creates an empty histogram.
    pub(crate) fn new() -> Self {
        let histogram = Histogram::new_with_bounds(1, LONGEST_NS, DIGITS);
        Self(histogram.expect("the constant bounds are valid"))
    }

    /// Adds a time.
    pub(crate) fn record(&mut self, ns: u64) {
        self.0.saturating_record(ns);
    }

    /// Adds all times of `other`.
    pub(crate) fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("all histograms have the same bounds");
    }

    /// Returns the time at `quantile`, or 0 if the histogram is empty. Quantile 1 is the maximum.
    pub(crate) fn at(&self, quantile: f64) -> u64 {
        self.0.value_at_quantile(quantile)
    }

    /// Number of times above `ns`.
    pub(crate) fn above(&self, ns: u64) -> u64 {
        self.0
            .iter_recorded()
            .filter(|step| step.value_iterated_to() > ns)
            .fold(0, |sum, step| sum + step.count_since_last_iteration())
    }
}

/// The results of one run of a driver.
#[derive(Clone, Debug)]
pub(crate) struct LoadTally {
    /// Requests answered.
    pub(crate) answered: u64,
    /// Checks allowed.
    pub(crate) allowed: u64,
    /// Checks denied.
    pub(crate) denied: u64,
    /// Checks answered with an error.
    pub(crate) failed: u64,
    /// Checks without an answer.
    pub(crate) lost: u64,
    /// Checks that were due and were not sent by the end; open loop only.
    pub(crate) unsent: u64,
    /// From the start to the last answer, in nanoseconds.
    pub(crate) elapsed_ns: u64,
    /// Time from sending a request to its reply. An open loop counts from the due time.
    pub(crate) latency: TimeHistogram,
    /// How late requests were sent; open loop only.
    pub(crate) lateness: TimeHistogram,
}

impl LoadTally {
    /// Creates an empty tally.
    pub(crate) fn new() -> Self {
        Self {
            answered: 0,
            allowed: 0,
            denied: 0,
            failed: 0,
            lost: 0,
            unsent: 0,
            elapsed_ns: 0,
            latency: TimeHistogram::new(),
            lateness: TimeHistogram::new(),
        }
    }

    /// Checks that were decided.
    pub(crate) fn decided(&self) -> u64 {
        self.allowed + self.denied
    }

    /// Merges the results of a concurrent run, so the elapsed time is the longer of the two.
    pub(crate) fn add(&mut self, other: &Self) {
        self.answered += other.answered;
        self.allowed += other.allowed;
        self.denied += other.denied;
        self.failed += other.failed;
        self.lost += other.lost;
        self.unsent += other.unsent;
        self.elapsed_ns = self.elapsed_ns.max(other.elapsed_ns);
        self.latency.add(&other.latency);
        self.lateness.add(&other.lateness);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(ns: u64, expected: u64) -> bool {
        ns.abs_diff(expected) * 1000 <= expected
    }

    #[test]
    fn quantiles_are_exact_to_three_digits() {
        let mut times = TimeHistogram::new();
        (1..=10_000).for_each(|us| times.record(us * 1000));
        for (quantile, us) in [(0.5, 5000), (0.9, 9000), (0.99, 9900), (0.999, 9990), (1.0, 10_000)]
        {
            assert!(close(times.at(quantile), us * 1000), "{quantile}: {}", times.at(quantile));
        }
        assert_eq!(TimeHistogram::new().at(0.5), 0);
    }

    #[test]
    fn a_time_beyond_the_histogram_counts_as_its_longest() {
        let mut times = TimeHistogram::new();
        times.record(u64::MAX);
        assert_eq!(times.0.len(), 1);
        assert!(close(times.at(1.0), LONGEST_NS));
    }

    #[test]
    fn counts_the_times_above_a_bound() {
        let mut times = TimeHistogram::new();
        [10, 20, 1_000_000, 2_000_000].into_iter().for_each(|ns| times.record(ns));
        assert_eq!(times.above(1_100_000), 1);
        assert_eq!(times.above(100), 2);
        assert_eq!(times.above(5_000_000), 0);
    }

    #[test]
    fn merging_adds_counts_but_not_elapsed_time() {
        let mut first = LoadTally { allowed: 2, denied: 1, elapsed_ns: 5, ..LoadTally::new() };
        let mut second = LoadTally { allowed: 3, lost: 4, elapsed_ns: 7, ..LoadTally::new() };
        second.latency.record(1000);
        first.add(&second);
        assert_eq!((first.decided(), first.lost, first.elapsed_ns), (6, 4, 7));
        assert_eq!(first.latency.0.len(), 1);
    }
}
