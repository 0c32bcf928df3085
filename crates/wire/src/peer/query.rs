//! The frame with which a node asks a peer for a report, and the peer replies.

use super::error::{PayloadError, PeerWriteError};
use super::frame::{FrameType, PeerFrameWriter};
use super::{BATCH_BYTES_MAX, PEER_HEADER_BYTES};

/// The maximum size of a query's body, and of a reply's.
pub const QUERY_BODY_BYTES_MAX: usize = BATCH_BYTES_MAX - PEER_HEADER_BYTES - 1 - size_of::<u64>();

/// A query or its reply. The body means nothing to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryFrame<'b> {
    /// Whether this is the reply.
    pub is_reply: bool,
    /// The asking node chooses it, and the reply repeats it.
    pub id: u64,
    /// An empty reply declines the query.
    pub body: &'b [u8],
}

/// Returns whether `frame` has the type of a [`QueryFrame`], without decoding it.
pub fn is_query(frame: &[u8]) -> bool {
    frame.first() == Some(&(FrameType::Query as u8))
}

/// Appends `query`.
///
/// # Errors
/// Fails if the body exceeds [`QUERY_BODY_BYTES_MAX`].
pub fn write_query(out: &mut Vec<u8>, query: QueryFrame<'_>) -> Result<(), PeerWriteError> {
    if query.body.len() > QUERY_BODY_BYTES_MAX {
        return Err(PeerWriteError::TooMany);
    }
    let mut frame = PeerFrameWriter::new(out, FrameType::Query);
    frame.out().push(query.is_reply.into());
    frame.out().extend_from_slice(&query.id.to_le_bytes());
    frame.out().extend_from_slice(query.body);
    frame.finish();
    Ok(())
}

pub(super) fn read(payload: &[u8]) -> Result<QueryFrame<'_>, PayloadError> {
    let [step @ (0 | 1), rest @ ..] = payload else { return Err(PayloadError::Malformed) };
    let (id, body) = rest.split_first_chunk().ok_or(PayloadError::Malformed)?;
    Ok(QueryFrame { is_reply: *step == 1, id: u64::from_le_bytes(*id), body })
}
