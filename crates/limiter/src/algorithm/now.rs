//! The time, as the algorithms need it.

/// One moment on both clocks of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// Nanoseconds of the monotonic clock.
    pub(crate) ns: u64,
    /// Nanoseconds of Unix time.
    pub(crate) unix_ns: u64,
}
