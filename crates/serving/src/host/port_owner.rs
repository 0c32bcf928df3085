//! Finds the process that uses a port, through `/proc`.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

/// The kind of port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

impl Transport {
    /// The word used in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
        }
    }
}

/// Returns `NAME (process ID)` for a process that has the port of `address` open, if this user can
/// see one.
pub fn owner_of(transport: Transport, address: SocketAddr) -> Option<String> {
    let mut ports = bound_ports(transport).ok()?;
    ports.retain(|port| port.address.port() == address.port());
    let owner = HostProcess::all().find(|process| {
        process.socket_inodes().iter().any(|&inode| ports.iter().any(|port| port.inode == inode))
    })?;
    Some(format!("{} (process {})", owner.name, owner.id))
}

/// A process of this host.
#[derive(Debug)]
pub struct HostProcess {
    /// The process id.
    pub id: i32,
    /// The first 15 bytes of the program's file name.
    pub name: String,
}

impl HostProcess {
    /// Lists the processes that this user can see.
    pub fn all() -> impl Iterator<Item = Self> {
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| {
            let id = entry.file_name().to_str()?.parse().ok()?;
            let name = fs::read_to_string(entry.path().join("comm")).ok()?;
            Some(Self { id, name: name.trim().to_owned() })
        })
    }

    /// Returns the inodes of its sockets, in the order of their descriptors. Only its user and root
    /// see any.
    pub fn socket_inodes(&self) -> Vec<u64> {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", self.id)).into_iter().flatten();
        let inodes = descriptors.flatten().filter_map(|descriptor| {
            let target = fs::read_link(descriptor.path()).ok()?;
            target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
        });
        inodes.collect()
    }
}

/// A UDP socket or a listening TCP socket.
#[derive(Debug)]
pub struct BoundPort {
    /// The address that it is bound to.
    pub address: SocketAddr,
    /// The number that identifies it in [`HostProcess::socket_inodes`].
    pub inode: u64,
    /// The datagrams that a UDP socket has dropped since it was opened. The count wraps.
    pub drops: Option<u32>,
}

/// Lists the bound ports of all users in this network namespace.
///
/// # Errors
/// The kernel's table cannot be opened.
pub fn bound_ports(transport: Transport) -> io::Result<Vec<BoundPort>> {
    let read = |version| {
        let table = File::open(format!("/proc/net/{}{version}", transport.as_str()));
        table.map(|table| parse_table(BufReader::new(table), transport))
    };
    let mut ports = read("")?;
    // A kernel without IPv6 has no second table.
    ports.extend(read("6").unwrap_or_default());
    Ok(ports)
}

/// Parses a `/proc/net` table. The kernel lists listening TCP sockets first, so this does not read
/// the many connections of a busy host.
fn parse_table(table: impl BufRead, transport: Transport) -> Vec<BoundPort> {
    const LISTENING: &str = "0A";
    let of_line = |line: &str| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let is_bound = transport == Transport::Udp || *fields.get(3)? == LISTENING;
        let (address, inode) = (parse_address(fields.get(1)?)?, fields.get(9)?.parse().ok()?);
        let drops = fields.get(12).filter(|_| transport == Transport::Udp);
        let drops = drops.and_then(|it| it.parse().ok());
        is_bound.then_some(BoundPort { address, inode, drops })
    };
    table.lines().skip(1).map_while(|line| of_line(&line.ok()?)).collect()
}

/// Parses `IP:PORT` in hexadecimal. The IP address consists of 32-bit words in host byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let word = |at: usize| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let ip = if ip.len() == 8 {
        IpAddr::from(word(0)?)
    } else {
        let words = [word(0)?, word(8)?, word(16)?, word(24)?];
        IpAddr::from(<[u8; 16]>::try_from(words.as_flattened()).ok()?)
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1CE8 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1
   1: 0100007F:1CE8 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 4712 1
   2: 0100007F:1CE9 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 4713 2
   3: broken
";

    fn inodes_at(table: &str, transport: Transport, port: u16) -> Vec<u64> {
        let ports = parse_table(table.as_bytes(), transport);
        ports.iter().filter(|it| it.address.port() == port).map(|it| it.inode).collect()
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn reads_addresses_of_both_versions() {
        assert_eq!(parse_address("0100007F:1CE8"), "127.0.0.1:7400".parse().ok());
        let address = parse_address("B80D0120000000000000000001000000:1CE8");
        assert_eq!(address, "[2001:db8::1]:7400".parse().ok());
    }

    #[test]
    fn finds_the_listener_of_a_port() {
        assert_eq!(inodes_at(TABLE, Transport::Tcp, 7400), [4711]);
        assert_eq!(inodes_at(TABLE, Transport::Udp, 7401), [4713]);
        assert!(inodes_at(TABLE, Transport::Tcp, 7401).is_empty());
    }

    #[test]
    fn names_this_process_for_a_port_of_its_own() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
        let address = socket.local_addr().expect("its address");
        let owner = owner_of(Transport::Udp, address).expect("our own socket");
        assert!(owner.ends_with(&format!("(process {})", std::process::id())), "{owner}");
    }
}
