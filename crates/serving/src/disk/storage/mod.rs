//! Keeps the usage of long limits, the bans, the key overrides, the reservations and past denials on disk.
//!
//! Checks never wait for the disk: a thread of its own writes about once a second. No fault of the
//! disk stops the node. [`persist::journal`] decides what to write and to load.

mod denials;
mod folder;
mod listed_bans;
#[cfg(test)]
mod member_tests;
mod owed;
mod place;
mod secret;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use limiter::Limiter;
use limiter::internals::OwedTakes;
use member::Member;
use member::internals::Restored;
use parking_lot::Mutex;
use persist::HostClocks;
use persist::denials::Roster;
use persist::journal::{JournalIndex, JournalInput, JournalWriter, UsageIdentity, track};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use self::denials::DenialFile;
use self::folder::folder_of;
use self::listed_bans::BanFile;
pub use self::listed_bans::stored_bans;
pub use self::place::StoragePlace;
pub use self::secret::{check_secret, standalone_usage};
use crate::host::{clock, environment};

const LOG_TARGET: &str = "rlnode::storage";

/// A crash loses this interval, and the time that one step takes.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// How long a start waits for the folder. A node that stops frees its ports about a second before it.
const LOCK_WAIT_NS: u64 = 2_000_000_000;
const LOCK_RETRY: Duration = Duration::from_millis(20);
/// The remedy for a folder with usage that the node has not loaded.
const LOAD_OR_MOVE: &str = "stop and start the node to load that, or move those files away to keep the usage since its start";

/// The state and the counters of the storage since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageStatus {
    /// The size of the files, without those that were set aside.
    pub bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// When the files were last known to be up to date, in Unix milliseconds.
    pub saved_at_ms: u64,
    /// Attempts to open or write that failed.
    pub failures: u64,
    /// Why the latest attempt failed. `None` means that it succeeded.
    pub error: Option<String>,
    /// Files that the start could not load completely.
    pub damaged_files: u64,
    /// Records that the start dropped because the memory was full.
    pub dropped: u64,
}

/// A storage folder at the start of a node, before the limiter exists.
#[derive(Debug)]
pub struct StorageStart {
    place: StoragePlace,
    /// `None` means that the previous process still has the folder.
    index: Option<io::Result<JournalIndex>>,
}

