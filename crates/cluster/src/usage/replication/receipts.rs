//! Tells each peer which batches this node has from the others, and learns the same from them.
//!
//! Two nodes that are slow only to each other would each skip the other, and spend the same units.
//! Their two majorities share a node, whose receipts show at least one of them that it lacks a batch
//! of its rival. That one does not skip.

use limiter::internals::{MEMBERS_MAX, Members};
use wire::peer::{Cursor, Receipt, ReceiptsFrame, write_receipts};

use crate::context::NodeContext;
use crate::link::membership::{Membership, PerLink};

#[derive(Debug, Default)]
pub(super) struct ReceiptExchange {
    progress: PerLink<PeerProgress>,
    tables: PerLink<Box<ReceiptTables>>,
}

/// How far the batches of one peer have come. Each number is the one after a batch.
#[derive(Debug)]
struct PeerProgress {
    origin: u64,
    /// The peer's cursor would not do: it also counts resync frames, which no third node gets.
    here: u64,
    elsewhere: u64,
}

/// What the receipts on one link add up to, in each direction.
#[derive(Debug)]
struct ReceiptTables {
    /// The row of a peer is its index.
    sent: [Cursor; MEMBERS_MAX],
    /// Each row also has the index at which this node last found that origin.
    received: [(Cursor, u8); MEMBERS_MAX],
}

impl ReceiptExchange {
    pub(super) fn add_link(&mut self, members: &Membership, peer: u8) {
        let origin = members.link(peer).greeting.incarnation;
        self.progress.insert(peer, PeerProgress { origin, here: 0, elsewhere: 0 });
        let sent = [Cursor::default(); MEMBERS_MAX];
        let received = sent.map(|row| (row, 0));
        self.tables.insert(peer, Box::new(ReceiptTables { sent, received }));
    }

    pub(super) fn remove_links(&mut self, peers: Members) {
        self.progress.remove(peers);
        self.tables.remove(peers);
    }

    /// Records that `peer` has sent a new batch, which has moved its cursor.
    pub(super) fn handle_batch(&mut self, members: &Membership, peer: u8) {
        self.progress[peer].here = members.peer(peer).cursor.next;
    }

    /// Acknowledges all that has arrived from `peer`.
    pub(super) fn send_ack(&mut self, cx: &mut NodeContext, members: &Membership, peer: u8) {
        let link = members.link(peer).id;
        let next = members.peer(peer).cursor.next;
        let sent = &mut self.tables[peer].sent;
        let others = self.progress.iter().filter(|(row, _)| *row != peer);
        let receipts = others.filter_map(|(row, &PeerProgress { origin, here, .. })| {
            let told = &mut sent[usize::from(row)];
            let is_new = told.incarnation != origin;
            let advance = here.saturating_sub(if is_new { 0 } else { told.next });
            (advance > 0).then(|| {
                *told = Cursor { incarnation: origin, next: here };
                Receipt { row, origin: is_new.then_some(origin), advance }
            })
        });
        cx.outbox.send(link, |out| write_receipts(out, next, receipts));
    }

    /// Takes in the receipts of `peer`.
    pub(super) fn handle_frame(&mut self, peer: u8, frame: &ReceiptsFrame<'_>) {
        for Receipt { row, origin, advance } in frame.receipts() {
            let (cursor, index) = &mut self.tables[peer].received[usize::from(row)];
            if let Some(incarnation) = origin {
                *cursor = Cursor { incarnation, next: 0 };
            }
            cursor.next = cursor.next.saturating_add(advance);
            let is_origin = |it: &PeerProgress| it.origin == cursor.incarnation;
            if !self.progress.get(*index).is_some_and(is_origin) {
                let Some(found) = self.progress.select(is_origin).iter().next() else { continue };
                *index = found;
            }
            let progress = &mut self.progress[*index];
            progress.elsewhere = progress.elsewhere.max(cursor.next);
        }
    }

    /// Returns whether a third node has a batch of `peer` that this node lacks.
    pub(super) fn lacks_batch_of(&self, members: &Membership, peer: u8) -> bool {
        members.peer(peer).cursor.next < self.progress[peer].elsewhere
    }
}
