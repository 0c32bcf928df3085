//! Runs a real gateway in front of the node. It serves one page directly, and the others after a
//! check.

use std::net::SocketAddr;
use std::time::Duration;

use bench::error::BenchError;
use bench::generator::ServerAddress;
use bench::local::LocalNode;
use bench::process::{Folder, Process};
use clap::ValueEnum;
use serde::Serialize;

use super::options::AddedOptions;
use super::{envoy, nginx};
use crate::procfs;
use crate::traffic::LoadTarget;
use crate::traffic::codec::{Codec, PageCodec};

/// The page that the gateway serves without a check.
pub(super) const PLAIN: &str = "plain";
/// The body of every page.
pub(super) const PAGE_BODY: &str = "ok\n";

/// A supported gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum GatewayKind {
    /// nginx with `auth_request`
    Nginx,
    /// Envoy with its rate limit filter
    Envoy,
}

impl GatewayKind {
    /// The name of the listener that the gateway uses.
    pub(super) fn listener(self, options: &AddedOptions) -> &'static str {
        match self {
            Self::Nginx => options.listener.as_str(),
            Self::Envoy => "envoy",
        }
    }

    /// That listener's label in the node's metrics.
    pub(super) fn listener_label(self) -> &'static str {
        match self {
            Self::Nginx => "http",
            Self::Envoy => "envoy",
        }
    }
}

/// A running gateway.
#[derive(Debug)]
pub(super) struct GatewayProcess {
    process: Process,
    pub(super) address: SocketAddr,
    /// The name and version that the gateway reports.
    pub(super) version: String,
    /// Declared after the process, so that it is removed after the process exits.
    _folder: Folder,
}

impl GatewayProcess {
    /// Starts the gateway of `options`, which checks requests for `pages` at `node`.
    ///
    /// # Errors
    /// Fails if the gateway is missing or does not start.
    pub(super) fn start(
        options: &AddedOptions,
        node: &LocalNode,
        pages: &[&str],
    ) -> Result<Self, BenchError> {
        match options.front {
            GatewayKind::Nginx => {
                let node = options.listener.of(node);
                nginx::start(options.nginx.as_deref(), &node.address, pages)
            }
            GatewayKind::Envoy => envoy::start(options.envoy.as_deref(), node.listeners.envoy),
        }
    }

    /// Waits until `process` accepts connections at `address`.
    ///
    /// # Errors
    /// Fails if it exits or is not ready in time.
    pub(super) fn ready(
        process: Process,
        address: SocketAddr,
        version: String,
        folder: Folder,
    ) -> Result<Self, BenchError> {
        let front = ServerAddress::Tcp(address);
        process.wait_until(|| front.connect(Duration::from_secs(1)).is_ok())?;
        Ok(Self { process, address, version, _folder: folder })
    }

    /// The page that is served without a check.
    pub(super) fn plain(&self) -> LoadTarget {
        self.target(PageCodec::new(&format!("/{PLAIN}"), false))
    }

    /// A page that is served after a check.
    pub(super) fn checked(&self, page: &str) -> LoadTarget {
        self.target(PageCodec::new(&format!("/{page}"), true))
    }

    fn target(&self, page: PageCodec) -> LoadTarget {
        LoadTarget { address: ServerAddress::Tcp(self.address), codec: Codec::Get(page) }
    }

    /// CPU time used so far, in nanoseconds.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub(super) fn cpu_ns(&self) -> Result<u64, BenchError> {
        procfs::cpu_ns(self.process.pid())
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// Fails if the gateway exits meanwhile.
    pub(super) fn watch_for(&self, time: Duration) -> Result<(), BenchError> {
        let has_ended = self.process.has_ended_within(time);
        if has_ended { Err(self.process.failed("exited during the measurement")) } else { Ok(()) }
    }

    /// Stops the gateway.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly in time.
    pub(super) fn stop(mut self) -> Result<(), BenchError> {
        self.process.stop()
    }
}
