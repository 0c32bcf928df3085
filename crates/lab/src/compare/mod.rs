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
//! | `replay/` | runs a trace through the limits of a configuration |
//! | `suggest/` | finds the limits that the callers of a replay need |
//! | `sort.rs`, `record.rs` | sort more records than fit into memory |
//! | `report.rs`, `text.rs` | define the JSON report of a comparison, and format it as text |
//! | `picture.rs`, `page.rs` | render a comparison as SVG and HTML |

mod algorithms;
mod page;
mod picture;
mod progress;
mod record;
mod replay;
mod report;
mod sort;
mod suggest;
mod text;
pub mod trace;

pub use algorithms::run_trace;
pub use page::{GRID, page};
pub use picture::picture;
pub use progress::Progress;
pub use replay::{DENIED_KEYS_MAX, Replay, ReplayReport, needs_endpoints, replay, replay_to_text};
pub use report::ComparisonReport;
pub use suggest::{Suggestions, suggestions_to_svg};
pub use text::to_text;
