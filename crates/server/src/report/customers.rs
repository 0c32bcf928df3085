//! What a node tells about its customers: the tables in the status, and the buckets that an operator command
//! left out.

use limiter::internals::{OtherBuckets, Rule};
use limiter::{Plan, Request};
use serde::{Deserialize, Serialize};
use serving::node::Node;

/// The most limits and overrides that a response lists as left out. The rest are counted.
pub(super) const LEFT_OUT_MAX: usize = 100;

/// The active table of one limit. It reveals no key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomersStatus {
    /// The name of the limit.
    pub limit_name: String,
    /// The number of customers.
    pub rows: u64,
    /// [`limiter::internals::Rule::customers_digest`], in 16 hexadecimal digits. Members with the same
    /// customers and plans have the same digest.
    pub digest: String,
}

impl CustomersStatus {
    /// Describes each table of the active `plan`, in the order of the file.
    pub fn of(plan: &Plan) -> Vec<Self> {
        let tables = plan.rules().iter().filter_map(|rule| {
            let (table, digest) = rule.customers().zip(rule.customers_digest())?;
            let (limit_name, digest) = (rule.name().to_owned(), format!("{digest:016x}"));
            Some(Self { limit_name, rows: table.len() as u64, digest })
        });
        tables.collect()
    }
}

/// The buckets of a key that an operator command did not reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeftOutJson {
    /// The limits and overrides that have them, in the order of the file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOutRule>,
    /// The number of further ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more_left_out: Option<usize>,
    /// The first unreached limits that count by an attribute instead of the key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub by_attribute: Vec<LeftOutRule>,
    /// The first limits with `per_node` in which the command has reached no other member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub per_node: Vec<String>,
}

/// A limit or override that an operator command did not reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOutRule {
    /// `name` or `name/override`.
    pub limit_name: String,
    /// The key template, as written in the configuration.
    pub key_template: String,
    /// What a command needs to reach the key's bucket there. `None` means that the key may have
    /// several, or that the node knows no such command.
    pub reached_by: Option<ReachedBy>,
    /// The endpoint pattern and the attributes that a limit by an attribute asks for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<ReachedBy>,
}

/// The fields of an operator command that select a bucket, besides the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachedBy {
    /// The endpoint, which may be empty.
    pub endpoint: String,
    /// The attributes.
    pub attributes: compact::SortedMap<String, String>,
}

impl LeftOutJson {
    /// Finds what a command for `request` leaves out, in `limit` or in all limits. Concurrency
    /// limits count only if the command `has_slots`.
    pub fn of(plan: &Plan, request: &Request<'_>, limit: Option<&str>, has_slots: bool) -> Self {
        let describe = |OtherBuckets { rule, request }: OtherBuckets<'_>| LeftOutRule {
            limit_name: rule.label().to_owned(),
            key_template: plan.limits()[rule.at().limit].key().to_owned(),
            selector: None,
            reached_by: request.map(|it| ReachedBy {
                endpoint: text(it.endpoint),
                attributes: it
                    .attributes
                    .iter()
                    .map(|(name, value)| (text(name), text(value)))
                    .collect(),
            }),
        };
        let mut others =
            plan.other_buckets(request, limit).filter(|it| has_slots || !it.rule.has_slots());
        let left_out = others.by_ref().take(LEFT_OUT_MAX).map(describe).collect();
        let by_attribute = (plan.rules_by_attribute(request).into_iter())
            .filter(|rule| limit.is_none_or(|name| name == rule.limit_name()))
            .filter(|rule| has_slots || !rule.has_slots())
            .map(|rule| describe_by_attribute(plan, rule));
        Self {
            left_out,
            more_left_out: Some(others.count()).filter(|more| *more > 0),
            by_attribute: by_attribute.take(LEFT_OUT_MAX).collect(),
            per_node: Vec::new(),
        }
    }

    /// Notes the limits per node in which a reset, grant or refund for `request` leaves out the other
    /// members of `node`.
    pub fn note_per_node(&mut self, node: &Node, request: &Request<'_>, limit: Option<&str>) {
        if node.member().is_none() {
            return;
        }
        let plan = node.limiter().plan();
        let met = node.limiter().applied_rules(request).unwrap_or_default();
        let rules = met.iter().filter_map(|it| plan.rule(it.rule_number));
        let reached = rules.filter(|rule| {
            let is_named =
                limit.is_none_or(|name| rule.limit_name() == name || rule.is_called(name));
            is_named && rule.is_per_node() && !rule.has_slots()
        });
        self.per_node = reached.take(LEFT_OUT_MAX).map(|it| it.label().to_owned()).collect();
    }

    /// Finds what the ban of a key leaves out. It stops no value of an attribute, even if a table of
    /// customers lists the key as one.
    pub fn of_ban(plan: &Plan) -> Self {
        let mut rules = plan.select_by_attribute(|_| true).into_iter();
        let listed = rules.by_ref().take(LEFT_OUT_MAX);
        Self {
            left_out: Vec::new(),
            by_attribute: listed.map(|rule| describe_by_attribute(plan, rule)).collect(),
            more_left_out: Some(rules.len()).filter(|more| *more > 0),
            per_node: Vec::new(),
        }
    }
}

fn describe_by_attribute(plan: &Plan, rule: &Rule) -> LeftOutRule {
    LeftOutRule {
        limit_name: rule.label().to_owned(),
        key_template: plan.limits()[rule.at().limit].key().to_owned(),
        reached_by: None,
        selector: Some(selector_of(plan, rule)),
    }
}

fn selector_of(plan: &Plan, rule: &Rule) -> ReachedBy {
    let selectors = || plan.selectors(rule).rev();
    // Any address of the networks will do, unless it also selects the bucket.
    let is_counted = plan.limits()[rule.at().limit].key().contains("{ip}");
    let network = selectors().find_map(|it| it.networks().next()).filter(|_| !is_counted);
    let address = network.map(|it| ("ip".to_owned(), it.address.to_string()));
    ReachedBy {
        endpoint: selectors().find_map(|it| it.endpoint()).unwrap_or_default().to_owned(),
        attributes: plan
            .example_attributes(rule)
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .chain(address)
            .collect(),
    }
}

/// These bytes come from JSON, TOML or CSV, so they are text.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
