//! The denials of one limit in the last week, by keyed hash, in a table that never grows.
//!
//! The table is a set-associative cache. An entry counts one hash's denials of one kind within one
//! slot of time. In a full set, a new entry replaces one of the day that has the most, and there of
//! the hour that has the most. A flood thus overwrites its own denials, and leaves the quieter times.
//! The set remembers the span of what it has lost, so a search can tell where it is incomplete.
//!
//! Each set has its own lock, because bans and exact limits deny without that of a shard.

use std::cmp::Reverse;
use std::fmt;
use std::ops::RangeInclusive;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::model::{Ambiguity, Objection, Reason};

/// How far back a search looks.
pub const KEPT_NS: u64 = 7 * DAY_NS;
const DAY_NS: u64 = 24 * HOUR_NS;
const HOUR_NS: u64 = 3_600_000_000_000;
/// A key that is denied all day thus takes 144 entries.
const SLOT_NS: u64 = 600_000_000_000;
/// The entries of a set. Every denial compares their tags. A week touches eight days, so each day
/// can keep two entries whatever the others bring.
const WAYS: usize = 16;
/// The [`Reason`] or the [`Ambiguity`].
const CAUSE_BITS: u64 = 0b0_0111;
/// A peek, or the objection of a shadow limit.
const TRIAL_BIT: u64 = 0b0_1000;
const AMBIGUOUS_BIT: u64 = 0b1_0000;
const KIND_BITS: u64 = CAUSE_BITS | TRIAL_BIT | AMBIGUOUS_BIT;
const _: () = assert!(Reason::ALL.len() as u64 == CAUSE_BITS + 1);
const _: () = assert!(Ambiguity::ALL.len() as u64 <= CAUSE_BITS + 1);

/// A clone refers to the same table.
#[derive(Clone)]
pub(crate) struct DenialTable(Arc<[Mutex<Set>]>);

// The public `Rule` has these traits. A panic cannot leave a set invalid.
impl UnwindSafe for DenialTable {}
impl RefUnwindSafe for DenialTable {}

impl fmt::Debug for DenialTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DenialTable({} sets)", self.0.len())
    }
}

/// A rule's shortcuts to the table of its limit. Its first denial of each sort sets one.
#[derive(Debug, Default)]
pub(crate) struct RuleTables {
    pub(crate) with_bucket: OnceLock<DenialTable>,
    pub(crate) without_bucket: OnceLock<DenialTable>,
}

/// How a request was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialKind {
    /// A limit, a ban or `unmatched` has denied it.
    Verdict {
        /// The reason in the verdict.
        reason: Reason,
        /// The request was a peek. Some gateways refuse a call for that, and charge the others later.
        is_peek: bool,
    },
    /// A forwarded request was refused as ambiguous, or would have been.
    Ambiguous(Objection),
}

/// Denials without a pause of ten minutes between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DenialRun {
    /// Their number.
    pub count: u64,
    /// The time of the first one.
    pub first_ns: u64,
    /// The time of the last one.
    pub last_ns: u64,
}

/// A span of time of which denials may be missing. It includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DenialGap {
    /// Its beginning.
    pub since_ns: u64,
    /// Its end.
    pub until_ns: u64,
}

/// Denials of one hash and kind within ten minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedRun {
    /// The upper 59 bits of the hash, and then the kind.
    pub tag: u64,
    /// The number of denials.
    pub count: u32,
    /// The time of the first one.
    pub first_ns: u64,
    /// The time of the last one.
    pub last_ns: u64,
}

/// Which denials to save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialScope {
    /// All of the last week.
    All,
    /// Those that have not been saved yet.
    Unsaved,
}

/// What a table has of one hash.
#[derive(Debug, Default)]
pub(crate) struct FoundRuns {
    pub(crate) runs: Vec<(DenialKind, DenialRun)>,
    /// Denials of the hash may have been overwritten in this time.
    pub(crate) lost: Option<DenialGap>,
}

#[derive(Debug, Default)]
struct Set {
    /// Each is a [`place`] with a kind. An unused one has [`Reason::Ok`], so no denial matches it.
    tags: [u64; WAYS],
    entries: [Entry; WAYS],
    /// The way that was overwritten last, if its new entry has the slot of the old one.
    recycled: Option<u8>,
    has_unsaved: bool,
    /// Covers the denials that were overwritten.
    lost: Option<DenialGap>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// It is 0 in an unused entry.
    count: u32,
    /// The part of `count` that has not been saved.
    unsaved: u32,
    /// It lies in the entry's slot.
    first_ns: u64,
    last_ns: u64,
}

