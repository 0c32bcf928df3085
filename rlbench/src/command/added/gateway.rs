//! A running gateway, and the requests that it gets.

use std::net::SocketAddr;
use std::time::Duration;

use clap::ValueEnum;
use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::process::{Folder, Process};

use crate::procfs;
use crate::traffic::LoadTarget;
use crate::traffic::codec::{Codec, PageCodec};

/// The body of every page.
pub(super) const PAGE_BODY: &str = "ok\n";

/// The gateways of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum GatewayKind {
    /// nginx, HAProxy and Caddy; run the command under `scripts/nginx-module`
    Nginx,
    /// Envoy
    Envoy,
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
        self.target(PageCodec::new("/plain", false))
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
}
