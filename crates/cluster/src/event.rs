//! Cluster events for the log, one line each.
//!
//! `rlnode-sim replay` prints the names of the variants.

use std::fmt;

use wire::peer::RefusalReason;

/// Why a peer was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The peer sent nothing for the failure timeout.
    Silent,
    /// The peer left a batch unacknowledged for too long, normally three failure timeouts.
    Unacknowledged,
    /// The connection closed.
    Closed,
    /// A new connection replaced the link.
    Replaced,
    /// The peer was linked for too long without becoming reachable.
    Uncounted,
    /// This node stalled for the failure timeout.
    Stalled,
    /// The batch log was full, and this peer was the slowest to acknowledge.
    Slow,
    /// The peer sent a malformed or unexpected frame.
    Malformed,
}

impl Cause {
    /// Returns the text used in logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Unacknowledged => "does not acknowledge",
            Self::Closed => "connection closed",
            Self::Replaced => "reconnected",
            Self::Uncounted => "linked for too long without becoming reachable",
            Self::Stalled => "this node stalled",
            Self::Slow => "too slow, the batch log is full",
            Self::Malformed => "sent a malformed frame",
        }
    }
}

/// An event to log for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterEvent {
    /// The handshake with a peer is done.
    Linked {
        /// The peer's name.
        peer: String,
    },
    /// Peers were lost in one step.
    Lost {
        /// The peers' names.
        peers: Vec<String>,
        /// Why the first peer was lost.
        cause: Cause,
        /// The number of reachable members, including this node.
        reached: usize,
        /// The number of members.
        members: usize,
    },
    /// Peers became reachable.
    Counted {
        /// The peers' names.
        peers: Vec<String>,
        /// The number of reachable members, including this node.
        reached: usize,
        /// The number of members.
        members: usize,
    },
    /// A member was removed.
    Forgotten {
        /// The member's name. `None` means that it was expected but never seen.
        peer: Option<String>,
        /// Whether the member announced its own departure.
        left: bool,
        /// The number of remaining members.
        members: usize,
    },
    /// An operator has said, here or at a peer, that a node will not return.
    Dismissed {
        /// The name that the operator gave.
        peer: String,
    },
    /// A connection was refused.
    Refused {
        /// The name from the peer's handshake or certificate. It is empty if unknown.
        peer: String,
        /// The reason.
        refusal: RefusalReason,
        /// The reason in readable form.
        text: String,
        /// Whether the peer refused this node, rather than the reverse.
        by_peer: bool,
    },
    /// This node formed a new cluster without prior usage, together with any linked peers.
    Formed {
        /// The number of linked peers.
        linked: usize,
    },
    /// This node loaded a snapshot from a peer.
    Joined {
        /// The peer's name.
        from: String,
        /// The number of buckets loaded.
        buckets: u64,
    },
    /// Every peer that this node could join had dropped usage for want of room.
    JoinedWithGap,
    /// Both this node and a peer had dropped batches that the other lacks.
    Forked {
        /// The peer's name.
        peer: String,
    },
    /// The tail has reached its memory, and the node has dropped it.
    TailFull,
    /// A peer has dropped batches that this node lacks, so this node loads a snapshot.
    Rejoins {
        /// The peer that reported this.
        peer: String,
    },
    /// A peer's wall clock skew became too large, or recovered.
    Clock {
        /// The peer's name.
        peer: String,
        /// The peer's clock minus this node's, in milliseconds.
        skew_ms: i64,
        /// Whether the skew is now too large.
        is_off: bool,
    },
    /// A peer has different parameters for some limits.
    LimitsDiffer {
        /// The peer's name.
        peer: String,
        /// The limits' names.
        limits: Vec<String>,
    },
}

impl fmt::Display for ClusterEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linked { peer } => write!(f, "linked to `{peer}`"),
            Self::Lost { peers, cause, reached, members } => write!(
                f,
                "lost {} ({}): reaches {reached} of {}",
                quoted(peers),
                cause.as_str(),
                count(*members, "member")
            ),
            Self::Counted { peers, reached, members } => {
                write!(f, "in sync with {}: reaches {reached} of {members} members", quoted(peers))
            }
            Self::Forgotten { peer: None, members, .. } => {
                write!(f, "forgot a member that was never seen: {}", count(*members, "member"))
            }
            Self::Forgotten { peer: Some(peer), left: true, members } => {
                write!(f, "`{peer}` left: {}", count(*members, "member"))
            }
            Self::Forgotten { peer: Some(peer), left: false, members } => {
                write!(f, "forgot `{peer}`: {}", count(*members, "member"))
            }
            Self::Dismissed { peer } => write!(f, "an operator gave up `{}`", peer.escape_debug()),
            Self::Refused { peer, text, by_peer, .. } => {
                let verb = if *by_peer { "refused by" } else { "refused" };
                let who = if peer.is_empty() { "a peer".to_owned() } else { format!("`{peer}`") };
                write!(f, "{verb} {who}: {text}")
            }
            Self::Formed { linked } => {
                write!(f, "formed a new cluster, linked to {}", count(*linked, "starting peer"))
            }
            Self::Joined { from, buckets } => {
                write!(f, "loaded a snapshot of {} from `{from}`", count(*buckets, "bucket"))
            }
            Self::Rejoins { peer } => {
                write!(f, "`{peer}` has usage that this node has missed: loading a snapshot")
            }
            Self::Forked { peer } => write!(
                f,
                "this node and `{peer}` have no complete record of their time apart: each bucket \
                 keeps the larger usage instead of the sum"
            ),
            Self::JoinedWithGap => f.write_str(
                "no peer has all usage, because their memory was full: this node starts with what \
                 they have, so some keys may get units again; raise `max` in [memory]",
            ),
            Self::TailFull => f.write_str(
                "the log of recent usage is full, and was dropped: nodes that are missing may not \
                 merge exactly; raise `max` in [memory] to keep more",
            ),
            Self::Clock { peer, skew_ms, is_off: true } => write!(
                f,
                "the wall clock of `{peer}` is {} ms {} this node's: window boundaries differ by \
                 that much until the clocks are synchronised",
                skew_ms.unsigned_abs(),
                if *skew_ms < 0 { "behind" } else { "ahead of" }
            ),
            Self::Clock { peer, skew_ms, is_off: false } => {
                write!(f, "the wall clock of `{peer}` is near this node's again: {skew_ms} ms off")
            }
            Self::LimitsDiffer { peer, limits } => {
                write!(f, "`{peer}` has different parameters for {}", quoted(limits))
            }
        }
    }
}

/// The maximum number of names per line, so that a line does not grow with the number of limits.
const NAMES_MAX: usize = 20;

fn quoted(names: &[String]) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_MAX).map(|name| format!("`{name}`")).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

fn count(number: impl fmt::Display, noun: &str) -> String {
    match number.to_string().as_str() {
        "1" => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_a_few_limits_and_counts_the_rest() {
        let differing_limits = |limits: usize| {
            let limits = (0..limits).map(|number| format!("l{number}")).collect();
            ClusterEvent::LimitsDiffer { peer: "a".to_owned(), limits }.to_string()
        };
        assert_eq!(differing_limits(2), "`a` has different parameters for `l0`, `l1`");
        assert!(
            differing_limits(NAMES_MAX).ends_with(", `l19`"),
            "{}",
            differing_limits(NAMES_MAX)
        );
        assert!(
            differing_limits(60_000).ends_with(", `l19` and 59980 more"),
            "{}",
            differing_limits(60_000)
        );
    }
}
