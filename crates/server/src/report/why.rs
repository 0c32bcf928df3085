//! The response of `/v1/why`, which explains a decision. `rlnode why` also reads it.

use limiter::internals::{Applied, Counted, CountedEvent, Fit, Lack, LimitWhy};
use limiter::{OnExpiry, Plan, Quota, Request, RequestError, Verdict, Wait};
use serde::{Deserialize, Serialize};
use serving::node::access::Audience;
use serving::node::member_report::MemberReport;
use serving::node::{Node, NodeReadiness};

use super::cluster_status::PeerStatusJson;
use super::exact::ExactJson;
use super::mismatch::describe_mismatch;
use super::why_ban::{BanWhy, OverrideWhy};
use super::why_key::{bucket_of, customer_of, lockout_of, plan_of};
use super::why_request::RequestWhy;
use super::why_values::{FieldValues, MatchedWhy, derived_name, matched_entries, values_of};

const NS_PER_MS: u64 = 1_000_000;

/// An explanation of the decision that a request would get. Fields may be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhyJson {
    /// Name of the node.
    pub node: String,
    /// `starting`, `ready` or `stopping`.
    pub readiness: String,
    /// How current the node's view of the cluster's usage is, as in a decision.
    pub freshness: String,
    /// The age of the oldest update from a peer, in milliseconds, if the freshness is `stale`.
    pub stale_ms: u32,
    /// When the configuration was last applied, in Unix seconds.
    pub configuration_read_s: u64,
    /// Milliseconds since then.
    pub configuration_age_ms: u64,
    /// The node's wall clock, in milliseconds of Unix time.
    pub now_ms: Option<u64>,
    /// The decision that the check would get. `None` means that the node is still starting.
    pub next: Option<NextWhy>,
    /// The ban that denies the request, if the reader is an operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ban: Option<BanWhy>,
    /// The caller's key overrides, if the reader is an operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<OverrideWhy>,
    /// The limits that apply, and those that name the endpoint or the key but do not apply, in file
    /// order. A forwarded request has every limit, once for each way in which it treats a reading.
    pub limits: Vec<LimitOfWhy>,
    /// The number of limits that are not listed.
    pub other_limits: u64,
    /// The node's cluster, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterWhy>,
    /// The voters of the exact limits, if the file has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact: Option<ExactJson>,
    /// How the node has read the request, if it is a forwarded one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RequestWhy>,
    /// Whether the client may use `POST /v1/denials`.
    pub may_find_denials: bool,
}

/// The decision that a check would get without being deferred.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextWhy {
    /// Whether the check would be allowed.
    pub allowed: bool,
    /// The deciding limit, or empty if no limit matches.
    pub limit_name: String,
    /// The reason, as in a decision.
    pub reason: String,
    /// Milliseconds until the check would be allowed. `None` means never.
    pub retry_after_ms: Option<u64>,
    /// Milliseconds that the caller would have to wait before it proceeds, although the check is
    /// allowed.
    pub delay_ms: Option<u64>,
    /// Whether the check would be denied now but might be allowed if it were deferred.
    pub may_wait: bool,
}

/// A limit that applies, or that names the endpoint or the key but does not apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitOfWhy {
    /// The name of the limit.
    pub name: String,
    /// The overrides, most specific first, then the limit itself. A limit that does not apply lists
    /// only itself.
    pub rules: Vec<RuleWhy>,
    /// Overrides that do not match and were left out.
    pub left_out: u64,
    /// The deciding rule and its bucket, if the limit applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<AppliedWhy>,
    /// The readings that this is about, as indices into [`RequestWhy::readings`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readings: Vec<usize>,
}

/// A limit or override that was matched against the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleWhy {
    /// `name` or `name/override`.
    pub name: String,
    /// For an operator, the name that an override without a `name` has from its conditions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub derived_name: Option<String>,
    /// `decides`, `less_specific` (it matches, and a more specific one decides) or `lacks`.
    pub fit: String,
    /// The reasons why the rule does not match, as sentences.
    pub lacks: Vec<String>,
}

