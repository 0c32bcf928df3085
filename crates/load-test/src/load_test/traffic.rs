//! Draws the default load for one limit, override or plan.
//!
//! Honest callers come throughout the run: many keys by Zipf's law, a stream of new keys, steady
//! keys near their limit, and keys that spend half their burst on all nodes at once. After a third
//! of the run, a few keys flood the limit, and others ask for twice their burst on all nodes at once.
//! Under a lockout, one more key gets blocked at one node, and then tries all of them.
//! The keys of `attacks.rs` come on top.

use limiter::internals::DEFAULT_UNIT;
use limiter::{Quota, Rate};
use rng::Rng;

use super::attacks::{self, AttackCheck};
use super::judge::SCHEDULE_ERROR_NS;
use super::limits::{Limits, TestedRule};
use super::probe::Probe;
use super::recording::{Check, join};
use crate::clock::{NS_PER_MS, NS_PER_S};
use crate::exact::{Demand, ExactQuota, capacity, refill_rate};
use crate::keys::Keys;

/// One ordinary check in this many has a new key.
const NEW_KEY_ONE_IN: u64 = 5;
/// A large limit gets larger costs, so that about this many checks fill its burst.
const CHECKS_PER_BURST: u64 = 100;
/// A flooding key asks for this many times what its limit allows.
const FLOOD_FACTOR: u64 = 4;
const FLOODERS_MAX: u64 = 3;
/// The floods of all rules stay near this rate. Many rules get fewer flooders and weaker floods.
const FLOOD_CHECKS_PER_S: u64 = 3_000;
/// A steady caller asks for this percentage of what its limit allows.
const STEADY_PERCENT: u64 = 80;
/// The steady callers of each kind stay below this rate, for all rules together.
const STEADY_CHECKS_PER_S: u64 = 1_000;
/// To do so, they raise their cost until only this many checks fill the burst.
const STEADY_CHECKS_PER_BURST_MIN: u64 = 4;
/// They end after this time, and leave the memory of a long run to the other callers.
const STEADY_NS_MAX: u64 = 60 * NS_PER_S;
/// The bursts of each kind per second, for all rules together.
const BURSTS_PER_S: u64 = 4;
/// The most checks at once. A node's UDP socket lets about this many wait.
pub(super) const AT_ONCE_MAX: u64 = 200;
/// On throttled nodes, an honest burst brings each node at most the calls of a page. Half of a large
/// burst at once depends on the peers under any sensible overdraft, so it would fail every such limit.
const PAGE_CHECKS: u64 = 6;
/// How long a call keeps its slot, unless the lease is shorter.
const HOLD_NS: u64 = 200 * NS_PER_MS;
/// The key that tests a lockout asks for this many bursts and for [`OFFENCE_REFILL_NS`] of refill,
/// within at most [`OFFENCE_NS_MAX`]. That makes a block due even between continents.
const OFFENCE_BURSTS: u64 = 4;
const OFFENCE_REFILL_NS: u64 = 6 * NS_PER_S;
const OFFENCE_NS_MAX: u64 = 500 * NS_PER_MS;
const OFFENCE_CHECKS_MAX: u64 = 1_000;
/// It then returns this often to each node.
const RETURNS_PER_NODE: u64 = 10;

/// What the loads of all rules have in common.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrafficShape {
    pub(super) nodes: usize,
    pub(super) is_throttled: bool,
    /// The rules that share the load.
    pub(super) rules: u64,
    /// Ordinary checks per second, over all nodes and rules.
    pub(super) checks_per_s: u64,
    /// The keys of the Zipf load of each rule.
    pub(super) keys: u64,
    pub(super) length_ns: u64,
}

/// A check, and why it was drawn.
#[derive(Debug)]
pub(super) struct DrawnCheck {
    pub(super) check: Check,
    /// The number of the rule that it tests.
    pub(super) target: u16,
    pub(super) pattern: Pattern,
}

/// How the caller of a check behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    Ordinary,
    Steady,
    BurstOrFlood,
}

