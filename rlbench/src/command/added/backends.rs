//! Starts what the gateways ask: a cluster and a Redis, with the same limit.

use std::path::Path;

use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::local::{LocalCluster, LocalClusterConfig, LocalNode, OptionalListener};

use super::AddedOptions;
use super::recipe::replaced;
use super::sites::Site;
use crate::procfs;
use crate::server::{LoadLimit, LoadListener, RedisConfig, Server};
use crate::traffic::codec::BucketScript;

const NODES: usize = 3;
/// The index of the node that the gateways ask.
const GATEWAY_NODE: usize = 0;
const MEMORY_MIB: u64 = 256;
const REDIS_CONF: &str = include_str!("redis.conf");
/// The sites that need a cluster of their own, each with what its file has beside the one limit.
const OWN_FILES: [(Site, &str); 2] = [
    (Site::NginxPolicy, include_str!("policy.toml")),
    (Site::EnvoyProcessorBare, "headers = 'none'"),
];

/// A running cluster and Redis.
pub(super) struct Backends {
    /// The limit of each key.
    pub(super) per_minute: u64,
    fleet: LocalCluster,
    /// See [`OWN_FILES`].
    own_fleets: Vec<(Site, LocalCluster)>,
    redis: Option<Server>,
    script_digest: String,
}

impl Backends {
    /// Starts Redis and the gateways' node on the server's CPUs.
    ///
    /// # Errors
    /// Fails if a program is missing or does not start.
    pub(super) fn start(options: &AddedOptions, per_minute: u64) -> Result<Self, BenchError> {
        let cpus = options.pin.as_ref().map(|pins| &pins.server);
        let config = RedisConfig { cpus, ..RedisConfig::plain(Path::new("redis-server")) };
        let mut script_digest = String::new();
        let start_redis = || {
            Server::start_redis_with(config, |digest| {
                script_digest.push_str(digest);
                // Only nginx calls the script, and it passes its own limit.
                BucketScript::new(digest, LoadLimit::DEFAULT.period_ms, LoadLimit::DEFAULT.burst)
            })
        };
        let redis = Site::NginxRedis.is_chosen(options).then(start_redis).transpose()?;
        let start_fleet = |top: &str| {
            LocalCluster::start(&LocalClusterConfig {
                pins: options.pin.as_ref(),
                program: options.rlnode.as_deref(),
                nodes: NODES,
                relay: None,
                optional: &[OptionalListener::Spoe, OptionalListener::Envoy],
                memory_mib: MEMORY_MIB,
                cluster: "",
                limits: &format!(
                    "request.key = 'header:X-Api-Key'\n{top}\n\
                 [[limit]]\nname = 'per-key'\nmissing = 'deny'\nrate = '{per_minute}/min'\n"
                ),
            })
        };
        let fleet = start_fleet("")?;
        let mut own_fleets = Vec::new();
        for (site, top) in OWN_FILES.into_iter().filter(|(site, _)| site.is_chosen(options)) {
            own_fleets.push((site, start_fleet(top)?));
        }
        Ok(Self { per_minute, fleet, own_fleets, redis, script_digest })
    }

    pub(super) fn node(&self) -> &LocalNode {
        &self.fleet.nodes()[GATEWAY_NODE]
    }

    /// The node that `site` asks.
    pub(super) fn node_of(&self, site: Site) -> &LocalNode {
        let own = self.own_fleets.iter().find(|(it, _)| *it == site);
        own.map_or(self.node(), |(_, fleet)| &fleet.nodes()[GATEWAY_NODE])
    }

    /// The lines with which nginx checks each request in Redis.
    pub(super) fn redis_conf(&self) -> Result<String, BenchError> {
        let redis = self.redis.as_ref().expect("its site is chosen");
        let address = redis.target(LoadListener::Redis).map(|it| it.address);
        let Some(ServerAddress::Tcp(address)) = address else {
            unreachable!("Redis has a TCP port");
        };
        let text = replaced(REDIS_CONF, "PORT", &address.port().to_string())?;
        let text = replaced(&text, "DIGEST", &self.script_digest)?;
        replaced(&text, "PER_MINUTE", &self.per_minute.to_string())
    }

    /// The CPU time so far of the process that `site` asks, or 0 if it asks none.
    pub(super) fn cpu_ns(&self, site: Site) -> Result<u64, BenchError> {
        let pid = match site {
            Site::NginxRedis => self.redis.as_ref().and_then(Server::pid),
            _ => site.has_backend().then(|| self.node_of(site).pid()),
        };
        pid.map_or(Ok(0), procfs::cpu_ns)
    }

    /// Stops all processes.
    ///
    /// # Errors
    /// Fails if one does not exit cleanly in time.
    pub(super) fn stop(self) -> Result<(), BenchError> {
        self.redis.map_or(Ok(()), Server::stop)?;
        self.own_fleets.into_iter().try_for_each(|(_, fleet)| fleet.stop())?;
        self.fleet.stop()
    }
}
