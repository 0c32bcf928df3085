//! Marks the limits that each member keeps for itself.
//!
//! Their buckets count as on a standalone node. No delta, merge or partition quota knows of them.

use super::compiled::Plan;
use super::rule::Rule;

pub(super) const PER_NODE_EXACT: &str =
    "an exact limit holds for all nodes together; drop `per_node` or `exact`";
pub(super) const PER_NODE_OVERDRAFT: &str = "a limit that each node keeps for itself never waits \
     for its peers; drop `overdraft` and `when_late`, or else `per_node`";
pub(super) const PER_NODE_LOCKOUT: &str =
    "a block holds on all nodes, and this limit only on one; drop `lockout` or `per_node`";

impl Plan {
    /// Lets each member keep the limit `name` and its overrides for itself, which gives them new
    /// identities. N members then admit N times the limit, also in a partition.
    ///
    /// Bans and an operator's overrides reach every member. A reset, grant or refund changes only the
    /// bucket of the member that gets it.
    ///
    /// # Errors
    /// Fails if there is no such limit, or if it is exact, or has an overdraft or a lockout.
    pub fn with_per_node(mut self, name: &str) -> Result<Self, String> {
        let index = self.limit_index(name)?;
        let limit = self.limits()[index].clone();
        for rule in self.rules_of_mut(index) {
            if rule.is_exact {
                return Err(PER_NODE_EXACT.into());
            } else if rule.overdraft().is_some() {
                return Err(PER_NODE_OVERDRAFT.into());
            } else if rule.lockout.is_some() {
                return Err(PER_NODE_LOCKOUT.into());
            }
            rule.is_per_node = true;
            rule.id = rule.identity(&limit);
        }
        Ok(self)
    }

    /// Whether the rule with this number is one that each member keeps for itself.
    #[inline]
    pub(crate) fn is_per_node(&self, rule_number: u16) -> bool {
        self.rule(rule_number).is_some_and(Rule::is_per_node)
    }
}

impl Rule {
    /// Returns whether each member keeps the rule's limit for itself. See [`Plan::with_per_node`].
    pub fn is_per_node(&self) -> bool {
        self.is_per_node
    }

    /// Whether the members exchange its usage. Otherwise each has its own, or the leader has it.
    pub(crate) fn is_replicated(&self) -> bool {
        !self.is_per_node && !self.is_remote
    }
}
