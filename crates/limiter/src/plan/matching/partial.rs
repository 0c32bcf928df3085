//! Matches a caller of whom an operator has given only some values. A value that was not given
//! fails no condition.

use compact::SortedSet;

use super::index::Matches;
use super::matcher::{Conditions, Matcher, RuleIndex, address_of};
use super::routes::{LENIENT, STRICT};
use super::values::{MatchedLists, value_of};
use crate::model::Request;

/// What may have stood before a bare path. The routers take `HEAD` for `GET` too.
const METHODS: [&str; 6] = ["HEAD ", "POST ", "PUT ", "PATCH ", "DELETE ", "OPTIONS "];

impl Matcher {
    /// The rules whose conditions all `readings` fail, with each spelling in `endpoints`.
    pub(crate) fn ruled_out(
        &self,
        readings: &[Request<'_>],
        endpoints: &[&[u8]],
    ) -> Vec<RuleIndex> {
        let mut routes: Vec<Matches> = Vec::new();
        for endpoint in SortedSet::from_iter(endpoints).into_iter().filter(|it| !it.is_empty()) {
            let methods = if endpoint.starts_with(b"/") { &METHODS[..] } else { &[""] };
            for method in methods {
                let whole = [method.as_bytes(), endpoint].concat();
                routes.extend([STRICT, LENIENT].map(|it| self.index.matches_ignoring(&whole, it)));
            }
        }
        let lists: Vec<_> = readings.iter().map(|it| self.values.matches(it)).collect();
        let mut ruled_out = Vec::new();
        for (index, rule) in (0..=RuleIndex::MAX).zip(&self.rules) {
            let is_on_route =
                routes.is_empty() || routes.iter().any(|route| self.takes_route(index, route));
            let mut readings = readings.iter().zip(&lists);
            if !is_on_route || readings.all(|(request, lists)| fails_by_value(rule, request, lists))
            {
                ruled_out.push(index);
            }
        }
        ruled_out
    }
}

fn fails_by_value(rule: &Conditions, request: &Request<'_>, lists: &MatchedLists) -> bool {
    let mut attributes = rule.attributes.iter();
    let mut keys = rule.keys.iter().filter(|it| it.template.absent(request).next().is_none());
    let mut values = rule.values.iter().filter(|it| value_of(request, &it.name).is_some());
    attributes.any(|(name, wanted)| request.attribute(name).is_some_and(|it| it != wanted))
        || keys.any(|it| !it.contains(request))
        || values.any(|it| !it.holds(request, lists))
        || address_of(request).is_some_and(|it| !rule.covers(Some(it)))
}
