//! A low-level gRPC client for Envoy's rate limit service, with full control of the bytes sent.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use bytes::Bytes;
use h2::client::SendRequest;
use http::{HeaderMap, Request};
use prost::Message;
use serving::listener::envoy::messages::{
    Code, DescriptorEntry, HealthCheckRequest, HealthCheckResponse, RateLimitDescriptor as Wire,
    RateLimitOverride, RateLimitRequest, RateLimitResponse, UInt64Value,
};
use testkit::Node;
use testkit::time::PATIENCE;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Runtime;

const SHOULD_RATE_LIMIT: &str = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";
const HEALTH: &str = "/grpc.health.v1.Health/Check";

/// The pseudo status of a call that was never sent.
const UNSENT: i32 = -2;

/// A rate limit descriptor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Descriptor {
    entries: Vec<(String, Vec<u8>)>,
    limit: Option<RateLimitOverride>,
    pub(crate) hits: Option<u64>,
    pub(crate) is_negative: bool,
}

impl Descriptor {
    pub(crate) fn of(entries: &[(&str, &str)]) -> Self {
        let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).into());
        Self { entries: entries.iter().map(own).collect(), ..Self::default() }
    }

    /// A descriptor with one entry, whose value need not be UTF-8.
    pub(crate) fn of_bytes(key: &str, value: &[u8]) -> Self {
        Self { entries: vec![(key.to_owned(), value.to_vec())], ..Self::default() }
    }

    /// Adds the descriptor's own limit. `unit` is the number of a `RateLimitUnit`.
    pub(crate) fn with_limit(self, requests_per_unit: u32, unit: i32) -> Self {
        Self {
            limit: Some(RateLimitOverride { requests_per_unit, unit, unit_multiplier: None }),
            ..self
        }
    }

    /// Makes the period of its own limit last `multiplier` units.
    pub(crate) fn with_multiplier(self, multiplier: u32) -> Self {
        let unit_multiplier = Some(multiplier);
        Self { limit: self.limit.map(|it| RateLimitOverride { unit_multiplier, ..it }), ..self }
    }

    /// Sets the descriptor's own cost.
    pub(crate) fn with_hits(self, hits: u64) -> Self {
        Self { hits: Some(hits), ..self }
    }

    /// The descriptor as it is sent.
    pub(crate) fn to_wire(&self) -> Wire {
        let entry = |(key, value): &(String, Vec<u8>)| DescriptorEntry {
            key: key.clone(),
            value: value.clone(),
        };
        Wire {
            entries: self.entries.iter().map(entry).collect(),
            limit: self.limit,
            hits_addend: self.hits.map(|value| UInt64Value { value }),
            is_negative_hits: self.is_negative,
        }
    }
}

/// A `ShouldRateLimit` request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    domain: String,
    descriptors: Vec<Descriptor>,
    pub(crate) hits: u32,
}

/// A call that costs one hit: the protocol treats a `hits_addend` of 0 as 1.
pub(crate) fn call(domain: &str, descriptors: &[Descriptor]) -> Call {
    Call { domain: domain.to_owned(), descriptors: descriptors.to_vec(), hits: 0 }
}

impl Call {
    fn bytes(&self) -> Bytes {
        framed(&RateLimitRequest {
            domain: self.domain.clone(),
            descriptors: self.descriptors.iter().map(Descriptor::to_wire).collect(),
            hits_addend: self.hits,
        })
    }
}

/// A `ShouldRateLimit` response.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) is_over: bool,
    pub(crate) statuses: Vec<Status>,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

/// The result for one descriptor.
#[derive(Clone, Debug)]
pub(crate) struct Status {
    pub(crate) is_over: bool,
    pub(crate) name: String,
    pub(crate) requests_per_unit: u32,
    pub(crate) unit: i32,
    pub(crate) unit_multiplier: Option<u32>,
    pub(crate) remaining: u32,
    pub(crate) reset_s: Option<i64>,
}

/// A failed call.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    code: i32,
    text: String,
}

