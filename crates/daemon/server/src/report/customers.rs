//! What a node tells about its customers: the tables in the status, the response of
//! `POST /v1/usage`, and the buckets that an operator command left out.

use limiter::internals::{BucketId, KeyStanding, KeyUsage, OtherBuckets, Rule, UsageReader};
use limiter::{CustomerTable, Freshness, Plan, Request};
use serde::{Deserialize, Serialize};

use crate::node::Node;

/// The most keys that one page of usage reads. That takes about a millisecond, and the longest
/// keys still fit into the response that a command accepts.
pub const USAGE_KEYS_MAX: usize = 2_000;
/// The most limits and overrides that a response lists as left out. The rest are counted.
const LEFT_OUT_MAX: usize = 100;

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

/// The body of `POST /v1/usage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UsageQuery {
    /// The limit, or an override as `name/override`.
    pub limit_name: String,
    /// The keys to read. `None` means the next page of the limit's table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<String>>,
    /// The `next` of the previous page. It has no effect with `keys`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Lists only the keys that have used more than this part of their capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub above_percent: Option<u8>,
}

/// One page of usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsagePage {
    /// The keys that pass the filter. A page may have none, and still not be the last.
    pub usage: Vec<UsageRow>,
    /// The `after` of the next page. `None` means that this is the last one.
    pub next: Option<String>,
    /// The first overrides of the limit in which a key can have further usage.
    pub left_out: Vec<String>,
    /// Whether the node lacks usage of members that it does not reach.
    pub is_partial: bool,
    /// Whether each member has its own usage of the limit, so that this is only the asked node's.
    pub per_node: bool,
}

/// The usage of one key in one limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRow {
    /// The key, or its mask if it is a credential that the query does not name.
    pub key: String,
    /// The limit, or its override that lists the key.
    pub limit_name: String,
    /// The key's plan, if its row names one.
    pub plan: Option<String>,
    /// `counted`, `unlimited` or `denied`. Only a counted key has the numbers below.
    pub standing: String,
    /// The capacity, in units.
    pub limit: Option<u64>,
    /// The units that count against it, rounded up. They exceed it in debt.
    pub used: Option<u64>,
    /// The whole units left.
    pub remaining: Option<u64>,
    /// Milliseconds until no usage counts any more.
    pub reset_after_ms: Option<u64>,
    /// That moment, in milliseconds of Unix time.
    pub reset_at_ms: Option<u64>,
}

/// Why a query has no page. The caller is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    /// No limit has the name, or one value does not select its bucket.
    #[error(
        "there is no limit of that name whose key is a single `{{name}}`; `rlnode status` \
         lists the limits"
    )]
    NoLimit,
    /// The query has no keys, and the limit has no table.
    #[error("the limit has no table of customers; give the keys")]
    NoTable,
    /// The query has more than [`USAGE_KEYS_MAX`] keys.
    #[error("there are more than {USAGE_KEYS_MAX} keys; send fewer")]
    TooManyKeys,
    /// The table has credentials, and lacks the one that `after` stands for.
    #[error("the table lacks the row in `after`; list it again")]
    LostPlace,
}

