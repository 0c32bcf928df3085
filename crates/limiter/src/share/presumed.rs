//! What a lost peer had reserved. It may have spent the units and not told, so they count as spent until it
//! says what it did spend.

use super::delta::{Bucket, When};
use super::ledger::Ledger;
use super::members::Members;
use super::sync::account;
use crate::Limiter;

/// Units that count as spent because a peer had reserved them when it was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Presumed {
    bucket: Bucket,
    units: u64,
    when: When,
    since_ns: u64,
}

impl Limiter {
    /// Counts what `peers` have reserved as spent, and gives it by peer. Comes before [`Limiter::lose`].
    pub fn presume_spent(&self, now_ns: u64, peers: Members) -> Vec<(u8, Presumed)> {
        let (force, mut presumed) = (self.steady(), Vec::new());
        self.store().for_each(now_ns, &force, |shard, now_ns| {
            for bucket in shard.ledger().map_or_else(Vec::new, Ledger::reserved) {
                let Some(mut account) = account(&force, shard, bucket, now_ns) else { continue };
                for peer in peers.iter() {
                    let Some(Some(units)) = account.reservations(|it| it.take(peer)) else {
                        continue;
                    };
                    let (ticks, when) = (account.shared().ticks(units), account.when());
                    self.charge(&mut account, ticks, when);
                    presumed.push((peer, Presumed { bucket, units, when, since_ns: now_ns }));
                }
            }
        });
        presumed
    }

    /// The peer is back and has told what it spent: takes back what was `presumed`, as far as it still counts.
    pub fn retract(&self, now_ns: u64, presumed: &[Presumed]) {
        let force = self.steady();
        for Presumed { bucket, units, when, since_ns } in presumed.iter().copied() {
            self.store().with(bucket.hash, now_ns, &force, |shard, now_ns| {
                let Some(mut account) = account(&force, shard, bucket, now_ns) else { return };
                let shared = account.shared();
                let ticks = shared.ticks(units);
                let left = match shared.counter() {
                    Some(counter) if counter.counts(account.count(), when, account.now()) => ticks,
                    Some(_) => 0,
                    None => ticks - shared.flow(now_ns.saturating_sub(since_ns)),
                };
                if left > 0 {
                    account.charge(-left, when);
                }
            });
        }
    }
}
