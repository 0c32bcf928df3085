//! Errors and warnings about a policy that compiles, but does not limit what its writer expects.
//!
//! A lint speaks only if the file shows the fault, and stays silent where it cannot tell. Values can
//! be secrets, so a warning repeats none but hosts and endpoints. An error reaches the status through
//! a failed reload, and repeats none at all.

mod claims;
mod conditions;
mod dead;
mod escape;
mod idle;
mod listed;
mod node;
mod omission;
mod queues;
mod readings;
mod tiers;
mod values;

use std::cell::Cell;

use compact::SortedSet;
use limiter::internals::Rule;
use limiter::{Limit, Plan, Selector, Subject};
use wire::forwarded::{RequestReader, Source};

pub(crate) use self::conditions::{Conditions, endpoints_may_meet};
use self::listed::Allowed;
pub(crate) use self::readings::{WRITE_PATHS, as_counted, is_sent_path};
pub(crate) use self::values::lacks_source;
use crate::syntax::error::{WARNINGS_MAX, quoted};
use crate::table::count::counted_selector;
use crate::table::limits::LimitSettings;
use crate::table::selector::key_fields;

/// Warns about `plan`. `request` is the table `[request]` as the file has it.
pub(crate) fn for_policy(
    plan: &Plan,
    settings: &[LimitSettings],
    request: Option<&RequestReader>,
    allowed: &[Subject],
) -> Vec<String> {
    let has_tables = settings.iter().map(|it| it.customers.is_some());
    let policy = Policy::new(plan, has_tables, request, allowed);
    let mut warnings = Vec::from_iter(escape::warning(&policy));
    // The file is valid, so only the content of a list has made these rules dead.
    warnings.extend(policy.dead_rules().iter().map(|it| about(it.rule, &it.predicate)));
    warnings.extend(claims::warnings(&policy));
    warnings.extend(values::warnings(&policy));
    warnings.extend(idle::warnings(&policy));
    warnings.extend(node::warnings(&policy));
    warnings.extend(queues::warnings(&policy));
    warnings.extend(tiers::warnings(&policy));
    let more = warnings.len().saturating_sub(WARNINGS_MAX);
    warnings.truncate(WARNINGS_MAX);
    warnings.extend((more > 0).then(|| format!("{more} more warnings about rules without effect")));
    warnings
}

/// The limits of a file, and the sources of their values.
pub(crate) struct Policy<'p> {
    plan: &'p Plan,
    request: Option<&'p RequestReader>,
    limits: Vec<LintedLimit<'p>>,
    allowed: Allowed<'p>,
}

impl<'p> Policy<'p> {
    /// `has_tables` says for each limit of the file whether it has a table of customers.
    pub(crate) fn new(
        plan: &'p Plan,
        has_tables: impl Iterator<Item = bool>,
        request: Option<&'p RequestReader>,
        allowed: &'p [Subject],
    ) -> Self {
        let rules = plan.rules().chunk_by(|a, b| a.at().limit == b.at().limit);
        let limits = plan.limits().iter().zip(rules).zip(has_tables);
        let limits = limits.map(|((limit, rules), it)| LintedLimit::new(limit, rules, it));
        Self { plan, request, limits: limits.collect(), allowed: Allowed::new(allowed) }
    }

    /// The rules that no client can make apply.
    pub(crate) fn dead_rules(&self) -> Vec<Fault<'p>> {
        dead::faults(self)
    }

    /// The limits whose callers get past all limits by leaving out a value.
    pub(crate) fn omissions(&self) -> Vec<Fault<'_>> {
        omission::faults(self)
    }

    /// The rules that name only one reading of a path, and so fail if a gateway sends that path.
    pub(crate) fn partial_readings(&self, has_descriptors: bool) -> Vec<Fault<'p>> {
        readings::faults(self, has_descriptors)
    }

    /// The source that the file names for `field`, which is the key or an attribute.
    fn source(&self, field: &str) -> Option<&Source> {
        let request = self.request?;
        if field == Selector::KEY { request.key.as_ref() } else { request.attributes.get(field) }
    }
}