/// The rule that decides for its limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedWhy {
    /// `name` or `name/override`.
    pub limit_name: String,
    /// The key template, as written in the configuration.
    pub key: String,
    /// The unit that the rule counts.
    pub unit: String,
    /// The cost of the request in that unit.
    pub cost: u64,
    /// The algorithm, as named in the configuration. `None` means that the rule counts nothing.
    pub algorithm: Option<String>,
    /// The lease of a slot in milliseconds. `None` means that this is no concurrency limit.
    pub lease_ms: Option<u64>,
    /// Whether the estimate of an expired reservation is returned, as `on_expiry` says.
    pub returns_on_expiry: bool,
    /// Whether the limit is exact. On a member, the bucket is then as the leader has it.
    pub exact: bool,
    /// Whether each member keeps the limit for itself.
    pub per_node: bool,
    /// Whether this is a shadow limit, which counts and reports but never denies.
    pub shadow: bool,
    /// Whether the rule would allow the check. `None` means that the rule is skipped.
    pub allowed: Option<bool>,
    /// The reason, as in a decision. `None` means that the rule is skipped.
    pub reason: Option<String>,
    /// Milliseconds until the rule would allow the check. `None` means never, or that the rule is
    /// skipped.
    pub retry_after_ms: Option<u64>,
    /// Milliseconds until the bucket is full. `None` means never, or that the rule is skipped.
    pub reset_after_ms: Option<u64>,
    /// The capacity, in units. `None` means that the rule counts nothing.
    pub limit: Option<u64>,
    /// Where the request is counted: `bucket`, `overflow` (the bucket shared by keys that do not
    /// fit into the store), `no_room` (`when_full` decides), `nothing` (the rule denies or allows
    /// everything) or `missing_attribute`.
    pub counted: String,
    /// Identity of the bucket, in hexadecimal digits: the same on every node of the cluster.
    pub hash: Option<String>,
    /// The key's row, if the rule has a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub customer: Option<CustomerWhy>,
    /// What becomes of the plan that the request names. It is absent unless the limit has `plan_attribute`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanWhy>,
    /// The state of the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<BucketWhy>,
    /// Where the key stands, if the limit has a lockout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lockout: Option<LockoutWhy>,
    /// What the bucket counts in place of requests, if the limit has `count`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<CountWhy>,
    /// The entries of the rule's `match` that the request has met, if the reader is an operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub matched: Vec<MatchedWhy>,
}

/// The responses or refusals that a limit counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountWhy {
    /// The limit whose refusals count. `None` means that responses do.
    pub refusals: Option<String>,
    /// The statuses that count. Without any, all do.
    pub statuses: Vec<u16>,
    /// Whether a response costs its bytes.
    pub bytes: bool,
    /// The reasons why no response to this request would count, as sentences.
    pub lacks: Vec<String>,
}

/// Where a key stands in a lockout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockoutWhy {
    /// The step of its latest block, from 1. It is 0 if there was none, or if that is forgotten.
    pub step: u64,
    /// The rest of that block in milliseconds, or 0 once it is over.
    pub blocked_for_ms: u64,
    /// Milliseconds until its steps are forgotten.
    pub forgotten_after_ms: u64,
    /// The length of its next block, in milliseconds.
    pub next_block_ms: u64,
}

/// What a limit's table says about a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomerWhy {
    /// Whether the table has the key.
    pub is_listed: bool,
    /// The name of its plan, if its row has one.
    pub plan: Option<String>,
    /// The quota of its row or else of the limit, as text. An operator's override comes before it.
    pub quota: String,
}

/// What a limit makes of the plan that a request names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanWhy {
    /// The limit's `plan_attribute`.
    pub attribute: String,
    /// `applies`, `outranked` by the key's row, `unknown`, or `absent` from the request.
    pub outcome: String,
    /// The plan, if it applies.
    pub name: Option<String>,
    /// Its quota, as text. An operator's override comes before it.
    pub quota: Option<String>,
}

/// The node's view of a bucket. Amounts are in the limit's unit and rounded down, unless stated
/// otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketWhy {
    /// Whether the store has an entry for the bucket. A bucket without an entry is full.
    pub has_entry: bool,
    /// The level that all nodes should agree on; negative in debt.
    pub level: i64,
    /// The units by which checks may take the level below 0, because of a sampled flood.
    pub tolerated_debt: u64,
    /// The partition quota: the part of the capacity that belongs to this node's group.
    pub part: u64,
    /// The units that the group may still admit.
    pub remaining: u64,
    /// This node's share: the units that it may have in flight.
    pub allowance: i64,
    /// The usage in flight: `unpublished` plus `unacknowledged`, excluding units that peers know as
    /// earmarked and refunds in batches.
    pub in_flight: i64,
    /// Local usage that is not in a batch yet. A refund can make it negative.
    pub unpublished: i64,
    /// Usage in batches that some reachable peer has not acknowledged.
    pub unacknowledged: i64,
    /// Units earmarked for a deferred check, or for a client that is expected to retry.
    #[serde(rename = "reserved")]
    pub earmarked: u64,
    /// Batches with a delta of this bucket that some peer has not acknowledged.
    pub open_batches: u16,
    /// Unreplicated usage, rounded up.
    #[serde(rename = "charge")]
    pub unreplicated: i64,
    /// Demand of this node in the last second or so, as its peers know it.
    pub demand: u64,
    /// The demand that the peers reported for the same period.
    pub demand_of_peers: u64,
    /// Deferred checks that wait for this bucket.
    #[serde(rename = "held")]
    pub deferred: u64,
}

