//! Operator commands, their results, and the allow and ban lists.

use super::network::Network;
use super::quota::Quota;
use super::request::{Request, RequestError};

/// The maximum number of active bans, and separately of active key overrides.
pub const OPERATIONS_MAX: usize = 10_000;
/// The longest key that a ban or key override stores in full, in bytes. A longer key is listed and
/// replicated as a prefix and a keyed hash: `eyJhbGci...0123456789abcdef0123456789abcdef`.
pub const OPERATION_KEY_BYTES_MAX: usize = 1024;
/// The maximum duration of a ban or key override: ten years.
pub const OPERATION_NS_MAX: u64 = 10 * 365 * 86_400 * 1_000_000_000;

/// The callers that a ban or list entry applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Subject {
    /// Requests with this key. A ban abbreviates a key of over 1,024 bytes.
    Key(Vec<u8>),
    /// Requests whose attribute `ip` is in this network.
    Network(Network),
}

/// An operator command.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Operation<'a> {
    /// Clears the usage of the buckets that `request` matches.
    Reset {
        /// The endpoint, key and attributes that select the buckets.
        request: Request<'a>,
        /// The name of one limit. `None` means all that apply.
        limit: Option<&'a str>,
    },
    /// Adds `units` to the buckets that `request` matches, up to their capacity.
    Grant {
        /// The endpoint, key and attributes that select the buckets.
        request: Request<'a>,
        /// The name of one limit. `None` means all that apply.
        limit: Option<&'a str>,
        /// Units; at least 1.
        units: u64,
    },
    /// Denies every request of `subject`, regardless of the limits.
    Ban {
        /// The key or network to ban.
        subject: Subject,
        /// The duration, at most ten years. `None` means until an operator ends it.
        for_ns: Option<u64>,
    },
    /// Ends a ban.
    Unban {
        /// The banned key or network.
        subject: Subject,
    },
    /// Overrides the parameters of the bucket that `request` matches in `limit`, and keeps its
    /// usage.
    Override {
        /// The endpoint, key and attributes that select the bucket.
        request: Request<'a>,
        /// Name of the limit.
        limit: &'a str,
        /// Parameters for the limit's own algorithm, or `Deny` or `Unlimited`.
        quota: Quota,
        /// The duration, at most ten years. `None` means until an operator ends it.
        for_ns: Option<u64>,
    },
    /// Ends an override.
    EndOverride {
        /// The endpoint, key and attributes that select the bucket.
        request: Request<'a>,
        /// Name of the limit.
        limit: &'a str,
    },
}

/// The result of an operator command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Operated {
    /// The number of changed buckets, bans or overrides.
    pub changed: usize,
    /// The units that a reset or grant returned, summed over all buckets. Each step of a lockout
    /// that a reset has cleared counts as one.
    pub units: u64,
}

/// Why an operator command failed. Nothing has changed, except as [`Self::NoRoom`] says.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OperationError {
    /// The request violates a bound.
    #[error("{0}")]
    Request(RequestError),
    /// No limit applies to the request, or none of that name.
    #[error("no limit of that name applies to the key")]
    NoLimit,
    /// There are already 10,000 bans or key overrides.
    #[error("{OPERATIONS_MAX} are already active; end some, or give them a duration")]
    Full,
    /// The parameters are invalid or use another algorithm, or the command does not suit the limit.
    /// The message says how to fix them.
    #[error("{0}")]
    Quota(String),
    /// The node does not have the cluster's usage yet.
    #[error("the node does not have the cluster's usage yet; try again")]
    Starting,
    /// The node has too many hot buckets to replicate this one. A reset of a key with a lockout may have
    /// cleared some of its buckets already, so repeat it.
    #[error("the node has too many hot buckets to replicate this command; try again")]
    NoRoom,
}

/// The allow and ban lists, which take precedence over all limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lists {
    /// Callers that are always admitted and use no bucket.
    pub allow: Vec<Subject>,
    /// Callers that are always denied.
    pub ban: Vec<Subject>,
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Key(key) => write!(f, "the key `{}`", key.escape_ascii()),
            Self::Network(network) => write!(f, "the network {network}"),
        }
    }
}
