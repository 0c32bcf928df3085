//! Joins the processes in a real cluster, which replicates blocks and reservations, and tells a
//! leader whose tables differ.
//!
//! A connection delivers its frames once and in order. A cut only delays them, until the cluster
//! gives the connection up.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster::{Cluster, Identity, LinkId, NodeSettings, Output, Readiness};
use compact::SortedMap;

use super::fleet::sleep_ms;
use super::host::{DAY, Life, MS, Process, World, name_of};
use crate::Host;

pub(super) const SECRET: [u8; 16] = [7; 16];
pub(super) const SYNC_INTERVAL_NS: u64 = 200 * MS;
/// A process looks at its connections this often.
const STEP_MS: u64 = 20;
/// It dials, and reads its wall clock, at every so many steps.
const SLOW_STEPS: u64 = 5;

/// One end of a connection. The ids of the two ends differ only in their lowest bit.
#[derive(Debug)]
pub(super) struct ConnectionEnd {
    machine: usize,
    /// The frames that are on their way to this end, by the true time of their arrival.
    arriving: VecDeque<(u64, Arc<[u8]>)>,
    is_open: bool,
}

/// How a process stands in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Standing {
    /// It does not have its peers' usage yet, and serves no client.
    #[default]
    Starting,
    MissesPeers,
    ReachesAll,
}

pub(super) fn settings(machine: usize, machines: usize) -> NodeSettings {
    NodeSettings {
        node: name_of(machine),
        cluster: "fleet".into(),
        region: String::new(),
        secret: SECRET,
        sync_interval_ns: SYNC_INTERVAL_NS,
        expect: machines,
        ready_early: false,
        // A suspension of all machines for weeks must not split the cluster.
        forget_after_ns: 365 * DAY,
        failure_timeout_ns: cluster::DEFAULT_FAILURE_TIMEOUT_NS,
        forget_isolated_after_ns: None,
        waits_for_late_peers: false,
        keep_for_ns: cluster::DEFAULT_KEEP_FOR_NS,
    }
}

/// Does for `process` what the daemon's cluster thread and sweeper do, until it is killed.
pub(super) async fn run(process: Arc<Process>) {
    let machines = process.world.lock().machines.len();
    let limiter = Arc::clone(&process.limiter);
    let settings = settings(process.machine, machines);
    let cluster = Cluster::new(settings, limiter, process.random(), process.now_ns());
    let mut peer = Peer { process: &process, cluster, links: SortedMap::new() };
    let mut steps = 0;
    while process.runs().await {
        let now_ns = process.now_ns();
        if steps % SLOW_STEPS == 0 {
            process.limiter.set_wall(now_ns, process.unix_ns());
            peer.cluster.set_wall_clock(now_ns, process.unix_ns());
            peer.dial(now_ns);
        }
        peer.accept(now_ns);
        peer.receive(now_ns);
        if process.limiter.next_expiry_ns().is_some_and(|due_ns| due_ns <= now_ns) {
            process.limiter.sweep(now_ns, 0);
        }
        peer.poll(now_ns);
        steps += 1;
        sleep_ms(STEP_MS).await;
    }
    let mut world = process.world.lock();
    peer.links.into_keys().for_each(|link| world.end(link).is_open = false);
}

struct Peer<'p> {
    process: &'p Process,
    cluster: Cluster<()>,
    /// The machine at the other end of each open connection.
    links: SortedMap<LinkId, usize>,
}

impl Peer<'_> {
    /// Dials the later machines, so that two processes never dial each other.
    fn dial(&mut self, now_ns: u64) {
        let own = self.process.machine;
        let mut world = self.process.world.lock();
        for other in own + 1..world.machines.len() {
            let is_linked = self.links.values().any(|linked| *linked == other);
            if is_linked || !world.is_heard(other, own) || world.cuts.contains(&(own, other)) {
                continue;
            }
            let link = LinkId(world.ends.len() as u64);
            let end = |machine| ConnectionEnd { machine, arriving: VecDeque::new(), is_open: true };
            world.ends.extend([end(own), end(other)]);
            world.machines[other].callers.push(opposite(link));
            self.links.insert(link, other);
            self.cluster.connected(now_ns, link, true, Identity::Named(name_of(other)));
        }
    }

    fn accept(&mut self, now_ns: u64) {
        let mut world = self.process.world.lock();
        for link in std::mem::take(&mut world.machines[self.process.machine].callers) {
            let other = world.end(opposite(link)).machine;
            self.links.insert(link, other);
            self.cluster.connected(now_ns, link, false, Identity::Named(name_of(other)));
        }
    }

    fn receive(&mut self, now_ns: u64) {
        let own = self.process.machine;
        let mut world = self.process.world.lock();
        let true_ns = world.now_ns();
        self.links.retain(|&link, &mut other| {
            if world.cuts.contains(&(other, own)) {
                return true;
            }
            let arriving = &mut world.end(link).arriving;
            while let Some((_, frame)) = arriving.pop_front_if(|(at_ns, _)| *at_ns <= true_ns) {
                self.cluster.received(now_ns, link, &frame);
            }
            if arriving.is_empty() && !world.end(opposite(link)).is_open {
                self.cluster.closed(now_ns, link);
                return false;
            }
            // The transport of a running peer sends pings.
            if world.is_heard(other, own) {
                self.cluster.heard(now_ns, link);
            }
            true
        });
    }

    fn poll(&mut self, now_ns: u64) {
        self.cluster.poll(now_ns);
        let own = self.process.machine;
        let mut world = self.process.world.lock();
        let true_ns = world.now_ns();
        while let Some(output) = self.cluster.output() {
            match output {
                Output::Send { link, frame, .. } => {
                    world.fingerprint.add_frame(true_ns, own, link.0, &frame);
                    let (least_ms, most_ms) = world.link_ms;
                    let at_ns = true_ns + world.rng.between(least_ms, most_ms) * MS;
                    world.end(opposite(link)).arriving.push_back((at_ns, frame));
                }
                Output::Close { link, .. } => {
                    world.end(link).is_open = false;
                    self.links.remove(&link);
                }
                Output::Wake(()) | Output::Ready | Output::Left | Output::Event(_) => {}
            }
        }
        let (members, reached) = self.cluster.members_and_reached();
        world.machines[own].standing = match self.cluster.readiness() {
            Readiness::Ready if reached == members => Standing::ReachesAll,
            Readiness::Ready => Standing::MissesPeers,
            _ => Standing::Starting,
        };
    }
}

impl World {
    fn end(&mut self, link: LinkId) -> &mut ConnectionEnd {
        &mut self.ends[usize::try_from(link.0).expect("a run has few connections")]
    }

    /// Whether a process runs on `speaker`, and its link to `listener` works.
    fn is_heard(&self, speaker: usize, listener: usize) -> bool {
        let process = self.machines[speaker].process.upgrade();
        process.is_some_and(|process| process.life.now() == Life::Running)
            && !self.cuts.contains(&(speaker, listener))
    }

    /// Resets the connections that the process on `machine` has yet to accept.
    pub(super) fn refuse_callers(&mut self, machine: usize) {
        for link in std::mem::take(&mut self.machines[machine].callers) {
            self.end(link).is_open = false;
        }
    }
}

fn opposite(link: LinkId) -> LinkId {
    LinkId(link.0 ^ 1)
}
