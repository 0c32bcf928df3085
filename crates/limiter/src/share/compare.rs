//! Levels of two nodes, compared while nothing is spent.

use super::account::Account;
use super::delta::{Bucket, Delta, StorePart, When};
use super::fleet::FleetEvent;
use super::sync::{account, make_room};
use crate::Limiter;

/// A level that is full again so soon is not compared.
const SOON_NS: u64 = 5_000_000_000;
/// A level is read so much later than it was told, at most, as far as its refill counts.
const LATE_NS: u64 = 100_000_000;
/// A log tells no units that expire within this part of its period: after a heal, nodes differ about their
/// age by up to a sixteenth.
const EXPIRING_PART: u64 = 8;

/// What may be told of a bucket.
enum Told {
    /// Its level.
    Level(Delta),
    /// Not now: something is spent of it.
    Moving,
    /// Nothing: any difference is gone soon.
    Nothing,
}

impl Limiter {
    /// Scans the store from `from` until `out` has at least `max` entries. Appends the levels of
    /// quiescent buckets to `out`, and the buckets that are still changing to `moving`. Returns
    /// where to resume, or `None` at the end.
    pub fn levels(
        &self,
        now_ns: u64,
        from: StorePart,
        max: usize,
        out: &mut Vec<Delta>,
        moving: &mut Vec<Bucket>,
    ) -> Option<StorePart> {
        let force = self.steady();
        for index in from.0 as usize..self.store().shards() {
            if out.len() >= max {
                return u32::try_from(index).ok().map(StorePart);
            }
            self.store().with_shard(index, now_ns, &force, |shard, now_ns| {
                for bucket in shard.buckets().collect::<Vec<_>>() {
                    let used =
                        account(&force, shard, bucket, now_ns).filter(|it| !is_full_soon(it));
                    match used.map(|mut it| told(&mut it)) {
                        Some(Told::Level(delta)) => out.push(delta),
                        Some(Told::Moving) => moving.push(bucket),
                        Some(Told::Nothing) | None => {}
                    }
                }
            });
        }
        None
    }

    /// Appends the levels of the quiescent buckets among `buckets`. This includes full ones,
    /// because a peer's level may be lower.
    pub fn levels_of(&self, now_ns: u64, buckets: &[Bucket], out: &mut Vec<Delta>) {
        let force = self.steady();
        for bucket in buckets {
            self.store().with(bucket.hash, now_ns, &force, |shard, now| {
                if let Some(Told::Level(delta)) =
                    account(&force, shard, *bucket, now).map(|mut it| told(&mut it))
                {
                    out.push(delta);
                }
            });
        }
    }

    /// Compares a peer's `levels` with the local ones and keeps the lower. Appends to `waiting` the
    /// buckets that are lower here or still changing.
    pub fn compare(&self, now_ns: u64, levels: &[&Delta], waiting: &mut Vec<Bucket>) {
        let force = self.steady();
        for theirs in levels {
            let bucket = theirs.bucket;
            let Some(level) = theirs.level else { continue };
            self.store().with(bucket.hash, now_ns, &force, |shard, now| {
                make_room(&force, shard, bucket, 1, now);
                let Some(mut account) = account(&force, shard, bucket, now) else { return };
                if is_moving(&mut account) {
                    return waiting.push(bucket);
                }
                let (mine, when) = lasting_level(&mut account);
                let is_log = matches!((when, theirs.when), (When::At { .. }, When::At { .. }));
                if !is_log && when != theirs.when {
                    return;
                }
                let shared = account.shared();
                // What was refilled here since the peer wrote, at most.
                let late = shared.level().map_or(0, |it| it.elapsed(LATE_NS).cast_signed());
                // A unit of a log that lasts there may be about to expire here.
                let above = if is_log { account.level() } else { mine } - i128::from(level);
                let apart = shared.ticks(1) / 2 + 2 * late;
                if above > apart {
                    account.lower(above - late, theirs.when);
                    if let Some(fleet) = self.fleet() {
                        fleet.event(FleetEvent::Echo);
                    }
                } else if mine - i128::from(level) < -apart {
                    waiting.push(bucket);
                }
            });
        }
    }

    /// Moves to `out` the buckets whose level differed from the level in a peer's delta.
    pub fn take_differing(&self, out: &mut Vec<Bucket>) {
        let force = self.steady();
        self.store().for_each(0, &force, |shard, _| {
            if let Some(ledger) = shard.ledger_mut() {
                out.append(&mut ledger.differing);
            }
        });
    }
}

fn is_full_soon(account: &Account<'_>) -> bool {
    let soon = account.shared().level().map_or(0, |level| level.elapsed(SOON_NS));
    u128::from(account.missing()) <= soon
}

/// What may be told of the bucket now.
fn told(account: &mut Account<'_>) -> Told {
    let shared = account.shared();
    let is_short = shared.refill_ns(shared.capacity()) <= SOON_NS;
    if is_short && (shared.counter().is_some() || is_full_soon(account)) {
        return Told::Nothing;
    }
    if is_moving(account) {
        return Told::Moving;
    }
    let (bucket, (level, when)) = (account.bucket(), lasting_level(account));
    let Ok(level) = i64::try_from(level) else { return Told::Nothing };
    let shift = shared.scale.shift;
    Told::Level(Delta {
        bucket,
        spent: 0,
        demand: 0,
        shift,
        reserved: None,
        level: Some(level),
        when,
    })
}

/// The level on which nodes agree whatever their clocks say, and the time at which a node counts what it lacks.
/// Of windows only the current one counts. Of a log the units count that do not expire soon; the time is that of
/// the oldest, so that no unit counts for longer than it should.
fn lasting_level(account: &mut Account<'_>) -> (i128, When) {
    let (shared, current, now) = (account.shared(), account.when(), account.now());
    let (Some(counter), Some(count)) = (shared.counter(), account.count()) else {
        return (account.level(), current);
    };
    let period_ns = shared.refill_ns(shared.capacity());
    let mut parts = counter.parts(count, now);
    parts.retain(|(when, _)| match *when {
        // Older than this node's clock: nobody here knows when they expire.
        When::At { ns: 0 } => false,
        When::At { ns } => now.ns.saturating_sub(ns) < period_ns - period_ns / EXPIRING_PART,
        When::Window { .. } | When::Untimed => *when == current,
    });
    let units = parts.iter().map(|(_, units)| units).sum();
    (shared.full() - shared.ticks(units), parts.first().map_or(current, |(when, _)| *when))
}

/// Whether something is charged, or spent here and not known to all.
fn is_moving(account: &mut Account<'_>) -> bool {
    let charged = account.charged();
    charged != 0
        || account.motion().is_some_and(|motion| {
            motion.opens > 0
                || motion.unpublished != 0
                || motion.in_flight != 0
                || motion.reserved() != 0
        })
}
