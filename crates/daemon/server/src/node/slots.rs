//! What the node knows of the slots of forwarded requests: whether one is free, and which
//! concurrency limits do not hold because a gateway cannot report a response's end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use wire::forwarded::RawRequest;

use super::Node;
use super::findings::CHECKS_MIN;

/// A limit is forgotten after this time without another such request.
const QUIET_NS: u64 = 120_000_000_000;
/// The status names at most this many rules, so that a member's report fits in a reply.
const NAMED_MAX: usize = 8;

/// An application reserves in a limit if it does so for at least one in so many of the gateway's requests.
const REQUESTS_PER_RESERVATION_MAX: u64 = 4;

/// What the forwarded requests have done in concurrency limits.
#[derive(Debug, Default)]
pub(super) struct GatewaySlots {
    /// Some gateway has asked for a slot since the start.
    are_taken: AtomicBool,
    /// A gateway has used an older recipe since the start. Its checks look like an application's.
    has_older_recipe: AtomicBool,
    /// The requests that have passed without a slot, by the label of their rule.
    passed: Mutex<BTreeMap<String, Passed>>,
}

#[derive(Debug)]
struct Passed {
    requests: u64,
    last_ns: u64,
}

impl GatewaySlots {
    pub(super) fn note_taken(&self) {
        if !self.are_taken.load(Ordering::Relaxed) {
            self.are_taken.store(true, Ordering::Relaxed);
        }
    }

    /// Notes that a gateway which cannot report the end has had a request for the rule `label`.
    pub(super) fn note_untaken(&self, now_ns: u64, label: &str) {
        let mut passed = self.passed.lock();
        if let Some(known) = passed.get_mut(label).filter(|it| it.is_recent(now_ns)) {
            *known = Passed { requests: known.requests + 1, last_ns: now_ns };
            return;
        }
        passed.retain(|_, it| it.is_recent(now_ns));
        passed.insert(label.to_owned(), Passed { requests: 1, last_ns: now_ns });
    }
}

impl Passed {
    fn is_recent(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.last_ns) < QUIET_NS
    }
}

impl Node {
    /// Whether `request` would be denied now for want of a slot. This counts nothing.
    pub(crate) fn lacks_slot(&self, request: &RawRequest<'_>) -> bool {
        if !self.has_given_slots() {
            return false;
        }
        let settings = self.settings();
        self.limiter().lacks_slot(self.clock().now_ns(), &settings.request.read(request))
    }

    /// Notes that a gateway sends plain checks, which take no slots.
    pub(crate) fn note_older_recipe(&self) {
        if !self.gateway_slots.has_older_recipe.load(Ordering::Relaxed) {
            self.gateway_slots.has_older_recipe.store(true, Ordering::Relaxed);
        }
    }

    /// The labels of the concurrency limits that a gateway lets requests pass without a slot.
    pub(crate) fn limits_without_slots(&self, now_ns: u64) -> Vec<String> {
        let passed: BTreeMap<String, u64> = {
            let passed = self.gateway_slots.passed.lock();
            let recent = passed.iter().filter(|(_, it)| it.is_recent(now_ns));
            recent.map(|(label, it)| (label.clone(), it.requests)).collect()
        };
        let has_older_recipe = self.gateway_slots.has_older_recipe.load(Ordering::Relaxed);
        if passed.is_empty() && !has_older_recipe {
            return Vec::new();
        }
        let plan = self.limiter().plan();
        let rules = plan.rules().iter().zip(self.limiter().counts_of(&plan).rules);
        let lacking = rules.filter(|(rule, counts)| {
            // The gateway may merely test a limit in which the application behind it reserves.
            let explained = counts.units.saturating_mul(REQUESTS_PER_RESERVATION_MAX);
            let lacks_slots = |requests: u64, may_be_reserved: bool| {
                requests >= CHECKS_MIN && (requests > explained || !may_be_reserved)
            };
            let forwarded = passed.get(rule.label()).copied().unwrap_or(0);
            // Only a rule with slots is sure to have a limit in the file.
            let is_enforced = || !plan.limits()[rule.at().limit].is_shadow();
            rule.has_slots()
                && (lacks_slots(forwarded, !self.has_given_slots())
                    || (has_older_recipe && is_enforced() && lacks_slots(counts.allowed, true)))
        });
        lacking.map(|(rule, _)| rule.label().to_owned()).take(NAMED_MAX).collect()
    }

    /// Whether gateways take slots here, but get none now because too many reservations are open.
    pub(crate) fn lacks_room_for_slots(&self) -> bool {
        self.has_given_slots() && !self.limiter().has_room_for_slots()
    }

    /// Whether any gateway has asked for a slot since the start.
    fn has_given_slots(&self) -> bool {
        self.gateway_slots.are_taken.load(Ordering::Relaxed)
    }
}
