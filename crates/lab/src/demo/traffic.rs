//! Generates seeded, uneven traffic whose busiest node changes over time.

use rng::Rng;

use super::MEMBERS_MAX;

/// How long the nodes' rates stay as they are, in milliseconds.
const STAY_MS: u64 = 4_000;
/// How long the transition to the next rates takes, in milliseconds.
const SHIFT_MS: u64 = 1_000;
const PERIOD_MS: u64 = STAY_MS + SHIFT_MS;
/// The relative load of the nodes. Three nodes get 10 %, 30 % and 60 %.
const WEIGHTS: [u64; MEMBERS_MAX] = [1, 3, 6, 10, 15];
/// One call, in the unit of millicalls per second times nanoseconds.
const PER_CALL: u64 = 1_000 * 1_000_000_000;
/// A stalled thread catches up on at most this much traffic.
const STEP_NS_MAX: u64 = 100_000_000;

/// The distribution of the load over the nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct DemoTraffic {
    seed: u64,
    members: usize,
    /// The total calls per second.
    per_s: u64,
}

impl DemoTraffic {
    /// Spreads `per_s` calls per second over `members` nodes.
    pub(super) fn new(seed: u64, members: usize, per_s: u64) -> Self {
        Self { seed, members: members.min(MEMBERS_MAX), per_s }
    }

    /// Returns the rate of `node` in millicalls per second, `at_ms` after the traffic started. The
    /// load of dead nodes moves to the others.
    pub(super) fn milli_per_s(&self, node: usize, at_ms: u64, alive: &[bool]) -> u64 {
        let is_alive = |node: usize| alive[node];
        if !is_alive(node) {
            return 0;
        }
        let weights = self.weights(at_ms);
        // The sum is positive, because it includes the weight of `node`.
        let all: u64 =
            (0..self.members).filter(|other| is_alive(*other)).map(|it| weights[it]).sum();
        self.per_s * 1_000 * weights[node] / all
    }

    /// The weight of each node at `at_ms`, times [`SHIFT_MS`].
    fn weights(&self, at_ms: u64) -> [u64; MEMBERS_MAX] {
        let period = at_ms / PERIOD_MS;
        let shifted_ms = (at_ms % PERIOD_MS).saturating_sub(STAY_MS);
        let (from, to) = (self.order(period), self.order(period + 1));
        let mut weights = [0; MEMBERS_MAX];
        for (node, weight) in weights.iter_mut().enumerate().take(self.members) {
            *weight =
                WEIGHTS[from[node]] * (SHIFT_MS - shifted_ms) + WEIGHTS[to[node]] * shifted_ms;
        }
        weights
    }

    /// Assigns each node an index into [`WEIGHTS`]. The first period is not shuffled.
    fn order(&self, period: u64) -> [usize; MEMBERS_MAX] {
        let mut order = std::array::from_fn(|node| node);
        if period == 0 {
            return order;
        }
        let mut rng = stream_rng(self.seed, period);
        for last in (1..self.members).rev() {
            order.swap(last, rng.index(last + 1));
        }
        order
    }
}

/// Generates the calls of one node.
#[derive(Debug)]
pub(super) struct CallGenerator {
    traffic: DemoTraffic,
    node: usize,
    rng: Rng,
    /// The fraction of a call carried to the next step, where [`PER_CALL`] is a whole call.
    begun: u64,
}

impl CallGenerator {
    /// Creates the generator for `node`.
    pub(super) fn new(traffic: DemoTraffic, node: usize) -> Self {
        let stream = u64::MAX - node as u64;
        Self { traffic, node, rng: stream_rng(traffic.seed, stream), begun: 0 }
    }

    /// Draws the number of calls for the `step_ns` that end at `at_ms`.
    pub(super) fn due(&mut self, at_ms: u64, step_ns: u64, alive: &[bool]) -> u64 {
        let rate = self.traffic.milli_per_s(self.node, at_ms, alive);
        let mean = rate.saturating_mul(step_ns.min(STEP_NS_MAX));
        // Uniform from zero to twice the mean.
        let drawn = mean / 512 * self.rng.between(0, 1_024);
        self.begun = self.begun.saturating_add(drawn);
        let calls = self.begun / PER_CALL;
        self.begun %= PER_CALL;
        calls
    }
}

/// Returns the generator for one of the independent streams of `seed`.
fn stream_rng(seed: u64, stream: u64) -> Rng {
    Rng::new(Rng::new(seed).next_u64() ^ stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [bool; 3] = [true; 3];
    const STEP_NS: u64 = 5_000_000;

    fn calls(generator: &mut CallGenerator, from_ms: u64, to_ms: u64, alive: &[bool]) -> u64 {
        (from_ms / 5..to_ms / 5).map(|step| generator.due(step * 5, STEP_NS, alive)).sum()
    }

    #[test]
    fn three_nodes_begin_with_a_tenth_three_tenths_and_six_tenths() {
        let traffic = DemoTraffic::new(7, 3, 300);
        let rates = [0, 1, 2].map(|node| traffic.milli_per_s(node, 0, &ALL));
        assert_eq!(rates, [30_000, 90_000, 180_000]);
    }

    #[test]
    fn rates_wander_and_sum_to_the_whole() {
        let traffic = DemoTraffic::new(7, 3, 300);
        let mut most = [0; 3];
        for at_ms in (0..60_000).step_by(50) {
            let rates = [0, 1, 2].map(|node| traffic.milli_per_s(node, at_ms, &ALL));
            assert!((299_997..=300_000).contains(&rates.iter().sum::<u64>()), "{rates:?}");
            most = std::array::from_fn(|node| most[node].max(rates[node]));
        }
        assert_eq!(most, [180_000; 3], "each was the busiest once");
    }

    #[test]
    fn callers_of_a_dead_node_call_the_others() {
        let traffic = DemoTraffic::new(7, 3, 300);
        let alive = [true, false, true];
        let rates = [0, 1, 2].map(|node| traffic.milli_per_s(node, 0, &alive));
        assert_eq!(rates.iter().sum::<u64>() / 1_000, 299);
        assert_eq!(rates[1], 0);
        assert_eq!(traffic.milli_per_s(0, 0, &[false; 3]), 0);
    }

    #[test]
    fn calls_come_unevenly_and_at_the_rate() {
        let mut generator = CallGenerator::new(DemoTraffic::new(7, 3, 300), 2);
        let made = calls(&mut generator, 0, 4_000, &ALL);
        assert!((650..=790).contains(&made), "{made} of about 720");
        let mut again = CallGenerator::new(DemoTraffic::new(7, 3, 300), 2);
        assert_eq!(calls(&mut again, 0, 4_000, &ALL), made, "the seed decides");
        let mut other = CallGenerator::new(DemoTraffic::new(8, 3, 300), 2);
        let seconds = |generator: &mut CallGenerator| -> Vec<u64> {
            (0..4).map(|s| calls(generator, s * 1_000, (s + 1) * 1_000, &ALL)).collect()
        };
        assert_ne!(seconds(&mut other), seconds(&mut again), "and another seed decides otherwise");
    }

    #[test]
    fn catches_up_on_at_most_100_ms_after_a_stall() {
        let mut generator = CallGenerator::new(DemoTraffic::new(7, 3, 300), 2);
        assert!(generator.due(0, u64::MAX, &ALL) <= 36);
    }
}
