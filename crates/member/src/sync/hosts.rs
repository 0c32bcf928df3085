//! Estimates how many hosts the entries of `peers` lead to.

use std::net::SocketAddr;

use compact::{SortedMap, SortedSet};

/// What is known about the host at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host<'n> {
    Own,
    Peer(&'n str),
    Unknown(SocketAddr),
}

/// The entries of `peers` at the start. Later lookups do not count, because DNS may drop a host
/// that is only cut off.
#[derive(Debug)]
pub(super) struct ListedHosts {
    pub(super) found: SortedMap<String, SortedSet<SocketAddr>>,
    /// The number of names that did not resolve. Each is one host.
    pub(super) unresolved: usize,
    /// The addresses that this node knows as its own without a dial.
    pub(super) own: SortedSet<SocketAddr>,
}

impl ListedHosts {
    /// Returns the members, including this node, if no host has two addresses of one family.
    pub(super) fn members_max(&self) -> usize {
        let hosts = distinct_hosts(&self.found, Host::Unknown);
        hosts + self.unresolved + usize::from(self.own.is_empty())
    }

    /// Returns the members, including this node. `answered` says who has answered at an address.
    pub(super) fn members<'n>(&self, answered: impl Fn(SocketAddr) -> Host<'n>) -> usize {
        let host_at =
            |at: SocketAddr| if self.own.contains(&at) { Host::Own } else { answered(at) };
        let is_listed = self.found.values().flatten().any(|at| host_at(*at) == Host::Own);
        let count =
            distinct_hosts(&self.found, host_at) + self.unresolved + usize::from(!is_listed);
        // A foreign address that leads back here may be a load balancer's, with others behind it.
        let has_only_foreign = self.own.is_empty() && !self.found.is_empty();
        count.max(1 + usize::from(has_only_foreign))
    }
}

/// Estimates the hosts behind all names. A host that several names lead to counts once.
pub(super) fn distinct_hosts<'n>(
    found: &SortedMap<String, SortedSet<SocketAddr>>,
    host_at: impl Fn(SocketAddr) -> Host<'n>,
) -> usize {
    let mut seen = SortedSet::new();
    let mut count = 0;
    for addresses in found.values() {
        let counted = addresses.iter().copied().filter(|at| seen.contains(&host_at(*at))).collect();
        count += hosts(addresses, &host_at) - hosts(&counted, &host_at);
        seen.extend(addresses.iter().copied().map(&host_at));
    }
    count
}

/// Estimates the hosts behind one name. A dual-stack host counts once, even before it answers.
pub(super) fn hosts<'n>(
    addresses: &SortedSet<SocketAddr>,
    host_at: impl Fn(SocketAddr) -> Host<'n>,
) -> usize {
    let in_family = |is_ipv4| {
        let family = addresses.iter().copied().filter(|at| at.is_ipv4() == is_ipv4);
        family.map(&host_at).collect::<SortedSet<_>>().len()
    };
    in_family(true).max(in_family(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This node answers on port 1, `b` on port 2, and nobody on any other.
    fn members(entries: &[&str]) -> usize {
        let addresses = |entry: &str| entry.split(' ').map(|at| at.parse().unwrap()).collect();
        let found = entries.iter().map(|entry| ((*entry).to_owned(), addresses(entry))).collect();
        let listed = ListedHosts { found, unresolved: 0, own: SortedSet::new() };
        listed.members(|at| match at.port() {
            1 => Host::Own,
            2 => Host::Peer("b"),
            _ => Host::Unknown(at),
        })
    }

    #[test]
    fn a_node_counts_once_at_however_many_addresses_it_answers() {
        assert_eq!(members(&["192.0.2.1:1", "192.0.2.2:1", "192.0.2.1:2", "[::1]:2"]), 2);
        assert_eq!(members(&["192.0.2.1:1 192.0.2.2:1", "192.0.2.1:2 192.0.2.2:2"]), 2);
        assert_eq!(members(&["192.0.2.1:1 192.0.2.2:1 192.0.2.1:2 192.0.2.2:2"]), 2);
        assert_eq!(members(&["192.0.2.1:2 192.0.2.2:2"]), 2, "this node is not listed");
    }

    #[test]
    fn a_balancer_that_leads_back_here_does_not_make_a_cluster_of_one() {
        assert_eq!(members(&["192.0.2.1:1"]), 2);
    }

    #[test]
    fn a_silent_address_stays_a_host_unless_it_may_be_the_other_family() {
        assert_eq!(members(&["192.0.2.1:1", "192.0.2.1:2 192.0.2.2:2 192.0.2.3:3"]), 3);
        assert_eq!(members(&["192.0.2.1:1", "192.0.2.1:2 192.0.2.2:2 [::1]:3"]), 2);
    }
}
