//! Members that run in the process of the test, their certificate authority, and checks for them.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use cluster::{PeerState, Readiness};
use limiter::{Limit, Plan, Quota, Rate, Request, StoreConfig, Unmatched};
use member::internals::Secret;
use member::tls::TlsFiles;
use member::{Clock, Member, Settings, StartError};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
};
use rustix::time::ClockId;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::address::on_loopback;

/// The timeout of every wait.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[expect(clippy::disallowed_methods, reason = "the one place of these tests that reads a clock")]
fn read_ns(id: ClockId) -> u64 {
    let time = rustix::time::clock_gettime(id);
    u64::try_from(time.tv_sec).unwrap() * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap()
}

pub fn now_ns() -> u64 {
    read_ns(ClockId::Boottime)
}

fn unix_ns() -> u64 {
    read_ns(ClockId::Realtime)
}

/// A wall clock that is five seconds ahead.
fn unix_ahead_ns() -> u64 {
    unix_ns() + 5_000_000_000
}

pub const CLOCK: Clock = Clock { now_ns, unix_ns };
pub const CLOCK_AHEAD: Clock = Clock { now_ns, unix_ns: unix_ahead_ns };

/// A certificate authority with a folder for its files.
pub struct Authority {
    pub folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
    pub secret: Secret,
}

impl Default for Authority {
    fn default() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        std::fs::write(folder.path().join("ca.pem"), certificate.pem()).unwrap();
        let secret = Secret::from_bytes([9; 16]);
        Self { folder, issuer: Issuer::new(params, key), secret }
    }
}

impl Authority {
    /// Issues `file.pem` and `file.key` for the node `name`, or for any node if `name` is `*`.
    pub fn issue(&self, name: &str, file: &str) -> TlsFiles {
        let uri = SanType::URI(format!("rlnode:node:{name}").try_into().unwrap());
        self.issue_named(vec![uri], file)
    }

    pub fn issue_named(&self, names: Vec<SanType>, file: &str) -> TlsFiles {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.subject_alt_names = names;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let files = files(self.folder.path(), file);
        std::fs::write(&files.cert, certificate.pem()).unwrap();
        let text = format!("{}{}", key.serialize_pem(), self.secret.to_pem());
        std::fs::write(&files.key, text).unwrap();
        files
    }
}

pub fn files(folder: &Path, file: &str) -> TlsFiles {
    TlsFiles::new(
        folder.join("ca.pem"),
        folder.join(format!("{file}.pem")),
        folder.join(format!("{file}.key")),
    )
}

/// A plan of one limit of `burst` per hour and key.
pub fn per_hour(burst: u64) -> Plan {
    let rate = Rate { count: burst, period_ns: 3_600_000_000_000 };
    let limit = Limit::new("l", Quota::TokenBucket { rate, burst });
    Plan::compile(vec![limit], Unmatched::Allow).unwrap()
}

fn store() -> StoreConfig {
    StoreConfig::new(16 << 20, [0; 16])
}

/// The authority and the addresses of one cluster.
pub struct MemberFleet {
    pub authority: Authority,
    addresses: BTreeMap<String, SocketAddr>,
}

impl MemberFleet {
    pub fn new(names: &[&str]) -> Self {
        let addresses =
            names.iter().map(|name| (*name).to_owned()).zip(on_loopback(names.len())).collect();
        Self { authority: Authority::default(), addresses }
    }

    pub fn address(&self, name: &str) -> SocketAddr {
        self.addresses[name]
    }

    /// The settings of a member that is listed.
    pub fn settings(&self, name: &str) -> Settings {
        let mut settings = Settings::new(
            "test",
            name,
            self.address(name),
            self.addresses.keys().map(|name| self.address(name).to_string()),
            self.authority.issue(name, name),
        );
        settings.sync_interval = Duration::from_millis(200);
        settings.forget_after = Duration::from_secs(60);
        settings
    }

