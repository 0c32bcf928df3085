//! Generates the requests of a scenario.
#![expect(
    clippy::float_arithmetic,
    reason = "loads are drawn before a run; nothing here decides a request"
)]

use compact::CompactSort;
use rng::Rng;

use crate::clock::{MS, SECOND};

/// A request of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The time of the request, in ns.
    pub at_ns: u64,
    /// The target node. If it does not accept checks, the request goes to the next node that does.
    pub node: usize,
    /// The index of the key in the scenario.
    pub key: usize,
    /// The cost, in units.
    pub cost: u64,
}

/// Builds a list of requests.
#[derive(Clone, Debug)]
pub struct WorkloadBuilder {
    rng: Rng,
    arrivals: Vec<Arrival>,
}

/// How a load is distributed over the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeSpread {
    /// Evenly over the listed nodes.
    Even(Vec<usize>),
    /// Over this many nodes, with a weight of 1/k for the k-th.
    Zipf(usize),
    /// Over this many nodes in turn, for two seconds each.
    Rotating(usize),
}

impl NodeSpread {
    /// Evenly on nodes 0 to `nodes` - 1.
    pub fn all(nodes: usize) -> Self {
        Self::Even((0..nodes).collect())
    }

    /// On `node` alone.
    pub fn one(node: usize) -> Self {
        Self::Even(vec![node])
    }

    fn node(&self, at_ns: u64, rng: &mut Rng) -> usize {
        match self {
            Self::Even(nodes) => rng.one_of(nodes),
            Self::Rotating(nodes) => {
                let node = at_ns / (2 * SECOND) % *nodes as u64;
                usize::try_from(node).expect("the remainder is below a usize")
            }
            Self::Zipf(nodes) => {
                let weight = |index: usize| 1.0 / (index + 1) as f64;
                let mut left = unit(rng) * (0..*nodes).map(weight).sum::<f64>();
                for index in 0..*nodes {
                    left -= weight(index);
                    if left <= 0.0 {
                        return index;
                    }
                }
                nodes - 1
            }
        }
    }
}

impl WorkloadBuilder {
    /// An empty workload that draws from `seed`.
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed).fork(0x10ad), arrivals: Vec::new() }
    }

    /// The workload's random number generator.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Adds Poisson arrivals from `from_ns` to `to_ns`.
    pub fn poisson(
        &mut self,
        spread: &NodeSpread,
        load: PoissonLoad,
        from_ns: u64,
        to_ns: u64,
    ) -> &mut Self {
        let mean_ns = SECOND as f64 / load.per_s;
        let mut at = from_ns as f64;
        loop {
            at += -(1.0 - unit(&mut self.rng)).ln() * mean_ns;
            let at_ns = to_u64(at);
            if at_ns >= to_ns {
                return self;
            }
            let node = spread.node(at_ns, &mut self.rng);
            self.arrivals.push(Arrival { at_ns, node, key: load.key, cost: load.cost });
        }
    }

    /// Adds `count` requests of one unit, at random times within `within_ns` after `from_ns`.
    pub fn burst(&mut self, node: usize, key: usize, count: u64, from_ns: u64, within_ns: u64) {
        self.costly_burst((node, key), (count, 1), from_ns, within_ns);
    }

    /// Like [`Self::burst`], with `cost` units per request.
    pub fn costly_burst(
        &mut self,
        (node, key): (usize, usize),
        (count, cost): (u64, u64),
        from_ns: u64,
        within_ns: u64,
    ) {
        for _ in 0..count {
            let at_ns = from_ns + self.rng.below(within_ns.max(1));
            self.arrivals.push(Arrival { at_ns, node, key, cost });
        }
    }

    /// Adds a page load every `every_ns` until `to_ns`: `size` calls to a random node within 1 ms.
    pub fn page_loads(&mut self, nodes: usize, size: u64, every_ns: u64, to_ns: u64) -> &mut Self {
        let mut at_ns = SECOND;
        while at_ns < to_ns {
            let node = self.rng.index(nodes);
            self.burst(node, 0, size, at_ns, MS);
            at_ns += every_ns;
        }
        self
    }

    /// Adds one request.
    pub fn one(&mut self, at_ns: u64, node: usize, key: usize, cost: u64) {
        self.arrivals.push(Arrival { at_ns, node, key, cost });
    }

    /// Takes the requests, sorted by time.
    pub fn done(&mut self) -> Vec<Arrival> {
        let mut arrivals = std::mem::take(&mut self.arrivals);
        arrivals.compact_sort_by_key(|arrival| arrival.at_ns);
        arrivals
    }
}

/// A steady stream of requests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PoissonLoad {
    /// The index of the key in the scenario.
    pub key: usize,
    /// Requests per second.
    pub per_s: f64,
    /// The cost of each request, in units.
    pub cost: u64,
}

impl PoissonLoad {
    /// Requests of one unit for the first key.
    pub fn of(per_s: f64) -> Self {
        Self { key: 0, per_s, cost: 1 }
    }
}

/// `seconds` in nanoseconds.
pub fn seconds(seconds: f64) -> u64 {
    to_u64(seconds * SECOND as f64)
}

/// Draws a number in `0.0..1.0`.
pub(crate) fn unit(rng: &mut Rng) -> f64 {
    (rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
}

/// Truncates a non-negative number.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates, as intended"
)]
pub(crate) fn to_u64(number: f64) -> u64 {
    number as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flow_has_its_rate_and_its_bounds() {
        let mut workload = WorkloadBuilder::new(1);
        workload.poisson(&NodeSpread::all(4), PoissonLoad::of(1000.0), SECOND, 11 * SECOND);
        let arrivals = workload.done();
        assert!((9_500..10_500).contains(&arrivals.len()));
        assert!(arrivals.iter().all(|a| (SECOND..11 * SECOND).contains(&a.at_ns)));
        assert!((0..4).all(|node| arrivals.iter().filter(|a| a.node == node).count() > 2_200));
    }

    #[test]
    fn a_skewed_flow_is_heaviest_on_the_first_node() {
        let mut workload = WorkloadBuilder::new(1);
        workload.poisson(&NodeSpread::Zipf(3), PoissonLoad::of(1000.0), 0, 11 * SECOND);
        let arrivals = workload.done();
        let on = |node| arrivals.iter().filter(|a| a.node == node).count();
        assert!(on(0) > on(1) && on(1) > on(2) && on(2) > 1_000);
    }

    #[test]
    fn a_rotating_flow_is_on_one_node_at_a_time() {
        let mut workload = WorkloadBuilder::new(1);
        workload.poisson(&NodeSpread::Rotating(3), PoissonLoad::of(100.0), 0, 9 * SECOND);
        for arrival in workload.done() {
            assert_eq!(arrival.node as u64, arrival.at_ns / (2 * SECOND) % 3);
        }
    }

    #[test]
    fn the_same_seed_is_the_same_workload() {
        let draw = |seed| WorkloadBuilder::new(seed).page_loads(5, 8, SECOND, 9 * SECOND).done();
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
