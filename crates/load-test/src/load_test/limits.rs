//! The limits under test, and which of them a call meets.

use std::path::Path;
use std::sync::Arc;

use compact::SortedSet;
use config::{Config, HostContext};
use limiter::internals::{AppliedRule, Leeway, Rule};
use limiter::{Limit, Limiter, Lockout, Plan, Quota, Request, Selector};
use serde::{Deserialize, Serialize};
use server::report::limits::limits_hash;

use super::customers::{self, TestedPlan};
use crate::convert::to_ns;
use crate::error::BenchError;
use crate::exact::{capacity, standalone};

/// A request that owns its text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) endpoint: String,
    pub(super) key: String,
    pub(super) attributes: Vec<(String, String)>,
    /// A unit and the cost in it. `None` costs one request.
    pub(super) cost: Option<(String, u64)>,
}

impl Call {
    pub(super) fn to_request(&self) -> Request<'_> {
        let mut request = Request::check(self.endpoint.as_bytes(), self.key.as_bytes());
        let attributes = self.attributes.iter().take(limiter::internals::ATTRIBUTES_MAX);
        request
            .attributes
            .extend(attributes.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        request.costs.extend(self.cost.iter().map(|(unit, cost)| (unit.as_bytes(), *cost)));
        request
    }

    /// The value of a name in a key template, such as `key` or `ip`.
    fn value(&self, source: &str) -> Option<&str> {
        match source {
            "key" => Some(&self.key),
            "endpoint" => Some(&self.endpoint),
            _ => self.attributes.iter().find(|it| it.0 == source).map(|it| it.1.as_str()),
        }
    }
}

/// The limits, overrides and lists of a cluster.
#[derive(Debug)]
pub struct Limits {
    text: String,
    hash: String,
    /// It only matches calls, and never spends.
    matcher: Limiter,
    plan: Arc<Plan>,
    /// In the order of their numbers.
    customer_plans: Vec<TestedPlan>,
    /// What these limits lack of the user's file, as sentences.
    pub(super) left_out: Vec<String>,
}

/// A limit, an override, or a plan of a limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct TestedRule<'l> {
    /// The rule that answers name. For a plan, it is that of its limit.
    pub(super) rule: &'l Rule,
    pub(super) limit: &'l Limit,
    pub(super) plan: Option<&'l TestedPlan>,
}

impl Limits {
    /// Parses a file with limits, such as a node reports it. Any plans get made-up customers.
    ///
    /// # Errors
    /// Fails if the text is no valid configuration.
    pub fn parse(text: &str) -> Result<Self, BenchError> {
        let config = to_config(text)?;
        let customer_plans = TestedPlan::all(&config)?;
        let matcher = standalone(with_customers(config, &customer_plans)?, 0);
        Ok(Self {
            text: text.into(),
            hash: limits_hash(&matcher.plan()),
            plan: matcher.plan(),
            matcher,
            customer_plans,
            left_out: Vec::new(),
        })
    }

    /// The limits of `plan`, without their tables of customers.
    ///
    /// # Errors
    /// Fails if no file can state them.
    pub fn of(plan: &Plan) -> Result<Self, BenchError> {
        let tables = plan.rules().iter().filter(|rule| rule.customers().is_some());
        let left_out = tables.map(|rule| customers::untested(rule.name(), Some(plan))).collect();
        Ok(Self { left_out, hash: limits_hash(plan), ..Self::parse(&config::write_limits(plan))? })
    }

    /// The limits of `plan`, with made-up customers in their tables. `named` is as in
    /// [`PlanOptions`](super::PlanOptions).
    ///
    /// # Errors
    /// See [`Self::of`].
    pub fn with_made_up_customers(plan: &Plan, named: &[String]) -> Result<Self, BenchError> {
        let (text, left_out) = customers::write_limits(plan, named);
        Ok(Self { left_out, ..Self::parse(&text)? })
    }

