//! Numbers and sends this node's batches, and tracks their acknowledgement.
//!
//! A batch occupies this node's shares until the reachable peers have acknowledged it. It *skips*
//! late ones, as long as a majority of all members has it. A skipped peer still gets every batch.

use std::sync::Arc;

use compact::{CompactSort, SortedMap};
use limiter::internals::{BatchPlace, BucketId, Delta, Members, RoundTrip, When, segment_end};
use wire::peer::{BATCH_DELTAS_MAX, BatchWriter};

use super::lateness::{LateTally, REACTION_NS, patience_ns};
use super::receipts::ReceiptExchange;
use super::sent::SentLog;
use crate::context::NodeContext;
use crate::link::limits::send_parameters;
use crate::link::membership::{Membership, PerLink};
use crate::link::stamps::broadcast_stamp;
use crate::output::{Channel, encode};
use crate::timeouts::budget_gap_ns;

/// The sequence number of a batch is its position. A process begins with this one.
const FIRST_POSITION: u64 = 1 << 40;

#[derive(Debug)]
pub(crate) struct BatchSender {
    /// The number of the next batch or resync frame.
    next_seq: u64,
    /// The number after that of the last batch, or 0.
    batches_end: u64,
    log: SentLog,
    peers: PerLink<PeerAcks>,
    /// The incarnation and the [distance](Self::distance_ns) of the last link of each member index.
    former_links: SortedMap<u8, (u64, u64)>,
    pub(super) receipts: ReceiptExchange,
}

impl Default for BatchSender {
    fn default() -> Self {
        Self {
            next_seq: FIRST_POSITION,
            batches_end: 0,
            log: SentLog::default(),
            peers: PerLink::default(),
            former_links: SortedMap::new(),
            receipts: ReceiptExchange::default(),
        }
    }
}

#[derive(Debug)]
struct PeerAcks {
    incarnation: u64,
    /// The peer has acknowledged every batch below this number.
    acked: u64,
    /// The smoothed time from a batch to its acknowledgement, once measured.
    rtt_ns: Option<u64>,
    /// The shortest such time, or that of the handshake.
    least_rtt_ns: u64,
    tally: LateTally,
}

impl BatchSender {
    pub(crate) fn next_seq(&self) -> u64 {
        self.next_seq
    }

    pub(crate) fn log(&self) -> &SentLog {
        &self.log
    }

    pub(super) fn log_mut(&mut self) -> &mut SentLog {
        &mut self.log
    }

    /// Returns how many batches `peer` has not acknowledged, and when the oldest was sent.
    pub(crate) fn unacknowledged(&self, peer: u8) -> (usize, Option<u64>) {
        self.log.unacknowledged(self.peers[peer].acked)
    }

    /// Returns the smoothed time from a batch to its acknowledgement, once measured.
    pub(crate) fn rtt_ns(&self, peer: u8) -> Option<u64> {
        self.peers[peer].rtt_ns
    }

    /// Returns the round trip to `peer`. Until a batch is acknowledged, the handshake gives an
    /// estimate but no lower bound, because nodes are busy when they start.
    pub(crate) fn round_trip(&self, peer: u8) -> RoundTrip {
        let PeerAcks { rtt_ns, least_rtt_ns, .. } = self.peers[peer];
        match rtt_ns {
            Some(smoothed_ns) => RoundTrip { least_ns: self.distance_ns(peer), smoothed_ns },
            None => RoundTrip { least_ns: 0, smoothed_ns: least_rtt_ns },
        }
    }

    /// Returns the least round trip to the process of `peer`, on any link. A link that begins during
    /// an overload measures only queues, and a window for that round trip would keep them full.
    pub(crate) fn distance_ns(&self, peer: u8) -> u64 {
        let PeerAcks { incarnation, least_rtt_ns, .. } = self.peers[peer];
        let former = self.former_links.get(&peer).filter(|(former, _)| *former == incarnation);
        former.map_or(least_rtt_ns, |(_, former_ns)| least_rtt_ns.min(*former_ns))
    }

