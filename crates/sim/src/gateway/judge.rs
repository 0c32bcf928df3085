//! The invariants of runs with gateways: no unit and no slot is lost for good, or freed twice.

use std::ops::RangeInclusive;

use compact::SortedMap;
use limiter::internals::BucketId;
use limiter::{OnExpiry, Settled};

use super::GatewayLoad;
use super::account::{AnswerOrigin, CallAccount};
use super::summary::GatewayTally;
use crate::clock::{MS, SECOND};
use crate::process::{KeyRequest, SimProcess};
use crate::queue::ProcessId;
use crate::scenario::Scenario;
use crate::simulation::Simulation;

pub(super) const INSPECT_EVERY_NS: u64 = 50 * MS;
/// Frames that a partition has delayed leave within this time after its end.
const RETRANSMIT_NS: u64 = 120 * MS;
/// A shorter outage delays frames without closing their link.
const UNNOTICED_NS: u64 = 500 * MS + RETRANSMIT_NS;
/// A successor takes over, and nodes compare levels, within this time without faults.
const SUCCESSION_NS: u64 = 3 * SECOND;

/// Keeps the accounts of all granted calls, and tracks what the nodes must know of them.
#[derive(Debug)]
pub(crate) struct GatewayJudge {
    keys: Vec<JudgedKey>,
    /// The key of each granted call, and its place among that key's accounts.
    places: SortedMap<usize, (usize, usize)>,
    on_expiry: OnExpiry,
    slots: u64,
    lease_ns: u64,
    /// Without faults, an operation reaches all nodes within this time.
    lag_ns: u64,
    /// The last inspection at which the cluster had a fault. That may have lasted until the next.
    fault_ns: u64,
    /// [`crate::RunRecord::changes`] at the last inspection.
    changes: u64,
    /// All nodes know all operations until this time.
    replicated_ns: u64,
    /// The processes that have ended. Any other may keep their reservations.
    ended: Vec<ProcessId>,
    tally: GatewayTally,
}

#[derive(Debug)]
struct JudgedKey {
    units: BucketId,
    slots: BucketId,
    base_units: u64,
    accounts: Vec<CallAccount>,
    /// Each node's units and slots at the last inspection, if the record keeps notes.
    narrated: Vec<(usize, i128, i128)>,
}

impl GatewayJudge {
    /// `transit_ns` is the longest time that a frame takes on a link without a bandwidth limit.
    pub(crate) fn new(scenario: &Scenario, load: &GatewayLoad, transit_ns: u64) -> Self {
        let key = |key| {
            let plan = scenario.plan(0).expect("the nodes have compiled the plan");
            let [units, slots] = KeyRequest::new(0, key).reserved_buckets(plan);
            let (base_units, accounts) = (load.base_units, Vec::new());
            JudgedKey { units, slots, base_units, accounts, narrated: Vec::new() }
        };
        // A node gives up on a peer whose acknowledgement takes much longer.
        let is_throttled = scenario.links.bytes_per_s.iter().any(Option::is_some);
        let queued_ns = if is_throttled { 2 * SECOND } else { 0 };
        Self {
            keys: (0..load.keys).map(key).collect(),
            places: SortedMap::new(),
            on_expiry: load.on_expiry,
            slots: load.slots,
            lease_ns: load.lease_ns,
            // A settlement travels to the keeper, and its effect from there.
            lag_ns: scenario.sync_interval_ns + 2 * transit_ns + queued_ns,
            fault_ns: 0,
            changes: 0,
            replicated_ns: 0,
            ended: Vec::new(),
            tally: GatewayTally { runs: 1, ..GatewayTally::default() },
        }
    }

    pub(super) fn account(&self, call: usize) -> &CallAccount {
        let (key, place) = self.places[&call];
        &self.keys[key].accounts[place]
    }

    #[cfg(test)]
    pub(super) fn slots_of(&self, key: usize) -> BucketId {
        self.keys[key].slots
    }

    fn accounts_of(&self, key: usize) -> impl Iterator<Item = &CallAccount> {
        self.keys[key].accounts.iter()
    }

    pub(super) fn handle_grant(&mut self, call: usize, account: CallAccount) {
        let (key, now_ns) = (account.key, account.grant().at_ns);
        self.places.insert(call, (key, self.keys[key].accounts.len()));
        self.keys[key].accounts.push(account);
        let in_flight = self.accounts_of(key).filter(|it| it.is_in_flight(now_ns)).count() as u64;
        self.tally.add_in_flight(in_flight, self.slots);
    }