impl DenialTable {
    /// A table of at most `bytes`, but with one set at least.
    pub(crate) fn new(bytes: usize) -> Self {
        let sets = (bytes / size_of::<Mutex<Set>>()).max(1);
        Self((0..sets).map(|_| Mutex::default()).collect())
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    /// Counts a denial. `hash` must be keyed, so that callers cannot choose their set.
    #[inline(always)]
    pub(crate) fn add(&self, now_ns: u64, hash: u64, kind: DenialKind) {
        let tag = place(hash, now_ns / SLOT_NS) | kind.to_bits();
        self.insert(tag, Entry { count: 1, unsaved: 1, first_ns: now_ns, last_ns: now_ns });
    }

    #[inline(always)]
    fn insert(&self, tag: u64, new: Entry) {
        let mut set = self.set_of(tag).lock();
        set.has_unsaved = true;
        let Some(way) = set.tags.iter().position(|it| *it == tag) else {
            return set.replace(tag, new);
        };
        let entry = &mut set.entries[way];
        entry.count = entry.count.saturating_add(new.count);
        entry.unsaved = entry.unsaved.saturating_add(new.unsaved);
        // Threads read the clock before they get here, so their times are not in order.
        entry.first_ns = entry.first_ns.min(new.first_ns);
        entry.last_ns = entry.last_ns.max(new.last_ns);
    }

    /// Returns the denials of `hash` in the slots that `times_ns` touches, oldest first.
    pub(crate) fn find(&self, hash: u64, times_ns: &RangeInclusive<u64>) -> FoundRuns {
        let mut found = FoundRuns::default();
        for slot in times_ns.start() / SLOT_NS..=times_ns.end() / SLOT_NS {
            let place = place(hash, slot);
            let set = self.set_of(place).lock();
            for (tag, entry) in set.tags.iter().zip(&set.entries) {
                if tag & !KIND_BITS == place {
                    found.add(DenialKind::from_bits(*tag), entry);
                }
            }
            // Of all that the set has lost, only an entry of this slot can be the one in question.
            if let Some(lost) = set.lost.filter(|it| it.until_ns > *times_ns.start()) {
                let since_ns = lost.since_ns.max(slot * SLOT_NS);
                // A reboot moves the slots, so a loaded entry can reach into the next one.
                let until_ns = lost.until_ns.min((slot + 2) * SLOT_NS);
                if since_ns <= until_ns && since_ns / SLOT_NS == slot {
                    found.lost = Some(DenialGap { since_ns, until_ns }.joined(found.lost));
                }
            }
        }
        found
    }

    /// Returns the runs in `scope` and the span of all losses. The runs then count as saved.
    pub(crate) fn save(
        &self,
        now_ns: u64,
        scope: DenialScope,
    ) -> (Vec<SavedRun>, Option<DenialGap>) {
        let mut runs = Vec::new();
        let mut all_lost = None;
        for set in &*self.0 {
            let set = &mut *set.lock();
            if !std::mem::take(&mut set.has_unsaved) && scope == DenialScope::Unsaved {
                continue;
            }
            if let Some(lost) = set.lost.filter(|it| is_kept(it.until_ns, now_ns)) {
                all_lost = Some(lost.joined(all_lost));
            }
            for (tag, entry) in set.tags.iter().zip(&mut set.entries) {
                let unsaved = std::mem::take(&mut entry.unsaved);
                let count = if scope == DenialScope::All { entry.count } else { unsaved };
                let Entry { first_ns, last_ns, .. } = *entry;
                if count > 0 && is_kept(last_ns, now_ns) {
                    let tag = tag.wrapping_sub(place(0, first_ns / SLOT_NS));
                    runs.push(SavedRun { tag, count, first_ns, last_ns });
                }
            }
        }
        (runs, all_lost)
    }

    /// Adds saved `runs`, and takes `lost` for a loss of every hash. It skips what is no denial
    /// of the last week.
    pub(crate) fn load(&self, now_ns: u64, runs: &[SavedRun], lost: Option<DenialGap>) {
        for &SavedRun { tag, count, first_ns, last_ns } in runs {
            if DenialKind::is_in(tag) && count > 0 && is_kept(last_ns, now_ns) {
                let tag = tag.wrapping_add(place(0, first_ns / SLOT_NS));
                self.insert(tag, Entry { count, unsaved: count, first_ns, last_ns });
            }
        }
        let Some(lost) = lost.filter(|it| is_kept(it.until_ns, now_ns)) else { return };
        for set in &*self.0 {
            let mut set = set.lock();
            set.lost = Some(lost.joined(set.lost));
        }
    }

    /// Scales the upper half of `tag` to the number of sets, which is cheaper than a remainder.
    #[inline(always)]
    fn set_of(&self, tag: u64) -> &Mutex<Set> {
        &self.0[(((tag >> 32) * self.0.len() as u64) >> 32) as usize]
    }
}

impl Set {
    /// Gives a way to `new`, and notes the loss of what was there.
    fn replace(&mut self, tag: u64, new: Entry) {
        let is_of_slot = |it: &Entry| it.first_ns / SLOT_NS == new.first_ns / SLOT_NS;
        // The last choice still holds then, which spares a flood the counting.
        let is_junk =
            |way: &usize| self.entries[*way].count == 1 && is_of_slot(&self.entries[*way]);
        let is_free = |it: &Entry| it.count == 0 || !is_kept(it.last_ns, new.first_ns);
        let way = (self.recycled.map(usize::from).filter(is_junk))
            .or_else(|| self.entries.iter().position(is_free))
            .unwrap_or_else(|| self.most_dispensable(&new));
        let old = std::mem::replace(&mut self.entries[way], new);
        self.tags[way] = tag;
        self.recycled = u8::try_from(way).ok().filter(|_| !is_free(&old) && is_of_slot(&old));
        if !is_free(&old) {
            let earlier = self.lost.filter(|it| is_kept(it.until_ns, new.first_ns));
            self.lost =
                Some(DenialGap { since_ns: old.first_ns, until_ns: old.last_ns }.joined(earlier));
        }
    }

