//! Calls the real journal and the real handover in the order in which the server does.

use cluster::Restored;
use limiter::Limiter;
use persist::HostClocks;
use persist::handover::{UsageList, UsageReceiver, UsageSender};
use persist::journal::{JournalFolder, JournalIndex, JournalInput, JournalWriter, UsageIdentity};

use super::folder::SimFolder;
use crate::fingerprint::digest;
use crate::process::SimProcess;

/// The storage of one process.
pub(super) struct SimStorage {
    journal: JournalWriter,
    identity: UsageIdentity,
}

impl SimStorage {
    /// Loads `folder` into `limiter`. An empty folder gets the id `new_id`.
    pub(super) fn start(
        (folder, new_id): (&SimFolder, u64),
        limiter: &Limiter,
        clocks: HostClocks,
    ) -> (Self, Restored) {
        folder.recover();
        let index =
            JournalIndex::read(JournalFolder::new(folder.clone())).expect("the lock is free");
        let folder = index.identity().map_or(new_id, |it| it.folder);
        let identity = UsageIdentity { folder, fingerprint: limiter.fingerprint(), secret: None };
        let (journal, loaded) = index.resume(limiter, identity, clocks);
        let restored = Restored { age_ns: loaded.age_ns, is_unshared: loaded.is_unshared };
        (Self { journal, identity }, restored)
    }

    /// The storage of this process's successor, which does not read `folder`.
    pub(super) fn inherit(self, folder: &SimFolder, is_unshared: bool) -> (Self, Restored) {
        let journal = JournalWriter::taking_over(JournalFolder::new(folder.clone()), self.identity);
        let restored = Restored { age_ns: Some(0), is_unshared };
        (Self { journal, ..self }, restored)
    }

    /// Saves what has changed. Returns whether the disk took all of it.
    pub(super) fn step(&mut self, process: &SimProcess, clocks: HostClocks) -> bool {
        let (limiter, is_unshared) = (&*process.limiter, process.cluster.has_unshared_usage());
        self.journal.step(JournalInput { limiter, is_unshared, read_clocks: &|| clocks }).is_ok()
    }

    pub(super) fn finish(&mut self, limiter: &Limiter, is_unshared: bool, clocks: HostClocks) {
        let input = JournalInput { limiter, is_unshared, read_clocks: &|| clocks };
        self.journal.finish(input).expect("only a crash makes the disk fail");
    }
}

/// A restart whose new process already answers checks.
pub(super) struct SimHandover {
    pub(super) successor: SimProcess,
    sender: UsageSender,
    receiver: UsageReceiver,
    /// The kind and the digest of each list that the successor has got.
    pub(super) traffic: Vec<u64>,
}

impl SimHandover {
    /// Copies the usage of `old`, and lets `successor` take over.
    pub(super) fn begin(old: &Limiter, successor: SimProcess, boot_ns: u64) -> Self {
        let (mut receiver, mut lists) = (UsageReceiver::new(old.fingerprint()), Vec::new());
        receiver.catch_up(&successor.limiter, boot_ns, true);
        let sender = UsageSender::begin(old, boot_ns, &mut lists);
        let mut handover = Self { successor, sender, receiver, traffic: Vec::new() };
        handover.deliver(boot_ns, &lists);
        handover.send_changes(old, boot_ns);
        handover.receiver.catch_up(&handover.successor.limiter, boot_ns, true);
        old.ledger().pause();
        handover.receiver.take_over(&handover.successor.limiter, boot_ns);
        handover
    }

    /// Copies the last usage and the history, after `old` has left its cluster.
    pub(super) fn end(&mut self, old: &Limiter, boot_ns: u64) {
        self.send_changes(old, boot_ns);
        let (mut next, mut lists) = (Some(0), Vec::new());
        while let Some(from) = next {
            next = UsageSender::next_history(old, boot_ns, from, &mut lists);
        }
        self.deliver(boot_ns, &lists);
        self.receiver.end_history(&self.successor.limiter, boot_ns);
    }

    fn send_changes(&mut self, old: &Limiter, boot_ns: u64) {
        let mut lists = Vec::new();
        while self.sender.next_changes(old, boot_ns, &mut lists).is_none() {}
        self.deliver(boot_ns, &lists);
    }

    fn deliver(&mut self, boot_ns: u64, lists: &[UsageList]) {
        for list in lists {
            self.traffic.extend([list.kind.into(), digest(&list.payload)]);
            self.receiver
                .receive(&self.successor.limiter, boot_ns, list)
                .expect("the list is whole");
        }
    }
}
