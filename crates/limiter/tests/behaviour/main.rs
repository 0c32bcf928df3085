//! Tests the limiter through its public API, on virtual time.
//!
//! Ids such as AR-01 refer to tests/README.md.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod addresses;
mod algorithms;
mod arithmetic;
mod batch;
mod billing;
mod concurrency;
mod conditions;
mod customers;
mod denials;
mod eviction;
mod exact;
mod floods;
mod held;
mod key_overrides;
mod keyless;
mod labels;
mod limits;
mod lockouts;
mod long_values;
mod memory;
mod model;
mod named_plans;
mod networks;
mod per_request;
mod plan;
mod properties;
mod queues;
mod remembered;
mod replace;
mod reservations;
mod retired;
mod sampling;
mod saving;
mod schemes;
mod service_limits;
mod share;
mod short_path;
mod support;
mod suspicions;
mod together;
mod top;
mod wall_clock;
mod why;
mod witness;
