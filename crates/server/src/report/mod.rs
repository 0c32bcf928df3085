//! What a node tells about itself, as JSON or as metrics. The listeners serve these reports, and the
//! commands read them back.

pub mod ambiguous;
pub(crate) mod balance;
pub mod cluster_status;
pub mod customers;
pub mod denial_search;
pub mod denials;
pub mod diff;
pub mod distance;
pub mod exact;
pub mod fleet;
pub mod limits;
pub mod metrics;
mod mismatch;
pub mod query;
pub(crate) mod reply;
pub mod saturation;
pub mod status;
pub mod top;
pub mod usage;
pub mod why;
pub mod why_ban;
mod why_key;
pub mod why_request;
pub mod why_values;
