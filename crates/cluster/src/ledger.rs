//! Replicates the records of reservations, and decides when this node takes over those without a
//! keeper. The limiter applies them, and their usage travels in ordinary batches.
//!
//! A node sends its ledger when a link begins, and then the changes that it makes itself. A large
//! ledger flows in the background, as fast as the peer merges it.

use limiter::ReservationId;
use limiter::internals::{
    BookingStage, LedgerPart, LedgerReader, Members, ReservationRecord, SlotRestoration, member_id,
};
use wire::peer::{LedgerStep, ReservationsFrame, write_ledger_step};

use crate::config::MS;
use crate::context::NodeContext;
use crate::link::membership::{Membership, PerLink};
use crate::link::stamps::{broadcast_stamp, send_stamp};
use crate::link::vectors::VectorExchange;
use crate::output::{LinkRefusal, encode};

/// A transfer pauses while the peer has this many parts to merge, so that batches stay prompt.
const OPEN_PARTS_MAX: usize = 4;
/// This many parts of ended reservations go at once. They precede the merge with their refunds.
const FIRST_PARTS_MAX: usize = 16;
/// A takeover proceeds in steps, because 100,000 reservations at once would look like a failure.
const ADOPTIONS_MAX: usize = 1_024;
const ADOPTION_PAUSE_NS: u64 = 20 * MS;
/// The search repeats this often while a keeper may be a node whose end this one would not see.
const INDIRECT_PAUSE_NS: u64 = 2_000 * MS;
/// Slots are restored this long after a member returns. Until then, a record from a third node may
/// be ahead of its keeper's usage.
const RESTORE_AFTER_NS: u64 = 300 * MS;

#[derive(Debug, Default)]
pub(crate) struct LedgerExchange {
    transfers: PerLink<LedgerTransfer>,
    /// Whether some record may lack a keeper. A starting node may have loaded such records.
    has_orphans: bool,
    /// The reservations that this node has yet to take over, and when it takes the next of them.
    inheritance: Vec<ReservationId>,
    adopt_at_ns: u64,
    /// When the limiter next restores its slots from the records.
    restore_at_ns: u64,
    restoration: SlotRestoration,
}

#[derive(Debug, Default)]
struct LedgerTransfer {
    /// Where the next part starts. `None` means that this node has nothing more to send.
    from: Option<LedgerPart>,
    open_parts: usize,
    is_receiving: bool,
    /// Whether only a part of the peer's flush has arrived, so that records and slots may differ.
    is_in_flush: bool,
}

impl LedgerExchange {
    pub(crate) fn new() -> Self {
        Self { has_orphans: true, ..Self::default() }
    }

    /// Begins the transfer. Its first part precedes the resync, so a reachable peer knows of it.
    pub(crate) fn add_link(&mut self, cx: &mut NodeContext, members: &Membership, peer: u8) {
        let (counts, mut transfer) = (cx.limiter.reservation_counts(), LedgerTransfer::default());
        transfer.from = (counts.open + counts.ended > 0).then_some(LedgerPart::START);
        while let Some(from) = transfer.from.filter(|from| !from.is_at_open())
            && transfer.open_parts < FIRST_PARTS_MAX
        {
            transfer.send_part(cx, members, peer, from);
        }
        self.transfers.insert(peer, transfer);
        self.restore_all(cx.now_ns);
    }

    /// Makes a pass over all slots due.
    pub(crate) fn restore_all(&mut self, now_ns: u64) {
        self.restore_at_ns = now_ns;
        self.restoration.search_all();
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.transfers.remove(peers);
    }

