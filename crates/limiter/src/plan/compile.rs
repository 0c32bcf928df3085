//! Validates limits, and compiles them to rules and a matcher.

use std::fmt::Display;
use std::sync::Arc;

use compact::CompactSort;
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;

use super::count::compile_counts;
use super::matching::{
    Conditions, EndpointList, ListedKeys, Matcher, Pattern, PatternId, Rank, ValueLists,
};
use super::naming::{check_name, check_original_name, override_name};
use super::rule::{Rule, RuleAt};
use super::settings::check_settings;
use super::template::KeyTemplate;
use super::ties::{TieDetector, shared_networks};
use crate::bucket::Allowance;
use crate::model::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, DEFAULT_UNIT, LONE_SCHEME,
    Limit, Network, PATTERNS_MAX, Quota, RULES_MAX, RuleNumber, Selector, UNIT_BYTES_MAX,
    VALUE_BYTES_MAX, bare_key, ip, lone_schemes,
};

/// The maximum number of overrides per limit. It bounds the pairwise comparison of equally specific
/// overrides.
pub const OVERRIDES_MAX: usize = 4096;

/// A configuration error that prevents limits from compiling. None of them becomes active.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct PlanError {
    /// The rule at fault.
    #[doc(hidden)]
    pub at: RuleAt,
    /// The conflicting rule, if any.
    #[doc(hidden)]
    pub with: Option<RuleAt>,
    /// The setting that does not suit the rule, if the error is about one of those.
    #[doc(hidden)]
    pub setting: Option<LimitSetting>,
    /// What is wrong and what to do, in lower case.
    pub message: String,
}

impl PlanError {
    pub(super) fn new(at: RuleAt, message: String) -> Self {
        Self { at, with: None, setting: None, message }
    }

    fn between(at: RuleAt, other: RuleAt, message: String) -> Self {
        Self { with: Some(other), ..Self::new(at, message) }
    }

    pub(super) fn of_setting(at: RuleAt, setting: LimitSetting, why: impl Display) -> Self {
        Self { setting: Some(setting), ..Self::new(at, why.to_string()) }
    }
}

/// A setting that a [`PlanError`] can be about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LimitSetting {
    /// [`Limit::with_exact`].
    Exact,
    /// [`Limit::with_per_node`].
    PerNode,
    /// [`Limit::with_eviction`].
    Eviction,
    /// [`Limit::with_ipv4_prefix`].
    Ipv4Prefix,
    /// [`Limit::with_lockout`].
    Lockout,
    /// [`Limit::with_overdraft`].
    Overdraft,
    /// [`crate::Overdraft::with_when_late`].
    WhenLate,
    /// What the limit counts in place of its checks.
    Count,
    /// [`crate::Override::original_name`].
    OriginalName,
    /// [`Limit::with_named_plans`].
    PlanAttribute,
    /// The plan with this index among those.
    NamedPlan(usize),
}

/// An error that depends only on which networks the lists of a limit have. Each number is an index.
#[derive(Clone, Copy, Debug)]
pub enum NetworkConflict {
    /// Two equally specific overrides both list a network. If that is accepted, the earlier decides.
    Tie {
        /// The limit.
        limit: usize,
        /// The override that comes first.
        earlier: usize,
        /// The other override.
        later: usize,
        /// The network.
        network: Network,
    },
    /// An override has none of its limit's networks. If that is accepted, it matches nothing.
    Outside {
        /// The limit.
        limit: usize,
        /// The override.
        index: usize,
    },
}

/// Says whether a conflict may stand. Otherwise it is an error.
pub(super) type AcceptsConflict<'a> = &'a mut dyn FnMut(NetworkConflict) -> bool;

const NEVER_MATCHES: &str = "the override can never match: the limit itself does not apply to what \
                             it selects; widen the limit or move the override";

pub(super) fn compile(
    limits: &[Limit],
    accepts_conflict: AcceptsConflict<'_>,
) -> Result<(Vec<Rule>, Matcher), PlanError> {
    let mut compiler = Compiler::default();
    for (index, limit) in limits.iter().enumerate() {
        compiler.add_limit(index, limit, accepts_conflict)?;
    }
    compile_counts(limits, &mut compiler.rules)?;
    Ok((compiler.rules, Matcher::new(compiler.conditions, compiler.patterns, compiler.values)))
}

