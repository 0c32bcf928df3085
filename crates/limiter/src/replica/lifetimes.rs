//! Finds the buckets whose usage a member with another quota would let expire too early.
//!
//! A delta does not say for how long its units count. So while the quotas of a rule differ, a member
//! tells its peers for how long it keeps each bucket in which it has counted. A peer whose usage lasts
//! longer answers with a [chunk](super::chunks), and the member then remembers that usage.

use super::handle::Replica;
use crate::model::{BucketId, Delta};
use crate::store::LockedShard;

const SECOND_NS: u64 = 1_000_000_000;
/// Remembered usage is renewed once the peer's lasts longer by this fraction, and not for each delta.
const RENEWAL_PART: u64 = 8;

/// For how long a member keeps the usage of a bucket at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketLifetime {
    /// The bucket, with that member's rule number.
    pub bucket: BucketId,
    /// Rounded up.
    pub seconds: u32,
}

impl Replica<'_> {
    /// Returns the lifetimes of the buckets in which `deltas` have counted, if a peer may have another quota.
    pub fn lifetimes(&self, now_ns: u64, deltas: &[Delta]) -> Vec<BucketLifetime> {
        let differing = self.sync.differing_rules.lock().clone();
        let counted = deltas.iter().filter(|it| it.spent > 0).map(|it| it.bucket);
        let mut ids: Vec<_> = counted.filter(|id| differing.contains(&id.rule_number)).collect();
        // A log has a delta for each time.
        ids.dedup();
        let mut lifetimes = Vec::new();
        self.visit(now_ns, &ids, |id| *id, |shard, id| lifetimes.extend(lifetime_of(shard, *id)));
        lifetimes
    }

    /// Returns the buckets whose usage lasts longer here than a peer's `lifetimes`.
    pub fn outlasting(&self, now_ns: u64, lifetimes: &[BucketLifetime]) -> Vec<BucketId> {
        let mut ids = Vec::new();
        let each = |shard: &mut LockedShard<'_>, theirs: &BucketLifetime| {
            let id = shard.current(theirs.bucket);
            ids.extend(outlasts(shard, id, u64::from(theirs.seconds) * SECOND_NS).then_some(id));
        };
        self.visit(now_ns, lifetimes, |it| it.bucket, each);
        ids
    }
}

fn lifetime_of(shard: &mut LockedShard<'_>, bucket: BucketId) -> Option<BucketLifetime> {
    // Every member keeps every fixed window that is running.
    let own_ns = shard.parameters_of(bucket).filter(|it| !it.is_fixed())?.lifetime_ns();
    let remembered_ns = shard.published_remembered(bucket).life_ns(shard.now.ns);
    let ns = own_ns.max(remembered_ns.saturating_add(remembered_ns / RENEWAL_PART));
    Some(BucketLifetime { bucket, seconds: ns.div_ceil(SECOND_NS).try_into().ok()? })
}

fn outlasts(shard: &mut LockedShard<'_>, id: BucketId, lifetime_ns: u64) -> bool {
    // Nearly all keys have the same quota on both sides, and need no look at their usage.
    if shard.parameters_of(id).is_none_or(|it| it.lifetime_ns() <= lifetime_ns) {
        return false;
    }
    shard.present_usage(id).and_then(|it| it.usage).is_some_and(|it| it.exceeds(lifetime_ns))
}
