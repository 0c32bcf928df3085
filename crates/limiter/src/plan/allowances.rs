//! Finds the quota of a bucket among those of its rule and of the rule's table.

use super::named::fixed;
use super::rule::Rule;
use crate::bucket::{Allowance, Parameters};

impl Rule {
    /// The quota of the bucket `hash`: that of its row in the table, or else the rule's.
    #[inline(always)]
    pub(crate) fn allowance_of(&self, hash: u64) -> &Allowance {
        self.fixed.unwrap_or_else(|| self.unfixed_allowance_of(hash))
    }

    /// The same, for a rule that [suits the short path](Self::suits_short_path).
    #[inline(always)]
    pub(crate) fn unfixed_allowance_of(&self, hash: u64) -> &Allowance {
        match &self.customers {
            None => &self.allowance,
            Some(customers) => {
                customers.allowance(hash).unwrap_or_else(|| self.unlisted_allowance())
            }
        }
    }

    #[inline]
    fn unlisted_allowance(&self) -> &Allowance {
        self.unlisted.as_ref().and_then(fixed).unwrap_or(&self.allowance)
    }

    /// The parameters of the bucket `hash`. In a plan that counts nothing, its usage ages by them.
    #[inline]
    pub(crate) fn parameters_of(&self, hash: u64) -> Option<&Parameters> {
        self.customers.as_ref().and_then(|it| it.parameters_of(hash)).or_else(|| self.parameters())
    }

    /// The rule's own parameters, and those of every plan in its table.
    pub(crate) fn all_parameters(&self) -> impl Iterator<Item = &Parameters> {
        self.parameters().into_iter().chain(self.customers.iter().flat_map(|it| it.parameters()))
    }

    /// Of [`Self::all_parameters`], those with the largest capacity. Nodes exchange the usage of
    /// all buckets in their ticks, because those can express any of it.
    pub(crate) fn widest(&self) -> Option<&Parameters> {
        let (own, listed) =
            (self.parameters()?, self.customers.as_ref().and_then(|it| it.widest()));
        Some(listed.filter(|it| it.capacity() > own.capacity()).unwrap_or(own))
    }
}
