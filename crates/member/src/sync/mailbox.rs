//! The messages and the state that member handles share with the sync thread.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cluster::{ForgetError, Readiness};
use limiter::internals::{BlockedKey, BucketId};
use limiter::{Limiter, Operated, OperationError};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::grant::OwnedGrant;
use super::places::WaitingPlace;
use super::renewal::RenewError;
use crate::exact::ExactLinks;
use crate::query::PeerQuery;
use crate::settings::Clock;
use crate::status::Status;
use crate::tls::{Credentials, TlsTrust};

/// The capacity of the command queue. Only operators and shutdown send commands.
pub(crate) const COMMANDS_MAX: usize = 64;

/// The capacity of the queue of deferred checks. Each has a place, so it never overflows.
pub(crate) const WAITERS_MAX: usize = cluster::DEFERRED_CHECKS_MAX;

/// A deferred check to wake when its bucket is acknowledged.
#[derive(Debug)]
pub(crate) struct AckWaiter {
    pub(crate) bucket: BucketId,
    /// [`MemberShared::progress`] before the check was last tried.
    pub(crate) seen: u64,
    pub(crate) waker: oneshot::Sender<()>,
    pub(crate) place: WaitingPlace,
}

impl AckWaiter {
    pub(super) fn wake(self) {
        // The check may need the place again at once.
        drop(self.place);
        let _ = self.waker.send(());
    }
}

/// A linked peer, and its reply to a query.
#[derive(Debug)]
pub(crate) struct AskedPeer {
    pub(crate) name: String,
    pub(crate) reply: oneshot::Receiver<Bytes>,
}

#[derive(Debug)]
pub(crate) enum SyncCommand {
    AskPeers {
        body: Vec<u8>,
        reply: oneshot::Sender<Vec<AskedPeer>>,
    },
    Forget {
        node: String,
        reply: oneshot::Sender<Result<(), ForgetError>>,
    },
    /// Replaces the configured peers.
    SetPeers {
        peers: Vec<String>,
        reply: oneshot::Sender<()>,
    },
    SetForgetIsolatedAfter {
        after_ns: Option<u64>,
        reply: oneshot::Sender<()>,
    },
    Grant {
        grant: OwnedGrant,
        reply: oneshot::Sender<Result<Operated, OperationError>>,
    },
    EndBlocks {
        keys: Vec<BlockedKey>,
        reply: oneshot::Sender<Result<Vec<BlockedKey>, OperationError>>,
    },
    Renew {
        credentials: Box<Credentials>,
        reply: oneshot::Sender<Result<(), RenewError>>,
    },
    Leave {
        reply: oneshot::Sender<()>,
    },
    /// Refreshes the status and returns it.
    Status {
        reply: oneshot::Sender<Arc<Status>>,
    },
}

#[derive(Debug)]
pub(crate) struct MemberShared {
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) clock: Clock,
    /// Wakes the sync thread for an early flush or an operator command.
    pub(crate) flush: Notify,
    readiness: watch::Sender<Readiness>,
    has_started: AtomicBool,
    has_unshared_usage: AtomicBool,
    has_late_checks: AtomicBool,
    /// The CPU time of the thread that stores the usage.
    storage_cpu_ns: AtomicU64,
    status: Mutex<Arc<Status>>,
    /// The certificates in use.
    pub(crate) trust: Mutex<TlsTrust>,
    /// Set before the member starts.
    pub(crate) credentials: Mutex<Option<Credentials>>,
    /// Takes the queries of peers, if the program serves them.
    pub(crate) query_server: OnceLock<mpsc::Sender<PeerQuery>>,
    pub(crate) exact_links: ExactLinks,
    progress: AtomicU64,
    deferrals_refused: AtomicU64,
}

impl MemberShared {
    pub(crate) fn new(limiter: Arc<Limiter>, clock: Clock, status: Status) -> Self {
        Self {
            limiter,
            clock,
            flush: Notify::new(),
            has_started: (status.cluster.readiness != Readiness::Starting).into(),
            has_unshared_usage: true.into(),
            has_late_checks: false.into(),
            storage_cpu_ns: AtomicU64::new(0),
            readiness: watch::Sender::new(status.cluster.readiness),
            status: Mutex::new(Arc::new(status)),
            trust: Mutex::default(),
            credentials: Mutex::default(),
            query_server: OnceLock::new(),
            exact_links: ExactLinks::default(),
            progress: AtomicU64::new(0),
            deferrals_refused: AtomicU64::new(0),
        }
    }

    /// Counts the events that may have acknowledged a bucket. A check that was tried before the
    /// latest event may have missed its wake-up.
    pub(crate) fn progress(&self) -> u64 {
        self.progress.load(Ordering::SeqCst)
    }

    /// Records an event that may acknowledge buckets. The sync thread never registers a waiter in
    /// the middle of an event, so it may call this before or after handling it.
    pub(crate) fn advance(&self) {
        self.progress.fetch_add(1, Ordering::SeqCst);
    }

    /// Wakes the sync thread if a check requested an early flush.
    pub(crate) fn wake_if_wanted(&self) {
        if self.limiter.flush_wanted() {
            self.flush.notify_one();
        }
    }

    pub(crate) fn note_late_checks(&self) {
        self.has_late_checks.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_storage_work(&self) {
        self.storage_cpu_ns.store(super::load::thread_cpu_ns(), Ordering::Relaxed);
    }

    pub(super) fn storage_cpu_ns(&self) -> u64 {
        self.storage_cpu_ns.load(Ordering::Relaxed)
    }

    /// Whether the program has reported late checks since the last call.
    pub(super) fn take_late_checks(&self) -> bool {
        self.has_late_checks.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn count_refused_waiter(&self) {
        self.deferrals_refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn deferrals_refused(&self) -> u64 {
        self.deferrals_refused.load(Ordering::Relaxed)
    }

    /// Every check reads this, so it uses an atomic instead of the `readiness` channel.
    pub(crate) fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Acquire)
    }

    pub(crate) fn has_unshared_usage(&self) -> bool {
        self.has_unshared_usage.load(Ordering::Relaxed)
    }

    pub(crate) fn set_unshared(&self, has_unshared_usage: bool) {
        self.has_unshared_usage.store(has_unshared_usage, Ordering::Relaxed);
    }

    pub(crate) fn readiness(&self) -> watch::Receiver<Readiness> {
        self.readiness.subscribe()
    }

    pub(crate) fn set_readiness(&self, readiness: Readiness) {
        self.has_started.store(readiness != Readiness::Starting, Ordering::Release);
        self.readiness.send_if_modified(|now| std::mem::replace(now, readiness) != readiness);
    }

    pub(crate) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status.lock())
    }

    pub(crate) fn set_status(&self, status: Arc<Status>) {
        *self.status.lock() = status;
    }
}
