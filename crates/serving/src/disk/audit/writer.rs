//! The thread that writes the audit files, so that no other thread waits for the disk.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;
use std::{io, thread};

use config::AuditSettings;
use limiter::internals::{Spend, unknown_variant};
use limiter::{Plan, Quota, Rate};
use tokio::sync::oneshot;

use super::block::append_block;
use super::files::{AuditFileOwner, AuditFileSet};
use super::record::{
    AuditRecord, Begin, ClusterStateRecord, Gap, LimitRecord, OtherRecord, Removed, SpanRecord,
};
use super::recorder::{AuditCounters, AuditReceiver, QUEUE_LEN, WriterCommand};
use crate::host::log::Throttle;

const LOG_TARGET: &str = "rlnode::audit::writer";

/// How often the writer polls the spend queue.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum age of an unwritten block that has spends. It bounds the loss in a crash.
const FLUSH_AFTER_NS: u64 = 1_000_000_000;
/// The writer emits an empty block after this time, to show that the node was up but idle.
const IDLE_AFTER_NS: u64 = 10_000_000_000;
/// The writer flushes a block when its records reach this size.
const BLOCK_BYTES: usize = 32 << 10;
/// Time after a failure before a file is opened again.
const RETRY_AFTER_NS: u64 = 1_000_000_000;
/// Name of the thread, as process tools show it.
const THREAD_NAME: &str = "rlnode-audit";

/// The writer's clocks, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// See [`crate::host::clock::boot_ns`].
    pub now_ns: fn() -> u64,
    /// See [`crate::host::clock::unix_ns`].
    pub wall_ns: fn() -> u64,
    /// How far the limiter's clock is ahead of `now_ns`.
    pub head_start_ns: u64,
}

/// The audit could not start.
#[derive(Debug, thiserror::Error)]
#[error("the folder `{dir}` of [audit] cannot be used: {error}; create it, or change `dir`")]
pub struct AuditError {
    dir: PathBuf,
    error: io::Error,
}

impl AuditError {
    /// The `error` that occurred in the folder of `settings`.
    pub fn new(settings: &AuditSettings, error: io::Error) -> Self {
        Self { dir: settings.dir.clone(), error }
    }
}

/// Starts the thread that writes the spends from `receiver`. `begin` is the header of every file,
/// and the writer fills in its `file`. The thread exits on command or when the senders are dropped.
///
/// # Errors
/// The folder cannot be created or read, or the thread cannot be spawned.
pub fn start(
    settings: &AuditSettings,
    begin: Begin,
    plan: &Plan,
    receiver: AuditReceiver,
    clocks: Clocks,
) -> Result<(), AuditError> {
    let writer = AuditWriter::new(settings, begin, plan, receiver, clocks);
    let spawned = writer.and_then(|writer| {
        thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(move || writer.run())
    });
    // The thread needs no join: it acknowledges the finish command and exits with its queues.
    spawned.map(drop).map_err(|error| AuditError::new(settings, error))
}

/// Writes one node's files.
#[derive(Debug)]
pub struct AuditWriter {
    begin: Begin,
    /// The definition of each counting rule, by rule number.
    limits: Vec<Option<AuditRecord>>,
    /// Whether the current file contains the definition, by rule number.
    is_defined: Vec<bool>,
    receiver: AuditReceiver,
    clocks: Clocks,
    files: AuditFileSet,
    block: PendingBlock,
    /// The spends lost since the last written block.
    gap: Option<Gap>,
    dropped_reported: u64,
    state: Option<ClusterStateRecord>,
    /// The time of the last state received, whether or not it was written.
    last_state_ns: u64,
    /// The number of this incarnation's last removed file, or 0.
    removed_to: u64,
    retry_at_ns: u64,
    polled_ns: u64,
    throttle: Throttle,
}

/// Records that are not in a file yet.
#[derive(Debug, Default)]
struct PendingBlock {
    is_begun: bool,
    from_ns: u64,
    spends: u64,
    records: Vec<u8>,
    /// The gap that this block reports. It is carried over if the write fails.
    gap: Option<Gap>,
}