impl Failure {
    /// The gRPC status, or a negative number if the connection failed.
    pub(crate) fn code(&self) -> i32 {
        self.code
    }

    fn of(error: impl std::fmt::Display) -> Self {
        Self { code: -1, text: error.to_string() }
    }

    fn unsent(error: impl std::fmt::Display) -> Self {
        Self { code: UNSENT, text: error.to_string() }
    }

    /// Classifies a stream error. A graceful GOAWAY means that the node never accepted the stream,
    /// so the call counts as unsent.
    fn from_stream_error(error: h2::Error) -> Self {
        let is_graceful_goaway =
            error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR);
        if is_graceful_goaway { Self::unsent(error) } else { Self::of(error) }
    }

    /// Whether the connection closed before the node accepted this call.
    pub(crate) fn is_unsent(&self) -> bool {
        self.code == UNSENT
    }
}

/// The result of a gRPC health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthStatus {
    Serving,
    NotServing,
}

/// A client on one connection.
#[derive(Debug)]
pub(crate) struct GrpcClient {
    runtime: Runtime,
    requests: SendRequest<Bytes>,
    pings: h2::PingPong,
}

impl GrpcClient {
    #[track_caller]
    pub(crate) fn connect(node: &Node) -> Self {
        Self::at(envoy_address(node))
    }

    #[track_caller]
    pub(crate) fn at(address: SocketAddr) -> Self {
        Self::over(async move { tokio::net::TcpStream::connect(address).await })
    }

    #[track_caller]
    pub(crate) fn unix(path: &Path) -> Self {
        let path = path.to_owned();
        Self::over(async move { tokio::net::UnixStream::connect(path).await })
    }

