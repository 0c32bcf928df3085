//! Finds that callers count under the address of a proxy.
//!
//! Only `X-Forwarded-For` is evidence, because an internal service has few addresses too. A caller
//! can forge that header, so the notice never names an address that an operator might then trust.
//! A gateway may restore the address from another header, so a mismatch alone proves nothing.

use std::collections::{HashMap, HashSet, VecDeque};

use serving::node::evidence::Relayed;
use serving::node::findings::FindingKind;

use super::alarm::{Alarm, PATIENCE_NS, RecentRate};
use super::{CHECKS_MIN, Found, Observation};

/// The rest leaves room for the proxy's own health checks.
const RELAYED_PERCENT_MIN: u64 = 66;
/// A gateway may copy a proxy's address into a header itself. Then each address has this many callers.
const CALLERS_PER_COPIED_ADDRESS_MIN: usize = 4;

#[derive(Default)]
pub(super) struct ProxyAddress {
    requests: RecentRate,
    relayed: RecentRate,
    with_added_key: RecentRate,
    /// The samples of the last minute, with their times.
    recent: VecDeque<(u64, Relayed)>,
    alarm: Alarm,
}

impl ProxyAddress {
    pub(super) fn poll(&mut self, seen: &Observation<'_>, found: &mut Found) {
        self.requests.add_second(seen.sample.requests);
        self.relayed.add_second(seen.sample.relayed.len() as u64);
        self.recent.retain(|(at_ns, _)| seen.now_ns.saturating_sub(*at_ns) < PATIENCE_NS);
        self.recent.extend(seen.sample.relayed.iter().map(|it| (seen.now_ns, *it)));
        self.with_added_key.add_second(seen.sample.with_added_key);
        let requests = self.requests.per_minute();
        let relayed = self.relayed.per_minute();
        let is_wrong = relayed >= CHECKS_MIN
            && 100 * relayed >= RELAYED_PERCENT_MIN * requests
            && self.are_addresses_shared();
        if !self.alarm.poll(seen.now_ns, is_wrong, seen.gateways.forwarded) {
            return;
        }
        let needs = &seen.settings.needs;
        let mut limits = Vec::from_iter(&needs.address);
        if 2 * self.with_added_key.per_minute() < requests {
            limits.extend(&needs.address_as_key);
        }
        let remedy = "if a proxy of yours stands in front, follow \"Behind a CDN or load balancer\" \
                      in the manual, and take its networks from your provider, because anyone can \
                      forge that header";
        found.add(FindingKind::ProxyAddress, &limits, remedy, |limits| {
            format!(
                "callers seem to share a proxy's address in {limits}, because most requests \
                 name another caller in `X-Forwarded-For`"
            )
        });
    }

    /// Whether most recent requests count under an address that several callers have used.
    fn are_addresses_shared(&self) -> bool {
        let recent = || self.recent.iter().map(|(_, it)| it);
        let mut callers_at = HashMap::<_, HashSet<_>>::new();
        for relayed in recent() {
            callers_at.entry(relayed.counted).or_default().insert(relayed.named);
        }
        let is_most = |count: usize| 2 * count > self.recent.len();
        if is_most(recent().filter(|it| it.has_own_header).count()) {
            // `X-Forwarded-For` then names the CDN's servers, and one visitor passes several.
            let callers: HashSet<_> = recent().map(|it| it.named).collect();
            return callers.len() >= CALLERS_PER_COPIED_ADDRESS_MIN * callers_at.len();
        }
        is_most(recent().filter(|it| callers_at[&it.counted].len() > 1).count())
    }
}
