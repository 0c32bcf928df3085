//! Reads the logs of sent and received batches, to find the usage that a lost peer may lack. That
//! usage must come off this group's partition quota in full.

use limiter::internals::{BucketId, When};

use super::received::ReceivedLog;
use super::sent::SentLog;

/// How much some lost peers are known to have received.
#[derive(Debug)]
pub(super) struct LossEvidence<'a> {
    /// Each lost peer, with its last acknowledgement.
    pub(super) lost: &'a [(u8, u64)],
    /// The lost peers may lack the batches that arrived here from this time on.
    pub(super) since_ns: u64,
}

/// The usage that lost peers may lack. [`limiter::internals::Loss`] describes the lists.
#[derive(Debug, Default)]
pub(super) struct MissedUsage {
    pub(super) fold: Vec<(BucketId, When, i64)>,
    pub(super) all: Vec<(BucketId, i64)>,
}

impl MissedUsage {
    /// Collects the usage and marks its batches as unreplicated, so that each batch leaves the
    /// common level once.
    pub(super) fn collect(
        sent: &mut SentLog,
        received: &mut ReceivedLog,
        evidence: &LossEvidence<'_>,
    ) -> Self {
        let mut missed = Self::default();
        // The lost peers have their own batches. If one of them lacks another's, the sender's group
        // pays for that usage.
        let is_other = |sender: u8| evidence.lost.iter().all(|(peer, _)| *peer != sender);
        // A local reset cancels usage that has arrived, so that usage comes first.
        for batch in
            received.iter_mut().filter(|it| it.at_ns >= evidence.since_ns && is_other(it.peer))
        {
            missed.add(&mut batch.is_unreplicated, batch.usage.iter());
        }
        for batch in
            sent.iter_mut().filter(|it| evidence.lost.iter().any(|(_, acked)| it.seq >= *acked))
        {
            let usage = batch.deltas.iter().filter(|it| it.spent != 0);
            missed.add(&mut batch.is_unreplicated, usage.map(|it| (it.bucket, it.when, it.spent)));
        }
        missed
    }

    fn add(
        &mut self,
        is_unreplicated: &mut bool,
        usage: impl Iterator<Item = (BucketId, When, i64)>,
    ) {
        let was_common = !std::mem::replace(is_unreplicated, true);
        for (bucket, when, units) in usage {
            self.all.push((bucket, units));
            self.fold.extend(was_common.then_some((bucket, when, units)));
        }
    }
}

/// Records that all usage is in the common level again, because no member is missing.
pub(super) fn mark_replicated(sent: &mut SentLog, received: &mut ReceivedLog) {
    sent.iter_mut().for_each(|batch| batch.is_unreplicated = false);
    received.iter_mut().for_each(|batch| batch.is_unreplicated = false);
}

#[cfg(test)]
mod tests {
    use limiter::internals::{Delta, PackedUsage};

    use super::*;

    fn delta(hash: u64, spent: i64) -> Delta {
        let bucket = BucketId { rule_number: 0, hash };
        Delta {
            bucket,
            spent,
            demand: 0,
            shift: 0,
            earmarked: None,
            level: None,
            when: When::Untimed,
        }
    }

    fn units(list: &[(BucketId, When, i64)]) -> Vec<(u64, i64)> {
        list.iter().map(|(bucket, _, units)| (bucket.hash, *units)).collect()
    }

    #[test]
    fn batches_are_freed_in_order_and_leave_the_log_once_acknowledged() {
        let mut log = SentLog::default();
        for seq in [3, 5, 6] {
            log.push(seq, vec![delta(seq, 1)], (seq, 0), false);
        }
        let mut freed = Vec::new();
        log.free_acknowledged(6, |deltas| freed.push(deltas[0].bucket.hash));
        log.free_acknowledged(6, |_| panic!("freed twice"));
        assert_eq!(freed, [3, 5]);
        log.drop_below(4);
        assert_eq!(log.unacknowledged(0), (2, Some(5)));
        assert_eq!(log.unacknowledged(6), (1, Some(6)));
        assert_eq!(log.sent_ns(6), Some(5));
        log.drop_below(u64::MAX);
        assert_eq!(log.unacknowledged(0), (1, Some(6)), "a batch that is not freed stays");
        log.free_acknowledged(u64::MAX, |_| ());
        log.drop_below(u64::MAX);
        assert!(log.is_empty());
        assert_eq!(log.bytes(), 0);
    }

    #[test]
    fn each_batch_leaves_the_common_level_once() {
        let (mut log, mut received) = (SentLog::default(), ReceivedLog::default());
        log.push(0, vec![delta(1, 10)], (0, 0), false);
        log.push(1, vec![delta(1, 20), delta(2, 0)], (0, 0), true);
        received.push(100, 4, PackedUsage::new(&[delta(3, 5)]), false);
        received.push(200, 4, PackedUsage::new(&[delta(3, 6)]), false);
        let evidence = |lost, since_ns| LossEvidence { lost, since_ns };
        let first =
            MissedUsage::collect(&mut log, &mut received, &evidence(&[(1, 1), (2, 0)], 150));
        assert_eq!(units(&first.fold), [(3, 6), (1, 10)]);
        let all: Vec<_> = first.all.iter().map(|(bucket, units)| (bucket.hash, *units)).collect();
        assert_eq!(all, [(3, 6), (1, 10), (1, 20)]);
        let second = MissedUsage::collect(&mut log, &mut received, &evidence(&[(3, 0)], 0));
        assert_eq!(units(&second.fold), [(3, 5)]);
        mark_replicated(&mut log, &mut received);
        let third = MissedUsage::collect(&mut log, &mut received, &evidence(&[(1, 1)], 300));
        assert_eq!(units(&third.fold), [(1, 20)]);
    }

    #[test]
    fn the_batches_of_a_lost_peer_stay_in_the_common_level() {
        let (mut log, mut received) = (SentLog::default(), ReceivedLog::default());
        received.push(100, 1, PackedUsage::new(&[delta(1, 200)]), false);
        received.push(100, 2, PackedUsage::new(&[delta(1, 3)]), false);
        let missed = MissedUsage::collect(
            &mut log,
            &mut received,
            &LossEvidence { lost: &[(1, 0)], since_ns: 100 },
        );
        assert_eq!(units(&missed.fold), [(1, 3)]);
        assert_eq!(missed.all.len(), 1);
    }

    #[test]
    fn received_batches_expire_after_three_failure_timeouts() {
        const RETENTION_NS: u64 = 3_000_000_000;
        let timeouts = crate::timeouts::PeerTimeouts::new(RETENTION_NS / 3);
        let mut received = ReceivedLog::default();
        received.push(0, 1, PackedUsage::new(&[delta(1, 1)]), false);
        received.push(RETENTION_NS, 1, PackedUsage::new(&[delta(1, 1)]), false);
        received.expire(RETENTION_NS, timeouts);
        assert_eq!(received.iter().count(), 2);
        received.expire(RETENTION_NS + 1, timeouts);
        assert_eq!(received.iter().count(), 1);
        received.expire(3 * RETENTION_NS, timeouts);
        assert_eq!(received.bytes(), 0);
    }
}
