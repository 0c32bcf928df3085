//! Counts the datagrams that the kernel drops at some UDP sockets.
//!
//! The counts come from `/proc/net`, so a receive pays nothing for them.

use std::collections::BTreeMap;
use std::os::fd::AsFd;

use rustix::fs::fstat;

use super::port_owner::{BoundPort, Transport, bound_ports};

/// The kernel's last count for each socket, by inode. `None` means that it has not been read yet.
#[derive(Debug)]
pub(crate) struct DropCounter(BTreeMap<u64, Option<u32>>);

impl DropCounter {
    /// Watches `sockets` without keeping them open.
    pub(crate) fn new(sockets: impl IntoIterator<Item = impl AsFd>) -> Self {
        Self(sockets.into_iter().flat_map(fstat).map(|stat| (stat.st_ino, None)).collect())
    }

    /// Returns the drops since the last call, and blocks while it reads them. The first call returns
    /// 0, because a socket that a restart has passed on still has the old process's count.
    pub(crate) fn poll(&mut self) -> u64 {
        if self.0.is_empty() {
            return 0;
        }
        // The counts are totals, so the next call makes up for a table that cannot be read now.
        bound_ports(Transport::Udp).map_or(0, |ports| self.advance(&ports))
    }

    fn advance(&mut self, ports: &[BoundPort]) -> u64 {
        let growth = |port: &BoundPort| {
            let drops = port.drops?;
            let before = self.0.get_mut(&port.inode)?.replace(drops)?;
            Some(u64::from(drops.wrapping_sub(before)))
        };
        ports.iter().filter_map(growth).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_drops_of_its_own_sockets_count() {
        let address = "127.0.0.1:7400".parse().expect("an address");
        let port = |inode, drops| BoundPort { address, inode, drops: Some(drops) };
        let mut counter = DropCounter([(1, None), (2, None)].into());
        assert_eq!(counter.advance(&[port(1, 500), port(2, u32::MAX), port(3, 0)]), 0);
        // The kernel's table can miss or repeat a row while other sockets open and close.
        assert_eq!(counter.advance(&[port(1, 510), port(1, 510), port(3, 99)]), 10);
        assert_eq!(counter.advance(&[port(1, 511), port(2, 4)]), 1 + 5);
    }
}
