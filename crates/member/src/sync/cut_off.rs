//! Finds the one cause for which this node has no link to its cluster.
//!
//! Several hosts rarely fail in the same way at once, so a node that reaches none suspects itself.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use cluster::Readiness;
use compact::SortedSet;
use wire::peer::RefusalReason;

use super::strangers::list_addresses;
use crate::status::{AbsentHosts, AddressState, CutOff, Status};

/// QUIC's first datagram has 1,200 bytes (RFC 9000, 14.1), plus the headers of UDP and IPv4. The
/// least MTU of IPv6 is 1,280, which suits both families.
const IPV4_MTU_MIN: u32 = 1_228;

/// Why this node has no link.
#[derive(Debug)]
pub(super) struct Diagnosis {
    pub(super) cause: CutOff,
    /// Whether the evidence points at this host. A single silent peer may just as well be down.
    pub(super) is_own_fault: bool,
}

/// Returns `None` if the node has a link or needs none, or if its dials fail in different ways.
pub(super) fn diagnose(
    status: &Status,
    unix_s: i64,
    mtu_towards: impl Fn(SocketAddr) -> Option<u32>,
) -> Option<Diagnosis> {
    let Status { cluster, absent, unresolved, listen, .. } = status;
    let found = |is_own_fault, problem: String, remedy: &str| {
        Some(Diagnosis { cause: CutOff { problem, remedy: remedy.to_owned() }, is_own_fault })
    };
    // Several entries of `peers` may lead to one address.
    let distinct: SortedSet<_> =
        absent.iter().flat_map(|it| &it.addresses).map(|it| it.address).collect();
    let addresses = Vec::from_iter(distinct);
    let absent_hosts = addresses.len().min(absent.iter().map(|it| it.hosts).sum());
    let hosts = cluster.peers.len().max(absent_hosts).max(unresolved.len());
    let has_link = cluster.peers.iter().any(|peer| peer.heard_ms.is_some());
    let is_leaving = matches!(cluster.readiness, Readiness::Leaving | Readiness::Left);
    if (hosts == 0 || has_link || is_leaving) && status.kept_out.is_none() {
        return None;
    }
    if status.certificate_expiry.unix_s <= unix_s {
        let problem = "the certificate of this node has expired, so the other hosts refuse it";
        return found(
            true,
            problem.to_owned(),
            "renew it with `rlnode cert renew`, and install it",
        );
    }
    if let Some(reason) = &status.kept_out {
        return found(true, "this node stays `starting`".to_owned(), reason);
    }
    if let reasons @ [reason, others @ ..] = &refusals(absent)[..] {
        if others.is_empty() || others.iter().any(|other| other != reason) {
            return None;
        }
        let problem = format!("the links to {} hosts are refused for `{reason}`", reasons.len());
        let remedy = match *reason {
            "expired" => "check the clock of this host; if it is right, renew their certificates",
            _ => "read the log of this node, which says what does not match",
        };
        return found(true, problem, remedy);
    }
    let alone = |why: String| format!("this node reaches no other host: {why}");
    if let Some(address) = addresses.first()
        && addresses.iter().all(|it| !can_send(listen.ip(), it.ip()))
    {
        let problem = alone(format!("it listens at `{listen}`, which cannot reach `{address}`"));
        let any = if address.is_ipv4() { "0.0.0.0" } else { "[::]" };
        let port = listen.port();
        let remedy = format!("write `listen = \"{any}:{port}\"` in [cluster], and restart");
        return found(true, problem, &remedy);
    }
    if let Some(&address) = addresses.first()
        && let Some(mtu @ ..IPV4_MTU_MIN) = mtu_towards(address)
    {
        let problem = alone(format!("the route to `{address}` has an MTU of only {mtu}"));
        return found(true, problem, "raise the MTU of the interface or tunnel to at least 1280");
    }
    if let ([], [(entry, why), ..]) = (&addresses[..], &unresolved[..]) {
        let problem = alone(format!("`{entry}` cannot be looked up: {why}"));
        return found(hosts > 1, problem, "check the DNS of this host, and the names in `peers`");
    }
    let problem = alone(match addresses[..] {
        [] => "`peers` lists none, and none dials this node".to_owned(),
        _ => format!("nothing answers at {}", list_addresses(&addresses)),
    });
    let remedy = format!(
        "if another host runs, check this one first: firewalls must let UDP pass to and from \
         `{listen}`, and the path needs an MTU of 1280. Otherwise start the others, or follow \
         \"Remove a host\" in the manual"
    );
    found(hosts > 1, problem, &remedy)
}

/// Whether a socket that is bound to `listen` can reach `remote`, unless that is on this host.
fn can_send(listen: IpAddr, remote: IpAddr) -> bool {
    let listen = listen.to_canonical();
    let remote = remote.to_canonical();
    if listen.is_loopback() && !remote.is_loopback() {
        return false;
    }
    let has_both_families = listen.is_ipv6() && listen.is_unspecified();
    has_both_families || listen.is_ipv4() == remote.is_ipv4()
}

