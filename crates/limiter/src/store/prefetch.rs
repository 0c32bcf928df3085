//! Asks the processor to load memory ahead of its use. This is the only `unsafe` code in rlnode.
//!
//! With many keys, a lookup mostly waits for two cache misses in a row. A prefetch overlaps them
//! with each other and with those of other lookups. `rlbench core` measures the effect.

use hashbrown::HashTable;

/// Starts loading the cache line at `address`. Any address is allowed.
#[inline(always)]
#[cfg_attr(
    any(target_arch = "x86_64", target_arch = "aarch64"),
    expect(unsafe_code, reason = "stable Rust has no safe prefetch")
)]
pub(super) fn prefetch(address: usize) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: Every x86-64 processor has SSE. The instruction never faults and changes no value.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(std::ptr::without_provenance(address));
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: The instruction is in the base instruction set, never faults and changes no value.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _ = address;
}

/// Starts loading the first and the last byte of `value`.
#[inline(always)]
pub(super) fn prefetch_value<T>(value: &T) {
    let address = std::ptr::from_ref(value).addr();
    prefetch(address);
    prefetch(address + size_of::<T>() - 1);
}

/// Where a table lies in memory, for prefetching without its lock: the address of its control bytes
/// (48 bits) and its size minus one (16 bits).
///
/// hashbrown puts the control bytes after that address, and the entries in reverse before it. It
/// does not promise this layout, so a test checks it.
#[derive(Clone, Copy, Debug)]
pub(super) struct TableAddress(pub(super) u64);

impl TableAddress {
    /// The result for an empty table is 0.
    pub(super) fn of<T>(table: &HashTable<T>) -> Self {
        let first = (0..table.num_buckets()).find_map(|at| Some((at, table.get_bucket(at)?)));
        let Some((position, entry)) = first else { return Self(0) };
        let control = std::ptr::from_ref(entry).addr() + (position + 1) * size_of::<T>();
        Self((control as u64) << 16 | (table.num_buckets() as u64 - 1) & 0xffff)
    }

    #[inline(always)]
    pub(super) fn prefetch<T>(self, hash: u64) {
        let (control, entry_end) = self.start::<T>(hash);
        prefetch(control);
        // A search reads 16 control bytes at once.
        prefetch(control.wrapping_add(15));
        prefetch(entry_end.wrapping_sub(1));
        // An entry often lies a few positions after its first choice.
        prefetch(entry_end.wrapping_sub(65));
    }

    /// Starts loading up to `count` entries, for a pass over the table.
    #[inline]
    pub(super) fn prefetch_first<T>(self, count: usize) {
        let (control, _) = self.start::<T>(0);
        let bytes = count.min((self.0 & 0xffff) as usize + 1) * size_of::<T>();
        (0..bytes + 64).step_by(64).for_each(|before| prefetch(control.wrapping_sub(before)));
    }

    /// The control byte and the end of the entry at which the search for `hash` starts.
    #[inline(always)]
    pub(super) fn start<T>(self, hash: u64) -> (usize, usize) {
        let control = (self.0 >> 16) as usize;
        let position = (hash & self.0 & 0xffff) as usize;
        (control.wrapping_add(position), control.wrapping_sub(position * size_of::<T>()))
    }
}
