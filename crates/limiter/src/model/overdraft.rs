//! What a member may admit before its peers know: the settings of a limit, and their result for one
//! quota.

use compact::SortedMap;

use super::fit::{BucketFit, Debtor, QuotaFit};
use super::quota::Quota;

/// Lets members answer honest keys from their own memory. See [`crate::Limit::with_overdraft`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overdraft {
    units: u32,
    when_late: WhenLate,
    overrides: SortedMap<usize, u32>,
    plans: SortedMap<String, u32>,
    fitting: Option<Box<Fitting>>,
}

/// Gives each quota of a limit the leeway that suits it, in place of an inherited one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fitting {
    /// That of the limit, its plans and its rows.
    pub fit: QuotaFit,
    /// That of each override.
    pub overrides: Vec<QuotaFit>,
    /// Whether the limit's own quota passes late although it is slow.
    pub is_own_late: bool,
}

/// An overdraft, and the quota that it was written for.
pub(crate) type WrittenUnits<'q> = (u32, &'q Quota);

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
    ///
    /// An override, plan or single key with a lower rate than the limit's gets [`WhenLate::Allow`] only
    /// if a minute refills its whole burst, and at least 30 units.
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

    /// Fits every quota that has no overdraft of its own.
    #[doc(hidden)]
    #[must_use]
    pub fn with_fitting(self, fitting: Fitting) -> Self {
        Self { fitting: Some(Box::new(fitting)), ..self }
    }

    /// Returns the value of [`Self::with_fitting`].
    #[doc(hidden)]
    pub fn fitting(&self) -> Option<&Fitting> {
        self.fitting.as_deref()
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

    /// The leeway of a bucket with `quota`, in the limit or its override `at`. It has the overdraft
    /// `own`, if one was written for it. Otherwise it may inherit from `parent`.
    pub(crate) fn leeway(
        &self,
        at: Option<usize>,
        own: Option<WrittenUnits<'_>>,
        parent: WrittenUnits<'_>,
        quota: &Quota,
    ) -> Leeway {
        let written = self.written_leeway(own.unwrap_or(parent), quota);
        if let Some(fitting) = self.fitting() {
            let fit = at.map_or(fitting.fit, |index| fitting.overrides[index]);
            return fit.leeway(quota, own.map(|_| written.overdraft));
        }
        let [bucket, usual] = [quota, parent.1].map(|it| BucketFit::of(it, Debtor::Key));
        if bucket.zip(usual).is_some_and(|(bucket, usual)| bucket.throttles(usual)) {
            return Leeway { when_late: WhenLate::Deny, ..written };
        }
        written
    }

    /// The leeway of `quota` whatever its rate, if it inherits `units` that were written for `parent`.
    pub(crate) fn written_leeway(
        &self,
        (units, parent): WrittenUnits<'_>,
        quota: &Quota,
    ) -> Leeway {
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

impl Fitting {
    /// The leeway of the limit's own `quota`.
    pub fn own_leeway(&self, quota: &Quota) -> Leeway {
        let leeway = self.fit.leeway(quota, None);
        if !self.is_own_late || BucketFit::of(quota, self.fit.debtor).is_none() {
            return leeway;
        }
        Leeway { overdraft: leeway.overdraft.max(1), when_late: WhenLate::Allow }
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
