//! The nodes under test: a local cluster, or nodes that already run.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use compact::SortedSet;
use config::Config;
use limiter::Op;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use server::report::status::NodeStatusJson;
use wire::{RequestWriter, ServerFrame};

use super::limits::{Call, Limits};
use super::recording::{Fault, FaultKind, Incarnations, Recording, TestedCluster, Waits, join};
use crate::clock::{self, NS_PER_MS};
use crate::error::BenchError;
use crate::generator::ServerAddress;
use crate::local::{InjectedFaults, LocalCluster, LocalClusterConfig, exact_table};
use crate::process::Folder;
use crate::tether;

/// A node gets this many peeks before a run, and the quickest tells its time.
const PEEKS: u64 = 3;
const PEEK_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's listener for binary frames, with the status of that node.
#[derive(Clone, Debug)]
pub struct FrameListener {
    /// Where the checks go.
    pub address: ServerAddress,
    /// The status before the run.
    pub status: NodeStatusJson,
}

/// A cluster to start on this machine.
#[derive(Clone, Copy, Debug)]
pub struct LocalTest<'t> {
    /// The path of rlnode.
    pub program: &'t Path,
    /// The user's file. The nodes take its memory cap and the timing of its `[cluster]`.
    pub config: &'t Config,
    /// Nodes; at least 1.
    pub members: usize,
    /// What disturbs them.
    pub faults: &'t InjectedFaults,
    /// Whether all of them are short of CPU. `faults` must then pause and slow down none.
    pub is_throttled: bool,
}

/// The nodes that get the checks.
#[derive(Debug)]
pub struct TestedNodes {
    pub(super) listeners: Vec<FrameListener>,
    pub(super) description: TestedCluster,
    /// The processes and their faults, if the test has started them. No other node gets a fault.
    pub(super) local: Option<(LocalCluster, InjectedFaults)>,
}

impl TestedNodes {
    /// Starts a cluster with `limits`, and waits until it has formed. The nodes end with the calling
    /// thread, for which `main` must begin with [`tether::exec_if_asked`].
    ///
    /// # Errors
    /// Fails if it does not.
    pub fn start(test: &LocalTest<'_>, limits: &Limits) -> Result<Self, BenchError> {
        let LocalTest { program, config, members, faults, is_throttled } = *test;
        let settings = LocalClusterConfig {
            program: Some(program),
            pins: None,
            nodes: members,
            relay: faults.needs_relay().then_some((0, faults.link)),
            memory_mib: config.memory.max_bytes.div_ceil(1 << 20),
            optional: &[],
            cluster: &(cluster_timing(config) + &voters(config, limits, members)?),
            limits: &limits.local_text(),
        };
        let cluster =
            LocalCluster::start_in(folder_with_tables(limits)?, &settings, tether::command)?;
        let listeners = cluster.nodes().iter().map(|node| {
            Ok(FrameListener {
                address: ServerAddress::Udp(node.listeners.udp),
                status: node.status_as()?,
            })
        });
        let mut nodes = Self::running(listeners.collect::<Result<_, BenchError>>()?);
        let kinds = [
            (FaultKind::Partition, &faults.cut),
            (FaultKind::Crash, &faults.kill),
            (FaultKind::Pause, &faults.pause),
            (FaultKind::Slow, &faults.slow),
        ];
        for (kind, outages) in kinds {
            nodes.description.faults.extend(outages.iter().map(|it| Fault {
                kind,
                node: it.name(),
                from_ms: it.from_ns / NS_PER_MS,
                to_ms: it.to_ns / NS_PER_MS,
            }));
        }
        // A new cluster has not yet measured its round trip.
        nodes.description.round_trip_us =
            u64::try_from(2 * faults.link.delay.as_micros()).ok().filter(|us| *us > 0);
        nodes.description.is_local = true;
        nodes.description.is_throttled = is_throttled;
        nodes.description.waits_for_late_peers =
            config.cluster.as_ref().is_some_and(|it| it.member.wait_for_late_peers);
        let file_members = config.cluster.as_ref().and_then(|it| it.expected_members());
        nodes.description.file_members = file_members.filter(|it| *it > members);
        Ok(Self { local: Some((cluster, faults.clone())), ..nodes })
    }

