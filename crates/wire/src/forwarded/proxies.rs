//! Finds the caller behind proxies that append to `X-Forwarded-For`.
//!
//! The caller can write anything into that header, and each proxy adds the address that has
//! connected to it. Only the entries that trusted proxies have added are therefore true.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use limiter::Network;
use limiter::internals::forwarded_addresses;

use super::{RawRequest, is_claimed};

pub(super) const FORWARDED_FOR: &str = "x-forwarded-for";
const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
/// The entries that are read, from the right. No real chain of proxies is longer.
const HOPS_MAX: usize = 32;

/// The networks of the proxies in front of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies {
    /// Sorted and disjoint, because a CDN has hundreds.
    networks: Vec<Network>,
}

impl TrustedProxies {
    /// Trusts all addresses of `networks`, which may overlap.
    pub fn new(networks: impl IntoIterator<Item = Network>) -> Self {
        let mut networks = Vec::from_iter(networks);
        networks.sort_by_key(|it| (it.address, it.prefix));
        networks.dedup_by(|later, earlier| earlier.contains(later.address));
        Self { networks }
    }

    /// The networks that lie in no other.
    pub fn networks(&self) -> &[Network] {
        &self.networks
    }

    /// Returns the nearest sender of `request` that is no trusted proxy, or else the farthest.
    /// `None` means that the request does not come from a trusted proxy.
    #[inline]
    pub(super) fn caller_of(&self, request: &RawRequest<'_>) -> Option<IpAddr> {
        if self.networks.is_empty() {
            return None;
        }
        let mut caller = if is_claimed(request.address) {
            LOOPBACK.into_iter().find(|it| self.contains(*it))?
        } else {
            request.parsed_address().filter(|it| self.contains(*it))?
        };
        for sender in request.senders() {
            caller = sender;
            if !self.contains(sender) {
                break;
            }
        }
        Some(caller)
    }

    /// Whether `X-Forwarded-For` begins with another address than the one that `request` counts
    /// under. Then either a proxy is not trusted, or the caller has written that entry.
    pub fn hides_caller(&self, request: &RawRequest<'_>) -> bool {
        let Some(farthest) = request.senders().last() else { return false };
        let given = || request.claimed_address().or_else(|| request.parsed_address());
        self.caller_of(request).or_else(given) != Some(farthest)
    }

    /// Whether `address` is that of a trusted proxy.
    pub fn contains(&self, address: IpAddr) -> bool {
        let end = self.networks.partition_point(|network| network.address <= address);
        self.networks[..end].last().is_some_and(|network| network.contains(address))
    }
}

