//! The heavy hitters as a reader gets them, and their sum over minutes and nodes.

use compact::{CompactSort, SortedMap};
use hashbrown::HashMap;

use crate::model::Reason;

/// The keys with the most checks and the most denials of the last minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Top {
    /// The time that the counts cover, in nanoseconds.
    pub window_ns: u64,
    /// The limits that had checks, by name. Overrides count in their limit. The empty name has the
    /// checks that no limit denied, but a ban, `unmatched = "deny"` or the bound on reservations.
    pub limits: SortedMap<String, LimitTop>,
    /// The checks that count nowhere, because too many other limits had checks in their minute.
    pub untracked_checks: u64,
    /// The same for denials.
    pub untracked_denials: u64,
}

/// The heavy hitters of one limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitTop {
    /// Whether the limit was in shadow mode, so that its denials stopped no request.
    pub is_shadow: bool,
    /// The checks that it admitted or denied.
    pub checks: KeyRanking,
    /// The checks that it denied.
    pub denials: KeyRanking,
    /// The units that admitted checks and debits have spent. A reservation counts as it was granted,
    /// and refunds do not count.
    pub units: KeyRanking,
}

/// The most frequent keys among some events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRanking {
    /// The events of all keys.
    pub total: u64,
    /// The most events that a key can have in a rule for which `keys` lacks it. With sampling, that is an estimate.
    pub unlisted_max: u64,
    /// The keys, by descending count.
    pub keys: Vec<KeyCount>,
}

/// The events of one key in one rule. Their true number is between `count` and `count + missed_max`, give or
/// take `sampling_error`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyCount {
    /// The limit's key template, filled in.
    pub key: Vec<u8>,
    /// The same with a mask for each value that may be a secret, if it has one.
    pub masked: Option<Vec<u8>>,
    /// The limit or override that decided, as in [`crate::Verdict::limit_name`].
    pub rule: String,
    /// The hash under which the history of denials keeps the key in that rule.
    pub denial_hash: Option<u64>,
    /// The most frequent reason, if it has a majority.
    pub reason: Reason,
    /// The events that were counted for the key.
    pub count: u64,
    /// The most events that it can have had while a summary did not list it.
    pub missed_max: u64,
    /// Two standard deviations of `count`. It is 0 if every event was counted.
    pub sampling_error: u64,
}

impl Top {
    /// Adds the counts of another node.
    pub fn add(&mut self, other: Self) {
        self.window_ns = self.window_ns.max(other.window_ns);
        self.untracked_checks = self.untracked_checks.saturating_add(other.untracked_checks);
        self.untracked_denials = self.untracked_denials.saturating_add(other.untracked_denials);
        for (name, other) in other.limits {
            let limit = self.limits.entry(name).or_default();
            limit.is_shadow |= other.is_shadow;
            limit.checks.add(other.checks);
            limit.denials.add(other.denials);
            limit.units.add(other.units);
        }
    }

    /// Replaces each key with its [masked](KeyCount::masked) form.
    pub fn mask_keys(&mut self) {
        for LimitTop { checks, denials, units, .. } in self.limits.values_mut() {
            for row in [checks, denials, units].into_iter().flat_map(|it| &mut it.keys) {
                if let Some(masked) = row.masked.take() {
                    row.key = masked;
                }
            }
        }
    }

    /// Keeps the first `keys` of each ranking.
    pub fn truncate(&mut self, keys: usize) {
        for limit in self.limits.values_mut() {
            limit.checks.truncate(keys);
            limit.denials.truncate(keys);
            limit.units.truncate(keys);
        }
    }
}

impl KeyRanking {
    /// Adds the ranking of other events. A key that only one side lists may have had that side's
    /// `unlisted_max` on the other.
    pub(super) fn add(&mut self, other: Self) {
        let mut others: HashMap<_, _> = other.keys.into_iter().map(|it| (it.to_id(), it)).collect();
        for own in &mut self.keys {
            match others.remove(&own.to_id()) {
                Some(same) => own.add(same),
                None => own.missed_max = own.missed_max.saturating_add(other.unlisted_max),
            }
        }
        self.keys.extend(others.into_values().map(|new| KeyCount {
            missed_max: new.missed_max.saturating_add(self.unlisted_max),
            ..new
        }));
        self.keys.compact_sort_by(|a, b| {
            b.count.cmp(&a.count).then_with(|| (&a.key, &a.rule).cmp(&(&b.key, &b.rule)))
        });
        self.total = self.total.saturating_add(other.total);
        self.unlisted_max = self.unlisted_max.saturating_add(other.unlisted_max);
    }

    pub(super) fn truncate(&mut self, keys: usize) {
        let dropped = self.keys.drain(keys.min(self.keys.len())..);
        let counts_max = dropped.map(|it| it.count.saturating_add(it.missed_max));
        self.unlisted_max = counts_max.fold(self.unlisted_max, u64::max);
    }
}

impl KeyCount {
    fn to_id(&self) -> (Vec<u8>, String) {
        (self.key.clone(), self.rule.clone())
    }

    fn add(&mut self, other: Self) {
        if other.count > self.count {
            self.reason = other.reason;
            self.denial_hash = other.denial_hash;
        }
        self.masked = self.masked.take().or(other.masked);
        self.count = self.count.saturating_add(other.count);
        self.missed_max = self.missed_max.saturating_add(other.missed_max);
        // The samples are independent, so their variances add up.
        let squares = [self.sampling_error, other.sampling_error].map(|it| u128::from(it).pow(2));
        self.sampling_error = root(squares[0].saturating_add(squares[1]));
    }
}

/// The square root, rounded down.
pub(super) fn root(square: u128) -> u64 {
    u64::try_from(square.isqrt()).expect("a root has half the bits")
}
