//! The contact list, in which a node tells its peers where it sees other nodes.
//!
//! Gossip carries one address per node, which a node on a wildcard can only guess. A contact list
//! has addresses that are known to work. `crates/wire/peer-protocol.md` specifies the format.

use std::fmt;
use std::net::SocketAddr;

use compact::SortedMap;
use limiter::internals::MEMBERS_MAX;
use wire::peer::PEER_NAME_BYTES_MAX;

use super::departures::DEPARTURES_MAX;

/// A list travels as the reply to this query, which nobody asks.
pub(super) const CONTACTS_QUERY_ID: u64 = 0;

/// No node writes more lines. A reader ignores the rest.
const LINES_MAX: usize = MEMBERS_MAX + DEPARTURES_MAX;

/// The names of nodes, by address.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Contacts {
    pub(super) linked: SortedMap<SocketAddr, String>,
    /// The members that left cleanly.
    pub(super) left: SortedMap<SocketAddr, String>,
}

impl Contacts {
    /// Reads the list of the peer at `sender`, and skips the lines that it does not understand.
    pub(super) fn from_bytes(bytes: &[u8], sender: SocketAddr) -> Self {
        let mut contacts = Self::default();
        for line in String::from_utf8_lossy(bytes).lines().take(LINES_MAX) {
            let mut words = line.splitn(3, ' ');
            let nodes = match words.next() {
                Some("linked") => &mut contacts.linked,
                Some("left") => &mut contacts.left,
                _ => continue,
            };
            if let Some(Ok(address)) = words.next().map(str::parse)
                && let Some(name) = words.next().filter(|name| name.len() <= PEER_NAME_BYTES_MAX)
            {
                nodes.insert(seen_from_here(address, sender), name.to_owned());
            }
        }
        contacts
    }
}

impl fmt::Display for Contacts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, nodes) in [("linked", &self.linked), ("left", &self.left)] {
            for (address, name) in nodes {
                writeln!(f, "{kind} {address} {name}")?;
            }
        }
        Ok(())
    }
}

/// Translates a loopback address, which has a meaning only on the sender's host.
fn seen_from_here(address: SocketAddr, mut sender: SocketAddr) -> SocketAddr {
    if address.ip().is_loopback() && !sender.ip().is_loopback() {
        sender.set_port(address.port());
        return sender;
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], sender: &str) -> String {
        Contacts::from_bytes(bytes, sender.parse().unwrap()).to_string()
    }

    #[test]
    fn a_list_survives_a_round_trip() {
        let text = "linked 127.0.0.2:1 a\nlinked [2001:db8::1]:2 b\nleft 192.0.2.3:3 c\n";
        assert_eq!(read(text.as_bytes(), "127.0.0.1:9"), text);
    }

    #[test]
    fn a_loopback_address_means_the_host_of_the_sender() {
        assert_eq!(read(b"linked [::1]:1 a\n", "192.0.2.9:9"), "linked 192.0.2.9:1 a\n");
    }

    #[test]
    fn skips_unknown_malformed_and_surplus_lines() {
        let bytes = b"moved [::1]:1 a\n\xff\nleft x a\nleft [::1]:1\nleft [::1]:2 b";
        assert_eq!(read(bytes, "[::1]:9"), "left [::1]:2 b\n");
        let wide = format!("left [::1]:2 {}", "b".repeat(PEER_NAME_BYTES_MAX + 1));
        assert_eq!(read(wide.as_bytes(), "[::1]:9"), "");
        let long = "\n".repeat(LINES_MAX) + "left [::1]:2 b";
        assert_eq!(read(long.as_bytes(), "[::1]:9"), "");
    }
}
