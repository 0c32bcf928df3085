//! Replicates the records of reservations, and decides when this node takes over those without a
//! keeper. The limiter applies them, and their usage travels in ordinary batches.
//!
//! A node sends all records when a link begins, and then the changes that it makes itself.

use limiter::{LedgerReader, ReservationRecord, member_id};
use wire::peer::{ReservationsFrame, write_reservations};

use crate::Channel;
use crate::context::NodeContext;
use crate::membership::Membership;
use crate::output::encode;

/// Takes over the reservations of earlier processes and of removed members.
#[derive(Debug)]
pub(crate) struct Succession {
    /// Whether some record may lack a keeper. A starting node may have loaded such records.
    has_orphans: bool,
}

impl Succession {
    pub(crate) fn new() -> Self {
        Self { has_orphans: true }
    }

    pub(crate) fn handle_frame(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        frame: ReservationsFrame,
    ) {
        let (peers, records) = (peer_ids(members), frame.records(cx.now_ns));
        self.has_orphans |= cx.limiter.ledger().merge(cx.now_ns, records, |it| peers.contains(&it));
    }

    /// Notes that the members have changed. If some were forgotten, their last records may have
    /// reached only part of the cluster.
    pub(crate) fn handle_removed(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        has_left: bool,
    ) {
        self.has_orphans = true;
        if !has_left {
            let peers = peer_ids(members);
            cx.limiter.ledger().announce_orphans(cx.now_ns, |it| peers.contains(&it));
        }
    }

    /// Takes over once all members are reachable and `is_stable`. This node then has the records of
    /// all, and they agree on the members, so exactly one continues where the last keeper stopped.
    pub(crate) fn poll(&mut self, cx: &NodeContext, members: &Membership, is_stable: bool) {
        if self.has_orphans && is_stable && members.is_whole() {
            self.has_orphans = false;
            cx.limiter.ledger().adopt(cx.now_ns, &peer_ids(members));
        }
    }
}

/// Sends a new peer all records. They precede the resync, so a reachable peer has them.
pub(crate) fn send_all(cx: &mut NodeContext, members: &Membership, peer: u8) {
    let (records, now_ns) = (cx.limiter.ledger().records(LedgerReader::Peers), cx.now_ns);
    let write = |out: &mut Vec<u8>, records: &[_]| write_reservations(out, now_ns, records);
    cx.outbox.send_list(members.link(peer).id, Channel::Ordered, &records, write);
}

/// Sends the changed records. They must precede every batch, which may have their refunds.
pub(crate) fn send_changed(cx: &mut NodeContext, members: &Membership) {
    let records = cx.limiter.ledger().take_changed(LedgerReader::Peers);
    broadcast(cx, members, &records);
}

pub(crate) fn broadcast(
    cx: &mut NodeContext,
    members: &Membership,
    mut records: &[ReservationRecord],
) {
    while !records.is_empty() && !members.linked().is_empty() {
        let frame = encode(|out| records = &records[write_reservations(out, cx.now_ns, records)..]);
        members.broadcast(cx, &frame);
    }
}

fn peer_ids(members: &Membership) -> Vec<u64> {
    members.peers().filter_map(|(_, peer)| peer.name.as_deref()).map(member_id).collect()
}