impl AuditWriter {
    /// Creates a writer, which opens its first file when it begins a block.
    ///
    /// # Errors
    /// The folder cannot be created or listed.
    pub fn new(
        settings: &AuditSettings,
        begin: Begin,
        plan: &Plan,
        receiver: AuditReceiver,
        clocks: Clocks,
    ) -> io::Result<Self> {
        let started_s = (clocks.wall_ns)() / 1_000_000_000;
        let owner =
            AuditFileOwner { node: begin.node.clone(), started_s, incarnation: begin.incarnation };
        let files = AuditFileSet::new(&settings.dir, owner, settings.max_bytes)?;
        let limits = limit_records(plan);
        let now_ns = (clocks.now_ns)();
        let block = PendingBlock { from_ns: now_ns, ..PendingBlock::default() };
        let begin = Begin { sample: receiver.sample.to_one_in(), ..begin };
        Ok(Self {
            begin,
            is_defined: vec![false; limits.len()],
            limits,
            receiver,
            clocks,
            files,
            block,
            gap: None,
            dropped_reported: 0,
            state: None,
            last_state_ns: now_ns,
            removed_to: 0,
            retry_at_ns: 0,
            polled_ns: now_ns,
            throttle: Throttle::default(),
        })
    }

    fn run(mut self) {
        loop {
            let command = self.receiver.commands.recv_timeout(POLL_INTERVAL);
            self.refresh_limits();
            match command {
                Ok(WriterCommand::State(state)) => self.handle_state(state),
                // This command only wakes the thread.
                Ok(WriterCommand::Limits) => {}
                Ok(WriterCommand::Finish(done)) => return self.finish(Some(done)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return self.finish(None),
            }
            self.poll();
        }
    }

    /// Switches to the new limits, if there are any.
    fn refresh_limits(&mut self) {
        let Some(plan) = self.receiver.limits.lock().take() else { return };
        // Drain the queue first: all but its newest spends belong to the previous limits.
        self.poll();
        self.limits = limit_records(&plan);
        self.is_defined = vec![false; self.limits.len()];
    }

    /// Drains the spend queue, and writes the block if it is due.
    pub fn poll(&mut self) {
        // Read the clock first, so that the queue already has the spends made before `now_ns`.
        let now_ns = (self.clocks.now_ns)();
        // The loop is bounded, so that a busy node cannot starve the flush below.
        for _ in 0..QUEUE_LEN {
            let Ok(spend) = self.receiver.spends.try_recv() else { break };
            let at_ns = spend.at_ns.saturating_sub(self.clocks.head_start_ns);
            self.handle_spend(Spend { at_ns, ..spend }, now_ns);
        }
        let dropped = self.receiver.counts.dropped.load(Ordering::Relaxed);
        if dropped > self.dropped_reported {
            self.widen_gap(self.polled_ns, now_ns, dropped - self.dropped_reported);
            self.dropped_reported = dropped;
        }
        self.polled_ns = now_ns;
        let age_ns = now_ns.saturating_sub(self.block.from_ns);
        let is_due = age_ns >= if self.block.spends > 0 { FLUSH_AFTER_NS } else { IDLE_AFTER_NS };
        if is_due || self.gap.is_some() {
            self.begin_block(now_ns);
            self.flush(now_ns);
        }
    }

    /// Writes the pending records and the end mark, then notifies `done`.
    pub fn finish(mut self, done: Option<oneshot::Sender<()>>) {
        self.poll();
        let now_ns = (self.clocks.now_ns)();
        self.begin_block(now_ns);
        AuditRecord::End.append(&mut self.block.records);
        self.flush(now_ns);
        if let Some(done) = done {
            // The caller may have stopped waiting.
            let _ = done.send(());
        }
    }

    /// Records which members the node reaches.
    pub fn handle_state(&mut self, observed: ClusterStateRecord) {
        let since_ns = std::mem::replace(&mut self.last_state_ns, observed.at_ns);
        let state = ClusterStateRecord { since_ns, ..observed };
        let has_changed = self.state.as_ref().is_none_or(|last| {
            (last.members, last.reached) != (state.members, state.reached)
                || (last.splits, last.joins) != (state.splits, state.joins)
                || last
                    .peers
                    .iter()
                    .map(|peer| peer.incarnation)
                    .ne(state.peers.iter().map(|p| p.incarnation))
        });
        let is_old =
            |last: &ClusterStateRecord| state.at_ns.saturating_sub(last.at_ns) >= IDLE_AFTER_NS;
        if (has_changed || self.state.as_ref().is_some_and(is_old)) && self.begin_block(state.at_ns)
        {
            AuditRecord::State(state.clone()).append(&mut self.block.records);
            self.state = Some(state);
        }
    }

    fn handle_spend(&mut self, spend: Spend, now_ns: u64) {
        if !self.begin_block(now_ns) {
            return self.lose(Gap { from_ns: spend.at_ns, until_ns: now_ns, spends: 1 });
        }
        let rule_number = usize::from(spend.rule_number);
        // Around a reload, a spend may have a rule number that the writer's limits lack.
        if let Some(is_defined) = self.is_defined.get_mut(rule_number)
            && !std::mem::replace(is_defined, true)
            && let Some(limit) = &self.limits[rule_number]
        {
            limit.append(&mut self.block.records);
        }
        AuditRecord::Spend(spend).append(&mut self.block.records);
        self.block.spends += 1;
        if self.block.records.len() >= BLOCK_BYTES {
            self.flush(now_ns);
        }
    }

    /// Begins a block if necessary, rotating a full file. Returns false if no file can be opened.
    fn begin_block(&mut self, now_ns: u64) -> bool {
        if self.block.is_begun {
            return true;
        }
        if !self.files.is_open() {
            if now_ns < self.retry_at_ns {
                return false;
            }
            match self.files.open_next() {
                Ok((file, removed)) => {
                    self.is_defined.fill(false);
                    AuditCounters::add(&self.receiver.counts.removed, removed.len() as u64);
                    AuditRecord::Begin(Begin { file, ..self.begin.clone() })
                        .append(&mut self.block.records);
                    for Removed { incarnation, file } in removed {
                        if incarnation == self.begin.incarnation {
                            self.removed_to = file;
                        } else {
                            AuditRecord::Removed(Removed { incarnation, file })
                                .append(&mut self.block.records);
                        }
                    }
                    if self.removed_to > 0 {
                        let (incarnation, file) = (self.begin.incarnation, self.removed_to);
                        AuditRecord::Removed(Removed { incarnation, file })
                            .append(&mut self.block.records);
                    }
                    // Repeat the cluster state, so that each file is readable on its own.
                    if let Some(state) = self.state.clone() {
                        AuditRecord::State(state).append(&mut self.block.records);
                    }
                }
                Err(error) => {
                    self.fail(now_ns, &error);
                    return false;
                }
            }
        }
        self.block.is_begun = true;
        if let Some(gap) = self.gap.take() {
            AuditRecord::Gap(gap).append(&mut self.block.records);
            self.block.gap = Some(gap);
        }
        true
    }

    /// Writes the block, if there is one.
    fn flush(&mut self, now_ns: u64) {
        if !self.block.is_begun {
            return;
        }
        let next = PendingBlock { from_ns: now_ns, ..PendingBlock::default() };
        let block = std::mem::replace(&mut self.block, next);
        let wall_ns = (self.clocks.wall_ns)();
        let span = SpanRecord { from_ns: block.from_ns, until_ns: now_ns, wall_ns };
        let mut records = Vec::with_capacity(block.records.len() + 32);
        AuditRecord::Span(span).append(&mut records);
        records.extend_from_slice(&block.records);
        let mut bytes = Vec::with_capacity(records.len() + 8);
        append_block(&mut bytes, &records);
        match self.files.write(&bytes) {
            Ok(()) => AuditCounters::add(&self.receiver.counts.recorded, block.spends),
            Err(error) => {
                self.fail(now_ns, &error);
                if let Some(gap) = block.gap {
                    self.widen_gap(gap.from_ns, gap.until_ns, gap.spends);
                }
                // Even an empty block leaves a gap: a reader cannot know that it was empty.
                self.lose(Gap { from_ns: block.from_ns, until_ns: now_ns, spends: block.spends });
                // Forget the state, so that the writer records the next one even if it is
                // unchanged.
                self.state = None;
            }
        }
        self.receiver.counts.bytes.store(self.files.bytes(), Ordering::Relaxed);
    }

    fn lose(&mut self, gap: Gap) {
        AuditCounters::add(&self.receiver.counts.unwritten, gap.spends);
        self.widen_gap(gap.from_ns, gap.until_ns, gap.spends);
    }

    fn widen_gap(&mut self, from_ns: u64, until_ns: u64, spends: u64) {
        let gap = self.gap.unwrap_or(Gap { from_ns, until_ns, spends: 0 });
        self.gap = Some(Gap {
            from_ns: gap.from_ns.min(from_ns),
            until_ns: gap.until_ns.max(until_ns),
            spends: gap.spends.saturating_add(spends),
        });
    }

    fn fail(&mut self, now_ns: u64, error: &io::Error) {
        self.retry_at_ns = now_ns.saturating_add(RETRY_AFTER_NS);
        AuditCounters::add(&self.receiver.counts.failures, 1);
        if self.throttle.pass(now_ns).is_some() {
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                "the audit cannot be written: it will have a gap; checks continue"
            );
        }
    }
}

