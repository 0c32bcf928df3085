//! Warnings about addresses in `[cluster]` with which the members cannot reach each other.
//!
//! This module resolves no names, and a relay may make any address work, so none is an error.

use std::net::{IpAddr, SocketAddr};

use member::Settings;

use crate::syntax::error::quoted;
use crate::table::listen::{Listen, is_exposed};

/// Warns about `member`, whose node serves its clients at `clients`.
pub(crate) fn for_cluster(member: &Settings, clients: &Listen) -> impl Iterator<Item = String> {
    let of_listen = of_family(member).or_else(|| of_loopback(member));
    of_listen.into_iter().chain(of_port(member, clients))
}

fn of_family(member: &Settings) -> Option<String> {
    let listen = member.listen;
    let (any, is_foreign): (_, fn(&IpAddr) -> bool) = match listen.ip().to_canonical() {
        IpAddr::V4(_) => ("[::]", IpAddr::is_ipv6),
        // This socket has both families.
        IpAddr::V6(ip) if ip.is_unspecified() => return None,
        IpAddr::V6(_) => ("0.0.0.0", IpAddr::is_ipv4),
    };
    member.peers.iter().all(|peer| ip_of(peer).as_ref().is_some_and(is_foreign)).then(|| {
        format!(
            "`listen` in [cluster] is `{listen}`, but all `peers` have the other IP version; \
             write `{any}:{}`",
            listen.port()
        )
    })
}

fn of_loopback(member: &Settings) -> Option<String> {
    let remote = member.peers.iter().find(|peer| !is_loopback(peer))?;
    let (setting, address, remedy) = if is_exposed(member.listen) {
        ("advertise", member.advertise.filter(|it| !is_exposed(*it))?, "drop it".to_owned())
    } else {
        let any = if member.listen.is_ipv4() { "0.0.0.0" } else { "[::]" };
        ("listen", member.listen, format!("write `{any}:{}`", member.listen.port()))
    };
    Some(format!(
        "`{setting}` in [cluster] is `{address}`, which no other host can reach, but `peers` has \
         {}; {remedy}, unless all members run on this host",
        quoted(remote)
    ))
}

fn of_port(member: &Settings, clients: &Listen) -> Option<String> {
    let has_all_peers = |address: &SocketAddr| {
        let ending = format!(":{}", address.port());
        member.peers.iter().all(|peer| peer.ends_with(&ending))
    };
    // Members and clients can use the same number at different addresses.
    if member.advertise.iter().chain([&member.listen]).any(has_all_peers) {
        return None;
    }
    let udp = clients.udp.iter().map(|address| ("udp", *address));
    let mut ports = udp.chain(clients.plain_ports()).chain(clients.tls.ports());
    let (setting, address) = ports.find(|(_, address)| has_all_peers(address))?;
    Some(format!(
        "all `peers` have the port {}, at which `{setting}` in [listen] serves clients; write the \
         members' port, {}",
        address.port(),
        member.advertise.unwrap_or(member.listen).port()
    ))
}

fn is_loopback(peer: &str) -> bool {
    match ip_of(peer) {
        Some(ip) => ip.is_loopback(),
        None => peer.split(['.', ':']).any(|label| label.eq_ignore_ascii_case("localhost")),
    }
}

fn ip_of(peer: &str) -> Option<IpAddr> {
    peer.parse::<SocketAddr>().ok().map(|address| address.ip().to_canonical())
}
