//! Sends the checks of a plan when they are due, injects its faults, and records the answers.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{panic, thread};

use limiter::{Costs, Freshness, Reason, ReservationId, ReserveOptions, Settlement};
use rustix::process::Pid;
use wire::{DecodedAnswer, NeededWait, RequestWriter, ServerFrame};

use super::limits::Limits;
use super::nodes::{FrameListener, TestedNodes};
use super::plan::TestPlan;
use super::recording::{Answer, Check, DELAY_NS_MAX, Recording};
use super::watch::watch;
use crate::clock::{self, NS_PER_MS, NS_PER_S};
use crate::convert::to_usize;
use crate::error::BenchError;
use crate::generator::{Generator, Load, Outages, Pending, SENDS_IN_A_ROW, Wake};
use crate::local::{FaultAction, FaultStep, LocalCluster, LocalNode, throttle_steps};

/// The time between connecting and the first check, in which a new cluster finishes its start.
const LEAD_NS: u64 = 100 * NS_PER_MS;
const PROGRESS_EVERY_NS: u64 = 200 * NS_PER_MS;
/// A slot whose commit is lost, or whose test is killed, is free again after this time.
const SLOT_TTL: Duration = Duration::from_secs(5);
/// A frame has room for this many calls of two kilobytes each.
const FRAME_CHECKS_MAX: usize = 32;

/// The state of a run that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The time since the start. It is negative while a shared run waits for its start.
    pub elapsed_ns: i64,
    /// The length of the run.
    pub length_ns: u64,
    /// Checks admitted so far.
    pub admitted: u64,
    /// Checks denied so far.
    pub denied: u64,
}

/// Runs `plan` on `nodes`, and reports its progress five times a second. Setting `stop` ends it,
/// and so does an error of `progress`.
///
/// # Errors
/// Fails if a node does not answer at the start, a connection or a fault fails, the start of a
/// shared run has passed, or the run is stopped.
pub fn play(
    plan: TestPlan<'_>,
    nodes: &mut TestedNodes,
    stop: &AtomicBool,
    mut progress: impl FnMut(Progress) -> Result<(), BenchError>,
) -> Result<Recording, BenchError> {
    let TestPlan { limits, start_unix_ns, mut recording, .. } = plan;
    let started_ns = schedule_start(&mut recording, nodes, start_unix_ns)?;
    let mut steps = steps(nodes, recording.length_ns).into_iter().peekable();
    let TestedNodes { listeners, local, .. } = nodes;
    let mut local = local.as_mut().map(|(cluster, _)| cluster);
    let mut generator = Generator::open(listeners.iter().map(|it| &it.address), Outages::Tolerate)?;
    let (counts, length_ns) = (Counts::default(), recording.length_ns);
    let mut player = Player::new(limits, &mut recording, listeners, started_ns, (stop, &counts));
    let (running, has_ended) = mpsc::channel::<()>();
    let (watching, watch_has_ended) = mpsc::channel::<()>();
    let pids = local.iter().flat_map(|it| it.nodes()).map(LocalNode::pid);
    let watched = &Mutex::new(pids.collect());
    recording.stalls = thread::scope(|scope| {
        let watcher = scope.spawn(move || watch(watched, started_ns, &watch_has_ended));
        let sender = scope.spawn(move || {
            let _running = [running, watching];
            generator.run(&mut player)
        });
        // The sender must never wait for a process or a terminal, so this thread does both.
        let performed = loop {
            let now_ns = clock::now_ns();
            if let Some(step) = steps.next_if(|it| started_ns + it.at_ns <= now_ns) {
                let local = local.as_mut().expect("only a local cluster has faults");
                if let Err(error) = perform(local, &step, watched) {
                    break Err(error);
                }
                continue;
            }
            let [admitted, denied] = counts.each_ref().map(|it| it.load(Ordering::Relaxed));
            let elapsed_ns = now_ns.cast_signed() - started_ns.cast_signed();
            if let Err(error) = progress(Progress { elapsed_ns, length_ns, admitted, denied }) {
                break Err(error);
            }
            let step_ns = steps.peek().map_or(u64::MAX, |it| started_ns + it.at_ns - now_ns);
            let wait = Duration::from_nanos(step_ns.min(PROGRESS_EVERY_NS));
            if has_ended.recv_timeout(wait) == Err(RecvTimeoutError::Disconnected) {
                break Ok(());
            }
        };
        stop.fetch_or(performed.is_err(), Ordering::Relaxed);
        performed.and(sender.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))?;
        Ok::<_, BenchError>(watcher.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))
    })?;
    if let Some((cluster, _)) = &nodes.local {
        nodes.count_waits(&mut recording, |index| {
            let node = Some(&cluster.nodes()[index]).filter(|it| !it.is_killed())?;
            // The last answer may come before the last pause has ended.
            node.resume().and_then(|()| node.status_as()).ok()
        });
    }
    Ok(recording)
}

