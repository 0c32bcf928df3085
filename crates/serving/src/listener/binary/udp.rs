//! Frames over UDP: one datagram in, at most a notice and a reply out.
//!
//! `answer_datagram` receives each datagram and passes it to [`answer_frame`].
//! That function decodes the frame, decides its checks and encodes the reply.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::UdpSocket;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rustix::net::{RecvFlags, SocketAddrAny, recvfrom, sendto};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::dedicated::{DedicatedThread, SEND_FLAGS, Traffic};
use super::frame::{DEFERRED_FRAMES_MAX, FrameOrigin, answer_frame};
use crate::host::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use crate::listener::ListenerContext;
use crate::listener::backlog::Backlog;
use crate::node::Node;
use crate::node::labels::{ListenerFault, ListenerKind};

/// The number of datagrams that the listener answers before it yields to other tasks.
const BURST: usize = 64;
/// One byte more than the longest frame, so that an oversized datagram is detected.
const DATAGRAM_BYTES_MAX: usize = wire::FRAME_BYTES_MAX + 1;
/// All clients and limits share a socket, so a flood of one limit must use up its places on the node
/// before it fills the socket. Beyond [`DEFERRED_FRAMES_MAX`], frames of this many bytes may wait.
const DEFERRED_BYTES_MAX: usize = 1 << 20;
/// A shorter frame counts as this long.
const DEFERRED_FRAME_BYTES_MIN: usize = 256;
/// The pause after a receive error, so that a persistent error does not monopolise the thread.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(1);

/// Answers datagrams until the shutdown closes the listener and the socket is drained. Receive and
/// send errors are counted and never stop the listener.
///
/// `is_exposed` means that other hosts can reach the socket. Source addresses can then be forged,
/// so no reply is longer than its request.
pub(crate) async fn serve(socket: UdpSocket, is_exposed: bool, context: ListenerContext) {
    let mut shutdown = context.shutdown.clone();
    let mut service = UdpService::new(socket.as_fd(), is_exposed, &context);
    tokio::select! {
        biased;
        () = shutdown.reached(ShutdownPhase::Closing) => {}
        never = service.answer_all() => match never {},
    }
    if !shutdown.is_handover() {
        // The timeout is the normal exit: the socket is drained by then.
        let _ = tokio::time::timeout(FINAL_READ, service.answer_all()).await;
    }
    while let Some(ready) = service.deferred.next().await {
        service.send_deferred(ready);
    }
}

/// A reply, its destination, and the bytes that its frame has counted for while it waited.
type ReadyDatagram = (Vec<u8>, SocketAddrAny, usize);
type DeferredDatagram<'n> = Pin<Box<dyn Future<Output = ReadyDatagram> + Send + 'n>>;

struct UdpService<'n> {
    /// Another process shares this socket during a restart, and may have it in blocking mode. So
    /// each call says whether it may wait.
    socket: BorrowedFd<'n>,
    node: &'n Node,
    origin: FrameOrigin,
    shutdown: &'n Shutdown,
    traffic: Traffic,
    backlog: Backlog,
    datagram: Vec<u8>,
    answer: Vec<u8>,
    /// Replies that wait for a deferred check.
    deferred: FuturesUnordered<DeferredDatagram<'n>>,
    deferred_bytes: usize,
}

impl<'n> UdpService<'n> {
    fn new(socket: BorrowedFd<'n>, is_exposed: bool, context: &'n ListenerContext) -> Self {
        Self {
            socket,
            node: &context.node,
            origin: FrameOrigin {
                is_forgeable: is_exposed,
                ..FrameOrigin::known(ListenerKind::Udp)
            },
            shutdown: &context.shutdown,
            traffic: context.threads.watch(),
            backlog: Backlog::new(&context.node, ListenerKind::Udp),
            datagram: vec![0; DATAGRAM_BYTES_MAX],
            answer: Vec::with_capacity(wire::FRAME_BYTES_MAX),
            deferred: FuturesUnordered::new(),
            deferred_bytes: 0,
        }
    }

