//! The final invariant: at the end of a run, all nodes agree on the true level.

use super::Key;
use crate::clock::{MS, SECOND};
use crate::reading::Reading;
use crate::world::World;

/// The time that nodes need to converge after the last fault and request: two seconds to become
/// quiet and compare levels, one to take a new snapshot, and two to become quiet again, plus slack.
const AGREED_NS: u64 = 7 * SECOND;
/// Nodes do not repair a level that refills within this time.
const SOON_NS: u64 = 6 * SECOND;
/// Levels may differ by this much refill, because they are sent and read at different times.
const LATE_NS: u64 = 300 * MS;

impl World {
    /// Describes each key whose final levels differ from each other or from the truth.
    pub(super) fn disagreements(&self) -> Vec<String> {
        let (inspector, now_ns) = (&self.inspector, self.now_ns);
        let is_over = |at_ns: u64| at_ns == 0 || now_ns - at_ns >= AGREED_NS;
        if !inspector.compares || !is_over(inspector.trouble_ns) {
            return Vec::new();
        }
        let keys = inspector.keys.iter().enumerate();
        let resting = keys.filter(|(_, key)| is_over(key.asked_ns.max(key.admitted_ns)));
        resting.filter_map(|(place, key)| self.disagreement(place, key)).collect()
    }

    fn disagreement(&self, place: usize, key: &Key) -> Option<String> {
        let (inspector, now_ns) = (&self.inspector, self.now_ns);
        let levels: Vec<(usize, i128)> = self
            .readings(place)
            .iter()
            .map(|(node, Reading { level, .. })| (*node, *level))
            .collect();
        let truth = key.truth.clone().level_at(now_ns);
        let least = levels.iter().map(|(_, level)| *level).min()?;
        let most = levels.iter().map(|(_, level)| *level).max()?;
        if key.truth.full() - least <= key.truth.on_average(SOON_NS) {
            return None;
        }
        let apart_ns = (now_ns - key.truth.full_at_ns()) / 1_000_000 * inspector.drift_ppm;
        let apart = key.truth.ticks(1) + key.truth.on_average(LATE_NS + apart_ns);
        // While members are missing, a group with a full level repays only at its partition quota
        // of the rate. Overlapping groups together repay faster than the rate.
        let troubled_ns = inspector.troubled_ns - key.troubled_ns;
        let overlapped_ns = inspector.overlapped_ns - key.overlapped_ns;
        let above = apart + key.lost + key.truth.on_average(overlapped_ns);
        let below = apart + key.presumed + key.truth.on_average(SECOND + troubled_ns);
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
        Some(format!("key {place}: {what}: true level {}, nodes have {levels:?}", truth / unit))
    }
}