/// The steps of all faults and of any throttling, sorted by time.
fn steps(nodes: &TestedNodes, length_ns: u64) -> Vec<FaultStep> {
    let mut steps: Vec<_> = nodes.local.iter().flat_map(|(_, faults)| faults.steps()).collect();
    if nodes.description.is_throttled {
        steps.extend(throttle_steps(nodes.listeners.len(), length_ns));
        steps.sort_by_key(|step| step.at_ns);
    }
    steps
}

/// Performs `step`, and keeps in `watched` only the nodes that are meant to run. The watcher would
/// take a planned pause for a stall of the machine.
fn perform(
    cluster: &mut LocalCluster,
    step: &FaultStep,
    watched: &Mutex<Vec<Pid>>,
) -> Result<(), BenchError> {
    if matches!(step.action, FaultAction::Isolate | FaultAction::Rejoin) {
        return cluster.perform(step);
    }
    let watched = || watched.lock().expect("the watcher runs");
    watched().retain(|pid| *pid != cluster.nodes()[step.node].pid());
    cluster.perform(step)?;
    let node = &cluster.nodes()[step.node];
    watched().extend((step.action != FaultAction::Pause && !node.is_killed()).then(|| node.pid()));
    Ok(())
}

/// Sets the start of `recording` by the nodes' clock, and returns it by ours.
fn schedule_start(
    recording: &mut Recording,
    nodes: &TestedNodes,
    start_unix_ns: Option<u64>,
) -> Result<u64, BenchError> {
    let first = recording.checks.first().ok_or_else(|| {
        BenchError::new("these nodes would get no check; raise --rate or --duration")
    })?;
    let (offset_ns, clock_error_ns) = nodes.read_clock(&first.call)?;
    let earliest_ns = clock::now_ns() + LEAD_NS;
    let started_ns = start_unix_ns.map_or(earliest_ns.into(), |it| i128::from(it) - offset_ns);
    let late = || {
        let seconds = (i128::from(earliest_ns) - started_ns) / i128::from(NS_PER_S);
        BenchError::new(format!("the time of --start passed {seconds} s ago; give a later one"))
    };
    recording.unix_ns = u64::try_from(started_ns + offset_ns).map_err(|_| late())?;
    recording.clock_error_ns = clock_error_ns;
    u64::try_from(started_ns).ok().filter(|ns| *ns >= earliest_ns).ok_or_else(late)
}

/// The checks that were admitted, and those that were denied.
type Counts = [AtomicU64; 2];

/// The tag of a request is twice the index of its first check, plus one for a commit.
struct Player<'p> {
    checks: &'p mut [Check],
    listeners: &'p [FrameListener],
    max_wait_us: Option<u32>,
    /// Only the details of an answer tell what a shadow limit would have done.
    wants_details: bool,
    rule_numbers: HashMap<&'p str, u16>,
    started_ns: u64,
    next: usize,
    /// The commits that are not due yet, each with its time and its check.
    commits: BinaryHeap<Reverse<(u64, usize, ReservationId)>>,
    /// The quickest reservation at each node so far, which stands for the round trip to it.
    round_trips_ns: Vec<u64>,
    stop: &'p AtomicBool,
    counts: &'p Counts,
}