    /// Returns the percentage of recent batches that `peer` has acknowledged late, if known.
    pub(crate) fn late_percent(&self, now_ns: u64, peer: u8) -> Option<u64> {
        self.peers[peer].tally.percent(now_ns)
    }

    /// Returns the units of `bucket` that are no longer in flight, but that a skipped peer may lack.
    pub(crate) fn skipped_units(&self, members: &Membership, bucket: BucketId) -> i64 {
        self.log.freed_units(self.lowest_ack(members.reachable()), bucket)
    }

    /// Returns when another peer may become late, if a share is waiting for that.
    pub(crate) fn due_ns(&self, cx: &NodeContext, members: &Membership) -> Option<u64> {
        if !self.has_waiting() || self.spare_peers(cx, members) == 0 {
            return None;
        }
        let times = members.reachable().iter().filter_map(|peer| self.late_ns(peer));
        times.filter(|late_ns| *late_ns > cx.now_ns).min()
    }

    /// Skips the peers that have become late, or whose missing batch has arrived.
    pub(crate) fn poll(&mut self, cx: &mut NodeContext, members: &Membership) {
        if self.has_waiting() && !self.late(cx.now_ns, members).is_empty() {
            self.free_acknowledged(cx, members);
        }
    }

    /// Returns whether any batch still occupies a share.
    fn has_waiting(&self) -> bool {
        self.log.freed_end() < self.batches_end
    }

    /// Returns the `peers` that have left more of this node's deltas unacknowledged for `for_ns` than
    /// the `window` allows at their distance.
    pub(crate) fn queueing(
        &self,
        now_ns: u64,
        peers: Members,
        for_ns: u64,
        window: impl Fn(u64) -> u64,
    ) -> Members {
        if self.log.deltas_between(0, now_ns) <= window(0) {
            return Members::EMPTY;
        }
        let sent_ns = now_ns.saturating_sub(for_ns);
        let has_queue = |peer: &u8| {
            self.log.deltas_between(self.peers[*peer].acked, sent_ns)
                > window(self.distance_ns(*peer))
        };
        peers.iter().filter(has_queue).collect()
    }

    /// Returns the slowest peer if the log exceeds its bound.
    pub(crate) fn overflowing_peer(&self) -> Option<u8> {
        if !self.log.is_full() {
            return None;
        }
        self.peers.iter().min_by_key(|(_, acks)| acks.acked).map(|(peer, _)| peer)
    }

    /// Returns each of `peers` with its last acknowledgement.
    pub(super) fn acked_by(&self, peers: Members) -> impl Iterator<Item = (u8, u64)> {
        let selected = self.peers.iter().filter(move |(peer, _)| peers.contains(*peer));
        selected.map(|(peer, acks)| (peer, acks.acked))
    }

    pub(super) fn add_link(&mut self, members: &Membership, peer: u8, handshake_rtt_ns: u64) {
        let (acked, least_rtt_ns) = (self.next_seq, handshake_rtt_ns);
        let tally = LateTally::new(members.link(peer).since_ns);
        let incarnation = members.link(peer).greeting.incarnation;
        self.peers.insert(peer, PeerAcks { incarnation, acked, rtt_ns: None, least_rtt_ns, tally });
        self.receipts.add_link(members, peer);
    }

    pub(super) fn remove_links(&mut self, peers: Members) {
        for peer in peers.intersection(self.peers.members()).iter() {
            self.former_links.insert(peer, (self.peers[peer].incarnation, self.distance_ns(peer)));
        }
        self.peers.remove(peers);
        self.receipts.remove_links(peers);
    }

    /// Divides `deltas` into batches, records those in the history, and returns their numbers.
    pub(super) fn record(&mut self, cx: &NodeContext, deltas: &[Delta]) -> Vec<u64> {
        deltas.chunks(BATCH_DELTAS_MAX).map(|batch| self.record_batch(cx, batch)).collect()
    }

