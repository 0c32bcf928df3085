//! Asks the processor to load memory ahead of its use. This is the only `unsafe` code in rlnode.
//!
//! With many keys, a lookup mostly waits for two cache misses in a row. A prefetch overlaps them
//! with each other and with those of other lookups. `rlbench core` measures the effect.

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