    /// Describes one or more running nodes.
    pub fn running(listeners: Vec<FrameListener>) -> Self {
        let statuses = || listeners.iter().map(|it| &it.status);
        let clusters = || statuses().filter_map(|it| it.cluster.as_ref());
        let loaded: Vec<_> = statuses().map(|it| it.node.clone()).collect();
        let views: Vec<_> = statuses().map(members_of).collect();
        // Separate clusters may have equal names, and so may their members.
        let known: Vec<_> = statuses().map(incarnations_of).collect();
        let is_one_cluster = loaded.len() == 1
            || clusters().count() == loaded.len()
                && clusters().zip(clusters().skip(1)).all(|(a, b)| a.name == b.name)
                && SortedSet::from_iter(&loaded).len() == loaded.len()
                && !known.iter().any(|a| known.iter().any(|b| a.contradict(b)))
                && views.iter().all(|view| loaded.iter().all(|it| view.contains(it)));
        let peers = clusters().flat_map(|it| &it.peers);
        let mut description = TestedCluster {
            members: if is_one_cluster { views[0].clone() } else { loaded.clone() },
            loaded,
            incarnations: known[0].clone(),
            is_one_cluster,
            sync_interval_ms: clusters()
                .map(|it| it.sync_interval_ms)
                .max()
                .unwrap_or(crate::convert::to_ns(member::DEFAULT_SYNC_INTERVAL) / NS_PER_MS),
            round_trip_us: clusters()
                .filter_map(|it| it.round_trip_us)
                .max()
                .or(peers.filter_map(|it| it.rtt_us).max()),
            wait_needed_ms: clusters().map(|it| it.wait_needed_ms).min().filter(|ms| *ms > 0),
            ..TestedCluster::default()
        };
        join(&mut description.versions, statuses().map(|it| it.version.clone()));
        Self { listeners, description, local: None }
    }

    /// Adds to `recording` how many checks have waited. `status_of` reads the status of the node
    /// with this index after the run. A node that does not answer is left out.
    pub fn count_waits(
        &self,
        recording: &mut Recording,
        status_of: impl Fn(usize) -> Option<NodeStatusJson>,
    ) {
        let increase = |(node, listener): (usize, &FrameListener)| {
            let status = status_of(node)?;
            let (incarnation, after) = waits_of(&status)?;
            // A node that has restarted counts from 0.
            let before = waits_of(&listener.status).filter(|(earlier, _)| *earlier == incarnation);
            let before = before.map_or_else(Waits::default, |(_, waits)| waits);
            Some(Waits {
                checks: after.checks.saturating_sub(before.checks),
                waited: after.waited.saturating_sub(before.waited),
            })
        };
        recording.waits =
            self.listeners.iter().enumerate().filter_map(increase).reduce(Waits::plus);
    }

    /// The fewest entries, and the fewest reservations, that a node has room for.
    pub(super) fn room(&self) -> [u64; 2] {
        self.listeners.iter().fold([u64::MAX; 2], |[entries, reservations], node| {
            let NodeStatusJson { store, reservations: open, .. } = &node.status;
            [entries.min(store.entries_free), reservations.min(open.max.saturating_sub(open.open))]
        })
    }

    /// Peeks at every node with `call`. Returns the Unix time of the first node minus our monotonic
    /// time, and how far any member's clock may be from that.
    ///
    /// # Errors
    /// Fails if a node does not answer.
    pub(super) fn read_clock(&self, call: &Call) -> Result<(i128, u64), BenchError> {
        let clocks = self.listeners.iter().map(|it| read_clock(it, call));
        let clocks: Vec<_> = clocks.collect::<Result<_, _>>()?;
        let offset_ns = clocks[0].0;
        let apart = clocks.iter().map(|(own_ns, error_ns)| {
            u64::try_from(own_ns.abs_diff(offset_ns)).unwrap_or(u64::MAX).saturating_add(*error_ns)
        });
        let peers = self
            .listeners
            .iter()
            .filter_map(|it| it.status.cluster.as_ref())
            .flat_map(|it| &it.peers);
        let unloaded = peers.filter(|peer| {
            !self.description.loaded.iter().any(|it| Some(it) == peer.name.as_ref())
        });
        let skews = unloaded
            .filter_map(|peer| peer.skew_ms)
            .map(|ms| (ms.unsigned_abs() + 1).saturating_mul(NS_PER_MS));
        Ok((offset_ns, apart.chain(skews).fold(0, u64::max)))
    }
}

/// The incarnation of a member, and its counts since that began.
fn waits_of(status: &NodeStatusJson) -> Option<(&str, Waits)> {
    let cluster = status.cluster.as_ref()?;
    let checks = status.listeners.iter().flat_map(|it| it.checks.values().copied());
    let checks = checks.fold(0, u64::saturating_add);
    Some((&cluster.incarnation, Waits { checks, waited: cluster.counts.deferred_total }))
}

