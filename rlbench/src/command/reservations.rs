//! `rlbench reservations`: opens many reservations on real nodes, and measures the CPU time and the
//! resident memory that each takes.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use limiter::internals::DEFAULT_RESERVATIONS_MAX;
use limiter::{Request, ReservationId, ReserveOptions, SettleOutcome, Settlement};
use load_test::clock::{self, NS_PER_S};
use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::local::LocalNode;
use load_test::pin::Pins;
use serde::Serialize;
use wire::{HEADER_BYTES, RequestWriter, ServerFrame, WriteError};

use crate::procfs::{self, Machine, ProcessActivity};
use crate::report::{Page, Report, Table};
use crate::server::{LoadListener, NodePair};

/// Together with the pair's own limit, each call meets a rate, a budget and a concurrency limit.
const LIMITS: &str = "\
    [[limit]]\nname = 'tokens'\nunit = 'tokens'\nalgorithm = 'fixed-window'\nlimit = '100000000 per 1d'\n\
    [[limit]]\nname = 'in-flight'\nconcurrency = 1000\nlease = '1h'\n";
const CALLS_PER_KEY: u64 = 10;
const CALLS_PER_FRAME: u64 = 64;
const CALLS_PER_S: u64 = 20_000;
/// The time for work that follows a step: two sync rounds, and the allocator's release of memory.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(2);

/// Options of `rlbench reservations`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReservationOptions {
    /// Reservations that are open at once: 1 to 200000
    #[arg(long, default_value_t = 100_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=DEFAULT_RESERVATIONS_MAX as u64))]
    count: u64,
    /// CPUs of the measured nodes, and of this program and the peers, such as `0:1` [default:
    /// anywhere]
    #[arg(long, value_name = "SERVER:CLIENT")]
    pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    rlnode: Option<PathBuf>,
}

/// The report of `rlbench reservations`.
#[derive(Debug, Serialize)]
pub(crate) struct ReservationReport {
    machine: Machine,
    count: u64,
    alone: ReservationCost,
    member: ReservationCost,
    /// A member that gets no request, and only follows the other.
    peer: ReservationCost,
}

