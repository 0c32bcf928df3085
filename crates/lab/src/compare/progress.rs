//! Tells a person how far a long run has come.

use crate::number::grouped;

/// The items between two reports. They take a fraction of a second.
const STEP: u64 = 1 << 15;

/// Where the reports go. The default is nowhere.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress(Option<fn(&str)>);

impl Progress {
    /// Passes each report to `show`, as a line that replaces the previous one.
    pub fn new(show: fn(&str)) -> Self {
        Self(Some(show))
    }

    /// Replaces the last report with an empty line.
    pub fn finish(self) {
        if let Some(show) = self.0 {
            show("");
        }
    }

    pub(super) fn handle_read(self, calls: u64) {
        if let Some(show) = self.0.filter(|_| calls.is_multiple_of(STEP)) {
            show(&format!("reading: {} calls", grouped(calls)));
        }
    }

    pub(super) fn handle_step(self, activity: &str, done: u64, total: u64) {
        if let Some(show) = self.0.filter(|_| done.is_multiple_of(STEP)) {
            show(&format!("{activity}: {} %", done * 100 / total));
        }
    }
}
