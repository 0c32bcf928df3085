//! A member's settings and startup errors.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use limiter::internals::{Witness, unknown_variant};
use rustix::time::ClockId;

use crate::tls::{CredentialsError, Identity, TlsFiles};
use crate::transport::BindError;

/// A member's two clocks. Buckets refill by the monotonic clock only.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Reads the limiter's monotonic clock, in nanoseconds. The clock must keep running while the
    /// machine is suspended, as `CLOCK_BOOTTIME` does.
    pub now_ns: fn() -> u64,
    /// Reads Unix time, in nanoseconds. It aligns windows and sync rounds, and peers report its skew.
    pub unix_ns: fn() -> u64,
}

impl Clock {
    /// The host's clocks: `CLOCK_BOOTTIME` and `CLOCK_REALTIME`.
    pub const SYSTEM: Self =
        Self { now_ns: || read_ns(ClockId::Boottime), unix_ns: || read_ns(ClockId::Realtime) };
}

#[expect(clippy::disallowed_methods, reason = "the crate's only read of the host's clocks")]
fn read_ns(id: ClockId) -> u64 {
    // A wall clock before 1970 reads as 1970.
    let time = Duration::try_from(rustix::time::clock_gettime(id)).unwrap_or_default();
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The settings of a member. Begin with [`Settings::new`], and change the fields that you need.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// This node's name, which must match its certificate.
    pub node: String,
    /// The cluster's name. Nodes of another cluster are refused.
    pub cluster: String,
    /// The node's region, which may be empty. A joining node prefers a snapshot from its own.
    pub region: String,
    /// The address on which this node accepts and dials peers. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// The address that peers should dial if it differs from `listen`, as it does behind a relay,
    /// NAT or a container's published port. Peers spread it by gossip.
    pub advertise: Option<SocketAddr>,
    /// The peers, as `host:port`. A DNS name may resolve to many hosts, and the list may include
    /// this node. The member resolves the names periodically.
    pub peers: Vec<String>,
    /// The time between sync rounds.
    pub sync_interval: Duration,
    /// The number of members at the cluster's first start, including this node. `None` derives it
    /// from `peers`.
    pub expect: Option<usize>,
    /// Whether the node serves checks within its own partition quota before it has the peers'
    /// usage.
    pub ready_early: bool,
    /// The certificate, key and secret files.
    pub tls: TlsFiles,
    /// How long a group that is not isolated waits before it forgets a missing member.
    pub forget_after: Duration,
    /// How long a peer may be silent before it is lost. Between regions, use ten round trips. A
    /// longer time notices a partition later.
    ///
    /// It is clamped to the range from [`DEFAULT_FAILURE_TIMEOUT`] to [`FAILURE_TIMEOUT_MAX`]. Give
    /// all members the same value, because the shorter of two values ends their link.
    pub failure_timeout: Duration,
    /// How long an isolated group waits before it forgets the missing members, and uses the whole
    /// limit. In a longer partition, both sides then do. `None` means that it waits for an operator.
    pub forget_isolated_after: Option<Duration>,
    /// Whether checks wait for every reachable peer. By default they skip a minority that is late,
    /// and each member that is cut off but still serves may add half a burst and one unit. Waiting
    /// prevents that if all members do it, but one slow member then makes all others deny.
    pub wait_for_late_peers: bool,
    /// An observer that is notified of all local usage.
    #[doc(hidden)]
    pub witness: Option<Arc<dyn Witness>>,
    /// A socket from [`crate::transport::bind_peer_socket`], on which the member starts paused. It
    /// neither reads the socket nor handles commands until [`crate::Member::resume`]. Meanwhile the
    /// caller can load saved usage into the limiter.
    #[doc(hidden)]
    pub paused_on: Option<Arc<UdpSocket>>,
}

impl Settings {
    /// The settings of `node` in `cluster`, with the defaults of a configuration file, except for the
    /// times to forget a member. Those of a file depend on its limits and regions.
    #[must_use]
    pub fn new(
        cluster: &str,
        node: &str,
        listen: SocketAddr,
        peers: impl IntoIterator<Item = impl Into<String>>,
        tls: TlsFiles,
    ) -> Self {
        Self {
            node: node.to_owned(),
            cluster: cluster.to_owned(),
            region: String::new(),
            listen,
            advertise: None,
            peers: peers.into_iter().map(Into::into).collect(),
            sync_interval: DEFAULT_SYNC_INTERVAL,
            expect: None,
            ready_early: false,
            tls,
            forget_after: DEFAULT_FORGET_AFTER,
            failure_timeout: DEFAULT_FAILURE_TIMEOUT,
            forget_isolated_after: None,
            wait_for_late_peers: false,
            witness: None,
            paused_on: None,
        }
    }
}

/// The default of [`Settings::failure_timeout`], and its minimum.
pub const DEFAULT_FAILURE_TIMEOUT: Duration =
    Duration::from_nanos(cluster::DEFAULT_FAILURE_TIMEOUT_NS);
/// The maximum of [`Settings::failure_timeout`].
pub const FAILURE_TIMEOUT_MAX: Duration = Duration::from_nanos(cluster::FAILURE_TIMEOUT_NS_MAX);
/// The default of [`Settings::sync_interval`].
pub const DEFAULT_SYNC_INTERVAL: Duration = Duration::from_millis(200);
/// The default of [`Settings::forget_after`].
pub const DEFAULT_FORGET_AFTER: Duration = Duration::from_secs(60);

/// Why a member did not start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A credentials file is unusable.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The certificate belongs to another node.
    #[error("{}", describe_mismatch(.node, .certificate))]
    Name {
        /// The name in the settings.
        node: String,
        /// The identity in the certificate.
        certificate: Identity,
    },
    /// The peer port could not be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The system could not provide a thread, a timer or random numbers.
    #[error("cannot start the sync thread: {0}")]
    System(io::Error),
}

#[deny(clippy::wildcard_enum_match_arm)]
fn describe_mismatch(node: &str, certificate: &Identity) -> String {
    match certificate {
        Identity::Named(name) => format!(
            "the certificate belongs to `{name}`, but this node is `{node}`; use the files of \
             `{node}`, or start it as `{name}`"
        ),
        Identity::Fleet => format!("`{node}` is not a valid node name; choose another"),
        _ => unknown_variant(),
    }
}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        Self::System(error)
    }
}
