//! A *newcomer* is a linked node that is no member yet, because it serves no checks. It has an index
//! and gets every batch, but it lowers nobody's quota. The new process of a restart joins as one too.

use limiter::internals::Members;

use super::Membership;

impl Membership {
    pub(crate) fn newcomers(&self) -> Members {
        self.newcomers
    }

    /// Makes `name` a newcomer, and returns its index. Returns `None` if N counts it already, by
    /// its name or as an unseen member. The caller must link it at once.
    pub(crate) fn admit_newcomer(&mut self, name: &str, now_ns: u64) -> Option<u8> {
        let is_counted = self.index_of(name).or_else(|| self.first_unseen()).is_some();
        let index = self.free_index().filter(|_| !is_counted)?;
        self.set_name(index, name, now_ns);
        self.newcomers = self.newcomers.with(index);
        Some(index)
    }

    /// Records that the linked `peers` may serve checks. Returns whether N has grown by that.
    pub(crate) fn mark_serving(&mut self, now_ns: u64, peers: Members) -> bool {
        for index in peers.iter() {
            self.peer_mut(index).link.as_mut().expect("the peer is linked").is_starting = false;
        }
        let has_grown = !self.newcomers.intersection(peers).is_empty();
        if has_grown {
            debug_assert!(self.first_unseen().is_none(), "a new node replaces an unseen member");
            self.newcomers = self.newcomers.minus(peers);
            self.version += 1;
            self.changed_ns = now_ns;
        }
        has_grown
    }
}
