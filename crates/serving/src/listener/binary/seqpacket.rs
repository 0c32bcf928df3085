//! Frames over a unix seqpacket socket: one message in, one message out. [`answer_frame`]
//! decides each frame.
//!
//! Tokio has no seqpacket type. Its unix stream types work as long as only `try_read` and
//! `try_write` are used. The kernel preserves message boundaries, and only these two methods do not
//! conclude from a short read that the socket is drained.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv, send};
use tokio::net::{UnixListener, UnixStream};

use super::dedicated::{SEND_FLAGS, Traffic};
use super::frame::{DEFERRED_FRAMES_MAX, DeferredReply, FrameOrigin, answer_frame};
use crate::host::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use crate::listener::accept::{Serve, serve_connections};
use crate::listener::backlog::Backlog;
use crate::listener::timeouts::ConnectionTimeouts;
use crate::listener::transfer::{ConnectionState, ParkedConnection};
use crate::listener::{ListenerContext, has_disconnected};
use crate::node::Node;
use crate::node::labels::{ListenerFault, ListenerKind};

/// The number of messages that a connection answers before it yields to other tasks.
const BURST: usize = 64;
/// One byte more than the longest frame, so that an oversized message is detected.
const MESSAGE_BYTES_MAX: usize = wire::FRAME_BYTES_MAX + 1;

/// Serves connections until the shutdown closes them and all received messages are answered.
/// `socket` must have the type `SOCK_SEQPACKET`.
pub(crate) async fn serve(socket: UnixListener, context: ListenerContext) {
    let threads = context.threads.clone();
    let serve: Serve<'_, _> = &|(io, client, _), state, node, shutdown| {
        let origin = FrameOrigin::local(ListenerKind::Seqpacket, &client);
        Box::pin(serve_connection(io, origin, state, node, shutdown, threads.watch()))
    };
    serve_connections(socket, ListenerKind::Seqpacket, context, serve).await;
}

async fn serve_connection(
    mut socket: UnixStream,
    origin: FrameOrigin,
    state: ConnectionState,
    node: Arc<Node>,
    mut shutdown: Shutdown,
    traffic: Traffic,
) -> Option<ParkedConnection> {
    let mut timeouts = ConnectionTimeouts::new(node.clock().now_ns());
    let mut connection = SeqpacketConnection {
        node: &node,
        origin,
        traffic,
        backlog: Backlog::new(&node, ListenerKind::Seqpacket),
        unsent: VecDeque::new(),
        deferred: FuturesUnordered::new(),
    };
    loop {
        tokio::select! {
            alive = connection.progress(&socket) => {
                alive.ok()?;
                timeouts.record_progress(node.clock().now_ns(), false);
            }
            () = timeouts.next_poll() => {
                if timeouts.is_expired(node.clock().now_ns()) {
                    node.counters().count_fault(ListenerKind::Seqpacket, ListenerFault::Timeout);
                    return None;
                }
            }
            () = shutdown.reached(ShutdownPhase::Closing) => break,
        }
        if connection.waits_only_for_input()
            && let Some(thread) = connection.traffic.claim_thread()
        {
            let answer = |socket: BorrowedFd<'_>| {
                let receive = |message: &mut [u8], flags| Ok(recv(socket, message, flags)?.0);
                connection.answer_message(socket, RecvFlags::empty(), receive)?;
                Ok(connection.waits_only_for_input())
            };
            socket = thread.serve_connection(socket, &shutdown, answer).ok()?;
            connection.backlog.verify(&socket);
            timeouts.record_progress(node.clock().now_ns(), false);
        }
    }
    if !shutdown.is_handover() {
        connection.finish(&socket).await;
        return None;
    }
    connection.finish_deferred(&socket).await.ok()?;
    drop(connection);
    ParkedConnection::new(ListenerKind::Seqpacket, socket.into_std(), state)
}

struct SeqpacketConnection<'n> {
    node: &'n Node,
    origin: FrameOrigin,
    traffic: Traffic,
    backlog: Backlog,
    /// Replies that did not fit into the send buffer: at most one immediate reply, plus the
    /// deferred ones. The connection reads nothing until they are sent.
    unsent: VecDeque<Vec<u8>>,
    /// Replies that wait for a deferred check, at most [`DEFERRED_FRAMES_MAX`].
    deferred: FuturesUnordered<DeferredReply<'n>>,
}