/// Returns the definitions of the rules in `plan`, by rule number.
fn limit_records(plan: &Plan) -> Vec<Option<AuditRecord>> {
    let mut records = Vec::new();
    for rule in plan.rules().iter().chain(plan.plan_rules()) {
        let rule_number = usize::from(rule.rule_number());
        if records.len() <= rule_number {
            records.resize_with(rule_number + 1, || None);
        }
        records[rule_number] = limit_record(plan, rule);
    }
    records
}

/// Returns the definition of `rule`, or `None` if it counts nothing.
#[deny(clippy::wildcard_enum_match_arm)]
fn limit_record(plan: &Plan, rule: &limiter::internals::Rule) -> Option<AuditRecord> {
    let rule_number = rule.rule_number();
    let (id, name) = (rule.id(), rule.label().to_owned());
    // The rule for per-request limits has no entry in the configuration.
    let limit = plan.limits().get(rule.at().limit);
    let shadow = limit.is_some_and(|limit| limit.is_shadow());
    let fast = false;
    Some(match *rule.quota() {
        Quota::Deny | Quota::Unlimited => return None,
        _ if rule.counted_event().is_some() => {
            let algorithm = "count".to_owned();
            AuditRecord::Other(OtherRecord { rule_number, id, shadow, fast, algorithm, name })
        }
        // An audit adds up the records of all nodes.
        _ if rule.is_per_node() => {
            let algorithm = "per_node".to_owned();
            AuditRecord::Other(OtherRecord { rule_number, id, shadow, fast, algorithm, name })
        }
        // The limit's own rate would misjudge its customers.
        _ if rule.customers().is_some() || rule.has_named_plans() => {
            let algorithm = "customers".to_owned();
            AuditRecord::Other(OtherRecord { rule_number, id, shadow, fast, algorithm, name })
        }
        Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
            let Rate { count, period_ns } = rate;
            AuditRecord::Limit(LimitRecord {
                rule_number,
                id,
                count,
                period_ns,
                burst,
                shadow,
                fast,
                name,
                leeway: rule.leeway(),
            })
        }
        Quota::FixedWindow { .. }
        | Quota::SlidingWindow { .. }
        | Quota::SlidingLog { .. }
        | Quota::Concurrency { .. }
        | Quota::Carried => {
            let algorithm =
                rule.quota().algorithm().expect("a counting quota has an algorithm").to_owned();
            AuditRecord::Other(OtherRecord { rule_number, id, shadow, fast, algorithm, name })
        }
        _ => unknown_variant(),
    })
}