/// Draws the checks for `probe`. Different rules need different streams of `rng`. `is_cap` says
/// whether the calls for other rules use its buckets too.
pub(super) fn draw(
    limits: &Limits,
    probe: &Probe<'_>,
    shape: TrafficShape,
    is_cap: bool,
    mut rng: Rng,
    left_out: &mut attacks::LeftOut,
) -> Vec<DrawnCheck> {
    let (target, length_ns) = (probe.target, shape.length_ns);
    let hold_ns = match *target.quota() {
        Quota::Concurrency { lease_ns, .. } => Some(HOLD_NS.min(lease_ns / 2)),
        _ => None,
    };
    let cost = if hold_ns.is_some() { 1 } else { large_cost(limits, probe) };
    // Each rule has callers of its own.
    let first_caller = rng.next_u64() >> 1;
    let next_caller = first_caller + shape.keys;
    let mut load =
        RuleLoad { probe, shape, rng, hold_ns, cost, next_caller, checks: Vec::new(), left_out };
    let ordinary = scaled(shape.checks_per_s, length_ns, NS_PER_S).div_ceil(shape.rules);
    let burst = capacity(target.quota()) / cost;
    if burst == 0 {
        load.ordinary(ordinary, first_caller);
    } else if probe.shared_rules(limits).contains(&target.number()) {
        // Its few buckets have no room for many callers. They may serve other rules' calls too, so
        // their flood comes last.
        let flood_ns = length_ns * 2 / 3;
        if is_cap {
            load.ordinary(ordinary.min(burst.div_ceil(2)), first_caller);
        } else {
            load.ordinary(ordinary.min(burst.div_ceil(10)), first_caller);
            load.steady(flood_ns, None);
        }
        load.floods(flood_ns, 1);
        attacks::note_shared(target, shape, load.left_out);
    } else {
        load.ordinary(ordinary, first_caller);
        // A burst reaches every node, as far as its size allows.
        let honest = (burst / 2).max(shape.nodes as u64).min(burst);
        if shape.is_throttled {
            load.bursts(0, honest.min(PAGE_CHECKS * shape.nodes as u64), load.ordinary_cost());
        } else {
            load.bursts(0, honest, cost);
        }
        load.bursts(length_ns / 3, (2 * burst).max(shape.nodes as u64), cost);
        load.floods(length_ns / 3, FLOODERS_MAX);
        let node = load.rng.index(shape.nodes);
        // A cap may not have room for the steady callers and the floods at once.
        let steady_ns =
            if probe.shared_rules(limits).is_empty() { length_ns } else { length_ns / 3 };
        load.steady(steady_ns, Some(node));
        load.steady(steady_ns, None);
        if let Some(block_ns) = target.first_block_ns() {
            load.offender(block_ns);
        }
        // A slot leaves no usage behind, and the greedy bursts already race for the slots.
        if shape.nodes > 1 && hold_ns.is_none() {
            load.attacks(limits);
        }
    }
    load.checks
}

struct RuleLoad<'p> {
    probe: &'p Probe<'p>,
    shape: TrafficShape,
    rng: Rng,
    hold_ns: Option<u64>,
    /// The cost of a check in a burst or flood.
    cost: u64,
    next_caller: u64,
    checks: Vec<DrawnCheck>,
    left_out: &'p mut attacks::LeftOut,
}

