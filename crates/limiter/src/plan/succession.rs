//! Decides which rules of a plan live on in the next one, with their buckets.

use hashbrown::HashMap;

use super::compiled::Plan;
use super::rule::Rule;

impl Plan {
    /// Returns the rules whose buckets a reload with `next` retires. The plans need not be active.
    #[doc(hidden)]
    pub fn dropped_by(&self, next: &Self) -> Vec<&Rule> {
        let successors: HashMap<_, _> = next.all_rules().map(|rule| (rule.id(), rule)).collect();
        let is_dropped = |rule: &&Rule| match successors.get(&rule.id()) {
            // `deny` and `unlimited` have the identity of a token bucket.
            Some(successor) => rule.parameters().is_some() && successor.parameters().is_none(),
            None => true,
        };
        self.all_rules().filter(is_dropped).collect()
    }
}
