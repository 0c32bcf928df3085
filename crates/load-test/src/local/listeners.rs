//! The addresses of a local node, and the requests that read its state.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use super::http::http_get;
use super::status::MetricsText;
use crate::error::BenchError;
use crate::process::{free_tcp_port, free_udp_port, ports};

/// The listeners of a node that the bench started.
#[derive(Clone, Debug)]
pub struct NodeListeners {
    /// Frames over UDP.
    pub udp: SocketAddr,
    /// HTTP over TCP.
    pub http: SocketAddr,
    /// Envoy's service. It is off, unless the node's [`super::NodeSpec`] names it.
    pub envoy: SocketAddr,
    /// The Redis protocol, likewise.
    pub redis: SocketAddr,
    /// HAProxy's SPOE, likewise.
    pub spoe: SocketAddr,
    /// The stream socket. The other unix sockets differ in their extension.
    pub unix: PathBuf,
}

impl NodeListeners {
    /// Picks free ports, and unix sockets named `name` in `folder`.
    pub(super) fn free(folder: &Path, name: &str) -> Result<Self, BenchError> {
        let [http, envoy, redis, spoe] = *ports(4, free_tcp_port)? else {
            unreachable!("`ports` returns the requested number of ports");
        };
        Ok(Self {
            udp: SocketAddr::from(([127, 0, 0, 1], free_udp_port()?)),
            http: SocketAddr::from(([127, 0, 0, 1], http)),
            envoy: SocketAddr::from(([127, 0, 0, 1], envoy)),
            redis: SocketAddr::from(([127, 0, 0, 1], redis)),
            spoe: SocketAddr::from(([127, 0, 0, 1], spoe)),
            unix: folder.join(format!("{name}.sock")),
        })
    }

    /// Reads the node's status.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn status<T: DeserializeOwned>(&self) -> Result<T, BenchError> {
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

    pub(super) fn is_ready(&self) -> bool {
        http_get(self.http, "/readyz").is_ok_and(|(code, _)| code == 200)
    }
}