/// The members that a node knows by name, sorted.
fn members_of(status: &NodeStatusJson) -> Vec<String> {
    let peers = status.cluster.iter().flat_map(|it| &it.peers).filter_map(|it| it.name.clone());
    let mut names: Vec<_> = peers.chain([status.node.clone()]).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// The incarnations that a node knows.
fn incarnations_of(status: &NodeStatusJson) -> Incarnations {
    let Some(cluster) = &status.cluster else { return Incarnations::default() };
    let peers = cluster.peers.iter().filter_map(|it| it.name.clone().zip(it.incarnation.clone()));
    Incarnations(peers.chain([(status.node.clone(), cluster.incarnation.clone())]).collect())
}

/// A new folder with the tables of customers that `limits` name.
fn folder_with_tables(limits: &Limits) -> Result<Folder, BenchError> {
    let folder = Folder::new()?;
    for (name, rows) in limits.tables() {
        // A node would wait until a new table has not changed for two seconds.
        File::open(folder.write(&name, &rows)?)
            .and_then(|file| file.set_modified(UNIX_EPOCH))
            .map_err(|error| {
                BenchError::because(format!("cannot set the time of `{name}`"), error)
            })?;
    }
    Ok(folder)
}

/// The table `[exact]` with the first of `members` nodes, if a limit needs it.
fn voters(config: &Config, limits: &Limits, members: usize) -> Result<String, BenchError> {
    match members {
        _ if !limits.rules().any(|it| it.rule.is_exact()) => Ok(String::new()),
        ..3 => {
            Err(BenchError::new("exact limits need three voters; test them on three nodes or more"))
        }
        3 | 4 => Ok(exact_table(3)),
        _ => Ok(exact_table(config.exact.as_ref().map_or(3, |it| it.voters.len()))),
    }
}

/// The settings of the file's `[cluster]` that say how long nodes wait.
fn cluster_timing(config: &Config) -> String {
    let Some(cluster) = &config.cluster else { return String::new() };
    let times = [
        ("sync_interval", Some(cluster.member.sync_interval)),
        ("failure_timeout", Some(cluster.member.failure_timeout)),
        ("forget_after", Some(cluster.member.forget_after)),
        ("forget_isolated_after", cluster.member.forget_isolated_after),
    ];
    let line = |(name, time): (&str, Option<Duration>)| match time {
        Some(time) => format!("{name} = '{}ms'\n", time.as_millis()),
        None => format!("{name} = 'never'\n"),
    };
    let waiting =
        cluster.member.wait_for_late_peers.then(|| "wait_for_late_peers = true\n".to_owned());
    times.into_iter().map(line).chain(waiting).collect()
}

/// Returns the node's Unix time minus our monotonic time, and the error of that figure.
fn read_clock(node: &FrameListener, call: &Call) -> Result<(i128, u64), BenchError> {
    let socket = node.address.connect(PEEK_TIMEOUT)?;
    let (request, mut reply) =
        (call.to_request().with_op(Op::Peek), vec![0; wire::FRAME_BYTES_MAX]);
    let peek = |id| {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, id);
        writer.check(&request, None).ok()?;
        writer.pad_for_reply().finish();
        let sent_ns = clock::now_ns();
        send(&socket, &frame, SendFlags::NOSIGNAL).ok()?;
        let (length, _) = recv(&socket, &mut reply[..], RecvFlags::empty()).ok()?;
        let half_trip_ns = (clock::now_ns() - sent_ns) / 2;
        let ServerFrame::Reply(reply) = wire::decode_reply(&reply[..length]).ok()? else {
            return None;
        };
        let answer = reply.answers().next().filter(|_| reply.id == id)?.ok()?;
        // The node rounds this time up to a millisecond.
        let reset_at_ns = i128::from(answer.reset_at_ms?) * i128::from(NS_PER_MS);
        let unix_ns = reset_at_ns - i128::from(answer.reset_after.to_ns() + NS_PER_MS / 2);
        Some((unix_ns - i128::from(sent_ns + half_trip_ns), half_trip_ns + NS_PER_MS))
    };
    (1..=PEEKS).filter_map(peek).min_by_key(|(_, error_ns)| *error_ns).ok_or_else(|| {
        BenchError::new(format!(
            "node `{}` decides no check at `{}`; open that port for this host, or run the test on \
             each host with --start",
            node.status.node, node.address
        ))
    })
}
