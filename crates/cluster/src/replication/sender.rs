//! Numbers and sends this node's batches and backlogs, and tracks their acknowledgement.

use std::sync::Arc;

use limiter::{Delta, Members, RoundTrip, When};
use wire::peer::{BATCH_DELTAS_MAX, BatchWriter, RESYNC_SUMS_MAX, write_resync, write_timed_sums};

use super::credit::Credits;
use super::prepaid::Prepaid;
use super::sent::SentLog;
use crate::Channel;
use crate::context::NodeContext;
use crate::limits::send_parameters;
use crate::membership::{Membership, PerLink};
use crate::output::encode;

#[derive(Debug, Default)]
pub(crate) struct BatchSender {
    /// The number of the next batch or resync frame.
    next_seq: u64,
    /// The number after that of the last batch.
    batches_end: u64,
    log: SentLog,
    peers: PerLink<PeerAcks>,
}

#[derive(Debug)]
struct PeerAcks {
    /// The peer has acknowledged every batch below this number.
    acked: u64,
    /// The smoothed time from a batch to its acknowledgement, once measured.
    rtt_ns: Option<u64>,
    /// The shortest such time, or that of the handshake.
    least_rtt_ns: u64,
    /// Present if the peer cannot decode reservations.
    prepaid: Option<Prepaid>,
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
            Some(smoothed_ns) => RoundTrip { least_ns: least_rtt_ns, smoothed_ns },
            None => RoundTrip { least_ns: 0, smoothed_ns: least_rtt_ns },
        }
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
        let prepaid = (!members.link(peer).greeting.reads_reservations).then(Prepaid::default);
        let (acked, least_rtt_ns) = (self.next_seq, handshake_rtt_ns);
        let acks = PeerAcks { acked, rtt_ns: None, least_rtt_ns, prepaid };
        self.peers.insert(peer, acks);
    }

    pub(super) fn remove_links(&mut self, peers: Members) {
        self.peers.remove(peers);
    }

    /// Sends nonempty `deltas` to every linked peer, and logs them until all have acknowledged.
    pub(super) fn send_usage(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        credits: &mut Credits,
        deltas: Vec<Delta>,
    ) {
        let first_seq = self.next_seq;
        for batch in deltas.chunks(BATCH_DELTAS_MAX) {
            let notices = credits.batch_notices(self.next_seq, batch);
            self.send_batch(cx, members, &notices, batch);
        }
        // This follows the last batch, because one bucket's deltas may span two batches.
        credits.mark_announced(deltas.iter().map(|delta| delta.bucket));
        cx.counts.deltas_sent += deltas.len() as u64;
        let is_unreplicated = !members.is_whole();
        if deltas.len() <= BATCH_DELTAS_MAX {
            // The usual case needs no copy.
            self.log.push(first_seq, deltas, cx.now_ns, is_unreplicated);
        } else {
            for (seq, batch) in (first_seq..).zip(deltas.chunks(BATCH_DELTAS_MAX)) {
                self.log.push(seq, batch.to_vec(), cx.now_ns, is_unreplicated);
            }
        }
        self.settle(cx, members);
    }

    /// Sends deltas that carry only levels. The log gets empty batches, as no usage is in flight.
    pub(super) fn send_levels(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        levels: &[Delta],
    ) {
        for batch in levels.chunks(BATCH_DELTAS_MAX) {
            self.log.push(self.next_seq, Vec::new(), cx.now_ns, false);
            self.send_batch(cx, members, &[], batch);
        }
    }

    /// Sends `peer` its backlog, and returns the number of the last resync frame.
    pub(super) fn send_backlog(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        credits: &Credits,
        peer: u8,
    ) -> u64 {
        let (now_ns, link) = (cx.now_ns, members.link(peer).id);
        let mut sums = Vec::new();
        cx.limiter.replica().collect_backlog(
            now_ns,
            peer,
            self.next_seq,
            RESYNC_SUMS_MAX,
            &mut sums,
        );
        cx.counts.sums_sent += sums.len() as u64;
        // The limiter has assigned the sums to frames in the same way: untimed first, never mixed.
        let (untimed, timed) = sums.split_at(sums.partition_point(|sum| sum.when == When::Untimed));
        let none = &[][..];
        let untimed = untimed.chunks(RESYNC_SUMS_MAX).map(|sums| (sums, none));
        let timed = timed.chunks(RESYNC_SUMS_MAX).map(|sums| (none, sums));
        // An empty backlog takes one frame too.
        let empty = sums.is_empty().then_some((none, none));
        let mut frames = untimed.chain(timed).chain(empty).peekable();
        while let Some((untimed, timed)) = frames.next() {
            let seq = self.next_seq;
            self.next_seq += 1;
            send_parameters(cx, [link], Channel::Ordered, untimed.iter().map(|sum| sum.bucket));
            for notice in credits.resync_notices(seq, untimed.iter().chain(timed)) {
                cx.outbox.send_frame(link, Channel::Ordered, notice);
            }
            cx.outbox.send_list(link, Channel::Ordered, timed, |out, sums| {
                write_timed_sums(out, seq, now_ns, sums)
            });
            cx.outbox.send(link, |out| {
                write_resync(out, (seq, self.batches_end), frames.peek().is_none(), untimed);
            });
            cx.counts.heals_sent += 1;
        }
        self.peers[peer].acked = self.next_seq;
        self.next_seq - 1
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
        acks.acked = next;
        let linked_ns = members.link(peer).since_ns;
        if let Some(sent_ns) = self.log.sent_ns(next).filter(|sent_ns| *sent_ns >= linked_ns) {
            let sample_ns = cx.elapsed_ns(sent_ns);
            // Each sample weighs one eighth, as in TCP.
            let smoothed = |old_ns: u64| old_ns - old_ns / 8 + sample_ns / 8;
            acks.rtt_ns = Some(acks.rtt_ns.map_or(sample_ns, smoothed));
            acks.least_rtt_ns = acks.least_rtt_ns.min(sample_ns);
        }
        self.settle(cx, members);
    }

    /// Frees the shares of the batches that every reachable peer has acknowledged, and drops those
    /// that every linked peer has acknowledged. Without such peers, that is every batch.
    pub(super) fn settle(&mut self, cx: &mut NodeContext, members: &Membership) {
        let lowest = |peers| self.acked_by(peers).map(|(_, acked)| acked).fold(u64::MAX, u64::min);
        let (by_reachable, by_linked) = (lowest(members.reachable()), lowest(members.linked()));
        self.log.settle(by_reachable, |deltas| {
            cx.limiter.replica().acknowledged(cx.now_ns, deltas);
            cx.outbox.wake(deltas.iter().map(|delta| delta.bucket).collect());
        });
        self.log.drop_below(by_linked);
    }

    /// Sends the next batch with its preambles to every linked peer.
    fn send_batch(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        notices: &[Arc<[u8]>],
        deltas: &[Delta],
    ) {
        let (seq, now_ns) = (self.next_seq, cx.now_ns);
        let links = members.links().map(|(_, link)| link.id);
        send_parameters(cx, links, Channel::Ordered, deltas.iter().map(|delta| delta.bucket));
        notices.iter().for_each(|notice| members.broadcast(cx, notice));
        let mut shared = None;
        for (peer, acks) in self.peers.iter_mut() {
            let frame = match &mut acks.prepaid {
                Some(prepaid) if deltas.iter().any(|delta| delta.reserved.is_some()) => {
                    let deltas: Vec<_> = deltas.iter().map(|it| prepaid.translate(*it)).collect();
                    encode_batch(seq, now_ns, &deltas)
                }
                _ => Arc::clone(shared.get_or_insert_with(|| encode_batch(seq, now_ns, deltas))),
            };
            cx.outbox.send_frame(members.link(peer).id, Channel::Ordered, frame);
        }
        self.next_seq += 1;
        self.batches_end = self.next_seq;
        cx.counts.batches_sent += 1;
    }
}

fn encode_batch(seq: u64, now_ns: u64, deltas: &[Delta]) -> Arc<[u8]> {
    encode(|out| {
        let mut writer = BatchWriter::new(out, seq, now_ns);
        assert_eq!(writer.spends(deltas), deltas.len(), "`BATCH_DELTAS_MAX` deltas always fit");
        writer.finish();
    })
}
