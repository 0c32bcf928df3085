//! The response of `GET /v1/status`, which `rlnode status` also reads.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};

use compact::SortedMap;
use limiter::internals::{ReservationCounts, Rule, RuleCounts};
use serde::{Deserialize, Serialize};
use serving::disk::audit::AuditHandle;
use serving::disk::storage::{Storage, StorageStatus};
use serving::node::Node;
use serving::node::access::Audience;
use serving::node::findings::{Finding, as_notices};
use serving::node::labels::{CheckOutcome, ListenerFault, ListenerKind};
use serving::node::overload::Overload;
use serving::node::restarts::ProcessStatus;

use super::ambiguous::AmbiguousStatus;
use super::cluster_status::ClusterStatusJson;
use super::customers::CustomersStatus;
use super::exact::ExactJson;
use super::limits::limits_hash;

const NS_PER_MS: u64 = 1_000_000;

/// The state of the node and its counters since it started. Fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatusJson {
    /// Version of the program.
    pub version: String,
    /// Name of the node.
    pub node: String,
    /// `starting`, `ready` or `stopping`.
    pub readiness: String,
    /// How current the node's view of the cluster's usage is, as in a decision.
    pub freshness: String,
    /// Milliseconds since the node started.
    pub uptime_ms: u64,
    /// Why it does not keep up with its checks.
    pub overload: Overload,
    /// The size and counters of the bucket store.
    #[serde(flatten)]
    pub store: StoreStatus,
    /// The reservations that the node knows, and their counters.
    pub reservations: ReservationStatus,
    /// The state of the configuration file.
    pub file: FileStatus,
    /// The node's cluster, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterStatusJson>,
    /// The voters of the exact limits, if the file has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact: Option<ExactJson>,
    /// The node's process and its restarts.
    pub process: ProcessStatus,
    /// The state of the storage, if it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStatus>,
    /// The audit counters, if auditing is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditStatus>,
    /// Each limit and override, in the order of the file.
    pub limits: Vec<LimitStatus>,
    /// The requests that were refused as ambiguous, or would be without shadow mode.
    pub ambiguous: Vec<AmbiguousStatus>,
    /// The problems and notices about limits that this node may not apply.
    #[serde(with = "as_notices")]
    pub notices: Vec<Finding>,
    /// The table of each limit that has one.
    pub customers: Vec<CustomersStatus>,
    /// One entry per kind of listener.
    #[serde(rename = "doors")]
    pub listeners: Vec<ListenerStatus>,
}

/// The size and counters of the bucket store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreStatus {
    /// The current number of entries.
    pub entries: u64,
    /// The maximum number of entries.
    pub entries_max: u64,
    /// How many more token buckets fit.
    pub entries_free: u64,
    /// How full the tables are, as in `rlnode_memory_used_ratio`. Release 0.9.0 does not say.
    pub memory_percent: Option<u64>,
    /// Bytes of the tables.
    pub table_bytes: u64,
    /// Idle entries evicted for a new key.
    pub evicted: u64,
    /// Buckets and blocks of the present limits that were evicted while they had usage.
    pub usage_evicted: u64,
    /// Idle entries that expired.
    pub expired: u64,
    /// Requests that no limit matched.
    pub unmatched: u64,
    /// Times that a limit was skipped or denied a request because an attribute was missing.
    pub missing_attribute: u64,
    /// Requests answered from an overflow bucket, or by `when_full`.
    pub full: u64,
    /// Debits clipped at the maximum debt of a bucket.
    pub debits_clipped: u64,
}

/// The reservations that a node knows, and their counters since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservationStatus {
    /// The open reservations of the whole cluster.
    pub open: u64,
    /// The bound on `open`, and separately on `ended`.
    pub max: u64,
    /// The ended reservations that the node remembers.
    pub ended: u64,
    /// Reservations granted here.
    pub granted: u64,
    /// Reservations that expired unsettled while this node kept them.
    pub expired: u64,
    /// Reservations that were denied because `max` were open.
    pub refused: u64,
}

