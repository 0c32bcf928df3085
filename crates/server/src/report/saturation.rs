//! Warns when a member's replication is near its ceiling, or beyond it.

/// Above this load, a peak of traffic or a merge saturates the replication thread.
const BUSY_PERCENT_MAX: u64 = 70;
/// A large round may exceed the sync interval a little.
const BEHIND_MS_MAX: u64 = 1_000;

/// What is wrong with a member's replication, and what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaturationWarning {
    /// What is wrong. It has no figure, so that the warnings of all members add up to one.
    pub problem: &'static str,
    /// What to do.
    pub remedy: &'static str,
}

/// Returns the warnings of a member with this load of its replication thread, and this delay of its
/// sync rounds. `is_saturated` also holds on an idle member, while a peer is far behind.
pub fn warnings(
    busy_percent: u64,
    behind_ms: u64,
    is_saturated: bool,
) -> impl Iterator<Item = SaturationWarning> {
    let busy = SaturationWarning {
        problem: "its replication thread is over 70 % busy",
        remedy: "give it a whole core; if it has one, follow \"Sizing\" in the manual",
    };
    let behind = SaturationWarning {
        problem: "its sync rounds are over a second behind, so the limits are less accurate",
        remedy: "look for a member whose replication thread is busy, or for a slow link",
    };
    let saturated = SaturationWarning {
        problem: "the cluster is saturated, so it notices a dead member later",
        remedy: "find the busy member with `rlnode status --fleet`, and see \"Too much traffic\" in \
                 the manual",
    };
    let busy = (busy_percent > BUSY_PERCENT_MAX).then_some(busy);
    let behind = (behind_ms > BEHIND_MS_MAX).then_some(behind);
    busy.into_iter().chain(behind).chain(is_saturated.then_some(saturated))
}

/// What to do while the members sample.
pub const SAMPLING_REMEDY: &str =
    "find the flood with `rlnode top`; the sampling ends by itself after it";

/// What a member says while only the debt of its samples is left.
pub const SAMPLED_NOTICE: &str =
    "sampling has ended, but a first burst may still be larger, while keys repay their samples";

/// Returns what it means that a member samples with this `weight`.
pub fn sampling_problem(weight: u64) -> String {
    format!(
        "counts a flood by sampling, with a weight of {weight}, so a key's first burst may be larger, \
         and `remaining` is an estimate"
    )
}