impl StorageStart {
    /// Locks and reads the folder.
    ///
    /// # Errors
    /// Fails only if another process uses a folder that the operator has named.
    pub fn read(place: &StoragePlace) -> io::Result<Self> {
        place.adopt_renamed();
        let deadline_ns = clock::boot_ns() + LOCK_WAIT_NS;
        let is_locked = |error: &io::Error| error.kind() == ErrorKind::WouldBlock;
        loop {
            match JournalIndex::read(folder_of(place)) {
                #[expect(
                    clippy::disallowed_methods,
                    reason = "a short, bounded wait off the workers"
                )]
                Err(error) if is_locked(&error) && clock::boot_ns() < deadline_ns => {
                    std::thread::sleep(LOCK_RETRY);
                }
                Err(error) if is_locked(&error) && !place.is_default => return Err(error),
                index => return Ok(Self { index: Some(index), place: place.clone() }),
            }
        }
    }

    /// A start that gets its usage from the previous process instead of the files.
    pub fn inherit(place: StoragePlace) -> Self {
        Self { place, index: None }
    }

    /// Fails if the node could not write to a folder that the operator has named. It does not need the lock.
    pub fn check_access(&self) -> Result<(), String> {
        if self.place.is_default {
            return Ok(());
        }
        let path = self.place.path.display();
        super::folder::check_access(&self.place.path).map_err(|error| {
            format!("usage cannot be stored in `{path}`: {error}; correct `dir` in [storage]")
        })
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.place.path
    }

    /// The identity in the files, if they have any.
    pub fn identity(&self) -> Option<UsageIdentity> {
        self.index.as_ref()?.as_ref().ok()?.identity()
    }

    /// Loads the files into `limiter`.
    pub fn load(mut self, limiter: &Limiter, identity: UsageIdentity) -> (Storage, Restored) {
        let was_standalone =
            |it: UsageIdentity| it.secret.is_some() && it.fingerprint != identity.fingerprint;
        self.place.has_other_secret = self.identity().is_some_and(was_standalone)
            && standalone_usage(&self.place.path).depends_on_secret;
        let mut status = StorageStatus { saved_at_ms: clock::unix_ms(), ..Default::default() };
        let mut restored = Restored::default();
        let is_successor = self.index.is_none();
        let journal = match self.index {
            Some(Ok(index)) => {
                let clocks = read_clocks(boot_id());
                let (journal, loaded) = index.resume(limiter, identity, clocks);
                let (buckets, of_other_limits) = (limiter.usage().entries, loaded.counts.unknown);
                tracing::info!(
                    target: LOG_TARGET,
                    dir = %self.place.path.display(),
                    buckets,
                    of_other_limits,
                    "loaded usage"
                );
                restored.age_ns = loaded.age_ns.map(|ns| ns + clock::boot_ns() - clocks.boot_ns);
                restored.is_unshared = loaded.is_unshared;
                (status.damaged_files, status.dropped) =
                    (loaded.damaged_files, loaded.counts.dropped);
                status.bytes = journal.bytes().0;
                if self.place.has_other_secret {
                    // This writer leaves the files as they are, and reports them at each step.
                    JournalWriter::new(folder_of(&self.place), identity)
                } else {
                    journal
                }
            }
            Some(Err(error)) => {
                record_failure(&mut status, &self.place, &error);
                track(limiter, clock::node_ns());
                JournalWriter::new(folder_of(&self.place), identity)
            }
            None => JournalWriter::taking_over(folder_of(&self.place), identity),
        };
        let (stop, stopped) = mpsc::sync_channel(1);
        let writer = Mutex::new(Some(StorageWriter { journal, stopped, is_successor }));
        (Storage { place: self.place, status: Mutex::new(status), writer, stop }, restored)
    }
}

/// The storage of a running node.
#[derive(Debug)]
pub struct Storage {
    place: StoragePlace,
    status: Mutex<StorageStatus>,
    /// What the thread takes when it starts.
    writer: Mutex<Option<StorageWriter>>,
    stop: mpsc::SyncSender<StopRequest>,
}

#[derive(Debug)]
struct StopRequest {
    owed: OwedTakes,
    /// The thread drops this when it has released the folder.
    _done: oneshot::Sender<()>,
}

impl Storage {
    /// Returns a copy of the current status.
    pub fn status(&self) -> StorageStatus {
        self.status.lock().clone()
    }

    /// Fails while the folder has usage that only a new start can load.
    pub fn check_loaded(&self) -> io::Result<()> {
        let error = self.status().error.filter(|it| it.ends_with(LOAD_OR_MOVE));
        error.map_or(Ok(()), |it| Err(io::Error::other(it)))
    }

    /// Returns the writer, the first time. The caller must give it a thread.
    pub fn take_writer(&self) -> Option<StorageWriter> {
        self.writer.lock().take()
    }

    /// Saves the last changes and the `owed` takes, and releases the folder.
    pub async fn finish(&self, owed: OwedTakes) {
        let (done, is_done) = oneshot::channel();
        if self.writer.lock().is_none()
            && self.stop.try_send(StopRequest { owed, _done: done }).is_ok()
        {
            // An error means that the thread has ended.
            let _ = is_done.await;
        }
    }

    fn record(&self, journal: &JournalWriter, outcome: io::Result<()>) {
        let mut status = self.status.lock();
        (status.bytes, status.written_bytes) = journal.bytes();
        if let Err(error) = outcome {
            return record_failure(&mut status, &self.place, &error);
        }
        status.saved_at_ms = clock::unix_ms();
        if status.error.take().is_some() {
            tracing::info!(target: LOG_TARGET, dir = %self.place.path.display(), "usage is stored again");
        }
    }
}

