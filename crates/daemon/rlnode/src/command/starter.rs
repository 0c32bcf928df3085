//! A first configuration from flags. `rlnode init` writes it, and `rlnode --limit` runs it.

use std::net::SocketAddr;

use clap::Args;
use config::fit::{QuotaFit, TAKEOVER, fleet_size, is_pair};
use config::{DEFAULT_HTTP, DEFAULT_UDP, Rights};
use limiter::Quota;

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
    /// Renders the configuration. With `peers`, the node is a member of their cluster. Only a file
    /// `evicts`, because its reader sees the setting.
    pub(super) fn to_toml(&self, peers: &[String], evicts: bool) -> String {
        let or_default = |port: Option<SocketAddr>, default: &str| {
            Some(port.map_or_else(|| default.to_owned(), |port| port.to_string()))
        };
        let optional = |port: Option<SocketAddr>| port.map(|port| port.to_string());
        let listen: String = [
            ("udp", or_default(self.udp, DEFAULT_UDP), "clients and middleware"),
            ("http", or_default(self.http, DEFAULT_HTTP), "gateways, status and metrics"),
            ("redis", optional(self.redis), "Redis clients"),
            ("envoy", optional(self.envoy), "Envoy's rate limit filter"),
            ("unix", self.unix.clone(), "clients on this host"),
        ]
        .into_iter()
        .filter_map(|(name, port, users)| Some(format!("{name} = {:?}  # {users}\n", port?)))
        .collect();
        let access = self.access_table();
        let cluster = if peers.is_empty() { String::new() } else { cluster_table(peers) };
        let rate = self.limit.as_deref().unwrap_or(DEFAULT_RATE);
        let burst = match self.burst {
            Some(burst) => format!("burst = {burst}  # the requests that a key may send at once"),
            None => "# burst = 20  # the requests at once; the default is the rate's count".into(),
        };
        let fitted = fitted_lines(rate, self.burst, peers, evicts);
        format!(
            r#"# A running node reloads its limits when you save this file. `rlnode validate` checks it.
fit_limits = true  # a limit needs only a name and a rate; `rlnode explain` shows the rest, and its price

[listen]
{listen}{access}{cluster}
# Each key has its own bucket. Behind a gateway, it is the address, unless `[request]` names a header or cookie.
[[limit]]
name = "per-key"
rate = {rate:?}
{burst}
{fitted}
# A request must pass every limit that matches it. This one counts by the client's address.
# [[limit]]
# name = "login"
# endpoint = "POST /login"
# key = "{{ip}}"
# rate = "5/15m"
# overdraft = 1  # a first login never waits; a guesser gets about one more try for each node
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

/// Renders what `fit_limits` gives the limit, as comments for a reader who wants other values. Only
/// `evict` can differ from that: this limit sees every key of a flood, whatever its rate.
fn fitted_lines(rate: &str, burst: Option<u64>, peers: &[String], evicts: bool) -> String {
    let rate = config::parse_rate(rate).expect("the rate was checked");
    let quota = Quota::TokenBucket { rate, burst: burst.unwrap_or(rate.count) };
    let fit = QuotaFit::new(&quota, fleet_size(peers, None));
    let QuotaFit { overdraft, refills_quickly } = fit;
    let when_late = if fit.passes_late() { "allow" } else { "deny" };
    let comment = if evicts && refills_quickly { "# " } else { "" };
    format!(
        r#"# As written, this limit gets the values below. If you set `overdraft` yourself, set the other two as well.
# overdraft = {overdraft}  # in a cluster, each node admits this many of a key without asking the others
# when_late = "{when_late}"  # whether a node admits more if a check cannot wait for them
{comment}evict = {evicts}  # if memory is full, forget the keys that have used the least; not for logins
"#
    )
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
    let forget_after = format!("{}s", TAKEOVER.as_secs());
    let (isolated_after, takeover) = match is_pair(&peers) {
        true => (
            forget_after.as_str(),
            "Either host takes over when the other is gone for this long. In a cut both do, and \
             together\n# they admit twice the limit. With a third host, use \"5m\".",
        ),
        false => (
            "5m",
            "If half of the hosts or more are gone for this long, the others take over their part \
             of each limit.",
        ),
    };
    format!(
        r#"
# Every host uses this file and these certificates.
[cluster]
name = "rlnode"
listen = "{any_address}:{port}"
peers = {peers:?}
tls = {{ ca = "certs/ca.pem", cert = "certs/fleet.pem", key = "certs/fleet.key" }}
# A dead host's part of each limit stays unused for this long. A host that is only cut off for longer
# keeps serving its part, on top of the whole limit. The default is "60s"; between regions, use "1h" for both.
forget_after = "{forget_after}"
# {takeover}
forget_isolated_after = "{isolated_after}"
"#
    )
}

/// Validates a rate, and keeps its spelling.
pub(super) fn checked_rate(text: &str) -> Result<String, String> {
    config::parse_rate(text)?;
    Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
}
