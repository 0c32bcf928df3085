//! Gives a busy socket a thread of its own, which blocks until a request comes.
//!
//! A check then takes two or three system calls instead of four, and never moves between workers.
//! `rlbench load --echo` shows the effect. The socket returns to the runtime as soon as it pauses
//! or must wait for anything but its next request, so an idle node has no such thread.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionbio;
use rustix::net::SendFlags;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use tokio::net::UnixStream;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::host::shutdown::{Shutdown, ShutdownPhase};

/// A socket is busy once this many reads in a row were at most a millisecond apart on average. They
/// outweigh the cost of moving it to a thread and back.
const STREAK: u32 = 64;
const STREAK_NS_MAX: u64 = STREAK as u64 * 1_000_000;
/// A thread gives its socket back after a pause of this length. It notices a shutdown no later.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The threads come from the runtime's blocking pool, and must leave most of it to others.
const THREADS_MAX: usize = 64;

/// A reply never waits for room in its socket, not even on a thread of its own.
pub(super) const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// Waits like a blocking read. On a unix stream, such a read also wakes whenever the client reads a
/// reply, only to sleep again.
pub(super) fn wait_for_input(socket: BorrowedFd<'_>) -> io::Result<()> {
    let timeout = Timespec::try_from(PAUSE_MAX).expect("milliseconds fit");
    if poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&timeout))? == 0 {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    Ok(())
}

/// The threads that the sockets of a node may take: one for each worker. Further busy sockets stay
/// with the workers, which serve many sockets in one wake-up.
#[derive(Clone, Debug)]
pub(crate) struct DedicatedThreads(Arc<Semaphore>);

impl DedicatedThreads {
    /// Sizes the set for the current runtime. A runtime with one thread cannot spare it.
    pub(crate) fn new() -> Self {
        let runtime = Handle::current();
        let workers = match runtime.runtime_flavor() {
            RuntimeFlavor::MultiThread => runtime.metrics().num_workers(),
            _ => 0,
        };
        Self(Arc::new(Semaphore::new(workers.min(THREADS_MAX))))
    }

    /// Starts to watch the traffic of one socket.
    pub(super) fn watch(&self) -> Traffic {
        Traffic { threads: self.clone(), reads: 0, since_ns: 0, is_busy: false }
    }
}

/// The recent traffic of one socket.
#[derive(Debug)]
pub(super) struct Traffic {
    threads: DedicatedThreads,
    reads: u32,
    since_ns: u64,
    is_busy: bool,
}

impl Traffic {
    pub(super) fn record_read(&mut self, now_ns: u64) {
        self.reads += 1;
        if self.reads == STREAK {
            self.is_busy = now_ns - self.since_ns <= STREAK_NS_MAX;
            (self.reads, self.since_ns) = (0, now_ns);
        }
    }

    /// Returns a thread if the socket is busy and one is free. Each streak gets one attempt.
    pub(super) fn claim_thread(&mut self) -> Option<DedicatedThread> {
        if !std::mem::take(&mut self.is_busy) {
            return None;
        }
        self.reads = 0;
        Arc::clone(&self.threads.0)
            .try_acquire_owned()
            .ok()
            .map(|it| DedicatedThread { _permit: it })
    }
}

/// The right to block one thread.
#[derive(Debug)]
pub(super) struct DedicatedThread {
    _permit: OwnedSemaphorePermit,
}

impl DedicatedThread {
    /// Calls `answer` with `socket` in blocking mode, until it returns `false`, the socket pauses,
    /// or the listeners close. The runtime must not poll the socket meanwhile, or each request
    /// would wake a worker too.
    ///
    /// # Errors
    /// Passes on an error of `answer` or of the socket.
    pub(super) fn serve(
        self,
        socket: BorrowedFd<'_>,
        shutdown: &Shutdown,
        mut answer: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<()> {
        set_socket_timeout(socket, Timeout::Recv, Some(PAUSE_MAX))?;
        ioctl_fionbio(socket, false)?;
        let served = tokio::task::block_in_place(|| {
            while shutdown.phase() < ShutdownPhase::Closing && answer()? {}
            io::Result::Ok(())
        });
        ioctl_fionbio(socket, true)?;
        served.or_else(|error| match error.kind() {
            // A receive with a timeout is interrupted when the process is stopped and continued.
            io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(()),
            _ => Err(error),
        })
    }

    /// Like [`Self::serve`], for a connection. It leaves the runtime for that time.
    pub(super) fn serve_connection(
        self,
        connection: UnixStream,
        shutdown: &Shutdown,
        mut answer: impl FnMut(BorrowedFd<'_>) -> io::Result<bool>,
    ) -> io::Result<UnixStream> {
        let socket = connection.into_std()?;
        self.serve(socket.as_fd(), shutdown, || answer(socket.as_fd()))?;
        UnixStream::from_std(socket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_reads(threads: &DedicatedThreads, reads: u32, apart_ns: u64) -> Traffic {
        let mut traffic = threads.watch();
        (1..=reads).for_each(|read| traffic.record_read(u64::from(read) * apart_ns));
        traffic
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_a_quick_streak_gets_a_thread_and_only_a_free_one() {
        let threads = DedicatedThreads::new();
        assert!(after_reads(&threads, STREAK - 1, 1).claim_thread().is_none());
        assert!(after_reads(&threads, 9 * STREAK, 1_000_001).claim_thread().is_none());
        let first = after_reads(&threads, STREAK, 1_000_000).claim_thread();
        assert!(first.is_some() && after_reads(&threads, STREAK, 1).claim_thread().is_none());
        drop(first);
        assert!(after_reads(&threads, STREAK, 1).claim_thread().is_some());
    }
}