    /// The configuration of a node that has only these limits.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn to_config(&self) -> Result<Config, BenchError> {
        to_config(&self.text)
    }

    /// The hash that nodes with these limits report.
    pub fn hash(&self) -> String {
        self.hash.clone()
    }

    /// Takes the `hash` of the node that has reported these limits. Its plans, which the text lacks,
    /// can bear on that.
    #[must_use]
    pub fn with_hash(self, hash: String) -> Self {
        Self { hash, ..self }
    }

    /// Describes how `other` differs, with `names` for both sides. The text names no key.
    pub fn difference(&self, other: &Self, [ours, theirs]: [&str; 2]) -> String {
        let find = |limits: &Self, name: &str| {
            limits.rules().find(|it| it.name() == name).map(|it| it.describe())
        };
        let differs = |rule: TestedRule<'_>| {
            let name = rule.name();
            match [self, other].map(|limits| find(limits, name)) {
                [Some(a), Some(b)] if a == b => None,
                [Some(a), Some(b)] => {
                    Some(format!("`{name}` is {a} in {ours}, and {b} in {theirs}"))
                }
                [Some(_), None] => Some(format!("`{name}` is only in {ours}")),
                [None, _] => Some(format!("`{name}` is only in {theirs}")),
            }
        };
        let first = self.rules().chain(other.rules()).find_map(differs);
        first.unwrap_or_else(|| "the rates are equal, but a list or another setting differs".into())
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// The limits for local nodes. [`Self::text`] may name a table only to get the hash of running
    /// nodes, and nobody has that file.
    pub(super) fn local_text(&self) -> String {
        match self.customer_plans[..] {
            [] => config::write_limits_with_plans(&self.plan, |_| None),
            _ => self.text.clone(),
        }
    }

    /// A fresh standalone limiter, whose time 0 is the Unix time `unix_ns`.
    pub(super) fn exact(&self, unix_ns: u64) -> Limiter {
        let plan = self.to_config().and_then(|it| with_customers(it, &self.customer_plans));
        standalone(plan.expect("it has compiled before"), unix_ns)
    }

    /// The files that [`Self::local_text`] names, each with its content.
    pub(super) fn tables(&self) -> impl Iterator<Item = (String, String)> {
        self.plan.rules().iter().filter_map(|rule| {
            let rows = customers::to_csv(&self.customer_plans, rule)?;
            Some((customers::file_name(rule), rows))
        })
    }

    pub(super) fn limits(&self) -> &[Limit] {
        self.plan.limits()
    }

    /// All rules, in the order of their numbers: those of the file, and then the plans.
    pub(super) fn rules(&self) -> impl Iterator<Item = TestedRule<'_>> {
        let numbers = self.plan.rules().iter().map(Rule::rule_number);
        numbers.chain(self.customer_plans.iter().map(|it| it.number)).map(|it| self.rule(it))
    }

    /// The names of all rules but those with these `numbers`.
    pub(super) fn names_without(&self, numbers: impl Iterator<Item = u16>) -> Vec<String> {
        let numbers: SortedSet<_> = numbers.collect();
        let others = self.rules().filter(|rule| !numbers.contains(&rule.number()));
        others.map(|rule| rule.name().to_owned()).collect()
    }

    pub(super) fn rule(&self, number: u16) -> TestedRule<'_> {
        let index = usize::from(number).checked_sub(self.plan.rules().len());
        let plan = index.map(|index| &self.customer_plans[index]);
        let number = plan.map_or(number, |it| it.limit_number);
        let rule = self.plan.rule(number).expect("the number comes from this plan");
        TestedRule { rule, limit: &self.plan.limits()[rule.at().limit], plan }
    }

    /// The rules that decide `call`. A call that no node would accept meets none.
    pub(super) fn met_by(&self, call: &Call) -> Vec<AppliedRule> {
        let mut rules = self.matcher.applied_rules(&call.to_request()).unwrap_or_default();
        for met in &mut rules {
            let mut plans =
                self.customer_plans.iter().filter(|it| it.limit_number == met.rule_number);
            if let Some(plan) =
                plans.find(|it| call.value(&it.source).is_some_and(|key| it.lists(key)))
            {
                met.rule_number = plan.number;
                met.bucket = met.bucket.filter(|_| capacity(&plan.quota) > 0);
            }
        }
        rules
    }

    /// The entries of a node that a key takes when it has asked for `units`, with any blocks.
    pub(super) fn entries_for(&self, number: u16, units: u64) -> u64 {
        let rule = self.rule(number);
        let capacity = capacity(rule.quota());
        let blocks = rule.lockout().filter(|_| units > capacity).map_or(0, |lockout| {
            let mut logs = self.plan.all_rules().skip(self.plan.rules().len());
            let log = logs.find(|it| it.at().limit == rule.rule.at().limit);
            let log = log.expect("a limit that blocks keys has a log for that");
            self.matcher.entries_for(log.rule_number(), 1) * lockout.steps().len() as u64
        });
        self.matcher.entries_for(rule.rule.rule_number(), units.min(capacity)) + blocks
    }

    /// Whether `met` denies its call whatever came before.
    pub(super) fn always_denies(&self, met: &AppliedRule) -> bool {
        met.bucket.is_none() && *self.rule(met.rule_number).quota() != Quota::Unlimited
    }
}

