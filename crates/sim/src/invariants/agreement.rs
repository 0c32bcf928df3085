//! The final invariant: at the end of a run, all nodes agree on the true level.

use super::KeyTruth;
use crate::clock::{MS, SECOND};
use crate::reading::ObservedBucket;
use crate::simulation::Simulation;

/// The time that nodes need to converge after the last fault and request: two seconds to become
/// quiet and compare levels, one to take a new snapshot, and two to become quiet again, plus slack.
const AGREED_NS: u64 = 7 * SECOND;
/// Nodes do not repair a level that refills within this time.
const SOON_NS: u64 = 6 * SECOND;
/// Levels may differ by this much refill, because they are sent and read at different times.
const LATE_NS: u64 = 300 * MS;

impl Simulation {
    /// Describes each key whose final levels differ from each other or from the truth.
    pub(super) fn disagreements(&self) -> Vec<String> {
        let (inspector, now_ns) = (&self.inspector, self.now_ns);
        let is_over = |at_ns: u64| at_ns == 0 || now_ns - at_ns >= AGREED_NS;
        if !inspector.compares || !is_over(inspector.degraded_at_ns) {
            return Vec::new();
        }
        let keys = inspector.keys.iter().enumerate();
        let quiet = keys.filter(|(_, key)| is_over(key.requested_ns.max(key.admitted_ns)));
        quiet.filter_map(|(index, key)| self.disagreement(index, key)).collect()
    }

    fn disagreement(&self, index: usize, key: &KeyTruth) -> Option<String> {
        let (inspector, now_ns) = (&self.inspector, self.now_ns);
        let levels: Vec<(usize, i128)> = self
            .readings(index)
            .iter()
            .map(|(node, ObservedBucket { level, .. })| (*node, *level))
            .collect();
        let truth = key.truth.clone().level_at(now_ns);
        let least = levels.iter().map(|(_, level)| *level).min()?;
        let most = levels.iter().map(|(_, level)| *level).max()?;
        if key.truth.full() - least <= key.truth.on_average(SOON_NS) {
            return None;
        }
        let drift_ns = (now_ns - key.truth.full_at_ns()) / 1_000_000 * inspector.drift_ppm;
        let apart = key.truth.ticks(1) + key.truth.on_average(LATE_NS + drift_ns);
        // While members are missing, a group with a full level repays only at its partition quota
        // of the rate. Overlapping groups together repay faster than the rate.
        let degraded_ns = inspector.degraded_ns - key.degraded_ns;
        let overlapped_ns = inspector.overlapped_ns - key.overlapped_ns;
        let above = apart + key.lost + key.truth.on_average(overlapped_ns);
        let below = apart + key.truth.on_average(SECOND + degraded_ns);
        let what = if most - least > apart {
            "the levels do not converge"
        } else if most > truth + above {
            "the levels are too high"
        } else if least < truth - below {
            "the levels are too low"
        } else {
            return None;
        };
        let unit = key.truth.ticks(1);
        let levels: Vec<_> = levels.iter().map(|(node, level)| (*node, *level / unit)).collect();
        Some(format!("key {index}: {what}: true level {}, nodes have {levels:?}", truth / unit))
    }
}
