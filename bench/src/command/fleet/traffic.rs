//! Draws the checks of a fleet workload from a seed. It does no I/O and reads no clock.

use bench::clock::{NS_PER_MS, NS_PER_S};
use bench::convert::to_usize;
use bench::keys::{Keys, draw_below};
use clap::ValueEnum;
use rng::Rng;
use serde::Serialize;

use crate::traffic::playback::ScheduledFrame;

/// The keys of the Zipf load. New keys have the numbers from here on.
const ZIPF_KEYS: u64 = 100_000;
/// How many bursts of each pattern begin per second, in the whole cluster.
const BURSTS_PER_S: u64 = 5;
/// The most checks at once. A node's UDP socket lets 256 frames wait, and bursts can overlap.
const AT_ONCE_MAX: u64 = 100;
/// The most logins of one key, and the time between them.
const LOGINS_MAX: u64 = 5;
const LOGIN_GAP_NS: u64 = 200 * NS_PER_MS;
/// A large cost, in percent of the burst. It exceeds a node's share from three members on.
const LARGE_COST_PERCENT: u64 = 40;

/// A fleet workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum TrafficKind {
    /// Every node gets keys by Zipf's law with exponent 1, out of 100,000
    Zipf,
    /// One node gets a new key with each check
    NewKeys,
    /// Every node gets a new key with each check
    NewKeysAll,
    /// Like zipf, and new keys use up to their burst: at once, in logins, or in one large cost
    Bursts,
}

/// The inputs of a schedule.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrafficSpec {
    pub(super) kind: TrafficKind,
    /// Nodes; at least 1.
    pub(super) members: usize,
    /// Checks per second of each loaded node, without the bursts; at least 1.
    pub(super) checks_per_s: u64,
    /// The length of a run; at least 1.
    pub(super) seconds: u64,
    /// The burst of the limit; at least 1.
    pub(super) burst: u64,
}

/// How a workload uses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum KeyPattern {
    /// Checks at all nodes, as often as the key's rank says.
    Zipf,
    /// One check.
    NewKey,
    /// From half the burst to the whole burst, at once at one node.
    AtOnce,
    /// A few checks in a row, each at the next node.
    Logins,
    /// One check with a large cost.
    LargeCost,
}

impl KeyPattern {
    /// The patterns of honest bursts.
    pub(super) const BURSTS: [Self; 3] = [Self::AtOnce, Self::Logins, Self::LargeCost];
}

/// The checks of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TrafficSchedule {
    /// One frame per check, sorted by due time.
    pub(super) frames: Vec<ScheduledFrame>,
    /// The pattern of each new key.
    new_keys: Vec<KeyPattern>,
}

impl TrafficSchedule {
    /// Draws a schedule. Checks arrive at independent random times, as those of many clients do.
    pub(super) fn draw(spec: &TrafficSpec, seed: u64) -> Self {
        let (mut schedule, mut rng) = (Self::default(), Rng::new(seed));
        let mut zipf = Keys::zipf(ZIPF_KEYS, 1.0, rng.next_u64());
        // Members are alike except for their rank, which depends on the key.
        let loaded = if spec.kind == TrafficKind::NewKeys { 1 } else { spec.members };
        for node in 0..loaded {
            for _ in 0..spec.checks_per_s * spec.seconds {
                let key = match spec.kind {
                    TrafficKind::Zipf | TrafficKind::Bursts => zipf.next_number(),
                    TrafficKind::NewKeys | TrafficKind::NewKeysAll => {
                        schedule.new_key(KeyPattern::NewKey)
                    }
                };
                let at_ns = draw_below(&mut rng, spec.seconds * NS_PER_S);
                schedule.frames.push(ScheduledFrame::single(at_ns, node, key));
            }
        }
        if spec.kind == TrafficKind::Bursts {
            for _ in 0..BURSTS_PER_S * spec.seconds {
                schedule.add_bursts(spec, &mut rng);
            }
        }
        schedule.frames.sort_by_key(|frame| frame.at_ns);
        schedule
    }

    /// The pattern of a key of this schedule.
    pub(super) fn pattern(&self, key: u64) -> KeyPattern {
        key.checked_sub(ZIPF_KEYS).map_or(KeyPattern::Zipf, |new| self.new_keys[to_usize(new)])
    }

    /// Returns the number of an unused key.
    pub(super) fn new_key(&mut self, pattern: KeyPattern) -> u64 {
        self.new_keys.push(pattern);
        ZIPF_KEYS + self.new_keys.len() as u64 - 1
    }

