//! Spreads connections over the addresses of a host name. The caller does the lookups.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Silence;

/// Returns where the next connection starts among the addresses of its name.
///
/// The counter spreads the connections of one process, and the random start spreads processes. The
/// process id gives the child of a fork its own start.
pub(crate) fn next_turn() -> usize {
    static RANDOM: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    static CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
    let start = (RANDOM.hash_one(std::process::id()) >> 32) as usize;
    start.wrapping_add(CONNECTIONS.fetch_add(1, Ordering::Relaxed))
}

/// Returns why a lookup has failed. A resolver without a descriptor reports an unknown name, so
/// this tries to open a socket.
pub(crate) fn lookup_failure(error: io::Error) -> io::Error {
    prefer_shortage(error, UnixDatagram::unbound().err())
}

fn prefer_shortage(lookup: io::Error, socket: Option<io::Error>) -> io::Error {
    socket.filter(|it| Silence::from_connect_error(it) == Silence::Overloaded).unwrap_or(lookup)
}

/// The sorted result of a name's last successful lookup.
#[derive(Debug, Default)]
pub(crate) struct HostAddresses(Vec<SocketAddr>);

impl HostAddresses {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// # Errors
    /// Neither this lookup nor an earlier one has found an address.
    pub(crate) fn handle_lookup(
        &mut self,
        found: io::Result<impl Iterator<Item = SocketAddr>>,
    ) -> io::Result<()> {
        match found.map(Vec::from_iter) {
            Ok(found) if !found.is_empty() => self.0 = found,
            _ if !self.is_empty() => {}
            Ok(_) => return Err(io::ErrorKind::NotFound.into()),
            Err(error) => return Err(error),
        }
        self.0.sort_unstable();
        self.0.dedup();
        Ok(())
    }

    /// Returns the addresses from the one whose `turn` it is. `left` goes last and takes no turn, so
    /// that its clients spread evenly over the others.
    pub(crate) fn in_turn(&self, turn: usize, left: Option<SocketAddr>) -> Vec<SocketAddr> {
        let (last, mut order): (Vec<_>, Vec<_>) = self.0.iter().partition(|it| Some(**it) == left);
        if let Some(start) = turn.checked_rem(order.len()) {
            order.rotate_left(start);
        }
        order.extend(last);
        order
    }
}

/// Chooses the address of each new UDP socket. Only the checks themselves can test one.
#[derive(Debug, Default)]
pub(crate) struct UdpRotation {
    known: HostAddresses,
    current: Option<SocketAddr>,
    /// The addresses that have failed since the last answer.
    failed: Vec<SocketAddr>,
}

impl UdpRotation {
    /// Returns the next address, after `attempts` sockets without an answer. IPv4 comes first,
    /// because nodes listen on it by default.
    ///
    /// # Errors
    /// No lookup has found an address yet.
    pub(crate) fn choose(
        &mut self,
        found: io::Result<impl Iterator<Item = SocketAddr>>,
        attempts: u32,
        turn: usize,
    ) -> io::Result<SocketAddr> {
        self.known.handle_lookup(found)?;
        let known = &self.known.0;
        self.failed.extend(self.current);
        self.failed.retain(|it| known.contains(it));
        if attempts == 0 || known.iter().all(|it| self.failed.contains(it)) {
            self.failed.clear();
        }
        let rank =
            |it: &SocketAddr| (self.failed.contains(it), it.is_ipv6(), Some(*it) == self.current);
        let best = known.iter().map(rank).min();
        let equals: Vec<_> = known.iter().filter(|it| Some(rank(it)) == best).collect();
        Ok(*self.current.insert(*equals[turn % equals.len()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The port 6 is on IPv6.
    fn at(port: u16) -> SocketAddr {
        if port == 6 { ([0_u16; 8], port).into() } else { ([127, 0, 0, 1], port).into() }
    }

    fn found(ports: &[u16]) -> io::Result<std::vec::IntoIter<SocketAddr>> {
        Ok(ports.iter().copied().map(at).collect::<Vec<_>>().into_iter())
    }

    #[test]
    fn turns_go_round_the_sorted_addresses_and_the_one_that_was_left_is_last() {
        let mut known = HostAddresses::default();
        known.handle_lookup(found(&[3, 1, 2, 1])).unwrap();
        assert_eq!(known.in_turn(4, None), [2, 3, 1].map(at));
        assert_eq!(known.in_turn(4, Some(at(2))), [1, 3, 2].map(at));
        assert_eq!(known.in_turn(5, Some(at(2))), [3, 1, 2].map(at));
    }

    #[test]
    fn the_last_result_serves_after_a_failed_lookup() {
        let mut known = HostAddresses::default();
        assert_eq!(known.handle_lookup(found(&[])).unwrap_err().kind(), io::ErrorKind::NotFound);
        known.handle_lookup(found(&[1])).unwrap();
        let failed: io::Result<std::iter::Empty<_>> = Err(io::ErrorKind::TimedOut.into());
        known.handle_lookup(failed).unwrap();
        assert_eq!(known.in_turn(7, Some(at(1))), [at(1)]);
    }

    #[test]
    fn a_lookup_without_a_descriptor_is_a_shortage() {
        let unknown = || io::Error::from(io::ErrorKind::NotFound);
        let shortage = prefer_shortage(unknown(), Some(rustix::io::Errno::MFILE.into()));
        assert_eq!(Silence::from_connect_error(&shortage), Silence::Overloaded);
        assert_eq!(lookup_failure(unknown()).kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn udp_sockets_spread_over_the_ipv4_addresses() {
        let first = |turn| UdpRotation::default().choose(found(&[6, 2, 1]), 0, turn).unwrap();
        assert_eq!([0, 1, 2, 3].map(first), [1, 2, 1, 2].map(at));
    }

    #[test]
    fn each_failed_udp_socket_moves_on_to_the_next_address() {
        let mut rotation = UdpRotation::default();
        let next = |attempts| rotation.choose(found(&[6, 2, 1]), attempts, 0).unwrap();
        assert_eq!([0, 1, 2, 3, 0].map(next), [1, 2, 6, 1, 2].map(at));
    }

    #[test]
    fn the_only_ipv4_address_gets_a_second_chance_if_it_has_answered() {
        let mut rotation = UdpRotation::default();
        let next = |attempts| rotation.choose(found(&[6, 1]), attempts, 1).unwrap();
        assert_eq!([0, 0, 1].map(next), [1, 1, 6].map(at));
    }
}
