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
    /// Adds the moves between two versions of a rule, of which `new` counts. `has_changed` says whether
    /// the rule's own quota has changed.
    ///
    /// A bucket without a move counts as having had the old rule's own parameters if those have changed,
    /// and otherwise its present ones. A move corrects that assumption:
    ///
    /// | the rule itself | a key with a row in the old table | a key whose row is new |
    /// |---|---|---|
    /// | has changed | always moves | needs no move |
    /// | is the same | moves if it [counts differently](counts_differently) | likewise |
    pub(crate) fn add(&mut self, old: &Rule, new: &Rule, has_changed: bool) {
        // Equal digests save the walk through both tables.
        if !has_changed && old.customers_digest() == new.customers_digest() {
            return;
        }
        // A rule that counted nothing has no buckets.
        let Some(of_rule) = old.parameters() else { return };
        if old.customers.is_none() && new.customers.is_none() {
            return;
        }
        let of_rule_at = self.parameters.len();
        self.parameters.push(of_rule.clone());

        if let Some(old_table) = &old.customers {
            let of_plans_at = self.parameters.len();
            self.parameters.extend(ageing_parameters(old_table, of_rule).cloned());
            for (hash, plan) in old_table.index.entries() {
                if has_changed || counts_differently(old, new, hash) {
                    self.push(old, hash, of_plans_at + plan.index());
                }
            }
        }
        // A key without an old row had the rule's own parameters, as a change of the rule assumes.
        if has_changed {
            return;
        }
        let Some(new_table) = &new.customers else { return };
        for hash in new_table.hashes() {
            if !has_row(old, hash) && counts_differently(old, new, hash) {
                self.push(old, hash, of_rule_at);
            }
        }
    }

    /// Records that the bucket `hash` of `rule` had the parameters at the index `from`.
    fn push(&mut self, rule: &Rule, hash: u64, from: usize) {
        let from = u32::try_from(from).expect("fewer than 2^16 rules have 2^16 plans each");
        self.moves.push(CustomerMove { hash, rule_number: rule.rule_number, from });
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

/// The parameters by which usage ages in each plan of `table`. `of_rule` are those of its limit.
fn ageing_parameters<'a>(
    table: &'a Customers,
    of_rule: &'a Parameters,
) -> impl Iterator<Item = &'a Parameters> {
    table.ages_by.iter().map(move |ages_by| {
        let of_plan = ages_by.and_then(|plan| table.allowances[plan].parameters());
        of_plan.unwrap_or(of_rule)
    })
}

fn has_row(rule: &Rule, hash: u64) -> bool {
    rule.customers.as_ref().is_some_and(|table| table.index.find(hash).is_some())
}

/// Whether the bucket `hash` has another quota under `new` than under `old`.
fn counts_differently(old: &Rule, new: &Rule, hash: u64) -> bool {
    counted_by(old, hash) != counted_by(new, hash)
}

/// The quota by which the usage of the bucket `hash` ages.
fn counted_by(rule: &Rule, hash: u64) -> &Quota {
    rule.customers.as_ref().and_then(|it| it.counting_quota(hash)).unwrap_or(&rule.quota)
}

/// The store chooses a shard by the middle bits of the hash.
fn shard_order(hash: u64) -> u64 {
    hash.rotate_left(32)
}
