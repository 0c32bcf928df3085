//! Resolves the names in `peers`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use compact::{CompactSort, SortedMap, SortedSet};
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::hosts::{Host, ListedHosts, distinct_hosts, hosts};
use crate::status::{AbsentHosts, AddressStatus};

/// The timeout of a lookup. The next round retries a name that timed out.
const LOOKUP_MAX: Duration = Duration::from_secs(3);

/// The maximum number of addresses per name. Each member may have one of each family.
const NAME_ADDRESSES_MAX: usize = 2 * limiter::internals::MEMBERS_MAX;

/// The result of one round of lookups.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerLookup {
    found: SortedMap<String, SortedSet<SocketAddr>>,
    /// Names that could not be looked up, each with the reason.
    pub(super) failed: Vec<(String, String)>,
}

impl PeerLookup {
    pub(super) fn to_hosts(
        &self,
        listen: SocketAddr,
        advertise: Option<SocketAddr>,
    ) -> ListedHosts {
        let is_here = |at: &SocketAddr| advertise == Some(*at) || is_own(*at, listen);
        let own = self.found.values().flatten().copied().filter(is_here).collect();
        ListedHosts { found: self.found.clone(), unresolved: self.failed.len(), own }
    }
}

/// The last successful lookup of each name in `peers`.
#[derive(Debug, Default)]
pub(super) struct AddressCache(SortedMap<String, SortedSet<SocketAddr>>);

impl AddressCache {
    /// Moves the results out of `resolved`. A name that failed keeps its old addresses, because a
    /// DNS failure is no reason to drop a peer.
    pub(super) fn take(&mut self, resolved: &mut PeerLookup) {
        self.0.extend(std::mem::take(&mut resolved.found));
    }

    /// Forgets all names but `names`.
    pub(super) fn keep(&mut self, names: &[String]) {
        self.0.retain(|name, _| names.contains(name));
    }

    /// Whether some host has probably not answered. A dual-stack host answers in one family.
    pub(super) fn has_silent_host(&self, has_answered: impl Fn(SocketAddr) -> bool) -> bool {
        let all = self.addresses();
        let answered = all.iter().filter(|address| has_answered(**address)).count();
        answered < distinct_hosts(&self.0, Host::Unknown)
    }

    /// The entries with fewer hosts than they should have. `node_at` names the node that accounts
    /// for an address, if any does.
    pub(super) fn absent_hosts<'a>(
        &self,
        dialed: &'a [AddressStatus],
        node_at: impl Fn(&'a AddressStatus) -> Option<&'a str>,
    ) -> Vec<AbsentHosts> {
        let of_entry = |(entry, all): (&String, &SortedSet<SocketAddr>)| {
            let mut by_node: SortedMap<_, SortedSet<_>> = SortedMap::new();
            let mut addresses = Vec::new();
            for status in dialed.iter().filter(|it| all.contains(&it.address)) {
                if let Some(node) = node_at(status) {
                    by_node.entry(node).or_default().insert(status.address);
                } else {
                    addresses.push(status.clone());
                }
            }
            let present = by_node.values().map(|it| hosts(it, Host::Unknown)).sum();
            let hosts = hosts(all, Host::Unknown).saturating_sub(present).min(addresses.len());
            (hosts > 0).then(|| AbsentHosts { entry: entry.clone(), hosts, addresses })
        };
        self.0.iter().filter_map(of_entry).collect()
    }

    pub(super) fn of_entry(&self, entry: &str) -> Option<&SortedSet<SocketAddr>> {
        self.0.get(entry)
    }

    pub(super) fn addresses(&self) -> SortedSet<SocketAddr> {
        self.0.values().flatten().copied().collect()
    }
}

/// Looks up the first [`limiter::internals::MEMBERS_MAX`] names concurrently.
pub(super) async fn resolve(names: Vec<String>) -> PeerLookup {
    let mut lookups = JoinSet::new();
    for name in names.into_iter().take(limiter::internals::MEMBERS_MAX) {
        lookups.spawn(async move {
            let found = match timeout(LOOKUP_MAX, lookup_host(&name)).await {
                Ok(Ok(found)) => Ok(found.take(NAME_ADDRESSES_MAX).collect::<SortedSet<_>>()),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("no answer within {} s", LOOKUP_MAX.as_secs())),
            };
            (name, found)
        });
    }
    let mut resolved = PeerLookup::default();
    while let Some(looked_up) = lookups.join_next().await {
        match looked_up {
            Ok((name, Ok(found))) => {
                resolved.found.insert(name, found);
            }
            Ok((name, Err(reason))) => resolved.failed.push((name, reason)),
            Err(_) => {}
        }
    }
    resolved.failed.compact_sort();
    resolved.failed.dedup();
    resolved
}

/// Returns whether `address` leads to this node's own socket.
pub(super) fn is_own(address: SocketAddr, listen: SocketAddr) -> bool {
    if address == listen {
        return true;
    }
    address.port() == listen.port() && listen.ip().is_unspecified() && is_local(address)
}

/// Asks the kernel for a route, and sends nothing. A bind alone proves nothing, because
/// `ip_nonlocal_bind` lets it take any address.
fn is_local(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    // IPv4 routes only from a local address. IPv6 picks a local destination as the source.
    let source = if ip.is_ipv4() { ip } else { Ipv6Addr::UNSPECIFIED.into() };
    let routed = UdpSocket::bind((source, 0)).and_then(|socket| {
        socket.connect(if ip.is_ipv4() { SocketAddr::new(ip, address.port()) } else { address })?;
        socket.local_addr()
    });
    ip.is_unspecified() || routed.is_ok_and(|source| source.ip() == ip)
}