    #[track_caller]
    pub(crate) fn over<S>(connect: impl Future<Output = std::io::Result<S>>) -> Self
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let (requests, pings) = runtime.block_on(async {
            let io = connect.await.expect("a connection");
            // Thousands of small answers may wait until the test reads them.
            let mut builder = h2::client::Builder::new();
            builder.initial_max_send_streams(100).data_frame_budget(16 << 20);
            // An answer may cross its call's cancellation. By default `h2` remembers only 50
            // cancelled streams, and hangs up after 1,024 frames for those that it has forgotten.
            builder.max_concurrent_reset_streams(usize::MAX).reset_stream_duration(PATIENCE);
            let builder = builder.handshake(io).await;
            let (requests, mut connection) = builder.expect("HTTP/2");
            let pings = connection.ping_pong().expect("the ping handle is taken once");
            tokio::spawn(async move {
                // The next call reports any connection error.
                let _ = connection.await;
            });
            (requests, pings)
        });
        Self { runtime, requests, pings }
    }

    pub(crate) fn check(&mut self, call: &Call) -> Result<Reply, Failure> {
        self.check_at(SHOULD_RATE_LIMIT, call)
    }

    /// Like [`Self::check`], with a deadline in gRPC's notation.
    pub(crate) fn check_within(&mut self, call: &Call, deadline: &str) -> Result<Reply, Failure> {
        let mut request = request(SHOULD_RATE_LIMIT);
        request.headers_mut().insert("grpc-timeout", deadline.parse().expect("a header value"));
        let answer = unary(self.requests.clone(), request, call.bytes());
        self.runtime.block_on(async { with_timeout(answer).await }).map(reply_of)
    }

    /// Sends `call`, or else an empty message, with a token. Returns the status in the response's head.
    pub(crate) fn early_status(
        &mut self,
        path: &str,
        token: Option<&str>,
        call: Option<&Call>,
    ) -> Option<i32> {
        let mut request = request(SHOULD_RATE_LIMIT);
        *request.uri_mut() = format!("http://localhost{path}").parse().expect("a path");
        let bearer = token.map(|it| format!("Bearer {it}").parse().expect("a header value"));
        request.headers_mut().extend(bearer.map(|it| (http::header::AUTHORIZATION, it)));
        let head = self.runtime.block_on(async {
            let (head, mut body) =
                self.requests.clone().ready().await?.send_request(request, false)?;
            // A refusal may come before the message has left.
            let _ = body.send_data(call.map_or_else(|| framed(&()), Call::bytes), true);
            head.await
        });
        head.expect("a response").headers().get("grpc-status")?.to_str().ok()?.parse().ok()
    }

    /// Sends `call` to the method at `path`.
    pub(crate) fn check_at(&mut self, path: &'static str, call: &Call) -> Result<Reply, Failure> {
        self.send(path, call.bytes()).map(reply_of)
    }

    /// Sends any message to the method at `path`.
    pub(crate) fn exchange<Out: Message + Default>(
        &mut self,
        path: &'static str,
        message: &impl Message,
    ) -> Result<Out, Failure> {
        let answer = self.send(path, framed(message))?;
        Ok(Out::decode(&answer[5..]).expect("a message"))
    }

    fn send(&mut self, path: &'static str, body: Bytes) -> Result<Vec<u8>, Failure> {
        let requests = self.requests.clone();
        self.runtime.block_on(async { with_timeout(unary(requests, request(path), body)).await })
    }

    /// Sends `count` concurrent copies of `call`.
    pub(crate) fn check_concurrently(
        &mut self,
        call: &Call,
        count: usize,
    ) -> Vec<Result<Reply, Failure>> {
        let body = call.bytes();
        let pending = (0..count).map(|_| {
            let (requests, body) = (self.requests.clone(), body.clone());
            self.runtime.spawn(with_timeout(unary(requests, request(SHOULD_RATE_LIMIT), body)))
        });
        let pending: Vec<_> = pending.collect();
        let collect = async {
            let mut replies = Vec::with_capacity(count);
            for pending in pending {
                let reply = pending.await.unwrap_or_else(|error| Err(Failure::of(error)));
                replies.push(reply.map(reply_of));
            }
            replies
        };
        self.runtime.block_on(collect)
    }

    /// Sends `count` copies of `call`, and cancels each immediately.
    pub(crate) fn cancel(&mut self, call: &Call, count: usize) {
        let body = call.bytes();
        let (mut requests, pings) = (self.requests.clone(), &mut self.pings);
        self.runtime.block_on(async {
            for sent in 0..count {
                if sent % 100 == 99 {
                    // Wait for the node to catch up, as many real clients would.
                    pings.ping(h2::Ping::opaque()).await.expect("a pong");
                }
                let ready =
                    requests.ready().await.unwrap_or_else(|error| panic!("after {sent}: {error}"));
                requests = ready;
                let (answer, mut sending) =
                    requests.send_request(request(SHOULD_RATE_LIMIT), false).expect("a stream");
                let _ = sending.send_data(body.clone(), true);
                sending.send_reset(h2::Reason::CANCEL);
                drop(answer);
            }
        });
    }

    pub(crate) fn ping(&mut self) -> Result<(), Failure> {
        let pings = &mut self.pings;
        let pong = async { pings.ping(h2::Ping::opaque()).await.map_err(Failure::of) };
        self.runtime.block_on(pong).map(drop)
    }

    pub(crate) fn health(&mut self, service: &str) -> Result<HealthStatus, Failure> {
        let request = HealthCheckRequest { service: service.to_owned() };
        let response: HealthCheckResponse = self.exchange(HEALTH, &request)?;
        Ok(if response.status == 1 { HealthStatus::Serving } else { HealthStatus::NotServing })
    }

    /// Calls the method at `path`, and returns the gRPC status.
    pub(crate) fn method(&mut self, path: &'static str) -> i32 {
        let answer = self.send(path, framed(&HealthCheckRequest::default()));
        answer.map_or_else(|failure| failure.code, |_| 0)
    }

    /// Sends `body` without adding the 5-byte gRPC prefix, and returns the gRPC status.
    pub(crate) fn raw(&mut self, body: Vec<u8>) -> i32 {
        self.send(SHOULD_RATE_LIMIT, body.into()).map_or_else(|failure| failure.code, |_| 0)
    }

    /// Sends bytes that are not HTTP/2, and returns the listener's response.
    pub(crate) fn send_garbage(node: &Node, bytes: &[u8]) -> Vec<u8> {
        let mut stream = TcpStream::connect(envoy_address(node)).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.write_all(bytes).expect("sent");
        let mut answer = Vec::new();
        // The node may close or reset the connection.
        let _ = stream.read_to_end(&mut answer);
        answer
    }
}

