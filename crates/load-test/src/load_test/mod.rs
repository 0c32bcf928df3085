//! `rlnode bench`: tests whether a cluster holds its own limits.
//!
//! A test passes through these steps. Only `nodes`, `play` and `watch` do I/O.
//!
//! | step | files |
//! |---|---|
//! | learn the limits and the nodes | `limits.rs`, `customers.rs`, `nodes.rs` |
//! | find a request for each limit, override and plan | `probe.rs`, with the names of `identity.rs` |
//! | schedule the checks | `plan.rs`, from `traffic.rs`, `attacks.rs` and `caps.rs`, or from `trace.rs` |
//! | send them, and record the answers | `play.rs`, `recording.rs` |
//! | notice when the machine does not keep up | `watch.rs`, `stalls.rs` |
//! | compare the answers with an exact limiter | `judge.rs`, `lasting.rs`, `blocks.rs`, `figures.rs` |
//! | apply the thresholds, and advise | `promise.rs`, `baseline.rs`, `verdict.rs`, `advice.rs` |
//! | present the result | `text.rs`, `html.rs` |

mod advice;
mod attacks;
mod baseline;
mod blocks;
mod caps;
mod customers;
mod figures;
mod html;
mod identity;
mod judge;
mod lasting;
mod limits;
mod nodes;
mod plan;
mod play;
mod probe;
mod promise;
mod recording;
mod stalls;
#[cfg(test)]
mod tests;
mod text;
mod trace;
mod traffic;
mod verdict;
mod watch;

pub use self::limits::Limits;
pub use self::nodes::{FrameListener, LocalTest, TestedNodes};
pub use self::plan::{CHECKS_MAX, PlanOptions, TestPlan};
pub use self::play::{Progress, play};
pub use self::recording::Recording;
pub use self::verdict::{Outcome, OvershootBound, Thresholds, Verdict};
