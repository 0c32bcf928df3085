//! One node's view of the members, and the partition quota that follows from it.

use smallvec::SmallVec;

use super::members::{MEMBERS_MAX, Members, rendezvous};

/// A member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewMember {
    /// The member's index in this node's table.
    pub index: u8,
    /// The [`crate::internals::member_id`] of its name. `None` means that it is expected but was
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

    /// This node's [`crate::internals::member_id`].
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
        each * n + self.reachable_among_first(rest, hash)
    }

    /// The inverse of [`Self::part`]: the fewest units whose partition quota is at least `wanted`.
    pub(crate) fn units_for_quota(&self, wanted: u64, hash: u64) -> u128 {
        let Some(before) = wanted.checked_sub(1) else { return 0 };
        if self.is_whole() {
            return u128::from(wanted);
        }
        let mut ranks: SmallVec<[u64; MEMBERS_MAX]> = self.ranks(hash, true).collect();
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

    /// How many reachable members are among the first `count` of all for the bucket `hash`.
    fn reachable_among_first(&self, count: u64, hash: u64) -> u64 {
        let among_first = |is_reachable| {
            self.ranks(hash, is_reachable).filter(|rank| *rank < count).count() as u64
        };
        // Each check in a partition comes here several times, so this ranks only the smaller side.
        match count {
            0 => 0,
            _ if 2 * self.reach() <= self.size() => among_first(true),
            _ => count - among_first(false),
        }
    }

    /// The ranks among all members, for the bucket `hash`, of those that are reachable or of the others.
    fn ranks(&self, hash: u64, is_reachable: bool) -> impl Iterator<Item = u64> {
        // The highest score ranks first. Different ids never have the same score, so only unseen
        // members tie.
        let mut scores = [0; MEMBERS_MAX];
        for (score, member) in scores.iter_mut().zip(&self.members) {
            *score = member.id.map_or(u64::MAX, |id| rendezvous(id, hash));
        }
        let len = self.members.len();
        let is_selected =
            move |at: &usize| self.reachable.contains(self.members[*at].index) == is_reachable;
        (0..len).filter(is_selected).map(move |at| {
            let earlier = scores[..at].iter().filter(|score| **score >= scores[at]);
            let later = scores[at..len].iter().filter(|score| **score > scores[at]);
            (earlier.count() + later.count()) as u64
        })
    }
}

#[cfg(test)]
mod tests {
    use rng::Rng;

    use super::*;

    /// Members of other releases sort, and must arrive at the same quotas.
    #[test]
    fn the_remainder_goes_to_the_first_members_of_the_sorted_order() {
        for seed in 0..2_000 {
            let mut rng = Rng::new(seed);
            let size = 2 + rng.below(63);
            let reachable_percent = rng.below(101);
            let member = |index| ViewMember {
                index,
                id: (index == 0 || rng.below(8) > 0).then(|| rng.next_u64()),
            };
            let mut members: Vec<_> = (0..u8::try_from(size).unwrap()).map(member).collect();
            let reachable: Members = members
                .iter()
                .filter(|it| it.id.is_some() && rng.below(100) < reachable_percent)
                .map(|it| it.index)
                .chain([0])
                .collect();
            let view = View { members: members.clone(), me: 0, reachable, isolated: false };
            let hash = rng.next_u64();
            members.sort_by_key(|it| it.id.map(|id| !rendezvous(id, hash)));
            let mut quota = 0;
            for (units, owner) in (1..).zip(&members) {
                quota += u64::from(reachable.contains(owner.index));
                assert_eq!(view.part(units, hash), quota, "seed {seed}, {units} units");
            }
        }
    }
}
