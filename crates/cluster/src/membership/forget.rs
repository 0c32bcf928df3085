//! Selects the missing members to forget, for an operator or after a timeout.

use std::fmt;

use limiter::Members;

use super::Membership;
use crate::context::NodeContext;

/// Why a member could not be forgotten. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForgetError {
    /// The member is this node. Make it leave instead.
    Itself,
    /// No member has this name, and every expected member has been seen.
    Unknown,
    /// The member is linked. Make it leave instead.
    Linked,
}

impl fmt::Display for ForgetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Itself => "this is the node itself; stop it instead",
            Self::Unknown => "no member has this name",
            Self::Linked => "the member is connected; stop it instead",
        })
    }
}

impl std::error::Error for ForgetError {}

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
    if due_ns(cx, members).is_none_or(|due_ns| cx.now_ns < due_ns) {
        return Members::EMPTY;
    }
    members.select(|peer| {
        peer.link.is_none() && cx.elapsed_ns(peer.missing_since_ns) >= cx.config.forget_after_ns
    })
}

/// Returns when the next member is overdue. An isolated group forgets no member, because the other
/// group may forget this one.
pub(crate) fn due_ns(cx: &NodeContext, members: &Membership) -> Option<u64> {
    let missing = members.peers().filter(|(_, peer)| peer.link.is_none());
    let since_ns = missing.map(|(_, peer)| peer.missing_since_ns).min()?;
    (!members.is_isolated()).then(|| since_ns.saturating_add(cx.config.forget_after_ns))
}