impl UsagePage {
    /// The buckets of the page, if the limit is exact and `query` is valid.
    pub(crate) fn exact_buckets(node: &Node, query: &UsageQuery) -> Vec<BucketId> {
        let reader =
            node.limiter().usage_reader(&query.limit_name).filter(|it| it.rule().is_exact());
        let buckets = |reader: UsageReader<'_>| {
            Some(
                keys_of(node, query, &reader)
                    .ok()?
                    .0
                    .iter()
                    .map(|key| reader.bucket(key))
                    .collect(),
            )
        };
        reader.and_then(buckets).unwrap_or_default()
    }

    /// Reads the page of `query`. It changes and counts nothing, but may wait for a reload.
    ///
    /// # Errors
    /// See [`UsageError`].
    pub fn of(node: &Node, query: &UsageQuery) -> Result<Self, UsageError> {
        let reader = node.limiter().usage_reader(&query.limit_name).ok_or(UsageError::NoLimit)?;
        let (keys, next) = keys_of(node, query, &reader)?;
        let is_secret = query.keys.is_none() && reader.plan().counts_by_secret(reader.rule());
        let now_ns = node.clock().now_ns();
        let is_above = |usage: &KeyUsage<'_>, percent: u8| {
            usage.standing == KeyStanding::Counted
                && u128::from(usage.used) * 100 > u128::from(usage.limit) * u128::from(percent)
        };
        let rows = keys.iter().filter_map(|key| {
            let usage = reader.read(now_ns, key);
            let is_listed = query.above_percent.is_none_or(|percent| is_above(&usage, percent));
            is_listed.then(|| {
                let shown = node.limiter().mask_if(is_secret, key);
                UsageRow::new(&shown, &usage, node.clock().unix_ms(now_ns, usage.reset_after))
            })
        });
        Ok(Self {
            usage: rows.collect(),
            next,
            left_out: reader.left_out().take(LEFT_OUT_MAX).map(|it| it.name().to_owned()).collect(),
            is_partial: !reader.rule().is_exact()
                && !reader.rule().is_per_node()
                && matches!(node.freshness(), Freshness::Split | Freshness::Starting),
            per_node: reader.rule().is_per_node() && node.member().is_some(),
        })
    }
}

/// The keys of the page, and the `after` of the next one.
fn keys_of<'q>(
    node: &Node,
    query: &'q UsageQuery,
    reader: &'q UsageReader<'_>,
) -> Result<(Vec<&'q [u8]>, Option<String>), UsageError> {
    let table = match &query.keys {
        Some(keys) if keys.len() > USAGE_KEYS_MAX => return Err(UsageError::TooManyKeys),
        Some(keys) => return Ok((keys.iter().map(String::as_bytes).collect(), None)),
        None => reader.rule().customers().ok_or(UsageError::NoTable)?,
    };
    let is_secret = reader.plan().counts_by_secret(reader.rule());
    let after = match query.after.as_deref().unwrap_or_default() {
        place if is_secret && !place.is_empty() => {
            key_at(node, table, place).ok_or(UsageError::LostPlace)?
        }
        key => key.as_bytes(),
    };
    let mut rest = table.keys_after(after);
    let keys: Vec<_> = rest.by_ref().take(USAGE_KEYS_MAX).collect();
    let next = keys.last().filter(|_| rest.len() > 0).map(|key| {
        let shown = text(&node.limiter().mask_if(is_secret, key));
        let row = table.len() - rest.len() - 1;
        if is_secret { format!("{row}:{shown}") } else { shown }
    });
    Ok((keys, next))
}

/// The key for a `place` of the form `ROW:MASK`. A reload may have moved it to another row.
fn key_at<'t>(node: &Node, table: &'t CustomerTable, place: &str) -> Option<&'t [u8]> {
    let (row, mask) = place.split_once(':')?;
    let expected = table.keys_after(b"").nth(row.parse().ok()?);
    let mut keys = expected.into_iter().chain(table.keys_after(b""));
    keys.find(|key| node.limiter().mask_if(true, key) == mask.as_bytes())
}

impl UsageRow {
    fn new(key: &[u8], usage: &KeyUsage<'_>, reset_at_ms: Option<u64>) -> Self {
        let counted = |number| (usage.standing == KeyStanding::Counted).then_some(number);
        let standing = match usage.standing {
            KeyStanding::Counted => "counted",
            KeyStanding::Unlimited => "unlimited",
            KeyStanding::Denied => "denied",
        };
        Self {
            key: text(key),
            limit_name: usage.limit_name.to_owned(),
            plan: usage.plan.map(str::to_owned),
            standing: standing.to_owned(),
            limit: counted(usage.limit),
            used: counted(usage.used),
            remaining: counted(usage.remaining),
            reset_after_ms: usage.reset_after.to_ms().and_then(counted),
            reset_at_ms: reset_at_ms.and_then(counted),
        }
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
    pub attributes: std::collections::BTreeMap<String, String>,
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
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