/// A rule that the matcher does not know, for the limit at `index`.
pub(super) fn unmatched_rule(limit: &Limit, index: usize, allowance: Allowance) -> Rule {
    let template = KeyTemplate::parse(&limit.key, limit.ipv6_prefix).expect("the default is valid");
    let at = RuleAt { limit: index, override_index: None };
    Rule::new(at, limit, limit.name.clone(), template, allowance)
}

/// Accumulates the rules, one limit at a time.
#[derive(Default)]
struct Compiler {
    rules: Vec<Rule>,
    conditions: Vec<Conditions>,
    patterns: Vec<Pattern>,
    pattern_ids: HashMap<Pattern, PatternId>,
    values: ValueLists,
    names: HashMap<String, RuleAt>,
    identities: HashMap<u64, RuleAt>,
}

impl Compiler {
    fn add_limit(
        &mut self,
        index: usize,
        limit: &Limit,
        accepts_conflict: AcceptsConflict<'_>,
    ) -> Result<(), PlanError> {
        let at = RuleAt { limit: index, override_index: None };
        let refuse = |message| PlanError::new(at, message);
        check_name(&limit.name).map_err(refuse)?;
        if limit.unit.is_empty() || limit.unit.len() > UNIT_BYTES_MAX {
            let message = format!("the unit `{}` is not 1 to {UNIT_BYTES_MAX} bytes", limit.unit);
            return Err(refuse(message));
        }
        if limit.overrides.len() > OVERRIDES_MAX {
            return Err(refuse(format!("the limit has more than {OVERRIDES_MAX} overrides")));
        }
        let template = KeyTemplate::parse(&limit.key, limit.ipv6_prefix).map_err(refuse)?;
        let template = template.with_path(limit, &limit.selector).map_err(refuse)?;
        let mut base = self.conditions(index, &limit.selector, &template).map_err(refuse)?;
        // Every override outranks its limit, however specific the limit's selector is.
        base.rank = Rank::default();
        base.limit_networks = base.networks.take();
        base.limit_endpoints = base.endpoints.take();
        let allowance = Allowance::new(&limit.quota).map_err(refuse)?;
        let rule = Rule::new(at, limit, limit.name.clone(), template.clone(), allowance);
        let first = self.rules.len();
        self.push(rule, base.clone())?;
        self.add_overrides(index, limit, (&template, &base), accepts_conflict)?;
        check_settings(limit, &self.rules[first..])
    }

    /// `template` and `base` are the key template and the conditions of `limit`.
    fn add_overrides(
        &mut self,
        index: usize,
        limit: &Limit,
        (template, base): (&KeyTemplate, &Conditions),
        accepts_conflict: AcceptsConflict<'_>,
    ) -> Result<(), PlanError> {
        let mut ties = TieDetector::default();
        for (override_index, over) in limit.overrides.iter().enumerate() {
            let at = RuleAt { limit: index, override_index: Some(override_index) };
            let refuse = |message| PlanError::new(at, message);
            let template = template.with_path(limit, &over.selector).map_err(refuse)?;
            let own = self.conditions(index, &over.selector, &template).map_err(refuse)?;
            let name = format!("{}/{}", limit.name, override_name(over).map_err(refuse)?);
            let mut merged = self.merge(&own, base).map_err(refuse)?;
            check_original_name(over)
                .map_err(|why| PlanError::of_setting(at, LimitSetting::OriginalName, why))?;
            let networks = own.networks.as_ref().zip(base.limit_networks.as_ref());
            if networks.is_some_and(|(own, base)| !own.overlaps(base))
                && !accepts_conflict(NetworkConflict::Outside {
                    limit: index,
                    index: override_index,
                })
            {
                return Err(refuse(NEVER_MATCHES.into()));
            }
            // It does not matter which of two exemptions decides, or which of two denials.
            let is_uncounted = matches!(over.quota, Quota::Unlimited | Quota::Deny);
            let agrees = |other: usize| is_uncounted && limit.overrides[other].quota == over.quota;
            for earlier in ties.candidates(&own, &self.patterns) {
                if agrees(earlier) || !self.overlap(&own, &ties.seen[earlier]) {
                    continue;
                }
                let accepts = |network| {
                    accepts_conflict(NetworkConflict::Tie {
                        limit: index,
                        earlier,
                        later: override_index,
                        network,
                    })
                };
                let other = RuleAt { limit: index, override_index: Some(earlier) };
                check_tie(&ties.seen[earlier], &own, accepts)
                    .map_err(|message| PlanError::between(at, other, message))?;
                merged.is_tied = true;
            }
            ties.add(own, &self.patterns);
            let allowance = Allowance::new(&over.quota).map_err(refuse)?;
            self.push(Rule::new(at, limit, name, template, allowance), merged)?;
        }
        // A file may name an override `~2`, and two rules must not share their metrics.
        let overrides = self.rules.iter_mut().rev().take(limit.overrides.len());
        for neutral in overrides.filter_map(|it| it.neutral_name.as_mut()) {
            while self.names.contains_key(neutral) {
                neutral.push('~');
            }
        }
        Ok(())
    }

