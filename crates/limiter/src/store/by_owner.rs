//! A map for the few owners of a shard's buckets.

use crate::model::BucketOwner;

/// The [accounts](super::accounts) go over all owners several times for each key of a flood. With a
/// `BTreeMap`, that took a sixth of a peer's time.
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
