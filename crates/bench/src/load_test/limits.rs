//! The limits under test, and which of them a call meets.

use std::path::Path;
use std::sync::Arc;

use config::{Config, HostContext};
use limiter::{AppliedRule, Limit, Limiter, Plan, Quota, Request, Rule, Selector};
use serde::{Deserialize, Serialize};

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
        let attributes = self.attributes.iter().take(limiter::ATTRIBUTES_MAX);
        request
            .attributes
            .extend(attributes.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        request.costs.extend(self.cost.iter().map(|(unit, cost)| (unit.as_bytes(), *cost)));
        request
    }
}

/// The limits, overrides and lists of a cluster.
#[derive(Debug)]
pub struct Limits {
    text: String,
    /// It only matches calls, and never spends.
    matcher: Limiter,
    plan: Arc<Plan>,
}

/// A limit or override.
#[derive(Clone, Copy, Debug)]
pub(super) struct TestedRule<'l> {
    pub(super) rule: &'l Rule,
    pub(super) limit: &'l Limit,
}

impl Limits {
    /// Parses a file with limits, such as a node reports it.
    ///
    /// # Errors
    /// Fails if the text is no valid configuration.
    pub fn parse(text: &str) -> Result<Self, BenchError> {
        let matcher = standalone(to_config(text)?.plan, 0);
        Ok(Self { text: text.into(), plan: matcher.plan(), matcher })
    }

    /// The limits of `plan`.
    ///
    /// # Errors
    /// Fails if no file can state them.
    pub fn of(plan: &Plan) -> Result<Self, BenchError> {
        Self::parse(&config::write_limits(plan))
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
        server::report::limits::limits_hash(&self.plan)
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

    /// A fresh standalone limiter, whose time 0 is the Unix time `unix_ns`.
    pub(super) fn exact(&self, unix_ns: u64) -> Limiter {
        let (plan, lists) = (&self.plan, self.plan.lists());
        let plan = Plan::compile(plan.limits().to_vec(), plan.unmatched()).ok();
        standalone(plan.and_then(|it| it.with_lists(lists).ok()).expect("it has compiled"), unix_ns)
    }

    pub(super) fn limits(&self) -> &[Limit] {
        self.plan.limits()
    }

    /// All rules, in the order of the file and of their numbers.
    pub(super) fn rules(&self) -> impl Iterator<Item = TestedRule<'_>> {
        self.plan.rules().iter().map(|rule| self.rule(rule.rule_number()))
    }

    pub(super) fn rule(&self, number: u16) -> TestedRule<'_> {
        let rule = self.plan.rule(number).expect("the number comes from this plan");
        TestedRule { rule, limit: &self.plan.limits()[rule.at().limit] }
    }

    /// The rules that decide `call`. A call that no node would accept meets none.
    pub(super) fn met_by(&self, call: &Call) -> Vec<AppliedRule> {
        self.matcher.applied_rules(&call.to_request()).unwrap_or_default()
    }

    /// The entries of a node that a bucket takes when its key has asked for `units`.
    pub(super) fn entries_for(&self, number: u16, units: u64) -> u64 {
        self.matcher.entries_for(number, units.min(capacity(self.rule(number).quota())))
    }

    /// Whether `met` denies its call whatever came before.
    pub(super) fn always_denies(&self, met: &AppliedRule) -> bool {
        met.bucket.is_none() && *self.rule(met.rule_number).quota() != Quota::Unlimited
    }
}

impl<'l> TestedRule<'l> {
    pub(super) fn number(self) -> u16 {
        self.rule.rule_number()
    }

    /// The name for reports. It has a hash in place of listed keys.
    pub(super) fn name(self) -> &'l str {
        self.rule.label()
    }

    /// Whether `name` stands for this rule or for its whole limit.
    pub(super) fn is_named(self, name: &str) -> bool {
        [self.rule.name(), self.name(), &self.limit.name].contains(&name)
    }

    pub(super) fn quota(self) -> &'l Quota {
        self.rule.quota()
    }

    /// The selector of the override, if it is one, and then that of the limit.
    pub(super) fn selectors(self) -> impl Iterator<Item = &'l Selector> + Clone {
        let exception = self.rule.at().override_index.map(|it| &self.limit.overrides[it].selector);
        exception.into_iter().chain([&self.limit.selector])
    }

    /// The keys to which alone it applies, if it lists any.
    pub(super) fn listed_keys(self) -> &'l [Vec<u8>] {
        self.selectors().map(|it| &it.keys[..]).find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// The quota in a few words.
    pub(super) fn describe(self) -> String {
        let quota = config::describe_override(self.quota());
        match self.quota().algorithm() {
            None | Some("token-bucket" | "concurrency") => quota,
            Some(algorithm) => format!("{algorithm} {quota}"),
        }
    }
}

fn to_config(text: &str) -> Result<Config, BenchError> {
    let host = HostContext { name: "bench".into(), environment: Default::default() };
    let config = config::parse(text.as_bytes(), Path::new("the limits"), &host);
    config.map_err(|errors| BenchError::new(errors.to_string()))
}
