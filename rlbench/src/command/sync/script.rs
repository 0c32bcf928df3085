//! The batches of the scripted peers.
//!
//! Every host gets the same load, so the real member's own batches show what its peers would send.
//! A script repeats them with other keys. It thus follows the steps and the deltas of whichever
//! version is measured.

use std::ops::Range;

use limiter::internals::{BucketId, Delta, part_of};
use load_test::clock::NS_PER_S;
use load_test::convert::to_usize;
use load_test::error::BenchError;

/// The length of a recording: five sync intervals.
pub(super) const RECORDING_NS: u64 = NS_PER_S;

/// A batch of the real member.
#[derive(Debug)]
pub(super) struct RecordedBatch {
    /// The time since the start of the recording.
    pub(super) at_ns: u64,
    pub(super) deltas: Vec<Delta>,
}

/// The buckets of all keys in all limits. Those of one limit and part are adjacent.
#[derive(Debug)]
pub(super) struct BucketTable(Vec<BucketId>);

impl BucketTable {
    pub(super) fn new(mut buckets: Vec<BucketId>) -> Self {
        buckets.sort_unstable_by_key(|it| (group_of(*it), it.hash));
        Self(buckets)
    }

    fn place(&self, delta: Delta) -> Option<PreparedDelta> {
        let group = group_of(delta.bucket);
        let start = self.0.partition_point(|it| group_of(*it) < group);
        let end = self.0.partition_point(|it| group_of(*it) <= group);
        let index = self.0[start..end].binary_search(&delta.bucket).ok()?;
        // Nobody would end an earmark of another key.
        let delta = Delta { earmarked: None, ..delta };
        Some(PreparedDelta { delta, group: start..end, index })
    }
}

/// A sync round goes through the hash space in order, which saves the receiver locks and cache
/// misses. A substitute from the same part keeps that order.
fn group_of(bucket: BucketId) -> (u16, u16) {
    (bucket.rule_number, part_of(bucket.hash))
}

/// A loop of batches.
#[derive(Debug)]
pub(super) struct Script {
    table: BucketTable,
    batches: Vec<PreparedBatch>,
    lap_ns: u64,
}

#[derive(Debug)]
struct PreparedBatch {
    /// The time since the start of the lap.
    at_ns: u64,
    deltas: Vec<PreparedDelta>,
}

#[derive(Debug)]
struct PreparedDelta {
    delta: Delta,
    /// The place of its substitutes in the table, and its own place among them.
    group: Range<usize>,
    index: usize,
}

/// Where one peer is in a script.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScriptCursor {
    lap_start_ns: u64,
    next: usize,
}

impl Script {
    /// Prepares `recording`, and stretches its time so that it spends exactly `units_per_s` in the
    /// first limit. A sampled monthly quota leaves most of its units out, so the sum would be too low.
    ///
    /// # Errors
    /// Fails if it has no usage, or a bucket that `table` lacks.
    pub(super) fn new(
        recording: Vec<RecordedBatch>,
        table: BucketTable,
        units_per_s: u64,
    ) -> Result<Self, BenchError> {
        let deltas = recording.iter().flat_map(|batch| &batch.deltas);
        let of_first_limit = deltas.filter(|delta| delta.bucket.rule_number == 0);
        let units: u64 = of_first_limit.map(|delta| delta.spent.unsigned_abs()).sum();
        if units == 0 {
            return Err(BenchError::new("the member sent no usage in a second; raise `--checks`"));
        }
        let lap_ns = units * NS_PER_S / units_per_s;
        let prepare = |batch: RecordedBatch| {
            let at_ns = u128::from(batch.at_ns) * u128::from(lap_ns) / u128::from(RECORDING_NS);
            let at_ns = u64::try_from(at_ns).expect("a batch lies within its lap");
            let deltas = batch.deltas.into_iter().map(|delta| table.place(delta));
            Some(PreparedBatch { at_ns, deltas: deltas.collect::<Option<_>>()? })
        };
        let batches = recording.into_iter().map(prepare).collect::<Option<_>>();
        let batches = batches.ok_or_else(|| {
            BenchError::new("the member hashes its keys differently; use a matching rlbench")
        })?;
        Ok(Self { table, batches, lap_ns })
    }

    /// Returns a cursor that enters the loop at `now_ns`, at a phase that `draw` chooses.
    pub(super) fn enter(&self, now_ns: u64, draw: u64) -> ScriptCursor {
        let phase_ns = draw % self.lap_ns;
        let next = self.batches.partition_point(|batch| batch.at_ns < phase_ns);
        self.wrapped(ScriptCursor { lap_start_ns: now_ns.saturating_sub(phase_ns), next })
    }

    /// Returns when the batch at `cursor` is due.
    pub(super) fn due_ns(&self, cursor: ScriptCursor) -> u64 {
        cursor.lap_start_ns + self.batches[cursor.next].at_ns
    }

    /// Returns the batch at `cursor` with the keys that `draw` chooses, and moves on.
    pub(super) fn take(&self, cursor: &mut ScriptCursor, draw: u64) -> Vec<Delta> {
        // One shift for the whole batch gives different buckets different substitutes.
        let shift = to_usize(draw >> 33);
        let substitute = |prepared: &PreparedDelta| {
            let group = &self.table.0[prepared.group.clone()];
            Delta { bucket: group[(prepared.index + shift) % group.len()], ..prepared.delta }
        };
        let deltas = self.batches[cursor.next].deltas.iter().map(substitute).collect();
        *cursor = self.wrapped(ScriptCursor { next: cursor.next + 1, ..*cursor });
        deltas
    }

    fn wrapped(&self, cursor: ScriptCursor) -> ScriptCursor {
        if cursor.next < self.batches.len() {
            return cursor;
        }
        ScriptCursor { lap_start_ns: cursor.lap_start_ns + self.lap_ns, next: 0 }
    }
}

/// Returns a delta of a token bucket that has only usage.
pub(super) fn usage(bucket: BucketId, spent: i64) -> Delta {
    let when = limiter::internals::When::Untimed;
    Delta { bucket, spent, demand: 0, shift: 0, earmarked: None, level: None, when }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn bucket(number: u64) -> BucketId {
        BucketId { rule_number: 0, hash: rng::mix(number) }
    }

    /// One batch in the middle of the recording spends a unit of each of `numbers`.
    fn script(numbers: Range<u64>, units_per_s: u64) -> Result<Script, BenchError> {
        let deltas = numbers.map(|number| usage(bucket(number), 1)).collect();
        let recording = vec![RecordedBatch { at_ns: RECORDING_NS / 2, deltas }];
        Script::new(recording, BucketTable::new((0..10_000).map(bucket).collect()), units_per_s)
    }

    #[test]
    fn the_laps_spend_the_wanted_rate_on_distinct_keys_of_the_same_parts() {
        let script = script(0..1000, 500).unwrap();
        let mut cursor = script.enter(0, 0);
        assert_eq!(script.due_ns(cursor), NS_PER_S);
        let [recorded, other] = [0, 1 << 33].map(|draw| script.take(&mut cursor, draw));
        assert_eq!(script.due_ns(cursor), 5 * NS_PER_S);
        assert_ne!(recorded, other);
        assert!(recorded.iter().zip(&other).all(|(a, b)| group_of(a.bucket) == group_of(b.bucket)));
        assert_eq!(other.iter().map(|it| it.bucket).collect::<BTreeSet<_>>().len(), 1000);
    }

    #[test]
    fn a_recording_without_usage_or_with_an_unknown_bucket_is_refused() {
        assert!(script(0..0, 1).is_err());
        assert!(script(10_000..10_001, 1).is_err());
    }
}