/// CPU times are microseconds per call.
#[derive(Clone, Copy, Debug, Serialize)]
struct ReservationCost {
    /// A plain check of the same request, before any reservation exists.
    check_us: f64,
    reserve_us: f64,
    renew_us: f64,
    commit_us: f64,
    /// The same check while all reservations are open.
    check_while_open_us: f64,
    /// The growth of the resident memory, after the checks have created the buckets.
    bytes: f64,
    /// The share of one CPU that the node uses with all reservations open and no request.
    idle_percent: f64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node does not start or does not accept a call, or if the run does not count.
pub(crate) fn run(options: &ReservationOptions) -> Result<ReservationReport, BenchError> {
    let pair = NodePair::start(options.rlnode.as_deref(), options.pin.as_ref(), LIMITS)?;
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    let (count, [alone, member]) = (options.count, pair.nodes());
    let [alone] = measure([alone], count)?;
    let [member, peer] = measure([member, pair.peer()], count)?;
    pair.verify()?;
    Ok(ReservationReport { machine: Machine::this(), count, alone, member, peer })
}

/// Sends all calls to the first of `nodes`, and returns what they cost each.
fn measure<const N: usize>(
    nodes: [&LocalNode; N],
    count: u64,
) -> Result<[ReservationCost; N], BenchError> {
    let mut calls = CallSender::connect(nodes, count)?;
    let check = |frame: &mut RequestWriter<'_>, call: &Request<'_>, _| frame.check(call, None);
    calls.send(check)?;
    let check_us = calls.send(check)?;
    let rss_before = each(nodes, |node| procfs::rss_bytes(node.pid()))?;
    let reserve_us =
        calls.send(|frame, call, _| frame.reserve(call, &ReserveOptions::default(), None))?;
    let rss_after = each(nodes, |node| procfs::rss_bytes(node.pid()))?;
    let idle_ns = cpu_ns_of(nodes, || nodes[0].watch_for(IDLE))?;
    let check_while_open_us = calls.send(check)?;
    let ids = std::mem::take(&mut calls.ids);
    let renew_us = calls.send(|frame, _, at| frame.settle(ids[at], &Settlement::Renew(None)))?;
    let cost = Settlement::Commit(Request::check(b"", b"").with_unit_cost(b"tokens", 400).costs);
    let commit_us = calls.send(|frame, _, at| frame.settle(ids[at], &cost))?;
    Ok(std::array::from_fn(|node| ReservationCost {
        check_us: check_us[node],
        reserve_us: reserve_us[node],
        renew_us: renew_us[node],
        commit_us: commit_us[node],
        check_while_open_us: check_while_open_us[node],
        bytes: (rss_after[node] as f64 - rss_before[node] as f64) / count as f64,
        idle_percent: 100.0 * idle_ns[node] as f64 / IDLE.as_nanos() as f64,
    }))
}

/// Makes the same calls again and again, at a steady rate.
struct CallSender<'n, const N: usize> {
    nodes: [&'n LocalNode; N],
    socket: UnixStream,
    count: u64,
    /// The reservations that were granted, in the order of their calls.
    ids: Vec<ReservationId>,
}

impl<'n, const N: usize> CallSender<'n, N> {
    fn connect(nodes: [&'n LocalNode; N], count: u64) -> Result<Self, BenchError> {
        let ServerAddress::Unix(path) = LoadListener::Unix.of(nodes[0]).address else {
            unreachable!("the unix listener has a path")
        };
        let socket = UnixStream::connect(path).map_err(|error| lost(&error))?;
        Ok(Self { nodes, socket, count, ids: Vec::new() })
    }

    /// Sends one record for each call and its index. Returns each node's microseconds per call,
    /// including the replication that follows.
    fn send(
        &mut self,
        write: impl Fn(&mut RequestWriter<'_>, &Request<'_>, usize) -> Result<(), WriteError>,
    ) -> Result<[f64; N], BenchError> {
        let (nodes, count, started_ns) = (self.nodes, self.count, clock::now_ns());
        let cpu_ns = cpu_ns_of(nodes, || {
            for first in (0..count.div_ceil(CALLS_PER_FRAME)).map(|it| it * CALLS_PER_FRAME) {
                let mut frame = Vec::new();
                let mut writer = RequestWriter::new(&mut frame, first);
                for at in first..count.min(first + CALLS_PER_FRAME) {
                    let key = (at % count.div_ceil(CALLS_PER_KEY)).to_string();
                    let call = Request::check(b"", key.as_bytes()).with_unit_cost(b"tokens", 1_000);
                    let at = usize::try_from(at).expect("the count is small");
                    write(&mut writer, &call, at).expect("the records are small");
                }
                writer.finish();
                clock::wait_until(started_ns + first * NS_PER_S / CALLS_PER_S);
                let reply = self.exchange(&frame).map_err(|error| lost(&error))?;
                self.verify(&reply)?;
            }
            nodes[0].watch_for(PAUSE)
        })?;
        Ok(cpu_ns.map(|ns| ns as f64 / 1_000.0 / count as f64))
    }

    fn exchange(&mut self, frame: &[u8]) -> io::Result<Vec<u8>> {
        self.socket.write_all(frame)?;
        let mut header = [0; HEADER_BYTES];
        self.socket.read_exact(&mut header)?;
        let mut reply = header.to_vec();
        let length = wire::frame_length(&header).map_err(io::Error::other)?;
        reply.resize(length.expect("the header is whole"), 0);
        self.socket.read_exact(&mut reply[HEADER_BYTES..])?;
        Ok(reply)
    }

    fn verify(&mut self, reply: &[u8]) -> Result<(), BenchError> {
        let refused = || BenchError::new("the run does not count: a node did not accept a call");
        let Ok(ServerFrame::Reply(reply)) = wire::decode_reply(reply) else {
            return Err(refused());
        };
        for answer in reply.answers() {
            let answer = answer.ok().filter(|it| it.allowed).ok_or_else(refused)?;
            if answer.settled().is_some_and(|it| it.outcome != SettleOutcome::Ok) {
                return Err(refused());
            }
            self.ids.extend(answer.reservation().map(|it| it.id));
        }
        Ok(())
    }
}

/// The CPU time that each node uses during `work`.
fn cpu_ns_of<const N: usize>(
    nodes: [&LocalNode; N],
    work: impl FnOnce() -> Result<(), BenchError>,
) -> Result<[u64; N], BenchError> {
    let before = each(nodes, |node| ProcessActivity::of(node.pid()))?;
    work()?;
    let after = each(nodes, |node| ProcessActivity::of(node.pid()))?;
    Ok(std::array::from_fn(|node| after[node].cpu_ns_since(&before[node])))
}

fn each<T, const N: usize>(
    nodes: [&LocalNode; N],
    read: impl Fn(&LocalNode) -> Result<T, BenchError>,
) -> Result<Vec<T>, BenchError> {
    nodes.into_iter().map(read).collect()
}

fn lost(error: &io::Error) -> BenchError {
    BenchError::because("cannot talk to the node", error)
}

impl Report for ReservationReport {
    fn page(&self) -> Page {
        let Self { machine, count, alone, member, peer } = self;
        let nodes =
            Table::of([("standalone", alone), ("member of three", member), ("its peer", peer)])
                .label("node", |it| it.0)
                .column("check, µs", |it| it.1.check_us)
                .column("reserve", |it| it.1.reserve_us)
                .column("renew", |it| it.1.renew_us)
                .column("commit", |it| it.1.commit_us)
                .column("check while all are open", |it| it.1.check_while_open_us)
                .column("bytes per reservation", |it| it.1.bytes)
                .column("idle CPU while open, %", |it| it.1.idle_percent);
        Page::new(format!(
            "{count} reservations in three limits, {CALLS_PER_S} calls/s, on {machine}"
        ))
        .table(nodes)
    }

    fn holds(&self) -> bool {
        true
    }
}
