//! One denial whose block waits until the usage that caused it has settled.
//!
//! A return dismisses a suspicion from outside. This module only finds out when none can come any more.

use std::task::{Context, Waker};

use super::excess::Shortfall;
use super::{Attempt, news_lag_ns};
use crate::model::{BucketId, Reason, Take, TakeBucket, TakeOp, Wait};
use crate::plan::Rule;
use crate::store::LockedShard;
use crate::uplink::{PendingReply, Uplink};

/// A waiting suspicion is reviewed this often, in case no settlement wakes it.
const REVIEW_NS: u64 = 1_000_000_000;
/// The first wait for the leader's answer. It doubles up to [`REVIEW_NS`].
const ANSWER_NS: u64 = 10_000_000;

#[derive(Debug)]
pub(super) struct Suspicion {
    cost: u64,
    pub(super) denied_ns: u64,
    /// Older reservations have no part in the denial.
    pub(super) since_ns: u64,
    /// Before this time, the bucket has the cost only if units have come back.
    fits_ns: u64,
    /// The bucket had the cost, but other attempts asked for it too. They may give up without a return.
    is_contested: bool,
    awaited: Awaited,
}

/// What a suspicion waits for, in this order. Later reservations do not prolong a wait.
#[derive(Debug)]
enum Awaited {
    /// The end of the reservations that this node knew at the denial.
    Known { newest_ns: u64 },
    /// The records and returns that are still on their way.
    News { until_ns: u64 },
    /// The end of the reservations that it has learnt of meanwhile.
    Learnt { newest_ns: u64 },
    /// The leader's word on an exact bucket.
    Leader { asked_ns: u64, reply: PendingReply },
}

/// The result of a review.
#[derive(Clone, Copy, Debug)]
pub(super) enum Finding {
    Pending { due_ns: u64 },
    Confirmed,
    Dismissed,
}

impl Finding {
    fn pending(now_ns: u64, wait_ns: u64) -> Self {
        Self::Pending { due_ns: now_ns.saturating_add(wait_ns) }
    }
}

impl Suspicion {
    pub(super) fn new(
        shard: &LockedShard<'_>,
        attempt: Attempt<'_>,
        excess: Shortfall,
        wait: Wait,
    ) -> Self {
        let is_contested = excess.units == 0;
        // The wait of a contested attempt may be a mere round trip, which says nothing of the refill.
        let refill_ns = if is_contested { excess.unit_ns.saturating_mul(attempt.cost) } else { 0 };
        Self {
            cost: attempt.cost,
            denied_ns: shard.now.ns,
            since_ns: excess.since_ns,
            fits_ns: shard.now.ns.saturating_add(wait.to_ns().max(refill_ns)),
            is_contested,
            awaited: Awaited::Known { newest_ns: newest_hold_ns(shard, attempt.hash) },
        }
    }

    /// Passes all waits that are over, in the order of [`Awaited`]. The result is pending at the first
    /// that is not. After the last one, no return can come any more, and [`Self::verify`] decides.
    pub(super) fn review(
        &mut self,
        shard: &mut LockedShard<'_>,
        uplink: &Uplink,
        rule: &Rule,
        hash: u64,
    ) -> Finding {
        let now_ns = shard.now.ns;
        // A node that may be cut off would not hear of a return, so its waits prove nothing.
        if shard.replicates() && !shard.peers().sync.conditions.is_connected(now_ns) {
            self.start_over(shard, hash);
            return Finding::pending(now_ns, REVIEW_NS);
        }
        if let Awaited::Known { newest_ns } = self.awaited {
            if self.may_be_reserved(shard, hash, newest_ns) {
                return Finding::pending(now_ns, REVIEW_NS);
            }
            self.awaited = Awaited::News { until_ns: now_ns.saturating_add(news_lag_ns(shard)) };
        }
        if let Awaited::News { until_ns } = self.awaited {
            if now_ns < until_ns {
                return Finding::Pending { due_ns: until_ns };
            }
            self.awaited = Awaited::Learnt { newest_ns: newest_hold_ns(shard, hash) };
        }
        if let Awaited::Learnt { newest_ns } = self.awaited
            && self.may_be_reserved(shard, hash, newest_ns)
        {
            return Finding::pending(now_ns, REVIEW_NS);
        }
        self.verify(shard, uplink, rule, hash)
    }

