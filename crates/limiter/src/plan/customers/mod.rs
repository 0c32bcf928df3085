//! Gives the keys of one limit the quotas that a table lists for them.
//!
//! A customer's bucket is an ordinary bucket of the limit. Only its parameters differ, and they
//! follow from the bucket's hash. Deltas, saved usage and reservations therefore need not know the
//! table, and a change of plan is a change of parameters like any other.

mod ageing;
mod index;
mod moves;
mod succession;
mod table;

use self::index::CustomerIndex;
pub(crate) use self::moves::CustomerMoves;
pub use self::table::{
    CUSTOMER_KEY_BYTES_MAX, CUSTOMER_PLANS_MAX, CUSTOMERS_MAX, CustomerError, CustomerPlan,
    CustomerPlanId, CustomerTable, CustomerTableBuilder,
};
use super::fingerprint::customer_plan_digest;
use super::identity::BucketHasher;
use super::template::KeyTemplate;
use crate::bucket::{Allowance, Parameters};
use crate::model::{Leeway, Quota};

/// A limit's table, compiled for checks.
#[derive(Debug)]
pub(crate) struct Customers {
    pub(super) table: CustomerTable,
    /// One for each plan of the table.
    allowances: Vec<Allowance>,
    /// The leeway of each plan, as the digest has it.
    stated: Vec<Leeway>,
    /// For each plan, see [`ageing::choose`].
    ages_by: Vec<Option<usize>>,
    /// The plan with the largest capacity, if any counts.
    widest: Option<usize>,
    /// Empty until the plan becomes active, because the hashes depend on the limiter's secret.
    index: CustomerIndex,
    /// See [`super::Rule::customers_digest`].
    pub(super) digest: Option<u64>,
    /// Like `digest`, but only of the keys.
    pub(crate) keys_digest: u64,
}

impl Customers {
    /// `own` are the parameters of the limit.
    pub(super) fn new(table: CustomerTable, own: &Parameters) -> Result<Self, String> {
        let allowances = table.plans().iter().map(|plan| Allowance::new(&plan.quota));
        let allowances: Vec<_> = allowances.collect::<Result<_, _>>()?;
        let capacities = allowances.iter().map(|it| it.parameters().map(Parameters::capacity));
        let widest = (0..).zip(capacities).filter_map(|(at, units)| Some((units?, at))).max();
        let widest = widest.map(|(_, at)| at);
        let mut ages_by = ageing::choose(table.plans(), &allowances, own);
        table.paused.iter().for_each(|(plan, by)| ages_by[plan.index()] = Some(by.index()));
        let stated = vec![Leeway::default(); allowances.len()];
        let index = CustomerIndex::new(0);
        Ok(Self { table, allowances, stated, ages_by, widest, index, digest: None, keys_digest: 0 })
    }

    /// Gives each plan of the table its leeway, and the one for the digest.
    pub(super) fn set_leeways(&mut self, leeways: &[(Leeway, Leeway)]) {
        for (allowance, (leeway, _)) in self.allowances.iter_mut().zip(leeways) {
            allowance.set_leeway(*leeway);
        }
        self.stated = leeways.iter().map(|(_, stated)| *stated).collect();
    }

    /// Hashes every key as a check of the rule `id` would.
    pub(super) fn activate(&mut self, hasher: &BucketHasher, id: u64, template: &KeyTemplate) {
        let digest_of = |at: usize| customer_plan_digest(&self.table.plans()[at], self.stated[at]);
        let with_ageing = |(at, ages_by): (usize, &Option<usize>)| {
            digest_of(at) ^ ages_by.filter(|it| *it != at).map_or(0, digest_of)
        };
        let plan_digests: Vec<_> = self.ages_by.iter().enumerate().map(with_ageing).collect();
        let of_segment = |(key, plan)| {
            let hashes = hasher.hash_spellings(id, template, &template.request_of(key));
            hashes.into_iter().map(move |hash| (hash, plan))
        };
        let from_path = self.table.rows().take_while(|_| template.path_fields().next().is_some());
        let segments: Vec<_> = from_path.flat_map(of_segment).collect();
        let mut index = CustomerIndex::new(self.table.len() + segments.len());
        let mut digest = 0_u64;
        for (key, plan) in self.table.rows() {
            let hash = hasher.hash_listed(id, template, key);
            index.insert(hash, plan);
            digest = digest.wrapping_add(hasher.hash_row(hash, plan_digests[plan.index()]));
        }
        self.keys_digest = index.entries().map(|(hash, _)| hash).fold(0, u64::wrapping_add);
        // A row that is spelt like the segment keeps its own plan.
        for (hash, plan) in segments {
            if index.find(hash).is_none() {
                index.insert(hash, plan);
            }
        }
        (self.index, self.digest) = (index, Some(digest));
    }

    /// The quota of the bucket `hash`, if the table lists its key.
    #[inline]
    pub(super) fn allowance(&self, hash: u64) -> Option<&Allowance> {
        self.index.find(hash).map(|plan| &self.allowances[plan.index()])
    }

    /// The parameters by which the usage of the bucket `hash` ages, unless they are the limit's.
    #[inline]
    pub(super) fn parameters_of(&self, hash: u64) -> Option<&Parameters> {
        self.allowances[self.ageing_plan(hash)?].parameters()
    }

    #[inline]
    fn ageing_plan(&self, hash: u64) -> Option<usize> {
        self.ages_by[self.index.find(hash)?.index()]
    }

    /// The position of [`Self::plan`] in the table.
    #[inline]
    pub(super) fn plan_index(&self, hash: u64) -> Option<usize> {
        self.index.find(hash).map(CustomerPlanId::index)
    }

    /// The plan of the bucket `hash`, if the table lists its key.
    pub(super) fn plan(&self, hash: u64) -> Option<&CustomerPlan> {
        self.index.find(hash).map(|plan| &self.table.plans()[plan.index()])
    }

    /// The quota behind [`Self::parameters_of`].
    pub(crate) fn counting_quota(&self, hash: u64) -> Option<&Quota> {
        self.counting_quota_at(self.plan_index(hash)?)
    }

    /// The same for the keys of the plan at `index`.
    pub(super) fn counting_quota_at(&self, index: usize) -> Option<&Quota> {
        Some(&self.table.plans()[self.ages_by[index]?].quota)
    }

    /// The hashes of all listed buckets.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.index.entries().map(|(hash, _)| hash)
    }

    /// The number of keys in each plan, with its parameters if it counts.
    pub(crate) fn plan_sizes(&self) -> impl Iterator<Item = (usize, Option<&Parameters>)> {
        self.table.plan_sizes().into_iter().zip(self.allowances.iter().map(Allowance::parameters))
    }

    /// Where the lookup of `hash` begins, for a prefetch.
    #[inline]
    pub(crate) fn address(&self, hash: u64) -> usize {
        self.index.address(hash)
    }

    /// The parameters of every plan that counts.
    pub(super) fn parameters(&self) -> impl Iterator<Item = &Parameters> {
        self.allowances.iter().filter_map(Allowance::parameters)
    }

    /// The parameters with the largest capacity.
    pub(super) fn widest(&self) -> Option<&Parameters> {
        self.allowances[self.widest?].parameters()
    }
}
