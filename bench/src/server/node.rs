//! An rlnode under load: its listeners and its status, whether the bench has started it or not.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use rustix::process::Pid;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{LoadLimit, LoadListener, LocalNode, Running, Server, ServerListeners};
use crate::driver::codec::Codec;
use crate::driver::{LoadTarget, ServerAddress};
use crate::error::BenchError;
use crate::http::http_get;
use crate::keys::Keys;
use crate::pin::CpuList;
use crate::process::{Process, free_tcp_port, free_udp_port, ports};

/// The daemon's file name.
pub(super) const PROGRAM: &str = "rlnode";
/// The pause between checks of a node that is starting. It bounds the error of its startup time.
const PROBE_INTERVAL: Duration = Duration::from_micros(100);
/// How long such a check waits for its reply, once the node has bound its port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The configuration of a single node.
#[derive(Clone, Debug)]
pub(crate) struct NodeConfig<'c> {
    /// The path of rlnode. `None` means the one next to this program.
    pub(crate) program: Option<&'c Path>,
    /// The node's CPUs, if pinned.
    pub(crate) cpus: Option<&'c CpuList>,
    /// The bucket of every key.
    pub(crate) limit: LoadLimit,
    /// Memory for the tables, in MiB.
    pub(crate) memory_mib: u64,
    /// TOML that follows the limit: its overrides, or further sections.
    pub(crate) overrides: &'c str,
}

/// The fields of `/v1/status` that the bench reads.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct StatusExcerpt {
    /// Version of the program.
    pub(crate) version: String,
    /// Entries in the tables.
    pub(crate) entries: u64,
    /// The capacity of the tables.
    pub(crate) entries_max: u64,
    /// Checks that found the tables full.
    pub(crate) full: u64,
    /// Idle entries evicted for new keys.
    pub(crate) evicted: u64,
    /// The node's cluster, if any.
    pub(crate) cluster: Option<ClusterExcerpt>,
}

/// The fields of `cluster` in `/v1/status` that the bench reads.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct ClusterExcerpt {
    /// Members, including the node itself.
    pub(crate) members: usize,
    /// Reachable members, including the node itself.
    pub(crate) reached: usize,
    /// Partitions that the node detected.
    pub(crate) splits: u64,
    /// Deferred checks.
    #[serde(rename = "held_total")]
    pub(crate) deferred_total: u64,
    /// Hot buckets.
    #[serde(rename = "motions")]
    pub(crate) hot_buckets: u64,
    /// Buckets that found no room for their replication state.
    pub(crate) rows_full: u64,
}

/// A node's metrics at one moment, as Prometheus text.
#[derive(Debug)]
pub(crate) struct MetricsText(String);

impl MetricsText {
    /// The value of an integer series, which is a name with its labels.
    ///
    /// # Errors
    /// Fails if the node does not report the series.
    pub(crate) fn value(&self, series: &str) -> Result<u64, BenchError> {
        sample(&self.0, series)
            .ok_or_else(|| BenchError::new(format!("the node's metrics have no `{series}`")))
    }

    /// The sum of the series of the metric `name` that have `label`, such as `door="udp"`.
    pub(crate) fn sum(&self, name: &str, label: &str) -> u64 {
        let series = self.0.lines().filter(|line| {
            line.strip_prefix(name).is_some_and(|rest| rest.starts_with('{'))
                && line.contains(label)
        });
        series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }
}

/// The listeners of a node that the bench started.
#[derive(Debug)]
pub(super) struct NodeListeners {
    pub(super) udp: SocketAddr,
    pub(super) http: SocketAddr,
    /// This listener and the next are off, unless the node's [`super::NodeSpec`] names them.
    pub(super) envoy: SocketAddr,
    pub(super) redis: SocketAddr,
    pub(super) unix: PathBuf,
}

impl NodeListeners {
    /// Picks free ports, and unix sockets named `name` in `folder`.
    pub(super) fn free(folder: &Path, name: &str) -> Result<Self, BenchError> {
        let [http, envoy, redis] = *ports(3, free_tcp_port)? else {
            unreachable!("`ports` returns the requested number of ports");
        };
        Ok(Self {
            udp: SocketAddr::from(([127, 0, 0, 1], free_udp_port()?)),
            http: SocketAddr::from(([127, 0, 0, 1], http)),
            envoy: SocketAddr::from(([127, 0, 0, 1], envoy)),
            redis: SocketAddr::from(([127, 0, 0, 1], redis)),
            unix: folder.join(format!("{name}.sock")),
        })
    }

