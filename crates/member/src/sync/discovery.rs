//! Finds the nodes that `peers` does not list, and tells absent hosts from those that left.
//!
//! It joins what gossip and the peers' [contact lists](super::contacts) say.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use cluster::Channel;
use compact::{SortedMap, SortedSet};
use wire::peer::{QueryFrame, RefusalReason, write_query};

use super::contacts::{CONTACTS_QUERY_ID, Contacts};
use super::gossip::Gossip;
use super::links::OpenLink;
use super::resolve::{is_own, source_towards};
use super::run::SyncLoop;
use crate::status::{AbsentHosts, AddressState, AddressStatus, LeftMember};
use crate::transport::{Link, LinkId};

/// How long a new peer gets to gossip its port.
const GOSSIP_WAIT_NS: u64 = 1_000_000_000;

impl SyncLoop {
    /// Tells a newly linked peer about this node and its contacts.
    pub(super) fn greet(&mut self, now_ns: u64, peer: &str) {
        let Some(link) = self.link_to(peer).map(|open| open.link.clone()) else { return };
        if self.gossip.is_none()
            && let Some(address) = self.own_address(&link)
        {
            let started_ms = (self.shared.clock.unix_ns)() / 1_000_000;
            let node = self.settings.node.clone();
            self.gossip = Some(Gossip::new(node, address, started_ms, self.incarnation));
        }
        if let Some(gossip) = &mut self.gossip {
            gossip.greet(now_ns, peer, link.remote());
            self.send_gossip();
        }
        self.send_contacts(|name| name == peer);
    }

    /// Returns `advertise`, or else `listen` with this end of `link` in place of a wildcard.
    fn own_address(&self, link: &Link) -> Option<SocketAddr> {
        let port = self.endpoint.local().port();
        self.settings.advertise.or_else(|| Some(SocketAddr::new(self.own_ip(link)?, port)))
    }

    /// Returns the IP address of this end of `link`.
    pub(super) fn own_ip(&self, link: &Link) -> Option<IpAddr> {
        let listen = self.endpoint.local();
        if !listen.ip().is_unspecified() {
            return Some(listen.ip());
        }
        // Quinn knows the local address only of the connections that it has accepted.
        link.local_ip().or_else(|| source_towards(link.remote()))
    }

    /// Sends this node's contact list to its peers, if it has changed.
    pub(super) fn publish_contacts(&mut self, now_ns: u64) {
        let gossiped: SortedMap<_, _> = self.gossip.iter().flat_map(Gossip::nodes).collect();
        let linked = self.peer_links().filter(|(name, open)| match gossiped.get(*name) {
            // Another port belongs to a NAT or a relay, and serves only this one link.
            Some(address) => address.port() == open.link.remote().port(),
            None => now_ns >= open.opened_ns + GOSSIP_WAIT_NS,
        });
        let linked = linked.map(|(name, open)| (open.link.remote(), name.to_owned())).collect();
        let contacts = Contacts { linked, left: self.departures.to_names() };
        if self.contacts != contacts {
            self.contacts = contacts;
            self.send_contacts(|_| true);
        }
    }

    fn send_contacts(&self, is_recipient: impl Fn(&str) -> bool) {
        let text = self.contacts.to_string();
        let reply = QueryFrame { is_reply: true, id: CONTACTS_QUERY_ID, body: text.as_bytes() };
        let mut frame = Vec::new();
        write_query(&mut frame, reply).expect("the lines of a list are few and short");
        let frame = Bytes::from(frame);
        for peer in self.machine.linked_peers().filter(|it| is_recipient(it.name)) {
            if let Some(open) = self.links.get(&peer.link) {
                // A failed send closes the link, and the next link gets the list again.
                let _ = open.link.send(Channel::Ordered, frame.clone());
            }
        }
    }

    pub(super) fn handle_contacts(&mut self, link: LinkId, body: &[u8]) {
        let Some(open) = self.links.get_mut(&link) else { return };
        open.contacts = Contacts::from_bytes(body, open.link.remote());
        // A node that joins should meet all members before it serves.
        if self.machine.readiness() != cluster::Readiness::Ready {
            self.update_discovered();
        }
    }

