//! The core of rlnode: it finds the limits that apply to a request and admits or denies it.
#![doc = include_str!("../README.md")]
//!
//! Compile [`Limit`]s into a [`Plan`], build a [`Limiter`] from it, and pass each [`Request`] to
//! [`Limiter::decide`]. On a cluster member, [`Limiter::check`] may instead defer a check until
//! [`Limiter::retry`].
//!
//! This crate contains the matching, the algorithms and the bucket store. It owns no socket, clock,
//! thread or runtime. The caller passes the time, in nanoseconds of one monotonic clock.
//!
//! The items below serve programs that decide requests. [`replication`] has those for a cluster's
//! own crates.
//!
//! # Reading the source
//!
//! `docs/internals/architecture.md` follows a check through the source.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | `limiter`, [`replication`], `forwarded` | the ordinary methods of [`Limiter`]; the items that only a cluster needs; those for gateways |
//! | `reservations`, `saver` | the grant, settlement and expiry of reservations; saving and loading |
//! | `check` | requests, with a member's side of exact limits in `check/exact/` |
//! | `leader` | the leader's decision on the buckets of exact limits |
//! | `handle` | the type [`Limiter`], to which the modules above add methods |
//! | `replica`, `operator` | replication; operator commands |
//! | `billing` | spreads a changed billing day among members |
//! | `state` | the data that those modules share, and reloads |
//! | `reactions` | passes the reports of buckets to the features; gaps |
//! | `lockout` | blocks keys that exceed a limit |
//! | `store` | shards, tables, the memory cap and remembered usage |
//! | `ledger`, `history`, `top`, `denials`, `uplink` | the table of reservations; the batches that buckets contain; heavy hitters; the history of denials; the way to the leader of exact limits |
//! | `plan` | compiled limits, matching, key hashing |
//! | `bucket`, `counters`, `denial_table`, `repairs` | one bucket and its operations; statistics; one limit's denials; the buckets to compare with peers |
//! | `algorithm` | the arithmetic of buckets, windows and logs |
//! | `model` | plain data: limits, requests, decisions, deltas |

mod algorithm;
mod billing;
mod bucket;
mod check;
mod counters;
mod denial_table;
#[doc(hidden)]
pub mod denials;
#[doc(hidden)]
pub mod forwarded;
mod handle;
mod history;
mod leader;
mod ledger;
mod limiter;
mod lockout;
mod model;
mod operator;
mod plan;
mod reactions;
mod repairs;
mod replica;
pub mod replication;
mod reservations;
mod saver;
mod state;
mod store;
mod top;
mod uplink;

pub use jiff::civil::Weekday;

pub use bucket::bound;
pub use check::explain::key_usage::{KeyStanding, KeyUsage, UsageReader};
#[doc(hidden)]
pub use check::explain::why::AppliedRule;
pub use check::explain::why::{Applied, Counted, LimitWhy, Why};
#[doc(hidden)]
pub use check::explain::why_ban::MatchedBan;
pub use check::fast::batch::BATCH_MAX;
pub use check::service_limits::ServiceLimit;
pub use check::{Answer, Ticket, TogetherAnswer, TogetherTicket};
pub use counters::{Counts, NEAR_LIMIT_PERCENT, RuleCounts};
pub use limiter::{Limiter, PlanDigests, Usage};
pub use model::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, Attributes, BillingDay,
    BucketId, BucketState, CARRIED, COSTS_MAX, Calendar, CalendarSpan, Costs,
    DEFAULT_RESERVATIONS_MAX, DEFAULT_TTL, DEFAULT_UNIT, Decision, ENDPOINT_BYTES_MAX, Freshness,
    InvalidReservationId, KEY_BYTES_MAX, LOCKOUT_STEPS_MAX, LOG_MAX, Leeway, Limit, Lists, Lockout,
    LockoutStanding, Missing, NAME_BYTES_MAX, Network, OPERATION_KEY_BYTES_MAX, OPERATION_NS_MAX,
    OPERATIONS_MAX, OnExpiry, Op, Operated, Operation, OperationError, Overdraft, Override, Quota,
    REMEMBERED_FOR, RULES_MAX, Rate, Reason, Request, RequestError, Reservation, ReservationCounts,
    ReservationId, ReserveOptions, Reserved, Selector, SettleOutcome, Settled, Settlement, Spend,
    SpendKind, Subject, TTL_MAX, Terms, UNIT_BYTES_MAX, Unmatched, VALUE_BYTES_MAX, Verdict, Wait,
    WhenFull, WhenIsolated, WhenLate, Window, Witness, caller_network, forwarded_addresses,
};
pub use model::{
    InvalidNetwork, LockoutError, NetworkList, PATTERN_BYTES_MAX, PATTERNS_MAX, QuotaError,
    UnknownZone,
};
#[doc(hidden)]
pub use model::{MatchEntry, Networks};
pub use operator::{Banned, Overridden};
#[doc(hidden)]
pub use plan::NetworkConflict;
pub use plan::{
    CONSIDERED_MAX, CUSTOMER_KEY_BYTES_MAX, CUSTOMER_PLANS_MAX, CUSTOMERS_MAX, Consideration,
    Considered, CustomerError, CustomerPlan, CustomerPlanId, CustomerTable, CustomerTableBuilder,
    Fit, Lack, LimitSetting, ListConflict, OVERRIDES_MAX, OtherBuckets, Plan, PlanError,
    ReplaceError, Replaced, Rule, RuleAt, endpoint_elsewhere,
};
#[doc(hidden)]
pub use plan::{InvalidPattern, Precedence, check_endpoint, check_value_pattern};
pub use reservations::{ReserveAnswer, ReserveTicket};
pub use state::StoreConfig;
pub use store::Occupancy;
pub use top::{KeyCount, KeyRanking, LimitTop, TOP_MINUTES_MAX, Top};