    pub(super) fn target(&self, listener: LoadListener) -> LoadTarget {
        let (address, codec) = match listener {
            LoadListener::Udp => (ServerAddress::Udp(self.udp), Codec::Frame { is_padded: false }),
            LoadListener::Unix => {
                (ServerAddress::Unix(self.unix.clone()), Codec::Frame { is_padded: false })
            }
            LoadListener::Seqpacket => {
                let path = self.unix.with_extension("seq");
                (ServerAddress::Seqpacket(path), Codec::Frame { is_padded: false })
            }
            LoadListener::Http => (ServerAddress::Tcp(self.http), Codec::Http),
            LoadListener::HttpUnix => {
                (ServerAddress::Unix(self.unix.with_extension("http")), Codec::Http)
            }
        };
        LoadTarget { address, codec }
    }

    pub(super) fn status<T: DeserializeOwned>(&self) -> Result<T, BenchError> {
        let fail = |cause: String| BenchError::because("cannot read the node's status", cause);
        let (code, body) = http_get(self.http, "/v1/status").map_err(|e| fail(e.to_string()))?;
        if code != 200 {
            return Err(fail(format!("HTTP status {code}")));
        }
        serde_json::from_str(&body).map_err(|error| fail(error.to_string()))
    }

    pub(super) fn metrics(&self) -> Result<MetricsText, BenchError> {
        let (_, text) = http_get(self.http, "/metrics")
            .map_err(|error| BenchError::because("cannot read the node's metrics", error))?;
        Ok(MetricsText(text))
    }

    /// Returns the nanoseconds from the start of `process` to its first decision over UDP.
    pub(super) fn time_first_answer(&self, process: &Process) -> Result<u64, BenchError> {
        let LoadTarget { address, codec } = self.target(LoadListener::Udp);
        let socket = UdpSocket::from(address.connect(PROBE_TIMEOUT)?);
        let (mut request, mut reply) = (Vec::new(), [0; 512]);
        codec.encode(&mut request, 1, &mut Keys::sequence(0, 1), 1, 0);
        process.time_until(PROBE_INTERVAL, || {
            // While the port is closed, `recv` fails at once.
            let received = socket.send(&request).and_then(|_| socket.recv(&mut reply));
            let counts = received.ok().and_then(|len| codec.read(&reply[..len], 1).ok()?);
            counts.is_some_and(|counts| counts.allowed + counts.denied == 1)
        })
    }

    pub(super) fn is_ready(&self) -> bool {
        http_get(self.http, "/readyz").is_ok_and(|(code, _)| code == 200)
    }
}

impl Server {
    /// Starts a node and waits until it is ready.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub(crate) fn start_node(config: &NodeConfig<'_>) -> Result<Self, BenchError> {
        let node = LocalNode::spawn_alone(config)?;
        node.wait_until_ready()?;
        let version = node.status()?.version;
        let LocalNode { process, listeners, folder, .. } = node;
        Ok(Self {
            name: PROGRAM,
            version,
            process: Running::Started { process, _folder: folder },
            targets: ServerListeners::Node(listeners),
        })
    }

    /// Wraps a running node. With `pid`, the bench can measure its CPU and memory.
    pub(crate) fn given_node(node: GivenNode, pid: Option<Pid>) -> Self {
        Self {
            name: PROGRAM,
            version: "unknown".into(),
            process: Running::Given(pid),
            targets: ServerListeners::Given(node),
        }
    }
}

/// Returns the path of rlnode: `named`, or else the one next to this program.
pub(crate) fn program(named: Option<&Path>) -> Result<PathBuf, BenchError> {
    let fail = |cause: String| {
        BenchError::because("cannot find rlnode; build it, or name it with --rlnode", cause)
    };
    let path = match named {
        // The path must be absolute, because the child has another working directory.
        Some(path) => std::path::absolute(path).map_err(|error| fail(error.to_string()))?,
        None => {
            let own = std::env::current_exe().map_err(|error| fail(error.to_string()))?;
            own.with_file_name(PROGRAM)
        }
    };
    if path.is_file() { Ok(path) } else { Err(fail(format!("there is no `{}`", path.display()))) }
}

