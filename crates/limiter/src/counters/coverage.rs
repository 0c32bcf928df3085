//! For which times the buckets of one rule have all usage, so that a report can say when they may not.
//!
//! A period is complete only if one unbroken run of counting covers it, on any member, and no member has
//! reported an incident since it began.
//!
//! The victims of a flood or a loss are no longer known, so those concern all keys. A change of the table
//! casts [doubt](KeyDoubts) only on the keys that it has changed. Times are whole Unix minutes, rounded up:
//! calendar periods begin on those, and a flood then changes one only once a minute.

use std::ops::Range;
use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use compact::SortedMap;
use parking_lot::Mutex;

use crate::model::{CountedSpan, KeyDoubts};

const MINUTE_NS: u64 = 60_000_000_000;
const DAY_MINUTES: u64 = 24 * 60;
/// The most keys of one rule with doubts, which take about 3 MB. A further doubt counts as a loss.
const DOUBTED_KEYS_MAX: usize = 65_536;

/// Why a list of usage may lack some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// Some members cannot be reached.
    Members,
    /// The counts began within the period or after it, or may have been interrupted since.
    Start,
    /// The limit has evicted, sampled or had no room for keys that no table listed then.
    Flood,
    /// Usage of any key has found no room, no leader or a member without the limit. Or a merge could not add it
    /// up, a clock was wrong, or too many rows have changed to tell which.
    Loss,
    /// The key has had usage in the periods of another billing day, span or time zone.
    Moved,
    /// An operator, the allow list or shadow mode has admitted the key without counting it.
    Exempt,
}

impl Omission {
    /// The name in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Members => "members",
            Self::Start => "start",
            Self::Flood => "flood",
            Self::Loss => "loss",
            Self::Moved => "moved",
            Self::Exempt => "exempt",
        }
    }
}

impl KeyDoubts {
    fn latest(self) -> u64 {
        // A period is doubted from its first minute on.
        let uncounted = self.uncounted.map(|start| u64::from(start) + u64::from(start > 0));
        self.flood.max(self.moved).max(uncounted[0])
    }

    fn joined(self, other: Self) -> Self {
        let starts = [self.uncounted, other.uncounted];
        let latest = starts[0][0].max(starts[1][0]);
        let earlier = starts.as_flattened().iter().copied().filter(|it| *it < latest).max();
        Self {
            flood: self.flood.max(other.flood),
            moved: self.moved.max(other.moved),
            uncounted: [latest, earlier.unwrap_or(0)],
        }
    }
}

#[derive(Debug)]
pub(crate) struct Coverage {
    /// The buckets have been counting calendar periods from then on.
    since: AtomicU64,
    /// The last run before that which was long enough for a whole period.
    earlier: Mutex<CountedSpan>,
    /// The last [`Omission::Flood`].
    flood: AtomicU64,
    /// The last [`Omission::Loss`].
    loss: AtomicU64,
    /// The last flood, if the state that was loaded last has had other rows. That counts as a loss.
    flood_of_other_rows: AtomicU64,
    keys: Mutex<SortedMap<u64, KeyDoubts>>,
    /// The journal lacks a change.
    is_unsaved: AtomicBool,
    /// The peers lack a flood, a loss or a doubt of this node.
    is_unshared: AtomicBool,
}

// The public `Plan` has this trait. A panic cannot leave the doubts invalid.
impl RefUnwindSafe for Coverage {}

impl Default for Coverage {
    fn default() -> Self {
        Self {
            since: AtomicU64::new(Self::NEVER),
            earlier: Mutex::default(),
            flood: AtomicU64::new(0),
            loss: AtomicU64::new(0),
            flood_of_other_rows: AtomicU64::new(0),
            keys: Mutex::default(),
            is_unsaved: AtomicBool::new(false),
            is_unshared: AtomicBool::new(false),
        }
    }
}

impl Coverage {
    /// The beginning while no period is being counted.
    pub(crate) const NEVER: u64 = u64::MAX;

    /// Notes that the rule counts calendar periods at `unix_ns`. Only the first call has an effect.
    pub(crate) fn begin(&self, unix_ns: u64) {
        if self.since.load(Ordering::Relaxed) == Self::NEVER {
            self.since.fetch_min(unix_ns.div_ceil(MINUTE_NS), Ordering::Relaxed);
            self.mark_unsaved();
        }
    }

