//! Passes transport events to the state machine and tracks which peer is on each connection.

use wire::peer::{
    Hello, HelloAnswer, PeerDecoded, PeerFrame, RefusalReason, RefusedFrame, decode_peer, is_exact,
    is_query,
};

use super::contacts::Contacts;
use super::run::SyncLoop;
use crate::transport::{CloseCode, Event, Failure, Link, LinkId};

pub(super) struct OpenLink {
    pub(super) link: Link,
    pub(super) opened_ns: u64,
    /// The latest receive time that was reported to the state machine.
    pub(super) reported_ns: u64,
    /// The peer's name, once the peer has sent it.
    pub(super) node: Option<String>,
    /// The peer's incarnation, once the peer has sent it.
    pub(super) incarnation: Option<u64>,
    /// When another process of the peer's name last made this node probe the link.
    pub(super) doubted_ns: Option<u64>,
    pub(super) refusal: Option<RefusalReason>,
    /// The peer's latest contact list.
    pub(super) contacts: Contacts,
}

impl SyncLoop {
    pub(super) fn handle_event(&mut self, event: Event) {
        let now_ns = self.now_ns();
        match event {
            Event::Connected { link, .. } => {
                self.handle_connected(now_ns, link);
                // A finished dial frees a slot for the next one.
                self.dial(now_ns);
            }
            Event::Frame { link, bytes, .. } if is_exact(&bytes) => {
                return self.shared.exact_links.handle_frame(link, &bytes);
            }
            Event::Frame { link, bytes, .. } if is_query(&bytes) => {
                // The state machine closes the link for a malformed frame.
                if !self.handle_query(link, &bytes) {
                    self.machine.received(now_ns, link, &bytes);
                }
            }
            Event::Frame { link, bytes, .. } => {
                self.shared.advance();
                self.handle_frame(now_ns, link, &bytes);
            }
            Event::Datagram { bytes, .. } => {
                if let Some(gossip) = &mut self.gossip {
                    gossip.handle_message(now_ns, &bytes);
                    self.send_gossip();
                }
            }
            Event::Closed { link, why } => self.handle_closed(now_ns, link, &why),
            Event::NotDialed { address, node, why } => {
                if why.is_persistent() {
                    self.event_log.refused(now_ns, format!("dialled {address}: {why}"));
                }
                self.dialer.dial_failed(address, now_ns, &why);
                self.handle_failed_dial(now_ns, address, node.as_deref(), None, &why);
                self.dial(now_ns);
            }
        }
        self.deliver(now_ns);
    }

    fn handle_connected(&mut self, now_ns: u64, link: Link) {
        let id = link.id();
        match link.dialed() {
            Some(address) => self.dialer.connected(address, id),
            None => self.dialer.accepted(link.remote(), id),
        }
        let is_dialed = link.dialed().is_some();
        let names = link.names().clone();
        let open = OpenLink {
            link,
            opened_ns: now_ns,
            reported_ns: 0,
            node: None,
            incarnation: None,
            doubted_ns: None,
            refusal: None,
            contacts: Contacts::default(),
        };
        self.links.insert(id, open);
        // A certificate does not show which process has answered, so a doubt needs the hello.
        if let Some(name) = names.only()
            && !self.is_in_doubt(now_ns, name)
            && self.close_if_duplicate(id, name)
        {
            return;
        }
        self.machine.connected(now_ns, id, is_dialed, names);
    }

    /// Closes the outgoing connection `id` and returns `true` if `node` is already linked through
    /// another address. The existing link must win, or each dial would replace the previous link.
    fn close_if_duplicate(&mut self, id: LinkId, node: &str) -> bool {
        let open = &self.links[&id];
        let is_duplicate = open.link.dialed().is_some() && self.linked.contains(node);
        if is_duplicate {
            open.link.close(CloseCode::DONE);
            self.note_node(id, node);
        }
        is_duplicate
    }

    fn note_node(&mut self, id: LinkId, node: &str) {
        let open = self.links.get_mut(&id).expect("the caller found the link");
        open.node = Some(node.to_owned());
        self.identify_address(id, node);
    }

    fn identify_address(&mut self, id: LinkId, node: &str) {
        let open = &self.links[&id];
        let address = open.link.dialed().unwrap_or_else(|| open.link.remote());
        self.dialer.identified(address, node);
    }

    fn handle_frame(&mut self, now_ns: u64, id: LinkId, bytes: &[u8]) {
        if self.links.get(&id).is_some_and(|open| open.node.is_none())
            && let Ok(PeerDecoded::Frame(frame)) = decode_peer(bytes)
        {
            match frame {
                PeerFrame::Hello(hello) | PeerFrame::Answer(HelloAnswer { hello, .. }) => {
                    self.handle_hello(now_ns, id, &hello);
                }
                // This is all that a linked peer may say at its second address.
                PeerFrame::Refused(RefusedFrame {
                    refusal: RefusalReason::Busy,
                    node: Some(node),
                    ..
                }) => {
                    self.identify_address(id, &node);
                }
                _ => {}
            }
        }
        self.machine.received(now_ns, id, bytes);
    }

    /// Notes who is on the connection `id`, or closes it. The state machine ignores a closed one.
    fn handle_hello(&mut self, now_ns: u64, id: LinkId, hello: &Hello) {
        let open = self.links.get_mut(&id).expect("the caller found the link");
        open.incarnation = Some(hello.incarnation);
        if !self.settle_namesake(now_ns, id, hello) {
            self.links[&id].link.close(CloseCode::DONE);
            self.machine.closed(now_ns, id);
        } else if self.close_if_duplicate(id, &hello.node) {
            self.machine.closed(now_ns, id);
        } else {
            self.note_node(id, &hello.node);
        }
    }

    fn handle_closed(&mut self, now_ns: u64, id: LinkId, why: &Failure) {
        let open = self.links.remove(&id).expect("`Closed` follows `Connected` exactly once");
        self.machine.closed(now_ns, id);
        self.publish_links();
        if why.is_persistent() {
            let remote = open.link.remote();
            self.event_log.refused(now_ns, format!("connection to {remote}: {why}"));
        }
        let refusal = open.refusal;
        self.dialer.closed(id, now_ns, refusal, why);
        if let Some(address) = open.link.dialed() {
            let node = open.link.names().only().or(open.node.as_deref());
            self.handle_failed_dial(now_ns, address, node, refusal, why);
        }
    }

    /// Call this whenever a peer may have gained or lost its link.
    pub(super) fn publish_links(&self) {
        let peers = self.machine.linked_peers();
        let links =
            peers.filter_map(|it| Some((it.name.into(), self.links.get(&it.link)?.link.clone())));
        self.shared.exact_links.replace(links.collect());
    }

    pub(super) fn link_to(&self, node: &str) -> Option<&OpenLink> {
        self.links.values().find(|open| open.node.as_deref() == Some(node))
    }

    pub(super) fn send_gossip(&mut self) {
        let Some(gossip) = &mut self.gossip else { return };
        while let Some((node, bytes)) = gossip.poll_message() {
            let open = self.links.values().find(|open| open.node.as_ref() == Some(&node));
            if let Some(open) = open {
                // A datagram may be lost; gossip repeats what matters.
                open.link.send_datagram(bytes);
            }
        }
    }
}
