//! Exact limits on a member, whose buckets the leader of the voters has. Their queue of calls and
//! their mirror are in [`crate::uplink`].
//!
//! A request comes here only for a rule that `is_remote`:
//!
//! 1. [`mirrored`] opens a copy of the bucket from the mirror. The stages test that copy, so a key
//!    that is known to be spent is denied at once.
//! 2. [`ask()`] spends in the other limits, queues one take for the exact ones, and defers.
//! 3. [`crate::leader`] decides the take on the leading voter, and [`calls`] receives the answer.
//! 4. [`conclude()`] joins the results when the request is retried.
//!
//! Lockouts are the member's business, not the leader's. [`conclude()`] starts a block once the leader
//! has denied the key, or leaves a suspicion to [`crate::lockout`]. A block denies in
//! `rule_check/blocked.rs`. [`mirrored`] may ask the leader anyway, for a cost that spends nothing.
//!
//! [`owed`] sends what a reservation changes later.

mod ask;
mod calls;
mod conclude;
mod mirrored;
mod owed;

pub(super) use ask::{LeaderQuestion, ask};
pub(crate) use conclude::ConcludedRule;
pub(super) use conclude::{abandon, conclude};
pub(crate) use owed::{Returner, debit, presumed_when};
