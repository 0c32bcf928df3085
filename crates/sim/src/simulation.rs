//! The event loop of a run: the nodes, their clocks, the network and one event queue.
//!
//! It is single-threaded and draws only from the scenario's seed, so a scenario always replays with
//! the same fingerprint. `drive.rs` has the behaviour of a node.

use std::ops::Range;

use limiter::Plan;
use rng::Rng;

use crate::ceiling;
use crate::client::RetryPromise;
use crate::clock::{MS, SECOND};
use crate::fingerprint::RunFingerprint;
use crate::gateway::GatewayJudge;
use crate::invariants::Inspector;
use crate::network::{NetworkEvent, SimNetwork, TimedDelivery};
use crate::process::{KeyRequest, SimProcess, name, scratch_member};
use crate::queue::{ProcessId, SimEvent, SimEventQueue};
use crate::record::{Probe, RunRecord, SimOutcome};
use crate::scenario::{Scenario, ScriptAction};

/// How often a node dials an unconnected peer.
const DIAL_EVERY_NS: u64 = 200 * MS;
/// The heartbeat interval.
const PING_EVERY_NS: u64 = 100 * MS;
/// The transport closes a connection that is silent for this long.
const IDLE_NS: u64 = 10 * SECOND;
/// Each sweep visits 1/`SWEEP_PART` of the store.
const SWEEP_EVERY_NS: u64 = 500 * MS;
const SWEEP_PART: usize = 10;
/// Time between two readings of the wall clock.
const WALL_EVERY_NS: u64 = SECOND;

/// One node, running or not.
pub(crate) struct SimNode {
    pub(crate) process: Option<SimProcess>,
    /// The node is suspended until this time, as by SIGSTOP.
    pub(crate) paused_until_ns: u64,
    /// The forks of the process that has last ended.
    pub(crate) last_forks: u64,
}

/// A run in progress.
pub struct Simulation {
    pub(crate) scenario: Scenario,
    pub(crate) now_ns: u64,
    pub(crate) queue: SimEventQueue,
    pub(crate) nodes: Vec<SimNode>,
    pub(crate) network: SimNetwork,
    pub(crate) rng: Rng,
    pub(crate) key_requests: Vec<KeyRequest>,
    pub(crate) record: RunRecord,
    pub(crate) inspector: Inspector,
    /// Present if the scenario has gateways.
    pub(crate) judge: Option<GatewayJudge>,
    pub(crate) fingerprint: RunFingerprint,
    /// For each key, what the nodes have promised its client.
    pub(crate) promised: Vec<RetryPromise>,
    /// The indices of the scheduled requests that are still to come. Clients append theirs after
    /// them.
    planned: Range<usize>,
}

