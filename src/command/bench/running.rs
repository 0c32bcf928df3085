//! Learns the limits and the listeners of running nodes, with operator access.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::load_test::{FrameListener, Limits};
use server::report::limits::LimitsJson;
use server::report::status::NodeStatusJson;
use serving::node::labels::ListenerKind;

use super::BenchFailure;
use crate::command::credentials::CredentialArgs;
use crate::command::http_client::{HttpTarget, Operator};

/// Writing tens of thousands of limits takes a node some seconds.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A silent node must not keep the test from watching the others.
const WATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes of `--nodes`.
pub(super) struct RunningNodes {
    operators: Vec<Operator>,
    pub(super) listeners: Vec<FrameListener>,
}

impl RunningNodes {
    /// Reads the status of each node.
    pub(super) fn find(addresses: &[String], credentials: &CredentialArgs) -> Result<Self, String> {
        let mut nodes = Self { operators: Vec::new(), listeners: Vec::new() };
        for given in addresses {
            let operator = Operator::new(Some(given), credentials)?;
            let status: NodeStatusJson = operator.get("/v1/status", TIMEOUT)?;
            if status.readiness != "ready" {
                return Err(format!(
                    "`{given}` is not ready; try again when `rlnode status` says so"
                ));
            }
            let address = frame_address(operator.target(), &status)
                .map_err(|why| format!("`{given}` {why}"))?;
            let is_same = |it: &FrameListener| {
                (&it.status.node, it.status.process.id) == (&status.node, status.process.id)
                    && status.process.id != 0
            };
            if nodes.listeners.iter().any(|it| it.address == address || is_same(it)) {
                return Err(format!(
                    "`{given}` leads to `{address}` like another of --nodes; name each node once, \
                     and do not go through a tunnel"
                ));
            }
            nodes.operators.push(operator);
            nodes.listeners.push(FrameListener { address, status });
        }
        Ok(nodes)
    }

    /// Returns the limits that all nodes enforce. They must be those of `file`, if there is one.
    pub(super) fn limits(&self, file: Option<Limits>) -> Result<Limits, BenchFailure> {
        // Every release has this route, so it tells whether the user is an operator of each node.
        for operator in &self.operators {
            operator.get::<serde_json::Value>("/v1/keys/overrides", TIMEOUT)?;
        }
        let (limits, source) = match file {
            Some(limits) => (limits, "the file".to_owned()),
            None => (
                self.limits_of(0)
                    .map_err(|why| format!("{why}; give the node's file with --config"))?,
                self.name(0),
            ),
        };
        let Some(other) =
            self.listeners.iter().position(|it| it.status.file.limits_hash != limits.hash())
        else {
            return Ok(limits);
        };
        let name = self.name(other);
        let how = self
            .limits_of(other)
            .map(|it| format!(": {}", limits.difference(&it, [&source, &name])));
        Err(BenchFailure::LimitsDiffer(format!(
            "the limits of {name} differ from those of {source}{}; give all nodes the same file, \
             and reload them",
            how.unwrap_or_default()
        )))
    }

    /// Fails if a node no longer has `limits`. One that does not answer shows that in the run.
    pub(super) fn ensure_unchanged(&self, limits: &Limits) -> Result<(), BenchError> {
        let hash = limits.hash();
        let differs =
            |node: &usize| self.status(*node).is_some_and(|it| it.file.limits_hash != hash);
        let Some(node) = (0..self.operators.len()).find(differs) else { return Ok(()) };
        let name = self.name(node);
        Err(BenchError::new(format!("the limits of {name} have changed; run the test again")))
    }

    /// The current status of a node, unless it is silent.
    pub(super) fn status(&self, node: usize) -> Option<NodeStatusJson> {
        self.operators[node].get("/v1/status", WATCH_TIMEOUT).ok()
    }

    fn limits_of(&self, node: usize) -> Result<Limits, String> {
        let LimitsJson { toml, limits_hash } = self.operators[node].get("/v1/limits", TIMEOUT)?;
        Ok(Limits::parse(&toml).map_err(|error| error.to_string())?.with_hash(limits_hash))
    }

    fn name(&self, node: usize) -> String {
        let name = self.listeners[node].status.node.escape_debug();
        format!("node `{name}` at `{}`", self.operators[node].target())
    }
}

/// Finds the node's listener for frames: the stream socket beside a unix socket, or else a UDP port
/// of the same host.
fn frame_address(http: &HttpTarget, status: &NodeStatusJson) -> Result<ServerAddress, String> {
    let bound = |kind: ListenerKind| {
        let of_kind = status.listeners.iter().filter(move |it| it.listener == kind.as_str());
        of_kind.flat_map(|it| &it.addresses)
    };
    let port = match http {
        HttpTarget::Unix(path) => {
            let name = bound(ListenerKind::Stream).find_map(|it| Path::new(it).file_name());
            let name = name.ok_or("has no stream socket; name its HTTP port")?;
            return Ok(ServerAddress::Unix(path.with_file_name(name)));
        }
        HttpTarget::Tcp(port) | HttpTarget::TcpOrUdp(port) | HttpTarget::Tls(port) => port,
    };
    let hosts: Vec<_> = port.to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect();
    let reachable = |udp: SocketAddr| {
        if udp.ip().is_unspecified() {
            let host = hosts.iter().filter(|host| host.is_ipv4() || udp.is_ipv6()).min()?;
            return Some(SocketAddr::new(*host, udp.port()));
        }
        (!udp.ip().is_loopback() || hosts.iter().any(|host| host.is_loopback())).then_some(udp)
    };
    let udp = bound(ListenerKind::Udp).filter_map(|it| it.parse().ok()).find_map(reachable);
    udp.map(ServerAddress::Udp).ok_or_else(|| {
        "has no UDP port that this host can reach; run the test on each host with --start, and \
         name the node's unix socket there"
            .into()
    })
}

#[cfg(test)]
mod tests {
    use server::report::status::ListenerStatus;

    use super::*;

    fn found(http: &str, udp: &str) -> Result<String, String> {
        let listener = ListenerStatus {
            tls_addresses: Vec::new(),
            listener: "udp".into(),
            addresses: vec![udp.into()],
            frames: 0,
            checks: [].into(),
            errors: [].into(),
            connections: 0,
        };
        let status = NodeStatusJson { listeners: vec![listener], ..NodeStatusJson::default() };
        frame_address(&HttpTarget::Tcp(http.into()), &status).map(|it| it.to_string())
    }

    #[test]
    fn checks_never_go_to_this_host_in_place_of_a_distant_node() {
        assert_eq!(found("192.0.2.7:1", "0.0.0.0:2").unwrap(), "udp://192.0.2.7:2");
        assert_eq!(found("192.0.2.7:1", "192.0.2.8:2").unwrap(), "udp://192.0.2.8:2");
        assert_eq!(found("127.0.0.1:1", "127.0.0.1:2").unwrap(), "udp://127.0.0.1:2");
        assert!(found("192.0.2.7:1", "127.0.0.1:2").unwrap_err().contains("--start"));
    }
}