    pub(crate) fn handle_frame(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        frame: ReservationsFrame,
        written_ns: u64,
    ) -> Result<(), LinkRefusal> {
        let (step, peers) = (frame.step, peer_ids(members));
        let records = frame.records(written_ns);
        let (ledger, sender) = (cx.limiter.ledger(), Some(member_id(&members.name(peer))));
        self.has_orphans |= ledger.merge(cx.now_ns, sender, records, |it| peers.contains(&it));
        let transfer = &mut self.transfers[peer];
        match step {
            LedgerStep::Changes => {}
            LedgerStep::BeforeUsage => transfer.is_in_flush = true,
            LedgerStep::AfterUsage => transfer.is_in_flush = false,
            LedgerStep::Part => {
                transfer.is_receiving = true;
                send_step(cx, members, peer, LedgerStep::Taken, &[]);
            }
            LedgerStep::End => transfer.is_receiving = false,
            LedgerStep::Taken => {
                let open_parts = transfer.open_parts.checked_sub(1);
                transfer.open_parts = open_parts
                    .ok_or_else(|| LinkRefusal::malformed("no part of the ledger is open"))?;
                while let Some(from) =
                    transfer.from.filter(|_| transfer.open_parts < OPEN_PARTS_MAX)
                {
                    transfer.send_part(cx, members, peer, from);
                }
            }
        }
        Ok(())
    }

    /// Passes on the records of removed members, whose last changes may have reached only some.
    pub(crate) fn handle_removed(&mut self, cx: &NodeContext, members: &Membership) {
        self.has_orphans = true;
        let peers = peer_ids(members);
        cx.limiter.ledger().announce_orphans(cx.now_ns, |it| peers.contains(&it));
    }

    /// Tells the keeper whether this node is isolated. It gives up some records while it is.
    pub(crate) fn renew_lease(&mut self, cx: &mut NodeContext, members: &Membership) {
        self.has_orphans |= cx.now_ns >= cx.conditions.connected_until_ns;
        let until_ns = cx.now_ns.saturating_add(cx.usual_timeouts().failure_ns());
        let is_in_doubt = members.is_isolated() || cx.is_listening;
        cx.conditions.connected_until_ns = if is_in_doubt { 0 } else { until_ns };
        // A takeover in this poll depends on it.
        cx.publish_conditions();
    }

    /// Returns when a takeover or a pass over the slots continues. Any poll may begin one.
    pub(crate) fn due_ns(&self, now_ns: u64) -> Option<u64> {
        let adopt_ns = (!self.inheritance.is_empty()).then_some(self.adopt_at_ns);
        let restore_ns = self.restoration.is_running().then_some(self.restore_at_ns);
        adopt_ns.into_iter().chain(restore_ns).filter(|at_ns| *at_ns > now_ns).min()
    }

    /// Acts while this node has the ledgers and the usage of all members. It restores the slots
    /// from the records. Once the membership `is_stable`, it also takes over: exactly one node then
    /// continues where the last keeper stopped.
    pub(crate) fn poll(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        vectors: &VectorExchange,
        is_stable: bool,
    ) {
        let restores = self.is_restoration_due(cx, members);
        let takes_over = is_stable && self.is_takeover_due(cx.now_ns);
        if !restores && !takes_over {
            return;
        }
        // Without some member's records, this node would free slots that are taken, or repeat a refund
        // that their keeper has made.
        if !self.has_all_ledgers(members) {
            return;
        }
        if restores {
            let delivered = vectors.delivered(members);
            let ledger = cx.limiter.ledger();
            let pause_ns = ledger.restore_slots(cx.now_ns, &mut self.restoration, &delivered);
            self.restore_at_ns = cx.now_ns.saturating_add(pause_ns);
        }
        if takes_over {
            self.continue_takeover(cx, members, vectors);
        }
    }

    fn is_restoration_due(&self, cx: &NodeContext, members: &Membership) -> bool {
        cx.elapsed_ns(members.changed_ns()) >= RESTORE_AFTER_NS && cx.now_ns >= self.restore_at_ns
    }

    fn is_takeover_due(&self, now_ns: u64) -> bool {
        let has_work = self.has_orphans || !self.inheritance.is_empty();
        has_work && now_ns >= self.adopt_at_ns
    }

