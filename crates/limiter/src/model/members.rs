//! Sets of members, and their ranking for a bucket.

use rng::Rng;
use siphasher::sip::SipHasher13;

/// The maximum number of members, including this node. A full mesh does not suit larger clusters.
pub const MEMBERS_MAX: usize = 64;

/// A set of members, by their index in this node's own table: 0 to 63.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Members(u64);

impl Members {
    /// The empty set.
    pub const EMPTY: Self = Self(0);

    /// Returns the set with only `index`, or the empty set if `index` is out of range.
    pub const fn only(index: u8) -> Self {
        if (index as usize) < MEMBERS_MAX { Self(1 << index) } else { Self(0) }
    }

    /// Returns this set with `index` added.
    #[must_use]
    pub const fn with(self, index: u8) -> Self {
        self.union(Self::only(index))
    }

    /// Returns this set with `index` removed.
    #[must_use]
    pub const fn without(self, index: u8) -> Self {
        self.minus(Self::only(index))
    }

    /// Returns whether the set contains `index`.
    pub const fn contains(self, index: u8) -> bool {
        self.0 & Self::only(index).0 != 0
    }

    /// Returns the union with `others`.
    #[must_use]
    pub const fn union(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    /// Returns the members that are also in `others`.
    #[must_use]
    pub const fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    /// Returns the members that are not in `others`.
    #[must_use]
    pub const fn minus(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    /// Returns the number of members.
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Returns whether the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Iterates over the indices in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u8> {
        let mut left = self;
        std::iter::from_fn(move || {
            let first = u8::try_from(left.0.trailing_zeros()).ok().filter(|_| !left.is_empty())?;
            left = left.without(first);
            Some(first)
        })
    }
}

impl FromIterator<u8> for Members {
    fn from_iter<I: IntoIterator<Item = u8>>(indices: I) -> Self {
        indices.into_iter().fold(Self::EMPTY, Self::with)
    }
}

/// Returns a member's id for [`rendezvous`]: the unkeyed SipHash-1-3 of its name. All versions must
/// compute the same value.
pub fn member_id(name: &str) -> u64 {
    SipHasher13::new_with_keys(0, 0).hash(name.as_bytes())
}

/// Returns a member's rendezvous score for a bucket. The higher score ranks first, and the higher
/// [`member_id`] breaks a tie. All versions must compute the same value.
pub fn rendezvous(member_id: u64, bucket_hash: u64) -> u64 {
    // One step of SplitMix64 is enough, because both inputs are hashes already.
    Rng::new(member_id ^ bucket_hash).next_u64()
}