    fn record_batch(&mut self, cx: &NodeContext, batch: &[Delta]) -> u64 {
        let seq = self.next_seq;
        (self.next_seq, self.batches_end) = (seq + 1, seq + 1);
        let place = BatchPlace { origin: cx.incarnation, previous: 0, positions: seq..seq + 1 };
        cx.limiter.replica().record(cx.now_ns, &place, batch);
        seq
    }

    /// Records and sends a batch without deltas.
    pub(super) fn send_empty(&mut self, cx: &mut NodeContext, members: &Membership) {
        let seq = self.record_batch(cx, &[]);
        send_batch(cx, members, seq, &[]);
        self.send(cx, members, &[seq], Vec::new());
    }

    /// Sends the recorded batches to every linked peer, and logs them until all have acknowledged.
    pub(super) fn send(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        seqs: &[u64],
        deltas: Vec<Delta>,
    ) {
        for (seq, batch) in seqs.iter().zip(deltas.chunks(BATCH_DELTAS_MAX)) {
            send_batch(cx, members, *seq, batch);
        }
        cx.counts.deltas_sent += deltas.len() as u64;
        let is_unreplicated = !members.is_whole();
        let times = (cx.now_ns, budget_gap_ns(members.size()));
        if let [seq] = seqs {
            // The usual case needs no copy.
            self.log.push(*seq, deltas, times, is_unreplicated);
        } else {
            for (seq, batch) in seqs.iter().zip(deltas.chunks(BATCH_DELTAS_MAX)) {
                self.log.push(*seq, batch.to_vec(), times, is_unreplicated);
            }
        }
        self.free_acknowledged(cx, members);
    }

    /// Moves on to the next segment.
    pub(crate) fn skip_segment(&mut self, cx: &NodeContext) {
        let positions = self.next_seq..segment_end(self.next_seq + 1);
        self.next_seq = positions.end;
        cx.limiter.replica().record(
            cx.now_ns,
            &BatchPlace { origin: cx.incarnation, previous: 0, positions },
            &[],
        );
    }

    /// Returns the number for a resync frame, and the number after the last batch.
    pub(crate) fn number_resync(&mut self) -> (u64, u64) {
        self.next_seq += 1;
        (self.next_seq - 1, self.batches_end)
    }

    pub(super) fn handle_ack(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        next: u64,
    ) {
        // A peer cannot acknowledge a batch that was never sent.
        let next = next.min(self.next_seq);
        let acks = &mut self.peers[peer];
        if next <= acks.acked {
            return;
        }
        // A peer that is loading a snapshot is slow for a good reason.
        if members.reachable().contains(peer) {
            for due_ns in self.log.due_ns(acks.acked..next) {
                acks.tally.add(cx.now_ns, cx.now_ns >= due_ns + patience_ns(acks.least_rtt_ns));
            }
        }
        acks.acked = next;
        let linked_ns = members.link(peer).since_ns;
        if let Some(sent_ns) = self.log.sent_ns(next).filter(|sent_ns| *sent_ns >= linked_ns) {
            let sample_ns = cx.elapsed_ns(sent_ns);
            // Each sample weighs one eighth, as in TCP.
            let smoothed = |old_ns: u64| old_ns - old_ns / 8 + sample_ns / 8;
            acks.rtt_ns = Some(acks.rtt_ns.map_or(sample_ns, smoothed));
            acks.least_rtt_ns = acks.least_rtt_ns.min(sample_ns);
        }
        self.free_acknowledged(cx, members);
    }