    /// The way with the fewest denials in the fullest hour of the fullest day. Among equal days the
    /// oldest gives way, and among equal hours the latest, since a long flood fills one after another.
    fn most_dispensable(&self, new: &Entry) -> usize {
        // The entries span a week, so two of their days differ in their remainders.
        let day_of = |it: &Entry| (it.first_ns / DAY_NS % 16) as usize;
        let hour_of = |it: &Entry| (it.first_ns / HOUR_NS % 24) as usize;
        let with_new = || self.entries.iter().chain([new]);
        let mut by_day = [0_u8; 16];
        with_new().for_each(|it| by_day[day_of(it)] += 1);
        let fullest =
            self.entries.iter().max_by_key(|it| (by_day[day_of(it)], Reverse(it.first_ns)));
        let day = day_of(fullest.expect("a set has entries"));
        let mut by_hour = [0_u8; 24];
        with_new().filter(|it| day_of(it) == day).for_each(|it| by_hour[hour_of(it)] += 1);
        let of_day = self.entries.iter().enumerate().filter(|(_, it)| day_of(it) == day);
        let rank = |it: &Entry| (by_hour[hour_of(it)], hour_of(it), Reverse(it.count), it.first_ns);
        of_day.max_by_key(|(_, it)| rank(it)).expect("the day is that of an entry").0
    }
}

impl DenialGap {
    /// The smallest gap that covers both.
    pub(crate) fn joined(self, other: Option<Self>) -> Self {
        let other = other.unwrap_or(self);
        Self {
            since_ns: self.since_ns.min(other.since_ns),
            until_ns: self.until_ns.max(other.until_ns),
        }
    }
}

/// Whether a search at `now_ns` reaches back to `at_ns`.
pub(crate) fn is_kept(at_ns: u64, now_ns: u64) -> bool {
    now_ns.saturating_sub(at_ns) <= KEPT_NS
}

/// Identifies `hash` within `slot`. The golden ratio spreads one hash's slots evenly over the sets.
#[inline(always)]
fn place(hash: u64, slot: u64) -> u64 {
    (hash & !KIND_BITS).wrapping_add(slot.wrapping_mul(0x9e37_79b9_7f4a_7c15 & !KIND_BITS))
}

impl DenialKind {
    #[inline(always)]
    fn to_bits(self) -> u64 {
        let (cause, is_trial) = match self {
            Self::Verdict { reason, is_peek } => (reason as u64, is_peek),
            Self::Ambiguous(it) => (AMBIGUOUS_BIT | it.ambiguity() as u64, it.is_shadow()),
        };
        cause | if is_trial { TRIAL_BIT } else { 0 }
    }

    /// Whether the bits of `tag` are those of a denial.
    fn is_in(tag: u64) -> bool {
        let cause = (tag & CAUSE_BITS) as usize;
        match tag & AMBIGUOUS_BIT {
            0 => Reason::ALL[cause] != Reason::Ok,
            _ => cause < Ambiguity::ALL.len(),
        }
    }

    fn from_bits(tag: u64) -> Self {
        let cause = (tag & CAUSE_BITS) as usize;
        let is_trial = tag & TRIAL_BIT != 0;
        if tag & AMBIGUOUS_BIT != 0 {
            return Self::Ambiguous(Objection::new(Ambiguity::ALL[cause], is_trial));
        }
        Self::Verdict { reason: Reason::ALL[cause], is_peek: is_trial }
    }
}

impl FoundRuns {
    /// Joins `entry` with the one before it, so that the result does not show where slots end.
    fn add(&mut self, kind: DenialKind, &Entry { count, first_ns, last_ns, .. }: &Entry) {
        let run = DenialRun { count: count.into(), first_ns, last_ns };
        match self.runs.iter_mut().rfind(|(other, _)| *other == kind) {
            Some((_, before)) if run.first_ns < before.last_ns + SLOT_NS => {
                before.count += run.count;
                before.last_ns = before.last_ns.max(run.last_ns);
            }
            _ => self.runs.push((kind, run)),
        }
    }
}
