//! How far a change of an earmark has come on its way to the peers.

/// The replication progress of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// No batch carries it yet.
    Unpublished,
    /// Every peer has it once this many more deltas of the bucket are acknowledged.
    InFlight(u16),
    /// Every peer has acknowledged it.
    Acknowledged,
}

impl Progress {
    /// The progress after a new delta, with which the bucket has `open_deltas` unacknowledged ones.
    pub(super) fn published(self, open_deltas: u16) -> Self {
        if self == Self::Unpublished { Self::InFlight(open_deltas) } else { self }
    }

    /// The progress after every peer has acknowledged the oldest open delta.
    pub(super) fn acknowledged(self) -> Self {
        match self {
            Self::InFlight(deltas @ 2..) => Self::InFlight(deltas - 1),
            Self::InFlight(_) => Self::Acknowledged,
            other => other,
        }
    }
}
