//! Tells how full the store is, and which limit fills it.

use compact::SortedMap;

use super::evict::costs_little;
use super::{Resource, amounts, capacities};
use crate::model::BucketOwner;
use crate::plan::ActivePlan;
use crate::store::Store;

/// Hashes spread evenly, so the shards with this many buckets stand for all.
const SAMPLE_BUCKETS: usize = 8_192;

/// How full the tables are. See [`crate::Limiter::occupancy`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Occupancy {
    /// The thousandths that are in use, of the memory or of the entries, whichever is more. Room
    /// that is set aside for listed keys, or kept from a flooded limit, counts as used.
    pub used_permille: u64,
    /// The limit that holds the most, with its estimated thousandths of what all buckets take.
    pub largest: Option<(String, u64)>,
    /// The estimated thousandths of what all buckets take that can be evicted at little cost: keys
    /// that have used at most half, blocks that have ended, and shadow limits.
    #[doc(hidden)]
    pub evictable_permille: u64,
}

impl Store {
    pub(crate) fn occupancy(&self, plan: &ActivePlan) -> Occupancy {
        let (mut used, mut set_aside, mut listed) = ([0; 2], [0; 2], [0; 2]);
        let add = |sum: &mut [i64; 2], more: [i64; 2]| *sum = [sum[0] + more[0], sum[1] + more[1]];
        let (mut by_limit, mut buckets, mut sampled) = (SortedMap::<_, u64>::new(), 0, 0);
        let mut evictable = 0;
        for (index, shard) in self.shards.iter().enumerate() {
            let shard = shard.lock();
            add(&mut used, amounts(shard.used));
            if let Some(accounts) = &shard.accounts {
                add(&mut used, accounts.resources.each_ref().map(Resource::withheld));
            }
            add(&mut set_aside, capacities(plan.budget.listed(index)));
            if buckets >= SAMPLE_BUCKETS {
                continue;
            }
            sampled += 1;
            let now = self.now(shard.now_ns);
            for (id, record) in shard.table.records() {
                let Some(rule) = plan.rule(id.rule_number) else { continue };
                buckets += 1;
                *by_limit.entry(rule.limit_name()).or_default() +=
                    record.footprint().bytes() as u64;
                // During a reload, only another plan can read the shard's usage.
                if shard.generation == plan.generation && costs_little(plan, rule, id, &record, now)
                {
                    evictable += record.footprint().bytes() as u64;
                }
                if rule.owner_of(id.hash) == BucketOwner::Listed {
                    add(&mut listed, amounts(record.footprint()));
                }
            }
        }
        let shards = (self.shards() as u64).cast_signed();
        let permille = |at: usize| {
            let unused = (set_aside[at] - listed[at] * shards / sampled).max(0);
            ((used[at] + unused) * 1_000 / (capacities(plan.space)[at] * shards)).unsigned_abs()
        };
        let all: u64 = by_limit.values().sum();
        let largest = by_limit.into_iter().filter(|it| it.1 > 0).max_by_key(|it| it.1);
        Occupancy {
            used_permille: permille(0).max(permille(1)).min(1_000),
            largest: largest.map(|(name, bytes)| (name.to_owned(), bytes * 1_000 / all)),
            evictable_permille: evictable * 1_000 / all.max(1),
        }
    }
}
