//! Draws the keys that try to get more from a cluster than from one node.
//!
//! Each of them later asks every node once more. Those answers show whether its excess lasts.
//! The schedule depends on nothing that was measured, because each host of a shared run draws it.

use std::ops::Range;

use limiter::WhenLate;

use super::caps;
use super::limits::{Limits, TestedRule};
use super::probe::Probe;
use super::traffic::{AT_ONCE_MAX, TrafficShape, scaled};
use crate::clock::NS_PER_S;
use crate::exact::{Demand, ExactQuota, capacity, refill_rate};

/// A whole burst has this many checks, unless `when_late` needs smaller ones. Few checks reach all
/// nodes before the first node has told its peers.
const CHECKS_PER_BURST: u64 = 12;
/// An attack at once is a race against the nodes' messages, so several keys try it.
const TRIES: u64 = 3;
/// The race for `when_late` is the closest, because each node tells its peers immediately.
const TRIES_WHEN_LATE: u64 = 12;
/// The whole bursts of all rules stay near this rate, by fewer tries.
const CHECKS_PER_S: u64 = 500;
/// A key that has spent much is quiet again after this time, and gets its overdraft.
const QUIET_NS: u64 = 3 * NS_PER_S;
/// With the default sync interval, all nodes know of a key's usage after this time.
const PAUSE_NS: u64 = NS_PER_S;
/// The attacks on all rules take at most one in this many units of a cap. The other load leaves that.
const CAP_ONE_IN: u64 = 4;

/// The checks of one key. Those for one node and time are adjacent, so that they can share a frame.
pub(super) type Attack = Vec<AttackCheck>;

#[derive(Clone, Copy, Debug)]
pub(super) struct AttackCheck {
    pub(super) due_ns: u64,
    pub(super) node: usize,
    pub(super) cost: u64,
}

/// Draws the attacks on the rule of `probe`, with costs up to `cost_max`. `offset_ns` keeps them
/// apart from those on other rules.
pub(super) fn draw(
    limits: &Limits,
    probe: &Probe<'_>,
    shape: TrafficShape,
    cost_max: u64,
    offset_ns: u64,
    left_out: &mut LeftOut,
) -> Vec<Attack> {
    let rule = probe.target;
    let attacker = Attacker { rule, shape, cost_max, offset_ns };
    let mut attacks = attacker.whole_bursts();
    // The attacks that matter least come last, and are the first to go.
    let further_tries = attacks.split_off(1);
    attacks.push(attacker.in_turn());
    attacks.extend(attacker.overdrafts());
    attacks.extend(further_tries);
    let caps = caps::of(limits, probe);
    let fit = |count: &usize| {
        caps.iter().all(|cap| has_room(limits, probe, shape, *cap, &attacks[..*count]))
    };
    let kept = (1..=attacks.len()).rfind(fit).unwrap_or(0);
    let name = rule.name();
    let no_room = "a shared limit has no room; remove that from a copy of the file";
    if kept < attacks.len() {
        let all = attacks.len();
        left_out.notes.push(format!("{} of {all} attacks on `{name}`: {no_room}", all - kept));
    }
    if kept == 0 {
        left_out.add_whole_burst(name, "it is one of those attacks");
    } else if capacity(rule.quota()).div_ceil(attacker.cost_at_once()) > AT_ONCE_MAX {
        let why = format!(
            "the test sends each node only {AT_ONCE_MAX} checks of it, so an attack may gain more"
        );
        left_out.add_whole_burst(name, &why);
    }
    attacks.truncate(kept);
    attacks
}

/// Notes that a shared `rule` gets no attack, if one could gain whole bursts.
pub(super) fn note_shared(rule: TestedRule<'_>, shape: TrafficShape, left_out: &mut LeftOut) {
    if shape.nodes > 1 && rule.leeway().when_late == WhenLate::Allow {
        let why = "a shared limit gets no attacks, but `when_late` lets each node admit a burst";
        left_out.add_whole_burst(rule.name(), why);
    }
}

/// What a plan does not test.
pub(super) struct LeftOut {
    /// What and why, as sentences.
    pub(super) notes: Vec<String>,
    /// The rules that get no attack with a whole burst.
    pub(super) whole_bursts: Vec<String>,
}

impl LeftOut {
    fn add_whole_burst(&mut self, rule: &str, why: &str) {
        self.notes.push(format!("a whole burst of `{rule}` at once: {why}"));
        self.whole_bursts.push(rule.to_owned());
    }
}

struct Attacker<'l> {
    rule: TestedRule<'l>,
    shape: TrafficShape,
    cost_max: u64,
    offset_ns: u64,
}

