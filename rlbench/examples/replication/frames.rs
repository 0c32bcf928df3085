//! Counts frames and wake-ups on virtual time, so that every run on any machine counts the same.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster::{
    Cluster, DEFAULT_FAILURE_TIMEOUT_NS, DEFAULT_KEEP_FOR_NS, Identity, LinkId, NodeSettings,
    Output,
};
use limiter::Limiter;
use limiter::internals::ShareConfig;
use load_test::clock::{NS_PER_MS, NS_PER_S};
use load_test::convert::to_usize;
use load_test::error::BenchError;

use crate::load::{
    self, BURST_GAP_NS, COUNTED_BURSTS, Callers, NAMES, Outcome, QUIET_NS, SYNC_INTERVAL_NS,
    WARM_UP_BURSTS,
};

const START_NS: u64 = 60 * NS_PER_S;
/// The wall clock at that time, in the middle of a month.
const START_UNIX_NS: u64 = 1_790_000_000 * NS_PER_S;
/// The time that a frame takes, as in a data centre.
const TRANSIT_NS: u64 = NS_PER_MS / 10;

/// Runs the load.
///
/// # Errors
/// Fails if a check is denied, or the cluster is not whole.
pub(crate) fn run() -> Result<Outcome, BenchError> {
    let mut network = Network::new();
    network.run_for(QUIET_NS);
    let mut callers = Callers::new();
    network.run_bursts(&mut callers, WARM_UP_BURSTS)?;
    let deltas_before = network.nodes[0].cluster.counts().deltas_sent;
    for node in &mut network.nodes {
        node.frames = 0;
        node.wakeups = 0;
    }
    network.run_bursts(&mut callers, COUNTED_BURSTS)?;
    if !network.nodes.iter().all(VirtualNode::is_whole) {
        return Err(BenchError::new("the virtual cluster is not whole"));
    }
    let [sender, receiver, _] = &network.nodes;
    Ok(vec![
        ("deltas", sender.cluster.counts().deltas_sent - deltas_before),
        ("sender-frames", sender.frames),
        ("receiver-frames", receiver.frames),
        ("sender-wakeups", sender.wakeups),
        ("receiver-wakeups", receiver.wakeups),
    ])
}

/// A node knows each link by the index of the node at its other end.
struct Network {
    now_ns: u64,
    nodes: [VirtualNode; 3],
    /// All frames take the same time, so they arrive in this order.
    in_transit: VecDeque<Transit>,
}

struct Transit {
    arrival_ns: u64,
    from: usize,
    to: usize,
    frame: Arc<[u8]>,
}

struct VirtualNode {
    cluster: Cluster<()>,
    limiter: Arc<Limiter>,
    due_ns: u64,
    /// The frames that it has sent.
    frames: u64,
    /// How often it has slept until a frame or a timer.
    wakeups: u64,
}

impl Network {
    fn new() -> Self {
        let mut nodes = [0, 1, 2].map(VirtualNode::new);
        for (index, node) in nodes.iter_mut().enumerate() {
            for other in others(index) {
                node.cluster.connected(START_NS, link(other), index < other, Identity::Fleet);
            }
        }
        Self { now_ns: START_NS, nodes, in_transit: VecDeque::new() }
    }

    fn run_bursts(&mut self, callers: &mut Callers, bursts: u64) -> Result<(), BenchError> {
        for _ in 0..bursts {
            let sender = &mut self.nodes[0];
            callers.send_burst(|requests| {
                let mut admitted = 0;
                sender.limiter.decide_batch(self.now_ns, requests, |decision| {
                    admitted += u64::from(decision.is_ok_and(|it| it.verdict.allowed));
                });
                admitted
            })?;
            if sender.limiter.flush_wanted() {
                sender.due_ns = self.now_ns;
            }
            self.run_for(BURST_GAP_NS);
        }
        Ok(())
    }

    fn run_for(&mut self, time_ns: u64) {
        let end_ns = self.now_ns + time_ns;
        while self.next_ns() < end_ns {
            self.now_ns = self.next_ns();
            while let Some(it) = self.in_transit.pop_front_if(|it| it.arrival_ns <= self.now_ns) {
                let node = &mut self.nodes[it.to];
                node.cluster.received(self.now_ns, link(it.from), &it.frame);
                node.due_ns = self.now_ns;
            }
            for index in 0..self.nodes.len() {
                if self.nodes[index].due_ns <= self.now_ns {
                    self.wake(index);
                }
            }
        }
        self.now_ns = end_ns;
    }

    fn next_ns(&self) -> u64 {
        let arrival_ns = self.in_transit.front().map_or(u64::MAX, |it| it.arrival_ns);
        self.nodes.iter().map(|node| node.due_ns).fold(arrival_ns, u64::min)
    }

    /// Polls the node `index`, and sends its frames.
    fn wake(&mut self, index: usize) {
        let now_ns = self.now_ns;
        let node = &mut self.nodes[index];
        // The transport's pings are no frames of the state machine.
        others(index).for_each(|other| node.cluster.heard(now_ns, link(other)));
        node.due_ns = node.cluster.poll(now_ns);
        // A deadline of the next nanosecond has passed before a real thread could sleep.
        node.wakeups += u64::from(node.due_ns > now_ns + 1);
        while let Some(output) = node.cluster.output() {
            if let Output::Send { link, frame, .. } = output {
                node.frames += 1;
                let to = to_usize(link.0);
                let arrival_ns = now_ns + TRANSIT_NS;
                self.in_transit.push_back(Transit { arrival_ns, from: index, to, frame });
            }
        }
    }
}

impl VirtualNode {
    fn new(index: usize) -> Self {
        let settings = NodeSettings {
            node: NAMES[index].into(),
            cluster: "bench".into(),
            region: String::new(),
            secret: load::store().secret,
            sync_interval_ns: SYNC_INTERVAL_NS,
            expect: NAMES.len(),
            ready_early: false,
            forget_after_ns: 60 * NS_PER_S,
            failure_timeout_ns: DEFAULT_FAILURE_TIMEOUT_NS,
            forget_isolated_after_ns: None,
            waits_for_late_peers: false,
            keep_for_ns: DEFAULT_KEEP_FOR_NS,
        };
        let view = Cluster::<()>::initial_view(&settings);
        let share = ShareConfig { sync_interval_ns: SYNC_INTERVAL_NS, view };
        let limiter = Arc::new(Limiter::new_member(load::plan(), load::store(), share));
        limiter.set_wall(START_NS, START_UNIX_NS);
        let incarnation = index as u64 + 1;
        let mut cluster = Cluster::new(settings, Arc::clone(&limiter), incarnation, START_NS);
        cluster.set_wall_clock(START_NS, START_UNIX_NS);
        Self { cluster, limiter, due_ns: START_NS, frames: 0, wakeups: 0 }
    }

    fn is_whole(&self) -> bool {
        let (_, reached) = self.cluster.members_and_reached();
        reached == NAMES.len() && self.cluster.counts().splits == 0
    }
}

fn others(index: usize) -> impl Iterator<Item = usize> {
    (0..NAMES.len()).filter(move |other| *other != index)
}

fn link(other: usize) -> LinkId {
    LinkId(other as u64)
}