/// Finds the value of `series` in Prometheus text.
fn sample(text: &str, series: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?.parse().ok()
}

/// One listener of a running node, given with `--addr`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GivenNode {
    /// The kind of listener.
    pub(crate) listener: LoadListener,
    pub(super) address: ServerAddress,
}

impl GivenNode {
    pub(super) fn target(&self, listener: LoadListener) -> Option<LoadTarget> {
        (listener == self.listener).then(|| self.own_target())
    }

    pub(super) fn own_target(&self) -> LoadTarget {
        let codec = match (self.listener, &self.address) {
            (LoadListener::Http | LoadListener::HttpUnix, _) => Codec::Http,
            (_, ServerAddress::Udp(to)) => Codec::Frame { is_padded: !to.ip().is_loopback() },
            _ => Codec::Frame { is_padded: false },
        };
        LoadTarget { address: self.address.clone(), codec }
    }
}

impl FromStr for GivenNode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let fail = || {
            format!(
                "`{text}` is not a node address; write udp://HOST:PORT, unix://PATH, \
                 seqpacket://PATH, http://HOST:PORT or http-unix://PATH"
            )
        };
        let (scheme, rest) = text.split_once("://").ok_or_else(fail)?;
        let path = || if rest.is_empty() { Err(fail()) } else { Ok(PathBuf::from(rest)) };
        let socket = || {
            rest.to_socket_addrs().ok().and_then(|mut addresses| addresses.next()).ok_or_else(fail)
        };
        let (listener, address) = match scheme {
            "udp" => (LoadListener::Udp, ServerAddress::Udp(socket()?)),
            "unix" => (LoadListener::Unix, ServerAddress::Unix(path()?)),
            "seqpacket" => (LoadListener::Seqpacket, ServerAddress::Seqpacket(path()?)),
            "http" => (LoadListener::Http, ServerAddress::Tcp(socket()?)),
            "http-unix" => (LoadListener::HttpUnix, ServerAddress::Unix(path()?)),
            _ => return Err(fail()),
        };
        Ok(Self { listener, address })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_selects_one_listener() {
        for (text, listener) in [
            ("udp://127.0.0.1:7400", LoadListener::Udp),
            ("unix:///run/rlnode.sock", LoadListener::Unix),
            ("seqpacket:///run/rlnode.seq", LoadListener::Seqpacket),
            ("http://[::1]:7480", LoadListener::Http),
            ("http-unix:///run/rlnode.http", LoadListener::HttpUnix),
        ] {
            let node: GivenNode = text.parse().unwrap();
            assert_eq!(node.listener, listener);
            let sent: Vec<_> =
                LoadListener::ALL.into_iter().filter(|d| node.target(*d).is_some()).collect();
            assert_eq!(sent, [listener]);
        }
    }

    #[test]
    fn rejects_invalid_addresses() {
        for text in ["", "127.0.0.1:7400", "tcp://127.0.0.1:1", "udp://nowhere", "unix://"] {
            let error = text.parse::<GivenNode>().unwrap_err();
            assert!(error.contains(&format!("`{text}`")), "{error}");
        }
    }

    #[test]
    fn requests_are_padded_only_beyond_loopback() {
        let padded = |text: &str| match text.parse::<GivenNode>().unwrap().own_target().codec {
            Codec::Frame { is_padded } => is_padded,
            _ => panic!("not a frame"),
        };
        assert!(!padded("udp://127.0.0.1:7400"));
        assert!(padded("udp://192.0.2.1:7400"));
        assert!(!padded("unix:///run/rlnode.sock"));
    }

    #[test]
    fn finds_the_value_of_a_series() {
        let text = "# TYPE x counter\nseries{door=\"http\"} 12\nother_max 9\nother 3\n";
        assert_eq!(sample(text, "other"), Some(3));
        assert_eq!(sample(text, "series{door=\"http\"}"), Some(12));
        assert_eq!(sample(text, "missing"), None);
        assert_eq!(sample("other x\n", "other"), None);
    }
}