impl Simulation {
    /// Boots the nodes of `scenario` and schedules its events.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn new(mut scenario: Scenario) -> Result<Self, String> {
        shift(&mut scenario);
        let rng = Rng::new(scenario.seed);
        let key_request = |(key, limit): (usize, &usize)| KeyRequest::new(*limit, key);
        let key_requests: Vec<_> = scenario.keys.iter().enumerate().map(key_request).collect();
        let scratch = scratch_member(scenario.plan(0).map_err(|error| format!("{error:?}"))?);
        let buckets: Option<_> = key_requests.iter().map(|it| it.bucket(&scratch)).collect();
        let buckets = buckets.ok_or("a key has no bucket")?;
        let mut simulation = Self {
            now_ns: 0,
            queue: SimEventQueue::default(),
            nodes: (0..scenario.nodes)
                .map(|_| SimNode { process: None, paused_until_ns: 0, last_forks: 0 })
                .collect(),
            network: SimNetwork::new(scenario.links.clone(), rng.fork(1)),
            rng: rng.fork(2),
            key_requests,
            record: RunRecord::new(&scenario),
            inspector: Inspector::new(&scenario, buckets),
            judge: None,
            fingerprint: RunFingerprint::new(scenario.keep_notes),
            promised: vec![RetryPromise::Nothing; scenario.keys.len()],
            planned: 0..scenario.arrivals.len(),
            scenario,
        };
        for node in 0..simulation.scenario.nodes {
            simulation.boot(node, 0)?;
        }
        for index in 0..simulation.scenario.script.len() {
            simulation
                .queue
                .push(simulation.scenario.script[index].0, SimEvent::ScriptAction(index));
        }
        for client in &simulation.scenario.clients {
            simulation.queue.push(client.first.at_ns, SimEvent::Request(client.first));
        }
        for probe in simulation.scenario.probes.clone() {
            simulation.queue.push(probe, SimEvent::Probe);
        }
        let Self { scenario, inspector, judge, .. } = &mut simulation;
        let load = scenario.gateways.as_ref();
        *judge = load.map(|load| GatewayJudge::new(scenario, load, inspector.transit_ns()));
        simulation.schedule_gateways();
        simulation.queue.push(simulation.scenario.inspect_every_ns, SimEvent::Inspect);
        Ok(simulation)
    }

    /// Runs `scenario` to its end.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn run(scenario: Scenario) -> Result<RunRecord, String> {
        Ok(Self::new(scenario)?.run_to_end())
    }

    /// Processes all events up to `end_ns`.
    pub(crate) fn run_to(&mut self, end_ns: u64) {
        while self.handle_next_event(end_ns) {}
    }

    /// Processes the next event. If there is none up to `end_ns`, it goes on to that time, and returns
    /// `false`.
    pub(crate) fn handle_next_event(&mut self, end_ns: u64) -> bool {
        let arrival_ns = self.scenario.arrivals[self.planned.clone()].first().map(|it| it.at_ns);
        let next = self.queue.next_ns();
        let at_ns =
            arrival_ns.into_iter().chain(next).min().expect("an inspection is always queued");
        if at_ns > end_ns {
            self.now_ns = end_ns;
            return false;
        }
        self.now_ns = at_ns;
        if arrival_ns.is_some_and(|arrival_ns| next.is_none_or(|next| arrival_ns < next)) {
            let index = self.planned.start;
            self.planned.start += 1;
            self.arrive(index);
        } else if let Some((_, event)) = self.queue.pop() {
            self.handle_event(event);
        }
        true
    }

    pub(crate) fn run_to_end(mut self) -> RunRecord {
        self.run_to(self.scenario.last_ns() + self.scenario.quiet_ns);
        self.inspect();
        self.close_accounts();
        let stuck = self.stuck();
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            self.record.acknowledged(process.open.open_for_ns(self.now_ns));
        }
        self.record.close(&self.scenario, self.fingerprint, stuck, &self.inspector);
        let violations = ceiling::violations(&self.scenario, &self.record);
        let end_ns = self.record.scenario_ns(self.now_ns);
        self.record.violations.extend(violations.into_iter().map(|what| (end_ns, what)));
        self.record
    }

    /// Routes a scheduled request to its node, or to the next one that accepts checks.
    fn arrive(&mut self, index: usize) {
        let first = self.scenario.arrivals[index].node;
        match self.accepting_from(first) {
            Some(node) => self.check(node, index),
            None => self.finish(first, index, SimOutcome::unanswered(self.now_ns)),
        }
    }

    /// The first node from `first` on that accepts requests.
    pub(crate) fn accepting_from(&self, first: usize) -> Option<usize> {
        let nodes = self.scenario.nodes;
        let takes = |node: &usize| {
            let SimNode { process, paused_until_ns, .. } = &self.nodes[*node];
            process.as_ref().is_some_and(|process| process.accepting)
                && *paused_until_ns <= self.now_ns
        };
        (0..nodes).map(|step| (first + step) % nodes).find(takes)
    }

    /// The process of `node`, which must be running, and the time on its clock.
    pub(crate) fn running(&self, node: usize) -> (&SimProcess, u64) {
        let process = self.nodes[node].process.as_ref().expect("the node is running");
        (process, self.scenario.clocks[node].local(self.now_ns))
    }

    fn handle_event(&mut self, event: SimEvent) {
        if let Some(until_ns) = self.paused(&event) {
            // A resumed node gets its events in their original order. Its poll timer may fire
            // slightly late, because its other threads can run first.
            let late_ns = if matches!(event, SimEvent::Poll(_)) { self.rng.below(MS) } else { 0 };
            if let SimEvent::Poll(id) = event
                && let Some(process) = self.process(id)
            {
                process.poll_at_ns = until_ns + late_ns;
            }
            self.queue.push(until_ns + late_ns, event);
            return;
        }
        match event {
            SimEvent::Delivery(timed) => self.deliver(&timed),
            SimEvent::Poll(id) => {
                let now_ns = self.now_ns;
                if let Some(process) = self.process(id)
                    && process.poll_at_ns == now_ns
                {
                    process.poll_at_ns = u64::MAX;
                    self.fingerprint.add(now_ns, id.node, "polls", &[]);
                    self.settle(id.node);
                }
            }
            SimEvent::Ping(id) => self.ping(id),
            SimEvent::Dial(id) => self.dial(id),
            SimEvent::Sweep(id) => self.sweep(id),
            SimEvent::Wall(id) => self.read_wall(id),
            SimEvent::WaitExpired(id, waiter) => {
                if self.process(id).is_some() {
                    self.retry(id.node, waiter, true);
                    self.settle(id.node);
                }
            }
            SimEvent::Request(request) => self.request(request),
            SimEvent::BaseUsage => self.debit_base_usage(),
            SimEvent::Call(index) => self.reserve(index),
            SimEvent::CallStep(index, step) => self.settle_call(index, step),
            SimEvent::ScriptAction(index) => self.run_action(index),
            SimEvent::Probe => self.probe(),
            SimEvent::Inspect => {
                self.inspect();
                self.inspect_gateways();
                self.queue.push(self.now_ns + self.scenario.inspect_every_ns, SimEvent::Inspect);
            }
        }
    }

    /// The end of the pause, if `event` is for a suspended node.
    fn paused(&self, event: &SimEvent) -> Option<u64> {
        let node = match event {
            SimEvent::Delivery(timed) => self.network.node(timed.end),
            SimEvent::Poll(id) | SimEvent::Ping(id) | SimEvent::Dial(id) => id.node,
            SimEvent::Sweep(id) | SimEvent::Wall(id) | SimEvent::WaitExpired(id, _) => id.node,
            SimEvent::Request(_)
            | SimEvent::BaseUsage
            | SimEvent::Call(_)
            | SimEvent::CallStep(..)
            | SimEvent::ScriptAction(_)
            | SimEvent::Probe
            | SimEvent::Inspect => return None,
        };
        let until_ns = self.nodes[node].paused_until_ns;
        (until_ns > self.now_ns).then_some(until_ns)
    }

    /// The process of this incarnation, if it still runs.
    pub(crate) fn process(&mut self, id: ProcessId) -> Option<&mut SimProcess> {
        let process = self.nodes[id.node].process.as_mut()?;
        (process.incarnation == id.incarnation).then_some(process)
    }

    fn deliver(&mut self, timed: &TimedDelivery) {
        let end = timed.end;
        if !self.network.arrive(self.now_ns, timed) {
            return;
        }
        let (node, peer, link) =
            (self.network.node(end), self.network.peer(end), self.network.link(end));
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let Some(process) = self.nodes[node].process.as_mut() else {
            self.network.vanish(end);
            return;
        };
        let what = match &timed.delivery {
            NetworkEvent::Connected => {
                process.ends.insert(link.0, end);
                if end.dialed() {
                    process.dialing[peer] = None;
                }
                let identity = cluster::Identity::Named(name(peer));
                process.cluster.connected(local_ns, link, end.dialed(), identity);
                "is connected"
            }
            NetworkEvent::Frame(crate::network::SimChannel::Liveness, _) => {
                process.cluster.heard(local_ns, link);
                return;
            }
            NetworkEvent::Frame(_, frame) => {
                if let Some(within_ns) = process.open.received(peer, frame, self.now_ns) {
                    self.record.acknowledged(within_ns);
                }
                process.cluster.received(local_ns, link, frame);
                "receives"
            }
            NetworkEvent::Closed => {
                process.ends.remove(&link.0);
                process.dialing[peer] = process.dialing[peer].filter(|dialed| *dialed != end);
                process.cluster.closed(local_ns, link);
                "is disconnected"
            }
        };
        self.fingerprint.add(self.now_ns, node, what, &[link.0]);
        self.settle(node);
    }

    /// Sends a heartbeat on every connection, and closes those that have timed out. As in the real
    /// transport, a batch replaces the next one on a sound link.
    fn ping(&mut self, id: ProcessId) {
        let now_ns = self.now_ns;
        let Some(process) = self.process(id) else { return };
        let ends: Vec<_> = process.ends.values().copied().collect();
        let batches = process.cluster.counts().batches_sent;
        let has_sent = std::mem::replace(&mut process.batches_at_ping, batches) != batches;
        for end in ends {
            if now_ns.saturating_sub(self.network.heard_ns(end)) > IDLE_NS {
                self.close(id.node, end, false);
            } else if !(has_sent && self.network.is_sound(end)) {
                self.send(end, crate::network::SimChannel::Liveness, std::sync::Arc::from([0; 8]));
            }
        }
        self.queue.push(now_ns + PING_EVERY_NS, SimEvent::Ping(id));
    }

    /// Dials every unconnected peer, and occasionally a connected one.
    fn dial(&mut self, id: ProcessId) {
        if self.process(id).is_none() {
            return;
        }
        self.queue.push(self.now_ns + DIAL_EVERY_NS, SimEvent::Dial(id));
        for peer in (0..self.scenario.nodes).filter(|peer| *peer != id.node) {
            let extra =
                self.scenario.extra_dials_ppm > 0 && self.rng.chance(self.scenario.extra_dials_ppm);
            let process = self.nodes[id.node].process.as_ref().expect("dialling stops no node");
            let is_connected = process.ends.values().any(|end| self.network.peer(*end) == peer);
            if extra || !(is_connected || process.dialing[peer].is_some()) {
                self.dial_peer(id.node, peer);
            }
        }
    }

    /// Dials `peer`, unless it is down or suspended.
    fn dial_peer(&mut self, node: usize, peer: usize) {
        let SimNode { process, paused_until_ns, .. } = &self.nodes[peer];
        if process.is_none() || *paused_until_ns > self.now_ns {
            return;
        }
        let mut out = Vec::new();
        if self.network.dial(self.now_ns, node, peer, &mut out)
            && let Some(process) = self.nodes[node].process.as_mut()
        {
            process.dialing[peer] = out.first().map(|timed| timed.end);
        }
        self.schedule(out);
    }

    fn sweep(&mut self, id: ProcessId) {
        let local_ns = self.scenario.clocks[id.node].local(self.now_ns);
        let Some(process) = self.process(id) else { return };
        let buckets = process.limiter.sweep_round() / SWEEP_PART;
        process.limiter.sweep(local_ns, buckets);
        self.queue.push(self.now_ns + SWEEP_EVERY_NS, SimEvent::Sweep(id));
    }

    /// Passes the node's wall clock to its limiter and its cluster.
    fn read_wall(&mut self, id: ProcessId) {
        let local_ns = self.scenario.clocks[id.node].local(self.now_ns);
        let unix_ns = self.scenario.wall_ns(id.node, self.now_ns);
        let is_in_step = self.scenario.has_rounds_in_step;
        let Some(process) = self.process(id) else { return };
        process.limiter.set_wall(local_ns, unix_ns);
        if is_in_step {
            process.cluster.set_wall_clock(local_ns, unix_ns);
        }
        self.queue.push(self.now_ns + WALL_EVERY_NS, SimEvent::Wall(id));
    }

    pub(crate) fn schedule(&mut self, deliveries: Vec<TimedDelivery>) {
        for timed in deliveries {
            self.queue.push(timed.at_ns, SimEvent::Delivery(timed));
        }
    }

    fn run_action(&mut self, index: usize) {
        let (_, action) = self.scenario.script[index];
        self.fingerprint.add(self.now_ns, 0, "follows the script", &[index as u64]);
        match action {
            ScriptAction::Crash(node) => self.stop(node, false),
            ScriptAction::Pause(node, until_ns) => self.nodes[node].paused_until_ns = until_ns,
            ScriptAction::Leave(node) => self.leave(node),
            ScriptAction::Forget(node, gone) => self.forget(node, gone),
            ScriptAction::Dial(node, peer) => self.dial_peer(node, peer),
            ScriptAction::Reset(node, key) => self.reset(node, key),
            ScriptAction::Boot(node, version) => {
                if let Err(error) = self.boot(node, version) {
                    self.inspector
                        .violated(self.now_ns, format!("node {node} failed to start: {error}"));
                }
            }
        }
    }

    pub(crate) fn boot(&mut self, node: usize, version: usize) -> Result<(), String> {
        if self.nodes[node].process.is_some() {
            return Ok(());
        }
        let process = self.prepare((node, version), None)?;
        self.launch(node, process);
        Ok(())
    }

    /// Builds the next process of a node, with one version of the limits. See
    /// [`SimProcess::start`].
    pub(crate) fn prepare(
        &mut self,
        (node, version): (usize, usize),
        inherited: Option<usize>,
    ) -> Result<SimProcess, String> {
        let plan = self.scenario.plan(version).map_err(|error| format!("{error:?}"))?;
        Ok(self.prepare_with(node, plan, inherited))
    }

    /// Like [`Self::prepare`], with any limits.
    pub(crate) fn prepare_with(
        &mut self,
        node: usize,
        plan: Plan,
        inherited: Option<usize>,
    ) -> SimProcess {
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let incarnation = self.rng.next_u64() | 1;
        let process =
            SimProcess::start(&self.scenario, (node, plan), inherited, incarnation, local_ns);
        process.limiter.set_wall(local_ns, self.scenario.wall_ns(node, self.now_ns));
        process
    }

    /// Connects `process` to the network and the timers.
    pub(crate) fn launch(&mut self, node: usize, process: SimProcess) {
        let id = ProcessId { node, incarnation: process.incarnation };
        self.nodes[node].process = Some(process);
        self.queue.push(self.now_ns + self.rng.below(PING_EVERY_NS), SimEvent::Ping(id));
        self.queue.push(self.now_ns + self.rng.below(20 * MS), SimEvent::Dial(id));
        self.queue.push(self.now_ns + self.rng.below(SWEEP_EVERY_NS), SimEvent::Sweep(id));
        self.read_wall(id);
        self.settle(node);
    }

    fn probe(&mut self) {
        let states = (0..self.scenario.nodes).filter_map(|node| {
            let process = self.nodes[node].process.as_ref().filter(|process| process.accepting)?;
            let local_ns = self.scenario.clocks[node].local(self.now_ns);
            let level = self.inspector.level(process, 0, local_ns);
            Some((level, self.inspector.state(process, 0, local_ns)))
        });
        let (levels, states) = states.unzip();
        let truth = self.inspector.truth(0, self.now_ns);
        let at_ns = self.now_ns - self.scenario.warm_up_ns;
        self.record.probes.push(Probe { at_ns, truth, levels, states });
    }
}

/// Converts all scenario times to true times, which include the warm-up.
fn shift(scenario: &mut Scenario) {
    let by_ns = scenario.warm_up_ns;
    scenario.arrivals.iter_mut().for_each(|arrival| arrival.at_ns += by_ns);
    scenario.clients.iter_mut().for_each(|client| client.first.at_ns += by_ns);
    scenario.probes.iter_mut().for_each(|probe| *probe += by_ns);
    for (at_ns, action) in &mut scenario.script {
        *at_ns += by_ns;
        if let ScriptAction::Pause(_, until_ns) = action {
            *until_ns += by_ns;
        }
    }
    for partition in &mut scenario.links.partitions {
        partition.from_ns += by_ns;
        partition.to_ns += by_ns;
    }
    scenario.end_ns += by_ns;
    scenario.unix_ns -= by_ns;
}
