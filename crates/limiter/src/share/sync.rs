//! Applies usage from a peer to the local buckets, and collects local usage for replication.
//!
//! [`Limiter::receive`] applies a peer's deltas, which arrive through `receive.rs` in the `cluster`
//! crate. The `collect_*` methods produce this node's deltas, and [`Limiter::acknowledged`] handles
//! their acknowledgement.

use super::account::{Account, Charged};
use super::bucket::saturated;
use super::delta::{Bucket, Delta, Sender, ShareCounts, StorePart, When};
use super::fleet::FleetEvent;
use super::members::Members;
use crate::algorithm::{Algorithm, Counter};
use crate::store::Shard;
use crate::{Freshness, Limiter, Plan};

/// Which flush carries a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flush {
    /// The tick: with the level if levels compare.
    Tick { is_calm: bool },
    /// Asked for by checks.
    Early,
    /// Published before an acknowledgement, even while a batch of the bucket is open.
    Forced,
}

/// Deltas of one bucket that may be open: no more are published before some are acknowledged.
const OPENS_MAX: u16 = 32_768;

impl Limiter {
    /// Collects the deltas of a sync round, starting at `from`, until `out` has at least `max`
    /// entries. Returns where to resume, or `None` when the round is complete.
    ///
    /// The usage also enters the backlog of the `unlinked` members, which receive no batches.
    /// `is_calm` means that the reachable set has been stable for long enough to compare levels.
    pub fn collect_due(
        &self,
        now_ns: u64,
        unlinked: Members,
        is_calm: bool,
        (from, max): (StorePart, usize),
        out: &mut Vec<Delta>,
    ) -> Option<StorePart> {
        let force = self.steady();
        for index in from.0 as usize..self.store().shards() {
            if out.len() >= max {
                return u32::try_from(index).ok().map(StorePart);
            }
            self.store().with_shard(index, now_ns, &force, |shard, now_ns| {
                let Some(ledger) = shard.ledger_mut() else { return };
                for bucket in std::mem::take(&mut ledger.dirty) {
                    let Some(mut account) = account(&force, shard, bucket, now_ns) else {
                        continue;
                    };
                    let motion = account.motion();
                    if motion.map(|mut motion| motion.is_dirty = false).is_some() {
                        self.flush(&mut account, bucket, Flush::Tick { is_calm }, unlinked, out);
                    }
                }
            });
        }
        self.collect_early(now_ns, unlinked, out);
        None
    }

    /// Collects the deltas of the buckets that requested an early flush.
    pub fn collect_early(&self, now_ns: u64, unlinked: Members, out: &mut Vec<Delta>) {
        if let Some(fleet) = self.fleet() {
            let early = fleet.take_early();
            self.collect(now_ns, &early, Flush::Early, unlinked, out);
        }
    }

    /// Collects the deltas of `buckets`, which must be published before an acknowledgement.
    pub fn collect_forced(
        &self,
        now_ns: u64,
        unlinked: Members,
        buckets: &[Bucket],
        out: &mut Vec<Delta>,
    ) {
        self.collect(now_ns, buckets, Flush::Forced, unlinked, out);
    }

    /// Returns whether any bucket has requested an early flush.
    pub fn has_early(&self) -> bool {
        self.fleet().is_some_and(super::Fleet::has_early)
    }

    /// Returns whether a deferred check is waiting for the early flush to publish its reservation.
    pub fn is_early_awaited(&self) -> bool {
        self.fleet().is_some_and(super::Fleet::is_awaited)
    }

    /// Returns whether an early flush was requested since the last call. Call this after a check,
    /// and wake the sync thread if it returns `true`.
    pub fn flush_wanted(&self) -> bool {
        self.fleet().is_some_and(super::Fleet::take_flush_wanted)
    }

