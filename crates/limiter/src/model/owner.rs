//! Whose memory a bucket takes.

/// The party that a bucket belongs to wherever room is scarce. A flood of one party's keys leaves
/// room for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BucketOwner {
    /// The keys that a table or `keys` lists, in any enforced limit. Callers cannot add to them.
    Listed,
    /// The other keys of an enforced limit and its overrides. This is the limit's rule number.
    Limit(u16),
    /// The shadow limits.
    Shadow,
}
