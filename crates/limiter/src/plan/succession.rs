//! Decides which rules of a plan live on in the next one, with their buckets.

use hashbrown::HashMap;

use super::compile::PlanError;
use super::compiled::Plan;
use super::rule::{Rule, RuleAt};
use crate::model::NAME_BYTES_MAX;

impl Plan {
    /// Returns the rules whose buckets a reload with `next` drops. The plans need not be active.
    #[doc(hidden)]
    pub fn dropped_by(&self, next: &Self) -> Vec<&Rule> {
        let successors: HashMap<_, _> = next.all_rules().map(|rule| (rule.id, rule)).collect();
        let is_dropped = |rule: &&Rule| match successors.get(&rule.id) {
            // `deny` and `unlimited` have the identity of a token bucket.
            Some(successor) => rule.parameters().is_some() && successor.parameters().is_none(),
            None => true,
        };
        self.all_rules().filter(is_dropped).collect()
    }

    /// Gives overrides the identities that they had under other names, given or derived. Peers,
    /// files and voters know a rule only by its identity, so the usage stays everywhere.
    ///
    /// # Errors
    /// Fails if no override can have had such a name, or if two would share their buckets.
    #[doc(hidden)]
    pub fn with_original_names<'n>(
        mut self,
        names: impl IntoIterator<Item = (RuleAt, &'n str)>,
    ) -> Result<Self, PlanError> {
        for (at, name) in names {
            let is_printable = name.bytes().all(|it| matches!(it, b' '..=b'~'));
            if !is_printable || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
                let message = format!(
                    "`original_name` is not 1 to {NAME_BYTES_MAX} printable ASCII characters; \
                     copy it from `rlnode diff --show-keys`"
                );
                return Err(PlanError { at, with: None, message });
            }
            let index = self.index_of(at);
            self.rules[index].original_name = Some(name.into());
            self.rules[index].id = self.rules[index].identity(&self.limits()[at.limit]);
            self.fingerprints.take();
        }
        self.check_identities()?;
        Ok(self)
    }

    fn check_identities(&self) -> Result<(), PlanError> {
        let mut seen = HashMap::new();
        for rule in &self.rules {
            if let Some(other) = seen.insert(rule.id, rule.at) {
                let message = "these overrides would share their usage; `original_name` must \
                               differ from the names and original names of the others";
                return Err(PlanError { at: rule.at, with: Some(other), message: message.into() });
            }
        }
        Ok(())
    }
}
