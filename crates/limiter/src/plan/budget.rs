//! What a plan means for the memory of each shard. `store/accounts.rs` has the rules.

use hashbrown::HashSet;

use super::compiled::Plan;
use super::identity::BucketHasher;
use crate::bucket::{Footprint, Space};
use crate::model::BucketOwner;

/// Listed keys get at most this many quarters of a shard set aside, so that other keys have some.
const LISTED_QUARTERS_MAX: u32 = 3;
/// With a table, this fraction of a shard awaits the customers that are added during a flood.
const NEW_ROWS_PART: u32 = 64;

/// The owners that compete for the shards, and the load below which none can be short.
#[derive(Debug, Default)]
pub(crate) struct MemoryBudget {
    /// The enforced limits whose keys the callers choose.
    pub(crate) limits: usize,
    /// Whether there are several owners, or an enforced limit evicts.
    pub(crate) is_contested: bool,
    /// What each shard sets aside for listed keys. It is empty without any.
    listed: Box<[Space]>,
    /// A shard that holds no more than this needs no accounts.
    pub(crate) calm: Space,
    /// The same for its rows.
    pub(crate) calm_rows: usize,
}

impl MemoryBudget {
    /// Divides `shards` that each have `space` and `rows_max`.
    pub(crate) fn new(
        (plan, hasher): (&Plan, &BucketHasher),
        (shards, space, rows_max): (usize, Space, usize),
        shard_of: impl Fn(u64) -> usize,
    ) -> Self {
        let (most, mut listed) = (Self::listed_max(space), Vec::<Space>::new());
        if plan.stored_rules().any(|rule| rule.customers.is_some() && !rule.shadow) {
            let [entries, cells] = [space.entries, space.cells].map(|it| it / NEW_ROWS_PART);
            listed.resize(shards, Space { entries, cells });
        }
        plan.visit_listed(hasher, |hash, footprint| {
            listed.resize(shards, Space::default());
            let Space { entries, cells } = &mut listed[shard_of(hash)];
            *entries = (*entries + footprint.entries).min(most.entries);
            let sum = u64::from(*cells) + footprint.all_cells();
            *cells = u32::try_from(sum.min(most.cells.into())).expect("the sum is clamped");
        });
        let mut owners: HashSet<_> = plan.stored_rules().map(|rule| rule.owner).collect();
        owners.extend(listed.first().map(|_| BucketOwner::Listed));
        let is_contested =
            owners.len() > 1 || plan.stored_rules().any(|it| it.evicts && !it.shadow);
        let calm = |of: fn(&Space) -> u32| match is_contested {
            true => (of(&space) - listed.iter().map(of).max().unwrap_or(0)) / 4 * 3,
            false => of(&space),
        };
        Self {
            limits: owners.iter().filter(|it| matches!(it, BucketOwner::Limit(_))).count(),
            is_contested,
            calm: Space { entries: calm(|it| it.entries), cells: calm(|it| it.cells) },
            calm_rows: match (is_contested, owners.contains(&BucketOwner::Shadow)) {
                (false, _) => rows_max,
                (true, false) => rows_max / 8 * 7,
                (true, true) => rows_max / 4,
            },
            listed: listed.into(),
        }
    }

    /// The most that a shard with `space` sets aside.
    pub(crate) fn listed_max(space: Space) -> Space {
        let part = |all: u32| all * LISTED_QUARTERS_MAX / 4;
        Space { entries: part(space.entries), cells: part(space.cells) }
    }

    /// What the shard at `index` sets aside.
    pub(crate) fn listed(&self, index: usize) -> Space {
        self.listed.get(index).copied().unwrap_or_default()
    }

    /// Whether every owner may have another row, in a shard that has `used` and `hot_rows`.
    #[inline(always)]
    pub(crate) fn has_calm_rows(&self, used: Footprint, hot_rows: usize) -> bool {
        hot_rows.max(used.unreplicated.into()) < self.calm_rows && used.has_few_hot_bytes()
    }
}