    /// Clamps a peer's `delta` to the most that one node can admit between two deltas. Only a
    /// faulty or malicious peer reports more.
    pub fn bounded(&self, delta: Delta) -> Delta {
        let force = self.steady();
        let Bucket { slot, hash } = delta.bucket;
        let Some(shared) = force.shared(slot) else { return delta };
        let mut most = shared.spent_max();
        if delta.spent.unsigned_abs() > most {
            // An operator may have given the key larger numbers.
            let own = self.store().with(hash, 0, &force, |shard, _| {
                shard.numbered(hash).map_or(0, |numbered| numbered.spent_max())
            });
            most = most.max(own);
        }
        let most = i64::try_from(most).unwrap_or(i64::MAX);
        Delta { spent: delta.spent.clamp(-most, most), ..delta }
    }

    /// Applies usage from a peer.
    ///
    /// Appends to `publish` the buckets whose local usage must be sent before this batch is
    /// acknowledged. Otherwise both nodes could use the same share.
    pub fn receive(
        &self,
        now_ns: u64,
        deltas: &[Delta],
        sender: Sender,
        publish: &mut Vec<Bucket>,
    ) {
        let force = self.steady();
        for delta in deltas {
            let is_urgent = self.store().with(delta.bucket.hash, now_ns, &force, |shard, now| {
                make_room(&force, shard, delta.bucket, delta.spent, now);
                account(&force, shard, delta.bucket, now)
                    .is_some_and(|mut account| self.receive_one(&mut account, delta, sender))
            });
            if is_urgent {
                publish.push(delta.bucket);
            }
        }
    }

    /// Records that every reachable peer has acknowledged the local batch with `deltas`. Call this
    /// once per batch, in order. Appends to `woken` the buckets whose share may have grown.
    pub fn acknowledged(&self, now_ns: u64, deltas: &[Delta], woken: &mut Vec<Bucket>) {
        let force = self.steady();
        for delta in deltas {
            self.store().with(delta.bucket.hash, now_ns, &force, |shard, now| {
                let Some(mut account) = account(&force, shard, delta.bucket, now) else { return };
                let Some(mut motion) = account.motion() else { return };
                motion.close(delta.spent);
                let known =
                    if motion.opens == 0 { motion.told } else { delta.demand.min(motion.told) };
                motion.told -= known;
                motion.own = motion.own.saturating_add(known);
                let asks = motion.opens == 0 && std::mem::take(&mut motion.is_again);
                drop(motion);
                if asks {
                    self.ask_early(&mut account);
                }
            });
            woken.push(delta.bucket);
        }
    }

    /// Sets the time of the next sync round, which determines `retry_after` for `share` denials.
    pub fn set_exchange(&self, at_ns: u64) {
        if let Some(fleet) = self.fleet() {
            fleet.set_exchange(at_ns);
        }
    }

    /// Returns the time set by [`Limiter::set_exchange`], or `None` on a standalone node.
    pub fn exchange_ns(&self) -> Option<u64> {
        self.fleet().map(super::Fleet::exchange_ns)
    }

    /// Sets the earliest time of the next early flush, which determines `retry_after` for a client
    /// with reserved units.
    pub fn set_early_from(&self, at_ns: u64) {
        if let Some(fleet) = self.fleet() {
            fleet.set_early_from(at_ns);
        }
    }

    /// Sets the acknowledgement time of the slowest reachable peer. It extends `retry_after` for
    /// clients that must wait for an acknowledgement.
    pub fn set_round_trip(&self, ns: u64) {
        if let Some(fleet) = self.fleet() {
            fleet.set_round_trip(ns);
        }
    }

    /// Sets whether units may stay reserved for a client whose check was denied. The default is
    /// `true`.
    pub fn set_keeps_units(&self, keeps: bool) {
        if let Some(fleet) = self.fleet() {
            fleet.set_keeps_units(keeps);
        }
    }

    /// Renews the sync thread's lease until `until_ns`. While the lease is expired, the limiter
    /// decides as if no peer were reachable.
    pub fn set_alive_until(&self, until_ns: u64) {
        if let Some(fleet) = self.fleet() {
            fleet.set_alive_until(until_ns);
        }
    }

    /// Sets the freshness that decisions report.
    pub fn set_freshness(&self, freshness: Freshness, stale_ms: u64) {
        if let Some(fleet) = self.fleet() {
            fleet.set_freshness(freshness, stale_ms);
        }
    }