/// A client that encodes HTTP/2 by hand, to send headers that libraries reject.
#[derive(Debug)]
pub(crate) struct RawGrpcClient {
    stream: TcpStream,
    last_stream_id: u32,
}

impl RawGrpcClient {
    #[track_caller]
    pub(crate) fn connect(node: &Node) -> Self {
        let mut stream = TcpStream::connect(envoy_address(node)).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").expect("sent");
        let mut client = Self { stream, last_stream_id: 0 };
        // An empty SETTINGS frame completes the preface.
        client.send(0x4, 0, 0, &[]);
        client
    }

    /// Sends `call` with this `:authority` and extra headers.
    #[track_caller]
    pub(crate) fn check(
        &mut self,
        authority: &str,
        headers: &[(&str, &str)],
        call: &Call,
    ) -> Result<Reply, Failure> {
        self.begin(authority, headers, &call.bytes());
        self.answer()
    }

    /// Keeps `open` calls in flight for as long as `goes_on` says, as a flooded Envoy does.
    pub(crate) fn flood(&mut self, call: &Call, open: usize, goes_on: impl Fn() -> bool) {
        let message = call.bytes();
        self.stream.set_nodelay(true).expect("a socket");
        // This WINDOW_UPDATE has room for all the replies.
        self.send(0x8, 0, 0, &(1_u32 << 30).to_be_bytes());
        (0..open).for_each(|_| self.begin("rlnode", &[], &message));
        let mut replies = BufReader::new(self.stream.try_clone().expect("a socket"));
        while goes_on() {
            let (head, payload) = read_h2_frame(&mut replies).expect("a frame");
            assert!(![0x3, 0x7].contains(&head[3]), "refused: {payload:02x?}");
            if head[3] == 0x1 && head[4] & 0x1 != 0 {
                self.begin("rlnode", &[], &message);
            }
        }
    }

    fn begin(&mut self, authority: &str, headers: &[(&str, &str)], message: &[u8]) {
        self.last_stream_id = if self.last_stream_id == 0 { 1 } else { self.last_stream_id + 2 };
        let mut fields = Vec::new();
        let own = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", SHOULD_RATE_LIMIT),
            (":authority", authority),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        for (name, value) in own.iter().chain(headers) {
            // An HPACK literal without indexing.
            fields.push(0);
            for text in [name, value] {
                fields.push(u8::try_from(text.len()).ok().filter(|it| *it < 127).expect("short"));
                fields.extend_from_slice(text.as_bytes());
            }
        }
        // HEADERS with END_HEADERS, then DATA with END_STREAM.
        self.send(0x1, 0x4, self.last_stream_id, &fields);
        self.send(0x0, 0x1, self.last_stream_id, message);
    }

    fn send(&mut self, kind: u8, flags: u8, call: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).expect("short").to_be_bytes();
        let head = [&length[1..], &[kind, flags], &call.to_be_bytes()].concat();
        self.stream.write_all(&[&head, payload].concat()).expect("sent");
    }

    /// Reads the reply to the last call.
    #[track_caller]
    fn answer(&mut self) -> Result<Reply, Failure> {
        loop {
            let (head, payload) = read_h2_frame(&mut self.stream).map_err(Failure::of)?;
            let call = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
            if ![0, self.last_stream_id].contains(&call) {
                // The trailers of the previous reply.
                continue;
            }
            match head[3] {
                0x0 => return Ok(reply_of(payload)),
                // RST_STREAM or GOAWAY.
                0x3 | 0x7 => return Err(Failure::of(format!("refused: {payload:02x?}"))),
                // A trailers-only response carries an error status.
                0x1 if head[4] & 0x1 != 0 => return Err(Failure::of("a status")),
                _ => {}
            }
        }
    }
}

