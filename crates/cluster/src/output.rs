//! What a node wants done.

use std::sync::Arc;

use limiter::Bucket;
use wire::peer::RefusalReason;

use crate::{LinkId, Note};

/// Which stream of a connection carries a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// Frames whose order matters: handshake, batches, acknowledgements, resyncs and control.
    Ordered,
    /// Snapshots, which are large and must not delay other frames.
    Bulk,
}

/// An action for the owner of a [`crate::Cluster`], which must execute the actions in order.
#[derive(Debug)]
pub enum Output<W> {
    /// Send this frame. Frames of one link and channel arrive in order, whole, and once, or the link
    /// is closed.
    Send {
        /// The connection.
        link: LinkId,
        /// The stream.
        channel: Channel,
        /// The frame with its header. The same bytes go to every peer that gets them.
        frame: Arc<[u8]>,
    },
    /// Close this connection after its queued frames. No further frame follows.
    Close {
        /// The connection.
        link: LinkId,
        /// The reason, if either side refused the other. [`RefusalReason::Itself`] means that this node
        /// dialled its own address.
        refusal: Option<RefusalReason>,
    },
    /// Retry this deferred check.
    Wake(W),
    /// The node is ready for checks. This is emitted once.
    Ready,
    /// The node has replicated all that it could and has left. This is the last output.
    Left,
    /// Log this event.
    Note(Note),
}

/// What a node wants done, before held checks are looked up.
#[derive(Debug)]
pub(crate) enum Effect {
    Send { link: LinkId, channel: Channel, frame: Arc<[u8]> },
    Close { link: LinkId, refusal: Option<RefusalReason> },
    Woken(Bucket),
    Ready,
    Left,
    Note(Note),
}
