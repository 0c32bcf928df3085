//! Applies a reset or grant that an operator made at a peer.
//!
//! The peer publishes the returned units as negative usage. This node may still lack some of the
//! usage that they cancel. The rest then becomes *credit*, which the caller keeps for that usage.

use super::handle::Replica;
use crate::bucket::{Parameters, ReplicatedBucket, saturated};
use crate::model::{BucketId, Delta, Sender, Sum, When};

impl Replica<'_> {
    /// Like [`Self::receive`], for one delta with a peer's reset or grant. Returns the units
    /// that found no usage to cancel here.
    ///
    /// `new` is the usage, from any member's batches, that the peer had not received and that the
    /// command does not cover. `None` means that it covers all usage known here.
    pub fn receive_grant(
        &self,
        now_ns: u64,
        delta: &Delta,
        sender: Sender,
        new: Option<i64>,
        publish: &mut Vec<BucketId>,
    ) -> u64 {
        let credit =
            self.plan.lock(now_ns, delta.bucket.hash).with_room(delta.bucket, 0, |bucket| {
                let credit = cancel(
                    bucket,
                    bucket.parameters.ticks(delta.spent.min(0).unsigned_abs()),
                    delta.when,
                    new,
                );
                if bucket
                    .receive(&Delta { spent: delta.spent.max(0), level: None, ..*delta }, sender)
                {
                    publish.push(delta.bucket);
                }
                credit
            });
        credit.unwrap_or(0)
    }

    /// Like [`Self::receive_grant`], for one entry of a peer's backlog.
    pub fn receive_backlog_grant(&self, now_ns: u64, sum: &Sum, new: Option<i64>) -> u64 {
        let credit =
            self.plan.lock(now_ns, sum.bucket.hash).with_room(sum.bucket, sum.ticks, |bucket| {
                if sum.ticks < 0 {
                    return cancel(bucket, sum.ticks.unsigned_abs().into(), sum.when, new);
                }
                bucket.charge_remote(sum.ticks.into(), sum.when);
                0
            });
        credit.unwrap_or(0)
    }

    /// Returns `sum` reduced by up to `credit` units, and subtracts those units from `credit`.
    pub fn apply_credit(&self, sum: Sum, credit: &mut u64) -> Sum {
        let Ok(spent) = u64::try_from(sum.ticks) else { return sum };
        let per_unit = self
            .plan
            .lock(0, sum.bucket.hash)
            .with(sum.bucket, |_, bucket| bucket.parameters().map_or(1, Parameters::per_unit));
        let units = nearest_units(spent.into(), per_unit).min(*credit);
        *credit -= units;
        Sum { ticks: spent.saturating_sub(units.saturating_mul(per_unit)).cast_signed(), ..sum }
    }
}

/// Cancels up to `ticks` of usage, but leaves the `new` units. Returns the credit.
fn cancel(bucket: &mut ReplicatedBucket<'_>, ticks: i128, when: When, new: Option<i64>) -> u64 {
    let (parameters, before, now) = (bucket.parameters, bucket.level(), bucket.now);
    let units = |ticks| nearest_units(ticks, parameters.per_unit());
    let most = new.map_or(ticks, |new| {
        let new = parameters.signed_ticks(new.saturating_add(bucket.unpublished()));
        (parameters.full() - before - new.max(0)).clamp(0, ticks)
    });
    let Some(counter) = parameters.counter() else {
        bucket.charge_remote(-most, when);
        return units(ticks - (bucket.level() - before).clamp(0, ticks));
    };
    let unreplicated = bucket.usage.unreplicated.as_mut().map_or(0, |it| {
        it.change_count(counter, now, |count| {
            counter.add(count, when, -saturated(units(most).into()), now).unsigned_abs()
        })
    });
    units(ticks) - unreplicated - bucket.take(counter, when, units(most) - unreplicated)
}

/// Usage was whole units, but nodes refill slightly differently and a backlog drains.
fn nearest_units(ticks: i128, per_unit: u64) -> u64 {
    let unit = i128::from(per_unit);
    u64::try_from((ticks + unit / 2) / unit).expect("the ticks are those of at most 2^63 units")
}