/// Reads the head and the payload of one frame of HTTP/2.
fn read_h2_frame(source: &mut impl Read) -> std::io::Result<([u8; 9], Vec<u8>)> {
    let mut head = [0; 9];
    source.read_exact(&mut head)?;
    let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
    let mut payload = vec![0; usize::try_from(length).expect("a length")];
    source.read_exact(&mut payload)?;
    Ok((head, payload))
}

#[track_caller]
pub(crate) fn envoy_address(node: &Node) -> SocketAddr {
    let status = node.status();
    let listeners = status["doors"].as_array().expect("listeners");
    let listener =
        listeners.iter().find(|listener| listener["door"] == "envoy").expect("the listener");
    let addresses = listener["addresses"].as_array().expect("addresses");
    let tcp = addresses.iter().filter_map(|it| it.as_str()?.parse().ok()).next();
    tcp.unwrap_or_else(|| panic!("no address over TCP in {addresses:?}"))
}

fn framed(message: &impl Message) -> Bytes {
    let mut framed = vec![0; 5];
    message.encode(&mut framed).expect("a Vec grows");
    let length = u32::try_from(framed.len() - 5).expect("short").to_be_bytes();
    framed[1..5].copy_from_slice(&length);
    framed.into()
}

fn request(path: &str) -> Request<()> {
    Request::post(format!("http://rlnode{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .expect("a request")
}

async fn with_timeout<T>(pending: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::time::timeout(PATIENCE, pending).await.unwrap_or_else(|error| Err(Failure::of(error)))
}

/// Performs a unary call, and returns the response message with its 5-byte prefix.
async fn unary(
    requests: SendRequest<Bytes>,
    request: Request<()>,
    body: Bytes,
) -> Result<Vec<u8>, Failure> {
    let mut requests = requests.ready().await.map_err(Failure::unsent)?;
    let (answer, mut sending) = requests.send_request(request, false).map_err(Failure::unsent)?;
    // A refusal may close the stream before the message has left. The answer reports any failure.
    let _ = sending.send_data(body, true);
    let answer = answer.await.map_err(Failure::from_stream_error)?;
    status_of(answer.headers())?;
    let mut body = answer.into_body();
    let mut message = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.map_err(Failure::from_stream_error)?;
        body.flow_control().release_capacity(data.len()).map_err(Failure::from_stream_error)?;
        message.extend_from_slice(&data);
    }
    let trailers = body.trailers().await.map_err(Failure::from_stream_error)?.unwrap_or_default();
    status_of(&trailers)?;
    Ok(message)
}

fn status_of(headers: &HeaderMap) -> Result<(), Failure> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status").and_then(|code| code.parse().ok()) {
        None | Some(0) => Ok(()),
        Some(code) => {
            Err(Failure { code, text: text("grpc-message").unwrap_or_default().to_owned() })
        }
    }
}

fn reply_of(message: Vec<u8>) -> Reply {
    let response = RateLimitResponse::decode(&message[5..]).expect("a message");
    let is_over = |code: i32| code == i32::from(Code::OverLimit);
    Reply {
        is_over: is_over(response.overall_code),
        statuses: response
            .statuses
            .iter()
            .map(|status| {
                let limit = status.current_limit.clone().unwrap_or_default();
                Status {
                    is_over: is_over(status.code),
                    name: limit.name,
                    requests_per_unit: limit.requests_per_unit,
                    unit_multiplier: limit.unit_multiplier,
                    unit: limit.unit,
                    remaining: status.limit_remaining,
                    reset_s: status.duration_until_reset.map(|reset| reset.seconds),
                }
            })
            .collect(),
        headers: response
            .response_headers_to_add
            .into_iter()
            .map(|header| (header.key, header.value))
            .collect(),
        body: String::from_utf8(response.raw_body).expect("text"),
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.text, self.code)
    }
}
