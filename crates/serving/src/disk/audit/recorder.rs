//! Samples spends on the deciding threads and queues them for the writer without blocking.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use config::KeySample;
use limiter::Plan;
use limiter::internals::{Spend, Witness};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::record::ClusterStateRecord;

/// Capacity of the spend queue: 1.3 million spends per second at the writer's polling interval. The
/// recorder drops and counts any excess.
pub const QUEUE_LEN: usize = 65_536;
/// Capacity of the command queue. If a cluster state does not fit, a later one replaces it.
const COMMAND_QUEUE_LEN: usize = 64;

/// The counters of the audit since the node started.
#[derive(Debug, Default)]
pub struct AuditCounters {
    /// Sampled spends written to files.
    pub recorded: AtomicU64,
    /// Sampled spends lost because the queue was full.
    pub dropped: AtomicU64,
    /// Sampled spends lost because their block could not be written.
    pub unwritten: AtomicU64,
    /// Times that a file could not be opened or written.
    pub failures: AtomicU64,
    /// Files removed to keep within the bound.
    pub removed: AtomicU64,
    /// Bytes of the files of this node.
    pub bytes: AtomicU64,
}

impl AuditCounters {
    pub(super) fn add(counter: &AtomicU64, by: u64) {
        counter.fetch_add(by, Ordering::Relaxed);
    }
}

/// The sending end of the spend queue. The limiter calls it on the hot path.
#[derive(Debug)]
pub struct Recorder {
    sample: KeySample,
    spends: SyncSender<Spend>,
    counts: Arc<AuditCounters>,
}

impl Witness for Recorder {
    fn handle_spend(&self, spend: Spend) {
        // The writer polls this queue and never blocks on it, so a send never pays for a wakeup.
        if self.sample.takes(spend.hash) && self.spends.try_send(spend).is_err() {
            AuditCounters::add(&self.counts.dropped, 1);
        }
    }
}

/// A command for the writer thread.
#[derive(Debug)]
pub(super) enum WriterCommand {
    /// Record the node's current view of its cluster.
    State(ClusterStateRecord),
    /// The active limits changed: see [`AuditReceiver::limits`].
    Limits,
    /// Write the pending records, acknowledge, and exit.
    Finish(oneshot::Sender<()>),
}

/// The writer's ends of the queues.
#[derive(Debug)]
pub struct AuditReceiver {
    pub(super) sample: KeySample,
    /// The sampled usage, in the order of its arrival.
    pub spends: Receiver<Spend>,
    pub(super) commands: Receiver<WriterCommand>,
    /// The active limits, if the writer does not have them yet.
    pub(super) limits: Arc<Mutex<Option<Arc<Plan>>>>,
    pub(super) counts: Arc<AuditCounters>,
}

/// The node's handle to its audit.
#[derive(Debug)]
pub struct AuditHandle {
    recorder: Arc<Recorder>,
    commands: SyncSender<WriterCommand>,
    limits: Arc<Mutex<Option<Arc<Plan>>>>,
    counts: Arc<AuditCounters>,
}

impl AuditHandle {
    /// Creates an audit of `sample`, and the receiving ends for its writer.
    pub fn new(sample: KeySample) -> (Self, AuditReceiver) {
        let (spends, spends_end) = sync_channel(QUEUE_LEN);
        let (commands, commands_end) = sync_channel(COMMAND_QUEUE_LEN);
        let (counts, limits) = (Arc::<AuditCounters>::default(), Arc::default());
        let receiver = AuditReceiver {
            sample,
            spends: spends_end,
            commands: commands_end,
            limits: Arc::clone(&limits),
            counts: Arc::clone(&counts),
        };
        let recorder = Arc::new(Recorder { sample, spends, counts: Arc::clone(&counts) });
        (Self { recorder, commands, limits, counts }, receiver)
    }

    /// Returns the observer that the limiter notifies of each spend.
    pub fn observer(&self) -> Arc<dyn Witness> {
        Arc::clone(&self.recorder) as Arc<dyn Witness>
    }

