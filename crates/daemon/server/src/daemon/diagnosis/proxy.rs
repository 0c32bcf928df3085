//! Finds that callers count under the address of a proxy.
//!
//! Only `X-Forwarded-For` is evidence, because an internal service has few addresses too. A caller
//! can forge that header, so the notice never names an address that an operator might then trust.

use super::alarm::{Alarm, RecentRate};
use super::{CHECKS_MIN, Found, Observation};
use crate::node::findings::FindingKind;

/// The rest leaves room for the proxy's own health checks.
const RELAYED_PERCENT_MIN: u64 = 66;

#[derive(Default)]
pub(super) struct ProxyAddress {
    requests: RecentRate,
    relayed: RecentRate,
    with_added_key: RecentRate,
    alarm: Alarm,
}

impl ProxyAddress {
    pub(super) fn poll(&mut self, seen: &Observation<'_>, found: &mut Found) {
        self.requests.add_second(seen.sample.requests);
        self.relayed.add_second(seen.sample.relayed);
        self.with_added_key.add_second(seen.sample.with_added_key);
        let requests = self.requests.per_minute();
        let relayed = self.relayed.per_minute();
        let is_wrong = relayed >= CHECKS_MIN && 100 * relayed >= RELAYED_PERCENT_MIN * requests;
        if !self.alarm.poll(seen.now_ns, is_wrong, seen.gateways.forwarded) {
            return;
        }
        let needs = &seen.settings.needs;
        let mut limits = Vec::from_iter(&needs.address);
        if 2 * self.with_added_key.per_minute() < requests {
            limits.extend(&needs.address_as_key);
        }
        found.add(FindingKind::ProxyAddress, &limits, |limits| {
            format!(
                "callers seem to share a proxy's address in {limits}, because most requests \
                 name another caller in `X-Forwarded-For`; if a proxy of yours stands in front, \
                 follow \"Behind a CDN or load balancer\" in the manual, and take its networks from \
                 your provider, because anyone can forge that header"
            )
        });
    }
}