impl RuleLoad<'_> {
    fn ordinary(&mut self, count: u64, first_caller: u64) {
        let mut zipf = Keys::zipf(self.shape.keys, 1.0, self.rng.next_u64());
        let cost = self.ordinary_cost();
        for _ in 0..count {
            let caller = match self.rng.below(NEW_KEY_ONE_IN) {
                0 => self.new_caller(),
                _ => first_caller + zipf.next_number(),
            };
            let (due_ns, node) = (self.time_from(0), self.rng.index(self.shape.nodes));
            self.push(due_ns, node, self.set_apart(caller, false), cost).pattern =
                Pattern::Ordinary;
        }
    }

    fn ordinary_cost(&self) -> u64 {
        if self.probe.target.limit.unit() == DEFAULT_UNIT { 1 } else { self.cost }
    }

    /// Until `to_ns`, a new key sends evenly and stays just within its limit. It uses `node`, or
    /// else a random one for each check.
    fn steady(&mut self, to_ns: u64, node: Option<usize>) {
        let length_ns = to_ns.min(STEADY_NS_MAX);
        let capacity = capacity(self.probe.target.quota());
        // The sum of both would exceed a window. A limit that refills slowly has only its burst.
        let units = scaled(self.refill(length_ns).max(capacity), STEADY_PERCENT, 100);
        let budget = (scaled(STEADY_CHECKS_PER_S, length_ns, NS_PER_S) / self.shape.rules).max(1);
        let cost = match self.hold_ns {
            Some(_) => self.cost,
            None => self.raised_cost(units, budget),
        };
        let count = (units / cost).min(budget);
        let times = (0..count).map(|index| scaled(index, length_ns, count));
        let demands =
            times.clone().map(|sent_ns| Demand { sent_ns, units: cost, hold_ns: self.hold_ns });
        let quota = ExactQuota::new(self.probe.target.quota(), 0);
        if quota.honest_until_ns(demands, SCHEDULE_ERROR_NS) < u64::MAX {
            let note = format!(
                "steady callers near the limit of `{}`: the test cannot send evenly enough for so \
                 small a burst",
                self.probe.target.name()
            );
            return join(&mut self.left_out.notes, [note]);
        }
        let caller = self.patterned_caller();
        for due_ns in times {
            let node = node.unwrap_or_else(|| self.rng.index(self.shape.nodes));
            self.push(due_ns, node, caller, cost).pattern = Pattern::Steady;
        }
    }

    /// From `from_ns` on, new keys send `size` checks at once, spread over all nodes.
    fn bursts(&mut self, from_ns: u64, size: u64, cost: u64) {
        let TrafficShape { nodes, rules, length_ns, .. } = self.shape;
        let count = scaled(BURSTS_PER_S, length_ns - from_ns, NS_PER_S) / rules.max(BURSTS_PER_S);
        for _ in 0..count.max(1) {
            let (caller, due_ns) = (self.patterned_caller(), self.time_from(from_ns));
            let nodes = (self.rng.index(nodes)..).map(|node| node % nodes);
            for (_, node) in (0..size.min(AT_ONCE_MAX)).zip(nodes) {
                self.push(due_ns, node, caller, cost);
            }
        }
    }

    fn floods(&mut self, from_ns: u64, flooders_max: u64) {
        let length_ns = self.shape.length_ns - from_ns;
        let allowed = capacity(self.probe.target.quota()).saturating_add(self.refill(length_ns));
        let allowed = allowed.div_ceil(self.cost);
        let all = scaled(FLOOD_CHECKS_PER_S, length_ns, NS_PER_S).max(1);
        let budget = all / self.shape.rules;
        // An overdraft raises the threshold with each node. Nodes that share nothing must still
        // exceed it, so the flood is enough to drain each of them.
        let has_overdraft = self.probe.target.leeway().overdraft > 0;
        let factor = FLOOD_FACTOR.max(if has_overdraft { self.shape.nodes as u64 + 1 } else { 0 });
        let each =
            allowed.saturating_mul(factor).min(budget.max(allowed.saturating_mul(2))).min(all);
        for _ in 0..(budget / each).clamp(1, flooders_max) {
            let caller = self.patterned_caller();
            for _ in 0..each {
                let (due_ns, node) = (self.time_from(from_ns), self.rng.index(self.shape.nodes));
                self.push(due_ns, node, caller, self.cost);
            }
        }
    }

    /// A new key exceeds its limit at one node, and visits all nodes during its block.
    /// A flood could not show that blocks spread, because it would start one at each node.
    fn offender(&mut self, block_ns: u64) {
        let TrafficShape { nodes, length_ns, .. } = self.shape;
        let from_ns = self.rng.between(length_ns / 3, length_ns / 2);
        let caller = self.patterned_caller();
        let node = self.rng.index(nodes);
        let capacity = capacity(self.probe.target.quota());
        let units =
            self.refill(OFFENCE_REFILL_NS).saturating_add(capacity.saturating_mul(OFFENCE_BURSTS));
        let cost = self.raised_cost(units, OFFENCE_CHECKS_MAX);
        let wanted = units.div_ceil(cost).max(1);
        let count = wanted.min(OFFENCE_CHECKS_MAX);
        // A limit that refills very quickly needs these checks in less time.
        let offence_ns = scaled(count, OFFENCE_NS_MAX.min(length_ns / 6), wanted);
        for index in 0..count {
            self.push(from_ns + scaled(index, offence_ns, count), node, caller, cost);
        }
        let from_ns = from_ns + offence_ns;
        let returns_ns = block_ns.min(length_ns - from_ns);
        let count = RETURNS_PER_NODE * nodes as u64;
        for (index, node) in (0..count).zip((0..nodes).cycle()) {
            self.push(from_ns + scaled(index, returns_ns, count), node, caller, self.cost);
        }
    }

    fn attacks(&mut self, limits: &Limits) {
        let cost_max = cost_max(limits, self.probe);
        let offset_ns = self.rng.between(0, self.shape.length_ns / 10);
        for attack in
            attacks::draw(limits, self.probe, self.shape, cost_max, offset_ns, self.left_out)
        {
            let caller = self.patterned_caller();
            for AttackCheck { due_ns, node, cost } in attack {
                self.push(due_ns, node, caller, cost).check.is_attack = true;
            }
        }
    }

    /// The cost at which `checks` ask for `units`, as far as the burst has room for it.
    fn raised_cost(&self, units: u64, checks: u64) -> u64 {
        let cost_max = capacity(self.probe.target.quota()) / STEADY_CHECKS_PER_BURST_MIN;
        units.div_ceil(checks).min(cost_max).max(self.cost)
    }

    /// About how many units or slots one key regains in `length_ns`.
    fn refill(&self, length_ns: u64) -> u64 {
        let quota = self.probe.target.quota();
        let of_slots = self.hold_ns.map(|period_ns| Rate { count: capacity(quota), period_ns });
        refill_rate(quota).or(of_slots).map_or(0, |it| scaled(it.count, length_ns, it.period_ns))
    }

    fn new_caller(&mut self) -> u64 {
        self.next_caller += 1;
        self.next_caller
    }

    /// A new caller for a burst, a flood or a steady stream.
    fn patterned_caller(&mut self) -> u64 {
        let caller = self.new_caller();
        self.set_apart(caller, true)
    }

    /// A plan has few customers, so its keys repeat. Ordinary checks get the even ones, and thus
    /// spoil no pattern.
    fn set_apart(&self, caller: u64, has_pattern: bool) -> u64 {
        if self.probe.target.plan.is_some() { caller << 1 | u64::from(has_pattern) } else { caller }
    }

    fn time_from(&mut self, from_ns: u64) -> u64 {
        self.rng.between(from_ns, self.shape.length_ns - 1)
    }

    fn push(&mut self, due_ns: u64, node: usize, caller: u64, cost: u64) -> &mut DrawnCheck {
        let call = self.probe.call(caller, self.rng.next_u64() >> 1, cost);
        let check = Check { call, node, due_ns, hold_ns: self.hold_ns, ..Check::default() };
        let target = self.probe.target.number();
        self.checks.push_mut(DrawnCheck { check, target, pattern: Pattern::BurstOrFlood })
    }
}