    /// The settings of an unlisted node that dials the listed members.
    pub fn stranger(&self, name: &str) -> Settings {
        let any = self.addresses.keys().next().unwrap();
        let mut settings = self.settings(any);
        settings.node = name.to_owned();
        settings.listen = SocketAddr::from(([127, 0, 0, 1], 0));
        settings.tls = self.authority.issue(name, name);
        settings
    }

    pub fn start(&self, name: &str) -> Member {
        start(self.settings(name)).unwrap()
    }

    /// Starts all members and waits until they reach each other.
    pub async fn start_all(&self) -> Vec<Member> {
        let members: Vec<_> = self.addresses.keys().map(|name| self.start(name)).collect();
        for member in &members {
            until("all are reachable", || reaches_all(member, members.len())).await;
        }
        members
    }
}

pub fn start(settings: Settings) -> Result<Member, StartError> {
    start_with(settings, CLOCK)
}

pub fn start_with(settings: Settings, clock: Clock) -> Result<Member, StartError> {
    Member::start(settings, per_hour(100), store(), clock)
}

/// Returns whether the member is ready and reaches all of its `size` members.
pub fn reaches_all(member: &Member, size: usize) -> bool {
    let status = &member.status().cluster;
    status.readiness == Readiness::Ready && status.members == size && status.reached == size
}

pub fn is_linked(member: &Member, name: &str) -> bool {
    let status = member.status();
    let peer = status.cluster.peers.iter().find(|peer| peer.name.as_deref() == Some(name));
    peer.is_some_and(|peer| matches!(peer.state, PeerState::Linked | PeerState::Counted))
}

/// Waits until `condition` returns `true`, and panics on timeout.
#[track_caller]
pub fn until(what: &str, condition: impl Fn() -> bool) -> impl Future<Output = ()> {
    let place = std::panic::Location::caller();
    async move {
        let begun_ns = now_ns();
        while !condition() {
            let taken = Duration::from_nanos(now_ns() - begun_ns);
            assert!(taken < TIMEOUT, "{place}: {what}: not within {TIMEOUT:?}");
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The units that `member` says are left for `key`.
pub fn left(member: &Member, key: &str) -> u64 {
    let peek = Request::check(b"", key.as_bytes()).with_cost(0);
    member.decide(&peek).unwrap().verdict.remaining.unwrap()
}

/// Sends `calls` checks that may be deferred, and returns how many were admitted.
pub async fn acquire(member: &Member, key: &str, calls: usize) -> usize {
    let request = Request::check(b"", key.as_bytes());
    let mut passed = 0;
    for _ in 0..calls {
        let decision = member.acquire(&request, Duration::from_secs(2)).await.unwrap();
        passed += usize::from(decision.verdict.allowed);
    }
    passed
}

/// Spends `units` on each member in turn, because the last units of a level belong to different
/// members. The levels converge between turns, since concurrent checks may overshoot by a unit.
#[track_caller]
pub fn spend(members: &[Member], key: &str, units: usize) -> impl Future<Output = ()> {
    let place = std::panic::Location::caller();
    async move {
        let begun_ns = now_ns();
        let mut passed = 0;
        for member in members.iter().cycle() {
            while passed < units && acquire(member, key, 1).await == 1 {
                passed += 1;
            }
            if passed == units {
                break;
            }
            until("all agree", || {
                members.iter().all(|other| left(other, key) == left(member, key))
            })
            .await;
            let taken = Duration::from_nanos(now_ns() - begun_ns);
            assert!(taken < TIMEOUT, "{place}: only {passed} passed within {TIMEOUT:?}");
        }
    }
}

/// Spends `units`, and fails if one more can be spent.
pub async fn spend_all(members: &[Member], key: &str, units: usize) {
    spend(members, key, units).await;
    for member in members {
        until("all is spent", || left(member, key) == 0).await;
    }
    for member in members {
        assert_eq!(acquire(member, key, 5).await, 0, "more than {units} passed");
    }
}