/// Returns the address from which a wildcard socket sends to `remote`. It sends nothing.
pub(super) fn source_towards(remote: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if remote.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(remote).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(addresses: &[&str]) -> SortedSet<SocketAddr> {
        addresses.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_host_with_two_families_is_one() {
        assert_eq!(hosts(&set(&["192.0.2.1:1", "[2001:db8::1]:1"]), Host::Unknown), 1);
        assert_eq!(
            hosts(&set(&["192.0.2.1:1", "192.0.2.2:1", "[2001:db8::1]:1"]), Host::Unknown),
            2
        );
    }

    /// Each entry counted, so a new cluster waited for members that did not exist.
    #[test]
    fn a_host_counts_once_however_it_is_listed() {
        let found = [
            ("127.0.0.1:1".to_owned(), set(&["127.0.0.1:1"])),
            ("all:1".to_owned(), set(&["127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1"])),
            ("b:1".to_owned(), set(&["127.0.0.2:1", "[::1]:1"])),
        ];
        let resolved = PeerLookup { found: found.into(), ..PeerLookup::default() };
        for (listen, advertise) in [("127.0.0.1:1", "127.0.0.9:1"), ("127.0.0.9:1", "127.0.0.1:1")]
        {
            assert_eq!(
                resolved.to_hosts(listen.parse().unwrap(), advertise.parse().ok()).members_max(),
                3
            );
        }
    }

    #[test]
    fn a_node_that_is_not_listed_counts_too() {
        let found = ["127.0.0.1:7401", "127.0.0.1:7402"];
        let found = found.map(|at| (at.to_owned(), set(&[at]))).into();
        let resolved = PeerLookup { found, ..PeerLookup::default() };
        assert_eq!(resolved.to_hosts("127.0.0.1:7401".parse().unwrap(), None).members_max(), 2);
        assert_eq!(resolved.to_hosts("127.0.0.1:7403".parse().unwrap(), None).members_max(), 3);
        assert_eq!(resolved.to_hosts("0.0.0.0:7402".parse().unwrap(), None).members_max(), 2);
        assert_eq!(resolved.to_hosts("0.0.0.0:7403".parse().unwrap(), None).members_max(), 3);
    }

    #[tokio::test]
    async fn an_unresolved_name_is_reported_and_counts_as_a_host() {
        let names = ["127.0.0.1:7401", "localhost:7402", "unknown.invalid:7403", "no port"];
        let mut resolved = resolve(names.map(str::to_owned).to_vec()).await;
        assert_eq!(resolved.to_hosts("127.0.0.1:7401".parse().unwrap(), None).members_max(), 4);
        let mut found = AddressCache::default();
        found.take(&mut resolved);
        assert!(found.addresses().contains(&"127.0.0.1:7401".parse().unwrap()));
        assert!(found.addresses().iter().any(|address| address.port() == 7402));
        let failed: Vec<_> = resolved.failed.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(failed, ["no port", "unknown.invalid:7403"]);
    }

    #[test]
    fn an_unresolved_name_keeps_its_addresses_until_it_is_unlisted() {
        let resolved = |name: &str, addresses: &[&str]| PeerLookup {
            found: [(name.to_owned(), set(addresses))].into(),
            ..PeerLookup::default()
        };
        let mut found = AddressCache::default();
        found.take(&mut resolved("a:1", &["192.0.2.1:1", "192.0.2.2:1"]));
        found.take(&mut resolved("b:1", &["192.0.2.3:1"]));
        found.take(&mut resolved("a:1", &["192.0.2.2:1"]));
        assert_eq!(found.addresses(), set(&["192.0.2.2:1", "192.0.2.3:1"]));
        found.keep(&["a:1".to_owned(), "c:1".to_owned()]);
        assert_eq!(found.addresses(), set(&["192.0.2.2:1"]));
    }

    #[test]
    fn a_host_is_silent_until_one_of_its_addresses_answers() {
        let dual = ("a:1".to_owned(), set(&["192.0.2.1:1", "[2001:db8::1]:1"]));
        let found =
            AddressCache([dual, ("b:1".to_owned(), set(&["192.0.2.2:1", "192.0.2.3:1"]))].into());
        let is_silent = |answered: &[&str]| found.has_silent_host(|it| set(answered).contains(&it));
        assert!(is_silent(&["192.0.2.1:1", "192.0.2.2:1"]));
        assert!(!is_silent(&["192.0.2.1:1", "192.0.2.2:1", "192.0.2.3:1"]));
    }

    #[test]
    fn a_host_that_answers_in_both_families_hides_no_absent_one() {
        let all = set(&["192.0.2.1:1", "[2001:db8::1]:1", "192.0.2.2:2", "[2001:db8::2]:2"]);
        let status = |&address| AddressStatus {
            address,
            node: None,
            configured: true,
            state: crate::AddressState::Dialing,
        };
        let dialed: Vec<_> = all.iter().map(status).collect();
        let found = AddressCache([("all".to_owned(), all)].into());
        let absent = found.absent_hosts(&dialed, |it| (it.address.port() == 1).then_some("a"));
        assert_eq!(absent[0].hosts, 1);
    }

    #[test]
    fn an_address_of_another_machine_is_not_own() {
        let listen = "0.0.0.0:7401".parse().unwrap();
        assert!(!is_own("192.0.2.1:7401".parse().unwrap(), listen));
        assert!(is_own("127.0.0.1:7401".parse().unwrap(), listen));
    }
}
