//! Frames over TCP, with or without TLS.
//!
//! A connection gets its rights with its hello, so its checks pay nothing for them. Whatever would
//! change a connection ends it with a goaway instead: new rights, a stop, a restart, its age, or a
//! new member.

use std::sync::Arc;
use std::time::Duration;

use config::Right;
use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use wire::{ErrorCode, HEADER_BYTES};

use super::frame::{FrameOrigin, refuse_frame};
use super::stream::{FrameStream, StreamCloseReason, StreamConnection};
use crate::host::random;
use crate::host::shutdown::{DRAIN, FINAL_READ, LINGER, Shutdown, ShutdownPhase};
use crate::listener::ListenerContext;
use crate::listener::accept::serve_connections;
use crate::listener::any_stream::AnyListener;
use crate::listener::strangers::Standing;
use crate::listener::tls::HANDSHAKE_TIMEOUT;
use crate::listener::when_woken::WhenWoken;
use crate::listener::write_timeout::WriteTimeout;
use crate::node::access::{AccessRefusal, ClientOrigin, Grant, TokenDigest};
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{Node, NodeReadiness};

const TCP: ListenerKind = ListenerKind::Tcp;
/// A connection lives for one to two times this long. Its client then resolves the name again,
/// and shows its certificate again.
const AGE_MIN: Duration = Duration::from_secs(295);
/// A younger connection is not moved to another member. A client that is turned away again and again
/// leaves its waiting calls unchecked.
const MOVE_AGE_MIN: Duration = Duration::from_secs(1);

/// Serves connections until the shutdown closes them and all received frames are answered.
pub(in crate::listener) async fn serve(socket: AnyListener, context: ListenerContext) {
    serve_connections(socket, TCP, context, &|(io, origin, standing), _, node, shutdown| {
        serve_connection(WriteTimeout::new(io), origin, standing, node, shutdown)
            .map(|()| None)
            .boxed()
    })
    .await;
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> FrameStream for WriteTimeout<S> {
    /// TCP cannot tell, and a client that has left must not pay for its deferred checks.
    fn has_disconnected(&mut self) -> impl Future<Output = bool> + Send {
        std::future::ready(true)
    }
}

async fn serve_connection(
    mut stream: impl FrameStream,
    origin: ClientOrigin,
    standing: Standing,
    node: Arc<Node>,
    mut shutdown: Shutdown,
) {
    let (mut input, mut output) = (Vec::new(), Vec::new());
    let read = tokio::select! {
        read = timeout(HANDSHAKE_TIMEOUT, read_hello(&mut stream, &mut input)) => read,
        () = shutdown.reached(ShutdownPhase::Closing).then(|()| sleep(LINGER)) => return,
    };
    match read {
        Ok(Some(())) => {}
        Ok(None) => return,
        Err(_) => return node.counters().count_fault(TCP, ListenerFault::Timeout),
    }
    let session = Session::open(&node, origin, &mut input, &mut output);
    if let Some(session) = &session {
        standing.review(|| session.grant.rights);
    }
    if stream.write_all(&output).await.is_ok()
        && let Some(session) = session
        && let StreamCloseReason::Timeout = session.serve(&mut stream, input, shutdown).await
    {
        node.counters().count_fault(TCP, ListenerFault::Timeout);
    }
    // The client may have left already.
    let _ = timeout(FINAL_READ, stream.shutdown()).await;
}

/// Reads until `input` begins with a hello, or cannot. Returns `None` if the client leaves.
async fn read_hello(stream: &mut impl FrameStream, input: &mut Vec<u8>) -> Option<()> {
    input.reserve(HEADER_BYTES + wire::TOKEN_BYTES_MAX);
    while wire::decode_hello(input) == Ok(None) {
        stream.read_buf(input).await.ok().filter(|length| *length > 0)?;
    }
    Some(())
}

/// A client that the node has welcomed.
struct Session<'n> {
    node: &'n Node,
    origin: ClientOrigin,
    token: Option<TokenDigest>,
    grant: Grant,
}

