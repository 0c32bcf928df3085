//! Tells the parameters of a row, which set a billing day, from those of the keys without a row.

use crate::algorithm::{Algorithm, Counter, WindowCounter};
use crate::bucket::{Allowance, Parameters};

impl Allowance {
    /// Makes this the quota of keys that a table with billing days lacks.
    pub(crate) fn set_unlisted(&mut self) {
        if let Self::Counted(parameters) = self
            && let Some(window) = parameters.window_mut()
        {
            window.set_row_day(None);
        }
    }
}

impl Parameters {
    /// Whether these count the months or years of keys without a row.
    pub(crate) fn is_unlisted(&self) -> bool {
        self.window().is_some_and(WindowCounter::is_unlisted)
    }

    pub(crate) fn window(&self) -> Option<&WindowCounter> {
        let Algorithm::Count(Counter::Window(window)) = &self.algorithm else { return None };
        Some(window)
    }

    pub(crate) fn window_mut(&mut self) -> Option<&mut WindowCounter> {
        let Algorithm::Count(Counter::Window(window)) = &mut self.algorithm else { return None };
        Some(window)
    }
}
