//! The reservations of peers that are lost. Such a peer may have spent the units and not told, so they stay
//! reserved until it says what it spent. If it never can, they count as spent.

use super::account::Account;
use super::ledger::Ledger;
use super::members::Members;
use super::sync::account;
use crate::Limiter;

impl Limiter {
    /// Extends the reservations of the lost `peers` for as long as usage admitted now would count.
    pub fn strand_reservations(&self, now_ns: u64, peers: Members) {
        self.for_each_reserved(now_ns, |account| {
            let (shared, when, now) = (account.shared(), account.when(), account.now());
            let counts_for_ns = |units| match shared.counter() {
                None => shared.refill_ns(units),
                Some(counter) if shared.is_fixed() => {
                    let mut count = counter.fresh(now);
                    counter.add(&mut count, when, 1, now);
                    counter.until(Some(&count), now, 0).to_ns()
                }
                Some(_) => shared.refill_ns(shared.capacity()),
            };
            let until_ns = |units| now_ns.saturating_add(counts_for_ns(units));
            account.reservations(|it| it.strand(peers, when, until_ns));
        });
    }

    /// Releases the extended reservations of `peer`, which has returned and reported its usage.
    pub fn free_stranded(&self, now_ns: u64, peer: u8) {
        self.for_each_reserved(now_ns, |account| {
            account.reservations(|it| it.take_stranded(peer));
        });
    }

    /// Counts the extended reservations of `peers` as usage, because they crashed or were forgotten
    /// and will never report.
    pub fn spend_stranded(&self, now_ns: u64, peers: Members) {
        self.for_each_reserved(now_ns, |account| {
            let shared = account.shared();
            for peer in peers.iter() {
                let stranded = account.reservations(|it| it.take_stranded(peer)).flatten();
                let Some((units, when, until_ns)) = stranded else { continue };
                let ticks = match shared.counter() {
                    Some(counter) if !counter.counts(account.count(), when, account.now()) => {
                        continue;
                    }
                    Some(_) => shared.ticks(units),
                    // What has not refilled since the loss.
                    None => shared.flow(until_ns.saturating_sub(now_ns)).min(shared.ticks(units)),
                };
                self.charge(account, ticks, when);
            }
        });
    }

    fn for_each_reserved(&self, now_ns: u64, act: impl Fn(&mut Account<'_>)) {
        let force = self.steady();
        self.store().for_each(now_ns, &force, |shard, now_ns| {
            for bucket in shard.ledger().map_or_else(Vec::new, Ledger::reserved) {
                if let Some(mut account) = account(&force, shard, bucket, now_ns) {
                    act(&mut account);
                }
            }
        });
    }
}
