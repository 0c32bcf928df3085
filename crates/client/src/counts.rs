//! A client's failure counters.

use crate::fallback::Fallback;

/// Counts dropped replies, failed connections and fallback answers since the client was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Late or duplicate replies, which no caller was waiting for.
    pub late_replies: u64,
    /// Replies with an id that this client never used.
    pub unknown_replies: u64,
    /// Messages that were not valid replies.
    pub malformed_replies: u64,
    /// Connections that could not be opened, or broke.
    pub failed_connections: u64,
    /// Checks answered by [`OnSilence`](crate::OnSilence), or denied for an overload.
    pub fallback_answers: u64,
}

impl Counts {
    /// Adds up the counts of a client's nodes and of its fallback.
    pub(crate) fn total(nodes: impl Iterator<Item = Self>, fallback: &Fallback) -> Self {
        let mut total = Self { fallback_answers: fallback.answers(), ..Self::default() };
        for counts in nodes {
            total.late_replies += counts.late_replies;
            total.unknown_replies += counts.unknown_replies;
            total.malformed_replies += counts.malformed_replies;
            total.failed_connections += counts.failed_connections;
        }
        total
    }

    /// Counts a reply that no caller is waiting for, and returns `was_issued`.
    pub(crate) fn count_stray(&mut self, was_issued: bool) -> bool {
        if was_issued {
            self.late_replies += 1;
        } else {
            self.unknown_replies += 1;
        }
        was_issued
    }
}