    /// The counters since the node started.
    pub fn counts(&self) -> &AuditCounters {
        &self.counts
    }

    /// Which keys it records.
    pub fn sample(&self) -> KeySample {
        self.recorder.sample
    }

    /// Sends the node's current view of its cluster to the writer.
    pub fn handle_state(&self, state: ClusterStateRecord) {
        // If the queue is full of states, one more adds nothing.
        let _ = self.commands.try_send(WriterCommand::State(state));
    }

    /// Sends new limits to the writer. They are already active, so the writer may attribute the
    /// first few spends to the previous limits.
    pub fn handle_limits(&self, plan: Arc<Plan>) {
        *self.limits.lock() = Some(plan);
        // If the queue is full, the writer finds the limits when it receives its next command.
        let _ = self.commands.try_send(WriterCommand::Limits);
    }

    /// Waits until the writer has written everything. Returns at once if the writer has exited or
    /// its command queue is full.
    pub async fn finish(&self) {
        let (done, finished) = oneshot::channel();
        if self.commands.try_send(WriterCommand::Finish(done)).is_ok() {
            // An error means that the writer has exited, so there is nothing to wait for.
            let _ = finished.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use limiter::Unmatched;
    use limiter::internals::SpendKind;

    use super::*;

    fn spend(hash: u64) -> Spend {
        Spend { at_ns: 1, rule_number: 0, hash, kind: SpendKind::Check, units: 1 }
    }

    #[test]
    fn a_sample_has_the_expected_size_and_is_a_subset_of_denser_ones() {
        let hashes = || (0..1 << 20).map(|i: u64| i.wrapping_mul(0x2545_f491_4f6c_dd1d));
        assert!(hashes().all(|hash| KeySample::one_in(1).takes(hash)));
        for one_in in [2, 64, 1_000] {
            let taken = hashes().filter(|hash| KeySample::one_in(one_in).takes(*hash)).count();
            let expected = (1 << 20) / one_in as usize;
            assert!(taken.abs_diff(expected) < expected / 5 + 2, "{taken} of 1/{one_in}");
        }
        let larger = KeySample::one_in(3);
        assert!(
            hashes().filter(|hash| KeySample::one_in(64).takes(*hash)).all(|h| larger.takes(h))
        );
    }

    #[test]
    fn a_full_queue_drops_and_counts_and_does_not_wait() {
        let (audit, receiver) = AuditHandle::new(KeySample::one_in(1));
        let observer = audit.observer();
        (0..QUEUE_LEN as u64 + 5).for_each(|hash| observer.handle_spend(spend(hash)));
        assert_eq!(audit.counts().dropped.load(Ordering::Relaxed), 5);
        assert_eq!(receiver.spends.try_iter().count(), QUEUE_LEN);
        drop(receiver);
        observer.handle_spend(spend(1));
        assert_eq!(audit.counts().dropped.load(Ordering::Relaxed), 6);
    }

    #[test]
    fn a_change_of_limits_does_not_wait_for_a_stalled_writer() {
        let plan = || Arc::new(Plan::compile(Vec::new(), Unmatched::Allow).expect("a plan"));
        let (audit, receiver) = AuditHandle::new(KeySample::one_in(1));
        let (done, is_done) = sync_channel(0);
        let last = plan();
        std::thread::spawn({
            let last = Arc::clone(&last);
            move || {
                (0..2 * COMMAND_QUEUE_LEN).for_each(|_| audit.handle_limits(plan()));
                audit.handle_limits(last);
                done.send(()).expect("the test waits");
            }
        });
        is_done.recv_timeout(Duration::from_secs(30)).expect("it does not wait");
        let limits = receiver.limits.lock().take().expect("new limits");
        assert!(Arc::ptr_eq(&limits, &last), "the writer takes the active limits");
    }

    #[tokio::test]
    async fn finish_returns_if_the_writer_has_exited() {
        let (audit, receiver) = AuditHandle::new(KeySample::one_in(1));
        drop(receiver);
        audit.handle_state(ClusterStateRecord::default());
        audit.finish().await;
    }
}
