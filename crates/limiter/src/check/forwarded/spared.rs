//! Finds the rules that a forwarded request is spared: those in which an outer middleware has counted
//! it, and those in which all visitors of an exempt proxy would share one bucket.

use crate::check::context::Stages;
use crate::model::{KEY_FIELD, NO_KEY, Paid, Readings, Relay, Request, ip};
use crate::plan::{Listing, Matched, Rule, unit_id};

impl Stages<'_, '_> {
    /// The rules that the `paid` endpoints select for `readings`, apart from those that are still owed.
    #[cold]
    pub(super) fn paid_rules(&self, readings: &Readings<'_>, paid: &Paid<'_>) -> Matched {
        let outer = Readings {
            endpoints: paid.endpoints.clone(),
            path_starts: Vec::new(),
            ..readings.clone()
        };
        let is_owed = |rule: &Rule| {
            if rule.has_slots() {
                return paid.owes_slots;
            }
            paid.owed_units.iter().any(|unit| unit_id(unit) == rule.unit_id)
        };
        let routes = self.plan.matcher.routes(&outer);
        let mut rules = Matched::new();
        for request in &self.combinations(&outer, &outer.endpoints[0]).requests {
            rules.extend(self.plan.matcher.matched_on(&routes, request));
        }
        rules.retain(|index| !is_owed(self.plan.rule_at(*index)));
        rules
    }

    /// Of a `request` that the allow list exempts, returns the relay if only the proxy's address is listed.
    pub(in crate::check) fn exempt_proxy(
        &self,
        readings: &Readings<'_>,
        request: &Request<'_>,
    ) -> Option<Relay> {
        let relay = readings.relay?;
        let by_key = self.state.listing(self.now_ns, self.plan, &Request::check(b"", request.key));
        (!matches!(by_key, Ok(Some(Listing::Allowed)))).then_some(relay)
    }
}

/// Whether `rule` would count `request` under the address of its proxy.
pub(super) fn is_shared_behind(relay: Relay, rule: &Rule, request: &Request<'_>) -> bool {
    let is_key_shared = relay == Relay::AddressAndKey || request.key == NO_KEY;
    rule.template.reads(ip::ATTRIBUTE) || (is_key_shared && rule.template.reads(KEY_FIELD))
}
