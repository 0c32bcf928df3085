//! Synthetic traffic. Each pattern scales with the limit, so that it shows the differences between
//! algorithms for any parameters.

use rng::Rng;

use super::parameters::ComparedParameters;
use crate::clock::{MS, SECOND};
use crate::workload::Arrival;

/// The largest limit for synthetic traffic, which is generated call by call.
pub const LIMIT_MAX: u64 = 50_000;

/// A separate random stream picks the nodes, so that the times do not depend on the cluster size.
const NODES_STREAM: u64 = 0x40de;

/// A pattern of calls for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficPattern {
    /// Evenly spaced calls at 1.5 times the limit, for five periods.
    Steady,
    /// Three bursts of twice the limit, 1.5 periods apart.
    Burst,
    /// The limit just before a period begins, and again just after.
    WindowEdge,
    /// Page loads at 1.2 times the limit. Each uses a tenth of the limit within a few milliseconds.
    PageLoad,
    /// Independent calls, at 1.2 times the limit, for five periods.
    Poisson,
}

impl TrafficPattern {
    /// Every pattern.
    pub const ALL: [Self; 5] =
        [Self::Steady, Self::Burst, Self::WindowEdge, Self::PageLoad, Self::Poisson];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Steady => "steady",
            Self::Burst => "burst",
            Self::WindowEdge => "window-edge",
            Self::PageLoad => "page-load",
            Self::Poisson => "poisson",
        }
    }

    /// Parses the name of a pattern.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|traffic| traffic.name() == name)
    }

    /// The duration of the traffic, in nanoseconds.
    pub fn duration_ns(self, parameters: &ComparedParameters) -> u64 {
        let periods = if self == Self::WindowEdge { 2 } else { 5 };
        parameters.rate.period_ns.saturating_mul(periods)
    }

    /// Generates the calls in time order, and spreads them randomly over `nodes` nodes.
    ///
    /// # Errors
    /// Fails with a message for the user if the limit or the period is out of range.
    pub fn arrivals(
        self,
        parameters: &ComparedParameters,
        seed: u64,
        nodes: usize,
    ) -> Result<Vec<Arrival>, String> {
        let (limit, period_ns) = (parameters.rate.count, parameters.rate.period_ns);
        if limit == 0 || limit > LIMIT_MAX {
            return Err(format!(
                "generated traffic supports limits of 1 to {LIMIT_MAX}, not {limit}; scale the \
                 limit, for example to a tenth of the count in a tenth of the period"
            ));
        }
        if !(MS..=u64::MAX / 16).contains(&period_ns) {
            return Err("generated traffic needs a period of 1 ms to 36 years".into());
        }
        let mut rng = Rng::new(seed).fork(0x7ea0);
        let mut times = match self {
            Self::Steady => even(0, 5 * period_ns, limit * 15 / 2),
            Self::Burst => bursts(limit, period_ns, &mut rng),
            Self::WindowEdge => window_edge(limit, period_ns),
            Self::PageLoad => page_loads(limit, period_ns, &mut rng),
            Self::Poisson => poisson(limit, period_ns, &mut rng),
        };
        times.sort_unstable();
        let mut rng = Rng::new(seed).fork(NODES_STREAM);
        let arrival = |at_ns| Arrival { at_ns, node: rng.index(nodes.max(1)), key: 0, cost: 1 };
        Ok(times.into_iter().map(arrival).collect())
    }
}

/// Spaces `count` calls evenly over `from_ns..to_ns`.
fn even(from_ns: u64, to_ns: u64, count: u64) -> Vec<u64> {
    let length_ns = u128::from(to_ns - from_ns);
    let at_ns = |call: u64| {
        let since_ns = length_ns * u128::from(call) / u128::from(count.max(1));
        from_ns + u64::try_from(since_ns).expect("the offset is below the length")
    };
    (0..count).map(at_ns).collect()
}

/// Sends the limit in the second before a window edge, and again in the second after it. A short
/// period uses a quarter of its length instead of a second.
fn window_edge(limit: u64, period_ns: u64) -> Vec<u64> {
    let within_ns = SECOND.min(period_ns / 4);
    let mut times = even(period_ns - within_ns, period_ns, limit);
    times.extend(even(period_ns, period_ns + within_ns, limit));
    times
}