impl<'l> TestedRule<'l> {
    pub(super) fn number(self) -> u16 {
        self.plan.map_or(self.rule.rule_number(), |it| it.number)
    }

    /// The name for reports. It has a hash in place of listed keys.
    pub(super) fn name(self) -> &'l str {
        self.plan.map_or(self.rule.label(), |it| &it.label)
    }

    /// Whether `name` stands for this rule or for its whole limit.
    pub(super) fn is_named(self, name: &str) -> bool {
        [self.rule.name(), self.name(), self.limit.name()].contains(&name)
    }

    pub(super) fn quota(self) -> &'l Quota {
        self.plan.map_or(self.rule.unlisted_quota(), |it| &it.quota)
    }

    pub(super) fn leeway(self) -> Leeway {
        self.plan.map_or(self.rule.leeway(), |it| it.leeway)
    }

    /// Whether one process alone counts each bucket: the leader, or the node that gets the check.
    pub(super) fn has_one_counter(self) -> bool {
        self.rule.is_exact() || self.rule.is_per_node()
    }

    pub(super) fn is_queue(self) -> bool {
        matches!(self.quota(), Quota::LeakyBucket { queue: true, .. })
    }

    /// Whether its refill must repay an overshoot. A window or log forgets one with its period.
    pub(super) fn repays_debt(self) -> bool {
        matches!(self.quota(), Quota::TokenBucket { .. } | Quota::LeakyBucket { .. })
    }

    /// The lockout, if it can block a key here.
    pub(super) fn lockout(self) -> Option<&'l Lockout> {
        self.rule.lockout().filter(|_| !self.limit.is_shadow() && capacity(self.quota()) > 0)
    }

    pub(super) fn first_block_ns(self) -> Option<u64> {
        self.lockout().map(|it| to_ns(it.steps()[0]))
    }

    /// The selector of the override, if it is one, and then that of the limit.
    pub(super) fn selectors(self) -> impl Iterator<Item = &'l Selector> + Clone {
        let exception =
            self.rule.at().override_index.map(|it| &self.limit.overrides()[it].selector);
        exception.into_iter().chain([self.limit.selector()])
    }

    /// The keys to which alone it applies, if it lists any.
    pub(super) fn listed_keys(self) -> &'l [Vec<u8>] {
        self.selectors().map(|it| it.keys()).find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// The quota and any lockout, in a few words.
    pub(super) fn describe(self) -> String {
        let mut quota = config::describe_override(self.quota());
        if let Some(lockout) = self.lockout() {
            let steps = lockout.steps().iter().map(|it| config::display::duration(*it));
            quota = format!("{quota}, lockout {}", Vec::from_iter(steps).join(" / "));
        }
        match self.quota().algorithm() {
            None | Some("token-bucket" | "concurrency") => quota,
            Some(algorithm) => format!("{algorithm} {quota}"),
        }
    }
}

/// The limits of `config`, with the made-up customers of `plans`.
fn with_customers(config: Config, plans: &[TestedPlan]) -> Result<Plan, BenchError> {
    let mut tables = Vec::new();
    for rule in config.plan.rules() {
        let Some(rows) = customers::to_csv(plans, rule) else { continue };
        let index = rule.at().limit;
        let source = config.limit_settings[index].customers.as_ref().expect("it has plans");
        let table = config::parse_customers(rows.as_bytes(), source, &config.plan.limits()[index]);
        tables.push((rule.name().to_owned(), table.map_err(|it| BenchError::new(it.to_string()))?));
    }
    let add = |plan: Plan, (name, table): (String, _)| plan.with_customers(&name, table);
    tables.into_iter().try_fold(config.plan, add).map_err(|why| BenchError::new(why.to_string()))
}

fn to_config(text: &str) -> Result<Config, BenchError> {
    let host = HostContext { name: "bench".into(), environment: Default::default() };
    let config = config::parse_written(text, Path::new("the limits"), &host);
    config.map_err(|errors| BenchError::new(errors.to_string()))
}
