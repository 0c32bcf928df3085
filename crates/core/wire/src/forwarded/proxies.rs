//! Finds the caller behind proxies that append to `X-Forwarded-For`.
//!
//! The caller can write anything into that header, and each proxy adds the address that has
//! connected to it. Only the entries that trusted proxies have added are therefore true.

use std::net::IpAddr;

use limiter::Network;
use limiter::internals::forwarded_addresses;

use super::RawRequest;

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
        let mut caller = request.parsed_address().filter(|it| self.contains(*it))?;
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
        self.caller_of(request).or_else(|| request.parsed_address()) != Some(farthest)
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

    fn parsed_address(&self) -> Option<IpAddr> {
        forwarded_addresses(self.address).next()?
    }

    /// Yields the entries of `X-Forwarded-For`, the nearest first. It ends at one such as `unknown`,
    /// because nobody vouches for those before it.
    fn senders(&self) -> impl Iterator<Item = IpAddr> {
        let lines = self.headers.iter().filter(|it| it.0.eq_ignore_ascii_case(b"x-forwarded-for"));
        let entries = lines.rev().flat_map(|(_, line)| forwarded_addresses(line));
        entries.take(HOPS_MAX).map_while(|entry| entry)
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
    fn a_restored_address_hides_nobody() {
        assert!(!read("192.0.2.1", &[]).1);
        assert!(!read("192.0.2.1:0", &["192.0.2.1, 198.51.100.1"]).1);
        assert!(!read("10.0.0.1", &["192.0.2.1"]).1);
        assert!(read("10.0.0.1", &["192.0.2.1, 198.51.100.1"]).1, "one of two proxies is trusted");
    }
}
