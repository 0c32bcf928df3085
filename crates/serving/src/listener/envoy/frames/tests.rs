//! Byte-level tests of whole connections to the Envoy listener, on virtual time.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::head::{self, Http2Header};
use super::hpack::tests::{Form, authority};
use super::received::{InboundFrames, NoPreface, PREFACE};
use super::*;
use crate::host::shutdown::Stop;
use crate::listener::envoy::messages::{
    DescriptorEntry, HealthCheckRequest, RateLimitDescriptor, RateLimitRequest,
};
use crate::listener::envoy::serve_connection;
use crate::listener::strangers::Standing;
use crate::node::Node;
use crate::node::labels::ListenerKind;

const RATE_LIMIT: &str = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";
const WATCH: &str = "/grpc.health.v1.Health/Watch";
const SETTINGS: u8 = 0x4;
const ACK: u8 = 0x1;
const PING: u8 = 0x6;
const DATA: u8 = 0x0;
const END_STREAM: u8 = 0x1;
/// Longer than any timeout of a connection.
const HOURS: Duration = Duration::from_secs(10 * 3_600);

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    Http2Header { length: payload.len(), kind, flags, stream: [0, 0, 0, stream] }.write(&mut frame);
    frame.extend_from_slice(payload);
    frame
}

/// The header block of a call to `path`, with the already encoded field `authority`.
fn fields(path: &str, authority: &[u8]) -> Vec<u8> {
    let mut fields = vec![0x83, 0x86];
    fields.extend_from_slice(authority);
    fields.extend([0x04, u8::try_from(path.len()).expect("a short path")]);
    fields.extend(path.as_bytes());
    fields
}

/// Splits a header block into frames.
fn list(stream: u8, fields: &[u8]) -> Vec<u8> {
    let mut frames = Vec::new();
    let mut parts = fields.chunks(16 * 1024).peekable();
    while let Some(part) = parts.next() {
        let kind = if frames.is_empty() { head::HEADERS } else { head::CONTINUATION };
        let flags = if parts.peek().is_none() { head::END_HEADERS } else { 0 };
        frames.extend(frame(kind, flags, stream, part));
    }
    frames
}

/// Encodes `message` with its gRPC prefix.
fn message(message: &impl Message) -> Vec<u8> {
    let bytes = message.encode_to_vec();
    [&[0][..], &u32::try_from(bytes.len()).expect("short").to_be_bytes(), &bytes].concat()
}

fn request_body() -> Vec<u8> {
    let entry = DescriptorEntry { key: "user".into(), value: "alice".into() };
    message(&RateLimitRequest {
        domain: "edge".into(),
        descriptors: vec![RateLimitDescriptor { entries: vec![entry], ..Default::default() }],
        hits_addend: 0,
    })
}

/// A raw HTTP/2 client that is connected to the listener.
struct Client {
    io: DuplexStream,
    node: Arc<Node>,
    served: JoinHandle<()>,
    _stop: Stop,
}

impl Client {
    /// A client that has sent nothing.
    fn silent() -> Self {
        let (io, other) = duplex(256 * 1024);
        let (node, (stop, shutdown)) = (Node::with_burst(100), Stop::new());
        let refusals = RefusalReporter::new(Arc::clone(&node));
        let other = (other, crate::node::access::ClientOrigin::Local, Standing::CALLER);
        let served = tokio::spawn(serve_connection(other, Arc::clone(&node), refusals, shutdown));
        Self { io, node, served, _stop: stop }
    }

    /// A client that has sent its preface and settings.
    async fn greeted() -> Self {
        let mut client = Self::silent();
        client.send(&[PREFACE, &frame(SETTINGS, 0, 0, b"")].concat()).await;
        client
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.io.write_all(bytes).await.expect("the listener reads");
    }