impl SeqpacketConnection<'_> {
    fn waits_only_for_input(&self) -> bool {
        self.unsent.is_empty() && self.deferred.is_empty()
    }

    /// Waits for the socket or for a deferred reply, then sends replies or answers a burst of
    /// messages. This method is cancel safe: replies stay in `unsent` until they are sent.
    async fn progress(&mut self, socket: &UnixStream) -> io::Result<()> {
        if !self.unsent.is_empty() {
            // A client that does not read its replies holds up its own requests.
            self.backlog.end();
        }
        tokio::select! {
            biased;
            Some(reply) = self.deferred.next(), if !self.deferred.is_empty() => {
                self.unsent.push_back(reply);
                return self.send_unsent(socket);
            }
            ready = socket.writable(), if !self.unsent.is_empty() => {
                ready?;
                return self.send_unsent(socket);
            }
            ready = socket.readable(), if self.unsent.is_empty() => ready?,
        }
        let receive = |message: &mut [u8], _| socket.try_read(message);
        for _ in 0..BURST {
            match self.answer_message(socket.as_fd(), RecvFlags::DONTWAIT, receive) {
                Ok(now_ns) if self.unsent.is_empty() => self.traffic.record_read(now_ns),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    if !has_disconnected(socket).await {
                        self.finish_deferred(socket).await?;
                    }
                    return Err(error);
                }
                answered => return answered.map(drop),
            }
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Drains the socket at shutdown.
    async fn finish(&mut self, socket: &UnixStream) {
        let drain = async { while self.progress(socket).await.is_ok() {} };
        // The timeout is the normal exit: the socket is drained by then.
        let _ = tokio::time::timeout(FINAL_READ, drain).await;
        // An error means that the client has disconnected and needs no replies.
        let _ = self.finish_deferred(socket).await;
    }

    /// Sends every unsent reply, and each deferred one as soon as it is ready.
    async fn finish_deferred(&mut self, socket: &UnixStream) -> io::Result<()> {
        while let Some(reply) = self.deferred.next().await {
            self.unsent.push_back(reply);
            self.send_unsent(socket)?;
        }
        while !self.unsent.is_empty() {
            socket.writable().await?;
            self.send_unsent(socket)?;
        }
        Ok(())
    }

    /// Sends queued replies until the socket would block.
    fn send_unsent(&mut self, socket: &UnixStream) -> io::Result<()> {
        while let Some(answer) = self.unsent.front() {
            match socket.try_write(answer) {
                Ok(_) => drop(self.unsent.pop_front()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Receives one message and sends, queues or defers its reply. Returns the time of its receipt.
    ///
    /// # Errors
    /// `WouldBlock` if there is no message. Any other error ends the connection.
    fn answer_message(
        &mut self,
        socket: BorrowedFd<'_>,
        flags: RecvFlags,
        receive: impl Fn(&mut [u8], RecvFlags) -> io::Result<usize>,
    ) -> io::Result<u64> {
        thread_local! {
            // The buffers are never borrowed across an await, so the connections of a thread can
            // share them. That saves 64 KiB for each of thousands of connections.
            static BUFFERS: RefCell<(Vec<u8>, Vec<u8>)> =
                RefCell::new((vec![0; MESSAGE_BYTES_MAX], Vec::new()));
        }
        BUFFERS.with_borrow_mut(|(message, answer)| {
            let length = self.backlog.receive(flags, |flags| receive(message, flags))?;
            if length == 0 {
                // End of file. An empty message looks the same, and is not a valid frame either.
                return Err(ErrorKind::UnexpectedEof.into());
            }
            answer.clear();
            let frame = &message[..length];
            let now_ns = self.node.clock().now_ns();
            self.backlog.extend(now_ns);
            let origin =
                FrameOrigin { may_defer: self.deferred.len() < DEFERRED_FRAMES_MAX, ..self.origin };
            // The node has already counted any error and written its error frame to `answer`.
            if let Ok(Some(deferred)) = answer_frame(self.node, now_ns, frame, answer, origin) {
                self.deferred.push(deferred);
            }
            if !answer.is_empty() {
                match send(socket, answer, SEND_FLAGS) {
                    Err(Errno::AGAIN) => self.unsent.push_back(answer.clone()),
                    sent => drop(sent?),
                }
            }
            Ok(now_ns)
        })
    }
}

#[cfg(test)]
mod tests {
    use limiter::Request;
    use socket2::{Domain, Socket, Type};
    use tokio::task::JoinHandle;
    use wire::{RequestWriter, ServerFrame, decode_reply};

    use super::*;
    use crate::host::shutdown::Stop;
    use crate::listener::DedicatedThreads;
    use crate::node::scripted::{Scripted, deferrable_frame};

    fn watched(socket: Socket) -> UnixStream {
        socket.set_nonblocking(true).expect("a socket");
        UnixStream::from_std(socket.into()).expect("a runtime")
    }

    fn serve_pair(
        burst: u64,
    ) -> (UnixStream, Arc<Node>, Stop, JoinHandle<Option<ParkedConnection>>) {
        serve_node(Node::with_burst(burst))
    }

    fn serve_node(
        node: Arc<Node>,
    ) -> (UnixStream, Arc<Node>, Stop, JoinHandle<Option<ParkedConnection>>) {
        let (client, server) = Socket::pair(Domain::UNIX, Type::SEQPACKET, None).expect("a pair");
        let (stop, shutdown) = Stop::new();
        let task = tokio::spawn(serve_connection(
            watched(server),
            FrameOrigin::known(ListenerKind::Seqpacket),
            ConnectionState::default(),
            Arc::clone(&node),
            shutdown,
            DedicatedThreads::new().watch(),
        ));
        (watched(client), node, stop, task)
    }

    async fn send(client: &UnixStream, message: &[u8]) {
        client.writable().await.expect("a socket");
        client.try_write(message).expect("buffer space");
    }

    fn frame(id: u64) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, id);
        writer.check(&Request::check(b"GET /", b"alice"), None).expect("buffer space");
        writer.finish();
        frame
    }

    async fn receive(client: &UnixStream) -> Option<Vec<u8>> {
        loop {
            client.readable().await.expect("a socket");
            let mut message = vec![0; MESSAGE_BYTES_MAX];
            match client.try_read(&mut message) {
                Ok(0) => return None,
                Ok(length) => {
                    message.truncate(length);
                    return Some(message);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn id_of(message: Option<Vec<u8>>) -> u64 {
        match decode_reply(&message.expect("an answer")) {
            Ok(ServerFrame::Reply(reply)) => reply.id,
            other => panic!("not a reply: {other:?}"),
        }
    }

    #[tokio::test]
    async fn each_message_has_its_own_answer() {
        let (client, _node, _stop, _task) = serve_pair(10);
        for id in 0..5 {
            send(&client, &frame(id)).await;
        }
        for id in 0..5 {
            assert_eq!(id_of(receive(&client).await), id);
        }
    }

    #[tokio::test]
    async fn a_malformed_message_is_dropped_and_the_next_is_answered() {
        let (client, node, _stop, _task) = serve_pair(10);
        send(&client, b"GET / HTTP/1.1").await;
        send(&client, &frame(9)).await;
        assert_eq!(id_of(receive(&client).await), 9);
        assert_eq!(node.counters().faults(ListenerKind::Seqpacket, ListenerFault::Malformed), 1);
    }

    #[tokio::test]
    async fn shutdown_answers_received_frames_and_closes() {
        let (client, _node, stop, task) = serve_pair(10);
        send(&client, &frame(1)).await;
        send(&client, &frame(2)).await;
        stop.advance(ShutdownPhase::Closing);
        assert_eq!(id_of(receive(&client).await), 1);
        assert_eq!(id_of(receive(&client).await), 2);
        assert_eq!(receive(&client).await, None);
        task.await.expect("no panic");
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_gets_every_answer_when_it_does() {
        let (client, node, _stop, _task) = serve_pair(1_000_000);
        client.writable().await.expect("a socket");
        let mut sent = 0;
        let mut refusals = 0;
        while refusals < 100 {
            match client.try_write(&frame(sent)) {
                Ok(_) => {
                    sent += 1;
                    refusals = 0;
                }
                Err(_) => {
                    refusals += 1;
                    tokio::task::yield_now().await;
                }
            }
            assert!(sent < 1_000_000, "the node applies no backpressure");
        }
        for id in 0..sent {
            assert_eq!(id_of(receive(&client).await), id);
        }
        assert_eq!(node.counters().frames(ListenerKind::Seqpacket), sent);
    }

    /// Six checks of one key: the node's share covers five, and the sixth is deferred.
    fn six_checks(id: u64) -> Vec<u8> {
        deferrable_frame(id, "bob", 6)
    }

    #[tokio::test]
    async fn a_deferred_message_is_overtaken_and_answered_once_peers_acknowledge() {
        let (node, peer) = Scripted::node(10);
        let (client, _node, _stop, _task) = serve_node(node);
        send(&client, &six_checks(1)).await;
        send(&client, &frame(2)).await;
        assert_eq!(id_of(receive(&client).await), 2);
        peer.acknowledge();
        assert_eq!(id_of(receive(&client).await), 1);
    }

    #[tokio::test]
    async fn shutdown_answers_deferred_checks() {
        let (node, peer) = Scripted::node(10);
        let (client, _node, stop, task) = serve_node(node);
        send(&client, &six_checks(1)).await;
        send(&client, &frame(2)).await;
        assert_eq!(id_of(receive(&client).await), 2);
        stop.advance(ShutdownPhase::Closing);
        tokio::time::sleep(2 * FINAL_READ).await;
        peer.acknowledge();
        assert_eq!(id_of(receive(&client).await), 1);
        task.await.expect("no panic");
    }

    #[tokio::test]
    async fn a_deferred_check_costs_nothing_after_a_disconnect() {
        let (node, _peer) = Scripted::node(10);
        let (client, node, _stop, task) = serve_node(node);
        send(&client, &six_checks(1)).await;
        send(&client, &frame(2)).await;
        assert_eq!(id_of(receive(&client).await), 2);
        drop(client);
        task.await.expect("no panic");
        assert_eq!(node.counters().faults(ListenerKind::Seqpacket, ListenerFault::Gone), 1);
        assert_eq!(node.limiter().counts().rules[0].units, 6);
    }
}
