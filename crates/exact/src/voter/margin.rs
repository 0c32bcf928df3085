//! Divides the rest of a nearly full table among the exact limits, as a member's store does.
//!
//! A row does not name its limit. So the leader remembers the rows that it lets grow into the
//! margin, and the next leader divides whatever is left of it.

use compact::SortedMap;
use limiter::Plan;

/// How many of a limit's rows are tested for expiry when it has no room.
const PROBES: usize = 8;

#[derive(Debug)]
pub(super) struct TableMargin {
    /// The bytes that each limit may add.
    part: u64,
    /// By the limit's rule number.
    limits: SortedMap<u16, AddedRows>,
}

#[derive(Debug, Default)]
struct AddedRows {
    bytes: u64,
    /// By hash: what a row took before, and what it has added since.
    rows: SortedMap<u64, (u64, u64)>,
}

impl TableMargin {
    /// Divides `bytes` among the limits of `plan`. A single limit without a table needs no margin.
    pub(super) fn new(plan: &Plan, bytes: u64) -> Option<Self> {
        let exact =
            plan.rules().iter().filter(|it| it.is_exact() && it.at().override_index.is_none());
        let limits: Vec<_> = exact.filter(|it| !plan.limits()[it.at().limit].is_shadow()).collect();
        // The keys on the plans that checks name have a part of their own.
        let parts = limits.len() + limits.iter().filter(|it| it.has_named_plans()).count();
        (parts > 1 || limits.iter().any(|it| it.customers().is_some()))
            .then(|| Self { part: bytes / parts as u64, limits: SortedMap::new() })
    }

    /// Returns whether the row `hash` of `limit` may grow by `growth`. `bytes_of` tells what a row
    /// takes now, which is 0 after its expiry, and after a peek or a denial of a new key.
    pub(super) fn admits(
        &mut self,
        (limit, hash): (u16, u64),
        growth: u64,
        bytes_of: impl Fn(u64) -> u64,
    ) -> bool {
        let (added, bytes) = (self.limits.entry(limit).or_default(), bytes_of(hash));
        // The last quarter lets the logs of known keys grow.
        let most = if bytes == 0 { self.part / 4 * 3 } else { self.part };
        added.update(hash, bytes);
        if added.bytes + growth > most {
            let next = added.rows.range(hash..).chain(&added.rows).take(PROBES);
            for other in next.map(|(other, _)| *other).collect::<Vec<_>>() {
                added.update(other, bytes_of(other));
            }
        }
        let fits = added.bytes + growth <= most;
        if fits {
            added.rows.entry(hash).or_insert((bytes, 0));
            added.update(hash, bytes + growth);
        }
        fits
    }
}

impl AddedRows {
    fn update(&mut self, hash: u64, bytes: u64) {
        let Some((before, added)) = self.rows.remove(&hash) else { return };
        self.bytes -= added;
        if bytes > before {
            self.bytes += bytes - before;
            self.rows.insert(hash, (before, bytes - before));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_logs_stay_within_their_part_and_expired_rows_leave_it() {
        let mut margin = TableMargin { part: 160, limits: SortedMap::new() };
        let grows = |step: &u64| margin.admits((0, 7), 16, |_| 200 + 16 * step);
        assert_eq!((0..100).take_while(grows).count(), 10);
        assert!(margin.admits((1, 8), 100, |_| 0));
        assert!(!margin.admits((0, 9), 100, |hash| if hash == 7 { 360 } else { 0 }));
        assert!(margin.admits((0, 9), 100, |_| 0));
    }
}
