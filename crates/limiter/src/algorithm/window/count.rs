//! What a bucket stores of its windows.

/// The usage of one bucket, by this node's windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WindowCount {
    /// Start of the current window, in milliseconds of Unix time: its identity.
    pub(crate) start_ms: u64,
    /// The end of the current window on the monotonic clock.
    pub(crate) ends_ns: u64,
    /// The units in the previous window.
    pub(crate) previous: u64,
    /// The units in the current window.
    pub(crate) current: u64,
    /// The units in the next window, from peers whose clocks are ahead.
    pub(crate) next: u64,
}

impl WindowCount {
    pub(crate) fn parts(self) -> [(WindowPart, u64); 3] {
        use WindowPart::{Current, Next, Previous};
        [(Previous, self.previous), (Current, self.current), (Next, self.next)]
    }

    pub(crate) fn units_mut(&mut self, part: WindowPart) -> &mut u64 {
        match part {
            WindowPart::Previous => &mut self.previous,
            WindowPart::Current => &mut self.current,
            WindowPart::Next => &mut self.next,
        }
    }
}

/// One of the three windows of a count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WindowPart {
    Previous,
    Current,
    Next,
}
