//! Light usage that a node *holds back* in a [tally](super::tally) while members are missing.
//!
//! Usage in a partition normally takes a hot state, unreplicated usage, and a row of the later merge. Most
//! keys of a flood come only once, and their usage has refilled long before that merge. So a bucket with
//! plenty left stays bare, and no sync round publishes its tally. That ends in one of three ways:
//!
//! - The tally [expires](Tally::has_expired), once 1/N of the refill has repaid it.
//! - The cluster is whole again, and the next round publishes it, unless it is a single [sample](super::sampling).
//! - Something opens the bucket, as a heavier key does. The usage is then [set apart](HeldUsage).

use super::bare::{BareBucket, BareLevel};
use super::group::GroupView;
use super::hot::HotState;
use super::local::BucketReading;
use super::parameters::Parameters;
use super::peers::ShardPeers;
use super::share::{ApartBucket, Share};
use super::tally::Tally;
use super::unreplicated::Deduction;
use crate::algorithm::Now;
use crate::model::Wait;

/// The usage of a held tally, as it would stand had it been unreplicated from the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HeldUsage {
    /// The ticks of it that the common level still lacks, and must get back.
    pub(super) in_level: i128,
    /// The ticks that the group still owes. The level has taken the whole refill meanwhile, of which only
    /// n/N was the group's.
    pub(super) owed: i128,
}

impl HeldUsage {
    /// `missing` is what the level lacks after these `ticks`. Once it is full, that is minus the refill
    /// that has overflowed since.
    pub(super) fn new(ticks: i128, missing: i128, group: &GroupView) -> Self {
        let refill = (ticks - missing).max(0);
        let repaid = refill * group.reach as i128 / group.size as i128;
        Self { in_level: missing.clamp(0, ticks), owed: (ticks - repaid).max(0) }
    }
}

/// The share of a bare bucket, on a node that is apart from some members.
pub(crate) struct BareShare<'p> {
    share: Share,
    parameters: &'p Parameters,
    hash: u64,
}

impl<'p> BareShare<'p> {
    /// The share of `bucket`, which has this `tally`. `None` means that the bucket must be opened.
    pub(crate) fn new(
        bucket: &BareLevel<'_>,
        tally: &Tally,
        parameters: &'p Parameters,
        peers: &ShardPeers,
        now: Now,
    ) -> Option<Self> {
        let missing = i128::from(bucket.missing());
        let mut held = HeldUsage::default();
        if !peers.group.is_whole() {
            // A check would restart the level's refill, and so forget for how long it has been full.
            let has_refilled = missing == 0 && tally.unpublished > 0;
            if has_refilled || !tally.is_held(parameters) {
                return None;
            }
            held =
                HeldUsage::new(parameters.ticks(tally.unpublished.into()), missing, &peers.group);
        }
        let hot = HotState::from_tally(tally, now.ns);
        let apart = ApartBucket {
            parameters,
            hash: tally.hash,
            common_level: parameters.full() - missing + held.in_level,
            unreplicated: held.owed,
            deduction: Deduction { ticks: held.owed, remainder: 0 },
            hot: Some(&hot),
        };
        Some(Self { share: apart.share(peers, now), parameters, hash: tally.hash })
    }

    /// Whether the node may spend `cost` units without asking its peers.
    pub(crate) fn covers(&self, cost: u64) -> bool {
        self.share.node_may_spend(self.parameters.ticks(cost))
    }

    /// See [`Share::lifts_isolation`].
    pub(crate) fn lifts_isolation(&self) -> bool {
        self.share.lifts_isolation()
    }

    pub(crate) fn spend(&mut self, cost: u64) {
        self.share.spend(self.parameters.ticks(cost));
    }

    /// Reads what the group has left of `bucket`.
    pub(crate) fn read(&self, bucket: &BareLevel<'_>) -> BucketReading {
        BucketReading {
            remaining: self.share.remaining(self.parameters),
            reset_after: self.share.until_idle(self.parameters),
            ..bucket.read()
        }
    }

    /// The time until the group has `units` of `bucket`, or until the whole cluster is expected to.
    pub(crate) fn until_covered(
        &self,
        units: u64,
        bucket: &BareLevel<'_>,
        peers: &ShardPeers,
        now_ns: u64,
    ) -> Wait {
        let in_group =
            self.share.until_covered(self.parameters, units, &peers.group.view, self.hash);
        let in_whole = bucket.test(units).map_or(Wait::ZERO, |(_, wait)| wait);
        in_group.min(in_whole.max(peers.sync.conditions.until_whole(now_ns)))
    }
}

/// The same share for a *new key*, which has a full bucket and asks for no more than its overdraft. Most
/// checks of a flood are such, and a [`BareShare`] would double their work in the limiter.
pub(crate) struct FreshShare {
    /// The units that the node's group has.
    units: u64,
    reach: u64,
    size: u64,
    lifts_isolation: bool,
}

impl FreshShare {
    /// Returns `None` unless it covers `cost`, and the node is apart only because members are missing.
    #[inline]
    pub(crate) fn new(
        hash: u64,
        cost: u64,
        parameters: &Parameters,
        peers: &ShardPeers,
        now_ns: u64,
    ) -> Option<Self> {
        let (group, conditions) = (&*peers.group, &peers.sync.conditions);
        let is_plain =
            conditions.is_alive(now_ns) && conditions.inherited_missing(now_ns).is_none();
        if !is_plain || group.is_whole() || cost > parameters.leeway.overdraft.into() {
            return None;
        }
        let are_all_linked = conditions.are_all_linked(now_ns);
        let burst = parameters.capacity();
        Some(Self {
            units: if are_all_linked { burst } else { group.units_of(parameters, burst, hash) },
            reach: group.reach as u64,
            size: group.size as u64,
            lifts_isolation: are_all_linked && !conditions.may_be_isolated(),
        })
    }

    /// See [`Share::lifts_isolation`].
    pub(crate) fn lifts_isolation(&self) -> bool {
        self.lifts_isolation
    }

    /// Reads what the group has left of `bucket` after `spent` units, which its part of the refill repays.
    #[inline]
    pub(crate) fn read(&self, bucket: &BareLevel<'_>, spent: u64) -> BucketReading {
        let level = bucket.algorithm();
        let ticks = u128::from(spent * level.per_unit()) * u128::from(self.size);
        let refill = u64::try_from(ticks.div_ceil(self.reach.into()));
        BucketReading {
            remaining: self.units - spent,
            reset_after: refill.map_or(Wait::NEVER, |it| level.wait(it)),
            ..bucket.read()
        }
    }
}