/// The cluster state that affects a decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterWhy {
    /// Name of the cluster.
    pub name: String,
    /// Members, this node included.
    pub members: u64,
    /// Reachable members, this node included.
    pub reached: u64,
    /// Whether the node reaches too few members to take over the quota of missing members
    /// automatically.
    pub isolated: bool,
    /// The other members, sorted by name. Members that never connected come last.
    pub peers: Vec<PeerStatusJson>,
}

impl WhyJson {
    /// Explains the decision that `request` would get, without counting or changing anything.
    ///
    /// # Errors
    /// The request exceeds a bound.
    pub async fn of(
        node: &Node,
        request: &Request<'_>,
        audience: Audience,
    ) -> Result<Self, RequestError> {
        request.validate()?;
        // Without an answer, the report shows that there is no leader.
        let _ = node.refresh_exact(&node.limiter().exact_buckets(request, None)).await;
        let report = Self::of_node(node, audience).await;
        let now_ns = node.clock().now_ns();
        let why = node.limiter().why(now_ns, request)?;
        let met = node.limiter().applied_rules(request)?;
        let hashes = Vec::from_iter(met.iter().filter_map(|it| it.bucket));
        let values = values_of(request);
        let limits = why.limits.iter().map(|limit| {
            let rule = limit.applied.as_ref().map(|it| &why.plan.rules()[usize::from(it.index)]);
            let with_table = rule.filter(|it| it.customers().is_some());
            let hash = with_table.and_then(|rule| {
                met.iter().find(|it| it.rule_number == rule.rule_number())?.bucket
            });
            let mut limit = limit_of(node, &why.plan, limit, hash, &values, audience);
            limit.add_count_lack("the request is not a forwarded one".into());
            limit
        });
        Ok(Self {
            next: report.is_deciding().then(|| NextWhy::new(&why.next.verdict, why.may_wait)),
            ban: BanWhy::of(node, node.limiter().matched_ban(now_ns, request), audience),
            overrides: OverrideWhy::of(node, &hashes, &[request.key], audience),
            limits: limits.collect(),
            other_limits: why.others as u64,
            ..report
        })
    }

    /// The part that is the same for every request.
    pub(super) async fn of_node(node: &Node, audience: Audience) -> Self {
        let member = node.member_report().await;
        let (freshness, stale_ms) = node.limiter().freshness();
        let (age_ns, read_s) = node.limits_since();
        Self {
            node: node.name().to_owned(),
            readiness: node.readiness().as_str().to_owned(),
            freshness: freshness.as_str().to_owned(),
            stale_ms,
            configuration_read_s: read_s,
            configuration_age_ms: age_ns / NS_PER_MS,
            now_ms: node.clock().unix_ms(node.clock().now_ns(), Wait::ZERO),
            next: None,
            ban: None,
            overrides: Vec::new(),
            limits: Vec::new(),
            other_limits: 0,
            cluster: member.as_ref().map(ClusterWhy::new),
            exact: ExactJson::of(node),
            request: None,
            may_find_denials: audience == Audience::Operator,
        }
    }

    pub(super) fn is_deciding(&self) -> bool {
        self.readiness != NodeReadiness::Starting.as_str()
    }
}

impl NextWhy {
    pub(super) fn new(verdict: &Verdict<'_>, may_wait: bool) -> Self {
        Self {
            allowed: verdict.allowed,
            limit_name: verdict.limit_name.to_owned(),
            reason: verdict.reason.as_str().to_owned(),
            retry_after_ms: verdict.retry_after.to_ms(),
            delay_ms: verdict.delay.to_ms(),
            may_wait,
        }
    }
}

impl LimitOfWhy {
    /// Notes why the response would not count, if the limit counts responses.
    pub(super) fn add_count_lack(&mut self, lack: String) {
        let count = self.applied.as_mut().and_then(|it| it.count.as_mut());
        if let Some(count) = count.filter(|it| it.refusals.is_none()) {
            count.lacks.push(lack);
        }
    }
}

impl CountWhy {
    fn new(event: &CountedEvent) -> Self {
        match event {
            CountedEvent::Response { statuses, by_bytes, .. } => {
                Self { statuses: statuses.clone(), bytes: *by_bytes, ..Self::default() }
            }
            CountedEvent::Refusal { limit } => {
                Self { refusals: Some(limit.clone()), ..Self::default() }
            }
        }
    }
}

