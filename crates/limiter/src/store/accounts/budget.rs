//! Works out what a plan means for the memory of each shard.

use hashbrown::HashSet;

use crate::bucket::{Footprint, Parameters, Space, Spent};
use crate::model::{BucketOwner, EXACT_LISTED_PERCENT, ExactUsage};
use crate::plan::{ActivePlan, BucketHasher, MemoryBudget, Plan, Rule};
use crate::store::{Store, StoreBounds};

/// Listed keys get at most this many quarters of a shard set aside, so that other keys have some.
const LISTED_QUARTERS_MAX: u32 = 3;
/// With a table, this fraction of a shard awaits the customers that are added during a flood.
const NEW_ROWS_PART: u32 = 64;

impl Store {
    /// Completes `plan` with the capacity of these shards, and with its budget.
    pub(crate) fn with_budget(&self, mut plan: ActivePlan, hasher: &BucketHasher) -> ActivePlan {
        // A check can change this at any time. If it does so later, the next sweep comes here again.
        let has_per_request = plan.uses_per_request();
        plan.space = self.bounds.space(&plan, self.shards());
        let listed = self.set_aside(&plan, hasher);
        let mut owners: HashSet<_> = stored_rules(&plan).map(|rule| rule.owner).collect();
        owners.extend(listed.first().map(|_| BucketOwner::Listed));
        // The new keys of a lenient limit pass without a row, so it keeps some for its heavier keys.
        let shares_rows =
            owners.len() > 1 || stored_rules(&plan).any(|it| plan.is_lenient(it) && !it.shadow);
        let is_contested = shares_rows || stored_rules(&plan).any(|it| it.evicts && !it.shadow);
        let calm = |of: fn(&Space) -> u32| match is_contested {
            true => (of(&plan.space) - listed.iter().map(of).max().unwrap_or(0)) / 4 * 3,
            false => of(&plan.space),
        };
        plan.budget = MemoryBudget {
            has_per_request,
            limits: owners.iter().filter(|it| matches!(it, BucketOwner::Limit(_))).count(),
            is_contested,
            shares_rows,
            calm: Space { entries: calm(|it| it.entries), cells: calm(|it| it.cells) },
            calm_rows: usize::from(match (shares_rows, owners.contains(&BucketOwner::Shadow)) {
                (false, _) => self.rows_max,
                (true, false) => self.rows_max / 8 * 7,
                (true, true) => self.rows_max / 4,
            }),
            listed: listed.into(),
        };
        plan
    }

    /// What each shard sets aside for listed keys. The result is empty without any.
    fn set_aside(&self, plan: &ActivePlan, hasher: &BucketHasher) -> Vec<Space> {
        let enforced = || enforced_rules(plan);
        let most = listed_max(plan.space);
        let mut listed = Vec::new();
        if enforced().any(|rule| rule.customers.is_some()) {
            let [entries, cells] =
                [plan.space.entries, plan.space.cells].map(|it| it / NEW_ROWS_PART);
            listed.resize(self.shards(), Space { entries, cells });
        }
        for rule in enforced() {
            let hash_of = |key: &Vec<u8>| hasher.hash_listed(rule.id, &rule.template, key);
            let in_table = rule.customers.iter().flat_map(|it| it.hashes());
            for hash in plan.keys_of(rule).iter().map(hash_of).chain(in_table) {
                let footprint = spent_footprint(rule.allowance_of(hash).parameters());
                listed.resize(self.shards(), Space::default());
                let Space { entries, cells } = &mut listed[self.shard_of(hash)];
                *entries = (*entries + footprint.entries).min(most.entries);
                let sum = u64::from(*cells) + footprint.all_cells();
                *cells = u32::try_from(sum.min(most.cells.into())).expect("the sum is clamped");
            }
        }
        listed
    }
}

impl StoreBounds {
    /// See [`crate::StoreConfig::listed_percent`]. It adds 5 % for uneven shards.
    pub(crate) fn listed_percent(self, plan: &Plan) -> u64 {
        let shards = self.shards(plan);
        let most = listed_max(self.space(plan, shards));
        let (mut entries, mut cells, mut exact_bytes) = (0, 0, 0);
        for rule in enforced_rules(plan) {
            let in_table = rule.customers.iter().flat_map(|it| it.plan_sizes());
            for (keys, parameters) in
                in_table.chain([(plan.keys_of(rule).len(), rule.parameters())])
            {
                let each = spent_footprint(parameters);
                if rule.is_exact && self.is_member {
                    // The voters store each time of a log with its units.
                    let row = ExactUsage::NOTHING.table_bytes() + 2 * each.heap_bytes as usize;
                    exact_bytes += (keys * row) as u64 * u64::from(each.entries);
                } else {
                    entries += keys as u64 * u64::from(each.entries);
                    cells += keys as u64 * each.all_cells();
                }
            }
        }
        let of_voters = exact_bytes * 100 / (self.memory_bytes / 100 * EXACT_LISTED_PERCENT).max(1);
        let percent = |need: u64, most: u32| need * 105 / (u64::from(most) * shards as u64).max(1);
        percent(entries, most.entries).max(percent(cells, most.cells)).max(of_voters)
    }
}

/// The rules that may have buckets in this node's store.
fn stored_rules(plan: &Plan) -> impl Iterator<Item = &Rule> {
    plan.all_rules().filter(|rule| match rule.is_carried() {
        true => plan.uses_per_request(),
        false => rule.parameters().is_some() && !rule.is_remote,
    })
}

/// Those of them that can list keys, and deny. A plan rule has the keys of its limit.
fn enforced_rules(plan: &Plan) -> impl Iterator<Item = &Rule> {
    stored_rules(plan).filter(|rule| !rule.shadow && rule.named_plan().is_none())
}

/// The most that a shard with `space` sets aside.
fn listed_max(space: Space) -> Space {
    let part = |all: u32| all * LISTED_QUARTERS_MAX / 4;
    Space { entries: part(space.entries), cells: part(space.cells) }
}

/// What a bucket takes when it is spent.
fn spent_footprint(parameters: Option<&Parameters>) -> Footprint {
    parameters.map_or(Footprint::NONE, |it| Spent::Nothing.growth(it, it.capacity()))
}
