//! Counts the calls that each entry of a list in `match` selects. A published list has names such
//! as `Code`, which honest clients send too.

use std::cmp::Reverse;

use compact::{CompactSort, SortedMap};
use limiter::internals::KEY_FIELD;
use limiter::{Decision, Plan};
use serde::Serialize;

use crate::compare::trace::{Masks, TraceCall, printable, printable_excerpt};

/// A crawler's name may stand at the end of a long user agent.
const EXAMPLE_CHARS_MAX: usize = 256;

/// The calls that one entry has matched.
#[derive(Clone, Debug, Serialize)]
pub struct EntryReport {
    /// The attribute, or `key`.
    pub field: String,
    /// The pattern or word.
    pub entry: String,
    /// The calls that it has matched.
    pub calls: u64,
    /// Those that the rule denied, or would have denied if it is a shadow.
    pub denied: u64,
    /// The value of the first call, shortened and made printable.
    pub example: String,
}

/// The rules that have `match`, by their names in a decision. Their lists bound the memory.
#[derive(Debug)]
pub(super) struct EntryCounts(SortedMap<String, CountsOfRule>);

#[derive(Debug)]
struct CountsOfRule {
    index: u16,
    /// By field, and then by entry.
    fields: SortedMap<String, SortedMap<String, EntryReport>>,
}

impl EntryCounts {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut rules = SortedMap::new();
        for (index, rule) in (0..=u16::MAX).zip(plan.rules()).filter(|(_, it)| !it.is_carried()) {
            let names = plan.selectors(rule).flat_map(|it| it.match_lists().into_keys());
            let fields: SortedMap<_, _> =
                names.map(|it| (it.to_owned(), SortedMap::new())).collect();
            if !fields.is_empty() {
                rules.insert(rule.label().to_owned(), CountsOfRule { index, fields });
            }
        }
        Self(rules)
    }

    pub(super) fn handle_decision(
        &mut self,
        plan: &Plan,
        call: &TraceCall,
        decision: &Decision<'_>,
        masks: &Masks,
    ) {
        for verdict in &decision.details {
            let Some(rule) = self.0.get_mut(verdict.limit_name) else { continue };
            for (field, entries) in &mut rule.fields {
                let value = call.text(field).unwrap_or_default();
                // An attribute such as the agent is long, and no secret unless the file says so.
                let example = || match field.as_str() {
                    KEY_FIELD => masks.shown_caller(plan, call),
                    _ => value.to_vec(),
                };
                for entry in plan.matched_entries(rule.index, field, value) {
                    let report = entries.entry(entry.to_owned()).or_insert_with(|| EntryReport {
                        field: printable_excerpt(field),
                        entry: printable_excerpt(entry),
                        calls: 0,
                        denied: 0,
                        example: printable(&String::from_utf8_lossy(&example()), EXAMPLE_CHARS_MAX),
                    });
                    report.calls += 1;
                    report.denied += u64::from(!verdict.allowed);
                }
            }
        }
    }

    /// The entries of the rule `name` that have matched, the most frequent first.
    pub(super) fn of_rule(&self, name: &str) -> Vec<EntryReport> {
        let Some(rule) = self.0.get(name) else { return Vec::new() };
        let mut entries: Vec<_> =
            rule.fields.values().flat_map(SortedMap::values).cloned().collect();
        entries.compact_sort_by_key(|it| Reverse(it.calls));
        entries
    }
}
