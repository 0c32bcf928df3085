//! The async client's task for a TCP address. It holds frames back during a round, and drains the
//! connections that it has left.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::unix::AsyncFd;
use tokio::io::{Interest, Ready};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::{Dialer, RoundEnd, RoundFailure, TcpConnection};
use crate::driver::{CONSECUTIVE_IO_MAX, QueuedFrame, route_reply, to_io};
use crate::packing::{EXTENSION_MAX, read_notice};
use crate::pending::{FRAMES_IN_FLIGHT_MAX, PendingFrames};
use crate::sharing::await_company;
use crate::{Silence, clock};

/// At this many held frames, those whose callers have given up are removed.
const HELD_MAX: usize = 2 * FRAMES_IN_FLIGHT_MAX;
/// The client leaves a node that is this many frames behind. Most of their callers have given up.
const UNANSWERED_MAX: usize = 16 * FRAMES_IN_FLIGHT_MAX;

#[derive(Debug)]
pub(crate) struct TcpDriver {
    dialer: Dialer,
    pending: Arc<Mutex<PendingFrames>>,
    commands: mpsc::Receiver<QueuedFrame>,
    round_ends: (mpsc::Sender<RoundEnd>, mpsc::Receiver<RoundEnd>),
    session: Option<Session>,
    draining: JoinSet<()>,
    /// The frames that wait for a connection, or for room in its buffer.
    held: VecDeque<QueuedFrame>,
    /// The [`QueuedFrame::timer_start`] of the frames that wait for the round.
    timer_starts: Vec<oneshot::Sender<()>>,
}

impl TcpDriver {
    pub(crate) fn new(
        dialer: Dialer,
        pending: Arc<Mutex<PendingFrames>>,
        commands: mpsc::Receiver<QueuedFrame>,
    ) -> Self {
        pending.lock().set_round_failure(dialer.failure());
        Self {
            dialer,
            pending,
            commands,
            round_ends: mpsc::channel(1),
            session: None,
            draining: JoinSet::new(),
            held: VecDeque::new(),
            timer_starts: Vec::new(),
        }
    }

    /// Runs until all clones of the client are dropped. Connects when there is a frame to send.
    pub(crate) async fn run(mut self) {
        loop {
            let now_ns = clock::now_ns();
            self.send_held(now_ns);
            self.dial(now_ns);
            let wait = self.dialer.wait_left(now_ns);
            if wait.is_zero() {
                self.timer_starts.clear();
            }
            let transfer = async { Some(self.session.as_mut()?.transfer().await) };
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => {
                        await_company(&command).await;
                        self.hold(command);
                    }
                    None => return,
                },
                Some(result) = transfer => result.unwrap_or_else(|error| self.fail(&error)),
                Some(end) = self.round_ends.1.recv() => self.handle_round_end(end),
                Some(_) = self.draining.join_next() => {}
                () = tokio::time::sleep(wait), if !wait.is_zero() => {}
            }
        }
    }

    /// Also takes the frames behind `first`, so that they share one write.
    fn hold(&mut self, first: QueuedFrame) {
        let further = std::iter::from_fn(|| self.commands.try_recv().ok());
        for mut command in std::iter::once(first).chain(further).take(CONSECUTIVE_IO_MAX) {
            self.timer_starts.extend(command.timer_start.take());
            self.held.push_back(command);
        }
        if self.held.len() >= HELD_MAX {
            self.remove_abandoned();
        }
    }

    fn remove_abandoned(&mut self) {
        self.timer_starts.retain(|start| !start.is_closed());
        let pending = self.pending.lock();
        self.held.retain(|command| pending.is_waiting(command.id));
    }

    fn send_held(&mut self, now_ns: u64) {
        let Some(session) = &mut self.session else { return };
        if let Err(error) = session.send(&mut self.held, now_ns) {
            self.fail(&error);
        } else if let Some(session) = self.session.take_if(|it| !it.takes_frames(now_ns)) {
            self.draining.spawn(session.drain());
        }
    }

    fn fail(&mut self, error: &io::Error) {
        self.session.take().expect("only a session can fail").fail(error.kind());
    }

    fn dial(&mut self, now_ns: u64) {
        if self.session.is_some() || self.dialer.is_dialing() {
            return;
        }
        self.remove_abandoned();
        if self.held.is_empty() {
            return;
        }
        let sender = self.round_ends.0.clone();
        if let Err(failure) = self.dialer.dial(now_ns, move |end| drop(sender.try_send(end))) {
            self.refuse_held(failure);
        }
    }

    fn handle_round_end(&mut self, end: RoundEnd) {
        let connection = self.dialer.handle_end(end);
        self.pending.lock().set_round_failure(self.dialer.failure());
        match connection.and_then(|it| Ok(Session::new(it, Arc::clone(&self.pending))?)) {
            Ok(session) => self.session = Some(session),
            Err(failure) => {
                self.pending.lock().count_failed_connection();
                self.refuse_held(failure);
            }
        }
    }

    fn refuse_held(&mut self, failure: RoundFailure) {
        let mut pending = self.pending.lock();
        self.held.drain(..).for_each(|command| pending.complete(command.id, failure.into()));
    }
}