impl ClusterWhy {
    fn new(member: &MemberReport) -> Self {
        let status = &member.status.cluster;
        Self {
            name: status.cluster.clone(),
            members: status.members as u64,
            reached: status.reached as u64,
            isolated: status.isolated,
            peers: status.peers.iter().map(PeerStatusJson::new).collect(),
        }
    }
}

/// `hash` finds the key's row. A row that denies or admits everything has no bucket in `limit`.
pub(super) fn limit_of(
    node: &Node,
    plan: &Plan,
    limit: &LimitWhy<'_>,
    hash: Option<u64>,
    values: &FieldValues<'_>,
    audience: Audience,
) -> LimitOfWhy {
    let rules = limit.rules.iter().map(|rule| {
        let compiled = &plan.rules()[usize::from(rule.index)];
        let (fit, lacks) = match &rule.fit {
            Fit::Decides => ("decides", &[][..]),
            Fit::LessSpecific => ("less_specific", &[][..]),
            Fit::Lacks(lacks) => ("lacks", lacks.as_slice()),
        };
        let describe = |lack: &Lack| {
            // An override is considered only if its limit applies, so the condition is its own.
            let selector = plan.selectors(compiled).next_back().expect("a rule has a selector");
            describe_mismatch(plan, selector, lack, audience)
        };
        let lacks = lacks.iter().map(describe).collect();
        RuleWhy {
            name: compiled.label().to_owned(),
            derived_name: derived_name(plan, compiled, audience),
            fit: fit.to_owned(),
            lacks,
        }
    });
    let rules: Vec<_> = rules.collect();
    let applied = limit.applied.as_ref();
    LimitOfWhy {
        name: rules.last().expect("the limit itself is the last of its rules").name.clone(),
        rules,
        left_out: limit.left_out as u64,
        applied: applied.map(|applied| applied_of(node, plan, applied, hash, values, audience)),
        readings: Vec::new(),
    }
}

fn applied_of(
    node: &Node,
    plan: &Plan,
    applied: &Applied<'_>,
    hash: Option<u64>,
    values: &FieldValues<'_>,
    audience: Audience,
) -> AppliedWhy {
    let rule = &plan.rules()[usize::from(applied.index)];
    // The rule for per-request limits has no entry among the configured limits.
    let limit = plan.limits().get(rule.at().limit);
    let verdict = applied.verdict.as_ref();
    let (counted, bucket, state) = match applied.counted {
        Counted::Bucket(bucket, state) => ("bucket", Some(bucket), Some(state)),
        Counted::Overflow(bucket) => ("overflow", Some(bucket), None),
        Counted::NoRoom(bucket) => ("no_room", Some(bucket), None),
        Counted::Nothing => ("nothing", None, None),
        Counted::MissingAttribute => ("missing_attribute", None, None),
    };
    let deferred = bucket.map_or(0, |bucket| node.waiting().count(bucket));
    AppliedWhy {
        limit_name: rule.label().to_owned(),
        key: limit.map(|limit| limit.key().to_owned()).unwrap_or_default(),
        unit: limit.map(|limit| limit.unit().to_owned()).unwrap_or_default(),
        cost: applied.cost,
        algorithm: rule.quota().algorithm().map(str::to_owned),
        lease_ms: match rule.quota() {
            Quota::Concurrency { lease_ns, .. } => Some(lease_ns / NS_PER_MS),
            _ => None,
        },
        returns_on_expiry: rule.on_expiry() == OnExpiry::Return,
        exact: rule.is_exact(),
        per_node: rule.is_per_node(),
        shadow: limit.is_some_and(|limit| limit.is_shadow()),
        allowed: verdict.map(|verdict| verdict.allowed),
        reason: verdict.map(|verdict| verdict.reason.as_str().to_owned()),
        retry_after_ms: verdict.and_then(|verdict| verdict.retry_after.to_ms()),
        reset_after_ms: verdict.and_then(|verdict| verdict.reset_after.to_ms()),
        limit: verdict.and_then(|verdict| verdict.limit),
        counted: counted.to_owned(),
        hash: bucket.map(|bucket| format!("{:016x}", bucket.hash)),
        customer: rule.customers().and(hash).map(|hash| customer_of(rule, hash)),
        plan: plan_of(plan, rule, applied),
        bucket: state.map(|state| bucket_of(&state, deferred)),
        lockout: bucket.and_then(|bucket| lockout_of(node, rule, bucket)),
        count: bucket.and(rule.counted_event()).map(CountWhy::new),
        matched: matched_entries(plan, applied.index, values, audience),
    }
}