/// Each burst lasts a hundredth of the period, and at most 100 ms.
fn bursts(limit: u64, period_ns: u64, rng: &mut Rng) -> Vec<u64> {
    let within_ns = (period_ns / 100).clamp(1, 100 * MS);
    let mut times = Vec::new();
    for burst in 0..3 {
        let from_ns = period_ns / 2 + burst * (period_ns + period_ns / 2);
        times.extend((0..2 * limit).map(|_| from_ns + rng.below(within_ns)));
    }
    times
}

/// Each page starts at a random time in its turn. Its calls take 5 ms, or a thousandth of a short
/// period.
fn page_loads(limit: u64, period_ns: u64, rng: &mut Rng) -> Vec<u64> {
    let size = limit.div_ceil(10);
    let pages = (limit * 6).div_ceil(size);
    let turn_ns = 5 * period_ns / pages.max(1);
    let within_ns = (period_ns / 1_000).clamp(1, 5 * MS);
    let mut times = Vec::new();
    for page in 0..pages {
        let from_ns = page * turn_ns + rng.below(turn_ns.max(1));
        times.extend((0..size).map(|_| from_ns + rng.below(within_ns)));
    }
    times
}

/// Given their number, the arrivals of a Poisson process are uniformly distributed.
fn poisson(limit: u64, period_ns: u64, rng: &mut Rng) -> Vec<u64> {
    (0..limit * 6).map(|_| rng.below(5 * period_ns)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use limiter::Rate;

    fn parameters(count: u64, period_ns: u64) -> ComparedParameters {
        ComparedParameters { rate: Rate { count, period_ns }, burst: count }
    }

    fn times(traffic: TrafficPattern, limit: u64, period_ns: u64) -> Vec<u64> {
        let arrivals = traffic.arrivals(&parameters(limit, period_ns), 1, 1).unwrap();
        arrivals.into_iter().map(|arrival| arrival.at_ns).collect()
    }

    const MINUTE: u64 = 60 * SECOND;

    #[test]
    fn the_edge_is_met_from_both_sides_within_two_seconds() {
        let times = times(TrafficPattern::WindowEdge, 100, MINUTE);
        assert_eq!(times.len(), 200);
        assert_eq!((times[0], times[99]), (59 * SECOND, 59 * SECOND + 990 * MS));
        assert_eq!((times[100], times[199]), (60 * SECOND, 60 * SECOND + 990 * MS));
    }

    #[test]
    fn each_traffic_has_its_number_of_calls_in_order_and_within_its_time() {
        for (traffic, calls) in [
            (TrafficPattern::Steady, 750),
            (TrafficPattern::Burst, 600),
            (TrafficPattern::WindowEdge, 200),
            (TrafficPattern::PageLoad, 600),
            (TrafficPattern::Poisson, 600),
        ] {
            let times = times(traffic, 100, MINUTE);
            assert_eq!(times.len(), calls, "{}", traffic.name());
            assert!(times.is_sorted());
            let end_ns = traffic.duration_ns(&parameters(100, MINUTE));
            assert!(times.iter().all(|at_ns| *at_ns < end_ns), "{}", traffic.name());
        }
    }

    #[test]
    fn any_limit_and_period_that_is_not_refused_makes_traffic() {
        for traffic in TrafficPattern::ALL {
            assert_eq!(TrafficPattern::from_name(traffic.name()), Some(traffic));
            for (limit, period_ns) in [(1, MS), (7, u64::MAX / 16), (LIMIT_MAX, SECOND)] {
                assert!(!times(traffic, limit, period_ns).is_empty());
            }
            for (limit, period_ns) in [(0, SECOND), (LIMIT_MAX + 1, SECOND), (1, MS - 1)] {
                assert!(traffic.arrivals(&parameters(limit, period_ns), 1, 1).is_err());
            }
        }
    }

    #[test]
    fn the_seed_decides_the_times_and_the_nodes() {
        let draw = |seed, nodes| {
            TrafficPattern::Poisson.arrivals(&parameters(100, SECOND), seed, nodes).unwrap()
        };
        assert_eq!(draw(7, 3), draw(7, 3));
        assert_ne!(draw(7, 1), draw(8, 1));
        // The cluster size does not change the times.
        let times = |nodes| draw(7, nodes).into_iter().map(|it| it.at_ns).collect::<Vec<_>>();
        assert_eq!(times(1), times(3));
        assert!((0..3).all(|node| draw(7, 3).iter().any(|it| it.node == node)));
    }
}
