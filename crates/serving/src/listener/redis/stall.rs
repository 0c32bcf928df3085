//! Keeps the waits of a long pipeline from adding up.
//!
//! A connection with too many pending replies stops running commands. The time that a command
//! spends in that stall counts as part of its wait.

use std::time::Duration;

use config::wait::MAX_WAIT_MAX;

/// Since when a connection has had commands that it could not run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stall {
    since_ns: Option<u64>,
}

impl Stall {
    /// Records that commands must wait for pending replies.
    pub(super) fn begin(&mut self, now_ns: u64) {
        self.since_ns.get_or_insert(now_ns);
    }

    pub(super) fn has_begun(self) -> bool {
        self.since_ns.is_some()
    }

    /// Records that the connection has run all that its client has sent.
    pub(super) fn end(&mut self) {
        self.since_ns = None;
    }

    /// The longest wait with which a command is still answered within [`MAX_WAIT_MAX`].
    pub(super) fn wait_left(self, now_ns: u64) -> Duration {
        let waited_ns = self.since_ns.map_or(0, |since_ns| now_ns.saturating_sub(since_ns));
        MAX_WAIT_MAX.saturating_sub(Duration::from_nanos(waited_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS_NS: u64 = 1_000_000;

    #[test]
    fn the_time_in_the_backlog_shortens_the_wait() {
        let mut stall = Stall::default();
        stall.begin(100 * MS_NS);
        stall.begin(400 * MS_NS);
        assert_eq!(stall.wait_left(700 * MS_NS), Duration::from_millis(400));
        assert_eq!(stall.wait_left(1_200 * MS_NS), Duration::ZERO);
        stall.end();
        assert_eq!(stall.wait_left(1_200 * MS_NS), MAX_WAIT_MAX);
    }
}
