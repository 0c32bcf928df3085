//! Marks the limits that each member keeps for itself.
//!
//! Their buckets count as on a standalone node. No delta, merge or partition quota knows of them.

use super::compiled::Plan;
use super::rule::Rule;

impl Plan {
    /// Whether the rule with this number is one that each member keeps for itself.
    #[inline]
    pub(crate) fn is_per_node(&self, rule_number: u16) -> bool {
        self.rule(rule_number).is_some_and(Rule::is_per_node)
    }
}

impl Rule {
    /// Returns whether each member keeps the rule's limit for itself. See [`crate::Limit::with_per_node`].
    pub fn is_per_node(&self) -> bool {
        self.is_per_node
    }

    /// Whether the members exchange its usage. Otherwise each has its own, or the leader has it.
    pub(crate) fn is_replicated(&self) -> bool {
        !self.is_per_node && !self.is_remote
    }
}