    fn push(&mut self, mut rule: Rule, conditions: Conditions) -> Result<(), PlanError> {
        let Rule { at, ref name, ref unit, .. } = rule;
        if self.rules.len() >= RULES_MAX {
            let message = format!("there are more than {RULES_MAX} limits and overrides");
            return Err(PlanError::new(at, message));
        }
        if rule.has_slots() && unit != DEFAULT_UNIT {
            let message = format!(
                "a concurrency limit counts calls, not `{unit}`; remove the unit, or make it a limit \
                 of its own"
            );
            return Err(PlanError::new(at, message));
        }
        if let Some(absent) = conditions.contradiction() {
            let message = format!(
                "no request can match: `{absent}` is in `absent`, but another condition needs its \
                 value; drop one of them"
            );
            return Err(PlanError::new(at, message));
        }
        if let Some(other) = self.names.insert(name.clone(), at) {
            let message = format!("the name `{name}` is given twice; give one another `name`");
            return Err(PlanError::between(at, other, message));
        }
        if let Some(other) = self.identities.insert(rule.id, at) {
            let message = "these overrides would share their usage; `original_name` must differ \
                           from the names and original names of the others";
            return Err(PlanError::between(at, other, message.into()));
        }
        rule.rule_number = RuleNumber::try_from(self.rules.len()).expect("`RULES_MAX` fits");
        self.rules.push(rule);
        self.conditions.push(conditions);
        Ok(())
    }

    fn conditions(
        &mut self,
        limit: usize,
        selector: &Selector,
        template: &KeyTemplate,
    ) -> Result<Conditions, String> {
        let mut rank = Rank::default();
        let mut patterns = SmallVec::new();
        let mut endpoints = EndpointList::new();
        let is_list = selector.endpoints().nth(1).is_some();
        for text in selector.endpoints() {
            let pattern = Pattern::parse(text)?;
            if is_list || pattern.is_wildcard() {
                endpoints.insert(self.pattern_id(&pattern)?, pattern.rank());
            } else {
                rank.endpoint = pattern.rank();
                patterns.push(self.pattern_id(&pattern)?);
            }
        }
        // The entry that matches a request raises this.
        rank.endpoint = endpoints.values().copied().min().unwrap_or(rank.endpoint);
        let attributes = attributes(selector)?;
        let values = self.values.compile(selector)?;
        for condition in &values {
            match condition.list() {
                Some(_) => rank.value_patterns += 1,
                None => rank.presences += 1,
            }
        }
        rank.attributes = selector.exact_attributes().count();
        rank.keys = !selector.keys.is_empty();
        let keys = key_list(selector, template)?.into_iter().collect();
        if let Some(fault) = selector.networks.fault() {
            return Err(fault.to_string());
        }
        Ok(Conditions {
            limit: u16::try_from(limit).unwrap_or(u16::MAX),
            rank,
            patterns,
            attributes,
            keys,
            networks: (!selector.networks.is_empty()).then(|| selector.networks.clone()),
            limit_networks: None,
            endpoints: (!endpoints.is_empty()).then(|| Arc::new(endpoints)),
            limit_endpoints: None,
            values,
            is_tied: false,
        })
    }

    fn pattern_id(&mut self, pattern: &Pattern) -> Result<PatternId, String> {
        if let Some(id) = self.pattern_ids.get(pattern) {
            return Ok(*id);
        }
        let id = PatternId::try_from(self.patterns.len()).map_err(|_| {
            format!("the limits have more than {PATTERNS_MAX} endpoints; join some with a `*`")
        })?;
        self.pattern_ids.insert(pattern.clone(), id);
        self.patterns.push(pattern.clone());
        Ok(id)
    }

