//! What a node tells about itself, as JSON or as metrics. The listeners serve these reports, and the
//! commands read them back.

pub mod cluster_status;
pub mod customers;
pub mod decision;
pub mod distance;
pub mod limits;
pub mod metrics;
pub mod status;
pub mod why;
