//! The rules on which exactness rests. The tests drop each in turn, and must then find overshoot.

/// The wall clocks of the voters may be this far apart, in nanoseconds.
pub const CLOCK_SPREAD_NS_MAX: u64 = 2_000_000_000;

/// One of the rules.
#[cfg(feature = "engine")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The leader answers only after the commit.
    CommitFirst,
    /// A leader that restarts needs a new term. Its log may lack entries that others have, if the end
    /// is damaged or release 0.3.0 wrote it, and it must not give their positions to new ones.
    NewTerm,
    /// Rows count only in the epoch in which they were decided.
    Fence,
    /// A leader commits a barrier before its first decision, so its table has all earlier rows.
    Barrier,
    /// A level or log from an earlier epoch counts as younger by the spread of the clocks.
    ClockMargin,
    /// A window has its full age. If it ended late, the next one would add a whole limit.
    FullWindowAge,
}

/// The rules that a node follows. Outside the tests, those are all.
#[cfg(feature = "engine")]
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    #[cfg(test)]
    pub(crate) dropped: Option<Rule>,
    /// While this is set, a leader stalls between its decision and its proposal.
    #[cfg(test)]
    pub(crate) stall: tokio::sync::watch::Sender<bool>,
}

#[cfg(feature = "engine")]
impl Rules {
    #[cfg(not(test))]
    pub(crate) fn has(&self, _: Rule) -> bool {
        true
    }

    #[cfg(test)]
    pub(crate) fn has(&self, rule: Rule) -> bool {
        self.dropped != Some(rule)
    }
}