    /// Vouches for no period any more, until the next [`Self::begin`] or a peer does.
    pub(crate) fn end(&self) {
        self.since.store(Self::NEVER, Ordering::Relaxed);
        *self.earlier.lock() = CountedSpan::default();
    }

    /// Like [`Self::end`], but the buckets have all usage until `unix_ns`. No period is shorter than `period_ns`.
    pub(crate) fn interrupt(&self, unix_ns: u64, period_ns: u64) {
        let from = self.since.swap(Self::NEVER, Ordering::Relaxed);
        let until = unix_ns / MINUTE_NS;
        if until.saturating_sub(from) >= period_ns / MINUTE_NS {
            *self.earlier.lock() = CountedSpan { from: short(from), until: short(until) };
        }
    }

    /// Lowers the times that are over a day ahead of `unix_ns`. They come from a wrong clock, and would mark
    /// every period until then.
    pub(crate) fn lower_future(&self, unix_ns: u64) {
        let now = unix_ns.div_ceil(MINUTE_NS);
        let is_ahead = |minute: u64| minute != Self::NEVER && minute > now + DAY_MINUTES;
        for time in [&self.since, &self.flood, &self.loss, &self.flood_of_other_rows] {
            if is_ahead(time.load(Ordering::Relaxed)) {
                time.store(now, Ordering::Relaxed);
                // That clock may also have ended the finished period.
                *self.earlier.lock() = CountedSpan::default();
                self.mark_unsaved();
            }
        }
    }

    pub(crate) fn note_flood(&self, unix_ns: u64) {
        self.share_if(self.raise(&self.flood, unix_ns.div_ceil(MINUTE_NS)));
    }

    pub(crate) fn note_loss(&self, unix_ns: u64) {
        self.share_if(self.raise(&self.loss, unix_ns.div_ceil(MINUTE_NS)));
    }

    /// Notes that the bucket `hash` has had usage in another grid of periods until `unix_ns`.
    #[cold]
    pub(crate) fn note_moved(&self, hash: u64, unix_ns: u64) {
        let doubts = KeyDoubts { moved: unix_ns.div_ceil(MINUTE_NS), ..KeyDoubts::default() };
        self.share_if(self.adopt_doubts(hash, doubts));
    }

    /// Notes that the bucket `hash` lacks usage of the period that begins at the Unix time `start_ns`.
    pub(crate) fn note_uncounted(&self, hash: u64, start_ns: u64) {
        let uncounted = [short(start_ns / MINUTE_NS), 0];
        self.share_if(self.adopt_doubts(hash, KeyDoubts { uncounted, ..KeyDoubts::default() }));
    }

    /// Notes that the buckets `hashes` have got rows, which did not protect them from the last flood.
    pub(crate) fn note_listed(&self, hashes: impl Iterator<Item = u64>) {
        let flood @ 1.. = self.flood.load(Ordering::Relaxed) else { return };
        for hash in hashes {
            self.share_if(self.adopt_doubts(hash, KeyDoubts { flood, ..KeyDoubts::default() }));
        }
    }

    /// Returns whether `minute` is news.
    fn raise(&self, last: &AtomicU64, minute: u64) -> bool {
        // All threads may come here in a flood, so write only for a change.
        let is_later = minute > last.load(Ordering::Relaxed);
        if is_later {
            last.fetch_max(minute, Ordering::Relaxed);
            self.mark_unsaved();
        }
        is_later
    }

    fn share_if(&self, is_news: bool) {
        if is_news {
            self.is_unshared.store(true, Ordering::Release);
        }
    }

    /// What the usage of the bucket `hash` may lack in the Unix times `period_ns`. If it `is_listed`, it is
    /// neither evicted nor sampled.
    pub(crate) fn omissions(
        &self,
        hash: u64,
        is_listed: bool,
        period_ns: &Range<u64>,
    ) -> impl Iterator<Item = Omission> + use<> {
        let (start, end) = (period_ns.start / MINUTE_NS, period_ns.end / MINUTE_NS);
        let doubts = self.keys.lock().get(&hash).copied().unwrap_or_default();
        let [flood, loss] = self.incidents();
        let earlier = self.earlier();
        let is_in_earlier = u64::from(earlier.from) <= start && end <= u64::from(earlier.until);
        let causes = [
            (Omission::Start, self.since() > start && !is_in_earlier),
            (Omission::Flood, if is_listed { doubts.flood } else { flood } > start),
            (Omission::Loss, loss > start),
            (Omission::Moved, doubts.moved > start),
            (Omission::Exempt, start > 0 && doubts.uncounted.contains(&short(start))),
        ];
        causes.into_iter().filter(|(_, applies)| *applies).map(|(cause, _)| cause)
    }

