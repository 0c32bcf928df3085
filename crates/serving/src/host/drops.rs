//! Counts the datagrams that the kernel drops at some UDP sockets.
//!
//! The counts come from `/proc/net`, so a receive pays nothing for them. The time to read its table
//! of sockets grows with the square of their number, to 0.26 s for 15,000. So the table is read only
//! after some socket of the network namespace has dropped a datagram.

use std::fs;
use std::os::fd::AsFd;

use compact::SortedMap;
use rustix::fs::fstat;

use super::port_owner::{BoundPort, Transport, bound_ports};

/// Counts the datagrams that the kernel has dropped at the node's UDP sockets.
#[derive(Debug)]
pub struct DropCounter {
    /// The kernel's last count for each socket, by inode. `None` means that it has not been read yet.
    counts: SortedMap<u64, Option<u32>>,
    /// The [`receive_errors`] that those counts cover.
    errors: Option<u64>,
}

impl DropCounter {
    /// Watches `sockets` without keeping them open.
    pub fn new(sockets: impl IntoIterator<Item = impl AsFd>) -> Self {
        let counts = sockets.into_iter().flat_map(fstat).map(|stat| (stat.st_ino, None)).collect();
        Self { counts, errors: None }
    }

    /// Returns the drops since the last call, and blocks while it reads them. The first call returns
    /// 0, because a socket that a restart has passed on still has the old process's count.
    pub fn poll(&mut self) -> u64 {
        if self.counts.is_empty() {
            return 0;
        }
        let read = |name| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
        let errors = receive_errors(&read("snmp"), &read("snmp6"));
        self.poll_after(errors, || bound_ports(Transport::Udp).unwrap_or_default())
    }

    fn poll_after(&mut self, errors: Option<u64>, table: impl FnOnce() -> Vec<BoundPort>) -> u64 {
        if errors.is_some() && errors == self.errors {
            return 0;
        }
        let ports = table();
        // The counts are totals, so the next call makes up for a row that cannot be read now.
        let is_whole = self.counts.keys().all(|inode| ports.iter().any(|it| it.inode == *inode));
        self.errors = errors.filter(|_| is_whole);
        self.advance(&ports)
    }

    fn advance(&mut self, ports: &[BoundPort]) -> u64 {
        let growth = |port: &BoundPort| {
            let drops = port.drops?;
            let before = self.counts.get_mut(&port.inode)?.replace(drops)?;
            Some(u64::from(drops.wrapping_sub(before)))
        };
        ports.iter().filter_map(growth).sum()
    }
}

/// The datagrams that all UDP sockets have dropped, by the texts of `/proc/net/snmp` and `snmp6`.
fn receive_errors(snmp: &str, snmp6: &str) -> Option<u64> {
    let mut lines = snmp.lines().filter(|it| it.starts_with("Udp:")).map(str::split_whitespace);
    let (_, over_ipv4) = lines.next()?.zip(lines.next()?).find(|(name, _)| *name == "InErrors")?;
    // A kernel without IPv6 has no second file.
    let over_ipv6 = snmp6.lines().find_map(|it| it.strip_prefix("Udp6InErrors")).unwrap_or("0");
    Some(over_ipv4.parse::<u64>().ok()?.wrapping_add(over_ipv6.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_drops_of_its_own_sockets_count() {
        let address = "127.0.0.1:7400".parse().expect("an address");
        let port = |inode, drops| BoundPort { address, inode, drops: Some(drops) };
        let mut counter = DropCounter { counts: [(1, None), (2, None)].into(), errors: None };
        assert_eq!(counter.advance(&[port(1, 500), port(2, u32::MAX), port(3, 0)]), 0);
        // The kernel's table can miss or repeat a row while other sockets open and close.
        assert_eq!(counter.advance(&[port(1, 510), port(1, 510), port(3, 99)]), 10);
        assert_eq!(counter.advance(&[port(1, 511), port(2, 4)]), 1 + 5);
    }

    /// Reading it each second took a quarter of a CPU beside another program's 15,000 sockets.
    #[test]
    fn the_table_is_read_only_if_it_may_have_changed() {
        let address = "127.0.0.1:7400".parse().expect("an address");
        let table = |drops| vec![BoundPort { address, inode: 1, drops: Some(drops) }];
        let mut counter = DropCounter { counts: [(1, None)].into(), errors: None };
        assert_eq!(counter.poll_after(Some(7), || table(0)), 0);
        assert_eq!(counter.poll_after(Some(7), || panic!("nothing was dropped")), 0);
        assert_eq!(counter.poll_after(Some(9), Vec::new), 0);
        assert_eq!(counter.poll_after(Some(9), || table(2)), 2, "its row was missing");
        assert_eq!([3, 4].map(|drops| counter.poll_after(None, || table(drops))), [1, 1]);
    }

    #[test]
    fn the_errors_of_both_families_add_up() {
        let snmp = "Icmp: InErrors\nIcmp: 9\nUdp: NoPorts InErrors\nUdp: 1 20\nUdpLite: InErrors\n";
        assert_eq!(receive_errors(snmp, "Udp6NoPorts \t5\nUdp6InErrors  \t3\n"), Some(23));
        assert_eq!(receive_errors(snmp, ""), Some(20));
        assert_eq!(receive_errors("", ""), None);
    }
}
