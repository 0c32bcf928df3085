//! Tests the limiter through its public API, on virtual time.
//!
//! Ids such as AR-01 refer to docs/faults.md.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod addresses;
mod algorithms;
mod arithmetic;
mod batch;
mod carried;
mod concurrency;
mod limits;
mod long_values;
mod memory;
mod model;
mod numbers;
mod plan;
mod properties;
mod replace;
mod share;
mod support;
mod together;
mod wall;
mod why;
mod witness;
