//! Tests the conditions that rules have on one field, apart from all their other conditions.

use super::matcher::{Matcher, RuleIndex};
use crate::model::{KEY_FIELD, Request};

impl Matcher {
    /// Whether any of `rules` names the field in `attributes`, `match`, `present` or `absent`.
    pub(crate) fn tests_field(&self, rules: &[RuleIndex], name: &str) -> bool {
        rules.iter().any(|index| {
            let rule = &self.rules[usize::from(*index)];
            rule.attributes.iter().any(|(it, _)| it == name)
                || rule.values.iter().any(|it| it.name == name)
        })
    }

    /// For each of `rules`, whether `value` meets those conditions. An empty value is absent.
    pub(crate) fn accept_value(&self, rules: &[RuleIndex], name: &str, value: &[u8]) -> Vec<bool> {
        let mut request = Request::check(b"", b"");
        if name == KEY_FIELD {
            request.key = value;
        } else if !value.is_empty() {
            request.attributes.push((name.as_bytes(), value));
        }
        let lists = self.values.matches(&request);
        let mut accepted = Vec::with_capacity(rules.len());
        for index in rules {
            let rule = &self.rules[usize::from(*index)];
            let mut exact = rule.attributes.iter().filter(|(it, _)| it == name);
            let mut others = rule.values.iter().filter(|it| it.name == name);
            accepted.push(
                exact.all(|(_, wanted)| request.attribute(name) == Some(wanted))
                    && others.all(|condition| condition.holds(&request, &lists)),
            );
        }
        accepted
    }
}
