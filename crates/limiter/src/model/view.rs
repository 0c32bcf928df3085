//! One node's view of the members, and the partition quota that follows from it.

use smallvec::SmallVec;

use super::members::{MEMBERS_MAX, Members, rendezvous};

/// A member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewMember {
    /// The member's index in this node's table.
    pub index: u8,
    /// The [`crate::replication::member_id`] of its name. `None` means that it is expected but was
    /// never seen. Such a member ranks first for every bucket, so that no other node takes units
    /// that may belong to it.
    pub id: Option<u64>,
}

/// An immutable view of the members and their reachability from this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// All members, this node among them, reachable or not.
    pub members: Vec<ViewMember>,
    /// Index of this node.
    pub me: u8,
    /// The members that have exchanged their usage with this node, including this node.
    pub reachable: Members,
    /// The group has less than half of the members, or exactly half without the first by name.
    pub isolated: bool,
}

impl View {
    /// Returns the number of members, N.
    pub fn size(&self) -> usize {
        self.members.len().max(1)
    }

    /// Returns the number of reachable members n, including this node.
    pub fn reach(&self) -> usize {
        self.reachable.len().max(1)
    }

    /// Returns whether every member is reachable.
    pub fn is_whole(&self) -> bool {
        self.reach() == self.size()
    }

    /// This node's [`crate::replication::member_id`].
    pub(crate) fn own_id(&self) -> Option<u64> {
        self.members.iter().find(|member| member.index == self.me)?.id
    }

    /// This view with no peer reachable.
    pub(crate) fn alone(&self) -> Self {
        Self { reachable: Members::only(self.me), ..self.clone() }
    }

    /// Returns the group's partition quota of `units` for the bucket `hash`.
    ///
    /// The member at rank k for this bucket owns `units / N`, plus one unit if k is below the
    /// remainder. The quotas of disjoint groups that cover all members therefore sum to `units`.
    pub fn part(&self, units: u64, hash: u64) -> u64 {
        if self.is_whole() {
            return units;
        }
        let (n, size) = (self.reach() as u64, self.size() as u64);
        let (each, rest) = (units / size, units % size);
        each * n + self.ranks(hash).filter(|rank| *rank < rest).count() as u64
    }

    /// The inverse of [`Self::part`]: the fewest units whose partition quota is at least `wanted`.
    pub(crate) fn units_for_quota(&self, wanted: u64, hash: u64) -> u128 {
        let Some(before) = wanted.checked_sub(1) else { return 0 };
        if self.is_whole() {
            return u128::from(wanted);
        }
        let mut ranks: SmallVec<[u64; MEMBERS_MAX]> = self.ranks(hash).collect();
        ranks.sort_unstable();
        let rounds = before / ranks.len() as u64;
        let last = usize::try_from(before % ranks.len() as u64).expect("an index fits");
        u128::from(rounds) * self.size() as u128 + u128::from(ranks[last]) + 1
    }

    /// This node's rank among the reachable members for the bucket `hash`, from 0.
    pub(crate) fn rank(&self, hash: u64) -> u64 {
        self.before(hash).len() as u64
    }

    /// The reachable members that come before this node for the bucket `hash`.
    pub(crate) fn before(&self, hash: u64) -> Members {
        let of = |member: &ViewMember| member.id.map(|id| (rendezvous(id, hash), id));
        let mine = self.members.iter().find(|member| member.index == self.me).and_then(of);
        let before = self.members.iter().filter(|member| {
            self.reachable.contains(member.index) && member.index != self.me && of(member) > mine
        });
        before.map(|member| member.index).collect()
    }

    /// The ranks that the reachable members have among all members for the bucket `hash`.
    fn ranks(&self, hash: u64) -> impl Iterator<Item = u64> {
        // The scores are inverted, so that an ascending sort puts unseen members (`None`) first and
        // the highest score next.
        let rank =
            |member: &ViewMember| (member.id.map(|id| (!rendezvous(id, hash), !id)), member.index);
        let mut order: SmallVec<[_; MEMBERS_MAX]> = self.members.iter().map(rank).collect();
        order.sort_unstable();
        let reachable = self.reachable;
        let ranks = order.into_iter().enumerate();
        ranks.filter(move |(_, (_, i))| reachable.contains(*i)).map(|(rank, _)| rank as u64)
    }
}
