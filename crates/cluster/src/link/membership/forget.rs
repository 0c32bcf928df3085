//! Selects the missing members to forget, for an operator or after a timeout.

use limiter::internals::Members;

use super::{Membership, Peer};
use crate::context::NodeContext;

/// Why a member could not be forgotten. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    /// The member is this node. Make it leave instead.
    #[error("this is the node itself; stop it instead")]
    Itself,
    /// No member has this name, and every expected member has been seen.
    #[error("no member has this name")]
    Unknown,
    /// The member is linked. Make it leave instead.
    #[error("the member is connected; stop it instead")]
    Linked,
}

/// Returns the missing member `name`. A name that was never a member selects an unseen member.
pub(crate) fn by_name(members: &Membership, name: &str) -> Result<Members, ForgetError> {
    if members.is_me(name) {
        return Err(ForgetError::Itself);
    }
    let unseen = || members.first_unseen().filter(|_| members.former_position(name).is_none());
    let index = members.index_of(name).or_else(unseen).ok_or(ForgetError::Unknown)?;
    match members.peer(index).link {
        Some(_) => Err(ForgetError::Linked),
        None => Ok(Members::only(index)),
    }
}

/// Returns the members that have been missing for too long.
pub(crate) fn overdue(cx: &NodeContext, members: &Membership) -> Members {
    members.select(|peer| forgotten_ns(cx, members, peer).is_some_and(|ns| ns <= cx.now_ns))
}

/// Returns when the next member is overdue.
pub(crate) fn due_ns(cx: &NodeContext, members: &Membership) -> Option<u64> {
    members.peers().filter_map(|(_, peer)| forgotten_ns(cx, members, peer)).min()
}

/// Returns when the last of the missing members will be forgotten, if all of them will.
pub(crate) fn last_ns(cx: &NodeContext, members: &Membership) -> Option<u64> {
    let mut missing = members.peers().filter(|(_, peer)| peer.link.is_none());
    missing.try_fold(0, |last_ns, (_, peer)| Some(forgotten_ns(cx, members, peer)?.max(last_ns)))
}

/// Returns when `peer` will be forgotten. An isolated group does that only if it is told to,
/// because the other group may forget this one.
fn forgotten_ns(cx: &NodeContext, members: &Membership, peer: &Peer) -> Option<u64> {
    if peer.link.is_some() {
        return None;
    }
    if !members.is_isolated() {
        return Some(peer.missing_since_ns.saturating_add(cx.config.forget_after_ns));
    }
    let since_ns = members.changed_ns().max(peer.missing_since_ns);
    Some(since_ns.saturating_add(cx.config.forget_isolated_after_ns?))
}
