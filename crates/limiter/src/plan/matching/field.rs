//! Tests the conditions that rules have on one field, apart from all their other conditions.

use compact::SortedSet;

use super::matcher::{Matcher, RuleIndex};
use crate::model::Request;

impl Matcher {
    /// Whether any of `rules` names the field in `attributes`, `match`, `present` or `absent`.
    pub(crate) fn tests_field(&self, rules: &[RuleIndex], name: &str) -> bool {
        rules.iter().any(|index| {
            let rule = &self.rules[usize::from(*index)];
            rule.attributes.iter().any(|(it, _)| it == name)
                || rule.values.iter().any(|it| it.name == name)
        })
    }

    /// The `rules` in which `value` fails one of those conditions. An empty value is absent.
    pub(crate) fn failed_by(
        &self,
        rules: &[RuleIndex],
        name: &str,
        value: &[u8],
    ) -> SortedSet<RuleIndex> {
        let mut request = Request::check(b"", b"");
        request.set_field(name, value).expect("an empty request has room");
        let lists = self.values.matches(&request);
        let mut failed = SortedSet::new();
        for index in rules {
            let rule = &self.rules[usize::from(*index)];
            let mut exact = rule.attributes.iter().filter(|(it, _)| it == name);
            let mut others = rule.values.iter().filter(|it| it.name == name);
            if exact.any(|(_, wanted)| request.attribute(name) != Some(wanted))
                || others.any(|condition| !condition.holds(&request, &lists))
            {
                failed.insert(*index);
            }
        }
        failed
    }
}
