//! An rlnode under load, whether the bench has started it or not.

use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::local::{LocalNode, NodeSpec, OptionalListener, PROGRAM};
use load_test::pin::{CpuList, Pins};
use rustix::process::Pid;

use super::members::{start_members, wait_for_hold};
use super::{LoadListener, Server, ServerKind};
use crate::traffic::LoadTarget;
use crate::traffic::codec::{Codec, PageCodec, RedisCommand};

/// The configuration of a single node.
#[derive(Clone, Debug)]
pub(crate) struct NodeConfig<'c> {
    /// The path of rlnode. `None` means the one next to this program.
    pub(crate) program: Option<&'c Path>,
    /// The node's CPUs, if pinned.
    pub(crate) cpus: Option<&'c CpuList>,
    /// Memory for the tables, in MiB.
    pub(crate) memory_mib: u64,
    /// The listeners that it needs besides UDP, HTTP and the unix sockets.
    pub(crate) optional: &'c [OptionalListener],
    /// The limits and any further sections, as TOML.
    pub(crate) tables: String,
}

impl NodeConfig<'_> {
    /// Starts a standalone node, and does not wait for it.
    pub(super) fn spawn(&self) -> Result<LocalNode, BenchError> {
        let Self { program, cpus, memory_mib, optional, ref tables } = *self;
        LocalNode::spawn(&NodeSpec { program, cpus, memory_mib, optional, tables })
    }
}

impl LoadListener {
    /// The address and protocol of this listener of `node`.
    pub(crate) fn of(self, node: &LocalNode) -> LoadTarget {
        let (listeners, unix) = (&node.listeners, &node.listeners.unix);
        let http = |address| LoadTarget { address, codec: Codec::Http };
        match self {
            Self::Udp => LoadTarget::frames(ServerAddress::Udp(listeners.udp)),
            Self::Unix => LoadTarget::frames(ServerAddress::Unix(unix.clone())),
            Self::Seqpacket => {
                LoadTarget::frames(ServerAddress::Seqpacket(unix.with_extension("seq")))
            }
            Self::Http => http(ServerAddress::Tcp(listeners.http)),
            Self::HttpUnix => http(ServerAddress::Unix(unix.with_extension("http"))),
            Self::Auth => LoadTarget {
                address: ServerAddress::Tcp(listeners.http),
                codec: Codec::Get(PageCodec::auth()),
            },
            Self::Redis => LoadTarget {
                address: ServerAddress::Tcp(listeners.redis),
                codec: Codec::Command(RedisCommand::Check),
            },
        }
    }
}

impl Server {
    /// Starts a node and waits until it is ready.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub(crate) fn start_node(config: &NodeConfig<'_>) -> Result<Self, BenchError> {
        let node = config.spawn()?;
        node.wait_until_ready()?;
        Ok(Self { name: PROGRAM, version: node.status()?.version, kind: ServerKind::Node(node) })
    }

    /// Starts a member of three. Its peers keep away from its CPUs, if there are others.
    ///
    /// # Errors
    /// Fails if the cluster does not form.
    pub(crate) fn start_member(config: &NodeConfig<'_>) -> Result<Self, BenchError> {
        let pins = config.cpus.map(|cpus| Pins { server: cpus.clone(), client: cpus.others() });
        let cluster = start_members(config, pins.as_ref())?;
        wait_for_hold(&cluster.nodes()[0])?;
        let version = cluster.nodes()[0].status()?.version;
        Ok(Self { name: "member", version, kind: ServerKind::Member(cluster) })
    }

    /// Wraps a running node. With `pid`, the bench can measure its CPU and memory.
    pub(crate) fn given_node(node: GivenNode, pid: Option<Pid>) -> Self {
        Self { name: PROGRAM, version: "unknown".into(), kind: ServerKind::Given(node, pid) }
    }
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
        let address = self.address.clone();
        match self.listener {
            LoadListener::Http | LoadListener::HttpUnix => {
                LoadTarget { address, codec: Codec::Http }
            }
            _ => LoadTarget::frames(address),
        }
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
    use clap::ValueEnum;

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
            let all = LoadListener::value_variants().iter().copied();
            let sent: Vec<_> = all.filter(|d| node.target(*d).is_some()).collect();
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
}