    /// Reads the next frame, and acknowledges pings. `None` means that the listener closed the
    /// connection.
    async fn frame(&mut self) -> Option<(Http2Header, Vec<u8>)> {
        let mut bytes = [0; head::HEAD_BYTES];
        self.io.read_exact(&mut bytes).await.ok()?;
        let head = Http2Header::parse(&bytes).expect("a whole head");
        let mut payload = vec![0; head.length];
        self.io.read_exact(&mut payload).await.ok()?;
        if head.kind == PING && !head.has(ACK) {
            // The write fails if the listener has closed the connection. The next read detects
            // that.
            let _ = self.io.write_all(&frame(PING, ACK, 0, &payload)).await;
        }
        Some((head, payload))
    }

    /// Skips to the next frame of type `kind`.
    async fn next(&mut self, kind: u8) -> Option<(Http2Header, Vec<u8>)> {
        loop {
            let (head, payload) = self.frame().await?;
            if head.kind == kind {
                return Some((head, payload));
            }
        }
    }

    /// Makes a call on `stream`, and returns whether the response has a message.
    async fn call(&mut self, stream: u8, authority: &[u8]) -> bool {
        self.call_with(stream, &fields(RATE_LIMIT, authority)).await
    }

    /// Like `call`, with a complete header block.
    async fn call_with(&mut self, stream: u8, fields: &[u8]) -> bool {
        self.send(
            &[list(stream, fields), frame(DATA, END_STREAM, stream, &request_body())].concat(),
        )
        .await;
        loop {
            let (head, _) = self.frame().await.expect("an answer");
            if head.stream[3] == stream && [DATA, head::RST_STREAM].contains(&head.kind) {
                return head.kind == DATA;
            }
        }
    }

    fn faults(&self, fault: ListenerFault) -> u64 {
        self.node.counters().faults(ListenerKind::Envoy, fault)
    }

    /// Waits until the listener closes the connection, and returns the elapsed time.
    async fn closed(&mut self) -> Duration {
        let start = now();
        let closed = async { while self.next(u8::MAX).await.is_some() {} };
        timeout(HOURS, closed).await.expect("the listener closes the connection");
        (&mut self.served).await.expect("no panic");
        now() - start
    }
}

#[expect(clippy::disallowed_methods, reason = "the virtual time of a test")]
fn now() -> Instant {
    Instant::now()
}

#[tokio::test]
async fn calls_with_any_name_of_a_cluster_are_answered() {
    for name in ["outbound|8081||rl.ns.svc.cluster.local", "extension/ns/name", "a b\\ä", "rlnode"]
    {
        for is_huffman in [false, true] {
            let mut client = Client::greeted().await;
            let name = name.as_bytes();
            assert!(client.call(1, &authority(name, Form::Indexed, is_huffman)).await);
            // Refer to the field that is now in the dynamic table.
            assert!(client.call(3, b"\xbe").await);
            assert!(client.call(5, &authority(name, Form::NeverIndexed, is_huffman)).await);
            assert!(client.call(7, &authority(name, Form::LiteralName, is_huffman)).await);
            assert_eq!(client.faults(ListenerFault::Malformed), 0);
        }
    }
}

/// The dynamic tables of both sides evict the same fields, however long the names are.
#[tokio::test]
async fn dynamic_tables_stay_in_step() {
    let mut client = Client::greeted().await;
    // Two of these leave 10 of 4,096 bytes, counting their names and 32 bytes of overhead each.
    let long = |letter: &str| format!("{}|", letter.repeat(2_000));
    assert!(client.call(1, &authority(b"a|b", Form::Indexed, true)).await);
    assert!(client.call(3, &authority(long("x").as_bytes(), Form::Indexed, true)).await);
    assert!(client.call(5, b"\xbf").await, "the first is still there");
    assert!(client.call(7, &authority(long("y").as_bytes(), Form::Indexed, true)).await);
    assert!(client.call(9, b"\xbf").await, "the second is still there");
    client.send(&frame(head::HEADERS, head::END_HEADERS, 11, &fields(RATE_LIMIT, b"\xc0"))).await;
    let (_, payload) = client.next(head::GOAWAY).await.expect("the first is evicted");
    assert_eq!(payload[4..8], [0, 0, 0, 1], "PROTOCOL_ERROR");
}

