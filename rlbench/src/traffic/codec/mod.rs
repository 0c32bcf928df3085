//! The protocols of the load generator. A codec encodes checks as one request and counts the
//! decisions in its reply. It does no I/O and reads no clock.

mod frame;
mod get;
mod http;
mod redis;
pub(crate) mod resp;

use std::fmt;

use load_test::keys::Keys;

pub(crate) use get::PageCodec;
pub(crate) use redis::{BucketScript, RedisCommand};

/// The endpoint that every check names.
pub(crate) const ENDPOINT: &str = "GET /";

/// A protocol for sending checks.
#[derive(Clone, Debug)]
pub(crate) enum Codec {
    /// rlnode's local frame.
    Frame {
        /// Pads requests to the length of their reply, as a node requires for UDP beyond loopback.
        is_padded: bool,
    },
    /// A request frame that comes back unchanged. Its checks count as allowed.
    Echo,
    /// `POST /v1/check` of rlnode.
    Http,
    /// One pipelined `GET` per check, sent to a gateway or to `/v1/auth`.
    Get(PageCodec),
    /// A token bucket in Redis, one `EVALSHA` for each check, pipelined.
    Redis(BucketScript),
    /// Another command of the Redis protocol for each check, pipelined.
    Command(RedisCommand),
}

/// The outcomes of the checks in one reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplyCounts {
    /// The length of the reply.
    pub(crate) bytes: usize,
    /// The id of the request. `None` means that replies arrive in request order.
    pub(crate) id: Option<u64>,
    /// Checks allowed.
    pub(crate) allowed: u64,
    /// Checks denied.
    pub(crate) denied: u64,
    /// Checks answered with an error.
    pub(crate) failed: u64,
    /// Checks denied because the node's share was used up. Only frames tell.
    pub(crate) share: u64,
    /// Checks that were decided while members were missing, or by a node that has no peers. Only
    /// frames tell.
    pub(crate) apart: u64,
}

/// A malformed reply, which makes the connection unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodecError {
    /// An invalid frame.
    Frame(wire::FrameError),
    /// An invalid HTTP response, with the reason.
    Http(&'static str),
    /// An invalid Redis reply, with the reason.
    Resp(&'static str),
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Frame(error) => write!(f, "invalid reply frame: {error}"),
            Self::Http(what) => write!(f, "invalid HTTP response: {what}"),
            Self::Resp(what) => write!(f, "invalid Redis reply: {what}"),
        }
    }
}

impl Codec {
    /// Appends a request with `checks` checks for the next keys. Only Redis needs `now_ms`.
    pub(crate) fn encode(
        &self,
        out: &mut Vec<u8>,
        id: u64,
        keys: &mut Keys,
        checks: usize,
        now_ms: u64,
    ) {
        match self {
            Self::Frame { is_padded } => frame::encode(out, id, keys, checks, *is_padded),
            Self::Echo => frame::encode(out, id, keys, checks, false),
            Self::Http => http::encode(out, keys, checks),
            Self::Get(page) => page.encode(out, keys, checks),
            Self::Redis(bucket) => bucket.encode(out, keys, checks, now_ms),
            Self::Command(command) => command.encode(out, keys, checks, now_ms),
        }
    }

    /// Decodes the reply to `checks` checks from the start of `bytes`. Returns `None` if it is
    /// incomplete.
    ///
    /// # Errors
    /// Fails if the reply is malformed.
    pub(crate) fn read(
        &self,
        bytes: &[u8],
        checks: usize,
    ) -> Result<Option<ReplyCounts>, CodecError> {
        match self {
            Self::Frame { .. } => frame::read(bytes, checks).map_err(CodecError::Frame),
            Self::Echo => frame::read_echo(bytes, checks).map_err(CodecError::Frame),
            Self::Http => http::read(bytes, checks).map_err(CodecError::Http),
            Self::Get(page) => page.read(bytes, checks).map_err(CodecError::Http),
            Self::Redis(_) | Self::Command(_) => {
                redis::read(bytes, checks).map_err(CodecError::Resp)
            }
        }
    }
}