    /// Adds one burst of each pattern.
    fn add_bursts(&mut self, spec: &TrafficSpec, rng: &mut Rng) {
        let most = spec.burst.min(AT_ONCE_MAX);
        let checks = most - draw_below(rng, most / 2 + 1);
        let first = self.first_check(KeyPattern::AtOnce, 0, spec, rng);
        self.frames.extend(std::iter::repeat_n(first, to_usize(checks)));

        let logins = spec.burst.min(LOGINS_MAX);
        let first = self.first_check(KeyPattern::Logins, (logins - 1) * LOGIN_GAP_NS, spec, rng);
        self.frames.extend((0..logins).map(|login| ScheduledFrame {
            at_ns: first.at_ns + login * LOGIN_GAP_NS,
            node: (first.node + to_usize(login)) % spec.members,
            ..first
        }));

        let cost = (spec.burst * LARGE_COST_PERCENT).div_ceil(100);
        let first = self.first_check(KeyPattern::LargeCost, 0, spec, rng);
        self.frames.push(ScheduledFrame { cost, ..first });
    }

    /// Draws the first check of a burst that lasts `length_ns` and ends within the run.
    fn first_check(
        &mut self,
        pattern: KeyPattern,
        length_ns: u64,
        spec: &TrafficSpec,
        rng: &mut Rng,
    ) -> ScheduledFrame {
        let at_ns = draw_below(rng, spec.seconds * NS_PER_S - length_ns);
        let node = to_usize(draw_below(rng, spec.members as u64));
        ScheduledFrame::single(at_ns, node, self.new_key(pattern))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn spec(kind: TrafficKind, burst: u64) -> TrafficSpec {
        TrafficSpec { kind, members: 3, checks_per_s: 1000, seconds: 2, burst }
    }

    fn by_key(schedule: &TrafficSchedule, pattern: KeyPattern) -> Vec<Vec<ScheduledFrame>> {
        let mut keys = BTreeMap::<u64, Vec<_>>::new();
        for frame in schedule.frames.iter().filter(|it| schedule.pattern(it.key) == pattern) {
            keys.entry(frame.key).or_default().push(*frame);
        }
        keys.into_values().collect()
    }

    #[test]
    fn a_schedule_follows_from_its_seed_and_stays_within_the_run() {
        for &kind in TrafficKind::value_variants() {
            let spec = TrafficSpec { seconds: 1, ..spec(kind, 10) };
            let schedule = TrafficSchedule::draw(&spec, 7);
            assert_eq!(schedule, TrafficSchedule::draw(&spec, 7));
            assert_ne!(schedule, TrafficSchedule::draw(&spec, 8));
            assert!(schedule.frames.is_sorted_by_key(|frame| frame.at_ns));
            assert!(schedule.frames.iter().all(|frame| frame.at_ns < NS_PER_S && frame.node < 3));
        }
    }

    #[test]
    fn new_keys_come_once_at_one_node_or_at_all() {
        for (kind, nodes) in [(TrafficKind::NewKeys, 1), (TrafficKind::NewKeysAll, 3)] {
            let schedule = TrafficSchedule::draw(&spec(kind, 5), 1);
            assert_eq!(schedule.frames.len(), 2000 * nodes);
            assert_eq!(by_key(&schedule, KeyPattern::NewKey).len(), 2000 * nodes);
            let loaded: BTreeSet<_> = schedule.frames.iter().map(|frame| frame.node).collect();
            assert_eq!(loaded.len(), nodes);
        }
    }

    #[test]
    fn the_first_zipf_key_gets_a_twelfth_of_the_checks() {
        let schedule = TrafficSchedule::draw(&spec(TrafficKind::Zipf, 5), 1);
        let first = by_key(&schedule, KeyPattern::Zipf)[0].len();
        assert!((420..580).contains(&first), "{first} of 6000");
    }

    #[test]
    fn no_burst_exceeds_the_limit() {
        for burst in [1, 2, 5, 100, 10_000] {
            let schedule = TrafficSchedule::draw(&spec(TrafficKind::Bursts, burst), 1);
            for pattern in KeyPattern::BURSTS {
                let keys = by_key(&schedule, pattern);
                assert_eq!(keys.len(), 10);
                for frames in keys {
                    let units: u64 = frames.iter().map(|frame| frame.cost).sum();
                    assert!((1..=burst).contains(&units), "{pattern:?}: {units} of {burst}");
                }
            }
        }
    }

    #[test]
    fn bursts_have_their_patterns() {
        let schedule = TrafficSchedule::draw(&spec(TrafficKind::Bursts, 100), 1);
        for frames in by_key(&schedule, KeyPattern::AtOnce) {
            assert!(frames.len() >= 50 && frames.iter().all(|frame| *frame == frames[0]));
        }
        for frames in by_key(&schedule, KeyPattern::Logins) {
            assert_eq!(frames.len(), 5);
            assert!(frames.windows(2).all(|pair| pair[1].node == (pair[0].node + 1) % 3));
        }
        for frames in by_key(&schedule, KeyPattern::LargeCost) {
            assert_eq!((frames.len(), frames[0].cost), (1, 40));
        }
    }
}
