//! The old process's view of its cluster, with which the new one goes on until it has rejoined.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::host::clock;
use crate::listener::bind::Sockets;
use crate::node::Node;
use crate::node::labels::ListenerKind;

/// How long the old process may take to report its status. It serves meanwhile.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Far more than the status of the largest cluster.
const STATUS_BYTES_MAX: u64 = 16 << 20;

/// The fields have the names that `GET /v1/status` gives them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ClusterView {
    members: usize,
    reached: usize,
    isolated: bool,
}

#[derive(Deserialize)]
struct ReportedStatus {
    cluster: ClusterView,
}

impl ClusterView {
    /// A status never shows an inherited view, so a second restart cannot prolong one.
    pub(super) fn of(status: &cluster::Status) -> Self {
        Self { members: status.members, reached: status.reached, isolated: status.isolated }
    }

    /// Asks an old process whose offer has no view. Only its unix socket surely needs no token.
    pub(super) async fn ask(sockets: &Sockets) -> io::Result<Self> {
        let mut http = sockets.iter().filter(|(role, _)| role.listener == Some(ListenerKind::Http));
        let unix = http.find(|(_, socket)| socket.local_addr().is_ok_and(|it| it.is_unix()));
        let (role, _) = unix.ok_or_else(|| io::Error::other("it has no unix socket"))?;
        let response = timeout(STATUS_TIMEOUT, request_status(&role.address)).await??;
        let (_, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_str::<ReportedStatus>(body)?.cluster)
    }

    /// Lets `node` go on with this view. An isolated process has nothing to pass on.
    pub(super) fn pass_to(self, node: &Node) {
        if node.member().is_some() && !self.isolated {
            let missing = self.members.saturating_sub(self.reached);
            node.limiter().sync_state().conditions.inherit_view(clock::node_ns(), missing);
        }
    }
}

/// A response in HTTP/1.0 has no chunks, and ends with its connection.
async fn request_status(path: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(b"GET /v1/status HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.take(STATUS_BYTES_MAX).read_to_string(&mut response).await?;
    Ok(response)
}
