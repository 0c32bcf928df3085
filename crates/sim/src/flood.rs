//! A flood of new keys, and one short fault, on members that each have little CPU.
//!
//! A member pays for each check, delta and merged entry. Its replication handles nothing while it pays,
//! and shares the CPU equally with the checks, which queue up. The costs are roughly those of a real member
//! with a twentieth of a core, so a small flood is enough.

use std::collections::VecDeque;

use limiter::WhenLate;
use rng::Rng;

use crate::clock::{MS, SECOND};
use crate::network::Partition;
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, Scenario};
use crate::simulation::Simulation;

const MEMBERS: usize = 8;
const TICK_NS: u64 = 2 * MS;

const CHECK_NS: u64 = 22_001;
const DELTA_NS: u64 = 12_001;
/// To send an entry costs only as much as a delta.
const MERGED_ENTRY_NS: u64 = 30_001;
/// The new keys of each member and tick. Their deltas take a good third of the CPU.
const FLOOD_KEYS: usize = 8;

/// A new visitor comes this often, and sends a request in each tick. The page is within the limit, but
/// not within an eighth of it.
const PAGE_EVERY_NS: u64 = 50 * MS;
const PAGE_REQUESTS: usize = 20;
/// A gateway passes a request unchecked after this long.
const LATE_NS: u64 = 200 * MS;

const FAULT_AT_NS: u64 = 2 * SECOND;
const FAULT_NS: u64 = 2 * SECOND;
/// The flood goes on for this long after the fault.
const AFTER_NS: u64 = 6 * SECOND;
/// The members must be whole again this long after it.
const WHOLE_WITHIN_NS: u64 = 3 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Fault {
    AllLinksFail,
    AllStall,
    OneStalls,
}

#[test]
fn a_short_fault_stays_short() {
    run(0);
}

#[test]
#[ignore = "many seeds: scripts/long variants"]
fn it_does_with_many_more_seeds() {
    (1..60).for_each(run);
}

fn run(seed: u64) {
    let faults = [Fault::AllLinksFail, Fault::AllStall, Fault::OneStalls];
    let fault = faults[usize::try_from(seed % 3).unwrap()];
    let mut flood = Flood::new(seed);
    let fault_at_ns = FAULT_AT_NS + flood.rng.below(100) * TICK_NS;
    let before = flood.run_for(fault_at_ns);
    assert_eq!((before.denied, before.late), (0, 0), "seed {seed}: the members bear the flood");

    flood.inject(fault);
    flood.run_for(FAULT_NS);
    let after = flood.run_for(AFTER_NS);
    let what = format!("seed {seed}, {fault:?}: {after:?}");
    assert!(after.split_ns <= WHOLE_WITHIN_NS, "{what}");
    assert!(after.requests > 1_000 && after.denied * 100 <= after.requests, "{what}");
    assert!(after.late * 20 <= after.requests, "{what}");
}

struct Flood {
    simulation: Simulation,
    rng: Rng,
    members: Vec<BusyMember>,
    /// The pages that are loading: their member, their key, and the requests that are left.
    pages: Vec<(usize, usize, usize)>,
    next_key: usize,
}

#[derive(Default)]
struct BusyMember {
    /// The CPU time that its replication has taken so far.
    replicated_ns: u64,
    checks: VecDeque<QueuedCheck>,
    stalled_until_ns: u64,
}

struct QueuedCheck {
    sent_ns: u64,
    key: usize,
    is_page: bool,
}

/// What the visitors have met while their member had links to all others.
#[derive(Debug, Default)]
struct PageFigures {
    requests: u64,
    denied: u64,
    late: u64,
    /// The time after which no member missed another.
    split_ns: u64,
}

impl Flood {
    /// Forms the cluster, with the limit that `rlnode init` writes for `100/min`.
    fn new(seed: u64) -> Self {
        let spec = LimitSpec::balanced(100, 100, 60 * SECOND).with_overdraft(8, WhenLate::Allow);
        let scenario = Scenario {
            keys: Vec::new(),
            entries_min: 1_000_000,
            warm_up_ns: 0,
            inspect_every_ns: 60 * SECOND,
            ..Scenario::new(MEMBERS, spec, seed)
        };
        let mut simulation = Simulation::new(scenario).unwrap();
        simulation.run_to(6 * SECOND);
        let members = (0..MEMBERS).map(|_| BusyMember::default()).collect();
        Self { simulation, rng: Rng::new(seed).fork(37), members, pages: Vec::new(), next_key: 0 }
    }

