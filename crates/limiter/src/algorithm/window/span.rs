//! The bounds of one window, and the cache that spares most checks the calendar.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{DAY_NS, MS};

/// The bounds of a window in Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WindowSpan {
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
}

/// An optional window in one word: 39 bits of start and 25 bits of length, both in seconds. That
/// covers windows of a year, for 17,000 years from 1970.
#[derive(Debug, Default)]
pub(super) struct CachedWindow(AtomicU64);

impl WindowSpan {
    pub(super) fn length_ms(self) -> u64 {
        self.end_ms.saturating_sub(self.start_ms)
    }

    pub(super) fn length_ns(self) -> u64 {
        self.length_ms().saturating_mul(MS)
    }

    /// Whether a row of the tail names this window as `named`. It keeps a length of more than 24 days
    /// in whole seconds, and only up to 68 years.
    pub(super) fn is_row_of(self, named: Self) -> bool {
        let seconds = |it: Self| (it.length_ms() / 1_000).min(68 * 365 * 86_400);
        self.start_ms == named.start_ms
            && self.length_ns() > 24 * DAY_NS
            && seconds(self) == seconds(named)
    }

    pub(super) fn contains(self, unix_ms: u64) -> bool {
        self.start_ms <= unix_ms && unix_ms < self.end_ms
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.start_ms < other.end_ms && other.start_ms < self.end_ms
    }
}

impl CachedWindow {
    const LENGTH_BITS: u32 = 25;

    pub(super) fn get(&self) -> Option<WindowSpan> {
        let packed = self.0.load(Ordering::Relaxed);
        let start_s = packed >> Self::LENGTH_BITS;
        let length_s = packed & ((1 << Self::LENGTH_BITS) - 1);
        let window = WindowSpan { start_ms: start_s * 1_000, end_ms: (start_s + length_s) * 1_000 };
        (length_s > 0).then_some(window)
    }

    /// Caches `window` if it fits and its bounds are whole seconds.
    pub(super) fn set(&self, window: WindowSpan) {
        let (start_s, length_s) = (window.start_ms / 1_000, window.length_ms() / 1_000);
        let packed = (start_s << Self::LENGTH_BITS) | length_s;
        let is_whole = window.start_ms.is_multiple_of(1_000) && window.end_ms.is_multiple_of(1_000);
        let fits = start_s >> (64 - Self::LENGTH_BITS) == 0 && length_s >> Self::LENGTH_BITS == 0;
        // A store on every check would bounce the cache line between cores.
        if is_whole && fits && self.0.load(Ordering::Relaxed) != packed {
            self.0.store(packed, Ordering::Relaxed);
        }
    }
}

impl Clone for CachedWindow {
    fn clone(&self) -> Self {
        Self(AtomicU64::new(self.0.load(Ordering::Relaxed)))
    }
}