impl Load for Player<'_> {
    fn send_due(&mut self, now_ns: u64, generator: &mut Generator) -> Result<Wake, BenchError> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(BenchError::new("the test was stopped"));
        }
        for _ in 0..SENDS_IN_A_ROW {
            let check_ns = self.checks.get(self.next).map(|it| self.started_ns + it.due_ns);
            let commit_ns = self.commits.peek().map(|Reverse((due_ns, ..))| *due_ns);
            match check_ns.into_iter().chain(commit_ns).min() {
                None => return Ok(generator.linger(now_ns)),
                Some(due_ns) if due_ns > now_ns => return Ok(Wake::At(due_ns)),
                due_ns if due_ns == commit_ns => self.send_commit(generator)?,
                Some(_) => self.send_checks(generator)?,
            }
        }
        Ok(Wake::At(now_ns))
    }

    fn read_reply(
        &mut self,
        now_ns: u64,
        bytes: &[u8],
        pending: &mut Pending,
    ) -> Result<Option<usize>, String> {
        let length = wire::frame_length(bytes).map_err(|error| error.to_string())?;
        let Some(frame) = length.and_then(|length| bytes.get(..length)) else { return Ok(None) };
        let (id, reply) = match wire::decode_reply(frame).map_err(|error| error.to_string())? {
            ServerFrame::Reply(reply) => (reply.id, Some(reply)),
            ServerFrame::Error { id, .. } => (id, None),
        };
        let Some((request, reply)) = pending.take(Some(id))?.zip(reply) else { return Ok(length) };
        let received_ns = now_ns - self.started_ns;
        for (index, answer) in self.frame_from(to_usize(request.tag / 2)).zip(reply.answers()) {
            match (answer, request.tag % 2) {
                (Err(_), _) => {}
                (Ok(answer), 0) => self.handle_answer(index, received_ns, &answer),
                (Ok(_), _) => self.checks[index].committed_ns = Some(received_ns),
            }
        }
        Ok(length)
    }
}

impl<'p> Player<'p> {
    fn new(
        limits: &'p Limits,
        recording: &'p mut Recording,
        listeners: &'p [FrameListener],
        started_ns: u64,
        (stop, counts): (&'p AtomicBool, &'p Counts),
    ) -> Self {
        Self {
            checks: &mut recording.checks,
            listeners,
            max_wait_us: recording.max_wait_us,
            wants_details: limits.limits().iter().any(|limit| limit.is_shadow()),
            rule_numbers: limits
                .rules()
                .flat_map(|it| {
                    [it.rule.name(), it.rule.label()].map(|name| (name, it.rule.rule_number()))
                })
                .collect(),
            started_ns,
            next: 0,
            commits: BinaryHeap::new(),
            round_trips_ns: vec![u64::MAX; listeners.len()],
            stop,
            counts,
        }
    }

    /// The checks that share a frame with the one at `first`. A node gets its part of an attack
    /// in one frame, because it would tell its peers while the test still sends single checks.
    fn frame_from(&self, first: usize) -> Range<usize> {
        let Check { node, due_ns, is_attack, .. } = self.checks[first];
        // With padding, the frame would exceed a packet. With details, its reply might not fit.
        if !is_attack || self.wants_details || self.listeners[node].address.needs_padding() {
            return first..first + 1;
        }
        let belongs = |it: &&Check| it.is_attack && it.node == node && it.due_ns == due_ns;
        let together = self.checks[first..].iter().take(FRAME_CHECKS_MAX).take_while(belongs);
        first..first + together.count()
    }

