//! `rlnode compare`: runs the same traffic through every algorithm, or replays a trace against a
//! configuration.
//!
//! The real limiter decides, on the virtual time of the `sim` crate. This module reads no clock,
//! contacts no node and opens no file.
//!
//! | file | purpose |
//! |---|---|
//! | `trace/` | reads calls from access logs, CSV and JSON lines |
//! | `algorithms.rs` | runs a trace through every algorithm |
//! | `replay.rs`, `replay_node.rs` | run a trace through the limits of a configuration |
//! | `report.rs`, `replay_report.rs` | define the JSON reports |
//! | `text.rs`, `replay_text.rs` | format the reports as text |
//! | `picture.rs`, `page.rs` | render a comparison as SVG and HTML |

mod algorithms;
mod page;
mod picture;
mod replay;
mod replay_node;
mod replay_report;
#[cfg(test)]
mod replay_tests;
mod replay_text;
mod report;
mod text;
pub mod trace;

pub use algorithms::run_trace;
pub use page::{GRID, page};
pub use picture::picture;
pub use replay::{DENIED_KEYS_MAX, Replay, needs_endpoints, replay};
pub use replay_report::ReplayReport;
pub use replay_text::replay_to_text;
pub use report::ComparisonReport;
pub use text::to_text;
