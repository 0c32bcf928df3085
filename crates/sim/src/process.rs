//! One incarnation of a node, with the real limiter and the real cluster state machine.

use std::sync::Arc;

use cluster::{Cluster, LinkId, NodeSettings};
use compact::SortedMap;
use limiter::internals::{BucketId, Counted, ReserveTicket, ShareConfig};
use limiter::{Limiter, Plan, Request, ReserveOptions, StoreConfig, Ticket};

use crate::acknowledged::OpenBatches;
use crate::clock::MS;
use crate::network::ConnectionEnd;
use crate::scenario::{Scenario, endpoint};

/// The maximum number of deferred checks per node.
const DEFERRED_MAX: usize = 1_024;

/// A member ends expired reservations in steps of this length.
const EXPIRY_STEP_NS: u64 = 20 * MS;

/// The secret that all nodes share.
const SECRET: [u8; 16] = *b"sim, all of them";

/// A request that waits for an acknowledgement.
#[derive(Debug)]
pub(crate) enum DeferredRequest {
    /// The check at this index of the scenario's arrivals.
    Check { arrival: usize, ticket: Ticket },
    /// The reserve of the gateways' call at this index.
    Reserve { call: usize, ticket: ReserveTicket },
}

impl DeferredRequest {
    /// Its index in the scenario, and the bucket that it waits for.
    pub(crate) fn index_and_bucket(&self) -> (usize, BucketId) {
        match self {
            Self::Check { arrival, ticket } => (*arrival, ticket.bucket()),
            Self::Reserve { call, ticket } => (*call, ticket.bucket()),
        }
    }
}

/// A running node.
pub(crate) struct SimProcess {
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) cluster: Cluster<usize>,
    /// Random, different for each start.
    pub(crate) incarnation: u64,
    /// The established connections, by link id.
    pub(crate) ends: SortedMap<u64, ConnectionEnd>,
    /// For each peer, the connection that is being dialled, if any.
    pub(crate) dialing: Vec<Option<ConnectionEnd>>,
    /// The batches that the node had sent at its last heartbeat.
    pub(crate) batches_at_ping: u64,
    /// Whether the node accepts checks.
    pub(crate) accepting: bool,
    /// The true time of the next scheduled poll.
    pub(crate) poll_at_ns: u64,
    /// The number of consecutive polls that requested an immediate poll.
    pub(crate) busy_polls: u32,
    /// The true time of the last poll.
    pub(crate) polled_ns: u64,
    /// The deferred requests, by waiter id.
    pub(crate) deferred: SortedMap<usize, DeferredRequest>,
    pub(crate) waiters: usize,
    /// The last batch recorded. A batch goes to every peer, but must count only once.
    pub(crate) last_batch: Option<Arc<[u8]>>,
    pub(crate) open: OpenBatches,
}

impl SimProcess {
    /// Starts `node` at its own time `local_ns`. The successor of a ready process has `inherited`
    /// its number of members, and accepts checks at once.
    pub(crate) fn start(
        scenario: &Scenario,
        (node, plan): (usize, Plan),
        inherited: Option<usize>,
        incarnation: u64,
        local_ns: u64,
    ) -> Self {
        let config = NodeSettings {
            expect: inherited.unwrap_or(scenario.nodes),
            ready_early: inherited.is_some(),
            ..config(scenario, node)
        };
        let share = ShareConfig {
            sync_interval_ns: scenario.sync_interval_ns,
            view: Cluster::<usize>::initial_view(&config),
        };
        let limiter = Arc::new(Limiter::new_member(plan, store(scenario), share));
        let cluster = Cluster::new(config, Arc::clone(&limiter), incarnation, local_ns);
        Self {
            limiter,
            cluster,
            incarnation,
            ends: SortedMap::new(),
            dialing: vec![None; scenario.nodes],
            batches_at_ping: 0,
            accepting: inherited.is_some(),
            poll_at_ns: u64::MAX,
            busy_polls: 0,
            polled_ns: 0,
            deferred: SortedMap::new(),
            waiters: 0,
            last_batch: None,
            open: OpenBatches::new(node, scenario.nodes),
        }
    }