    /// The beginning.
    pub(crate) fn since(&self) -> u64 {
        self.since.load(Ordering::Relaxed)
    }

    pub(crate) fn earlier(&self) -> CountedSpan {
        *self.earlier.lock()
    }

    /// The last flood and the last loss.
    pub(crate) fn incidents(&self) -> [u64; 2] {
        let loss = self.loss.load(Ordering::Relaxed);
        let of_other_rows = self.flood_of_other_rows.load(Ordering::Relaxed);
        [self.flood.load(Ordering::Relaxed), loss.max(of_other_rows)]
    }

    pub(crate) fn doubts(&self) -> SortedMap<u64, KeyDoubts> {
        self.keys.lock().clone()
    }

    /// Takes the runs of a state that these buckets have merged, or that `replaces` them.
    pub(crate) fn adopt_runs(&self, since: u64, earlier: CountedSpan, replaces: bool) {
        let before = (self.since(), self.earlier());
        if replaces {
            self.end();
        }
        self.since.fetch_min(since, Ordering::Relaxed);
        if earlier.until > self.earlier().until {
            *self.earlier.lock() = earlier;
        }
        if (self.since(), self.earlier()) != before {
            self.mark_unsaved();
        }
    }

    /// Takes the [`Self::incidents`] of another state.
    pub(crate) fn adopt_incidents(&self, [flood, loss]: [u64; 2]) {
        self.raise(&self.flood, flood);
        self.raise(&self.loss, loss);
    }

    /// Notes whether a loaded state `has_other_rows`, of which nobody knows which. The last call counts,
    /// because a journal also has the states from before each reload.
    pub(crate) fn compare_rows(&self, has_other_rows: bool) {
        let flood = if has_other_rows { self.flood.load(Ordering::Relaxed) } else { 0 };
        self.flood_of_other_rows.store(flood, Ordering::Relaxed);
    }

    /// Adds `new` to the doubts of the bucket `hash`, and returns whether that is news.
    pub(crate) fn adopt_doubts(&self, hash: u64, new: KeyDoubts) -> bool {
        let mut keys = self.keys.lock();
        if keys.len() >= DOUBTED_KEYS_MAX && !keys.contains_key(&hash) {
            return self.raise(&self.loss, new.latest());
        }
        let doubts = keys.entry(hash).or_default();
        let both = doubts.joined(new);
        let is_news = std::mem::replace(doubts, both) != both;
        if is_news {
            self.mark_unsaved();
        }
        is_news
    }

    /// Forgets the doubts that concern no usage from the Unix time `from_ns` on.
    pub(crate) fn forget_doubts(&self, from_ns: u64) {
        self.keys.lock().retain(|_, doubts| doubts.latest() > from_ns / MINUTE_NS);
    }

    pub(crate) fn mark_unsaved(&self) {
        self.is_unsaved.store(true, Ordering::Release);
    }

    pub(crate) fn take_unsaved(&self) -> bool {
        self.is_unsaved.swap(false, Ordering::Acquire)
    }

    pub(crate) fn take_unshared(&self) -> bool {
        self.is_unshared.swap(false, Ordering::Acquire)
    }
}

/// A Unix minute in 32 bits, which last for 8,000 years.
fn short(minute: u64) -> u32 {
    u32::try_from(minute).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubts_beyond_the_bound_concern_all_keys_and_old_ones_make_room() {
        let coverage = Coverage::default();
        coverage.begin(0);
        let omissions = |hash| Vec::from_iter(coverage.omissions(hash, true, &(0..u64::MAX)));
        let most = DOUBTED_KEYS_MAX as u64;
        (0..most).for_each(|hash| coverage.note_moved(hash, MINUTE_NS));
        assert_eq!([omissions(0), omissions(most)], [vec![Omission::Moved], Vec::new()]);
        coverage.note_moved(0, 2 * MINUTE_NS);
        coverage.note_moved(most, MINUTE_NS);
        assert_eq!(omissions(most + 1), [Omission::Loss]);
        coverage.forget_doubts(MINUTE_NS);
        assert_eq!(coverage.doubts().len(), 1);
    }
}