    /// Returns the `freshness` and `stale_ms` that decisions report.
    pub fn freshness(&self) -> (Freshness, u32) {
        self.fleet().map_or((Freshness::Alone, 0), super::Fleet::freshness)
    }

    /// Returns the share counters since startup. This visits every shard.
    pub fn share_counts(&self) -> ShareCounts {
        let force = self.steady();
        let mut counts = self.fleet().map(super::Fleet::counts).unwrap_or_default();
        self.store().for_each(0, &force, |shard, _| {
            if let Some(ledger) = shard.ledger() {
                let (motions, charges) = ledger.lens();
                counts.motions += motions as u64;
                counts.charges += charges as u64;
                counts.rows_max += ledger.rows_max() as u64;
            }
        });
        counts
    }

    /// Returns the deepest debt of any bucket since startup for each rule of `plan`, in rule order
    /// and in units rounded up. Debt comes from overshoot and debits. A standalone node returns
    /// zeros.
    pub fn deepest_debts(&self, plan: &Plan) -> Vec<u64> {
        let rules = plan.rules();
        self.fleet().map_or_else(|| vec![0; rules.len()], |fleet| fleet.deepest_debts(rules))
    }

    fn collect(
        &self,
        now_ns: u64,
        buckets: &[Bucket],
        flush: Flush,
        unlinked: Members,
        out: &mut Vec<Delta>,
    ) {
        let force = self.steady();
        for bucket in buckets {
            self.store().with(bucket.hash, now_ns, &force, |shard, now| {
                if let Some(mut account) = account(&force, shard, *bucket, now) {
                    self.flush(&mut account, *bucket, flush, unlinked, out);
                }
            });
        }
    }

    /// Appends the delta of a bucket, if it has something to tell and no batch of it is open.
    fn flush(
        &self,
        account: &mut Account<'_>,
        bucket: Bucket,
        flush: Flush,
        unlinked: Members,
        out: &mut Vec<Delta>,
    ) {
        let is_calm = flush == Flush::Tick { is_calm: true };
        if account.motion().is_some_and(|motion| motion.reserved() > 0) {
            // The next tick looks whether it has expired.
            account.mark_dirty();
        }
        let shared = account.shared();
        // Nodes hear of a log's spends a little later than they happened: their levels do not compare.
        let compares = is_calm && !matches!(&shared.algorithm, Algorithm::Count(Counter::Log(_)));
        let level = compares.then(|| i64::try_from(account.level()).ok()).flatten();
        let (dead, now_when) = (account.dead_times(), account.when());
        let Some(ledger) = account.ledger() else { return };
        let n = ledger.view.reach();
        let Some(mut motion) = account.motion() else { return };
        let is_forced = flush == Flush::Forced;
        let was_early = std::mem::take(&mut motion.is_early);
        if flush == Flush::Early && !was_early {
            // Another flush has carried it since it asked.
            return;
        }
        if motion.opens >= OPENS_MAX || (motion.opens > 0 && !is_forced && !motion.has_news()) {
            motion.is_again |= was_early;
            drop(motion);
            account.mark_dirty();
            return;
        }
        let fair = shared.scale.fair(n);
        let claimed = motion.own.saturating_add(motion.told);
        let demand = shared.scale.demand(motion.attempted).min(fair.saturating_sub(claimed));
        let unpublished = motion.unpublished;
        let older = motion.publish_older(dead);
        if motion.unpublished == 0 && demand == 0 && !motion.has_news() && older.is_empty() {
            motion.attempted = 0;
            return;
        }
        let when = motion.last_time().unwrap_or(now_when);
        let spent = motion.publish(demand);
        motion.is_again &= !is_forced;
        let opens = motion.opens;
        let reserved = motion.reservations.as_mut().and_then(|it| it.publish(unpublished, opens));
        drop(motion);
        let shift = shared.scale.shift;
        let level = level.filter(|_| when == now_when);
        let last = Delta { bucket, spent, demand, shift, reserved, level, when };
        for (when, spent) in older {
            self.owe_unlinked(account, unlinked, when, spent);
            out.push(Delta { spent, demand: 0, reserved: None, level: None, when, ..last });
        }
        self.owe_unlinked(account, unlinked, when, spent);
        out.push(last);
    }

