//! Finds the HTTP listener of the node that owns a port of this host.
//!
//! The UDP, Redis and Envoy protocols do not reveal that listener, so this module asks the kernel
//! which process owns the port. The kernel tells only that process's user and root.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::net::sockopt::socket_peercred;
use server::report::status::NodeStatusJson;
use serving::host::port_owner::{HostProcess, Transport, bound_ports};
use serving::node::labels::ListenerKind;

use super::http_client::{HTTP_EXTENSION, HttpTarget, Operator};

/// What this host knows about a port.
pub(super) enum PortOwner {
    /// A node owns the port, and this is its HTTP listener.
    Node(HttpTarget),
    /// No socket is bound to the port.
    Vacant,
    /// The port belongs to another host, user or program, or its node does not answer over HTTP.
    Unknown,
}

/// Looks up `HOST:PORT`. The first of `transports` that has a socket there decides.
pub(super) fn owner_of(port: &str, transports: &[Transport], timeout: Duration) -> PortOwner {
    let addresses: Vec<_> = port.to_socket_addrs().into_iter().flatten().collect();
    if addresses.is_empty() || !addresses.iter().all(is_local) {
        return PortOwner::Unknown;
    }
    for &transport in transports {
        let Ok(sockets) = bound_ports(transport) else { return PortOwner::Unknown };
        let receiver_of = |to| sockets.iter().find(|socket| receives(socket.address, to));
        let Some(socket) = addresses.iter().copied().find_map(receiver_of) else { continue };
        let Some(target) = node_with(socket.inode).and_then(|node| http_listener(&node)) else {
            return PortOwner::Unknown;
        };
        let Ok(status) = Operator::anonymous(target.clone()).get("/v1/status", timeout) else {
            return PortOwner::Unknown;
        };
        // An HTTP port is used as given, so that it always demands the token.
        let is_http =
            transport == Transport::Tcp && listens_at(&status, ListenerKind::Http, socket.address);
        let mut with_tls = status.listeners.iter().flat_map(|it| &it.tls_addresses);
        let has_tls = with_tls.any(|bound| bound.parse() == Ok(socket.address));
        return PortOwner::Node(match (is_http, has_tls) {
            (true, true) => HttpTarget::Tls(port.to_owned()),
            (true, false) => HttpTarget::Tcp(port.to_owned()),
            (false, _) => target,
        });
    }
    PortOwner::Vacant
}

/// Returns the HTTP socket of the node that owns the numeric TCP `port` of this host.
pub(super) fn http_socket_behind(port: &str) -> Option<PathBuf> {
    let address = port.parse().ok()?;
    let sockets = bound_ports(Transport::Tcp).ok()?;
    let socket = sockets.iter().find(|socket| receives(socket.address, address))?;
    let node = node_with(socket.inode)?;
    http_socket(&node, &node.socket_inodes())
}

fn node_with(socket_inode: u64) -> Option<HostProcess> {
    // The ports of a proxy or a tunnel may lead to different nodes.
    let mut nodes = HostProcess::all().filter(|process| process.name.starts_with("rlnode"));
    nodes.find(|process| process.socket_inodes().contains(&socket_inode))
}

/// Whether the node has a listener of `kind` that is bound to `address`.
pub(super) fn listens_at(status: &NodeStatusJson, kind: ListenerKind, address: SocketAddr) -> bool {
    let of_kind = status.listeners.iter().filter(|it| it.listener == kind.as_str());
    of_kind.flat_map(|it| &it.addresses).any(|bound| bound.parse() == Ok(address))
}

/// Whether `address` belongs to this host. The kernel then chooses it as the source address too.
/// Connecting a UDP socket sends nothing.
fn is_local(address: &SocketAddr) -> bool {
    let ip = address.ip();
    let source = || {
        let any: IpAddr =
            if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(address)?;
        socket.local_addr()
    };
    ip.is_loopback() || ip.is_unspecified() || source().is_ok_and(|source| source.ip() == ip)
}

/// Whether a socket that is bound to `bound` receives the traffic for the local address `to`.
fn receives(bound: SocketAddr, to: SocketAddr) -> bool {
    let (bound_ip, to_ip) = (bound.ip().to_canonical(), to.ip().to_canonical());
    let is_covered = bound_ip.is_unspecified() && (bound_ip.is_ipv6() || to_ip.is_ipv4());
    bound.port() == to.port() && (bound_ip == to_ip || is_covered)
}

fn http_listener(node: &HostProcess) -> Option<HttpTarget> {
    let inodes = node.socket_inodes();
    http_socket(node, &inodes).map(HttpTarget::Unix).or_else(|| {
        // A node binds its HTTP ports before its other TCP ports.
        let ports = bound_ports(Transport::Tcp).ok()?;
        let first = inodes.iter().find_map(|&inode| ports.iter().find(|it| it.inode == inode))?;
        Some(HttpTarget::Tcp(first.address.to_string()))
    })
}

/// Finds the node's HTTP socket. The kernel lists a socket under the staging directory in which the
/// node bound it, so the table reveals only its folder. Other nodes may share that folder.
fn http_socket(node: &HostProcess, inodes: &[u64]) -> Option<PathBuf> {
    let table = fs::read("/proc/net/unix").ok()?;
    let table = String::from_utf8_lossy(&table);
    let staged = table.lines().find_map(|line| {
        let inode = line.split_ascii_whitespace().nth(6)?;
        let (_, path) = line.split_once(&format!(" {inode} "))?;
        inodes.contains(&inode.parse().ok()?).then_some(Path::new(path))
    })?;
    // The node may have bound a path that is relative to its working directory.
    let folder = Path::new(&format!("/proc/{}/cwd", node.id)).join(staged.parent()?.parent()?);
    let server_of = |path: &Path| socket_peercred(UnixStream::connect(path).ok()?).ok();
    fs::read_dir(folder)
        .ok()?
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|it| it == HTTP_EXTENSION))
        .find(|path| server_of(path).is_some_and(|server| server.pid.as_raw_pid() == node.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_receives_for_its_own_address_or_for_all() {
        for (bound, to, want) in [
            ("127.0.0.1:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("127.0.0.1:1", "127.0.0.2:1", false),
            ("0.0.0.0:1", "127.0.0.2:1", true),
            ("0.0.0.0:1", "[::1]:1", false),
            ("[::]:1", "127.0.0.1:1", true),
        ] {
            assert_eq!(receives(bound.parse().unwrap(), to.parse().unwrap()), want, "{bound} {to}");
        }
    }
}
