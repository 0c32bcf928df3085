//! Finds the concurrency limits that do not hold, because their recent requests have held no slot.
//!
//! It reads the counters of the metrics, so it covers every gateway, middleware and client alike.

use std::collections::{HashMap, VecDeque};

use limiter::internals::RuleCounts;
use serving::node::Node;
use serving::node::findings::FindingKind;
use serving::node::slots::StreamEnds;

use super::{CHECKS_MIN, Found, Observation};

const RECENT_NS: u64 = 120_000_000_000;
/// A limit with little traffic is judged by this many of its busy seconds, even if they are older.
const SECONDS_MIN: usize = 10;
/// Gateways and middleware may merely test a limit in which the application behind them reserves.
const REQUESTS_PER_SLOT_MAX: u64 = 5;
const REMEDY: &str = "use the current nginx module, Traefik's plugin or Envoy's `ext_proc` with \
    `allow_mode_override`; in an application, reserve instead of checking, or give the middleware \
    the option `outcome`";

#[derive(Default)]
pub(super) struct Slotless {
    /// The rules with slots, by their ids.
    rules: HashMap<u64, WatchedRule>,
}

impl Slotless {
    pub(super) fn poll(&mut self, node: &Node, seen: &Observation<'_>, found: &mut Found) {
        let mut known = std::mem::take(&mut self.rules);
        let mut ends = node.take_stream_ends();
        let is_crowded = node.lacks_room_for_slots();
        let mut lacking = Vec::new();
        for (rule, counts) in seen.plan.rules().iter().zip(seen.rules) {
            if !rule.has_slots() {
                continue;
            }
            let watched = known.remove(&rule.id()).unwrap_or_default();
            let watched = self.rules.entry(rule.id()).or_insert(watched);
            let second = watched.advance(counts, ends.remove(rule.label()).unwrap_or_default());
            // The status gives that cause its own remedy.
            if !is_crowded && second != Requests::default() {
                watched.seconds.push_back((seen.now_ns, second));
            }
            watched.forget_old(seen.now_ns);
            if watched.lacks_slots() {
                lacking.push(rule.label());
            }
        }
        found.add(FindingKind::NoSlots, &lacking, REMEDY, |limits| {
            format!("concurrency is not limited by {limits}, because most requests hold no slot")
        });
        node.set_limits_without_slots(lacking.into_iter());
    }
}

#[derive(Default)]
struct WatchedRule {
    totals: RuleCounts,
    /// The seconds that had requests, each with its end. The oldest comes first.
    seconds: VecDeque<(u64, Requests)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Requests {
    admitted: u64,
    with_slot: u64,
    ends: StreamEnds,
}

impl WatchedRule {
    /// Returns the requests since the previous `totals`.
    fn advance(&mut self, totals: &RuleCounts, ends: StreamEnds) -> Requests {
        let before = std::mem::replace(&mut self.totals, *totals);
        Requests {
            admitted: totals.allowed.saturating_sub(before.allowed),
            with_slot: totals.units.saturating_sub(before.units),
            ends,
        }
    }

    fn forget_old(&mut self, now_ns: u64) {
        let old = self.seconds.partition_point(|(ns, _)| now_ns.saturating_sub(*ns) >= RECENT_NS);
        let len = self.seconds.len();
        let kept_min = if old == len { 0 } else { SECONDS_MIN };
        self.seconds.drain(..old.min(len.saturating_sub(kept_min)));
    }

    fn lacks_slots(&self) -> bool {
        let sum = |count: fn(&Requests) -> u64| -> u64 {
            self.seconds.iter().map(|(_, second)| count(second)).sum()
        };
        // An Envoy that sends any response has the right setting, and its callers have hung up.
        let sends_responses = sum(|it| it.ends.responses) > 0;
        let cut_short = if sends_responses { 0 } else { sum(|it| it.ends.cut_short) };
        let held = sum(|it| it.with_slot).saturating_sub(cut_short);
        let admitted = sum(|it| it.admitted);
        admitted >= CHECKS_MIN && admitted > held.saturating_mul(REQUESTS_PER_SLOT_MAX)
    }
}