    /// Records the answer to a commit or release of `cost`, or else to a renewal.
    pub(super) fn handle_settlement(
        &mut self,
        call: usize,
        origin: AnswerOrigin,
        cost: Option<u64>,
        settled: Settled,
    ) {
        self.tally.outcomes[settled.outcome as usize] += 1;
        let has_keeper = origin.at_ns > self.fault_ns + SUCCESSION_NS;
        let arrives_ns = has_keeper.then_some(origin.at_ns + self.lag_ns);
        let (key, place) = self.places[&call];
        let account = &mut self.keys[key].accounts[place];
        match cost {
            Some(cost) => account.handle_closing(origin, cost, settled.outcome),
            None => account.handle_renewal(origin, settled, self.lease_ns, arrives_ns),
        }
    }

    /// Notes that the process at `node` ends. Only a kill puts anything in doubt.
    pub(crate) fn handle_exit(
        &mut self,
        now_ns: u64,
        (node, process): (usize, &SimProcess),
        is_graceful: bool,
    ) {
        let (id, replicated_ns) =
            (ProcessId { node, incarnation: process.incarnation }, self.replicated_ns);
        self.ended.push(id);
        if !is_graceful {
            self.tally.kills += 1;
            for account in self.keys.iter_mut().flat_map(|key| &mut key.accounts) {
                account.handle_kill(id, replicated_ns);
                if self.fault_ns > replicated_ns && self.ended.contains(&account.grant().process) {
                    account.handle_tear(&(replicated_ns.saturating_sub(self.lag_ns)..=now_ns));
                }
            }
        }
        self.handle_fault(now_ns);
    }

    fn handle_fault(&mut self, now_ns: u64) {
        self.fault_ns = now_ns;
        let accounts = self.keys.iter_mut().flat_map(|key| &mut key.accounts);
        accounts
            .for_each(|account| account.handle_fault(self.replicated_ns, now_ns + self.lease_ns));
    }

    /// The slots of `key` that `process` must count at `now_ns`.
    fn slots_due(&self, now_ns: u64, key: usize, process: ProcessId) -> RangeInclusive<i128> {
        let count = |has_slot: &dyn Fn(&CallAccount) -> bool| {
            self.accounts_of(key).filter(|it| has_slot(it)).count() as i128
        };
        // A node dates a peer's slot by its arrival, so a release may free a neighbouring one. The
        // end of a lease is thus uncertain by the delay of a frame.
        let is_after_fault = now_ns < self.fault_ns + INSPECT_EVERY_NS + self.lease_ns;
        let stalled_ns = if is_after_fault { UNNOTICED_NS } else { 0 };
        let until_ns = now_ns + self.lag_ns + stalled_ns;
        let mut least = count(&|it| it.must_have_slot(until_ns, process, self.replicated_ns));
        // The release of a slot that a node never counted frees another, until the node restores
        // it.
        if now_ns < self.fault_ns + SUCCESSION_NS + self.lease_ns / 8 {
            least -= count(&|it| it.may_lack_slot(now_ns.saturating_sub(self.lease_ns)));
        }
        // A slot whose release a kill has lost ends with its lease.
        let recovery_ns = SUCCESSION_NS + if self.tally.kills > 0 { self.lease_ns } else { 0 };
        if now_ns < self.fault_ns + recovery_ns {
            return least..=i128::MAX;
        }
        least..=count(&|it| it.may_have_slot(self.replicated_ns, stalled_ns))
    }

    /// The units that `key` must have used once every call has ended.
    fn units_due(&self, key: usize) -> RangeInclusive<i128> {
        let JudgedKey { base_units, .. } = self.keys[key];
        let (mut least, mut most) = (base_units, base_units);
        for cost in self.accounts_of(key).map(|account| account.cost(self.on_expiry)) {
            (least, most) = (least + cost.start(), most + cost.end());
        }
        least.into()..=most.into()
    }
}

impl Simulation {
    /// Checks the slots of every key on every node.
    pub(crate) fn inspect_gateways(&mut self) {
        let Some(mut judge) = self.judge.take() else { return };
        let now_ns = self.now_ns;
        let has_changed =
            std::mem::replace(&mut judge.changes, self.record.changes) != judge.changes;
        if has_changed || self.has_fault() {
            judge.handle_fault(now_ns);
        } else if now_ns > judge.fault_ns + judge.lag_ns {
            judge.replicated_ns = now_ns - judge.lag_ns;
        }
        for key in 0..judge.keys.len() {
            for process in self.accepting() {
                let taken = self.used(process.node, judge.keys[key].slots, judge.slots);
                let due = judge.slots_due(now_ns, key, process);
                let (what, due) = match taken {
                    _ if taken < *due.start() => ("a slot is freed too early", due.start()),
                    _ if taken > *due.end() => ("a slot is lost", due.end()),
                    _ => continue,
                };
                let node = process.node;
                let what = format!("node {node}: key {key}: {what}: {taken} taken, {due} due");
                self.inspector.violated(now_ns, what);
            }
            if self.scenario.keep_notes {
                self.narrate_usage(key, &mut judge.keys[key], judge.slots);
            }
        }
        self.judge = Some(judge);
    }

