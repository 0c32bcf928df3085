//! What a member may admit before its peers know: the settings of a limit, and their result for one
//! quota.

use std::collections::BTreeMap;

use super::quota::Quota;

/// Lets members answer honest keys from their own memory. See [`crate::Limit::with_overdraft`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overdraft {
    units: u32,
    when_late: WhenLate,
    overrides: BTreeMap<usize, u32>,
    plans: BTreeMap<String, u32>,
}

/// What happens to a check that the known level covers, but that cannot wait for the peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WhenLate {
    /// It is denied with [`crate::Reason::Share`].
    #[default]
    Deny,
    /// It passes, unless its cost is above the overdraft or its key was recently denied.
    Allow,
}

/// An [`Overdraft`] as it applies to one quota. The default gives a member nothing beyond its share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leeway {
    /// The units of a quiet key that a member admits without a wait or a message.
    pub overdraft: u32,
    /// Only a token or leaky bucket with an overdraft has [`WhenLate::Allow`].
    pub when_late: WhenLate,
}

impl Overdraft {
    /// Gives the limit an overdraft of `units`. Its overrides and plans inherit it. A smaller burst
    /// gets a smaller overdraft in proportion, but at least one unit.
    pub fn new(units: u32) -> Self {
        Self { units, ..Self::default() }
    }

    /// Sets what the limit's token and leaky buckets do when the peers are late.
    #[must_use]
    pub fn with_when_late(self, when_late: WhenLate) -> Self {
        Self { when_late, ..self }
    }

    /// Gives the override at `index` of [`crate::Limit::overrides`] its own overdraft.
    #[must_use]
    pub fn with_override(mut self, index: usize, units: u32) -> Self {
        self.overrides.insert(index, units);
        self
    }

    /// Gives the [`crate::CustomerPlan`] of this `name` its own overdraft.
    #[must_use]
    pub fn with_plan(mut self, name: &str, units: u32) -> Self {
        self.plans.insert(name.to_owned(), units);
        self
    }

    /// Returns the overdraft of the limit itself.
    pub fn units(&self) -> u32 {
        self.units
    }

    /// Returns the value of [`Self::with_when_late`].
    pub fn when_late(&self) -> WhenLate {
        self.when_late
    }

    /// Returns the value of [`Self::with_override`], if there is one.
    pub fn of_override(&self, index: usize) -> Option<u32> {
        self.overrides.get(&index).copied()
    }

    /// Returns the value of [`Self::with_plan`], if there is one.
    pub fn of_plan(&self, name: &str) -> Option<u32> {
        self.plans.get(name).copied()
    }

    pub(crate) fn override_indices(&self) -> impl Iterator<Item = usize> {
        self.overrides.keys().copied()
    }

    /// Whether some plan has an overdraft of its own above 0.
    pub(crate) fn has_plan_units(&self) -> bool {
        self.plans.values().any(|units| *units > 0)
    }

    /// The leeway of `quota`, which inherits an overdraft of `units` that was written for `parent`.
    pub(crate) fn leeway(&self, units: u32, parent: &Quota, quota: &Quota) -> Leeway {
        let Some(burst) = burst_of(quota).filter(|_| units > 0) else { return Leeway::default() };
        let parent_burst = burst_of(parent).unwrap_or(burst);
        let units = u128::from(parent_burst.min(units.into()));
        let reduced = units * u128::from(burst.min(parent_burst)) / u128::from(parent_burst.max(1));
        let is_bucket = matches!(quota, Quota::TokenBucket { .. } | Quota::LeakyBucket { .. });
        Leeway {
            overdraft: u32::try_from(reduced.max(1)).expect("it is at most `units`"),
            when_late: if is_bucket { self.when_late } else { WhenLate::Deny },
        }
    }
}

impl Leeway {
    /// Returns the units that `members` can admit above a limit of `burst` through these settings.
    /// That comes on top of the overshoot of their shares.
    pub fn price(self, members: usize, burst: u64) -> u64 {
        self.unseen_max(burst).saturating_mul(members.saturating_sub(1) as u64)
    }

    /// The most units that one member can have in flight through these settings.
    pub(crate) fn unseen_max(self, burst: u64) -> u64 {
        match self.when_late {
            WhenLate::Deny => self.overdraft.into(),
            WhenLate::Allow => burst,
        }
    }
}

/// The units that `quota` admits at once, if it can have an overdraft.
fn burst_of(quota: &Quota) -> Option<u64> {
    match *quota {
        Quota::TokenBucket { burst, .. } | Quota::LeakyBucket { burst, .. } => Some(burst),
        Quota::FixedWindow { limit, .. }
        | Quota::SlidingWindow { limit, .. }
        | Quota::SlidingLog { limit, .. } => Some(limit),
        Quota::Concurrency { .. } | Quota::Carried | Quota::Deny | Quota::Unlimited => None,
    }
}
