//! A first configuration from flags. `rlnode init` writes it, and `rlnode --limit` runs it.

use std::net::SocketAddr;

use clap::Args;
use config::{DEFAULT_HTTP, DEFAULT_UDP, Rights};

/// The rate of a configuration that names none.
pub(super) const DEFAULT_RATE: &str = "100/min";
const DEFAULT_PEER_PORT: u16 = 7401;

/// One limit for each key, and the node's ports.
#[derive(Debug, Default, Args)]
pub(super) struct StarterFlags {
    /// Rate for each key, such as 100/min
    #[arg(long, value_name = "RATE", value_parser = checked_rate)]
    pub(super) limit: Option<String>,
    /// Requests that a key may send at once [default: the count of the rate]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    burst: Option<u64>,
    /// Port of the binary protocol [default: 127.0.0.1:7400]
    #[arg(long, value_name = "IP:PORT")]
    udp: Option<SocketAddr>,
    /// Port of HTTP [default: 127.0.0.1:7480]
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Port of the Redis protocol [default: none]
    #[arg(long, value_name = "IP:PORT")]
    redis: Option<SocketAddr>,
    /// Port of Envoy's rate limit service [default: none]
    #[arg(long, value_name = "IP:PORT")]
    envoy: Option<SocketAddr>,
    /// Path of the unix stream socket; the other sockets lie next to it [default: in the user's
    /// runtime folder]
    #[arg(long, value_name = "PATH")]
    unix: Option<String>,
}

impl StarterFlags {
    /// Renders the configuration. With `peers`, the node is a member of their cluster.
    pub(super) fn to_toml(&self, peers: &[String]) -> String {
        let shown = |port: Option<SocketAddr>| port.map(|port| port.to_string());
        let line = |(name, port, default, users): (&str, Option<String>, Option<&str>, &str)| {
            let comment = if port.is_some() { "" } else { "# " };
            Some(format!("{comment}{name} = {:?}  # {users}\n", port.as_deref().or(default)?))
        };
        let listen: String = [
            ("udp", shown(self.udp), Some(DEFAULT_UDP), "clients and middleware"),
            ("http", shown(self.http), Some(DEFAULT_HTTP), "gateways, status and metrics"),
            ("redis", shown(self.redis), None, "Redis clients"),
            ("envoy", shown(self.envoy), None, "Envoy's rate limit filter"),
            ("unix", self.unix.clone(), None, "clients on this host"),
        ]
        .into_iter()
        .filter_map(line)
        .collect();
        let access = self.access_table();
        let cluster = if peers.is_empty() { String::new() } else { cluster_table(peers) };
        let rate = self.limit.as_deref().unwrap_or(DEFAULT_RATE);
        let burst = match self.burst {
            Some(burst) => format!("burst = {burst}  # the requests that a key may send at once"),
            None => "# burst = 20  # the requests at once; the default is the rate's count".into(),
        };
        format!(
            r#"# A running node reloads its limits when you save this file. `rlnode validate` checks it.
# A limit needs only a name and a rate. `rlnode explain` shows what it allows, and its worst case.

[listen]
{listen}{access}{cluster}
# Each key has its own bucket. Behind a gateway, it is the address, unless `[request]` names a header or cookie.
[[limit]]
name = "per-key"
rate = {rate:?}
{burst}

# A request must pass every limit that matches it. This one counts by the client's address.
# [[limit]]
# name = "login"
# endpoint = "POST /login"
# key = "{{ip}}"
# rate = "5/15m"
"#
        )
    }

    /// Renders `[access]` if a flag opens a port to other hosts. No flag can name a caller.
    fn access_table(&self) -> String {
        let mut ports = [self.udp, self.http, self.redis, self.envoy].into_iter().flatten();
        if ports.all(|port| port.ip().to_canonical().is_loopback()) {
            return String::new();
        }
        let rights = Rights::DEFAULT;
        format!("\n[access]\nanonymous = {rights}  # any host that reaches a port may do this\n")
    }
}

/// Renders `[cluster]`. Every node listens on the port of the first peer.
fn cluster_table(peers: &[String]) -> String {
    let port_of = |peer: &str| peer.rsplit_once(':')?.1.parse::<u16>().ok();
    let port = port_of(&peers[0]).unwrap_or(DEFAULT_PEER_PORT);
    let with_port =
        |peer: &String| port_of(peer).map_or(format!("{peer}:{port}"), |_| peer.clone());
    let peers: Vec<_> = peers.iter().map(with_port).collect();
    let is_ipv6 = peers.iter().any(|peer| peer.starts_with('['));
    let any_address = if is_ipv6 { "[::]" } else { "0.0.0.0" };
    format!(
        r#"
# Every host uses this file and these certificates.
[cluster]
name = "rlnode"
listen = "{any_address}:{port}"
peers = {peers:?}
tls = {{ ca = "certs/ca.pem", cert = "certs/fleet.pem", key = "certs/fleet.key" }}
"#
    )
}

/// Validates a rate, and keeps its spelling.
pub(super) fn checked_rate(text: &str) -> Result<String, String> {
    config::parse_rate(text)?;
    Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
}