    fn inject(&mut self, fault: Fault) {
        let from_ns = self.simulation.now_ns;
        let to_ns = from_ns + FAULT_NS;
        let stalling = match fault {
            Fault::AllLinksFail => 0,
            Fault::AllStall => MEMBERS,
            Fault::OneStalls => 1,
        };
        for node in 0..stalling {
            self.members[node].stalled_until_ns = to_ns;
            self.simulation.nodes[node].paused_until_ns = to_ns;
        }
        if let Fault::AllLinksFail = fault {
            for node in 1..MEMBERS {
                let a = 1 << node;
                let cut = Partition { from_ns, to_ns, a, b: a - 1, one_way: false };
                self.simulation.network.add_partition(cut);
            }
        }
    }

    fn run_for(&mut self, ns: u64) -> PageFigures {
        let begin_ns = self.simulation.now_ns;
        let mut figures = PageFigures::default();
        while self.simulation.now_ns < begin_ns + ns {
            self.send_checks();
            self.replicate_until(self.simulation.now_ns + TICK_NS);
            for node in 0..MEMBERS {
                self.answer_checks(node, &mut figures);
                if self.simulation.running(node).0.cluster.members_and_reached().1 < MEMBERS {
                    figures.split_ns = self.simulation.now_ns - begin_ns;
                }
            }
        }
        figures
    }

    /// Queues the checks of one tick. The socket of a stalled member drops them.
    fn send_checks(&mut self) {
        let sent_ns = self.simulation.now_ns;
        let mut checks = Vec::new();
        if sent_ns.is_multiple_of(PAGE_EVERY_NS) {
            self.pages.push((self.rng.index(MEMBERS), self.next_key, PAGE_REQUESTS));
            self.next_key += 1;
        }
        self.pages.retain_mut(|(node, key, left)| {
            checks.push((*node, QueuedCheck { sent_ns, key: *key, is_page: true }));
            *left -= 1;
            *left > 0
        });
        for index in 0..MEMBERS * FLOOD_KEYS {
            let check = QueuedCheck { sent_ns, key: self.next_key, is_page: false };
            checks.push((index % MEMBERS, check));
            self.next_key += 1;
        }
        for (node, check) in checks {
            if sent_ns >= self.members[node].stalled_until_ns {
                self.members[node].checks.push_back(check);
            }
        }
    }

    /// Handles the events up to `end_ns`. A member is paused until it has paid for each.
    fn replicate_until(&mut self, end_ns: u64) {
        while self.simulation.handle_next_event(end_ns) {
            (0..MEMBERS).for_each(|node| self.pay_for_replication(node));
        }
    }

    fn pay_for_replication(&mut self, node: usize) {
        let counts = self.simulation.running(node).0.cluster.counts();
        let deltas = counts.deltas_sent + counts.deltas_received + counts.entries_sent;
        let total_ns = deltas * DELTA_NS + counts.entries_received * MERGED_ENTRY_NS;
        let member = &mut self.members[node];
        let work_ns = total_ns - std::mem::replace(&mut member.replicated_ns, total_ns);
        if work_ns == 0 {
            return;
        }
        // The checks take their part of the CPU meanwhile.
        let checks_ns = FLOOD_KEYS as u64 * CHECK_NS;
        let left_ns =
            if member.checks.len() > 10 * FLOOD_KEYS { TICK_NS / 2 } else { TICK_NS - checks_ns };
        let now_ns = self.simulation.now_ns;
        let until_ns = &mut self.simulation.nodes[node].paused_until_ns;
        *until_ns = now_ns.max(*until_ns) + work_ns * TICK_NS / left_ns;
    }

    fn answer_checks(&mut self, node: usize, figures: &mut PageFigures) {
        let now_ns = self.simulation.now_ns;
        let is_replicating = self.simulation.nodes[node].paused_until_ns > now_ns;
        let (process, local_ns) = self.simulation.running(node);
        let member = &mut self.members[node];
        if now_ns <= member.stalled_until_ns {
            return;
        }
        let budget_ns = if is_replicating { TICK_NS / 2 } else { TICK_NS };
        for _ in 0..budget_ns / CHECK_NS {
            let Some(check) = member.checks.pop_front() else { break };
            let key = KeyRequest::new(0, check.key);
            let verdict = process.limiter.decide(local_ns, &key.costing(1)).unwrap().verdict;
            if check.is_page && process.cluster.linked_peers().count() == MEMBERS - 1 {
                figures.requests += 1;
                figures.denied += u64::from(!verdict.allowed);
                figures.late += u64::from(now_ns - check.sent_ns > LATE_NS);
            }
        }
        if !is_replicating {
            self.simulation.settle_if_wanted(node);
            self.pay_for_replication(node);
        }
    }
}