/// A welcomed connection, and the frames that it has yet to answer.
#[derive(Debug)]
struct Session {
    connection: AsyncFd<TcpConnection>,
    replies: SessionReplies,
    timeout_max: Duration,
}

#[derive(Debug)]
struct SessionReplies {
    pending: Arc<Mutex<PendingFrames>>,
    unanswered: HashSet<u64>,
}

impl Session {
    fn new(connection: TcpConnection, pending: Arc<Mutex<PendingFrames>>) -> io::Result<Self> {
        let replies = SessionReplies { pending, unanswered: HashSet::new() };
        #[expect(deprecated, reason = "`register` is unsafe; the connection owns its one socket")]
        let connection = AsyncFd::new(connection)?;
        Ok(Self { connection, replies, timeout_max: Duration::ZERO })
    }

    fn takes_frames(&self, now_ns: u64) -> bool {
        let connection = self.connection.get_ref();
        let is_behind = self.replies.unanswered.len() >= UNANSWERED_MAX;
        !(connection.has_goaway() || connection.is_silent(now_ns) || is_behind)
    }

    /// Sends as many of the `held` frames as the connection takes.
    fn send(&mut self, held: &mut VecDeque<QueuedFrame>, now_ns: u64) -> io::Result<()> {
        let Some(timeout) = held.front().map(|it| it.timeout) else { return Ok(()) };
        // A runtime that runs only during calls has not seen what arrived between them.
        if self.replies.unanswered.is_empty() || !self.takes_frames(now_ns) {
            self.replies.receive(self.connection.get_mut())?;
        }
        if !self.takes_frames(now_ns) {
            return Ok(());
        }
        let connection = self.connection.get_mut();
        while let Some(command) = held.pop_front_if(|_| connection.has_capacity()) {
            if self.replies.pending.lock().mark_sent(command.id) {
                connection.queue(&command.frame);
                connection.expect_reply(now_ns, command.timeout);
                self.replies.unanswered.insert(command.id);
                self.timeout_max = self.timeout_max.max(command.timeout);
            }
            if held.is_empty() || !connection.has_capacity() {
                connection.flush()?;
            }
        }
        if !held.is_empty() {
            connection.expect_reply(now_ns, timeout);
        }
        Ok(())
    }

    /// Waits until the socket is ready, and then reads and writes. It is cancel safe.
    async fn transfer(&mut self) -> io::Result<()> {
        let interest = match self.connection.get_ref().wants_write() {
            true => Interest::READABLE | Interest::WRITABLE,
            false => Interest::READABLE,
        };
        let mut ready = self.connection.ready_mut(interest).await?;
        if self.replies.receive(ready.get_inner_mut())? {
            ready.clear_ready_matching(Ready::READABLE);
        }
        ready.get_inner_mut().flush()?;
        if ready.get_inner().wants_write() {
            ready.clear_ready_matching(Ready::WRITABLE);
        }
        Ok(())
    }

    /// Reads the outstanding replies for as long as a caller may wait, and closes the connection.
    async fn drain(mut self) {
        let timeout = self.timeout_max + EXTENSION_MAX;
        let replies = async {
            while !self.replies.unanswered.is_empty() {
                self.transfer().await?;
            }
            io::Result::Ok(())
        };
        match tokio::time::timeout(timeout, replies).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.fail(error.kind()),
            Err(_) => self.fail(io::ErrorKind::TimedOut),
        }
    }

    fn fail(self, kind: io::ErrorKind) {
        let SessionReplies { pending, unanswered } = self.replies;
        let is_orderly = self.connection.get_ref().has_goaway() && unanswered.is_empty();
        if !is_orderly {
            let mut pending = pending.lock();
            pending.count_failed_connection();
            unanswered.into_iter().for_each(|id| pending.settle(id, Silence::Lost(kind)));
        }
    }
}

impl SessionReplies {
    /// Passes replies to their callers. Returns whether it has read all that has arrived.
    fn receive(&mut self, connection: &mut TcpConnection) -> io::Result<bool> {
        for _ in 0..CONSECUTIVE_IO_MAX {
            if !connection.receive()? {
                return Ok(true);
            }
            while let Some(frame) = connection.next_frame().map_err(to_io)? {
                if read_notice(frame).is_none() {
                    self.unanswered.remove(&wire::frame_id(frame));
                }
                let is_timely = self.pending.lock().is_waiting(wire::frame_id(frame));
                route_reply(&self.pending, frame);
                if is_timely {
                    connection.handle_timely_reply();
                }
            }
        }
        Ok(false)
    }
}