    /// Checks at the end of a run that each node has charged the real costs and keeps nothing open.
    pub(crate) fn close_accounts(&mut self) {
        let Some(judge) = self.judge.take() else { return };
        let (mut tally, mut violations) = (judge.tally, Vec::new());
        for (key, JudgedKey { units, slots, .. }) in judge.keys.iter().enumerate() {
            let due = judge.units_due(key);
            tally.keys += 1;
            tally.keys_in_doubt += u64::from(due.start() != due.end());
            let burst = self.scenario.truth[0].burst;
            let nodes = self.accepting().into_iter().map(|process| process.node);
            let (used, taken): (Vec<_>, Vec<_>) = nodes
                .map(|node| (self.used(node, *units, burst), self.used(node, *slots, judge.slots)))
                .unzip();
            let what = match () {
                () if used.iter().any(|it| it < due.start()) => "units are freed twice",
                () if used.iter().any(|it| it > due.end()) => "units are lost",
                () if used.iter().any(|it| *it != used[0]) => "the nodes disagree",
                () if taken.iter().any(|it| *it != 0) => "a slot is lost",
                () => continue,
            };
            violations
                .push(format!("key {key}: {what}: {used:?} used, {due:?} due, {taken:?} taken"));
        }
        for ProcessId { node, .. } in self.accepting() {
            let open = self.running(node).0.limiter.reservation_counts().open;
            violations
                .extend((open > 0).then(|| format!("node {node}: {open} reservations stay open")));
        }
        violations.into_iter().for_each(|what| self.inspector.violated(self.now_ns, what));
        let costs = judge
            .keys
            .iter()
            .flat_map(|key| &key.accounts)
            .map(|account| account.cost(judge.on_expiry));
        tally.calls = judge.places.len() as u64;
        tally.calls_in_doubt = costs.filter(|cost| cost.start() != cost.end()).count() as u64;
        self.record.gateways = tally;
    }

    /// Whether some member is down, paused or cut off, or some node regards it as such.
    fn has_fault(&self) -> bool {
        let now_ns = self.now_ns;
        let mut partitions = self.scenario.links.partitions.iter();
        let running: Vec<_> = self.nodes.iter().filter_map(|node| node.process.as_ref()).collect();
        let whole = (running.len(), running.len());
        partitions.any(|it| (it.from_ns..it.to_ns + RETRANSMIT_NS).contains(&now_ns))
            || self.nodes.iter().any(|node| node.paused_until_ns > now_ns)
            || running.iter().any(|it| !it.accepting || it.cluster.members_and_reached() != whole)
    }

    fn accepting(&self) -> Vec<ProcessId> {
        let accepting = self.nodes.iter().enumerate().filter_map(|(node, at)| {
            let process = at.process.as_ref().filter(|process| process.accepting)?;
            Some(ProcessId { node, incarnation: process.incarnation })
        });
        accepting.collect()
    }

    /// The units that `node` counts in `bucket`. Rounding hides the slow refill of a token bucket.
    pub(crate) fn used(&self, node: usize, bucket: BucketId, capacity: u64) -> i128 {
        let (process, local_ns) = self.running(node);
        let state =
            process.limiter.bucket_state(local_ns, bucket).expect("the plan has the bucket");
        let per_unit = i128::from(state.per_unit);
        i128::from(capacity) - (state.level + per_unit / 2).div_euclid(per_unit)
    }

    fn narrate_usage(&mut self, index: usize, key: &mut JudgedKey, slots: u64) {
        let burst = self.scenario.truth[0].burst;
        let usage = self.accepting().into_iter().map(|ProcessId { node, .. }| {
            (node, self.used(node, key.units, burst), self.used(node, key.slots, slots))
        });
        let usage: Vec<_> = usage.collect();
        for (node, units, slots) in usage.iter().filter(|it| !key.narrated.contains(it)) {
            let text = || format!("key {index} has {units} units and {slots} slots");
            self.record.narrate(self.now_ns, *node, text);
        }
        key.narrated = usage;
    }
}