    fn send_checks(&mut self, generator: &mut Generator) -> Result<(), BenchError> {
        let indices = self.frame_from(self.next);
        self.next = indices.end;
        let checks = &self.checks[indices.clone()];
        let sent_ns = self.send(generator, checks[0].node, 2 * indices.start, |frame| {
            // This is what the clients of rlnode ask for.
            frame.want_wait(self.max_wait_us.is_none().then_some(NeededWait::AtMost(u32::MAX)));
            // The padding for headers leaves room for the details too.
            frame.want_headers(self.wants_details);
            let options = ReserveOptions::default().with_ttl(SLOT_TTL);
            checks.iter().try_for_each(|check| {
                let request = check.call.to_request().with_details(self.wants_details);
                match check.hold_ns {
                    Some(_) => frame.reserve(&request, &options, self.max_wait_us),
                    None => frame.check(&request, self.max_wait_us),
                }
            })
        })?;
        self.checks[indices].iter_mut().for_each(|check| check.sent_ns = sent_ns);
        Ok(())
    }

    fn send_commit(&mut self, generator: &mut Generator) -> Result<(), BenchError> {
        let Reverse((_, index, id)) = self.commits.pop().expect("a commit is due");
        let commit =
            |frame: &mut RequestWriter<'_>| frame.settle(id, &Settlement::Commit(Costs::new()));
        let sent_ns = self.send(generator, self.checks[index].node, 2 * index + 1, commit)?;
        let until_ns = &mut self.checks[index].slot_until_ns;
        *until_ns = until_ns.iter().copied().chain(sent_ns).min();
        Ok(())
    }

    /// Sends a frame. Returns the time, unless the socket is full.
    fn send(
        &self,
        generator: &mut Generator,
        node: usize,
        tag: usize,
        write: impl FnOnce(&mut RequestWriter<'_>) -> Result<(), wire::WriteError>,
    ) -> Result<Option<u64>, BenchError> {
        if !generator.has_room(node, usize::MAX) {
            return Ok(None);
        }
        let sent_ns = generator.send(node, tag as u64, |id, out| {
            let mut frame = RequestWriter::new(out, id);
            write(&mut frame).map_err(|_| BenchError::new("a call is too long for a frame"))?;
            if self.listeners[node].address.needs_padding() {
                frame.pad_for_reply()
            } else {
                frame
            }
            .finish();
            Ok(())
        })?;
        Ok(Some(sent_ns - self.started_ns))
    }

    fn handle_answer(&mut self, index: usize, received_ns: u64, answer: &DecodedAnswer<'_>) {
        self.counts[usize::from(!answer.allowed)].fetch_add(1, Ordering::Relaxed);
        let word = |reason: Option<Reason>| reason.map_or("unknown", Reason::as_str).to_owned();
        let shadows = answer.details.clone().filter(|it| it.shadow && !it.allowed);
        let deniers = shadows
            .map(|it| (it.limit_name, it.reason))
            .chain((!answer.allowed).then_some((answer.limit_name, answer.reason)));
        let check = &mut self.checks[index];
        check.answer = Some(Answer {
            received_ns,
            denial: (!answer.allowed).then(|| word(answer.reason)),
            denied_by: deniers
                .filter_map(|(name, reason)| Some((*self.rule_numbers.get(name)?, word(reason))))
                .collect(),
            retry_after_ns: (!answer.allowed).then(|| answer.retry_after.to_ns()),
            delay_ns: answer.allowed.then(|| answer.delay.to_ns().min(DELAY_NS_MAX)),
            is_split: answer.freshness == Some(Freshness::Split),
        });
        if let (Some(reservation), Some(hold_ns), Some(sent_ns)) =
            (answer.reservation(), check.hold_ns, check.sent_ns)
        {
            check.slot_until_ns = Some(sent_ns.saturating_add(reservation.ttl.to_ns()));
            // The node also counts the slot while the answer and the commit travel.
            let round_trip_ns = &mut self.round_trips_ns[check.node];
            *round_trip_ns = received_ns.saturating_sub(sent_ns).min(*round_trip_ns);
            self.commits.push(Reverse((
                self.started_ns + received_ns + hold_ns.saturating_sub(*round_trip_ns),
                index,
                reservation.id,
            )));
        }
    }
}