#[tokio::test]
async fn a_call_that_the_library_refuses_is_counted() {
    let mut client = Client::greeted().await;
    // An empty name, then a header that HTTP/2 forbids, then headers that are too long.
    assert!(!client.call(1, b"\x01\x00").await);
    assert!(!client.call(3, b"\x00\x0aconnection\x01x").await);
    assert_eq!(client.faults(ListenerFault::Malformed), 2);
    let long = fields(RATE_LIMIT, &authority(&vec![b'a'; 80 * 1024], Form::Unindexed, true));
    client.send(&list(5, &long)).await;
    let (head, _) = client.next(head::RST_STREAM).await.expect("the call is refused");
    assert_eq!((head.stream[3], client.faults(ListenerFault::Malformed)), (5, 3));
    assert!(client.call(7, &authority(b"a|b", Form::Indexed, true)).await, "still open");
    // A malformed header block ends the connection.
    client.send(&frame(head::HEADERS, head::END_HEADERS, 9, b"\x80")).await;
    client.closed().await;
    assert_eq!(client.faults(ListenerFault::Malformed), 4);
}

/// With tracing enabled, Envoy forwards its client's `tracestate` header, which may fill Envoy's
/// whole header limit.
#[tokio::test]
async fn a_call_with_a_long_header_is_answered() {
    let mut client = Client::greeted().await;
    for (stream, is_huffman) in [(1, false), (3, true)] {
        let value = &authority(&vec![b'~'; 60 * 1024], Form::Unindexed, is_huffman)[1..];
        let header = [&fields(RATE_LIMIT, b"")[..], b"\x00\x0atracestate", value].concat();
        assert!(client.call_with(stream, &header).await, "Huffman: {is_huffman}");
    }
    assert_eq!(client.faults(ListenerFault::Malformed), 0);
}

#[tokio::test]
async fn an_endless_header_block_closes_the_connection() {
    let mut client = Client::greeted().await;
    let endless = fields(RATE_LIMIT, &authority(&vec![b'a'; 220 * 1024], Form::Unindexed, true));
    let frames = list(1, &endless);
    assert!(frames.len() > 8 * 16 * 1024);
    client.send(&frames[..frames.len() - 1]).await;
    client.next(head::GOAWAY).await.expect("a GOAWAY");
    client.closed().await;
    assert_eq!(client.faults(ListenerFault::Malformed), 1);
}

#[tokio::test]
async fn more_calls_at_a_time_than_allowed_are_counted() {
    let mut client = Client::greeted().await;
    for stream in 0..=super::super::STREAMS_MAX {
        let mut call = frame(head::HEADERS, head::END_HEADERS, 0, &fields(RATE_LIMIT, b""));
        call[5..9].copy_from_slice(&(2 * stream + 1).to_be_bytes());
        client.send(&call).await;
    }
    client.next(head::RST_STREAM).await.expect("the last is refused");
    assert_eq!(client.faults(ListenerFault::TooManyChecks), 1);
}

