//! Exact limits on a member, whose buckets the leader of the voters has. Their queue of calls and
//! their mirror are in [`crate::uplink`].
//!
//! A request comes here only for a rule that `is_remote`:
//!
//! 1. [`mirrored`] opens a copy of the bucket from the mirror. The stages test that copy, so a key
//!    that is known to be spent is denied at once.
//! 2. [`ask()`] spends in the other limits, queues one take for the exact ones, and defers.
//! 3. [`leader`] decides the take on the leading voter, and [`calls`] receives the answer.
//! 4. [`conclude()`] joins the results when the request is retried.
//!
//! [`owed`] sends what a reservation changes later, and [`marks`] lets that count only once.
//! With [`withdraw`], the leader takes back a grant that came too late for its request.
//! With [`emptied`], it keeps its successor from reopening a window that has ended.
//! With [`days`], it applies new billing days to customers who send no request.

mod ask;
mod calls;
mod conclude;
mod days;
mod emptied;
mod leader;
mod marks;
mod mirrored;
mod owed;
mod withdraw;

pub(super) use ask::{LeaderQuestion, ask};
pub(crate) use conclude::ConcludedRule;
pub(super) use conclude::{abandon, conclude};
pub use days::DaySweep;
pub use leader::TakeClock;
pub(crate) use owed::{Returner, debit, presumed_when};
