//! Packs a window's count into a table entry.
//!
//! Nearly all buckets of a limit are in the same window, so a shard stores its bounds once. An
//! entry then needs only their index and two numbers. A count that does not fit goes into a pool,
//! where it has bounds of its own.

use crate::algorithm::WindowCount;

const INDEX_BITS: u32 = 4;
const CURRENT_BITS: u32 = 22;
const PREVIOUS_BITS: u32 = 21;
/// The size of a [`PackedWindow`].
pub(super) const PACKED_BITS: u32 = INDEX_BITS + CURRENT_BITS + PREVIOUS_BITS;

/// From the lowest bit: the index of its bounds, the current units and the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PackedWindow(pub(super) u64);

impl PackedWindow {
    #[inline(always)]
    fn new(index: usize, count: &WindowCount) -> Option<Self> {
        let WindowCount { previous, current, next, .. } = *count;
        let fits = (next | current >> CURRENT_BITS | previous >> PREVIOUS_BITS) == 0;
        fits.then_some(Self((previous << CURRENT_BITS | current) << INDEX_BITS | index as u64))
    }

    #[inline(always)]
    fn index(self) -> usize {
        (self.0 % (1 << INDEX_BITS)) as usize
    }
}

/// The bounds of the packed windows in one shard.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedBounds([WindowBounds; 1 << INDEX_BITS]);

#[derive(Clone, Copy, Debug, Default)]
struct WindowBounds {
    start_ms: u64,
    ends_ns: u64,
    /// The entries that refer to them. Bounds without any are free.
    entries: u32,
}

impl SharedBounds {
    /// Packs `count` for a new entry, if it fits. [`Self::release`] must follow.
    pub(super) fn pack(&mut self, count: &WindowCount) -> Option<PackedWindow> {
        let WindowCount { start_ms, ends_ns, .. } = *count;
        let is_equal = |it: &WindowBounds| it.start_ms == start_ms && it.ends_ns == ends_ns;
        let free = || self.0.iter().position(|it| it.entries == 0);
        let index = self.0.iter().position(is_equal).or_else(free)?;
        let packed = PackedWindow::new(index, count)?;
        self.0[index] = WindowBounds { start_ms, ends_ns, entries: self.0[index].entries + 1 };
        Some(packed)
    }

    /// Packs `count` in the place of `old`, if it has the same bounds and still fits.
    #[inline(always)]
    pub(super) fn repack(&self, old: PackedWindow, count: &WindowCount) -> Option<PackedWindow> {
        let WindowBounds { start_ms, ends_ns, .. } = self.0[old.index()];
        let is_same = start_ms == count.start_ms && ends_ns == count.ends_ns;
        PackedWindow::new(old.index(), count).filter(|_| is_same)
    }

    #[inline(always)]
    pub(super) fn unpack(&self, packed: PackedWindow) -> WindowCount {
        let WindowBounds { start_ms, ends_ns, .. } = self.0[packed.index()];
        let units = packed.0 >> INDEX_BITS;
        let current = units % (1 << CURRENT_BITS);
        WindowCount { start_ms, ends_ns, previous: units >> CURRENT_BITS, current, next: 0 }
    }

    /// Unpacks a window whose entry no longer has it.
    pub(super) fn release(&mut self, packed: PackedWindow) -> WindowCount {
        self.0[packed.index()].entries -= 1;
        self.unpack(packed)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.0.iter().all(|it| it.entries == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGEST: WindowCount = WindowCount {
        start_ms: 7,
        ends_ns: 1 << 40,
        previous: (1 << PREVIOUS_BITS) - 1,
        current: (1 << CURRENT_BITS) - 1,
        next: 0,
    };

    #[test]
    fn packs_only_what_it_can_return() {
        let mut bounds = SharedBounds::default();
        assert_eq!(bounds.pack(&WindowCount { previous: LARGEST.previous + 1, ..LARGEST }), None);
        assert_eq!(bounds.pack(&WindowCount { current: LARGEST.current + 1, ..LARGEST }), None);
        assert_eq!(bounds.pack(&WindowCount { next: 1, ..LARGEST }), None);
        let packed = bounds.pack(&LARGEST).unwrap();
        assert_eq!(packed.0 >> PACKED_BITS, 0);
        assert_eq!(bounds.release(packed), LARGEST);
        assert!(bounds.is_unused());
    }

    #[test]
    fn further_bounds_fit_once_others_are_released() {
        let mut bounds = SharedBounds::default();
        let count = |start_ms| WindowCount { start_ms, ..LARGEST };
        let packed: Vec<_> = (0..).map_while(|start_ms| bounds.pack(&count(start_ms))).collect();
        assert_eq!(packed.len(), 1 << INDEX_BITS);
        assert_eq!(bounds.release(packed[3]), count(3));
        let new = bounds.pack(&count(99)).unwrap();
        assert_eq!([new, packed[4]].map(|it| bounds.unpack(it)), [count(99), count(4)]);
    }
}
