//! A histogram of times.

use hdrhistogram::Histogram;

/// A histogram clamps longer times to this. A minute exceeds every timeout of the bench.
const LONGEST_NS: u64 = 60_000_000_000;
/// Significant digits of a histogram.
const DIGITS: u8 = 3;

/// A histogram of nanoseconds with three significant digits.
#[derive(Clone, Debug)]
pub struct TimeHistogram(Histogram<u64>);

impl TimeHistogram {
    /// Creates an empty histogram.
    pub fn new() -> Self {
        let histogram = Histogram::new_with_bounds(1, LONGEST_NS, DIGITS);
        Self(histogram.expect("the constant bounds are valid"))
    }

    /// Adds a time.
    pub fn record(&mut self, ns: u64) {
        self.0.saturating_record(ns);
    }

    /// Adds all times of `other`.
    pub fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("all histograms have the same bounds");
    }

    /// Returns the time at `quantile`, or 0 if the histogram is empty. Quantile 1 is the maximum.
    pub fn at(&self, quantile: f64) -> u64 {
        self.0.value_at_quantile(quantile)
    }

    /// Number of times above `ns`.
    pub fn above(&self, ns: u64) -> u64 {
        self.0
            .iter_recorded()
            .filter(|step| step.value_iterated_to() > ns)
            .fold(0, |sum, step| sum + step.count_since_last_iteration())
    }
}

impl Default for TimeHistogram {
    fn default() -> Self {
        Self::new()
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
}
