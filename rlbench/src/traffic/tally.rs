//! A client's results: counts of checks by outcome, and latency histograms.

use load_test::histogram::TimeHistogram;

/// The results of one run of a client.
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

    #[test]
    fn merging_adds_counts_but_not_elapsed_time() {
        let mut first = LoadTally { allowed: 2, denied: 1, elapsed_ns: 5, ..LoadTally::new() };
        let mut second = LoadTally { allowed: 3, lost: 4, elapsed_ns: 7, ..LoadTally::new() };
        second.latency.record(1000);
        first.add(&second);
        assert_eq!((first.decided(), first.lost, first.elapsed_ns), (6, 4, 7));
        assert_eq!(first.latency.above(0), 1);
    }
}
