//! The memory allocator of the daemon and the benchmarks, with its settings.
#![doc = include_str!("../README.md")]
//!
//! The limiter's tables grow by doubling and shrink when keys become idle. The system allocator
//! keeps the freed memory: it retains 242 MiB of a 286 MiB peak after all keys are gone (`rlbench
//! flood`). jemalloc releases it from a background thread, so no check pays for that.
//!
//! This crate applies the settings at run time. A build from another folder, as with `cargo
//! install`, would miss build-time settings, and that node would exceed its memory cap.

use tikv_jemalloc_ctl::{Access, AsName, Result};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Milliseconds until freed memory returns to the system. An outgrown table is about as large as
/// its replacement, and both count against the node's cap until then.
const DECAY_MS: isize = 100;

/// Applies the settings. Call it first in `main`, before other threads start: only the main
/// thread's arena exists then, and later arenas inherit the defaults.
///
/// # Errors
/// The allocator rejects a setting. It still works, but keeps freed memory for longer.
pub fn configure() -> Result<()> {
    // Each worker thread has an arena and a stack. Where the kernel backs all memory with huge pages,
    // an idle node took 417 MiB on 96 CPUs, against 16 without them. jemalloc's own `thp:never` left 215.
    // A sandbox may refuse the call, and the other settings must still apply.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    for name in ["arenas.dirty_decay_ms\0", "arena.0.dirty_decay_ms\0"] {
        name.name().write(DECAY_MS)?;
    }
    for name in ["arenas.muzzy_decay_ms\0", "arena.0.muzzy_decay_ms\0"] {
        name.name().write(0_isize)?;
    }
    // By default, jemalloc starts up to four threads, one with each new arena.
    "max_background_threads\0".name().write(1_usize)?;
    "background_thread\0".name().write(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_are_active_in_old_and_new_arenas() {
        configure().expect("the allocator takes its settings");
        let new_arena: u32 = "arenas.create\0".name().read().expect("another arena");
        for arena in [0, new_arena] {
            for (setting, want) in [("dirty_decay_ms", DECAY_MS), ("muzzy_decay_ms", 0)] {
                let name = format!("arena.{arena}.{setting}\0");
                let is: isize = name.as_str().name().read().expect("a setting");
                assert_eq!(is, want, "{name}");
            }
        }
        let threads: usize = "max_background_threads\0".name().read().expect("a setting");
        assert_eq!(threads, 1);
        assert!(Access::<bool>::read("background_thread\0".name()).expect("a setting"));
    }
}
