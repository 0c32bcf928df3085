//! Reads the logs of sent and received batches, to find the usage that another node may lack.

use limiter::{Bucket, Members, Tail, When};

use super::received::{BatchId, ReceivedLog};
use super::sent::SentLog;
use crate::membership::ME;

/// How much some lost peers are known to have received.
#[derive(Debug)]
pub(super) struct LossEvidence<'a> {
    /// This node's incarnation.
    pub(super) incarnation: u64,
    /// Each lost peer, with its last acknowledgement.
    pub(super) lost: &'a [(u8, u64)],
    /// The same for each peer, lost or not, that has acknowledged its resync.
    pub(super) resynced: &'a [(u8, u64)],
    /// The lost peers probably lack the batches that arrived here from this time on.
    pub(super) silent_since_ns: u64,
    /// They may also lack the batches from this earlier time on.
    pub(super) doubtful_since_ns: u64,
}

/// The usage that lost peers may lack. [`limiter::Loss`] describes the lists.
#[derive(Debug, Default)]
pub(super) struct MissedUsage {
    pub(super) tail: Vec<Tail>,
    pub(super) fold: Vec<(Bucket, When, i64)>,
    pub(super) doubtful: Vec<(Bucket, When, i64)>,
    pub(super) all: Vec<(Bucket, i64)>,
}

impl MissedUsage {
    /// Collects the usage and marks its batches as unreplicated, so that each batch leaves the
    /// common level once. Usage that an operator has cancelled is in no level, and enters only
    /// `tail`.
    pub(super) fn collect(
        sent: &mut SentLog,
        received: &mut ReceivedLog,
        evidence: &LossEvidence<'_>,
        is_cancelled: impl Fn(Bucket, BatchId) -> bool,
    ) -> Self {
        let mut missed = Self::default();
        for batch in sent.iter_mut() {
            let seq = batch.seq;
            let Some(peers) = evidence.backlog_peers(seq) else { continue };
            let id = BatchId { index: ME, incarnation: evidence.incarnation, seq };
            let was_common = !std::mem::replace(&mut batch.is_unreplicated, true);
            for delta in batch.deltas.iter().filter(|delta| delta.spent != 0) {
                let (bucket, when, units) = (delta.bucket, delta.when, delta.spent);
                missed.tail.push(Tail { bucket, peers, seq, units, when });
                if !is_cancelled(bucket, id) {
                    missed.all.push((bucket, units));
                    missed.fold.extend(was_common.then_some((bucket, when, units)));
                }
            }
        }
        for batch in received.iter_mut().filter(|batch| evidence.may_lack(batch.id, batch.at_ns)) {
            let was_common = !std::mem::replace(&mut batch.is_unreplicated, true);
            let is_doubtful = batch.at_ns < evidence.silent_since_ns;
            let list = if is_doubtful { &mut missed.doubtful } else { &mut missed.fold };
            for (bucket, when, units) in batch.usage.iter() {
                if !is_cancelled(bucket, batch.id) {
                    missed.all.push((bucket, units));
                    list.extend(was_common.then_some((bucket, when, units)));
                }
            }
        }
        missed
    }
}

impl LossEvidence<'_> {
    /// Whether the lost peers may lack the batch `id`, which arrived here at `at_ns`. They have their
    /// own batches. If one of them lacks another's, the sender's group pays for that usage.
    fn may_lack(&self, id: BatchId, at_ns: u64) -> bool {
        at_ns >= self.doubtful_since_ns && self.lost.iter().all(|(peer, _)| *peer != id.index)
    }

    /// Returns the peers whose backlog gets the batch `seq`, unless every lost peer has it.
    ///
    /// They include the peers that acknowledged the batch, because such a peer may restart and load
    /// a snapshot that lacks it. Otherwise its next handshake removes the batch from the backlog.
    fn backlog_peers(&self, seq: u64) -> Option<Members> {
        let mut lacking = self.lost.iter().filter(|(_, acked)| seq >= *acked).peekable();
        lacking.peek()?;
        let having = self.resynced.iter().filter(|(_, acked)| seq < *acked);
        Some(lacking.chain(having).map(|(peer, _)| *peer).collect())
    }
}

