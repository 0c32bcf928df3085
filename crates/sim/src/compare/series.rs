//! A time series with a bounded number of bins, which double in width when the series is full.

/// The maximum number of bins in a series.
pub const BINS_MAX: usize = 480;

/// The counts of one time bin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesBin {
    /// The requested units.
    pub requested: u64,
    /// The admitted units. Queued units count when they leave the queue.
    pub admitted: u64,
}

/// Consecutive time bins of equal width.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    start_ns: u64,
    bin_ns: u64,
    bins: Vec<SeriesBin>,
}

impl Series {
    /// An empty series that starts at `start_ns`, with an initial bin width of `bin_ns`.
    pub fn new(start_ns: u64, bin_ns: u64) -> Self {
        Self { start_ns, bin_ns: bin_ns.max(1), bins: Vec::new() }
    }

    /// When the first bin begins, in nanoseconds.
    pub fn start_ns(&self) -> u64 {
        self.start_ns
    }

    /// Width of a bin, in nanoseconds.
    pub fn bin_ns(&self) -> u64 {
        self.bin_ns
    }

    /// The bins, up to the last one in use.
    pub fn bins(&self) -> &[SeriesBin] {
        &self.bins
    }

    /// Merges bins until they are at least `bin_ns` wide.
    #[must_use]
    pub fn widened(mut self, bin_ns: u64) -> Self {
        while self.bin_ns < bin_ns {
            self.widen();
        }
        self
    }

    /// Counts requested units.
    pub fn requested(&mut self, at_ns: u64, units: u64) {
        let bin = self.bin(at_ns);
        bin.requested = bin.requested.saturating_add(units);
    }

    /// Counts admitted units.
    pub fn admitted(&mut self, at_ns: u64, units: u64) {
        let bin = self.bin(at_ns);
        bin.admitted = bin.admitted.saturating_add(units);
    }

    fn bin(&mut self, at_ns: u64) -> &mut SeriesBin {
        let since_ns = at_ns.saturating_sub(self.start_ns);
        while since_ns / self.bin_ns >= BINS_MAX as u64 {
            self.widen();
        }
        let index = usize::try_from(since_ns / self.bin_ns).expect("the index is below SLOTS_MAX");
        if index >= self.bins.len() {
            self.bins.resize(index + 1, SeriesBin::default());
        }
        &mut self.bins[index]
    }

    fn widen(&mut self) {
        let sum = |pair: &[SeriesBin]| SeriesBin {
            requested: pair.iter().fold(0, |sum, bin| sum.saturating_add(bin.requested)),
            admitted: pair.iter().fold(0, |sum, bin| sum.saturating_add(bin.admitted)),
        };
        self.bins = self.bins.chunks(2).map(sum).collect();
        self.bin_ns = self.bin_ns.saturating_mul(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_counted_in_their_bins() {
        let mut series = Series::new(100, 10);
        series.requested(100, 1);
        series.admitted(109, 2);
        series.requested(110, 4);
        let bins =
            [SeriesBin { requested: 1, admitted: 2 }, SeriesBin { requested: 4, admitted: 0 }];
        assert_eq!((series.bins(), series.bin_ns()), (&bins[..], 10));
        let widened = series.widened(15);
        assert_eq!(
            (widened.bins(), widened.bin_ns()),
            (&[SeriesBin { requested: 5, admitted: 2 }][..], 20)
        );
    }

    #[test]
    fn however_long_it_gets_the_bins_are_bounded_and_nothing_is_lost() {
        let mut series = Series::new(0, 1);
        for at_ns in (0..BINS_MAX as u64 * 5).chain([u64::MAX]) {
            series.requested(at_ns, 1);
        }
        assert!(series.bins().len() <= BINS_MAX);
        let requested: u64 = series.bins().iter().map(|bin| bin.requested).sum();
        assert_eq!(requested, BINS_MAX as u64 * 5 + 1);
    }
}
