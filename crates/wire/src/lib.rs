//! Codecs for the protocols of rlnode.
#![doc = include_str!("../README.md")]
//!
//! All input is untrusted. Decoders never panic, never allocate on the basis of an unchecked
//! length, and borrow from their input where they can. The crate owns no sockets, clocks or
//! buffers, and makes no decisions about requests.
//!
//! - [`frame`]: the local frame for UDP and unix sockets; see `client-protocol.md`.
//! - [`resp`]: the Redis serialization protocol; see `docs/connect/redis.md`.
//! - [`spop`]: HAProxy's protocol for agents; see `docs/connect/recipes/haproxy.md`.
//! - [`path`], [`ratelimit`] and [`problem`]: paths, `RateLimit` headers and denials in HTTP; see
//!   `docs/reference/http.md`.
//! - [`forwarded`]: the values in a request that a gateway forwards; see `docs/guide/policies.md`.
//! - [`peer`]: the protocol between the nodes of a cluster; see `crates/wire/peer-protocol.md`.
//! - [`exact`]: the messages and the records of exact limits; see `crates/exact/design.md`.
//! - [`saved`] and [`history`]: saved buckets, and the batches that they contain; see
//!   `crates/wire/storage-format.md`.
//! - [`denials`]: past denials, as a node stores them; see the same page.

mod cursor;
pub mod denials;
pub mod exact;
pub mod forwarded;
pub mod frame;
pub mod history;
mod host;
pub mod path;
pub mod peer;
pub mod problem;
pub mod ratelimit;
pub mod resp;
pub mod saved;
pub mod spop;
mod varint;

pub use frame::{
    Answers, CHECKS_MAX, Checks, DecodedAnswer, DecodedCheck, DecodedDetail, Details, ERROR_BYTES,
    ErrorCode, FRAME_BYTES_MAX, FrameError, HEADER_BYTES, LIMIT_NAME_BYTES_MAX, NOTICE_BYTES,
    NeededWait, PausedReply, REPLY_RECORD_BYTES_MAX, RESERVATION_BYTES_MAX, ReplyExtra, ReplyFrame,
    ReplyWriter, RequestFrame, RequestRecord, RequestRecords, RequestWriter, ReservationCall,
    ServerFrame, SessionFrame, Status, TOKEN_BYTES_MAX, UnknownCosts, VERSION, WriteError,
    decode_hello, decode_notice, decode_reply, decode_session, frame_id, frame_length,
    reply_bytes_max, write_error, write_goaway, write_hello, write_notice, write_welcome,
};
pub use host::normal_host;