    /// Frees the shares of the batches that every awaited peer has acknowledged, and drops those
    /// that every linked peer has acknowledged. Without such peers, that is every batch.
    pub(super) fn free_acknowledged(&mut self, cx: &mut NodeContext, members: &Membership) {
        let spare = self.spare_peers(cx, members);
        let late = if spare == 0 { Members::EMPTY } else { self.late(cx.now_ns, members) };
        let mut skipped: Vec<_> =
            late.iter().filter(|peer| !self.receipts.lacks_batch_of(members, *peer)).collect();
        skipped.compact_sort_by_key(|peer| self.peers[*peer].acked);
        skipped.truncate(spare);
        let end = self.lowest_ack(members.reachable().minus(skipped.into_iter().collect()));

        // The buckets must set these peers' part aside before any share is free again.
        let freed_end = end.max(self.log.freed_end());
        let behind = late.iter().filter(|peer| self.peers[*peer].acked < freed_end);
        cx.conditions.skipped_peers = parts_aside(cx, members, behind.collect());
        cx.publish_conditions();

        self.log.free_acknowledged(self.lowest_ack(members.reachable()), |deltas| free(cx, deltas));
        self.log.free_acknowledged(end, |deltas| {
            cx.counts.skips += 1;
            free(cx, deltas);
        });
        self.log.drop_below(self.lowest_ack(self.peers.members()));
    }

    /// Returns how many peers a batch may skip. The rest, with this node, stay a majority.
    fn spare_peers(&self, cx: &NodeContext, members: &Membership) -> usize {
        let may_skip = !cx.config.waits_for_late_peers;
        if may_skip { members.reached().saturating_sub(members.size() / 2 + 1) } else { 0 }
    }

    /// Returns the reachable peers that are late.
    fn late(&self, now_ns: u64, members: &Membership) -> Members {
        // In a healthy cluster, even the oldest batch is too young for that.
        if self.log.due_ns(0..u64::MAX).next().is_none_or(|ns| now_ns < ns + REACTION_NS) {
            return Members::EMPTY;
        }
        let is_late = |peer: &u8| self.late_ns(*peer).is_some_and(|late_ns| late_ns <= now_ns);
        members.reachable().iter().filter(is_late).collect()
    }

    /// Returns from when `peer` is late, if it has yet to acknowledge a batch.
    fn late_ns(&self, peer: u8) -> Option<u64> {
        let PeerAcks { acked, least_rtt_ns, .. } = self.peers[peer];
        Some(self.log.due_ns(acked..u64::MAX).next()? + patience_ns(least_rtt_ns))
    }

    fn lowest_ack(&self, peers: Members) -> u64 {
        self.acked_by(peers).map(|(_, acked)| acked).fold(u64::MAX, u64::min)
    }
}

/// Sends a batch with its parameters to every linked peer.
fn send_batch(cx: &mut NodeContext, members: &Membership, seq: u64, deltas: &[Delta]) {
    let links = members.links().map(|(_, link)| link.id);
    send_parameters(cx, links, Channel::Ordered, deltas.iter().map(|delta| delta.bucket));
    if cx.has_slots && deltas.iter().any(|delta| matches!(delta.when, When::At { .. })) {
        broadcast_stamp(cx, members);
    }
    if !members.linked().is_empty() {
        members.broadcast(cx, &encode_batch(seq, cx.now_ns, deltas));
    }
    cx.counts.batches_sent += 1;
}

/// Returns for how many members a denied key leaves a part of its burst alone.
///
/// A `skipped` peer that has given up on this node spends its partition quota, and with that a part
/// of the refill. From the moment that it may have, such keys pause until this node notices too.
fn parts_aside(cx: &NodeContext, members: &Membership, skipped: Members) -> usize {
    let may_have_split =
        |peer| cx.elapsed_ns(members.link(peer).heard_ns) >= cx.usual_timeouts().given_up_ns();
    if skipped.iter().any(may_have_split) { members.reached() } else { skipped.len() }
}

/// Takes a batch out of this node's shares, and wakes the checks that wait for its buckets.
fn free(cx: &mut NodeContext, deltas: &[Delta]) {
    cx.limiter.replica().acknowledged(cx.now_ns, deltas);
    cx.outbox.wake(deltas.iter().map(|delta| delta.bucket).collect());
}

fn encode_batch(seq: u64, now_ns: u64, deltas: &[Delta]) -> Arc<[u8]> {
    encode(|out| {
        let mut writer = BatchWriter::new(out, seq, now_ns);
        assert_eq!(writer.spends(deltas), deltas.len(), "`BATCH_DELTAS_MAX` deltas always fit");
        writer.finish();
    })
}
