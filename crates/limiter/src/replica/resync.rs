//! Exchanges backlogs with a peer that returns.

use super::handle::Replica;
use crate::model::{Members, Sum};

impl Replica<'_> {
    /// Appends the backlog for `peer`, untimed entries first. Also assigns the entries to resync
    /// frames numbered from `seq`. Each frame has up to `per_frame` entries, either all timed or all
    /// untimed.
    pub fn collect_backlog(
        &self,
        now_ns: u64,
        peer: u8,
        mut seq: u64,
        per_frame: usize,
        out: &mut Vec<Sum>,
    ) {
        let (per_frame, mut framed) = (per_frame.max(1), Vec::new());
        for is_timed in [false, true] {
            let first = out.len();
            for mut shard in self.plan.lock_each(now_ns) {
                shard.drain();
                shard.for_each_unreplicated(|bucket, counter, unreplicated| {
                    if counter.is_some() != is_timed {
                        return;
                    }
                    framed.clear();
                    for (when, ticks) in unreplicated.backlog_for(counter, peer) {
                        framed.push((
                            seq.saturating_add(((out.len() - first) / per_frame) as u64),
                            when,
                            ticks,
                        ));
                        out.push(Sum { bucket, ticks, when });
                    }
                    unreplicated.mark_sent(peer, &framed);
                });
            }
            seq = seq.saturating_add((out.len() - first).div_ceil(per_frame) as u64);
        }
    }

    /// Applies a peer's backlog.
    pub fn receive_backlog(&self, now_ns: u64, sums: &[Sum]) {
        self.visit(
            now_ns,
            sums,
            |sum| sum.bucket,
            |shard, sum| {
                shard.with_room(sum.bucket, sum.ticks, |bucket| {
                    bucket.allow_debt(sum.ticks.into());
                    bucket.charge_remote(sum.ticks.into(), sum.when);
                });
            },
        );
    }

    /// Records that `peer` has received all of this node's batches and backlog entries numbered
    /// below `next`.
    pub fn trim_backlog(&self, now_ns: u64, peer: u8, next: u64) {
        for mut shard in self.plan.lock_each(now_ns) {
            shard.for_each_unreplicated(|_, _, it| it.received(peer, next));
        }
    }

    /// Discards the backlog for `peer`.
    pub fn discard_backlog(&self, peer: u8) {
        for mut shard in self.plan.lock_each(0) {
            shard.for_each_unreplicated(|_, _, it| it.forget(Members::only(peer)));
        }
    }
}
