//! Chooses the overdraft and `when_late` that suit one quota in a fleet.
//!
//! An overdraft trades two errors. A small one makes a page load wait for the peers. A large one lets
//! a burst pass on every host, and the key is then denied until it has repaid that *price*.

use std::time::Duration;

use super::overdraft::{Leeway, WhenLate};
use super::quota::{Quota, Rate};

/// The calls of a page load.
const PAGE_UNITS: u32 = 8;
/// A lower rate per minute guards single actions, such as a login, and not page loads.
const PAGE_RATE_MIN: u64 = 30;
/// All visitors wait while a bucket that they share repays the price of `when_late`, so that must not
/// take longer.
const SHARED_REPAYMENT_MAX: Duration = Duration::from_secs(10);

/// What decides the leeway of a quota, besides the quota itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaFit {
    /// The size of the fleet.
    pub hosts: usize,
    /// Who repays the price.
    pub debtor: Debtor,
    /// Whether something besides the quota shows that it may guard a login.
    pub is_strict: bool,
    /// What the user has asked for. With `Allow`, only the rate decides.
    pub when_late: Option<WhenLate>,
}

/// Who is denied while a bucket repays its price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Debtor {
    /// The key that got the excess.
    Key,
    /// All visitors, because they share the bucket.
    Everybody,
}

impl QuotaFit {
    /// The fleet to allow for in doubt. It is the largest in which `100/min` affords a page load.
    pub const LARGE_FLEET: usize = 13;
    /// An overdraft that is never repaid is large if its price exceeds this fraction of the limit.
    pub const LARGE_PRICE_PART: u64 = 10;

    /// The fit of a limit that has only a name and a rate.
    pub fn new(hosts: usize) -> Self {
        Self { hosts, debtor: Debtor::Key, is_strict: false, when_late: None }
    }

    /// The leeway of `quota`. A `written` overdraft takes the place of the fitting one.
    pub fn leeway(self, quota: &Quota, written: Option<u32>) -> Leeway {
        let passes_late = self.passes_late(quota);
        // `when_late` needs an overdraft, so a further host must not undo what the user has asked for.
        let least = u32::from(passes_late && self.when_late.is_some());
        let overdraft = written.unwrap_or_else(|| self.overdraft(quota).max(least));
        let when_late = if passes_late && overdraft > 0 { WhenLate::Allow } else { WhenLate::Deny };
        Leeway { overdraft, when_late }
    }

    /// Whether `quota` gets [`WhenLate::Allow`], if it has an overdraft.
    pub fn passes_late(self, quota: &Quota) -> bool {
        BucketFit::of(quota, self.debtor).is_some_and(|bucket| match self.when_late {
            Some(WhenLate::Allow) => bucket.refills_quickly(),
            Some(WhenLate::Deny) => false,
            None => !self.may_guard_login(quota) && bucket.suits_when_late(self.hosts),
        })
    }

    /// Whether `quota` is strict, for any reason.
    pub fn may_guard_login(self, quota: &Quota) -> bool {
        self.is_strict
            || matches!(quota, Quota::LeakyBucket { queue: true, .. })
            || !BucketFit::of(quota, self.debtor).is_some_and(BucketFit::refills_quickly)
    }

    /// The largest overdraft whose price fits a window or log of `limit` units.
    pub fn window_overdraft_max(limit: u64, members: usize) -> u64 {
        limit / Self::LARGE_PRICE_PART / peers_of(members)
    }

    /// It is 0 if even one unit costs too much.
    fn overdraft(self, quota: &Quota) -> u32 {
        let most = match (BucketFit::of(quota, self.debtor), quota) {
            (Some(bucket), _) if peers_of(self.hosts) > bucket.price_max() => 0,
            // Even a pair should not double the tries of a login.
            (Some(bucket), _) if self.may_guard_login(quota) => {
                bucket.overdraft_max(self.hosts.max(Self::LARGE_FLEET))
            }
            (Some(bucket), _) => bucket.overdraft_max(self.hosts),
            (
                None,
                Quota::FixedWindow { limit, .. }
                | Quota::SlidingWindow { limit, .. }
                | Quota::SlidingLog { limit, .. },
            ) => Self::window_overdraft_max(*limit, self.hosts),
            (None, _) => 0,
        };
        u32::try_from(most.min(PAGE_UNITS.into())).expect("it is at most a page")
    }
}

/// A token or leaky bucket, for which to choose `overdraft` and `when_late`.
#[derive(Clone, Copy, Debug)]
pub struct BucketFit {
    /// The refill.
    pub rate: Rate,
    /// The capacity, at least 1.
    pub burst: u64,
    /// Who repays the price.
    pub debtor: Debtor,
}

impl BucketFit {
    /// Returns `None` unless `quota` is such a bucket.
    pub fn of(quota: &Quota, debtor: Debtor) -> Option<Self> {
        match *quota {
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                Some(Self { rate, burst, debtor })
            }
            _ => None,
        }
    }

    /// The largest overdraft whose price fits. A file may always ask for one unit, as for a first login.
    pub fn overdraft_max(self, members: usize) -> u64 {
        (self.price_max() / peers_of(members)).min(self.burst).max(1)
    }

    /// An overdraft's price fits if it is repaid within a minute. A key may also double its burst,
    /// however long it then waits.
    pub fn price_max(self) -> u64 {
        match self.debtor {
            Debtor::Key => self.burst.max(self.refill_per_minute()),
            Debtor::Everybody => self.refill_per_minute(),
        }
    }

    /// `when_late` costs a burst for each peer. A key may have to repay that for minutes, but a
    /// whole site must not.
    pub fn suits_when_late(self, members: usize) -> bool {
        let price = self.burst.saturating_mul(peers_of(members));
        self.refills_quickly()
            && (self.debtor == Debtor::Key || price <= self.refill_in(SHARED_REPAYMENT_MAX))
    }

    /// Whether this bucket is slow, and also slower than `other`.
    pub(super) fn throttles(self, other: Self) -> bool {
        let scaled = |one: Rate, by: Rate| u128::from(one.count) * u128::from(by.period_ns);
        !self.refills_quickly() && scaled(self.rate, other.rate) < scaled(other.rate, self.rate)
    }

    /// Whether the burst is that of page loads, which alone are worth the price of `when_late`.
    fn refills_quickly(self) -> bool {
        self.refill_per_minute() >= self.burst.max(PAGE_RATE_MIN)
    }

    fn refill_per_minute(self) -> u64 {
        self.refill_in(Duration::from_mins(1))
    }

    fn refill_in(self, time: Duration) -> u64 {
        let scaled = u128::from(self.rate.count) * time.as_nanos();
        u64::try_from(scaled / u128::from(self.rate.period_ns)).unwrap_or(u64::MAX)
    }
}

/// A single member counts as a pair, because a second one may join.
fn peers_of(members: usize) -> u64 {
    members.saturating_sub(1).max(1) as u64
}