/// Sums the usage of `bucket` in the logged batches for which `was_known` returns `false`.
pub(super) fn unknown_units(
    sent: &SentLog,
    received: &ReceivedLog,
    incarnation: u64,
    bucket: Bucket,
    was_known: impl Fn(BatchId) -> bool,
) -> i64 {
    let own = sent.iter().filter(|it| !was_known(BatchId { index: ME, incarnation, seq: it.seq }));
    let own = own.flat_map(|batch| &batch.deltas).map(|it| (it.bucket, it.when, it.spent));
    let theirs = received.iter().filter(|it| !was_known(it.id)).flat_map(|it| it.usage.iter());
    let usage = own.chain(theirs).filter(|(used, ..)| *used == bucket);
    usage.map(|(.., units)| units).fold(0, i64::saturating_add)
}

/// Records that all usage is in the common level again, because no member is missing.
pub(super) fn mark_replicated(sent: &mut SentLog, received: &mut ReceivedLog) {
    sent.iter_mut().for_each(|batch| batch.is_unreplicated = false);
    received.iter_mut().for_each(|batch| batch.is_unreplicated = false);
}

#[cfg(test)]
mod tests {
    use limiter::Delta;

    use super::*;

    const INCARNATION: u64 = 7;

    fn id(index: u8, seq: u64) -> BatchId {
        BatchId { index, incarnation: INCARNATION, seq }
    }

    fn delta(hash: u64, spent: i64) -> Delta {
        let bucket = Bucket { slot: 0, hash };
        Delta {
            bucket,
            spent,
            demand: 0,
            shift: 0,
            reserved: None,
            level: None,
            when: When::Untimed,
        }
    }

