//! Finds the buckets whose parameters a reload of the tables changes.
//!
//! The reload compares the tables before it takes any lock. A shard then converts only those
//! buckets, so checks wait for the customers that changed, and not for the size of the table.

use super::Customers;
use crate::bucket::Parameters;
use crate::model::{BucketId, Quota};
use crate::plan::rule::Rule;

/// The buckets that had other parameters under the previous plan.
#[derive(Debug, Default)]
pub(crate) struct CustomerMoves {
    /// In the order of the shards, after [`Self::sort`].
    moves: Vec<CustomerMove>,
    parameters: Vec<Parameters>,
}

#[derive(Clone, Copy, Debug)]
struct CustomerMove {
    hash: u64,
    rule_number: u16,
    /// An index into [`CustomerMoves::parameters`].
    from: u32,
}

impl CustomerMoves {
    /// Compares two versions of a rule that counts. If its own quota `has_changed`, a bucket
    /// without a move counts as having had the old one, so every old row needs a move.
    pub(crate) fn add(&mut self, old: &Rule, new: &Rule, has_changed: bool) {
        let is_same = !has_changed && old.customers_digest() == new.customers_digest();
        let Some(of_rule) = old.parameters().filter(|_| !is_same) else { return };
        let (before, after) = (old.customers.as_deref(), new.customers.as_deref());
        if before.or(after).is_none() {
            return;
        }
        let first = self.parameters.len();
        self.parameters.push(of_rule.clone());
        if let Some(Customers { allowances, ages_by, .. }) = before {
            let of_plans = ages_by.iter().map(|at| allowances[(*at)?].parameters());
            self.parameters.extend(of_plans.map(|it| it.unwrap_or(of_rule).clone()));
        }

        let mut push = |hash, from: usize| {
            let from = u32::try_from(from).expect("fewer than 2^16 rules have 2^16 plans each");
            self.moves.push(CustomerMove { hash, rule_number: old.rule_number, from });
        };
        // A row gives a period its billing day, even if its quota equals that of the limit.
        let lacks_day =
            |rule: &Rule, hash| rule.parameters_of(hash).is_some_and(Parameters::is_unlisted);
        let has_moved = |hash| {
            counted_by(old, hash) != counted_by(new, hash)
                || (lacks_day(old, hash) && !lacks_day(new, hash))
        };
        for (hash, plan) in before.iter().flat_map(|it| it.index.entries()) {
            if has_changed || has_moved(hash) {
                push(hash, first + 1 + plan.index());
            }
        }
        let is_new = |hash| before.is_none_or(|it: &Customers| it.index.find(hash).is_none());
        for (hash, _) in after.iter().flat_map(|it| it.index.entries()) {
            if !has_changed && is_new(hash) && has_moved(hash) {
                push(hash, first);
            }
        }
    }

    /// Call this after the last [`Self::add`].
    pub(crate) fn sort(&mut self) {
        self.moves.sort_unstable_by_key(|it| shard_order(it.hash));
        self.moves.shrink_to_fit();
    }

    /// The previous parameters of the bucket `hash`, if it has moved.
    pub(crate) fn find(&self, hash: u64) -> Option<&Parameters> {
        let at = self.moves.binary_search_by_key(&shard_order(hash), |it| shard_order(it.hash));
        Some(&self.parameters[self.moves[at.ok()?].from as usize])
    }

    /// The buckets of the shard `index` that have moved, with their previous parameters.
    pub(crate) fn in_shard(
        &self,
        index: usize,
        shard_of: impl Fn(u64) -> usize,
    ) -> impl ExactSizeIterator<Item = (BucketId, &Parameters)> {
        let start = self.moves.partition_point(|it| shard_of(it.hash) < index);
        let end = self.moves.partition_point(|it| shard_of(it.hash) <= index);
        self.moves[start..end].iter().map(|&CustomerMove { hash, rule_number, from }| {
            (BucketId { rule_number, hash }, &self.parameters[from as usize])
        })
    }
}

/// The quota by which the usage of the bucket `hash` ages.
fn counted_by(rule: &Rule, hash: u64) -> &Quota {
    rule.customers.as_ref().and_then(|it| it.counting_quota(hash)).unwrap_or(&rule.quota)
}

/// The store chooses a shard by the middle bits of the hash.
fn shard_order(hash: u64) -> u64 {
    hash.rotate_left(32)
}