    /// Notes that the members that no batch reaches do not know `units`.
    fn owe_unlinked(&self, account: &mut Account<'_>, unlinked: Members, when: When, units: i64) {
        let ticks = saturated(account.shared().signed_ticks(units));
        if !unlinked.is_empty() && ticks != 0 {
            let is_noted = account.owe((unlinked, super::charge::UNSENT), when, ticks);
            if let Some(fleet) = self.fleet().filter(|_| !is_noted) {
                fleet.event(FleetEvent::RowsFull);
            }
        }
    }

    /// Takes over one delta; whether own spends must be published before it is acknowledged.
    pub(super) fn receive_one(
        &self,
        account: &mut Account<'_>,
        delta: &Delta,
        sender: Sender,
    ) -> bool {
        let shared = account.shared();
        let Some(fleet) = self.fleet() else { return false };
        self.charge(account, shared.signed_ticks(delta.spent), delta.when);
        fleet.note_level(delta.bucket.slot, account.common_level(), &shared);
        if sender.is_calm
            && let Some(level) = delta.level
            && (shared.counter().is_none() || delta.when == account.when())
        {
            self.echo(account, sender.index, i128::from(level));
        }
        let Some(ledger) = account.ledger() else { return false };
        let n = ledger.view.reach();
        let claim = shared.scale.convert(delta.demand, delta.shift).min(shared.scale.fair(1));
        let needs_row = claim > 0 || delta.reserved.is_some_and(|units| units > 0);
        let Some(mut motion) = (if needs_row { account.motion_or_new() } else { account.motion() })
        else {
            if needs_row {
                fleet.event(FleetEvent::RowsFull);
            }
            return false;
        };
        let peers = u64::try_from(n.saturating_sub(1).max(1)).unwrap_or(u64::MAX);
        let most = u64::from(shared.scale.fair(n)).saturating_mul(peers);
        let most = u32::try_from(most).unwrap_or(u32::MAX);
        let is_claim = motion.hear(claim, most);
        let is_spent = delta.spent > 0 && motion.unpublished >= shared.hidden_max(n);
        let is_asked = delta.reserved.is_some() && motion.unpublished > 0;
        let has_reservations = delta.reserved.is_some() || motion.reservations.is_some();
        drop(motion);
        let has_news = has_reservations && self.reconcile(account, sender.index, delta);
        // Under overload the level is low, and telling more often would drain what quiet nodes need of it.
        let is_spent = is_spent && account.stand(true, fleet.sync_interval_ns).is_stocked();
        is_claim || is_spent || is_asked || has_news
    }

    /// Counts what peers spent of a bucket, and what became of it.
    pub(super) fn charge(&self, account: &mut Account<'_>, ticks: i128, when: When) {
        let charged = account.charge(ticks, when);
        let Some(fleet) = self.fleet() else { return };
        match charged {
            Charged::Whole => {}
            Charged::Clipped => fleet.event(FleetEvent::Clipped),
            Charged::Dropped => fleet.event(FleetEvent::Dropped),
        }
    }
}

/// Makes room in `shard` for `units` more of `bucket`, if there is none and something is at rest.
pub(super) fn make_room(plan: &Plan, shard: &mut Shard, bucket: Bucket, units: i64, now_ns: u64) {
    if let Some(shared) = shard.held(plan, bucket) {
        let units = u64::try_from(units).unwrap_or(0);
        shard.make_room_for((bucket.hash, units), &shared.algorithm, now_ns, plan);
    }
}

/// The account of `bucket` in `shard`; none where its rule counts nothing.
pub(super) fn account<'s>(
    plan: &'s Plan,
    shard: &'s mut Shard,
    bucket: Bucket,
    now_ns: u64,
) -> Option<Account<'s>> {
    let shared = shard.held(plan, bucket)?;
    Account::open(shard, shared, bucket, now_ns)
}
