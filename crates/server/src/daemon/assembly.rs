//! Builds a node from its configuration, with the usage that it has stored.

use std::io;
use std::net::UdpSocket;
use std::panic::resume_unwind;
use std::sync::Arc;

use config::{ClusterConfig, Config};
use limiter::internals::Witness;
use limiter::{Limiter, Plan, StoreConfig};
use member::Member;
use member::internals::Restored;
use persist::journal::UsageIdentity;
use serving::disk::audit::AuditHandle;
use serving::disk::storage::{StoragePlace, StorageStart, stored_bans};
use serving::host::{clock, random};
use serving::listener::bind::Bound;
use serving::node::Node;
use serving::node::access::{Access, AccessSource};
use serving::node::engine::Engine;
use serving::node::labels::ListenerAddress;
use serving::node::member_report::MemberTimes;

use super::handover::{Inheritance, check_fitness};
use super::{ServerError, audit, exact};

/// A node whose member and journal have not started yet.
pub(super) struct Assembled {
    pub(super) node: Node,
    pub(super) identity: UsageIdentity,
    pub(super) restored: Restored,
}

/// Builds the node, on another thread if that reads any file. A hung disk must not keep the process
/// from stopping.
pub(super) async fn assemble(
    mut config: Config,
    storage: Option<StoragePlace>,
    bound: &mut Bound,
    inheritance: Option<Inheritance>,
) -> Result<Assembled, ServerError> {
    let access = AccessSource::of(&config);
    let mut cluster = None;
    if let Some(mut settings) = config.cluster.take() {
        // The clients of the previous process must not notice that this one has yet to join.
        if let Some(previous) = inheritance.as_ref().filter(|it| it.is_ready) {
            settings.member.ready_early = true;
            settings.member.expect = previous.members.or(settings.member.expect);
        }
        let socket = bound.bind_peers(settings.member.listen).map_err(ServerError::Member)?;
        cluster = Some((settings, socket));
    }
    let reads_files = cluster.is_some()
        || access.files().next().is_some()
        || config.audit.is_some()
        || storage.is_some();
    let addresses = bound.addresses.clone();
    let build = move || build(config, storage, &access, cluster, addresses, inheritance);
    if !reads_files {
        return build();
    }
    let built = tokio::task::spawn_blocking(build).await;
    built.unwrap_or_else(|failed| resume_unwind(failed.into_panic()))
}

/// A member resolves its peers first, which can block for a few seconds.
fn build(
    config: Config,
    storage: Option<StoragePlace>,
    access: &AccessSource,
    cluster: Option<(ClusterConfig, UdpSocket)>,
    addresses: Vec<ListenerAddress>,
    inheritance: Option<Inheritance>,
) -> Result<Assembled, ServerError> {
    exact::unsupported(&config).map_or(Ok(()), |why| Err(ServerError::Unsupported(why)))?;
    let config = config.keeping_bans(|| storage.as_ref().map(stored_bans).unwrap_or_default());
    let voters = exact::settings_of(&config);
    let Config { node: name, memory, plan, .. } = config;
    let protection = inheritance.as_ref().map(|it| &it.protection);
    let access = Access::start(access, &addresses, protection).map_err(ServerError::Access)?;
    let storage = storage.map(|place| match inheritance {
        Some(_) => Ok(StorageStart::inherit(place)),
        None => StorageStart::read(&place).map_err(|_| ServerError::Storage(place.path)),
    });
    let storage = storage.transpose()?;
    let (folder, secret) = match (&inheritance, storage.as_ref().and_then(StorageStart::identity)) {
        (&Some(Inheritance { folder, secret, .. }), _)
        | (None, Some(UsageIdentity { folder, secret, .. })) => (folder, secret),
        (None, None) => (0, None),
    };
    let folder = match (&storage, folder) {
        (None, _) => 0,
        (Some(_), 0) => u64::from_le_bytes(random()?).max(1),
        (Some(_), folder) => folder,
    };
    let store = StoreConfig::new(memory.max_bytes, secret.map_or_else(random, Ok)?)
        .with_entries_max(memory.max_entries)
        .with_when_full(memory.when_full);
    let secret = cluster.is_none().then_some(store.secret);

    let (audit, receiver) = config.audit.as_ref().map(|it| AuditHandle::new(it.sample)).unzip();
    let sync_interval_ns = cluster.as_ref().map_or(0, |(cluster, _)| cluster.sync_interval_ns());
    let member = cluster.as_ref().map(|(cluster, _)| cluster.member.clone());
    let engine = start_engine(cluster, plan, store, audit.as_ref().map(AuditHandle::observer))?;
    engine.limiter().set_reservations_max(memory.reservations);
    if let (Some(settings), Some(receiver)) = (config.audit, receiver) {
        audit::start(&settings, &name, &engine, sync_interval_ns, receiver)
            .map_err(ServerError::Audit)?;
    }
    let node = Node::new(name, addresses, engine).with_audit(audit);
    if let Some(previous) = inheritance {
        let fitness = check_fitness(&previous, &node, (member.as_ref(), &voters), storage.as_ref());
        fitness.map_err(|why| ServerError::Handover(io::Error::other(why)))?;
    }
    node.set_access(access);
    node.apply(config.live);
    exact::apply(&node, voters).map_err(ServerError::System)?;

    let identity = UsageIdentity { folder, fingerprint: node.limiter().fingerprint(), secret };
    let (storage, restored) = storage.map(|it| it.load(node.limiter(), identity)).unzip();
    node.adopt_reservations();
    Ok(Assembled {
        node: node.with_storage(storage),
        identity,
        restored: restored.unwrap_or_default(),
    })
}

fn start_engine(
    cluster: Option<(ClusterConfig, UdpSocket)>,
    plan: Plan,
    store: StoreConfig,
    witness: Option<Arc<dyn Witness>>,
) -> Result<Engine, ServerError> {
    let Some((cluster, socket)) = cluster else {
        let limiter = Limiter::new(plan, store);
        return Ok(Engine::Standalone(Box::new(match witness {
            Some(witness) => limiter.with_witness(witness),
            None => limiter,
        })));
    };
    let times = MemberTimes::from(&cluster);
    let mut settings = cluster.member;
    settings.witness = witness;
    settings.paused_on = Some(Arc::new(socket));
    let clock = member::Clock { now_ns: clock::node_ns, unix_ns: clock::unix_ns };
    let member = Member::start(settings, plan, store, clock);
    let member = member.map_err(ServerError::Member)?;
    Ok(Engine::Member(member, times))
}

fn random<const N: usize>() -> Result<[u8; N], ServerError> {
    random::bytes().map_err(ServerError::System)
}
