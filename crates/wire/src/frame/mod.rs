//! The local frame, version 1. A request carries many checks, and one reply answers all of them.
//!
//! A frame is one UDP datagram, one seqpacket message, or a part of a stream that [`frame_length`]
//! delimits. A node reads with [`RequestFrame`] and writes with [`ReplyWriter`] and
//! [`write_error`]. A client writes with [`RequestWriter`] and reads with [`decode_reply`].
//! `client-protocol.md` specifies the format.

mod error;
mod gateway;
mod header;
mod middleware;
mod reply;
mod reply_writer;
mod request;
mod request_writer;
mod reservation;
mod session;
mod wait;

pub use error::{ErrorCode, FrameError, Status, WriteError, write_error};
pub use gateway::{ForwardedRecord, GatewayCall, GatewayReply};
pub use header::{frame_id, frame_length};
pub use middleware::MiddlewareReply;
pub use reply::{
    Answers, DecodedAnswer, DecodedDetail, Details, ReplyFrame, ServerFrame, decode_reply,
};
pub use reply_writer::{PausedReply, ReplyWriter};
pub use request::{Checks, DecodedCheck, ReplyExtra, RequestFrame, RequestRecord, RequestRecords};
pub use request_writer::RequestWriter;
pub use reservation::{ReservationCall, UnknownCosts};
pub use session::{
    SessionFrame, TOKEN_BYTES_MAX, decode_hello, decode_session, write_goaway, write_hello,
    write_welcome,
};
pub use wait::{NeededWait, decode_notice, write_notice};

/// The version that this crate reads and writes.
pub const VERSION: u8 = 1;
/// The size of a frame's header.
pub const HEADER_BYTES: usize = 20;
/// The size of an error frame.
pub const ERROR_BYTES: usize = HEADER_BYTES + 4;
/// The size of a notice.
pub const NOTICE_BYTES: usize = HEADER_BYTES + 4;
/// The maximum size of a frame: the largest UDP payload over IPv4, so that any transport carries
/// it.
pub const FRAME_BYTES_MAX: usize = 65_507;
/// The maximum number of checks per frame, chosen so that the reply always fits in one frame.
pub const CHECKS_MAX: usize = 256;
/// The maximum length of a limit's name in a reply: `name/override`.
pub const LIMIT_NAME_BYTES_MAX: usize = 2 * limiter::internals::NAME_BYTES_MAX + 1;
/// The maximum size of a reply record without details.
pub const REPLY_RECORD_BYTES_MAX: usize = REPLY_RECORD_BYTES + LIMIT_NAME_BYTES_MAX;
/// The most that a granted reservation adds to a reply record: its id, time to live and amounts.
pub const RESERVATION_BYTES_MAX: usize = 16 + 4 + 1 + 8 * limiter::internals::COSTS_MAX;
/// The maximum size of the reply to a forwarded request. That is too much for [`CHECKS_MAX`]
/// answers, so such a request must be alone in its frame.
pub const FORWARDED_REPLY_BYTES_MAX: usize = 4_096;

/// The most records of a frame that has one of a middleware, so that the reply always fits in a frame.
const MIDDLEWARE_RECORDS_MAX: usize = 64;
/// What the answer to a middleware may need beyond a decision: a reservation and a token.
const MIDDLEWARE_BYTES_MAX: usize = RESERVATION_BYTES_MAX
    + middleware::REPLY_HEAD_BYTES
    + limiter::internals::REPORT_TOKEN_BYTES_MAX;

/// The size of a request record up to its key.
const REQUEST_RECORD_BYTES: usize = 14;
/// The size of the trailer that encodes a [`NeededWait`].
const WAIT_TRAILER_BYTES: usize = 8;
/// The size of a reply record up to the limit's name.
const REPLY_RECORD_BYTES: usize = 64;
/// The size of a detail up to the limit's name.
const DETAIL_BYTES: usize = 48;
/// A record counts its details in one byte.
const DETAILS_MAX: usize = u8::MAX as usize;

/// The operations on reservations.
const OP_RESERVE: u8 = 5;
const OP_COMMIT: u8 = 6;
const OP_RELEASE: u8 = 7;
const OP_RENEW: u8 = 8;
/// The operations of gateways.
const OP_FORWARD: u8 = 9;
const OP_REPORT: u8 = 10;
const OP_MIDDLEWARE: u8 = 11;

/// Request flag: the answer must list every limit that applied.
const CHECK_DETAILS: u8 = 1 << 0;
/// Reply and detail flag: the request is allowed.
const ANSWER_ALLOWED: u8 = 1 << 0;
/// Reply flag: the node omitted details to make the frame fit.
const ANSWER_DETAILS_TRUNCATED: u8 = 1 << 1;
/// Reply flag: a reservation follows the details.
const ANSWER_RESERVATION: u8 = 1 << 2;
/// Reply flag: the record has the outcome of a settlement instead of a decision.
const ANSWER_SETTLED: u8 = 1 << 3;
/// Reply flag: the record has the answer to a forwarded request instead of a decision.
const ANSWER_FORWARDED: u8 = 1 << 4;
/// Reply flag: the report must have the bytes of the response.
const ANSWER_NEEDS_BYTES: u8 = 1 << 5;
/// Reply flag, for a check that requests header values: no header may show the quota.
const ANSWER_HIDES_QUOTA: u8 = 1 << 6;
/// Reply flag: the fields for a middleware follow the details and any reservation.
const ANSWER_MIDDLEWARE: u8 = 1 << 7;
/// Detail flag: the limit counts usage but does not affect the decision.
const DETAIL_SHADOW: u8 = 1 << 1;

/// The byte after a request's costs that asks for [`ReplyExtra::Headers`]. It is not a flag,
/// because a node that does not know it must still decide the check.
const EXTRA_HEADERS: u8 = b'H';
/// The maximum size of both header values in a reply. Any one limit fits, and all rate limit headers
/// stay within the 1,024 bytes that HAProxy reserves for added headers.
pub const HEADER_VALUES_BYTES_MAX: usize = 640;

/// The `max_wait` value that selects the node's default.
const MAX_WAIT_DEFAULT: u32 = u32::MAX;
/// Encodes `None` in a reply field. In a wait, the same value is [`limiter::Wait::NEVER`].
const NO_NUMBER: u64 = u64::MAX;

const _: () = assert!(
    reply_bytes_max(CHECKS_MAX) + CHECKS_MAX * RESERVATION_BYTES_MAX + NOTICE_BYTES
        <= FRAME_BYTES_MAX
);
const _: () = assert!(
    reply_bytes_max(MIDDLEWARE_RECORDS_MAX) + MIDDLEWARE_RECORDS_MAX * MIDDLEWARE_BYTES_MAX
        <= FRAME_BYTES_MAX
);
const _: () = assert!(REPLY_RECORD_BYTES_MAX <= u8::MAX as usize);
const _: () = assert!(
    REPLY_RECORD_BYTES_MAX
        + RESERVATION_BYTES_MAX
        + DETAILS_MAX * (DETAIL_BYTES + LIMIT_NAME_BYTES_MAX)
        <= u16::MAX as usize
);

/// Returns the maximum size of a reply to `checks` checks, without details.
///
/// On UDP beyond loopback, a node rejects shorter requests and adds details only up to the
/// request's size. This prevents amplification attacks with a forged source address.
pub const fn reply_bytes_max(checks: usize) -> usize {
    HEADER_BYTES + checks * REPLY_RECORD_BYTES_MAX
}
