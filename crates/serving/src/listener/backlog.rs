//! Notices a socket whose input has not run dry for a long time.
//!
//! A burst makes a queue that drains, and an overload one that stands (Nichols and Jacobson,
//! "Controlling Queue Delay", 2012). The time that a check spends in the socket would say less,
//! because a gateway whose socket is full keeps the rest of the queue itself.
//!
//! A deferred check has left its socket, so its wait is no backlog. `daemon/overload.rs` samples
//! the backlogs that stand.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::Arc;

use rustix::net::{RecvFlags, recv};
use tokio::task::coop;

use crate::node::Node;
use crate::node::labels::ListenerKind;

/// A backlog *stands* from this age on. A node drains a full socket several times in this time.
const STANDING_NS: u64 = 250_000_000;
/// A receive that may block does not say whether it had to. From this age on, a backlog is
/// therefore verified, which costs a socket that keeps up one system call in this time.
const UNVERIFIED_NS_MAX: u64 = 10_000_000;
/// On a stream, only a read of this size or a full buffer begins a backlog. A connection with a few
/// checks in flight thus pays for no clock and no system call.
const LARGE_READ_BYTES: usize = 8 * 1024;

/// For how long one socket has had unread input. The node counts the backlog while it stands.
#[derive(Debug)]
pub(super) struct Backlog {
    node: Arc<Node>,
    listener: ListenerKind,
    since_ns: Option<u64>,
    /// The age at the last input.
    age_ns: u64,
}

impl Backlog {
    pub(super) fn new(node: &Arc<Node>, listener: ListenerKind) -> Self {
        Self { node: Arc::clone(node), listener, since_ns: None, age_ns: 0 }
    }

    /// Records input that more may follow.
    #[inline]
    pub(super) fn extend(&mut self, now_ns: u64) {
        let was_standing = self.is_standing();
        self.age_ns = now_ns - *self.since_ns.get_or_insert(now_ns);
        if self.is_standing() && !was_standing {
            self.node.counters().begin_backlog(self.listener);
        }
    }

    /// Records that the socket is drained, or that the node waits for its client.
    #[inline]
    pub(super) fn end(&mut self) {
        if self.is_standing() {
            self.node.counters().end_backlog(self.listener);
        }
        self.since_ns = None;
        self.age_ns = 0;
    }

    /// Records a read from a stream. A short one does not end the backlog, because TCP delivers a
    /// long queue window by window. [`Self::verify`] does that.
    #[inline]
    pub(super) fn record_read(&mut self, bytes: usize, has_filled_buffer: bool) {
        if bytes == 0 {
            return self.end();
        }
        if self.since_ns.is_some() || has_filled_buffer || bytes >= LARGE_READ_BYTES {
            self.extend(self.node.clock().now_ns());
        }
    }

    /// Records that a write or an accept is pending.
    #[inline]
    pub(super) fn record_pending(&mut self) {
        // The runtime also reports a ready socket as pending, to end the turn of a busy task.
        if self.since_ns.is_some() && coop::has_budget_remaining() {
            self.end();
        }
    }

    /// Awaits the next client of a listening socket. This is cancel safe if `accept` is.
    pub(super) async fn accept<T>(&mut self, accept: impl Future<Output = T>) -> T {
        let mut accept = pin!(accept);
        poll_fn(|cx| {
            let polled = accept.as_mut().poll(cx);
            match polled.is_ready() {
                true => self.extend(self.node.clock().now_ns()),
                false => self.record_pending(),
            }
            polled
        })
        .await
    }

    /// Calls `receive` for one message, and ends the backlog if the socket has none. The caller
    /// extends the backlog, because it reads the clock anyway.
    #[inline]
    pub(super) fn receive<T>(
        &mut self,
        flags: RecvFlags,
        mut receive: impl FnMut(RecvFlags) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.age_ns >= UNVERIFIED_NS_MAX && !flags.contains(RecvFlags::DONTWAIT) {
            match receive(flags | RecvFlags::DONTWAIT) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.end(),
                received => return received,
            }
        }
        receive(flags).inspect_err(|_| self.end())
    }

    /// Ends the backlog if `socket` has no input. Call it before waiting for more.
    #[inline]
    pub(super) fn verify(&mut self, socket: impl AsFd) {
        if self.since_ns.is_some()
            && recv(socket, &mut [0_u8], RecvFlags::PEEK | RecvFlags::DONTWAIT).is_err()
        {
            self.end();
        }
    }

    fn is_standing(&self) -> bool {
        self.age_ns >= STANDING_NS
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::os::unix::net::UnixDatagram;

    use futures_util::FutureExt;

    use super::*;

    const KIND: ListenerKind = ListenerKind::Redis;

    /// A backlog that stands, and a function that says whether its node still counts it.
    pub(in crate::listener) fn standing() -> (Backlog, impl Fn() -> bool) {
        let node = Node::with_burst(1);
        let mut backlog = Backlog::new(&node, KIND);
        backlog.extend(0);
        backlog.extend(STANDING_NS);
        (backlog, move || node.counters().has_backlog(KIND))
    }

    #[test]
    fn a_backlog_stands_only_after_input_without_a_break() {
        let (mut backlog, stands) = standing();
        backlog.extend(2 * STANDING_NS);
        assert!(stands());
        backlog.end();
        backlog.extend(3 * STANDING_NS);
        backlog.extend(4 * STANDING_NS - 1);
        assert!(!stands());
        backlog.extend(4 * STANDING_NS);
        assert!(stands());
        drop(backlog);
        assert!(!stands());
    }

    #[test]
    fn a_receive_that_would_block_ends_the_backlog_and_then_blocks() {
        let (mut backlog, stands) = standing();
        assert_eq!(backlog.receive(RecvFlags::empty(), Ok).ok(), Some(RecvFlags::DONTWAIT));
        assert!(stands());
        let mut calls = 0;
        for _ in 0..3 {
            let received = backlog.receive(RecvFlags::empty(), |flags| {
                calls += 1;
                if flags.is_empty() { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
            });
            assert!(received.is_ok() && !stands());
        }
        assert_eq!(calls, 4, "only the first receive is verified");
    }

    #[test]
    fn a_backlog_outlasts_a_wait_only_if_the_socket_has_input() {
        let (mut backlog, stands) = standing();
        let (socket, client) = UnixDatagram::pair().expect("two sockets");
        socket.set_nonblocking(true).expect("a socket");
        client.send(b"check").expect("buffer space");
        backlog.verify(socket.as_fd());
        assert!(stands());
        assert_eq!(socket.recv(&mut [0; 8]).expect("the message is still there"), 5);
        backlog.verify(socket.as_fd());
        assert!(!stands());
    }

    #[test]
    fn only_a_large_read_begins_a_backlog() {
        let begins = |bytes, has_filled_buffer| {
            let mut backlog = Backlog::new(&Node::with_burst(1), KIND);
            backlog.record_read(bytes, has_filled_buffer);
            backlog.since_ns.is_some()
        };
        assert!(!begins(LARGE_READ_BYTES - 1, false) && !begins(0, true));
        assert!(begins(LARGE_READ_BYTES, false) && begins(1, true));
    }

    #[test]
    fn clients_that_wait_to_be_accepted_are_a_backlog() {
        let (mut backlog, stands) = standing();
        backlog.end();
        backlog.extend(0);
        assert_eq!(backlog.accept(std::future::ready(())).now_or_never(), Some(()));
        assert!(stands());
        assert_eq!(backlog.accept(std::future::pending::<()>()).now_or_never(), None);
        assert!(!stands());
    }
}
