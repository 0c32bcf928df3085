//! Corrects the number of expected members. It begins as a count of addresses, and falls when two
//! of them turn out to lead to one node.

use limiter::internals::Members;

use super::Membership;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Expected {
    at_start: usize,
    pub(crate) members: usize,
}

impl Expected {
    pub(super) fn new(members: usize) -> Self {
        Self { at_start: members, members }
    }

    /// Corrects a `size` that may stem from the same addresses, on this node or on a peer. A larger
    /// one includes hosts that this node does not list, so it stays.
    pub(crate) fn correct(self, size: usize) -> usize {
        if size <= self.at_start { size.min(self.members) } else { size }
    }
}

impl Membership {
    pub(crate) fn expected(&self) -> Expected {
        self.expected
    }

    /// Lowers the expectation to `members`. Removes the unseen ones above that, and returns them.
    pub(crate) fn correct_expect(&mut self, now_ns: u64, members: usize) -> Members {
        self.expected.members = members;
        let surplus = self.size() - self.expected.correct(self.size());
        let unseen = self.select(|peer| peer.name.is_none());
        let removed: Members = unseen.iter().take(surplus).collect();
        for index in removed.iter() {
            // `remove` would void the handshakes in progress, although no hello lists this member.
            self.peers.take(index);
            self.version += 1;
            self.changed_ns = now_ns;
        }
        removed
    }
}