#[tokio::test]
async fn other_protocols_are_counted_once() {
    for bytes in
        [&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], b"P", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\n\r"]
    {
        let mut client = Client::silent();
        client.send(bytes).await;
        client.io.shutdown().await.expect("open");
        client.closed().await;
        let is_beginning = PREFACE.starts_with(bytes);
        assert_eq!(client.faults(ListenerFault::Malformed), u64::from(!is_beginning), "{bytes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_frame_times_out() {
    let settings = frame(SETTINGS, 0, 0, b"");
    let greeting = [PREFACE, &settings].concat();
    let call = frame(head::HEADERS, head::END_HEADERS, 1, &fields(RATE_LIMIT, b""));
    let list = frame(head::HEADERS, 0, 1, &fields(RATE_LIMIT, b""));
    let data = frame(DATA, 0, 1, &request_body());
    for sent in [
        &b""[..],
        &PREFACE[..10],
        PREFACE,
        &greeting[..greeting.len() - 1],
        &[&greeting[..], &call[..20]].concat(),
        &[&greeting[..], &list].concat(),
        &[&greeting[..], &call, &data[..12]].concat(),
    ] {
        let mut client = Client::silent();
        client.send(sent).await;
        assert_eq!(client.closed().await.as_secs(), FRAME_TIMEOUT.as_secs(), "{sent:02x?}");
        // The message of a call has the same timeout, so both may fire.
        assert!((1..=2).contains(&client.faults(ListenerFault::Timeout)), "{sent:02x?}");
    }
}

#[tokio::test(start_paused = true)]
async fn single_bytes_do_not_prolong_a_frame() {
    let mut client = Client::greeted().await;
    let list = frame(head::HEADERS, 0, 1, &fields(RATE_LIMIT, b""));
    client.send(&list).await;
    let start = now();
    while client.io.write_all(&frame(head::CONTINUATION, 0, 1, b"")).await.is_ok() {
        sleep(Duration::from_secs(1)).await;
    }
    assert!(now() - start <= FRAME_TIMEOUT + Duration::from_secs(1));
    assert_eq!(client.faults(ListenerFault::Timeout), 1);
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_message_times_out() {
    let mut client = Client::greeted().await;
    client.send(&frame(head::HEADERS, head::END_HEADERS, 1, &fields(RATE_LIMIT, b""))).await;
    client.send(&frame(DATA, 0, 1, &request_body()[..7])).await;
    let start = now();
    client.next(head::HEADERS).await.expect("a refusal");
    assert_eq!((now() - start).as_secs(), 30);
    assert_eq!(client.faults(ListenerFault::Timeout), 1);
    assert!(client.call(3, b"").await, "the connection goes on");
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed_gracefully() {
    let mut client = Client::greeted().await;
    assert!(client.call(1, b"").await);
    let start = now();
    let (_, payload) = client.next(head::GOAWAY).await.expect("a GOAWAY");
    assert_eq!(payload[4..8], [0; 4], "NO_ERROR");
    let idle = now() - start;
    assert!((600..=660).contains(&idle.as_secs()), "{idle:?}");
    // A call that crosses the GOAWAY is still answered.
    assert!(client.call(3, b"").await);
    client.closed().await;
    assert_eq!(
        (client.faults(ListenerFault::Timeout), client.faults(ListenerFault::Malformed)),
        (1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_call_now_and_then_and_an_open_watch_keep_a_connection() {
    let mut client = Client::greeted().await;
    for stream in 0..10 {
        assert!(timeout(Duration::from_secs(590), client.next(head::GOAWAY)).await.is_err());
        assert!(client.call(2 * stream + 1, b"").await);
    }
    client.send(&frame(head::HEADERS, head::END_HEADERS, 101, &fields(WATCH, b""))).await;
    let health = message(&HealthCheckRequest::default());
    client.send(&frame(DATA, END_STREAM, 101, &health)).await;
    assert!(timeout(HOURS, client.next(head::GOAWAY)).await.is_err());
    client.send(&frame(head::RST_STREAM, 0, 101, &[0, 0, 0, 8])).await;
    client.closed().await;
}

/// The bytes that the `h2` client sends for `calls`, each an authority and a header value.
async fn bytes_of_calls(calls: Vec<(String, String)>) -> Vec<u8> {
    let (io, mut other) = duplex(1024 * 1024);
    let builder = h2::client::Builder::new().initial_max_send_streams(100).handshake(io);
    let (mut requests, connection) = builder.await.expect("nothing is awaited");
    let connection = tokio::spawn(connection);
    let mut open = Vec::new();
    for (authority, value) in calls {
        let request = http::Request::post(format!("http://{authority}{RATE_LIMIT}"));
        let request = request.header("x-value", value).body(()).expect("a request");
        let (answer, mut sending) = requests.send_request(request, false).expect("a stream");
        sending.send_data(Bytes::from(request_body()), true).expect("buffer space");
        open.push((answer, sending));
        tokio::task::yield_now().await;
    }
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    connection.abort();
    assert!(connection.await.is_err_and(|error| error.is_cancelled()));
    let mut bytes = Vec::new();
    other.read_to_end(&mut bytes).await.expect("it has closed");
    bytes
}

fn feed(bytes: &[u8], sizes: &[usize]) -> Result<Vec<u8>, NoPreface> {
    let (mut received, mut passed, mut rest) = (InboundFrames::default(), Vec::new(), bytes);
    for size in sizes.iter().copied().chain([bytes.len()]) {
        let (piece, after) = rest.split_at(size.min(rest.len()));
        received.feed(piece, &mut passed)?;
        rest = after;
    }
    Ok(passed)
}

proptest! {
    #[test]
    fn valid_calls_pass_as_they_are(
        calls in prop::collection::vec(("[a-z]{1,30}(:[1-9][0-9]{0,3})?", "[ -~]{0,2000}"), 1..20),
        sizes in prop::collection::vec(1..3_000_usize, 0..50),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let count = calls.len();
        let bytes = runtime.block_on(bytes_of_calls(calls));
        let body = request_body();
        prop_assert!(bytes.windows(body.len()).filter(|it| *it == body).count() == count);
        prop_assert_eq!(feed(&bytes, &sizes), Ok(bytes));
    }

    #[test]
    fn names_are_repaired_across_reads(
        name in "[a-z|/]{1,200}",
        sizes in prop::collection::vec(1..50_usize, 0..50),
    ) {
        let fields = fields(RATE_LIMIT, &authority(name.as_bytes(), Form::Indexed, true));
        let (first, last) = fields.split_at(fields.len() / 2);
        let bytes = [
            PREFACE.to_vec(),
            frame(SETTINGS, 0, 0, b""),
            // Four bytes of padding, and a priority.
            frame(
                head::HEADERS,
                head::PADDED | 0x20,
                1,
                &[b"\x04\0\0\0\0\x10", first, &[0; 4]].concat(),
            ),
            frame(head::CONTINUATION, head::END_HEADERS, 1, last),
            frame(DATA, END_STREAM, 1, &request_body()),
        ]
        .concat();
        let passed = feed(&bytes, &sizes).expect("a preface");
        prop_assert_eq!(&passed, &feed(&bytes, &[]).expect("a preface"));
        let repaired = hpack::repaired(&fields);
        prop_assert_eq!(repaired.is_some(), name.contains(['|', '/']));
        if let Some(fields) = repaired {
            let fields = [b"\0\0\0\0\x10", &fields[..]].concat();
            let want = [
                PREFACE.to_vec(),
                frame(SETTINGS, 0, 0, b""),
                frame(head::HEADERS, head::END_HEADERS | 0x20, 1, &fields),
                frame(DATA, END_STREAM, 1, &request_body()),
            ];
            prop_assert_eq!(passed, want.concat());
        }
    }

    #[test]
    fn arbitrary_bytes_pass_unchanged(
        bytes: Vec<u8>,
        sizes in prop::collection::vec(1..9_usize, 0..50),
    ) {
        let bytes = [PREFACE, &bytes].concat();
        let passed = feed(&bytes, &sizes).expect("a preface");
        prop_assert!(bytes.starts_with(&passed));
    }
}

/// A name is longer without Huffman coding, so the block can overflow into a CONTINUATION frame.
#[test]
fn a_header_block_that_grows_is_split() {
    let fields = fields(RATE_LIMIT, &authority(&vec![b'/'; 20_000], Form::Unindexed, true));
    assert!(fields.len() < 16 * 1024);
    let bytes = [PREFACE, &frame(head::HEADERS, head::END_HEADERS, 1, &fields)].concat();
    let passed = feed(&bytes, &[]).expect("a preface");
    let (first, first_part, rest) = head::split_frame(&passed[PREFACE.len()..]).expect("a frame");
    let (last, last_part, rest) = head::split_frame(rest).expect("a frame");
    assert_eq!((first.kind, first.length, first.flags), (head::HEADERS, 16 * 1024, 0));
    assert_eq!(
        (last.kind, last.flags, last.stream),
        (head::CONTINUATION, head::END_HEADERS, first.stream)
    );
    assert!(rest.is_empty());
    let all = [first_part, last_part].concat();
    assert_eq!(Some(all), hpack::repaired(&fields));
}
