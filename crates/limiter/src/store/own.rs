//! Keeps track of the buckets of one shard that have their own quota, or remembered usage.

use std::sync::Arc;

use compact::SortedMap;
use hashbrown::HashMap;

use crate::bucket::{Allowance, Footprint, Parameters};
use crate::model::{RuleNumber, Terms};
use crate::remembered::Remembered;

/// The cells that a bucket pays for its own quota.
pub(super) const OWN_CELLS: u32 = 4;
/// The cells of one distinct set of per-request parameters.
pub(super) const TERMS_CELLS: u32 = 9;
/// What one remembered usage takes.
pub(super) const REMEMBERED_ROW: Footprint = Footprint { cells: 4, ..Footprint::NONE };

#[derive(Debug)]
pub(super) struct OwnQuotas {
    buckets: u32,
    /// Buckets with equal per-request parameters share them. The number counts those buckets.
    by_terms: HashMap<Terms, (Arc<Allowance>, u32)>,
    /// At most the horizon of any level with its own quota.
    pub(super) horizon_ns: u64,
    /// By the hash of the bucket, whose rule changes with the plan that a check names.
    pub(super) remembered: SortedMap<u64, (RuleNumber, Remembered)>,
    /// The usages in all of those.
    pub(super) remembered_len: usize,
}

impl Default for OwnQuotas {
    fn default() -> Self {
        Self {
            buckets: 0,
            by_terms: HashMap::new(),
            horizon_ns: u64::MAX,
            remembered: SortedMap::new(),
            remembered_len: 0,
        }
    }
}

impl OwnQuotas {
    pub(super) fn find(&self, terms: Terms) -> Option<Arc<Allowance>> {
        self.by_terms.get(&terms).map(|(quota, _)| Arc::clone(quota))
    }

    /// Records that one more bucket has `quota`.
    pub(super) fn add(&mut self, quota: &Arc<Allowance>) {
        self.buckets += 1;
        self.horizon_ns = self.horizon_ns.min(horizon_ns(quota));
        if let Some(terms) = quota.terms() {
            self.by_terms.entry(terms).or_insert_with(|| (Arc::clone(quota), 0)).1 += 1;
        }
    }

    pub(super) fn remove(&mut self, quota: &Allowance) {
        self.buckets -= 1;
        let Some(terms) = quota.terms() else { return };
        let (_, buckets) = self.by_terms.get_mut(&terms).expect("the quota was added");
        *buckets -= 1;
        if *buckets == 0 {
            self.by_terms.remove(&terms);
            self.by_terms.shrink_to(self.by_terms.len() * 3 / 2);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buckets == 0 && self.remembered.is_empty()
    }

    pub(super) fn cells(&self) -> u32 {
        let distinct = u32::try_from(self.by_terms.len()).expect("each has a bucket");
        self.buckets * OWN_CELLS + distinct * TERMS_CELLS
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_terms.allocation_size()
            + self.by_terms.len() * size_of::<Allowance>()
            + self.remembered_len * REMEMBERED_ROW.bytes()
    }
}

/// The longest time that a level with `quota` may go unread.
pub(super) fn horizon_ns(quota: &Allowance) -> u64 {
    quota.parameters().and_then(Parameters::level).map_or(u64::MAX, |level| level.horizon_ns())
}
