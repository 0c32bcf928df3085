//! Says at a limited rate that the node does not answer, that credentials were refused, or that
//! failures are not counted as intended.

use std::fmt;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use client::{Refusal, SettleError, Silence};
use tracing::subscriber::NoSubscriber;

const LOG_TARGET: &str = "rlnode_tower";

const WARN_EVERY_NS: u64 = 10_000_000_000;
const TALLY: &str = "requests decided without a node";

#[derive(Debug, Default)]
pub(crate) struct NodeWarnings {
    silence: ThrottledWarning,
    refusal: ThrottledWarning,
    silences: AtomicU64,
    refusals: AtomicU64,
}

impl NodeWarnings {
    pub(crate) fn handle_silence(&self, now_ns: u64, cause: Silence) {
        self.silences.fetch_add(1, Ordering::Relaxed);
        self.silence.warn(now_ns, format_args!("the node does not answer ({cause}); {TALLY}"));
    }

    pub(crate) fn handle_old_node(&self, now_ns: u64) {
        self.silences.fetch_add(1, Ordering::Relaxed);
        self.silence.warn(now_ns, format_args!("the node is too old; upgrade it first; {TALLY}"));
    }

    pub(crate) fn handle_refusal(&self, now_ns: u64, refusal: Refusal) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        self.refusal.warn(now_ns, format_args!("a credential was refused ({refusal}); {TALLY}"));
    }

    pub(crate) fn fallbacks(&self) -> u64 {
        self.silences.load(Ordering::Relaxed) + self.refusals()
    }

    pub(crate) fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommitWarnings {
    error: ThrottledWarning,
    unknown_unit: ThrottledWarning,
}

impl CommitWarnings {
    pub(crate) fn handle_error(&self, now_ns: u64, error: SettleError) {
        self.error.warn(now_ns, format_args!("a commit failed ({error}); requests"));
    }

    pub(crate) fn handle_unknown_unit(&self, now_ns: u64, unit: &[u8]) {
        let unit = String::from_utf8_lossy(unit);
        let advice = "set it as the `unit` of a limit";
        self.unknown_unit
            .warn(now_ns, format_args!("no limit counts the unit `{unit}`; {advice}; requests"));
    }
}

#[derive(Debug, Default)]
struct ThrottledWarning {
    due_ns: AtomicU64,
    requests: AtomicU64,
}

impl ThrottledWarning {
    /// Counts a request that has had `problem`. An application without a subscriber gets the
    /// warning on its standard error, because failing open must never be silent.
    fn warn(&self, now_ns: u64, problem: fmt::Arguments<'_>) {
        let Some(count) = self.take_due(now_ns) else { return };
        let message = format!("{problem}: {count}");
        if tracing::dispatcher::get_default(|it| it.is::<NoSubscriber>()) {
            let _ = writeln!(std::io::stderr(), "rlnode: {message}");
        } else {
            tracing::warn!(target: LOG_TARGET, "{message}");
        }
    }

    /// Returns the requests since the last warning, if the next one is due.
    fn take_due(&self, now_ns: u64) -> Option<u64> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let next = |due_ns| (now_ns >= due_ns).then(|| now_ns.saturating_add(WARN_EVERY_NS));
        self.due_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).ok()?;
        Some(self.requests.swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_at_once_and_then_every_ten_seconds() {
        let warning = ThrottledWarning::default();
        let due = [5, 6, WARN_EVERY_NS + 4, WARN_EVERY_NS + 5].map(|ns| warning.take_due(ns));
        assert_eq!(due, [Some(1), None, None, Some(3)]);
    }
}