/// A proven fault of one rule.
pub(crate) struct Fault<'p> {
    pub(crate) rule: &'p Rule,
    /// Completes a sentence whose subject is the rule, and says what to do.
    predicate: String,
}

impl Fault<'_> {
    /// The message for the rule's line in the file.
    pub(crate) fn to_error(&self) -> String {
        let limit = format!("the limit {} {}", quoted(self.rule.limit_name()), self.predicate);
        match self.rule.at().override_index {
            Some(index) => format!("override {} of {limit}", index + 1),
            None => limit,
        }
    }
}

/// A limit, with its conditions decoded.
struct LintedLimit<'p> {
    limit: &'p Limit,
    rule: &'p Rule,
    conditions: Conditions<'p>,
    overrides: Vec<(&'p Rule, Conditions<'p>)>,
    /// The conditions in `count`, if the limit counts responses.
    counted: Option<Conditions<'p>>,
    key_fields: SortedSet<&'p str>,
    /// The rows are read later, and may have any quota. So may the plan that a check names.
    has_table: bool,
}

impl<'p> LintedLimit<'p> {
    fn new(limit: &'p Limit, rules: &'p [Rule], has_table: bool) -> Self {
        let overrides = limit.overrides().iter().map(|it| Conditions::new(&it.selector));
        Self {
            limit,
            rule: &rules[0],
            conditions: Conditions::new(limit.selector()),
            overrides: rules[1..].iter().zip(overrides).collect(),
            counted: counted_selector(&rules[0]).map(Conditions::new),
            key_fields: key_fields(limit.key()).collect(),
            has_table: has_table || limit.plan_attribute().is_some(),
        }
    }

    /// The conditions of the limit, of its `count` and of its overrides, each with their rule.
    fn all_conditions(&self) -> impl Iterator<Item = (&'p Rule, &Conditions<'p>)> {
        let own = std::iter::once(&self.conditions).chain(&self.counted).map(|it| (self.rule, it));
        own.chain(self.overrides.iter().map(|(rule, conditions)| (*rule, conditions)))
    }

    /// The fields that its key, its conditions and its plans read.
    fn fields(&self) -> SortedSet<&'p str> {
        let tested = self.all_conditions().flat_map(|(_, it)| it.fields());
        tested.chain(self.key_fields.iter().copied()).chain(self.limit.plan_attribute()).collect()
    }

    /// The fields of its key that some of its endpoints fill.
    fn path_fields(&self) -> SortedSet<&'p str> {
        self.all_conditions().flat_map(|(rule, _)| rule.path_fields()).collect()
    }

    /// Those of its [fields](Self::fields) that a request must bring.
    fn sent_fields(&self) -> SortedSet<&'p str> {
        &self.fields() - &self.path_fields()
    }

    fn has_one_quota(&self) -> bool {
        !self.has_table && !self.has_counting_override()
    }

    fn has_counting_override(&self) -> bool {
        self.overrides.iter().any(|(rule, _)| has_bucket(rule))
    }
}

/// Bounds the work of a lint that compares everything with everything. In a huge file, the lint
/// then misses faults instead of delaying a reload.
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    /// Enough to compare 700 rules or entries with each other.
    const STEPS_MAX: usize = 500_000;

    pub(crate) fn new() -> Self {
        Self(Cell::new(Self::STEPS_MAX))
    }

    /// Takes `steps`, if that many are left.
    pub(crate) fn affords(&self, steps: usize) -> bool {
        self.0.get().checked_sub(steps).map(|left| self.0.set(left)).is_some()
    }
}

pub(crate) fn has_bucket(rule: &Rule) -> bool {
    rule.quota().algorithm().is_some()
}

/// Completes a sentence whose subject is `rule`.
fn about(rule: &Rule, predicate: &str) -> String {
    format!("the limit {} {predicate}", quoted(rule.label()))
}
