//! Orders the keys of a block log for [eviction](super::evict).
//!
//! Keys whose blocks have ended go first, and then those whose blocks end soonest. All steps of a key
//! go together, because the earlier ones tell how long its latest block lasts.

use std::time::Duration;

use compact::CompactSort;

use crate::algorithm::Count;
use crate::model::{BucketId, LOCKOUT_STEPS_MAX, Lockout, RuleNumber, Wait, step_hash, step_stem};
use crate::store::locked::LockedShard;
use crate::store::pools::RecordPeek;

/// What a block log has of one step of one key.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredStep {
    id: BucketId,
    /// When its earliest and its latest block began.
    first_ns: u64,
    last_ns: u64,
}

impl StoredStep {
    /// Returns `None` if the record has no log.
    pub(super) fn read(id: BucketId, record: &RecordPeek<'_>) -> Option<Self> {
        let counts = [record.count.as_deref(), record.unreplicated.and_then(|it| it.count())];
        let mut step = None;
        for count in counts {
            let Some(Count::Log(log)) = count else { continue };
            let step = step.get_or_insert(Self { id, first_ns: u64::MAX, last_ns: 0 });
            step.first_ns = log.newest(u64::MAX).take(1).fold(step.first_ns, u64::min);
            step.last_ns = log.newest(1).fold(step.last_ns, u64::max);
        }
        step
    }

    /// The time since its latest block began.
    pub(super) fn age(self, now_ns: u64) -> Duration {
        Duration::from_nanos(now_ns.saturating_sub(self.last_ns))
    }
}

impl LockedShard<'_> {
    /// The buckets of each key in the block log `log`. The key that should go first is the first.
    pub(super) fn keys_by_block(&self, log: RuleNumber, lockout: &Lockout) -> Vec<Vec<BucketId>> {
        let records = self.shard.table.records().filter(|(id, _)| id.rule_number == log);
        let mut steps: Vec<_> = records.filter_map(|(id, it)| StoredStep::read(id, &it)).collect();
        steps.compact_sort_by_key(|it| (step_stem(it.id.hash), it.last_ns));
        let keys = steps.chunk_by(|a, b| step_stem(a.id.hash) == step_stem(b.id.hash));
        let mut keys: Vec<_> = keys.map(|it| (worth(lockout, it, self.now.ns), it)).collect();
        keys.compact_sort_by_key(|(worth, _)| *worth);
        keys.into_iter().map(|(_, steps)| steps.iter().map(|it| it.id).collect()).collect()
    }
}

/// The rest of a key's block, and the time until it is forgotten. Its latest step is the last one.
fn worth(lockout: &Lockout, steps: &[StoredStep], now_ns: u64) -> (Wait, Wait) {
    let age = steps.last().expect("a key has a step").age(now_ns);
    let reached = step_reached(lockout, steps);
    let standing = lockout.standing(|step| (step == reached).then_some(age));
    (standing.blocked_for, standing.forgotten_after)
}

/// The index of the latest of a key's `steps`. A hash does not tell that, but two hashes nearly do.
///
/// The result is too low only if the key has paused for so long that earlier blocks have expired.
fn step_reached(lockout: &Lockout, steps: &[StoredStep]) -> usize {
    let (latest, earlier) = steps.split_last().expect("a key has a step");
    // Only the last step repeats. Several members may log the same block, but at about the same time.
    if Duration::from_nanos(latest.last_ns.saturating_sub(latest.first_ns)) >= lockout.longest() {
        return lockout.steps().len() - 1;
    }
    let Some(previous) = earlier.last() else { return 0 };
    let difference = latest.id.hash ^ previous.id.hash;
    let follows = |step: &usize| step_hash(0, *step) ^ step_hash(0, step - 1) == difference;
    let least = earlier.len().min(LOCKOUT_STEPS_MAX - 1);
    (least..lockout.steps().len()).find(follows).unwrap_or(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_NS: u64 = 60_000_000_000;

    /// `stored` has each step, with the minutes at which its first and its last block began.
    fn reached(stored: &[(usize, u64, u64)]) -> usize {
        let lockout = Lockout::new([1, 2, 3, 4].map(Duration::from_mins).into()).unwrap();
        let step = |&(step, first, last)| StoredStep {
            id: BucketId { rule_number: 0, hash: step_hash(0x0123_4567_89ab_cdef, step) },
            first_ns: first * MINUTE_NS,
            last_ns: last * MINUTE_NS,
        };
        step_reached(&lockout, &stored.iter().map(step).collect::<Vec<_>>())
    }

    #[test]
    fn the_stored_steps_tell_which_one_a_key_has_reached() {
        assert_eq!(reached(&[(0, 1, 1)]), 0);
        assert_eq!(reached(&[(0, 1, 1), (1, 5, 5)]), 1);
        assert_eq!(reached(&[(0, 1, 1), (1, 5, 5), (2, 9, 9)]), 2);
        assert_eq!(reached(&[(1, 5, 5), (2, 9, 9)]), 2, "the first has expired");
        assert_eq!(reached(&[(2, 5, 5), (3, 9, 9)]), 3, "two have expired");
        assert_eq!(reached(&[(3, 5, 9)]), 3, "the last repeats");
    }
}