    fn evidence<'a>(
        lost: &'a [(u8, u64)],
        resynced: &'a [(u8, u64)],
        since_ns: u64,
    ) -> LossEvidence<'a> {
        LossEvidence {
            incarnation: INCARNATION,
            lost,
            resynced,
            silent_since_ns: since_ns,
            doubtful_since_ns: since_ns,
        }
    }

    fn units(list: &[(Bucket, When, i64)]) -> Vec<(u64, i64)> {
        list.iter().map(|(bucket, _, units)| (bucket.hash, *units)).collect()
    }

    #[test]
    fn batches_settle_in_order_and_leave_the_log_once_acknowledged() {
        let mut log = SentLog::default();
        for seq in [3, 5, 6] {
            log.push(seq, vec![delta(seq, 1)], seq, false);
        }
        let mut settled = Vec::new();
        log.settle(6, |deltas| settled.push(deltas[0].bucket.hash));
        log.settle(6, |_| panic!("settled twice"));
        assert_eq!(settled, [3, 5]);
        log.drop_below(4);
        assert_eq!(log.unacknowledged(0), (2, Some(5)));
        assert_eq!(log.unacknowledged(6), (1, Some(6)));
        assert_eq!(log.sent_ns(6), Some(5));
        log.drop_below(u64::MAX);
        assert_eq!(log.unacknowledged(0), (1, Some(6)), "an unsettled batch stays");
        log.settle(u64::MAX, |_| ());
        log.drop_below(u64::MAX);
        assert!(log.is_empty());
        assert_eq!(log.bytes(), 0);
    }

    #[test]
    fn each_batch_leaves_the_common_level_once() {
        let (mut log, mut received) = (SentLog::default(), ReceivedLog::default());
        log.push(0, vec![delta(1, 10)], 0, false);
        log.push(1, vec![delta(1, 20), delta(2, 0)], 0, true);
        received.push(100, id(4, 0), &[delta(3, 5)], false);
        received.push(200, id(4, 1), &[delta(3, 6)], false);
        let first = MissedUsage::collect(
            &mut log,
            &mut received,
            &evidence(&[(1, 1), (2, 0)], &[(1, 1), (3, 2)], 150),
            |_, _| false,
        );
        let tail: Vec<_> = first.tail.iter().map(|t| (t.seq, t.units, t.peers)).collect();
        let all = Members::only(1).with(2).with(3);
        assert_eq!(tail, [(0, 10, all), (1, 20, all)]);
        assert_eq!(units(&first.fold), [(1, 10), (3, 6)]);
        let all: Vec<_> = first.all.iter().map(|(bucket, units)| (bucket.hash, *units)).collect();
        assert_eq!(all, [(1, 10), (1, 20), (3, 6)]);
        let second =
            MissedUsage::collect(&mut log, &mut received, &evidence(&[(3, 0)], &[], 0), |_, _| {
                false
            });
        assert_eq!(units(&second.fold), [(3, 5)]);
        mark_replicated(&mut log, &mut received);
        let third = MissedUsage::collect(
            &mut log,
            &mut received,
            &evidence(&[(1, 1)], &[], 300),
            |_, _| false,
        );
        assert_eq!(units(&third.fold), [(1, 20)]);
    }

    #[test]
    fn the_batches_of_a_lost_peer_stay_in_the_common_level() {
        let (mut log, mut received) = (SentLog::default(), ReceivedLog::default());
        received.push(100, id(1, 0), &[delta(1, 200)], false);
        received.push(100, id(2, 0), &[delta(1, 3)], false);
        let lost = evidence(&[(1, 0)], &[], 100);
        let missed = MissedUsage::collect(&mut log, &mut received, &lost, |_, _| false);
        assert_eq!(units(&missed.fold), [(1, 3)]);
        assert_eq!(missed.all.len(), 1);
    }

    #[test]
    fn cancelled_usage_enters_only_the_backlog() {
        let (mut log, mut received) = (SentLog::default(), ReceivedLog::default());
        log.push(0, vec![delta(1, 10), delta(2, 7)], 100, false);
        log.push(1, vec![delta(1, -15)], 200, false);
        log.push(2, vec![delta(1, 1)], 201, false);
        received.push(100, id(2, 8), &[delta(1, 5), delta(2, 3)], false);
        received.push(201, id(2, 9), &[delta(1, 2)], false);
        let is_cancelled =
            |bucket: Bucket, it| bucket.hash == 1 && [id(ME, 0), id(ME, 1), id(2, 8)].contains(&it);
        let missed = MissedUsage::collect(
            &mut log,
            &mut received,
            &evidence(&[(1, 0)], &[], 0),
            is_cancelled,
        );
        let backlog: Vec<_> = missed.tail.iter().map(|tail| tail.units).collect();
        assert_eq!(backlog, [10, 7, -15, 1], "the backlog still gets everything");
        assert_eq!(units(&missed.fold), [(2, 7), (1, 1), (2, 3), (1, 2)]);
        assert_eq!(missed.all.len(), 4);
        let (one, two) = (Bucket { slot: 0, hash: 1 }, Bucket { slot: 0, hash: 2 });
        assert_eq!(unknown_units(&log, &received, INCARNATION, one, |it| is_cancelled(one, it)), 3);
        assert_eq!(
            unknown_units(&log, &received, INCARNATION, two, |it| is_cancelled(two, it)),
            10
        );
    }

    #[test]
    fn received_batches_expire_after_three_failure_timeouts() {
        const RETENTION_NS: u64 = 3_000_000_000;
        let mut received = ReceivedLog::new(crate::timeouts::PeerTimeouts::new(RETENTION_NS / 3));
        received.push(0, id(1, 0), &[delta(1, 1)], false);
        received.push(RETENTION_NS, id(1, 1), &[delta(1, 1)], false);
        assert_eq!(received.iter().count(), 2);
        received.expire(RETENTION_NS + 1);
        assert_eq!(received.iter().count(), 1);
        received.expire(3 * RETENTION_NS);
        assert_eq!(received.bytes(), 0);
    }
}