impl Attacker<'_> {
    /// Keys that ask every node for a whole burst at once.
    fn whole_bursts(&self) -> Vec<Attack> {
        let TrafficShape { nodes, rules, length_ns, .. } = self.shape;
        let burst = capacity(self.rule.quota());
        let volley = |due_ns| ask(due_ns, 0..nodes, burst, self.cost_at_once());
        let budget = scaled(CHECKS_PER_S, length_ns, NS_PER_S) / rules;
        let tries_max = if self.passes_late() { TRIES_WHEN_LATE } else { TRIES };
        let tries = (budget / volley(0).len() as u64).clamp(1, tries_max);
        let times = (0..tries).map(|index| self.offset_ns + scaled(index, length_ns / 2, tries));
        times.map(|due_ns| self.with_returns(volley(due_ns))).collect()
    }

    /// A key that asks one node after the other for a whole burst.
    fn in_turn(&self) -> Attack {
        let TrafficShape { nodes, length_ns, .. } = self.shape;
        let pause_ns = PAUSE_NS.min(length_ns / 2 / nodes as u64);
        let visit = |node: usize| {
            let due_ns = self.offset_ns + pause_ns * (node as u64 + 1);
            ask(due_ns, node..node + 1, capacity(self.rule.quota()), self.large_cost())
        };
        self.with_returns((0..nodes).flat_map(visit).collect())
    }

    /// Keys that leave one overdraft in their bucket, and later take it from every node at once.
    /// That causes debt even if the callers wait for the peers, which a whole burst does not.
    fn overdrafts(&self) -> Vec<Attack> {
        let TrafficShape { nodes, length_ns, .. } = self.shape;
        let overdraft = u64::from(self.rule.leeway().overdraft);
        if overdraft == 0 {
            return Vec::new();
        }
        let quiet_ns = QUIET_NS.min(length_ns / 2);
        let refill = match refill_rate(self.rule.quota()) {
            // Counting on all of the refill would leave too little if a check is late.
            Some(rate) if self.rule.repays_debt() => {
                scaled(rate.count, quiet_ns / 2, rate.period_ns)
            }
            _ => 0,
        };
        let first = capacity(self.rule.quota()) - overdraft.saturating_sub(refill);
        let attack = |(index, node): (u64, usize)| {
            let from_ns = self.offset_ns + scaled(index + 1, length_ns / 7, TRIES);
            let mut checks = ask(from_ns, node..node + 1, first, self.cost_max);
            checks.extend(ask(from_ns + quiet_ns, 0..nodes, overdraft, self.cost_max));
            self.with_returns(checks)
        };
        (0..TRIES).zip((0..nodes).cycle()).map(attack).collect()
    }

    /// Lets the key return to every node twice: soon, for a debt that is quickly repaid, and near
    /// the end of the run, for a cluster that syncs slowly.
    fn with_returns(&self, mut attack: Attack) -> Attack {
        let last_ns = attack.last().expect("an attack has checks").due_ns;
        let left_ns = self.shape.length_ns - last_ns;
        for after_ns in [PAUSE_NS.min(left_ns / 2), left_ns * 9 / 10] {
            attack.extend(ask(last_ns + after_ns, 0..self.shape.nodes, 1, 1));
        }
        attack
    }

    fn passes_late(&self) -> bool {
        self.rule.leeway().when_late == WhenLate::Allow
    }

    /// `when_late` passes no cost above the overdraft.
    fn cost_at_once(&self) -> u64 {
        let overdraft = u64::from(self.rule.leeway().overdraft);
        if self.passes_late() { overdraft.min(self.cost_max) } else { self.large_cost() }
    }

    fn large_cost(&self) -> u64 {
        capacity(self.rule.quota()).div_ceil(CHECKS_PER_BURST).min(self.cost_max)
    }
}

/// Asks each of `nodes` for `units`, in at most [`AT_ONCE_MAX`] checks of at most `cost`.
fn ask(due_ns: u64, nodes: Range<usize>, units: u64, cost: u64) -> Attack {
    let count = units.div_ceil(cost).min(AT_ONCE_MAX);
    let costs = (0..count).map(|index| cost.min(units - index * cost));
    nodes
        .flat_map(|node| costs.clone().map(move |cost| AttackCheck { due_ns, node, cost }))
        .collect()
}

/// Whether `cap` can bear it if the nodes admit all of `attacks`. It would else deny honest checks.
fn has_room(
    limits: &Limits,
    probe: &Probe<'_>,
    shape: TrafficShape,
    cap: TestedRule<'_>,
    attacks: &[Attack],
) -> bool {
    // An attack takes no slot.
    if cap.rule.has_slots() {
        return true;
    }
    let demand = |check: &AttackCheck| {
        let met = limits.met_by(&probe.call(0, 0, check.cost));
        let cost = met.iter().find(|it| it.rule_number == cap.number())?.cost;
        let units = cost.saturating_mul(CAP_ONE_IN * shape.rules);
        Some(Demand { sent_ns: check.due_ns, units, hold_ns: None })
    };
    let mut demands: Vec<_> = attacks.iter().flatten().filter_map(demand).collect();
    demands.sort_by_key(|it| it.sent_ns);
    ExactQuota::new(cap.quota(), 0).honest_until_ns(demands.into_iter(), 0) == u64::MAX
}
