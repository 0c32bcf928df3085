//! The core of rlnode: it finds the limits that apply to a request and admits or denies it.
#![doc = include_str!("../README.md")]
//!
//! # The types
//!
//! | for | see |
//! |---|---|
//! | rules | [`Limit`], [`Quota`], [`Rate`], [`Selector`], [`Override`], [`Lockout`], [`CustomerTable`], [`Plan`] |
//! | deciding | [`Limiter`], [`StoreConfig`], [`Request`], [`Decision`], [`Verdict`] |
//! | reservations | [`ReserveOptions`], [`Reserved`], [`Settlement`], [`Settled`] |
//! | resets, grants and bans | [`Operation`] |

// `docs/internals/architecture.md` follows a check through the source. `usage.md` says what
// happens to usage when quotas differ.
//
// Each module imports only those below it:
//
// | module | responsibility |
// |---|---|
// | `internals` | the items that only our own crates need |
// | `limiter`, `sweep_timer` | the ordinary methods of `Limiter`; sweeps between requests |
// | `reservations`, `saver` | the grant, settlement and expiry of reservations; saving and loading |
// | `check` | requests, with a member's side of exact limits in `check/exact/` |
// | `leader` | the leader's decision on the buckets of exact limits |
// | `handle` | the type `Limiter`, to which the modules above add methods |
// | `replica`, `operator` | replication; operator commands |
// | `state` | the data that those modules share, and reloads |
// | `reactions` | passes the reports of buckets to the features; gaps |
// | `lockout` | blocks keys that exceed a limit |
// | `store` | shards, tables, the memory cap and retired buckets |
// | `ledger`, `history`, `top`, `denials`, `uplink` | the table of reservations; the batches that buckets contain; heavy hitters; the history of denials; the way to the leader of exact limits |
// | `plan` | compiled limits, matching, key hashing |
// | `remembered` | the usage that a key's present quota cannot hold |
// | `bucket`, `counters`, `denial_table`, `repairs` | one bucket and its operations; statistics; one limit's denials; the buckets to compare with peers |
// | `algorithm` | the arithmetic of buckets, windows and logs |
// | `model` | plain data: limits, requests, decisions, deltas |

mod algorithm;
mod bucket;
mod check;
mod counters;
mod denial_table;
mod denials;
mod handle;
mod history;
#[doc(hidden)]
pub mod internals;
mod leader;
mod ledger;
mod limiter;
mod lockout;
mod model;
mod operator;
mod plan;
mod reactions;
mod remembered;
mod repairs;
mod replica;
mod reservations;
mod saver;
mod state;
mod store;
mod sweep_timer;
mod top;
mod uplink;

pub use jiff::civil::Weekday;

pub use check::{Answer, Ticket};
pub use limiter::{Limiter, Usage};
pub use model::{
    BillingDay, Calendar, CalendarSpan, Costs, Decision, Freshness, InvalidNetwork,
    InvalidReservationId, Limit, Lockout, LockoutError, Missing, Network, OnExpiry, Op, Operated,
    Operation, OperationError, Overdraft, Override, Quota, Rate, Reason, Request, RequestError,
    Reservation, ReservationId, ReserveOptions, Reserved, Selector, SettleOutcome, Settled,
    Settlement, Subject, UnknownZone, Unmatched, Verdict, Wait, WhenFull, WhenIsolated, WhenLate,
    Window,
};
pub use plan::{
    CustomerError, CustomerPlan, CustomerPlanId, CustomerTable, CustomerTableBuilder, Plan,
    PlanError, ReplaceError, Replaced,
};
pub use state::StoreConfig;
