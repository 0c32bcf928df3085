//! Tells the successor of a crashed peer from a duplicate, without waiting for the failure timeout.
//!
//! Only one process at a time uses the far end of a link, also in a handover. If another one
//! completes a TLS handshake there, the first is gone. QUIC's stateless reset would show that too,
//! but it needs a key that outlives the process, and a duplicate would have the same key.

use wire::peer::Hello;

use super::links::OpenLink;
use super::run::SyncLoop;
use crate::transport::{CloseCode, Link, LinkId};

/// How long a namesake may go without a verdict, which allows for one dial. Then it needs a refusal,
/// or it would form a cluster of its own.
const DOUBT_NS: u64 = 1_000_000_000;
/// A duplicate calls again and again, and must be refused for most of that time.
const PROBE_GAP_NS: u64 = 10 * DOUBT_NS;

impl SyncLoop {
    /// Compares the sender of `hello` on the connection `id` with the linked peer of that name, and
    /// ends the link if the sender is its successor. Returns `false` while that is undecided.
    pub(super) fn settle_namesake(&mut self, now_ns: u64, id: LinkId, hello: &Hello) -> bool {
        let new = &self.links[&id];
        let Some(old) = self.peer_link(&hello.node) else { return true };
        if old.incarnation == Some(hello.incarnation) || !new.link.names().permits(&hello.node) {
            return true;
        }
        let old_id = old.link.id();
        if self.is_same_path(&old.link, &new.link) {
            old.link.close_now(CloseCode::DONE);
            self.machine.closed(now_ns, old_id);
            self.deliver(now_ns);
            return true;
        }
        // A successor may call from another address of its host. It then answers at the old one too.
        let old = self.links.get_mut(&old_id).expect("the link was just found");
        let may_probe = old.doubted_ns.is_none_or(|at_ns| now_ns >= at_ns + PROBE_GAP_NS);
        if may_probe && self.endpoint.dial(old.link.remote()) {
            old.doubted_ns = Some(now_ns);
        }
        !self.is_in_doubt(now_ns, &hello.node)
    }

    /// Returns whether the linked peer `node` has been silent since a namesake appeared just now.
    pub(super) fn is_in_doubt(&self, now_ns: u64, node: &str) -> bool {
        let Some(open) = self.peer_link(node) else { return false };
        open.doubted_ns
            .is_some_and(|at_ns| open.link.heard_ns() <= at_ns && now_ns < at_ns + DOUBT_NS)
    }

    /// Both ends count, because a NAT may give two hosts one port towards different destinations.
    fn is_same_path(&self, old: &Link, new: &Link) -> bool {
        old.remote() == new.remote() && self.own_ip(old) == self.own_ip(new)
    }

    fn peer_link(&self, node: &str) -> Option<&OpenLink> {
        self.peer_links().find_map(|(name, open)| (name == node).then_some(open))
    }
}
