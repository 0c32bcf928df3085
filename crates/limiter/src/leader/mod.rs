//! The leader's decision on a [`Take`], which is a member's request for some buckets of exact limits.
//!
//! Such a bucket is not in the leader's store. Its usage is one *row* in the voters' table, the
//! [`ExactTable`]. The leader loads that row, treats it as a standalone node would treat its own
//! bucket, and writes it back. The crate `exact` commits the written rows before it sends the answer.
//!
//! [`Limiter::decide_take`] is the entry. Each step covers all buckets before the next one begins.
//!
//! | step | where | what happens |
//! |---|---|---|
//! | 1. load | [`limit`], [`bucket`] | The leader finds the bucket's quota, and ages its row to the present. A bucket without a row is full. |
//! | 2. follow the quota | [`remembered`] | After a change of the quota, usage moves between the bucket and its remembered usage. |
//! | 3. cut | [`cut_to_fit`] | The cost of a reservation with a minimum falls to what is left. |
//! | 4. test | [`bucket`] | Each bucket of a check or peek says whether it has the cost. A slower queue must also [be idle in time](align_queues). If an enforced one *denies*, the whole take is *refused*. |
//! | 5. finish | [`finish`] | Each bucket applies the operation, writes its row if need be, and answers. A refused check spends in none of them. |
//!
//! # What the leader leaves to others
//!
//! - **Repeated takes.** It does not recognise a take that it has decided before, and would count it
//!   again. The crate `exact` sees to it that each message is applied at most once. Only the return
//!   of a reservation can come from two members, so [`marks`] lets that count once.
//! - **Lockouts.** It neither starts a block nor looks for one, so a block changes no row. The member
//!   does both: the leader's denial may start a block in `check/exact/conclude.rs`, and a block denies
//!   in `check/rule_check/blocked.rs`. If the member asks for a blocked key anyway, it sends the cost
//!   `u64::MAX`, which no bucket has. The leader only tells the age of the row with a denial, and ends
//!   the blocks that a withdrawn grant has caused.
//!
//! # Special cases
//!
//! | module | case |
//! |---|---|
//! | [`marks`] | A reservation returns units. |
//! | [`withdraw`] | A grant has come too late for its request, and the member gives it back. |
//! | [`emptied`] | A window is emptied so early that the next leader might reopen the previous one. |

mod bucket;
mod emptied;
mod finish;
mod limit;
mod marks;
mod remembered;
mod withdraw;

use smallvec::SmallVec;

use self::bucket::LoadedBucket;
use self::limit::BucketLimit;
pub(crate) use self::limit::rule_of;
use crate::algorithm::Now;
use crate::bucket::QueueOffer;
use crate::handle::Limiter;
use crate::model::{ExactTable, Take, TakeBucket, TakeNote, TakeOp, TakenBucket};
use crate::state::PinnedPlan;

/// The clocks at the leader's decision.
#[derive(Clone, Copy, Debug)]
pub struct TakeClock {
    /// The monotonic clock of this limiter.
    pub own_ns: u64,
    /// That of the sender, to which the times in the take and in its answer refer.
    pub sender_ns: u64,
    /// The leader's Unix time, in nanoseconds.
    pub unix_ns: u64,
}

type LoadedBuckets = SmallVec<[LoadedBucket; 1]>;

#[doc(hidden)]
impl Limiter {
    /// Decides `take` as the leader, on the usage in `table`, and returns an answer for each bucket.
    ///
    /// `None` means that this node lacks one of its limits and the take has no quotas. Then nothing
    /// has changed, and the member may send the take again with its own quotas.
    pub fn decide_take(
        &self,
        clock: TakeClock,
        take: &Take,
        table: &mut dyn ExactTable,
    ) -> Option<Vec<TakenBucket>> {
        let plan = self.state.pin();
        let mut buckets = self.load_buckets(&plan, clock, take, table)?;
        for bucket in &mut buckets {
            bucket.follow_quota(table);
        }
        if take.op == TakeOp::Check {
            cut_to_fit(&mut buckets);
        }
        if take.op.can_be_denied() {
            buckets.iter_mut().for_each(|bucket| bucket.test(table));
            align_queues(&mut buckets);
        }
        let is_refused = buckets.iter().any(LoadedBucket::refuses);
        // A refused take moves no units, so it says nothing about the key's blocks.
        if !is_refused {
            for bucket in buckets.iter().filter(|bucket| bucket.limit.has_lockout) {
                self.follow_withdrawals(&plan, clock.own_ns, take.op, bucket.asked, table);
            }
        }
        Some(buckets.iter_mut().map(|bucket| bucket.finish(take, is_refused, table)).collect())
    }

    /// Step 1. It writes nothing, so a take with an unknown limit leaves the table as it was.
    fn load_buckets(
        &self,
        plan: &PinnedPlan<'_>,
        clock: TakeClock,
        take: &Take,
        table: &dyn ExactTable,
    ) -> Option<LoadedBuckets> {
        // The leader's calendar chooses the windows, but the answer's times must suit the sender.
        let now = Now { ns: clock.sender_ns, unix_ns: clock.unix_ns };
        let mut sent_quotas = take.notes.iter().flat_map(|note| match note {
            TakeNote::Quotas(quotas) => quotas.as_slice(),
            _ => &[],
        });
        let mut buckets = LoadedBuckets::with_capacity(take.buckets.len());
        for &asked in &take.buckets {
            let sent = sent_quotas.next();
            let row = table.read(asked.hash);
            let limit = BucketLimit::find(plan, clock.own_ns, asked, sent)?;
            buckets.push(LoadedBucket::new(asked, limit, row, now));
        }
        Some(buckets)
    }
}

/// Step 3: lowers each cost that has a range to what all enforced buckets have left that count the same
/// thing, such as tokens. It never goes below the least cost, for which the test may then deny. A
/// shadow bucket's cost is cut too, but cuts no other.
fn cut_to_fit(buckets: &mut [LoadedBucket]) {
    for at in 0..buckets.len() {
        let TakeBucket { cost, least, .. } = buckets[at].asked;
        if least >= cost {
            continue;
        }
        let unit_id = buckets[at].limit.unit_id;
        let enforced = buckets
            .iter_mut()
            .filter(|bucket| bucket.limit.unit_id == unit_id && !bucket.asked.is_shadow);
        let left = enforced.map(|bucket| bucket.local().read().remaining).min();
        buckets[at].asked.cost = left.unwrap_or(cost).clamp(least, cost);
    }
}

/// Step 4: gives the take [one turn](QueueOffer) in all its queues.
fn align_queues(buckets: &mut [LoadedBucket]) {
    let turn = QueueOffer::turn(buckets.iter_mut().filter_map(LoadedBucket::offer));
    for bucket in buckets {
        if let Some(offer) = bucket.offer() {
            bucket.unused = offer.unused_before(turn, &mut bucket.denial);
        }
    }
}