/// Writes the journal about once a second.
#[derive(Debug)]
pub struct StorageWriter {
    journal: JournalWriter,
    stopped: mpsc::Receiver<StopRequest>,
    /// This process has taken over from a running one.
    is_successor: bool,
}

impl StorageWriter {
    /// Writes the usage of `limiter` until [`Storage::finish`]. This blocks the thread.
    pub fn run(
        self,
        storage: &Storage,
        limiter: &Limiter,
        member: Option<&Member>,
        roster: &Mutex<Roster>,
    ) {
        let (Self { mut journal, stopped, is_successor }, boot_id) = (self, boot_id());
        roster.lock().own = member.map(|it| it.status().cluster.node.clone());
        let mut denials = DenialFile::new(&storage.place.path, limiter, roster, is_successor);
        let mut bans = BanFile::default();
        // Only a step that has succeeded shows that the folder belongs to this process.
        let mut has_folder = false;
        // The journal reads the clocks all through a step, so the member sees its work as it goes.
        let read_clocks = &move || {
            member.inspect(|it| it.note_storage_work());
            read_clocks(boot_id)
        };
        let input = || {
            let is_unshared = member.is_some_and(Member::has_unshared_usage);
            JournalInput { limiter, is_unshared, read_clocks }
        };
        if let Err(error) = owed::load(&storage.place, limiter, read_clocks()) {
            storage.status.lock().damaged_files += 1;
            tracing::warn!(
                target: LOG_TARGET,
                dir = %storage.place.path.display(),
                %error,
                "the file `owed` cannot be used, so exact limits lack the last changes before the stop"
            );
        }
        let done = loop {
            let started_ns = clock::boot_ns();
            // A new frame would hide from the next start how old the usage of a starting member is.
            if member.is_none_or(Member::has_started) {
                let outcome = journal.step(input());
                has_folder = outcome.is_ok();
                if has_folder {
                    bans.step(&storage.place, limiter);
                }
                storage.record(&journal, outcome);
            }
            if has_folder {
                denials.step(read_clocks());
            }
            let took = Duration::from_nanos(clock::boot_ns() - started_ns);
            match stopped.recv_timeout(STEP_INTERVAL.saturating_sub(took)) {
                Err(RecvTimeoutError::Timeout) => {}
                done => break done,
            }
        };
        if let Ok(request) = &done {
            owed::save(&storage.place, limiter, &request.owed, read_clocks());
        }
        if has_folder {
            bans.step(&storage.place, limiter);
            denials.finish(read_clocks());
        }
        if let Err(error) = journal.finish(input()) {
            tracing::error!(
                target: LOG_TARGET,
                dir = %storage.place.path.display(),
                %error,
                "the last usage was not stored"
            );
        }
        drop((journal, done));
    }
}

/// Counts a failure, and logs it unless it is the same as the one before.
fn record_failure(status: &mut StorageStatus, place: &StoragePlace, error: &io::Error) {
    let with_secret =
        format!("it is that of a standalone node, so {}; then {LOAD_OR_MOVE}", secret::TAKE_OVER);
    let remedy = match error.kind() {
        ErrorKind::AlreadyExists if place.has_other_secret => &with_secret,
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem if place.is_default => {
            "let the node's user read and write it, set `dir` in [storage], or write `storage = false`"
        }
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            "let the node's user read and write it"
        }
        ErrorKind::AlreadyExists => LOAD_OR_MOVE,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => "make room",
        _ => "fix that, or set `dir` in [storage] to another folder",
    };
    let error = format!("usage cannot be stored in `{}`: {error}; {remedy}", place.path.display());
    if status.error.as_ref() != Some(&error) {
        tracing::error!(target: LOG_TARGET, "{error}");
    }
    status.failures += 1;
    status.error = Some(error);
}

fn read_clocks(boot_id: u64) -> HostClocks {
    HostClocks { boot_id, boot_ns: clock::boot_ns(), unix_ns: clock::unix_ns() }
}

fn boot_id() -> u64 {
    let id = environment::boot_id().unwrap_or_default();
    u64::from_le_bytes(*id.first_chunk().expect("the id has 16 bytes"))
}
