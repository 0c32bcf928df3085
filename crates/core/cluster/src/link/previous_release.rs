//! Serves peers of release 0.8.0, which know a reset only as negative usage in a batch, and weigh samples
//! otherwise. This module goes with the next release.

use std::borrow::Cow;

use limiter::internals::TailRow;

use super::hello::Greeting;
use super::membership::Membership;

/// Whether a reset may go as [reset rows](TailRow::is_reset). Otherwise it must go like a grant.
pub(crate) fn all_keep_resets(members: &Membership) -> bool {
    members.links().all(|(_, link)| link.greeting.keeps_resets)
}

/// Whether a peer weighs the whole load even if only one member is overloaded. The weights must agree, or its
/// samples would exceed the debt that this node tolerates.
pub(crate) fn weighs_whole_load(members: &Membership) -> bool {
    !all_keep_resets(members)
}

/// Whether the members can agree to sample the keys on named plans.
pub(crate) fn all_know_named_plans(members: &Membership) -> bool {
    all_keep_resets(members)
}

/// Whether `peer` knows stamps. Release 0.8.0 would count each as a skipped frame.
pub(crate) fn reads_stamps(peer: &Greeting) -> bool {
    peer.keeps_resets
}

/// Returns the `rows` that `peer` understands. Release 0.8.0 would apply a reset in every merge.
pub(crate) fn rows_for<'r>(peer: &Greeting, rows: &'r [TailRow]) -> Cow<'r, [TailRow]> {
    if peer.keeps_resets {
        return Cow::Borrowed(rows);
    }
    rows.iter().copied().filter(|row| !row.is_reset()).collect()
}