impl From<ReservationCounts> for ReservationStatus {
    fn from(counts: ReservationCounts) -> Self {
        let ReservationCounts { open, max, ended, granted, expired, refused, .. } = counts;
        Self { open, max, ended, granted, expired, refused }
    }
}

/// The state of the configuration file and its reloads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStatus {
    /// A hash of the active limits. Nodes with equal limits have equal hashes.
    pub limits_hash: String,
    /// When the file was last applied, in Unix milliseconds.
    pub in_force_at_ms: u64,
    /// Successful reloads.
    pub reloads: u64,
    /// Failed reloads.
    pub failed_reloads: u64,
    /// Why the current file could not be applied. `None` means that it is active.
    pub error: Option<String>,
    /// When reloads began to fail, in Unix milliseconds. `None` means that the file is active.
    pub failing_since_ms: Option<u64>,
    /// The names of changed settings that need a restart.
    pub needs_restart: Vec<String>,
    /// Why the last reload kept the previous token or certificate, if it did.
    pub not_renewed: Vec<String>,
    /// Warnings about customers that vanished in the last reload, a blank list of bans, and a
    /// refund that the file does not allow.
    pub warnings: Vec<String>,
}

impl FileStatus {
    fn of(node: &Node, plan: &limiter::Plan, audience: Audience) -> Self {
        let (reloads, state) = (node.reloads(), node.reloads().state());
        Self {
            limits_hash: limits_hash(plan),
            in_force_at_ms: state.activated_unix_ms,
            reloads: reloads.successes(),
            failed_reloads: reloads.failures(),
            failing_since_ms: state.failure.as_ref().map(|failure| failure.since_unix_ms),
            error: state.failure.map(|failure| audience.error(failure.error)),
            needs_restart: state.needs_restart,
            not_renewed: state.not_renewed,
            warnings: state
                .warnings
                .into_iter()
                .chain(node.settings().blank_notices())
                .chain(node.settings().skipped_rows.clone())
                .chain(node.refused_refund())
                .collect(),
        }
    }
}

/// The counters of the audit log since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditStatus {
    /// The node records one in this many keys.
    pub sample: u32,
    /// Usage events recorded.
    pub recorded: u64,
    /// Usage events dropped because the write queue was full.
    pub dropped: u64,
    /// Usage events lost to write errors.
    pub unwritten: u64,
    /// Times that a file could not be opened or written.
    pub failures: u64,
    /// Files removed to keep within the bound.
    pub removed_files: u64,
    /// Bytes of the files.
    pub bytes: u64,
}

impl AuditStatus {
    fn new(audit: &AuditHandle) -> Self {
        let counts = audit.counts();
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Self {
            sample: audit.sample().to_one_in(),
            recorded: read(&counts.recorded),
            dropped: read(&counts.dropped),
            unwritten: read(&counts.unwritten),
            failures: read(&counts.failures),
            removed_files: read(&counts.removed),
            bytes: read(&counts.bytes),
        }
    }
}

/// The counters of one limit or override.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitStatus {
    /// `name` or `name/override`.
    pub name: String,
    /// The algorithm, or `concurrency`. `None` means that the rule counts nothing.
    pub algorithm: Option<String>,
    /// Checks allowed.
    pub allowed: u64,
    /// Checks denied.
    pub denied: u64,
    /// Checks that a shadow limit would have denied.
    pub shadow_denied: u64,
    /// Peeks.
    pub peeks: u64,
    /// Debits.
    pub debits: u64,
    /// Refunds.
    pub refunds: u64,
    /// Units spent.
    pub units: u64,
    /// Checks denied because the node's share was exhausted, although the bucket had units left.
    pub share_denied: u64,
}