/// The cost at which [`CHECKS_PER_BURST`] checks fill the burst. It is higher if a rule of another
/// unit admits fewer checks, and no higher than a rule of the same unit can take.
fn large_cost(limits: &Limits, probe: &Probe<'_>) -> u64 {
    let others =
        spending_rules(limits, probe).filter(|it| it.limit.unit() != probe.target.limit.unit());
    let checks = others.map(|it| (capacity(it.quota()) / FLOOD_FACTOR).max(2));
    let checks = checks.fold(CHECKS_PER_BURST, u64::min);
    (capacity(probe.target.quota()) / checks).clamp(1, cost_max(limits, probe))
}

/// The largest cost that all rules of the target's unit can take.
fn cost_max(limits: &Limits, probe: &Probe<'_>) -> u64 {
    let same =
        spending_rules(limits, probe).filter(|it| it.limit.unit() == probe.target.limit.unit());
    same.map(|it| capacity(it.quota())).fold(u64::MAX, u64::min)
}

/// The rules in which a call of `probe` can spend units.
fn spending_rules<'l>(
    limits: &'l Limits,
    probe: &Probe<'_>,
) -> impl Iterator<Item = TestedRule<'l>> {
    let met = limits.met_by(&probe.call(0, 0, 1)).into_iter().map(|it| limits.rule(it.rule_number));
    met.filter(|it| !it.rule.has_slots() && capacity(it.quota()) > 0)
}

/// `count` per `period_ns`, for `length_ns`.
pub(super) fn scaled(count: u64, length_ns: u64, period_ns: u64) -> u64 {
    let scaled = u128::from(count) * u128::from(length_ns) / u128::from(period_ns);
    scaled.try_into().unwrap_or(u64::MAX)
}
