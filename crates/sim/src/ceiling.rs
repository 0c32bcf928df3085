//! Checks a run against the proven ceiling, which bounds the overshoot while all peers are
//! reachable.

use limiter::internals::Leeway;
use limiter::internals::bound::{Circumstances, ceiling_with};

use crate::record::{KeyOvershoot, RunRecord};
use crate::scenario::{LimitSpec, Scenario};

/// Describes each key whose overshoot exceeds the ceiling. Returns nothing if the run does not meet
/// the assumptions of the proof.
pub(crate) fn violations(scenario: &Scenario, record: &RunRecord) -> Vec<String> {
    above(scenario, record, ceiling_with)
}

/// Takes the `ceiling` as an argument, so that tests can pass a wrong one.
fn above(
    scenario: &Scenario,
    record: &RunRecord,
    ceiling: impl Fn(&Circumstances, Leeway) -> u64,
) -> Vec<String> {
    let is_undisturbed = scenario.script.is_empty()
        && scenario.links.partitions.is_empty()
        && scenario.versions.len() == 1
        && record.changes == 0;
    if !is_undisturbed {
        return Vec::new();
    }
    let keys = scenario.keys.iter().zip(&record.overshoot).enumerate();
    let above = |(key, (limit, overshoot)): (usize, (&usize, &KeyOvershoot))| {
        let spec = scenario.truth[*limit];
        // The proof covers only algorithms with a continuous refill.
        if !spec.algorithm.is_bucket() {
            return None;
        }
        let most = ceiling(&circumstances(scenario, record, &spec), spec.leeway);
        // The proof assumes clocks without drift.
        let most = most.saturating_add(drift_units(scenario, &spec));
        (overshoot.units() > most).then(|| {
            format!("key {key} overshoots by {} units; the ceiling is {most}", overshoot.units())
        })
    };
    keys.filter_map(above).collect()
}

fn circumstances(scenario: &Scenario, record: &RunRecord, spec: &LimitSpec) -> Circumstances {
    Circumstances {
        members: scenario.nodes,
        rate: spec.rate,
        burst: spec.burst,
        sync_interval_ns: scenario.sync_interval_ns,
        acknowledged_within_ns: record.acknowledged_ns,
        held_ns: spec.max_wait_ns,
    }
}

/// The extra units that the fastest clock refills during a run, compared with true time.
fn drift_units(scenario: &Scenario, spec: &LimitSpec) -> u64 {
    let fastest = scenario.clocks.iter().map(|clock| clock.rate_ppm).max().unwrap_or(0);
    // A slow clock refills nothing extra.
    let fastest = u128::try_from(fastest).unwrap_or(0);
    let run_ns = u128::from(scenario.warm_up_ns + scenario.last_ns() + scenario.quiet_ns);
    let units = run_ns * u128::from(spec.rate.count) * fastest;
    let units = units.div_ceil(u128::from(spec.rate.period_ns.max(1)) * 1_000_000);
    u64::try_from(units).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attack::Attack;
    use crate::scenario::SimAlgorithm;
    use crate::simulation::Simulation;

    /// Makes three nodes overshoot slightly.
    const ATTACK: &str = "N=3 seed=415314 burst=1000 window=1000 wait=20 delay=1000 \
                          jitter=0 loss=0 ask=0:2:0:8:360:109215:10000 \
                          ask=21541:7:0:959:1:88369:-2000 ask=22946:7:0:9:582:46705:-2000 \
                          ask=34101:7:0:469:1:90142:-2000 ask=41971:7:0:469:1:88369:0";

    /// No node withholds an acknowledgement for its single check.
    const ONE_CHECK: &str = "N=3 seed=1 burst=1000 window=1000 wait=5 delay=1000 \
                             jitter=500 loss=0 ask=0:1:0:1:1:0:0";

    #[test]
    fn only_an_overshoot_above_the_ceiling_is_a_violation() {
        let scenario = Attack::parse(ATTACK).unwrap().scenario();
        let record = Simulation::run(scenario.clone()).unwrap();
        let units = record.overshoot[0].units();
        assert!(units > 0, "the attack causes no overshoot: replace it with another find");
        assert_eq!(above(&scenario, &record, |_, _| units), Vec::<String>::new());
        assert_eq!(above(&scenario, &record, |_, _| units - 1).len(), 1);
        assert_eq!(record.violations, []);
        // The ceiling of a single node is too low for this cluster.
        let of_one =
            |it: &Circumstances, leeway| ceiling_with(&Circumstances { members: 1, ..*it }, leeway);
        assert_eq!(above(&scenario, &record, of_one).len(), 1);
    }

    #[test]
    fn the_ceiling_does_not_cover_windows_and_logs() {
        let scenario = Attack::parse(ATTACK).unwrap().scenario();
        let record = Simulation::run(scenario.clone()).unwrap();
        assert!(above(&scenario.by(SimAlgorithm::SlidingLog), &record, |_, _| 0).is_empty());
    }

    #[test]
    fn the_ceiling_does_not_cover_runs_with_an_unreachable_peer() {
        let scenario = Attack::parse(ATTACK).unwrap().scenario();
        let mut record = Simulation::run(scenario.clone()).unwrap();
        record.changes = 1;
        assert!(above(&scenario, &record, |_, _| 0).is_empty());
    }

    #[test]
    fn the_time_of_the_slowest_acknowledgement_is_measured() {
        let attack = Attack::parse(ONE_CHECK).unwrap();
        let slow = |delay_us| {
            let record = Simulation::run(Attack { delay_us, ..attack.clone() }.scenario()).unwrap();
            record.acknowledged_ns
        };
        let (fast_ns, slow_ns) = (slow(1_000), slow(20_000));
        assert!((2_000_000..4_000_000).contains(&fast_ns), "{fast_ns}");
        assert!((40_000_000..60_000_000).contains(&slow_ns), "{slow_ns}");
    }

    #[test]
    fn a_fast_clock_refills_more() {
        let mut scenario = Attack::parse(ATTACK).unwrap().scenario();
        let spec = LimitSpec::balanced(1000, 1000, 1_000_000_000);
        assert_eq!(drift_units(&scenario, &spec), 0);
        scenario.drift(0, -100);
        assert_eq!(drift_units(&scenario, &spec), 0);
        scenario.drift(1, 100);
        assert_eq!(drift_units(&scenario, &spec), 1);
    }
}
