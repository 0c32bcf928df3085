//! Tells an operator or a caller how a key stands. Nothing here changes a bucket or a counter.
//!
//! [`why`] explains the decision on a request, and [`why_readings`] that on a forwarded one.
//! [`why_ban`] finds the ban that denies either. [`key_usage`] reads what one key has used,
//! with [`key_form`] for its parts and [`key_period`] for its periods.

pub(crate) mod key_form;
pub(crate) mod key_period;
pub(crate) mod key_usage;
mod last_plan;
pub(crate) mod why;
pub(crate) mod why_ban;
pub(crate) mod why_readings;
