//! Reservations: checks whose costs are settled later. Their records are in [`crate::ledger`].
//!
//! 1. [`grant`] takes the estimate through the stages of a check, after [`range`] has cut it.
//! 2. [`settle`] notes a commit, release or renewal in the [`record`], on any node.
//! 3. The [`keeper`] applies it, with a [`change`] in each bucket.
//! 4. Every node passes the [`outcomes`] on to its lockouts.
//!
//! [`handle`] exchanges the records with peers and the storage, and [`slots`] restores the slots of
//! concurrency limits from them. [`retired`] settles in the limits that a reload has removed.
//! [`forwarded`] reserves the slots of a gateway's request.

mod change;
mod forwarded;
mod grant;
mod handle;
mod keeper;
mod outcomes;
mod range;
mod record;
mod retired;
mod settle;
mod slots;

pub use forwarded::{Reserving, SlotAnswer};
pub use grant::{ReserveAnswer, ReserveTicket};
pub use handle::LedgerHandle;
pub(crate) use retired::handle_reload;
pub(crate) use settle::sweep;
pub use slots::SlotRestoration;