impl RawRequest<'_> {
    /// Whether the address that the gateway has given is an entry of `X-Forwarded-For`.
    pub fn is_address_forwarded(&self) -> bool {
        let address = self.parsed_address();
        self.senders().any(|sender| Some(sender) == address)
    }

    /// The entry of `X-Forwarded-For` that a middleware has taken from a local proxy, if it has.
    pub fn claimed_address(&self) -> Option<IpAddr> {
        is_claimed(self.address).then(|| self.senders().next())?
    }

    /// Whether `address` is private, and has forwarded the request for another caller.
    #[inline]
    pub(super) fn is_relayed_by(&self, address: &[u8], proxies: &TrustedProxies) -> bool {
        if self.forwarded_for().next().is_none() {
            return false;
        }
        let Some(Some(own)) = forwarded_addresses(address).next() else { return false };
        // The address itself proves nothing in the header, because a visitor can write it there too.
        is_private(own) && self.senders().any(|sender| sender != own && !proxies.contains(sender))
    }

    fn forwarded_for(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        let is_named = |name: &[u8]| name.eq_ignore_ascii_case(FORWARDED_FOR.as_bytes());
        self.headers.iter().filter(move |(name, _)| is_named(name)).map(|(_, line)| *line)
    }

    fn parsed_address(&self) -> Option<IpAddr> {
        forwarded_addresses(self.address).next()?
    }

    /// Yields the entries of `X-Forwarded-For`, the nearest first. It ends at one such as `unknown`,
    /// because nobody vouches for those before it.
    fn senders(&self) -> impl Iterator<Item = IpAddr> {
        let entries = self.forwarded_for().rev().flat_map(forwarded_addresses);
        entries.take(HOPS_MAX).map_while(|entry| entry)
    }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        // Clusters and tunnels also use the shared addresses of RFC 6598.
        IpAddr::V4(v4) => {
            v4.is_private()
                || v4.is_loopback()
                || v4.is_link_local()
                || matches!(v4.octets(), [100, 64..128, ..])
        }
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local() || v6.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The caller of a request from `address` with these lines, and whether it may hide another.
    fn read(address: &str, lines: &[&str]) -> (Option<String>, bool) {
        let networks = ["10.0.0.0/24", "10.0.0.0/8", "10.9.0.0/16", "203.0.113.7", "2001:db8::/32"];
        let proxies = TrustedProxies::new(networks.map(|it| it.parse().unwrap()));
        let headers: Vec<_> =
            lines.iter().map(|line| (&b"X-Forwarded-For"[..], line.as_bytes())).collect();
        let request =
            RawRequest { address: address.as_bytes(), headers: &headers, ..RawRequest::default() };
        (proxies.caller_of(&request).map(|it| it.to_string()), proxies.hides_caller(&request))
    }

    #[test]
    fn the_caller_is_the_nearest_sender_that_is_not_trusted() {
        for (address, lines) in [
            ("10.255.255.255", &["192.0.2.1"][..]),
            ("[::ffff:10.0.0.1]:80", &["192.0.2.1:4711"]),
            ("2001:db8::1", &["192.0.2.1, 203.0.113.7"]),
            ("192.0.2.1, 10.0.0.1", &["192.0.2.1, 10.0.0.1"]),
            ("10.0.0.1", &["198.51.100.1", "10.0.0.2, 192.0.2.1", "203.0.113.7"]),
            ("10.0.0.1", &["198.51.100.1, \", 192.0.2.1"]),
        ] {
            assert_eq!(read(address, lines).0.as_deref(), Some("192.0.2.1"), "{lines:?}");
        }
    }

    #[test]
    fn a_direct_caller_cannot_name_another() {
        for address in ["9.255.255.255", "11.0.0.0", "203.0.113.8", "2001:db9::", "unix:", ""] {
            assert_eq!(read(address, &["192.0.2.1, 10.0.0.1"]), (None, true), "{address}");
        }
    }

    #[test]
    fn without_a_true_entry_the_farthest_proxy_counts() {
        let endless = format!("192.0.2.1{}", ", 10.0.0.2".repeat(HOPS_MAX));
        for line in ["10.0.0.2", "192.0.2.1, unknown, 10.0.0.2", &endless] {
            assert_eq!(read("10.0.0.1", &[line]).0.as_deref(), Some("10.0.0.2"), "{line}");
        }
        assert_eq!(read("10.0.0.1", &[]).0.as_deref(), Some("10.0.0.1"));
    }

    #[test]
    fn a_private_address_relays_if_the_header_names_another_caller() {
        for (address, line, is_relayed) in [
            ("10.0.0.5", "192.0.2.7", true),
            ("10.0.0.5", "10.0.0.5, 192.0.2.7", true),
            ("::1", "10.0.0.9", true),
            ("100.64.0.1", "2001:db8::1", true),
            ("10.0.0.5", "192.0.2.7, 10.0.0.5", true),
            ("10.0.0.5", "10.0.0.5, 10.8.0.3", true),
            ("10.0.0.9", "10.0.0.9", false),
            ("10.0.0.9", "10.0.0.9, 10.1.1.1", false),
            ("10.0.0.5", "unknown", false),
            ("203.0.113.1", "192.0.2.7", false),
        ] {
            let headers = [(&b"X-Forwarded-For"[..], line.as_bytes())];
            let request = RawRequest { headers: &headers, ..RawRequest::default() };
            let proxies = TrustedProxies::new(["10.1.1.1".parse().unwrap()]);
            assert_eq!(request.is_relayed_by(address.as_bytes(), &proxies), is_relayed, "{line}");
        }
    }

    #[test]
    fn a_restored_address_hides_nobody() {
        assert_eq!(read("unix:192.0.2.1", &["192.0.2.1"]), (None, false));
        assert!(!read("192.0.2.1", &[]).1);
        assert!(!read("192.0.2.1:0", &["192.0.2.1, 198.51.100.1"]).1);
        assert!(!read("10.0.0.1", &["192.0.2.1"]).1);
        assert!(read("10.0.0.1", &["192.0.2.1, 198.51.100.1"]).1, "one of two proxies is trusted");
    }
}