    /// Returns whether every member is reachable, and none is in the middle of its ledger or a flush.
    fn has_all_ledgers(&self, members: &Membership) -> bool {
        let is_partial = |transfer: &LedgerTransfer| transfer.is_receiving || transfer.is_in_flush;
        members.reaches_all() && self.transfers.select(is_partial).is_empty()
    }

    /// Takes over the next reservations that this node inherits, and plans the step after that.
    fn continue_takeover(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        vectors: &VectorExchange,
    ) {
        let ledger = cx.limiter.ledger();
        // A node that a peer is linked with still keeps its reservations, and inherits its part.
        let indirect = vectors.indirect(cx, members);
        let peers = [&peer_ids(members)[..], &indirect].concat();
        // Each search reads the whole ledger, so a takeover in progress ends first.
        if self.inheritance.is_empty() {
            self.inheritance = ledger.inheritance(&peers);
            // This node would not see the end of an indirect keeper, so it must search again.
            self.has_orphans = !indirect.is_empty();
        }
        let first = self.inheritance.len().saturating_sub(ADOPTIONS_MAX);
        ledger.adopt(cx.now_ns, &peers, &self.inheritance.split_off(first));

        let awaits_indirect = self.inheritance.is_empty() && !indirect.is_empty();
        let pause_ns = if awaits_indirect { INDIRECT_PAUSE_NS } else { ADOPTION_PAUSE_NS };
        self.adopt_at_ns = cx.now_ns.saturating_add(pause_ns);
    }
}

impl LedgerTransfer {
    fn send_part(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        from: LedgerPart,
    ) {
        let (receiver, peers) = (member_id(&members.name(peer)), peer_ids(members));
        // Most records are settled. Those of a third member come from that member.
        let is_wanted = |ReservationRecord { booking, .. }: &ReservationRecord| {
            booking.stage != BookingStage::Settled
                || booking.keeper == receiver
                || !peers.contains(&booking.keeper)
        };
        let mut records = Vec::new();
        self.from =
            cx.limiter.ledger().read_part(LedgerReader::Peers, from, is_wanted, &mut records);
        let mut rest = &records[..];
        loop {
            rest = &rest[send_step(cx, members, peer, LedgerStep::Part, rest)..];
            self.open_parts += 1;
            if rest.is_empty() {
                break;
            }
        }
        if self.from.is_none() {
            send_step(cx, members, peer, LedgerStep::End, &[]);
        }
    }
}

/// Sends one frame, and returns how many of `records` it has.
fn send_step(
    cx: &mut NodeContext,
    members: &Membership,
    peer: u8,
    step: LedgerStep,
    records: &[ReservationRecord],
) -> usize {
    if !records.is_empty() {
        send_stamp(cx, members.link(peer));
    }
    let (now_ns, mut written) = (cx.now_ns, 0);
    cx.outbox
        .send(members.link(peer).id, |out| written = write_ledger_step(out, step, now_ns, records));
    written
}

/// Sends the changed records. They must precede every batch, which may have their refunds.
pub(crate) fn send_changed(cx: &mut NodeContext, members: &Membership, step: LedgerStep) {
    let records = cx.limiter.ledger().take_changed(LedgerReader::Peers);
    broadcast(cx, members, step, &records);
}

/// Sends `records` to all linked peers. Only [`LedgerStep::Changes`] needs no frame without any.
pub(crate) fn broadcast(
    cx: &mut NodeContext,
    members: &Membership,
    step: LedgerStep,
    mut records: &[ReservationRecord],
) {
    let mut is_due = step != LedgerStep::Changes || !records.is_empty();
    while is_due && !members.linked().is_empty() {
        if !records.is_empty() {
            broadcast_stamp(cx, members);
        }
        let frame =
            encode(|out| records = &records[write_ledger_step(out, step, cx.now_ns, records)..]);
        members.broadcast(cx, &frame);
        is_due = !records.is_empty();
    }
}

fn peer_ids(members: &Membership) -> Vec<u64> {
    members.peers().filter_map(|(_, peer)| peer.name.as_deref()).map(member_id).collect()
}
