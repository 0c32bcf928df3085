//! What happens to a request that cannot be counted as usual.

/// What a limit does on a node whose group is isolated: it has less than half of the members, or
/// exactly half without the first of them by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenIsolated {
    /// The group uses its partition quota, like any other group.
    Split,
    /// Admits every request and records the usage as bounded debt.
    Allow,
    /// Denies every request.
    Deny,
}

/// What happens to a request that lacks an attribute of the limit's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Missing {
    /// Skips the limit and counts the event.
    Skip,
    /// Denies the request with the reason `deny` and counts the event.
    Deny,
}

/// What happens to a request that no limit matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unmatched {
    /// Admits the request and counts the event.
    Allow,
    /// Denies the request with the reason `unmatched` and counts the event.
    Deny,
}

/// What happens to a new key when the store is full and no entry is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// All such keys share one bucket per limit.
    Overflow,
    /// Allowed without being counted in that limit.
    Allow,
    /// Denied, with reason `full`.
    Deny,
}