    /// Goes back to the first wait.
    fn start_over(&mut self, shard: &LockedShard<'_>, hash: u64) {
        if self.is_contested {
            // The other attempts have probably timed out, so only the bucket can confirm this.
            self.fits_ns = u64::MAX;
        }
        self.awaited = Awaited::Known { newest_ns: newest_hold_ns(shard, hash) };
    }

    /// Whether a reservation up to `newest_ns` may still be open, and may have a part in the denial.
    fn may_be_reserved(&self, shard: &LockedShard<'_>, hash: u64, newest_ns: u64) -> bool {
        shard.store.reserved.may_have(hash, self.since_ns..=newest_ns, 1)
    }

    /// Finds whether the bucket still lacks the cost. It must be read again, because no event reports
    /// a higher quota, a merged reset, or what others have returned to the leader.
    fn verify(
        &mut self,
        shard: &mut LockedShard<'_>,
        uplink: &Uplink,
        rule: &Rule,
        hash: u64,
    ) -> Finding {
        let now_ns = shard.now.ns;
        if let Awaited::Leader { asked_ns, ref reply } = self.awaited {
            return self.poll_answer(reply, asked_ns, now_ns);
        }
        // By now the refill alone could have brought the cost, so the bucket can no longer clear the key.
        if now_ns >= self.fits_ns {
            return Finding::Confirmed;
        }
        if !rule.is_remote {
            return self.read_bucket(shard, rule, hash);
        }
        let reply = self.peek(uplink, rule, hash);
        // A full queue ends the call at once.
        let finding = self.poll_answer(&reply, now_ns, now_ns);
        self.awaited = Awaited::Leader { asked_ns: now_ns, reply };
        finding
    }

    fn read_bucket(&self, shard: &mut LockedShard<'_>, rule: &Rule, hash: u64) -> Finding {
        let id = BucketId { rule_number: rule.rule_number, hash };
        let replicated = shard.read_replicated(id, |it| Shortfall::of_replicated(it, self.cost));
        let shortfall = replicated.or_else(|| {
            let mut copy = shard.copy(id);
            copy.parameters()?;
            Some(Shortfall::of_local(&shard.local(&mut copy), self.cost))
        });
        if shortfall.is_some_and(|it| it.units > 0) {
            Finding::Confirmed
        } else {
            Finding::Dismissed
        }
    }

    fn peek(&self, uplink: &Uplink, rule: &Rule, hash: u64) -> PendingReply {
        let cost = self.cost;
        let bucket = TakeBucket { rule: rule.id(), hash, cost, least: cost, is_shadow: false };
        uplink.send(Take::new(TakeOp::Peek, vec![bucket]), false)
    }

    /// Reads the leader's answer once its call has ended. No answer wakes a review, so this polls.
    fn poll_answer(&self, reply: &PendingReply, asked_ns: u64, now_ns: u64) -> Finding {
        if reply.poll_end(&Context::from_waker(Waker::noop())).is_pending() {
            return Finding::pending(now_ns, (now_ns - asked_ns).clamp(ANSWER_NS, REVIEW_NS));
        }
        self.read_answer(reply, asked_ns)
    }

    /// If the bucket has changed since the denial, a new reservation may have taken returned units.
    fn read_answer(&self, reply: &PendingReply, asked_ns: u64) -> Finding {
        let is_still_spent = reply.take().into_iter().flatten().any(|taken| {
            let changed_ns = asked_ns.saturating_sub(taken.delay.to_ns());
            taken.reason == Reason::Limit && changed_ns <= self.denied_ns
        });
        if is_still_spent { Finding::Confirmed } else { Finding::Dismissed }
    }
}

fn newest_hold_ns(shard: &LockedShard<'_>, hash: u64) -> u64 {
    shard.store.reserved.newest_ns(hash).unwrap_or(shard.now.ns)
}