    /// Answers datagrams forever. This method is cancel safe.
    async fn answer_all(&mut self) -> Infallible {
        loop {
            let served = self.answer_until_busy().await.and_then(|it| self.answer_on(it));
            if served.is_err() {
                self.node.counters().count_fault(ListenerKind::Udp, ListenerFault::Receive);
                tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }

    /// Answers datagrams on a worker, until the socket is busy and gets a thread.
    async fn answer_until_busy(&mut self) -> io::Result<DedicatedThread> {
        #[expect(deprecated, reason = "it is unsound only for a descriptor that may be closed")]
        let socket = AsyncFd::with_interest(self.socket, Interest::READABLE)?;
        loop {
            tokio::select! {
                ready = socket.readable() => {
                    let mut ready = ready?;
                    match (0..BURST).try_for_each(|_| self.answer_on_worker()) {
                        Err(error) if error.kind() == ErrorKind::WouldBlock => ready.clear_ready(),
                        Err(error) => return Err(error),
                        Ok(()) => tokio::task::yield_now().await,
                    }
                }
                Some(ready) = self.deferred.next(), if !self.deferred.is_empty() => {
                    self.send_deferred(ready);
                }
            }
            self.send_ready();
            if self.deferred.is_empty()
                && let Some(thread) = self.traffic.claim_thread()
            {
                return Ok(thread);
            }
        }
    }

    fn answer_on_worker(&mut self) -> io::Result<()> {
        let now_ns = self.answer_datagram(RecvFlags::DONTWAIT)?;
        self.traffic.record_read(now_ns);
        Ok(())
    }

    /// Answers datagrams on `thread`, until one is deferred.
    fn answer_on(&mut self, thread: DedicatedThread) -> io::Result<()> {
        let served = thread.serve(self.socket, self.shutdown, || {
            self.answer_datagram(RecvFlags::empty())?;
            Ok(self.deferred.is_empty())
        });
        self.backlog.verify(self.socket);
        served
    }

    /// Receives and answers one datagram. Returns the time of its receipt.
    fn answer_datagram(&mut self, flags: RecvFlags) -> io::Result<u64> {
        let receive = |flags| Ok(recvfrom(self.socket, &mut self.datagram[..], flags)?);
        let (length, _, sender) = self.backlog.receive(flags, receive)?;
        let sender = sender.expect("a UDP datagram has a sender");
        self.answer.clear();
        let (frame, now_ns) = (&self.datagram[..length], self.node.clock().now_ns());
        self.backlog.extend(now_ns);
        let may_defer =
            self.deferred.len() < DEFERRED_FRAMES_MAX || self.deferred_bytes < DEFERRED_BYTES_MAX;
        let origin = FrameOrigin { may_defer, ..self.origin };
        // The node counts any error and writes its error frame to `answer`.
        let deferred = answer_frame(self.node, now_ns, frame, &mut self.answer, origin);
        if !self.answer.is_empty() {
            self.send(&self.answer, &sender);
        }
        if let Ok(Some(deferred)) = deferred {
            let bytes = length.max(DEFERRED_FRAME_BYTES_MIN);
            self.deferred_bytes += bytes;
            self.deferred.push(Box::pin(async move { (deferred.await, sender, bytes) }));
        }
        Ok(now_ns)
    }

    /// Sends every deferred reply that is ready. One reply per loop iteration would fall behind,
    /// because an iteration can defer a whole burst of datagrams.
    fn send_ready(&mut self) {
        while let Some(Some(ready)) = self.deferred.next().now_or_never() {
            self.send_deferred(ready);
        }
    }

    fn send_deferred(&mut self, (answer, sender, bytes): ReadyDatagram) {
        self.deferred_bytes -= bytes;
        self.send(&answer, &sender);
    }

    /// Sends a reply, or drops and counts it: an unreachable client must not delay the others.
    fn send(&self, answer: &[u8], to: &SocketAddrAny) {
        if sendto(self.socket, answer, SEND_FLAGS, to).is_err() {
            self.node.counters().count_fault(ListenerKind::Udp, ListenerFault::Send);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use limiter::Request;
    use tokio::net::UdpSocket;
    use tokio::task::JoinHandle;
    use wire::{RequestWriter, ServerFrame, decode_reply};

    use super::*;
    use crate::host::shutdown::Stop;
    use crate::node::labels::CheckOutcome;
    use crate::node::scripted::{Scripted, deferrable_frame};

    async fn serve_loopback() -> (UdpSocket, Arc<Node>, Stop, JoinHandle<()>) {
        serve_node(Node::with_burst(1_000)).await
    }

    async fn serve_node(node: Arc<Node>) -> (UdpSocket, Arc<Node>, Stop, JoinHandle<()>) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        client.connect(socket.local_addr().expect("an address")).await.expect("a route");
        let (stop, shutdown) = Stop::new();
        let task = tokio::spawn(serve(
            socket.into_std().expect("a socket"),
            false,
            ListenerContext::for_test(&node, shutdown),
        ));
        (client, node, stop, task)
    }

    fn frame(id: u64) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, id);
        writer.check(&Request::check(b"GET /", b"alice"), None).expect("buffer space");
        writer.finish();
        frame
    }

    async fn id_of_next(client: &UdpSocket) -> u64 {
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        let length = client.recv(&mut datagram).await.expect("an answer");
        match decode_reply(&datagram[..length]) {
            Ok(ServerFrame::Reply(reply)) => reply.id,
            other => panic!("not a reply: {other:?}"),
        }
    }

    #[tokio::test]
    async fn malformed_datagrams_are_dropped_and_the_next_is_answered() {
        let (client, node, _stop, _task) = serve_loopback().await;
        for bad in [&b""[..], b"R", b"RL", b"GET / HTTP/1.1", &[0; 1_000]] {
            client.send(bad).await.expect("buffer space");
        }
        client.send(&frame(3)).await.expect("buffer space");
        assert_eq!(id_of_next(&client).await, 3);
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::Malformed), 5);
    }

    #[tokio::test]
    async fn senders_that_are_gone_do_not_stop_the_socket() {
        let (client, _node, _stop, _task) = serve_loopback().await;
        let at = client.peer_addr().expect("an address");
        for id in 0..100 {
            let gone = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
            gone.send_to(&frame(id), at).await.expect("buffer space");
        }
        client.send(&frame(7)).await.expect("buffer space");
        assert_eq!(id_of_next(&client).await, 7);
    }

    #[tokio::test]
    async fn shutdown_answers_received_frames_and_closes() {
        let (client, _node, stop, task) = serve_loopback().await;
        client.send(&frame(1)).await.expect("buffer space");
        client.send(&frame(2)).await.expect("buffer space");
        stop.advance(ShutdownPhase::Closing);
        assert_eq!(id_of_next(&client).await, 1);
        assert_eq!(id_of_next(&client).await, 2);
        task.await.expect("no panic");
    }

    /// Six checks of one key: the node's share covers five, and the sixth is deferred.
    fn six_checks(id: u64) -> Vec<u8> {
        deferrable_frame(id, "bob", 6)
    }

    #[tokio::test]
    async fn a_deferred_frame_is_overtaken_and_answered_once_peers_acknowledge() {
        let (node, peer) = Scripted::node(10);
        let (client, _node, _stop, _task) = serve_node(node).await;
        client.send(&six_checks(1)).await.expect("buffer space");
        client.send(&frame(2)).await.expect("buffer space");
        assert_eq!(id_of_next(&client).await, 2);
        peer.acknowledge();
        assert_eq!(id_of_next(&client).await, 1);
    }

    #[tokio::test]
    async fn a_socket_defers_more_short_frames_than_the_node_has_places() {
        let (node, peer) = Scripted::node(100_000);
        peer.spend_share(node.clock().now_ns(), b"bob");
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        client.connect(socket.local_addr().expect("an address")).await.expect("a route");
        let context = ListenerContext::for_test(&node, Stop::new().1);
        let mut service = UdpService::new(socket.as_fd(), false, &context);
        for id in 0..4_100 {
            client.send(&deferrable_frame(id, "bob", 1)).await.expect("buffer space");
            socket.peek_sender().await.expect("a datagram");
            service.answer_on_worker().expect("a datagram");
        }
        assert_eq!(service.deferred.len(), 2 * cluster::DEFERRED_CHECKS_MAX);
    }

    #[tokio::test]
    async fn a_socket_has_a_bounded_number_of_frames_that_wait() {
        let (node, peer) = Scripted::node(1_000);
        let key = "k".repeat(DEFERRED_BYTES_MAX / DEFERRED_FRAMES_MAX);
        let one_check = |id| deferrable_frame(id, &key, 1);
        peer.spend_share(node.clock().now_ns(), key.as_bytes());
        let (client, node, _stop, _task) = serve_node(node).await;
        for id in 0..DEFERRED_FRAMES_MAX as u64 {
            client.send(&one_check(1_000 + id)).await.expect("buffer space");
            tokio::task::yield_now().await;
        }
        // Deferred frames have no reply yet. Frames above the bound are denied at once.
        for id in 2..12 {
            client.send(&one_check(id)).await.expect("buffer space");
            assert_eq!(id_of_next(&client).await, id);
        }
        let counters = node.counters();
        assert_eq!(counters.faults(ListenerKind::Udp, ListenerFault::DeferralLimit), 10);
        assert_eq!(counters.checks(ListenerKind::Udp, CheckOutcome::Denied), 10);
        let all = DEFERRED_FRAMES_MAX as u64 + 10;
        let decided = || {
            let [allowed, denied] = [CheckOutcome::Allowed, CheckOutcome::Denied]
                .map(|it| counters.checks(ListenerKind::Udp, it));
            allowed + denied
        };
        while decided() < all {
            peer.acknowledge();
            tokio::task::yield_now().await;
        }
        assert_eq!(counters.faults(ListenerKind::Udp, ListenerFault::DeferralLimit), 10);
        let allowed = || counters.checks(ListenerKind::Udp, CheckOutcome::Allowed);
        assert_eq!(allowed(), DEFERRED_FRAMES_MAX as u64);
        // The socket is below the bound again, so the next check is deferred and then allowed.
        peer.spend_share(node.clock().now_ns(), b"carol");
        client.send(&deferrable_frame(7, "carol", 1)).await.expect("buffer space");
        while allowed() == DEFERRED_FRAMES_MAX as u64 {
            peer.acknowledge();
            tokio::task::yield_now().await;
        }
        assert_eq!(counters.faults(ListenerKind::Udp, ListenerFault::DeferralLimit), 10);
    }

    #[tokio::test]
    async fn all_ready_deferred_replies_are_sent_at_once() {
        let (socket, client) = (UdpSocket::bind("127.0.0.1:0"), UdpSocket::bind("127.0.0.1:0"));
        let (socket, client) = (socket.await.expect("a port"), client.await.expect("a port"));
        let to = client.local_addr().expect("an address");
        let node = Node::with_burst(1);
        let deferred: FuturesUnordered<DeferredDatagram<'_>> = FuturesUnordered::new();
        for id in 0..BURST {
            deferred.push(Box::pin(async move { (id.to_le_bytes().to_vec(), to.into(), 0) }));
        }
        deferred.push(Box::pin(std::future::pending()));
        let context = ListenerContext::for_test(&node, Stop::new().1);
        let mut service =
            UdpService { deferred, ..UdpService::new(socket.as_fd(), false, &context) };
        service.send_ready();
        assert_eq!(service.deferred.len(), 1);
        let mut datagram = [0; 8];
        for _ in 0..BURST {
            client.recv(&mut datagram).await.expect("a reply");
        }
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::Send), 0);
    }

    #[tokio::test]
    async fn shutdown_answers_deferred_checks() {
        let (node, peer) = Scripted::node(10);
        let (client, _node, stop, task) = serve_node(node).await;
        client.send(&six_checks(1)).await.expect("buffer space");
        client.send(&frame(2)).await.expect("buffer space");
        assert_eq!(id_of_next(&client).await, 2);
        stop.advance(ShutdownPhase::Closing);
        tokio::time::sleep(2 * FINAL_READ).await;
        peer.acknowledge();
        assert_eq!(id_of_next(&client).await, 1);
        task.await.expect("no panic");
    }
}