    /// Ends the expired reservations, and returns when to do so again, both on the node's clock.
    pub(crate) fn expire(&self, local_ns: u64) -> u64 {
        let due_ns = || self.limiter.next_expiry_ns()?.checked_next_multiple_of(EXPIRY_STEP_NS);
        if due_ns().is_some_and(|due_ns| due_ns <= local_ns) {
            self.limiter.sweep(local_ns, 0);
        }
        due_ns().unwrap_or(u64::MAX)
    }

    /// Whether the node may defer a request whose caller waits for `max_wait_ns`.
    pub(crate) fn may_defer(&self, max_wait_ns: u64) -> bool {
        self.limiter.sync_state().conditions.round_trip().fits(max_wait_ns)
            && self.deferred.len() < DEFERRED_MAX
    }

    /// The open end that its cluster calls `link`.
    pub(crate) fn end(&self, link: LinkId) -> Option<ConnectionEnd> {
        self.ends.get(&link.0).copied()
    }
}

pub(crate) fn name(node: usize) -> String {
    format!("node-{node:02}")
}

fn config(scenario: &Scenario, node: usize) -> NodeSettings {
    NodeSettings {
        node: name(node),
        cluster: "sim".into(),
        region: "here".into(),
        secret: SECRET,
        sync_interval_ns: scenario.sync_interval_ns,
        expect: scenario.nodes,
        ready_early: false,
        forget_after_ns: scenario.forget_after_ns,
        failure_timeout_ns: cluster::DEFAULT_FAILURE_TIMEOUT_NS,
        forget_isolated_after_ns: scenario.forget_isolated_after_ns,
        waits_for_late_peers: scenario.waits_for_late_peers,
        keep_for_ns: scenario.keep_for_ns,
    }
}

/// A store of several shards, so that snapshots come in parts. All `keys` can be hot at once.
fn store(scenario: &Scenario) -> StoreConfig {
    let entries = (scenario.keys.len() as u64 * 32).max(scenario.entries_min);
    StoreConfig::new((entries * 256).max(64 << 20), SECRET).with_entries_max(Some(entries))
}

/// The endpoint and key that the requests for one simulated key carry.
#[derive(Clone, Debug)]
pub(crate) struct KeyRequest {
    endpoint: String,
    key: String,
}

impl KeyRequest {
    pub(crate) fn new(limit: usize, key: usize) -> Self {
        Self { endpoint: endpoint(limit), key: format!("key-{key}") }
    }

    pub(crate) fn costing(&self, cost: u64) -> Request<'_> {
        Request::check(self.endpoint.as_bytes(), self.key.as_bytes()).with_cost(cost)
    }

    /// Finds the bucket of this key, by asking a scratch `limiter` to explain a check.
    pub(crate) fn bucket(&self, limiter: &Limiter) -> Option<BucketId> {
        let why = limiter.why(1, &self.costing(1)).ok()?;
        why.limits.iter().find_map(|limit| match limit.applied.as_ref()?.counted {
            Counted::Bucket(bucket, _) => Some(bucket),
            _ => None,
        })
    }

    /// Finds the buckets of this key's units and slots, by reserving on a scratch limiter.
    pub(crate) fn reserved_buckets(&self, plan: Plan) -> [BucketId; 2] {
        let limiter = scratch_member(plan);
        let reserved = limiter.reserve(1, &[self.costing(1)], &ReserveOptions::default());
        reserved.expect("the request is valid");
        limiter.ledger().take_buckets().try_into().expect("the key has units and slots")
    }
}

/// A member of a cluster of two, which has not met its peer.
pub(crate) fn scratch_member(plan: Plan) -> Limiter {
    let scenario = Scenario::new(2, crate::scenario::LimitSpec::balanced(1, 1, 1), 0);
    let view = Cluster::<usize>::initial_view(&config(&scenario, 0));
    let share = ShareConfig { sync_interval_ns: scenario.sync_interval_ns, view };
    Limiter::new_member(plan, store(&scenario), share)
}
