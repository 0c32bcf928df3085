//! Applies the [rules of the accounts](super) to one resource of a shard: its entries or its bytes.

use crate::model::BucketOwner;

/// The division of the entries or of the bytes. A count misses the buckets that are open, so sums
/// can be slightly negative.
#[derive(Debug)]
pub(super) struct Resource {
    pub(super) capacity: i64,
    pub(super) set_aside: i64,
    /// Where the margin begins.
    pub(super) start: i64,
    pub(super) part: i64,
    pub(super) listed: i64,
    pub(super) shadow: i64,
    /// What each owner has added in the margin, less what it has freed there.
    pub(super) added: ByOwner<i64>,
    pub(super) sizes: ByOwner<LimitSize>,
}

impl Resource {
    /// How much of `used` lies outside the room that is set aside.
    fn common(&self, used: i64) -> i64 {
        used - self.listed.min(self.set_aside)
    }

    /// How far `used` reaches into the margin.
    pub(super) fn depth(&self, used: i64) -> i64 {
        (self.common(used) - self.start).max(0)
    }

    /// A reload that sets more aside can leave a limit above its part. That excess must not shrink
    /// the other parts.
    fn overdraft(&self) -> i64 {
        self.added.values().map(|it| (it - self.part).max(0)).sum()
    }

    pub(super) fn step(&self) -> i64 {
        (self.part / 2).min(self.capacity / 32)
    }

    pub(super) fn admits(&self, owner: BucketOwner, before: i64, after: i64) -> bool {
        let is_within_part = || {
            let added = self.added.get(owner).copied().unwrap_or(0);
            added + self.depth(after) - self.depth(before) <= self.part
                && self.common(after) - self.overdraft() <= self.capacity - self.set_aside
        };
        after <= before
            || (after <= self.capacity
                && match owner {
                    BucketOwner::Listed => true,
                    BucketOwner::Limit(_) => {
                        is_within_part()
                            && self.leaves_reclaimable(owner, after)
                            && self.leaves_small_limits(owner, after)
                    }
                    // They would otherwise take back at once what they have just given up.
                    BucketOwner::Shadow => self.common(after) + self.step() <= self.start,
                })
    }

    /// Whether `owner` would be within its part at `used`, if the others took back what they may.
    fn leaves_reclaimable(&self, owner: BucketOwner, used: i64) -> bool {
        let withheld = self.sizes.get(owner).map_or(0, |size| self.withheld_from(size));
        let added = self.added.0.iter().filter(|it| it.0 != owner).map(|it| it.1.max(0));
        self.common(used) + withheld - added.sum::<i64>() <= self.start + self.part
    }

    /// Whether `owner` is small itself, or every other limit could still grow to a part at `used`.
    fn leaves_small_limits(&self, owner: BucketOwner, used: i64) -> bool {
        let held: i64 = self.sizes.values().map(|it| it.held.min(self.part)).sum();
        self.sizes.get(owner).is_none_or(|it| it.held < self.part)
            || self.depth(used) - self.overdraft().min(self.set_aside) <= held
    }

    /// Whether some limit may take back more than its part.
    pub(super) fn has_reclaimable(&self) -> bool {
        self.sizes.values().any(|size| size.reclaimable(i64::MAX) > self.part)
    }

    /// The free amount that some limit must leave to the others.
    pub(super) fn withheld(&self) -> i64 {
        self.sizes.values().map(|size| self.withheld_from(size)).max().unwrap_or(0)
    }

    fn withheld_from(&self, limit: &LimitSize) -> i64 {
        let each = self.sizes.values().map(|size| size.reclaimable(limit.held));
        if limit.was_full.contains(&true) { each.sum() } else { 0 }
    }

    pub(super) fn record(&mut self, owner: BucketOwner, before: i64, after: i64) {
        let depth_before = self.depth(before);
        match owner {
            BucketOwner::Listed => self.listed += after - before,
            BucketOwner::Shadow => self.shadow += after - before,
            BucketOwner::Limit(_) => {
                let size = self.sizes.or_default(owner);
                size.set(size.held + after - before);
            }
        }
        self.add(owner, self.depth(after) - depth_before, after);
    }

    /// Makes the additions sum up to the depth of `used`, at the expense of `owner`.
    pub(super) fn settle(&mut self, owner: BucketOwner, used: i64) {
        self.add(owner, self.depth(used) - self.added.values().sum::<i64>(), used);
    }

    fn add(&mut self, owner: BucketOwner, amount: i64, used: i64) {
        if self.depth(used) == 0 {
            self.added.0.clear();
        } else {
            *self.added.or_default(owner) += amount;
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LimitSize {
    pub(super) held: i64,
    /// The most that it has held in the current period, and in the one before.
    pub(super) peaks: [i64; 2],
    /// Whether it has run out of room in those periods.
    pub(super) was_full: [bool; 2],
}

impl LimitSize {
    pub(super) fn set(&mut self, held: i64) {
        (self.held, self.peaks[0]) = (held, self.peaks[0].max(held));
    }

    /// What it may take back from a limit that holds `other`. A flood earns nothing.
    fn reclaimable(&self, other: i64) -> i64 {
        if self.was_full.contains(&true) {
            return 0;
        }
        (self.peaks[0].max(self.peaks[1]).min(other) - self.held).max(0)
    }
}

/// A map for the few owners of a shard's buckets. The accounts go over all of them several times for
/// each key of a flood. With a `BTreeMap`, that took a sixth of a peer's time.
#[derive(Clone, Debug, Default)]
pub(super) struct ByOwner<T>(pub(super) Vec<(BucketOwner, T)>);

impl<T: Default> ByOwner<T> {
    pub(super) fn get(&self, owner: BucketOwner) -> Option<&T> {
        self.0.iter().find(|it| it.0 == owner).map(|it| &it.1)
    }

    pub(super) fn get_mut(&mut self, owner: BucketOwner) -> Option<&mut T> {
        self.0.iter_mut().find(|it| it.0 == owner).map(|it| &mut it.1)
    }

    pub(super) fn or_default(&mut self, owner: BucketOwner) -> &mut T {
        let index = self.0.iter().position(|it| it.0 == owner).unwrap_or_else(|| {
            self.0.push((owner, T::default()));
            self.0.len() - 1
        });
        &mut self.0[index].1
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|it| &it.1)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|it| &mut it.1)
    }
}
