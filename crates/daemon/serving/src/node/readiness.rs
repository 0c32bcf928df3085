//! The readiness that a node reports to load balancers and clients.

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
