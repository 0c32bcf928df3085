//! Exchanges usage with a peer of a release before 0.3.0, which cannot merge. Such a peer sends and
//! expects a *backlog*: the sender's own usage while the two were not linked.

use std::ops::Range;

use super::handle::Replica;
use crate::bucket::{ReplicatedBucket, saturated};
use crate::history::sum_rows;
use crate::model::{BacklogEntry, PARTS, TailRow};

impl Replica<'_> {
    /// Returns the usage of `origin` at `positions`, which must begin with a segment.
    pub fn collect_backlog(
        &self,
        now_ns: u64,
        origin: u64,
        positions: &Range<u64>,
    ) -> Vec<BacklogEntry> {
        let mut rows: Vec<_> = self.history.with_rows(|history| {
            let rows = (0..PARTS).flat_map(|part| history.rows(part));
            let wanted =
                rows.filter(|row| row.origin == origin && positions.contains(&row.position));
            wanted.map(|row| TailRow { position: 0, ..row }).collect()
        });
        sum_rows(&mut rows);
        let entry = |row: TailRow| {
            let ticks = |bucket: &ReplicatedBucket<'_>| {
                let (parameters, ticks) =
                    (bucket.parameters, bucket.parameters.signed_ticks(row.units));
                match parameters.level() {
                    Some(_) => ticks.min((parameters.full() - bucket.level()).max(0)),
                    None => ticks * i128::from(bucket.still_counts(row.when)),
                }
            };
            let ticks =
                self.plan.lock(now_ns, row.bucket.hash).read_replicated(row.bucket, ticks)?;
            (ticks != 0).then(|| BacklogEntry {
                bucket: row.bucket,
                ticks: self.to_rule_ticks(now_ns, row.bucket, saturated(ticks)),
                when: row.when,
            })
        };
        rows.into_iter().filter_map(entry).collect()
    }

    /// Applies a part of a peer's backlog. It gets no rows, because other nodes have the same usage
    /// in those of its batches.
    pub fn receive_backlog(&self, now_ns: u64, backlog_entries: &[BacklogEntry]) {
        let to_bucket = |entry: &BacklogEntry| BacklogEntry {
            ticks: self.to_bucket_ticks(now_ns, entry.bucket, entry.ticks),
            ..*entry
        };
        self.visit(
            now_ns,
            &backlog_entries.iter().map(to_bucket).collect::<Vec<_>>(),
            |entry| entry.bucket,
            |shard, &BacklogEntry { bucket, ticks, when }| {
                shard.with_room(bucket, ticks, |bucket| {
                    bucket.allow_debt(ticks.into());
                    bucket.charge_remote(ticks.into(), when);
                });
            },
        );
    }
}
