//! The readiness that a node reports to load balancers and clients.

use limiter::Wait;
use serde::{Deserialize, Serialize};

use super::Node;

/// Whether clients should send checks to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum NodeReadiness {
    /// The node is still opening its listeners or waiting for the cluster's usage.
    Starting = 0,
    /// The node is serving.
    Ready = 1,
    /// The node is about to stop; it still answers.
    Stopping = 2,
}

impl NodeReadiness {
    /// The name used by `/readyz` and status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Stopping => "stopping",
        }
    }
}

/// When a process started, and when it began to answer checks. Both are Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Startup {
    /// It had no link to a peer before this time.
    pub started_ms: u64,
    /// This is the present while the node is still starting.
    pub ready_ms: u64,
}

impl Node {
    /// Records that the node has begun to answer checks.
    pub fn note_ready(&self) {
        self.ready_ns.get_or_init(|| self.clock.now_ns());
    }

    /// The startup of this process, according to the current wall clock.
    pub fn startup(&self) -> Startup {
        let unix_ms = |ns| self.clock.unix_ms(ns, Wait::ZERO).expect("a zero wait is finite");
        let ready_ns = self.ready_ns.get().copied().unwrap_or_else(|| self.clock.now_ns());
        Startup { started_ms: unix_ms(self.started_ns), ready_ms: unix_ms(ready_ns) }
    }
}