impl LimitStatus {
    fn new(rule: &Rule, counts: &RuleCounts) -> Self {
        let RuleCounts { allowed, denied, shadow_denied, peeks, .. } = *counts;
        let RuleCounts { debits, refunds, units, share_denied, .. } = *counts;
        Self {
            name: rule.label().to_owned(),
            algorithm: rule.quota().algorithm().map(str::to_owned),
            allowed,
            denied,
            shadow_denied,
            peeks,
            debits,
            refunds,
            units,
            share_denied,
        }
    }
}

/// The addresses and counters of one kind of listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerStatus {
    /// The kind of listener, such as `udp`.
    #[serde(rename = "door")]
    pub listener: String,
    /// The bound addresses and socket paths. The list is empty if the listener is disabled.
    pub addresses: Vec<String>,
    /// Those of them that serve TLS.
    pub tls_addresses: Vec<String>,
    /// Frames or requests received.
    pub frames: u64,
    /// Checks by outcome.
    pub checks: SortedMap<Cow<'static, str>, u64>,
    /// Errors by kind. Zero counts are omitted.
    pub errors: SortedMap<Cow<'static, str>, u64>,
    /// Open connections.
    pub connections: u64,
}

impl NodeStatusJson {
    /// Collects the current status of `node`.
    pub async fn of(node: &Node, audience: Audience) -> Self {
        let member = node.member_report().await;
        let limiter = node.limiter();
        let (usage, plan) = (limiter.usage(), limiter.plan());
        let counts = limiter.counts_of(&plan);
        let rules = plan.rules().iter().zip(&counts.rules);
        let mut process = node.restarts().status();
        process.restart_error = process.restart_error.map(|it| audience.error(it));
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: node.name().to_owned(),
            readiness: node.readiness().as_str().to_owned(),
            freshness: node.freshness().as_str().to_owned(),
            uptime_ms: node.uptime_ns() / NS_PER_MS,
            overload: node.overload(),
            store: StoreStatus {
                entries: usage.entries,
                entries_max: usage.entries_max,
                entries_free: node.limiter().entries_free(),
                memory_percent: Some(limiter.occupancy().used_permille / 10),
                table_bytes: usage.table_bytes,
                evicted: counts.evicted,
                usage_evicted: plan.rules().iter().map(Rule::evicted_count).sum(),
                expired: counts.expired,
                unmatched: counts.unmatched,
                missing_attribute: counts.missing,
                full: counts.full,
                debits_clipped: counts.debits_clipped,
            },
            reservations: limiter.reservation_counts().into(),
            file: FileStatus::of(node, &plan, audience),
            cluster: member.as_ref().map(|member| ClusterStatusJson::new(member, &plan)),
            exact: ExactJson::of(node),
            process,
            storage: node.storage().map(Storage::status),
            audit: node.audit().map(AuditStatus::new),
            limits: rules.map(|(rule, counts)| LimitStatus::new(rule, counts)).collect(),
            ambiguous: AmbiguousStatus::of(node, audience),
            notices: node.findings(),
            customers: CustomersStatus::of(&plan),
            listeners: ListenerKind::ALL.map(|listener| listener_status(node, listener)).into(),
        }
    }
}

fn listener_status(node: &Node, listener: ListenerKind) -> ListenerStatus {
    let counters = node.counters();
    let addresses = node.addresses().iter().filter(|at| at.listener == listener);
    let checks = CheckOutcome::ALL
        .map(|outcome| (Cow::Borrowed(outcome.as_str()), counters.checks(listener, outcome)));
    let errors = ListenerFault::ALL
        .map(|fault| (Cow::Borrowed(fault.as_str()), counters.faults(listener, fault)))
        .into_iter()
        .filter(|(_, count)| *count > 0);
    ListenerStatus {
        listener: listener.as_str().to_owned(),
        tls_addresses: addresses
            .clone()
            .filter(|at| at.has_tls)
            .map(|at| at.address.clone())
            .collect(),
        addresses: addresses.map(|at| at.address.clone()).collect(),
        frames: counters.frames(listener),
        checks: checks.into(),
        errors: errors.collect(),
        connections: counters.connections_open(listener),
    }
}
