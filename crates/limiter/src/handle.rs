//! The type of the public handle. `limiter` has its ordinary methods, and each feature adds its own.

use parking_lot::Mutex;

use crate::operator::ActiveCommands;
use crate::replica::Regrouping;
use crate::state::LimiterState;

/// A rate limiter on one node. Threads share it by reference.
#[derive(Debug)]
pub struct Limiter {
    pub(crate) state: LimiterState,
    pub(crate) commands: ActiveCommands,
    pub(crate) regrouping: Mutex<Regrouping>,
}
