//! The figures that a run yields for each rule.

use compact::SortedMap;
use serde::Serialize;

use super::blocks::LockoutFigures;
use crate::exact::WorstWindow;
use crate::units::percent;

/// Fewer needless denials of one key may be chance, whatever part of its checks they are.
const KEY_DENIALS_MIN: u64 = 5;

/// The figures of one limit, override or plan.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct RuleFigures {
    /// The checks that it applied to and that got a decision.
    pub(super) checks: u64,
    /// The units above its limit in the worst window of the worst key. An exact limiter has 0.
    pub(super) overshoot: f64,
    /// That window, even if no key has exceeded the limit. `None` means that it has no bucket.
    #[serde(skip)]
    pub(super) worst_window: Option<WorstWindow>,
    /// Whether that window has the turns of a queue, and not the times of the answers.
    #[serde(skip)]
    pub(super) is_by_turns: bool,
    /// The whole units of an overshoot that a node still ignored when it had to know of them.
    pub(super) lasting_overshoot: Option<f64>,
    /// The overshoot of the same checks on nodes that share nothing, if several nodes got load.
    pub(super) unconnected_overshoot: Option<f64>,
    pub(super) honest_checks: u64,
    pub(super) honest_denied: u64,
    /// The key that lost the largest part of its honest checks, if any lost [`KEY_DENIALS_MIN`].
    pub(super) worst_key: Option<KeyDenials>,
    /// The checks that are not honest only because the test sent some of their key's too late.
    #[serde(skip)]
    pub(super) spoiled: u64,
    /// The checks that only another rule keeps from being honest.
    #[serde(skip)]
    pub(super) crowded_out: u64,
    /// The reasons that the nodes gave for these denials.
    pub(super) honest_denied_by_reason: SortedMap<String, u64>,
    /// The keys that an exact limiter denies at least once.
    pub(super) keys_above: KeysAbove,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lockout: Option<LockoutFigures>,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) timeline: Vec<Slice>,
}

/// The honest checks of one key.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct KeyDenials {
    pub(super) honest_checks: u64,
    pub(super) honest_denied: u64,
}

impl KeyDenials {
    pub(super) fn percent(self) -> f64 {
        percent(self.honest_denied, self.honest_checks)
    }
}

/// Keys that ask for more than their limit, and their units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct KeysAbove {
    pub(super) keys: u64,
    pub(super) asked: u128,
    pub(super) admitted: u128,
    pub(super) exact: u128,
}

/// The checks that were sent in one step of the run.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Slice {
    pub(super) from_ms: u64,
    pub(super) admitted: u64,
    /// Without those of `honest_denied`.
    pub(super) denied: u64,
    pub(super) honest_denied: u64,
    /// The units of the keys above their limit, as the cluster and an exact limiter admit them.
    pub(super) units_above: u128,
    pub(super) exact_units_above: u128,
    pub(super) p99_ms: f64,
}

impl RuleFigures {
    /// `needless` is the reason of a needless denial.
    pub(super) fn count(&mut self, slice: usize, is_admitted: bool, needless: Option<&str>) {
        self.checks += 1;
        let slice = &mut self.timeline[slice];
        match needless {
            Some(reason) => {
                slice.honest_denied += 1;
                *self.honest_denied_by_reason.entry(reason.into()).or_default() += 1;
            }
            None if is_admitted => slice.admitted += 1,
            None => slice.denied += 1,
        }
    }

    pub(super) fn count_window(&mut self, window: WorstWindow, is_by_turns: bool) {
        self.overshoot = self.overshoot.max(window.overshoot);
        // Of equal overshoots, the window with more units says more.
        let rank = |it: WorstWindow| (it.overshoot.ceil(), it.passed);
        if self.worst_window.is_none_or(|worst| rank(window) > rank(worst)) {
            (self.worst_window, self.is_by_turns) = (Some(window), is_by_turns);
        }
    }

    pub(super) fn count_key(&mut self, key: KeyDenials) {
        self.honest_checks += key.honest_checks;
        self.honest_denied += key.honest_denied;
        if key.honest_denied >= KEY_DENIALS_MIN
            && self.worst_key.is_none_or(|worst| key.percent() > worst.percent())
        {
            self.worst_key = Some(key);
        }
    }

    pub(super) fn count_above(
        &mut self,
        slice: usize,
        units: u128,
        is_admitted: bool,
        is_exact: bool,
    ) {
        let [admitted, exact] = [is_admitted, is_exact].map(|it| units * u128::from(it));
        let (above, slice) = (&mut self.keys_above, &mut self.timeline[slice]);
        above.asked += units;
        above.admitted += admitted;
        above.exact += exact;
        slice.units_above += admitted;
        slice.exact_units_above += exact;
    }
}