impl<'n> Session<'n> {
    /// Takes the hello from `input`, and appends a welcome or an error frame to `out`.
    fn open(
        node: &'n Node,
        origin: ClientOrigin,
        input: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Option<Self> {
        let refuse = |error| refuse_frame(node, error, input, out, FrameOrigin::known(TCP));
        let token = wire::decode_hello(input).map_err(refuse).ok()?.expect("the hello is complete");
        let (id, length) = (wire::frame_id(input), HEADER_BYTES + token.len());
        let token = (!token.is_empty()).then(|| TokenDigest::of(token));
        input.drain(..length);
        let grant = node.access().grant(&origin, token);
        let code = match node.admit(TCP, &origin, grant, Right::Check) {
            Err(
                AccessRefusal::NoCredential | AccessRefusal::CrossSite | AccessRefusal::ForeignHost,
            ) => ErrorCode::NO_CREDENTIAL,
            Err(AccessRefusal::WrongCredential | AccessRefusal::Handshake) => {
                ErrorCode::WRONG_CREDENTIAL
            }
            Err(AccessRefusal::NoRight(..)) => ErrorCode::NO_RIGHT,
            Ok(()) if node.readiness() != NodeReadiness::Ready => ErrorCode::Busy,
            Ok(()) => {
                wire::write_welcome(out, id);
                return Some(Self { node, origin, token, grant });
            }
        };
        wire::write_error(out, id, code);
        None
    }

    async fn serve(
        &self,
        stream: &mut impl FrameStream,
        input: Vec<u8>,
        mut shutdown: Shutdown,
    ) -> StreamCloseReason {
        let origin = FrameOrigin { grant: Some(self.grant), ..FrameOrigin::known(TCP) };
        let mut connection = StreamConnection::new(self.node, origin, input);
        connection.caller = self.grant.caller;
        tokio::select! {
            biased;
            () = WhenWoken::new(self.is_over(&mut shutdown)) => {}
            ended = connection.serve(stream) => return ended,
        }
        wire::write_goaway(&mut connection.output);
        // Frames may be on their way. A client that reads the goaway closes earlier.
        tokio::select! {
            biased;
            () = shutdown.reached(ShutdownPhase::Closing) => connection.finish(stream, LINGER).await,
            ended = connection.finish(stream, DRAIN) => ended,
        }
    }

    /// Waits until the client should move to a new connection.
    async fn is_over(&self, shutdown: &mut Shutdown) {
        // Clients that have come together must not leave together.
        let lot = random::bytes().map_or(0, u16::from_le_bytes);
        let mut changes = self.node.access_changes();
        let has_other_grant =
            |(): &()| self.node.access().grant(&self.origin, self.token) != self.grant;
        tokio::select! {
            () = sleep(AGE_MIN + AGE_MIN * u32::from(lot) / (1 << u16::BITS)) => {}
            () = sleep(MOVE_AGE_MIN).then(|()| self.node.goaways().notified()) => {}
            () = changes.wait_for(has_other_grant).map(drop) => {}
            () = shutdown.reached(ShutdownPhase::Closing) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use wire::{SessionFrame, decode_session};

    use super::*;
    use crate::host::shutdown::Stop;
    use crate::node::scripted::virtual_now;

    /// Sends `bytes`. Returns all that the node sends until it closes, and the time of that.
    async fn exchange(readiness: NodeReadiness, bytes: &[u8]) -> (Vec<u8>, Duration) {
        let (node, (_stop, shutdown), began) = (Node::with_burst(1), Stop::new(), virtual_now());
        node.set_readiness(readiness);
        let ((io, mut client), mut received) = (duplex(1_024), Vec::new());
        client.write_all(bytes).await.unwrap();
        serve_connection(
            WriteTimeout::new(io),
            ClientOrigin::Local,
            Standing::CALLER,
            node,
            shutdown,
        )
        .await;
        client.read_to_end(&mut received).await.unwrap();
        (received, virtual_now() - began)
    }

    fn hello() -> Vec<u8> {
        let mut hello = Vec::new();
        wire::write_hello(&mut hello, 0, b"");
        hello
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_connection_gets_a_goaway() {
        let (received, age) = exchange(NodeReadiness::Ready, &hello()).await;
        let frames: Vec<_> = received.chunks(HEADER_BYTES).map(decode_session).collect();
        assert_eq!(frames, [Some(SessionFrame::Welcome), Some(SessionFrame::Goaway)]);
        assert!(AGE_MIN < age && age.as_secs() < 600, "{age:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_client_is_moved_only_later_and_then_holds_up_no_restart() {
        let (node, (stop, shutdown), began) = (Node::with_burst(1), Stop::new(), virtual_now());
        node.set_readiness(NodeReadiness::Ready);
        node.goaways().notify_one();
        let (io, mut client) = duplex(1_024);
        client.write_all(&hello()).await.unwrap();
        let restart_after_goaway = async {
            client.read_exact(&mut [0; 2 * HEADER_BYTES]).await.unwrap();
            assert_eq!(virtual_now() - began, MOVE_AGE_MIN);
            stop.advance(ShutdownPhase::HandingOver);
        };
        let served = serve_connection(
            WriteTimeout::new(io),
            ClientOrigin::Local,
            Standing::CALLER,
            node,
            shutdown,
        );
        tokio::join!(served, restart_after_goaway);
        assert_eq!(virtual_now() - began, MOVE_AGE_MIN + LINGER);
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_hello_times_out() {
        assert_eq!(exchange(NodeReadiness::Ready, b"RL").await, (Vec::new(), HANDSHAKE_TIMEOUT));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_hello_to_a_ready_node_is_welcome() {
        for (readiness, bytes, code) in [
            (NodeReadiness::Starting, hello(), ErrorCode::Busy),
            (NodeReadiness::Stopping, hello(), ErrorCode::Busy),
            (NodeReadiness::Ready, b"GET /".to_vec(), ErrorCode::Malformed),
        ] {
            let mut error = Vec::new();
            wire::write_error(&mut error, 0, code);
            assert_eq!(exchange(readiness, &bytes).await.0, error);
        }
    }
}
