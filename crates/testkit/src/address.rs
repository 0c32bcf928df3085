//! Addresses that no other test uses, although all tests run in parallel.

use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU8, Ordering};

/// The peer port of every node. Nodes differ in their IP addresses.
pub const PEER_PORT: u16 = 7401;

/// Allocates the peer addresses of one cluster. The process id separates concurrent test runs, and a
/// counter separates the tests of one run. It first waits for [room](crate::node_limit) for the cluster.
pub fn on_loopback(nodes: usize) -> Vec<SocketAddr> {
    static NEXT: AtomicU8 = AtomicU8::new(0);
    crate::node_limit::make_room(nodes);
    let process = u8::try_from(std::process::id() % 250).expect("below 250") + 1;
    let test = NEXT.fetch_add(1, Ordering::Relaxed);
    let hosts = (1..=u8::MAX).take(nodes);
    hosts.map(|host| (Ipv4Addr::new(127, process, test, host), PEER_PORT).into()).collect()
}

/// A TCP port of `127.0.0.1`, for a program that cannot report the port that it got.
///
/// A connection is left in `TIME_WAIT` there, so the kernel gives the port to nobody else for a
/// minute. A server can still bind it, because servers set `SO_REUSEADDR`.
pub fn free_port() -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let address = listener.local_addr().expect("its address");
    let _client = TcpStream::connect(address).expect("our own listener");
    drop(listener.accept().expect("our own client"));
    // A child that another thread is spawning holds a copy of the listener, which would look like
    // the awaited server. Linux shuts all copies down; other systems refuse the call.
    let _ = TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both);
    address.port()
}
