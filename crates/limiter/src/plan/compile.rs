//! Validates limits, and compiles them to rules and a matcher.

use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;

use super::matching::{
    Conditions, EndpointList, ListedKeys, Matcher, NetworkMap, Pattern, PatternId, Rank, ValueLists,
};
use super::naming::{check_name, override_name};
use super::rule::{Rule, RuleAt};
use super::template::KeyTemplate;
use crate::bucket::Allowance;
use crate::model::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, DEFAULT_UNIT, Limit,
    Network, PATTERNS_MAX, Quota, RULES_MAX, RuleNumber, Selector, Subject, UNIT_BYTES_MAX,
    VALUE_BYTES_MAX,
};

/// The maximum number of overrides per limit. It bounds the pairwise comparison of equally specific
/// overrides.
pub const OVERRIDES_MAX: usize = 4096;

/// A configuration error that prevents limits from compiling. None of them becomes active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanError {
    /// The rule at fault.
    pub at: RuleAt,
    /// The conflicting rule, if any.
    pub with: Option<RuleAt>,
    /// What is wrong and what to do, in lower case.
    pub message: String,
}

impl std::fmt::Display for PlanError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for PlanError {}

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
}

impl Compiler {
    fn add_limit(
        &mut self,
        index: usize,
        limit: &Limit,
        accepts_conflict: AcceptsConflict<'_>,
    ) -> Result<(), PlanError> {
        let at = RuleAt { limit: index, override_index: None };
        let refuse = |message| PlanError { at, with: None, message };
        check_name(&limit.name).map_err(refuse)?;
        if limit.unit.is_empty() || limit.unit.len() > UNIT_BYTES_MAX {
            let message = format!("the unit `{}` is not 1 to {UNIT_BYTES_MAX} bytes", limit.unit);
            return Err(refuse(message));
        }
        if limit.overrides.len() > OVERRIDES_MAX {
            return Err(refuse(format!("the limit has more than {OVERRIDES_MAX} overrides")));
        }
        let template = KeyTemplate::parse(&limit.key, limit.ipv6_prefix).map_err(refuse)?;
        let mut base = self.conditions(index, &limit.selector, &template).map_err(refuse)?;
        // Every override outranks its limit, however specific the limit's selector is.
        base.rank = Rank::default();
        base.limit_networks = base.networks.take();
        base.limit_endpoints = base.endpoints.take();
        let allowance = Allowance::new(&limit.quota).map_err(refuse)?;
        let rule = Rule::new(at, limit, limit.name.clone(), template.clone(), allowance);
        self.push(rule, base.clone())?;

        let mut ties = TieDetector::default();
        for (override_index, over) in limit.overrides.iter().enumerate() {
            let at = RuleAt { limit: index, override_index: Some(override_index) };
            let refuse = |message| PlanError { at, with: None, message };
            let own = self.conditions(index, &over.selector, &template).map_err(refuse)?;
            let name = format!("{}/{}", limit.name, override_name(over).map_err(refuse)?);
            let mut merged = self.merge(&own, &base).map_err(refuse)?;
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
            for earlier in ties.find(self, &own, agrees) {
                let accepts = |network| {
                    accepts_conflict(NetworkConflict::Tie {
                        limit: index,
                        earlier,
                        later: override_index,
                        network,
                    })
                };
                let with = Some(RuleAt { limit: index, override_index: Some(earlier) });
                check_tie(&ties.seen[earlier], &own, accepts).map_err(|message| PlanError {
                    at,
                    with,
                    message,
                })?;
                merged.is_tied = true;
            }
            ties.add(own);
            let allowance = Allowance::new(&over.quota).map_err(refuse)?;
            self.push(Rule::new(at, limit, name, template.clone(), allowance), merged)?;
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
            return Err(PlanError { at, with: None, message });
        }
        if rule.has_slots() && unit != DEFAULT_UNIT {
            let message = format!(
                "a concurrency limit counts calls, not `{unit}`; remove the unit, or make it a limit \
                 of its own"
            );
            return Err(PlanError { at, with: None, message });
        }
        if let Some(absent) = conditions.contradiction() {
            let message = format!(
                "no request can match: `{absent}` is in `absent`, but another condition needs its \
                 value; drop one of them"
            );
            return Err(PlanError { at, with: None, message });
        }
        if let Some(other) = self.names.insert(name.clone(), at) {
            let message = format!("the name `{name}` is given twice; give one another `name`");
            return Err(PlanError { at, with: Some(other), message });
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
        let networks = selector.network_texts().map(|text| Ok((text.parse()?, ())));
        let networks = networks.collect::<Result<NetworkMap<()>, String>>()?;
        Ok(Conditions {
            limit: u16::try_from(limit).unwrap_or(u16::MAX),
            rank,
            patterns,
            attributes,
            keys,
            networks: (!networks.entries().is_empty()).then(|| Arc::new(networks)),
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

/// Detects two [plain](Conditions::is_plain) overrides of one limit that could tie. Others may tie,
/// because some text matches almost any two patterns, such as `*bot*` and `*spider*`.
#[derive(Default)]
struct TieDetector {
    seen: Vec<Conditions>,
    /// Overrides can tie only if they share one of their [`Self::subjects`].
    by_subject: HashMap<Option<Subject>, Vec<usize>>,
}

impl TieDetector {
    /// The earlier overrides with which `own` ties, in their order.
    fn find(
        &self,
        compiler: &Compiler,
        own: &Conditions,
        agrees: impl Fn(usize) -> bool,
    ) -> Vec<usize> {
        let is_tie = |other: &usize| {
            let seen = &self.seen[*other];
            seen.rank == own.rank && !agrees(*other) && compiler.overlap(seen, own)
        };
        let sharing = Self::subjects(own).into_iter().filter_map(|it| self.by_subject.get(&it));
        sharing.flatten().copied().collect::<BTreeSet<_>>().into_iter().filter(is_tie).collect()
    }

    fn add(&mut self, own: Conditions) {
        for subject in Self::subjects(&own) {
            self.by_subject.entry(subject).or_default().push(self.seen.len());
        }
        self.seen.push(own);
    }

    /// The networks of a plain override, or else its keys, or else `None`.
    fn subjects(own: &Conditions) -> Vec<Option<Subject>> {
        match (&own.networks, own.keys.first()) {
            _ if !own.is_plain() => Vec::new(),
            (Some(list), _) => {
                list.entries().keys().map(|it| Some(Subject::Network(*it))).collect()
            }
            (None, Some(list)) => list.values.iter().cloned().map(Subject::Key).map(Some).collect(),
            (None, None) => vec![None],
        }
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
    let shared = one.entries().keys().copied().filter(|it| other.entries().contains_key(it));
    for network in shared.collect::<BTreeSet<_>>() {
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
    }
    values.sort();
    values.dedup();
    Ok(Some(ListedKeys { template: template.clone(), values }))
}