    /// Combines the conditions of an override and its limit. Fails if they do not [overlap](Self::overlap).
    fn merge(&self, own: &Conditions, base: &Conditions) -> Result<Conditions, String> {
        if !self.overlap(own, base) {
            return Err(NEVER_MATCHES.into());
        }
        let mut merged = own.clone();
        merged.limit_networks.clone_from(&base.limit_networks);
        merged.limit_endpoints.clone_from(&base.limit_endpoints);
        merged.values.extend(base.values.iter().cloned());
        merged.patterns.extend(base.patterns.iter().copied());
        merged.keys.extend(base.keys.iter().cloned());
        let inherited = base.attributes.iter().filter(|pair| !own.attributes.contains(pair));
        merged.attributes.extend(inherited.cloned());
        Ok(merged)
    }

    /// Whether some request could satisfy the single endpoints, attributes and keys of both.
    fn overlap(&self, a: &Conditions, b: &Conditions) -> bool {
        let pattern = |id: &PatternId| &self.patterns[usize::from(*id)];
        let endpoints =
            a.patterns.iter().all(|x| b.patterns.iter().all(|y| pattern(x).overlaps(pattern(y))));
        let attributes = a.attributes.iter().all(|(name, value)| {
            b.attributes.iter().all(|(other, wanted)| name != other || value == wanted)
        });
        let keys = a.keys.iter().all(|x| b.keys.iter().all(|y| x.overlaps(y)));
        endpoints && attributes && keys
    }
}

/// Refuses two tied overrides, unless they share networks and the caller `accepts` each of those.
fn check_tie(
    one: &Conditions,
    other: &Conditions,
    mut accepts: impl FnMut(Network) -> bool,
) -> Result<(), String> {
    let describe = |origin: &str| {
        format!(
            "two overrides could decide the same request{origin} and neither is more specific; \
             change what one of them matches"
        )
    };
    let (Some(one), Some(other)) = (&one.networks, &other.networks) else {
        return Err(describe(""));
    };
    for network in shared_networks(one, other) {
        if !accepts(network) {
            return Err(describe(&format!(" from `{network}`")));
        }
    }
    Ok(())
}

fn attributes(selector: &Selector) -> Result<Vec<(String, Vec<u8>)>, String> {
    if selector.attribute_names().len() > ATTRIBUTES_MAX {
        return Err(format!(
            "more than {ATTRIBUTES_MAX} attributes are named; no request can have that many"
        ));
    }
    let mut seen = HashSet::new();
    for (name, value) in selector.exact_attributes() {
        if name.is_empty() || name.len() > ATTRIBUTE_NAME_BYTES_MAX {
            return Err(format!(
                "the attribute name `{name}` is not 1 to {ATTRIBUTE_NAME_BYTES_MAX} bytes"
            ));
        }
        if value.len() > ATTRIBUTE_VALUE_BYTES_MAX {
            return Err(format!(
                "the value of the attribute `{name}` is longer than {ATTRIBUTE_VALUE_BYTES_MAX} bytes"
            ));
        }
        if name == ip::ATTRIBUTE {
            return Err("an address is not matched as text; list its network in `ips`".into());
        }
        if !seen.insert(name) {
            return Err(format!("the attribute `{name}` is named twice"));
        }
    }
    let pairs = selector.exact_attributes();
    Ok(pairs.map(|(name, value)| (name.clone(), value.clone().into_bytes())).collect())
}

fn key_list(selector: &Selector, template: &KeyTemplate) -> Result<Option<ListedKeys>, String> {
    if selector.keys.is_empty() {
        return Ok(None);
    }
    let Some(source) = template.single_source() else {
        return Err("keys can be listed only where the limit's key is a single `{name}`; match \
                    attributes instead"
            .into());
    };
    let mut values = Vec::with_capacity(selector.keys.len());
    for key in &selector.keys {
        if key.is_empty() || key.len() > VALUE_BYTES_MAX {
            return Err(format!("a listed key is not 1 to {VALUE_BYTES_MAX} bytes"));
        }
        values.push(template.normalise(source, key).as_slice().to_vec());
        let spellings = template.spellings_of(&template.request_of(key));
        values.extend(spellings.into_iter().flatten().map(|it| it.1));
    }
    values.compact_sort();
    values.dedup();
    if template.is_key() && !lone_schemes(&values, bare_key).is_empty() {
        return Err(format!("a listed key {LONE_SCHEME}"));
    }
    Ok(Some(ListedKeys { template: template.clone(), values: values.into() }))
}
