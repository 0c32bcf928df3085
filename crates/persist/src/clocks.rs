//! The host's clocks, which give saved usage its age.

/// A limiter's clock is this far ahead of the time since boot: ten years. Usage from before the
/// boot, such as the entries of a stored log, then has a time too.
pub const HEAD_START_NS: u64 = 10 * 365 * 86_400 * 1_000_000_000;

/// The host's clocks at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostClocks {
    /// The id of the machine's boot, or 0 if it is unknown.
    pub boot_id: u64,
    /// The time since that boot.
    pub boot_ns: u64,
    /// The wall clock.
    pub unix_ns: u64,
}

impl HostClocks {
    /// The time on the limiter's clock.
    pub fn node_ns(self) -> u64 {
        node_ns(self.boot_ns)
    }

    /// The time that has passed since `earlier`. Within one boot the wall clock does not matter.
    /// After a reboot it is all there is, and a clock that went back counts as no time.
    pub(crate) fn since(self, earlier: Self) -> u64 {
        self.within_boot_since(earlier).unwrap_or(self.unix_ns.saturating_sub(earlier.unix_ns))
    }

    /// The time that has passed since `earlier`, unless the machine has rebooted.
    pub(crate) fn within_boot_since(self, earlier: Self) -> Option<u64> {
        let is_same_boot = self.boot_id != 0 && self.boot_id == earlier.boot_id;
        self.boot_ns.checked_sub(earlier.boot_ns).filter(|_| is_same_boot)
    }
}

/// The time on the limiter's clock at `boot_ns` since boot.
pub(crate) fn node_ns(boot_ns: u64) -> u64 {
    boot_ns.saturating_add(HEAD_START_NS)
}
