//! What the leader last said about the exact buckets that this node has asked for.
//!
//! Other nodes can only have spent more since, unless one returned units. So a recent copy may deny
//! a check, but never admits one.

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::call::PendingReply;
use crate::algorithm::Now;
use crate::bucket::{Parameters, Spent, saturated};
use crate::model::ExactUsage;

/// A copy may deny for this long. A reset on another node thus takes effect here within this time.
const FRESH_NS: u64 = 1_000_000_000;
/// A copy that denies is refreshed from this age on. The rest outlasts a change of the leader.
const REFRESH_NS: u64 = FRESH_NS / 2;
const SHARDS: usize = 32;
/// With two generations in each shard, the mirror has 16 MiB at most.
const GENERATION_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Mirror([Mutex<Generations>; SHARDS]);

/// Once the young generation is full, it replaces the old one.
#[derive(Debug, Default)]
struct Generations {
    young: HashMap<u64, MirroredBucket>,
    old: HashMap<u64, MirroredBucket>,
    young_bytes: usize,
}

#[derive(Debug)]
struct MirroredBucket {
    usage: ExactUsage,
    at_ns: u64,
    /// `false` means that this node has spent its own part here, while it had no leader.
    is_of_leader: bool,
    /// The peek whose answer will replace this copy.
    refresh: Option<PendingReply>,
    /// This node's last call that returns units. Until it has ended, the copy may show too many.
    last_return: Option<PendingReply>,
}

impl Mirror {
    /// The usage of the bucket `hash`. Unless `is_any_age`, only a recent word of the leader counts.
    pub(crate) fn read(
        &self,
        hash: u64,
        parameters: &Parameters,
        now: Now,
        is_any_age: bool,
    ) -> Spent {
        let mut shard = self.shard(hash).lock();
        let Some(known) = shard.find(hash) else { return Spent::Nothing };
        let age_ns = now.ns.saturating_sub(known.at_ns);
        if known.is_fresh(now.ns) || is_any_age {
            Spent::from_exact((&known.usage, saturated(age_ns.into())), parameters, now)
        } else {
            Spent::Nothing
        }
    }

    /// Whether the copy of `hash` may deny.
    pub(crate) fn is_fresh(&self, hash: u64, now_ns: u64) -> bool {
        self.shard(hash).lock().find(hash).is_some_and(|known| known.is_fresh(now_ns))
    }

    pub(crate) fn write(&self, hash: u64, usage: ExactUsage, at_ns: u64, is_of_leader: bool) {
        let shard = &mut *self.shard(hash).lock();
        let last_return = shard.find(hash).and_then(|it| it.last_return.take());
        if shard.young_bytes >= GENERATION_BYTES_MAX {
            std::mem::swap(&mut shard.young, &mut shard.old);
            shard.young.clear();
            shard.young_bytes = 0;
        }
        shard.young_bytes += usage.table_bytes();
        let known = MirroredBucket { usage, at_ns, is_of_leader, refresh: None, last_return };
        let replaced = shard.young.insert(hash, known);
        shard.young_bytes -= replaced.map_or(0, |it| it.usage.table_bytes());
    }

    /// Returns whether the copy of `hash` expires soon, and no refresh is under way.
    pub(super) fn needs_refresh(&self, hash: u64, now_ns: u64) -> bool {
        self.shard(hash).lock().find(hash).is_some_and(|known| {
            now_ns.saturating_sub(known.at_ns) >= REFRESH_NS
                && known.refresh.as_ref().is_none_or(PendingReply::has_ended)
        })
    }

    /// Keeps the call of `refresh` wanted for as long as the copy of `hash` exists.
    pub(super) fn await_refresh(&self, hash: u64, refresh: PendingReply) {
        if let Some(known) = self.shard(hash).lock().find(hash) {
            known.refresh = Some(refresh);
        }
    }

    /// Keeps the copy of `hash` from denying until the call of `reply` has returned its units.
    pub(super) fn await_return(&self, hash: u64, reply: &PendingReply) {
        if let Some(known) = self.shard(hash).lock().find(hash) {
            known.last_return = Some(reply.share());
        }
    }

    fn shard(&self, hash: u64) -> &Mutex<Generations> {
        &self.0[usize::from(hash.to_le_bytes()[3]) % SHARDS]
    }
}

impl MirroredBucket {
    fn is_fresh(&mut self, now_ns: u64) -> bool {
        self.last_return.take_if(|it| it.has_ended());
        self.is_of_leader
            && now_ns.saturating_sub(self.at_ns) < FRESH_NS
            && self.last_return.is_none()
    }
}

impl Generations {
    fn find(&mut self, hash: u64) -> Option<&mut MirroredBucket> {
        self.young.get_mut(&hash).or_else(|| self.old.get_mut(&hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::SavedUsage;

    #[test]
    fn a_flood_of_keys_pushes_out_the_oldest() {
        let (mirror, usage) = (Mirror::default(), ExactUsage(SavedUsage::Log(vec![(0, 1); 100])));
        (0..1_000).for_each(|key| mirror.write(key << 32, usage.clone(), 0, true));
        let Generations { young, old, .. } = &*mirror.shard(0).lock();
        assert!((young.len() + old.len() - 2) * usage.table_bytes() <= 2 * GENERATION_BYTES_MAX);
        assert!(young.contains_key(&(999 << 32)) && !old.contains_key(&0));
    }
}
