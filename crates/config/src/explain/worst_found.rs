//! Describes the worst overshoot that the simulator's adversarial search found. It is not a proven
//! bound, and the line `worst case` is the figure to plan with.

use std::fmt;

use limiter::Quota;
use limiter::internals::Leeway;

use crate::attack_results::{Find, SEARCHED, Searched, Worst, worst_found};
use crate::ceiling::ClusterProfile;
use crate::table::cluster::ClusterConfig;
use crate::warnings::Capacity;

/// The most units that a key gets at once from connected members that divide its quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WorstCase {
    pub(crate) units: u64,
    /// Only buckets have a proven bound.
    pub(super) is_estimate: bool,
}

impl WorstCase {
    /// Returns `None` if `quota` counts nothing.
    pub(crate) fn of(
        cluster: &ClusterConfig,
        profile: &ClusterProfile,
        leeway: Leeway,
        quota: &Quota,
    ) -> Option<Self> {
        let capacity = Capacity::of(quota)?.units;
        let ceiling = profile.ceiling(leeway, quota);
        let overshoot = ceiling.unwrap_or_else(|| {
            let price = leeway.price(profile.members, capacity);
            estimated_overshoot(profile.members, capacity).saturating_add(price)
        });
        let skips = !cluster.member.wait_for_late_peers;
        let units = profile.most_at_once(leeway, capacity, overshoot, skips);
        Some(Self { units, is_estimate: ceiling.is_none() })
    }
}

impl fmt::Display for WorstCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let about = if self.is_estimate { "about " } else { "" };
        write!(f, "{about}{}", self.units)
    }
}

/// From this burst upwards, overshoot is given as a fraction of the burst instead of in units.
const LARGE_BURST_MIN: u64 = 100;

/// What a limit counts, which decides the wording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OvershootUnit {
    /// The units of a token or leaky bucket.
    Units,
    /// The slots of a concurrency limit. The search runs only buckets, whose shares are the same.
    Slots,
}

impl OvershootUnit {
    /// The words for the unit, for the capacity, and for the bound of an exact node.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Units => ["units", "burst", "burst + rate x t"],
            Self::Slots => ["slots", "limit", "the limit"],
        }
    }
}

/// Returns the lines that describe the worst overshoot for this burst and cluster size.
pub(super) fn describe(members: usize, burst: u64, counted: OvershootUnit) -> Vec<String> {
    let [_, capacity, bound] = counted.words();
    if !has_worst_found(burst) {
        return vec![format!(
            "no figure for a {capacity} below {LARGE_BURST_MIN}; see `worst case`"
        )];
    }
    let [undisturbed, disturbed] = finds(members, burst);
    let Searched { date, commit, runs } = SEARCHED;
    let mut lines = vec![
        format!(
            "{} above {bound} while every node reached all others",
            undisturbed.describe(counted)
        ),
        format!("{} with partitions, crashes, pauses and restarts", disturbed.describe(counted)),
        format!("by {runs} runs of the simulator over all sizes, {date}, commit {commit}"),
    ];
    if counted == OvershootUnit::Slots {
        lines.push("the search used token buckets, which nodes share in the same way".into());
    }
    lines
}

/// Whether the finds say anything about this `burst`. All smaller ones share a single result, which
/// is that of some other limit.
pub fn has_worst_found(burst: u64) -> bool {
    burst >= LARGE_BURST_MIN
}

/// A guess at the overshoot of a quota without a ceiling: the worst found for large buckets, scaled
/// to its `capacity`, and the single unit that each peer may have in flight.
fn estimated_overshoot(members: usize, capacity: u64) -> u64 {
    let [undisturbed, _] = finds(members, capacity);
    undisturbed.units.saturating_add(members.saturating_sub(1) as u64)
}

/// The worst overshoot found for this burst and cluster size, in units: first while every member
/// reached all others, and then with partitions, crashes, pauses and restarts.
pub fn worst_overshoot(members: usize, burst: u64) -> [u64; 2] {
    if has_worst_found(burst) {
        return finds(members, burst).map(|find| find.units);
    }
    SELECTORS.map(|select| select(worst_found(members, |worst| select(worst).units)).units.into())
}

fn finds(members: usize, burst: u64) -> [ScaledFind; 2] {
    SELECTORS.map(|select| ScaledFind::new(select, members, burst))
}

const SELECTORS: [FindSelector; 2] = [|worst| worst.undisturbed, |worst| worst.disturbed];

/// Selects one scenario from the search results for a cluster size.
type FindSelector = fn(&Worst) -> Find;

/// A search result, scaled to one burst.
struct ScaledFind {
    units: u64,
    /// The overshoot in thousandths of the burst.
    permille: u32,
    members: usize,
    class: &'static str,
    seed: u64,
}

impl ScaledFind {
    fn new(select: FindSelector, members: usize, burst: u64) -> Self {
        let worst = worst_found(members, |worst| select(worst).permille);
        let Find { permille, class, seed, .. } = select(worst);
        let units = (u128::from(burst) * u128::from(permille)).div_ceil(1_000);
        let units = u64::try_from(units).unwrap_or(u64::MAX);
        Self { units, permille, members: worst.members, class, seed }
    }

    fn describe(&self, counted: OvershootUnit) -> String {
        let [unit, capacity, _] = counted.words();
        let part = format!("{}.{} % of the {capacity}; ", self.permille / 10, self.permille % 10);
        let Self { units, members, class, seed, .. } = self;
        format!("{units} {unit} ({part}{members} simulated nodes, scenario `{class}`, seed {seed})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_run_that_reproduces_the_result() {
        let words = describe(3, 250, OvershootUnit::Units);
        let worst = worst_found(3, |worst| worst.undisturbed.permille);
        let Find { permille, class, seed, .. } = worst.undisturbed;
        let units = (250 * u64::from(permille)).div_ceil(1_000);
        let want = format!(
            "{units} units ({}.{} % of the burst; {} simulated nodes, scenario `{class}`, \
             seed {seed}) above burst + rate x t while every node reached all others",
            permille / 10,
            permille % 10,
            worst.members
        );
        assert_eq!(words[0], want);
        assert!(words[2].contains("over all sizes"), "{words:?}");
    }

    #[test]
    fn small_bursts_have_their_own_figures() {
        let worst = worst_found(2, |worst| worst.undisturbed.units).undisturbed.units;
        assert_eq!(worst_overshoot(2, 99)[0], u64::from(worst));
        assert_eq!(describe(3, u64::MAX, OvershootUnit::Units).len(), 3);
    }
}