    /// Gives the dialer the addresses from gossip, and those at which peers reach a node that this
    /// one does not.
    pub(super) fn update_discovered(&mut self) {
        let gossiped = self.gossip.iter().flat_map(Gossip::nodes);
        let mut nodes: SortedMap<_, _> = gossiped.map(|(name, address)| (address, name)).collect();
        for (address, name) in self.peer_links().flat_map(|(_, open)| &open.contacts.linked) {
            if *name != self.settings.node && !self.linked.contains(name) {
                nodes.insert(*address, name.clone());
            }
        }
        // A link proves who is at its address, whatever the others say.
        for (name, open) in self.peer_links() {
            nodes.entry(open.link.remote()).and_modify(|node| name.clone_into(node));
        }
        self.dialer.set_discovered(&nodes);
    }

    /// Records that `peer` has left cleanly, at each of its known addresses.
    pub(super) fn note_departure(&mut self, now_ns: u64, peer: &str) {
        let remote = self.link_to(peer).map(|open| open.link.remote());
        for address in self.dialer.addresses_of(peer).chain(remote) {
            self.departures.add(now_ns, address, peer);
        }
    }

    /// Adopts the departures that peers know of. Drops those whose address has another node by now,
    /// and those whose member came back and then went missing.
    pub(super) fn update_departures(&mut self, now_ns: u64, cluster: &cluster::Status) {
        let listed = self.found.addresses();
        for &address in &listed {
            let is_vacant = self.dialer.seeks(address, |node| self.linked.contains(node));
            if is_vacant && !self.departures.contains(address) {
                let told = self.peer_links().find_map(|(_, open)| open.contacts.left.get(&address));
                if let Some(node) = told.cloned() {
                    self.departures.add(now_ns, address, &node);
                }
            }
        }
        self.departures.expire(now_ns, |address| listed.contains(&address));
        let forgotten = self.forgotten.status(now_ns);
        let missing = cluster.peers.iter().filter(|peer| peer.missing_ms.is_some());
        let mut failed: Vec<_> = missing.filter_map(|peer| peer.name.as_deref()).collect();
        failed.extend(forgotten.iter().map(|member| member.name.as_str()));
        self.departures.retain(|address, node| {
            !failed.contains(&node) && self.dialer.node_at(address).is_none_or(|it| it == node)
        });
    }

    /// Returns the members that this node has seen leave, and those of `peers` that a peer has.
    pub(super) fn left_members(&self, now_ns: u64) -> Vec<LeftMember> {
        let addresses = self.found.addresses().into_iter();
        let listed: SortedSet<_> = addresses.filter_map(|it| self.departures.node_at(it)).collect();
        let mut ago_ms: SortedMap<_, _> =
            listed.iter().map(|it| ((*it).to_owned(), None)).collect();
        ago_ms.extend(self.left.status(now_ns).into_iter().map(|it| (it.name, Some(it.ago_ms))));
        ago_ms.retain(|name, _| *name != self.settings.node && !self.linked.contains(name));
        let to_member = |(name, ago_ms): (String, _)| LeftMember {
            is_listed: listed.contains(name.as_str()),
            name,
            ago_ms,
        };
        ago_ms.into_iter().map(to_member).collect()
    }

    /// Returns the hosts of `peers` that are not this node, have no link and did not leave.
    pub(super) fn absent_hosts(&self, addresses: &[AddressStatus]) -> Vec<AbsentHosts> {
        let is_here = |address| {
            self.settings.advertise == Some(address) || is_own(address, self.endpoint.local())
        };
        self.found.absent_hosts(addresses, |it| match &it.state {
            AddressState::Linked => it.node.as_deref(),
            AddressState::Itself => Some(&self.settings.node),
            _ if is_here(it.address) => Some(&self.settings.node),
            AddressState::Refused(why) if why != RefusalReason::Leaving.as_str() => None,
            _ => self.departures.node_at(it.address),
        })
    }

    /// Returns the failed lookups, but for names that vanished together with members that left.
    pub(super) fn unresolved_entries(&self) -> Vec<(String, String)> {
        let has_left = |address: &SocketAddr| {
            self.departures.node_at(*address).is_some_and(|node| !self.linked.contains(node))
        };
        let is_gone = |entry| self.found.of_entry(entry).is_some_and(|it| it.iter().all(has_left));
        self.unresolved.iter().filter(|(entry, _)| !is_gone(entry)).cloned().collect()
    }

    /// The connections that have passed the handshake, each with its peer's name.
    pub(super) fn peer_links(&self) -> impl Iterator<Item = (&str, &OpenLink)> {
        self.machine
            .linked_peers()
            .filter_map(|peer| Some((peer.name, self.links.get(&peer.link)?)))
    }
}
