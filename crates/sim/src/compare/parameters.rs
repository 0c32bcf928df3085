//! The one limit that every algorithm gets.

use limiter::{Limit, Plan, Rate, Unmatched};

use crate::scenario::{LimitSpec, SimAlgorithm};

/// The parameters that all compared algorithms share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ComparedParameters {
    /// The refill rate of a bucket, or the count and period of a window or log.
    pub rate: Rate,
    /// Capacity of the buckets, in units.
    pub burst: u64,
}

impl ComparedParameters {
    pub(super) fn spec(&self, algorithm: SimAlgorithm) -> LimitSpec {
        let Self { rate, burst } = *self;
        // Windows and logs have no burst. Their capacity is the count per period.
        let burst = if algorithm.is_bucket() { burst } else { rate.count };
        LimitSpec::balanced(burst, rate.count, rate.period_ns).by(algorithm)
    }

    /// Compiles a plan with this one limit and one bucket per key.
    ///
    /// # Errors
    /// Fails with a message for the user if the algorithm does not support the parameters.
    pub(super) fn plan(&self, algorithm: SimAlgorithm) -> Result<Plan, String> {
        let limit = Limit::new("compared", self.spec(algorithm).quota()).with_eviction(false);
        Plan::compile(vec![limit], Unmatched::Deny).map_err(|error| error.message)
    }
}

#[cfg(test)]
mod tests {
    use limiter::{Quota, Window};

    use super::*;
    use crate::clock::SECOND;

    #[test]
    fn buckets_have_the_burst_and_windows_the_count_of_the_rate() {
        let rate = Rate { count: 5, period_ns: 7 * SECOND };
        let parameters = ComparedParameters { rate, burst: 9 };
        let quota = |algorithm| parameters.spec(algorithm).quota();
        let period_ns = rate.period_ns;
        assert_eq!(quota(SimAlgorithm::TokenBucket), Quota::TokenBucket { rate, burst: 9 });
        let queue = Quota::LeakyBucket { rate, burst: 9, queue: true };
        assert_eq!(quota(SimAlgorithm::LeakyQueue), queue);
        let window = Window::Period(period_ns);
        assert_eq!(quota(SimAlgorithm::FixedWindow), Quota::FixedWindow { limit: 5, window });
        assert_eq!(quota(SimAlgorithm::SlidingLog), Quota::SlidingLog { limit: 5, period_ns });
    }
}
