//! The protocol between the nodes of a cluster, versions [`PEER_VERSION_MIN`] to
//! [`PEER_VERSION_MAX`].
//!
//! A frame is a header of [`PEER_HEADER_BYTES`] and a payload. A transport finds its length with
//! [`peer_frame_length`] and passes the whole frame to [`decode_peer`]. Control messages, such as
//! the handshake, use bincode. Batches, receipts and the frames of a merge
//! have custom layouts, so that their buckets can be read without allocating.
//!
//! `crates/wire/peer-protocol.md` specifies the format. This module does not check the order of
//! frames.

mod batch;
mod codec;
mod commands;
mod control;
mod error;
mod exact;
mod frame;
mod lifetimes;
mod limits;
mod load;
mod merge;
mod query;
mod receipts;
mod reservations;
mod resync;
mod signal;
mod sizes;
mod timed;

pub use batch::{BatchFrame, BatchWriter, Deltas};
pub use commands::{read_digest_key, write_commands, write_saved_commands};
pub use control::{
    Cursor, Done, Hello, HelloAnswer, HelloOrigin, LimitParameters, RefusalReason, RefusedFrame,
    write_answer, write_done, write_hello, write_refused,
};
pub use error::{PeerFrameError, PeerWriteError};
pub use exact::{is_exact, write_exact};
pub use frame::{PeerDecoded, PeerFrame, decode_peer, peer_frame_length};
pub use lifetimes::write_lifetimes;
pub use limits::{LIMITS_PART_MAX, LimitsFrame, TermsFrame, write_limits, write_terms};
pub use load::{LoadReport, write_load};
pub use merge::{
    MERGE_REMEMBERED_MAX, MergeFrame, MergeStep, OriginVersions, write_merge, write_merge_rows,
};
pub use query::{QUERY_BODY_BYTES_MAX, QueryFrame, is_query, write_query};
pub use receipts::{Receipt, ReceiptsFrame, write_receipts};
pub use reservations::{LedgerStep, ReservationsFrame, write_ledger_step, write_reservations};
pub use resync::{ResyncFrame, write_resync};
pub use signal::{
    write_behind, write_clock, write_forget, write_leave, write_ping, write_resync_ack, write_stamp,
};
pub use timed::{TimedSnapshot, write_timed_snapshot};

/// The lowest protocol version that this crate supports.
pub const PEER_VERSION_MIN: u16 = 1;
/// The highest protocol version that this crate supports.
pub const PEER_VERSION_MAX: u16 = 1;

/// The size of a frame's header.
pub const PEER_HEADER_BYTES: usize = 8;
/// The maximum size of any frame, including its header. It fits a hello with the most limits that
/// a plan can have.
pub const PEER_FRAME_BYTES_MAX: usize = 4 << 20;
/// The maximum size of a batch or of a frame of unknown type, including its header. At
/// 100 Mbit/s, such a frame delays an urgent batch by about 20 ms at most.
pub const BATCH_BYTES_MAX: usize = 256 << 10;
/// The number of deltas that always fit in one batch. The longest delta has 67 bytes.
pub const BATCH_DELTAS_MAX: usize = 3_900;
/// The maximum size of a frame of any other type, including its header.
pub const SMALL_FRAME_BYTES_MAX: usize = 1 << 10;

/// The maximum length of the name of a node, cluster or region.
pub const PEER_NAME_BYTES_MAX: usize = 255;
/// The maximum number of limits in a hello. Each has a 16-bit rule number.
pub const LIMITS_MAX: usize = limiter::internals::RULES_MAX;
/// The maximum length of a refusal's text.
pub const REFUSED_TEXT_BYTES_MAX: usize = 256;
/// The maximum number of bucket states per timed snapshot.
pub const SNAPSHOT_ENTRIES_MAX: usize = 65_536;
/// The largest `shift` of a demand. It scales one second of any limit's refill, up to 2^64 units,
/// to 16 bits.
pub const SHIFT_MAX: u8 = 48;
