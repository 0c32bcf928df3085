//! The rule check in a bucket that stands in for the key's own, where a unit may weigh more than one.

use super::{Counting, LockedRequest, RuleCheck};
use crate::bucket::{Committed, LocalBucket, Parameters};
use crate::model::{Reason, UNKNOWN_WAIT, WhenFull};

impl<'p> RuleCheck<'p> {
    /// Applies `when_full`. An exact limit admits nothing that its bucket does not count.
    #[cold]
    pub(super) fn fall_back(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let limit = self.terms(request.intent).map(|terms| terms.burst);
        let limit = limit
            .or(self.matched.rule.parameters().map(Parameters::capacity))
            .expect("a rule with buckets counts");
        let when_full = match request.state.when_full {
            _ if self.matched.rule.is_exact => WhenFull::Deny,
            // Such a limit guards against guessers, for whom a full memory must not open the door.
            WhenFull::Allow if self.matched.rule.count.is_some() => WhenFull::Overflow,
            when_full => when_full,
        };
        self.counting = match when_full {
            WhenFull::Allow => Counting::Uncounted { limit },
            WhenFull::Overflow if self.find_overflow(request).is_some() => {
                let members = request.shards[self.shard].members() as u64;
                Counting::Overflow {
                    weight: if self.matched.rule.is_per_node { 1 } else { members },
                }
            }
            WhenFull::Overflow | WhenFull::Deny => {
                Counting::Blocked { limit, denial: (Reason::Full, UNKNOWN_WAIT) }
            }
        };
    }

    #[cold]
    pub(super) fn commit_weighted(
        &mut self,
        request: &mut LockedRequest<'_, 'p>,
        weight: u64,
    ) -> Committed {
        let (op, cost) = (request.intent.op, self.matched.cost.saturating_mul(weight));
        let committed = self.weighted(request).commit(op, cost);
        if matches!(self.counting, Counting::Mirrored { is_part: true, .. }) && committed.units > 0
        {
            self.save_part(request);
        }
        if committed.units > 0 && !self.needs_leader(request.intent) {
            self.note_uncounted(request);
        }
        // The leader's answer tells what its own buckets have counted.
        let units = if self.needs_leader(request.intent) { 0 } else { committed.units / weight };
        Committed { units, ..committed }
    }

    /// The overflow bucket, or the copy from the mirror.
    #[cold]
    pub(in crate::check) fn weighted<'r>(
        &'r mut self,
        request: &'r mut LockedRequest<'_, 'p>,
    ) -> LocalBucket<'r> {
        if let Counting::Mirrored { .. } = self.counting {
            return request.shards[self.shard].local(&mut self.bucket);
        }
        self.find_overflow(request).expect("`fall_back` found it under the same lock")
    }

    fn find_overflow<'r>(&self, request: &'r mut LockedRequest<'_, 'p>) -> Option<LocalBucket<'r>> {
        let buckets = request.overflow.get_or_insert_with(|| request.state.store.lock_overflow());
        let now = request.shards[self.shard].now;
        buckets.bucket(request.plan, self.matched.rule, self.terms(request.intent), now)
    }
}