/// Returns a reason for each host that answers, but gets no link.
fn refusals(absent: &[AbsentHosts]) -> Vec<&str> {
    let of_entries = absent.iter().flat_map(|entry| {
        let reasons = entry.addresses.iter().filter_map(|it| match &it.state {
            AddressState::Refused(why) if why != RefusalReason::Leaving.as_str() => Some(&**why),
            _ => None,
        });
        reasons.take(entry.hosts)
    });
    of_entries.collect()
}

/// Asks the kernel for the MTU of an IPv4 route, and sends nothing. Quinn hides the error of a
/// datagram that is too long, so the dial only times out.
pub(super) fn route_mtu(remote: SocketAddr) -> Option<u32> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(remote).ok()?;
    rustix::net::sockopt::ip_mtu(&socket).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::AddressStatus;
    use crate::tls::Expiry;

    const EXPIRY_S: i64 = 100;

    /// A node without a link. Each other host refuses it for a reason, or is silent without one.
    fn alone(reasons: &[&str]) -> Status {
        let host = |(port, reason): (u16, &&str)| {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            let state = match *reason {
                "" => AddressState::Dialing,
                reason => AddressState::Refused(reason.to_owned()),
            };
            let addresses = vec![AddressStatus { address, node: None, configured: true, state }];
            AbsentHosts { entry: address.to_string(), hosts: 1, addresses }
        };
        let mut cluster = cluster::Status::default();
        cluster.node = "a".into();
        cluster.cluster = "edge".into();
        cluster.incarnation = 1;
        cluster.members = 1;
        cluster.reached = 1;
        cluster.readiness = Readiness::Ready;
        cluster.freshness = limiter::Freshness::Synced;
        cluster.sampling_weight = 1;
        let status = Status::new(cluster, ([0; 4], 7401).into(), Expiry::from_report(EXPIRY_S, 0));
        Status { absent: (1..).zip(reasons).map(host).collect(), ..status }
    }

    #[test]
    fn names_one_cause_and_suspects_this_host_only_with_evidence() {
        let unresolved = vec![("b:1".to_owned(), "no such name".to_owned()); 2];
        let cases = [
            (alone(&[""; 5]), 0, 1_228, true, "`127.0.0.1:3` and 2 more; if another host runs"),
            (alone(&["", "leaving"]), 0, 1_500, true, "UDP pass to and from `0.0.0.0:7401`"),
            (alone(&[""]), 0, 1_500, false, "firewalls"),
            (alone(&[""]), 0, 1_227, true, "an MTU of only 1227"),
            (alone(&["expired"]), EXPIRY_S, 1_500, true, "of this node has expired"),
            (alone(&["expired"; 2]), 0, 1_500, true, "check the clock"),
            (alone(&["secret", "", "secret"]), 0, 1_500, true, "2 hosts are refused for `secret`"),
            (Status { unresolved, ..alone(&[]) }, 0, 1_500, true, "check the DNS"),
            (Status { kept_out: Some("why".into()), ..alone(&[]) }, 0, 1_500, true, "why"),
        ];
        for (status, unix_s, mtu, is_own_fault, words) in cases {
            let found = diagnose(&status, unix_s, |_| Some(mtu)).expect(words);
            assert!(found.cause.to_string().contains(words), "{found:?}");
            assert_eq!(found.is_own_fault, is_own_fault, "{words}");
        }
    }

    #[test]
    fn finds_no_cause_without_other_hosts_or_if_they_fail_in_different_ways() {
        for reasons in [&[][..], &["secret", ""], &["secret", "cluster"]] {
            assert!(diagnose(&alone(reasons), 0, |_| None).is_none(), "{reasons:?}");
        }
    }

    #[test]
    fn the_kernel_knows_the_mtu_of_loopback() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        assert!(route_mtu(socket.local_addr().unwrap()) >= Some(IPV4_MTU_MIN));
    }

    #[test]
    fn blames_a_listen_address_that_cannot_reach_the_peers() {
        for (listen, peer, words) in [
            ("127.0.0.1:9", "192.0.2.2:1", "write `listen = \"0.0.0.0:9\"`"),
            ("0.0.0.0:9", "[2001:db8::2]:1", "write `listen = \"[::]:9\"`"),
            ("127.0.0.1:9", "127.0.0.2:1", "firewalls"),
            ("[::]:9", "192.0.2.2:1", "firewalls"),
        ] {
            let mut status = Status { listen: listen.parse().unwrap(), ..alone(&[""]) };
            status.absent[0].addresses[0].address = peer.parse().unwrap();
            let found = diagnose(&status, 0, |_| None).expect(listen);
            assert!(found.cause.remedy.contains(words), "{found:?}");
        }
    }
}
