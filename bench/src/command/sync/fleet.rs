//! Describes and starts the members of a measurement. The two processes share the description
//! through a file.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use bench::clock;
use bench::convert::{to_ns, to_usize};
use bench::error::BenchError;
use bench::local::certificates;
use bench::process::{Folder, free_udp_port, ports};
use limiter::{Limit, Plan, Quota, Rate, Selector, StoreConfig, Unmatched};
use member::tls::TlsFiles;
use member::{Clock, Member, Settings};
use serde::{Deserialize, Serialize};

/// The index of the member that admits checks. The others only receive its usage.
pub(super) const SENDER: usize = 0;
/// The endpoint of the steady load.
pub(super) const LOAD_ENDPOINT: &str = "/load";
/// The endpoint of checks that are costly enough to trigger an early flush.
pub(super) const EARLY_ENDPOINT: &str = "/early";
/// No run drains this burst. It refills by one unit per hour, so usage stays visible throughout.
const LOAD_BURST: u64 = 1_000_000;
/// Enough for every member to have a share of thousands of units.
pub(super) const EARLY_BURST: u64 = 1_000_000;
const NS_PER_HOUR: u64 = 3600 * clock::NS_PER_S;
const MEMORY_BYTES: u64 = 256 << 20;
/// Long enough that the cluster never forgets a missing member during a measurement.
const FORGET_AFTER: Duration = Duration::from_secs(3600);
/// How long the members may take to reach each other.
const FORMATION_TIMEOUT_NS: u64 = 20 * clock::NS_PER_S;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const FILE: &str = "fleet.json";

/// The members, by index.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SyncCluster {
    interval_ns: u64,
    /// Each member's port on loopback.
    ports: Vec<u16>,
}

impl SyncCluster {
    /// Describes a sender with `peers` peers, and writes the description and certificates to
    /// `folder`.
    ///
    /// # Errors
    /// Fails if no ports are free or a file cannot be written.
    pub(super) fn new(folder: &Folder, peers: u64, interval: Duration) -> Result<Self, BenchError> {
        let members = to_usize(peers) + 1;
        let ports = ports(members, free_udp_port)?;
        let interval_ns = to_ns(interval);
        let fleet = Self { interval_ns, ports };
        let names: Vec<_> = (0..fleet.size()).map(name).collect();
        certificates::issue(folder, &names)?;
        let text =
            serde_json::to_string(&fleet).map_err(|error| BenchError::because(FILE, error))?;
        folder.write(FILE, &text)?;
        Ok(fleet)
    }

    /// Reads the description that [`SyncCluster::new`] wrote.
    ///
    /// # Errors
    /// Fails if the file is missing or malformed.
    pub(super) fn read(folder: &Path) -> Result<Self, BenchError> {
        let path = folder.join(FILE);
        let fail = |error: &dyn std::fmt::Display| BenchError::because(path.display(), error);
        let text = fs::read_to_string(&path).map_err(|error| fail(&error))?;
        serde_json::from_str(&text).map_err(|error| fail(&error))
    }

    /// Members, the sender included.
    pub(super) fn size(&self) -> usize {
        self.ports.len()
    }

    /// The sync interval, in nanoseconds.
    pub(super) fn interval_ns(&self) -> u64 {
        self.interval_ns
    }

    /// Starts the member `index`.
    ///
    /// # Errors
    /// As [`Member::start`].
    pub(super) fn start(&self, folder: &Path, index: usize) -> Result<Member, BenchError> {
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let mut settings = Settings::new(
            "bench",
            &name(index),
            address(self.ports[index]),
            self.ports.iter().map(|port| address(*port).to_string()),
            TlsFiles::in_folder(folder, &name(index)),
        );
        settings.sync_interval = Duration::from_nanos(self.interval_ns);
        settings.forget_after = FORGET_AFTER;
        // The member replaces these zeros with the cluster's secret.
        let store = StoreConfig::new(MEMORY_BYTES, [0; 16]);
        // The machine does not suspend during a measurement, so the monotonic clock is enough.
        let clock = Clock { now_ns: clock::now_ns, unix_ns: clock::unix_ns };
        Member::start(settings, plan()?, store, clock)
            .map_err(|error| BenchError::because(format!("member `{}`", name(index)), error))
    }

    /// Waits until each of `members` reaches the whole cluster, calling `pause` between polls.
    ///
    /// # Errors
    /// Fails if they do not in time, or `pause` fails.
    pub(super) fn wait_until_formed(
        &self,
        members: &[Member],
        mut pause: impl FnMut(Duration) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let deadline_ns = clock::now_ns() + FORMATION_TIMEOUT_NS;
        while !members.iter().all(|member| self.has_formed(member)) {
            if clock::now_ns() > deadline_ns {
                let seconds = FORMATION_TIMEOUT_NS / clock::NS_PER_S;
                return Err(BenchError::new(format!("the members do not link within {seconds} s")));
            }
            pause(POLL_INTERVAL)?;
        }
        Ok(())
    }

    fn has_formed(&self, member: &Member) -> bool {
        let cluster = &member.status().cluster;
        member.has_started() && cluster.members == self.size() && cluster.reached == self.size()
    }
}

fn name(index: usize) -> String {
    if index == SENDER { "sender".to_owned() } else { format!("peer-{index}") }
}

fn plan() -> Result<Plan, BenchError> {
    let limit = |name: &str, endpoint: &str, burst: u64| {
        let rate = Rate { count: 1, period_ns: NS_PER_HOUR };
        let selector = Selector::default().with_endpoints([endpoint]);
        Limit::new(name, Quota::TokenBucket { rate, burst }).with_selector(selector)
    };
    let limits =
        vec![limit("load", LOAD_ENDPOINT, LOAD_BURST), limit("early", EARLY_ENDPOINT, EARLY_BURST)];
    Plan::compile(limits, Unmatched::Deny)
        .map_err(|error| BenchError::because("invalid limit", error))
}
