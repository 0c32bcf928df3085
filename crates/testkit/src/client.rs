//! A blocking client for the frame and HTTP listeners.

use std::io::{self, Read, Write};
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;

use base64::Engine;
use limiter::internals::unknown_variant;
use limiter::{Op, Request};
use serde_json::{Value, json};
use socket2::{Domain, SockAddr, Socket, Type};
use wire::{RequestWriter, ServerFrame};

use crate::http::uninterrupted;
use crate::time::PATIENCE;
use crate::{Answer, HttpConnection, Node, Refusal};

/// The receive buffer of a UDP client, which queues unread replies.
const BUFFER_BYTES: usize = 4 << 20;

/// A listener that speaks one of the node's native protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    Udp,
    Stream,
    Seqpacket,
    Http,
    HttpUnix,
}

impl Listener {
    pub const ALL: [Self; 5] =
        [Self::Udp, Self::Stream, Self::Seqpacket, Self::Http, Self::HttpUnix];
    /// The listeners that speak the frame protocol.
    pub const FRAMES: [Self; 3] = [Self::Udp, Self::Stream, Self::Seqpacket];

    /// The listener's name in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Stream => "stream",
            Self::Seqpacket => "seqpacket",
            Self::Http | Self::HttpUnix => "http",
        }
    }
}

/// A connection to one listener.
#[derive(Debug)]
pub struct NodeClient {
    transport: Transport,
    last_id: u64,
    /// The `max_wait` of each check. `None` leaves it to the node.
    max_wait_ms: Option<u32>,
}

#[derive(Debug)]
enum Transport {
    Udp(UdpSocket),
    Stream(UnixStream),
    Seqpacket(Socket),
    Http(HttpConnection),
}

impl NodeClient {
    #[track_caller]
    pub fn connect(node: &Node, listener: Listener) -> Self {
        Self::try_connect(node, listener).unwrap_or_else(|error| panic!("{listener:?}: {error}"))
    }

    pub fn try_connect(node: &Node, listener: Listener) -> io::Result<Self> {
        let transport = match listener {
            Listener::Udp => Transport::Udp(udp(node)?),
            Listener::Stream => Transport::Stream(stream(node)?),
            Listener::Seqpacket => Transport::Seqpacket(seqpacket(node)?),
            Listener::Http => Transport::Http(HttpConnection::tcp(node.http())?),
            Listener::HttpUnix => Transport::Http(HttpConnection::unix(&node.http_path())?),
        };
        Ok(Self { transport, last_id: 0, max_wait_ms: None })
    }

    /// Gives each check the longest wait that a node grants. On a busy machine, peers and voters
    /// often take longer than the default wait.
    pub fn patient(self) -> Self {
        Self { max_wait_ms: Some(1_000), ..self }
    }

    /// Sends one check, which the node may refuse.
    #[track_caller]
    pub fn try_decide(&mut self, request: &Request<'_>) -> Result<Answer, Refusal> {
        let mut answers = self.decide_all(std::slice::from_ref(request));
        assert_eq!(answers.len(), 1);
        answers.pop().expect("one")
    }

    /// Sends one check, and panics if the node refuses it.
    #[track_caller]
    pub fn decide(&mut self, request: &Request<'_>) -> Answer {
        self.try_decide(request).expect("a decision")
    }

    /// Sends all checks in one frame or body. If the node refuses it, the result is a single error.
    #[track_caller]
    pub fn decide_all(&mut self, requests: &[Request<'_>]) -> Vec<Result<Answer, Refusal>> {
        if let Transport::Http(connection) = &mut self.transport {
            return decide_http(connection, requests, self.max_wait_ms);
        }
        self.last_id += 1;
        let id = self.last_id;
        let frame = frame_with_wait(id, requests, self.max_wait_ms);
        self.send(&frame).expect("the frame is sent");
        let bytes = self.receive().expect("the frame is answered");
        match wire::decode_reply(&bytes).expect("a valid reply") {
            ServerFrame::Reply(reply) if reply.id == id => {
                let to_answer = |answer: Result<wire::DecodedAnswer<'_>, _>| {
                    answer.map(|it| Answer::from_wire(&it)).map_err(Refusal::Status)
                };
                reply.answers().map(to_answer).collect()
            }
            ServerFrame::Error { id: refused, code, .. } if refused == id => {
                vec![Err(Refusal::Frame(code))]
            }
            other => panic!("unexpected frame: {other:?}"),
        }
    }

    /// Returns the name and remaining units of each matched limit. `request.details` must be set.
    #[track_caller]
    pub fn details(&mut self, request: &Request<'_>) -> Vec<(String, Option<u64>)> {
        if let Transport::Http(connection) = &mut self.transport {
            let body = json_with_wait(request, self.max_wait_ms).to_string();
            let response = connection.request("POST", "/v1/check", &[], body.as_bytes());
            let json = response.json();
            let details = json["details"].as_array().expect("details").iter();
            let named = |it: &Value| {
                let name = it["limit_name"].as_str().expect("a name").to_owned();
                (name, it["remaining"].as_u64())
            };
            return details.map(named).collect();
        }
        self.last_id += 1;
        let frame = frame_with_wait(self.last_id, std::slice::from_ref(request), self.max_wait_ms);
        self.send(&frame).expect("sent");
        let bytes = self.receive().expect("the frame is answered");
        let ServerFrame::Reply(reply) = wire::decode_reply(&bytes).expect("a reply") else {
            panic!("refused");
        };
        let answer = reply.answers().next().expect("one").expect("decided");
        answer.details.map(|it| (it.limit_name.to_owned(), it.remaining)).collect()
    }

    /// Sends raw bytes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.transport {
            Transport::Udp(socket) => socket.send(bytes).map(drop),
            Transport::Stream(stream) => stream.write_all(bytes),
            Transport::Seqpacket(socket) => socket.send(bytes).map(drop),
            Transport::Http(connection) => connection.send(bytes),
        }
    }

    /// Receives one frame. Panics on an HTTP connection.
    pub fn receive(&mut self) -> io::Result<Vec<u8>> {
        match &mut self.transport {
            Transport::Udp(socket) => {
                let mut buffer = vec![0; 65_536];
                let length = uninterrupted(|| socket.recv(&mut buffer))?;
                buffer.truncate(length);
                Ok(buffer)
            }
            Transport::Stream(stream) => read_frame(stream),
            Transport::Seqpacket(socket) => {
                let mut buffer = vec![0; 65_536];
                let length = uninterrupted(|| (&*socket).read(&mut buffer))?;
                buffer.truncate(length);
                if buffer.is_empty() {
                    Err(io::ErrorKind::UnexpectedEof.into())
                } else {
                    Ok(buffer)
                }
            }
            Transport::Http(_) => panic!("no frame comes over HTTP"),
        }
    }

    /// The underlying HTTP connection. Panics on any other transport.
    #[track_caller]
    pub fn http(&mut self) -> &mut HttpConnection {
        match &mut self.transport {
            Transport::Http(connection) => connection,
            other => panic!("not HTTP: {other:?}"),
        }
    }
}

/// A check of `key` at `endpoint`.
pub fn check<'a>(endpoint: &'a str, key: &'a str) -> Request<'a> {
    Request::check(endpoint.as_bytes(), key.as_bytes())
}

/// Encodes a request frame.
#[track_caller]
pub fn frame_of(id: u64, requests: &[Request<'_>]) -> Vec<u8> {
    frame_with_wait(id, requests, None)
}

#[track_caller]
fn frame_with_wait(id: u64, requests: &[Request<'_>], max_wait_ms: Option<u32>) -> Vec<u8> {
    let max_wait_us = max_wait_ms.map(|ms| ms * 1_000);
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, id);
    for request in requests {
        writer.check(request, max_wait_us).expect("the request fits in a frame");
    }
    writer.finish();
    frame
}

/// The body of `POST /v1/check` for one check.
#[track_caller]
#[deny(clippy::wildcard_enum_match_arm)]
pub fn json_of(request: &Request<'_>) -> Value {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("JSON fields are UTF-8");
    let op = match request.op {
        Op::Check => "check",
        Op::Peek => "peek",
        Op::Debit => "debit",
        Op::Refund => "refund",
        Op::Reset => panic!("clients cannot reset"),
        _ => unknown_variant(),
    };
    let attributes: serde_json::Map<String, Value> =
        request.attributes.iter().map(|(name, value)| (text(name), text(value).into())).collect();
    let costs: serde_json::Map<String, Value> =
        request.costs.iter().map(|(unit, cost)| (text(unit), (*cost).into())).collect();
    json!({
        "op": op,
        "endpoint": text(request.endpoint),
        "key_b64": base64::engine::general_purpose::STANDARD.encode(request.key),
        "attributes": attributes,
        "costs": costs,
        "details": request.details,
    })
}

#[track_caller]
fn json_with_wait(request: &Request<'_>, max_wait_ms: Option<u32>) -> Value {
    let mut json = json_of(request);
    if let Some(ms) = max_wait_ms {
        json["max_wait_ms"] = ms.into();
    }
    json
}

#[track_caller]
fn decide_http(
    connection: &mut HttpConnection,
    requests: &[Request<'_>],
    max_wait_ms: Option<u32>,
) -> Vec<Result<Answer, Refusal>> {
    let encode = |request| json_with_wait(request, max_wait_ms);
    let body = match requests {
        [one] => encode(one),
        many => json!({ "checks": many.iter().map(encode).collect::<Vec<_>>() }),
    };
    let response = connection.request("POST", "/v1/check", &[], body.to_string().as_bytes());
    if response.status != 200 {
        return vec![Err(Refusal::Http(response.status, response.text()))];
    }
    let json = response.json();
    match json.get("decisions") {
        Some(Value::Array(many)) => many.iter().map(answer_of_element).collect(),
        _ => vec![Ok(Answer::from_json(&json))],
    }
}

fn answer_of_element(element: &Value) -> Result<Answer, Refusal> {
    match element.get("error") {
        Some(error) => Err(Refusal::Http(200, error.to_string())),
        None => Ok(Answer::from_json(element)),
    }
}

fn udp(node: &Node) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(node.udp()), Type::DGRAM, None)?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.connect(&node.udp().into())?;
    Ok(socket.into())
}

fn stream(node: &Node) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(node.stream_path())?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    Ok(stream)
}

fn seqpacket(node: &Node) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::SEQPACKET, None)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.set_write_timeout(Some(PATIENCE))?;
    socket.connect(&SockAddr::unix(node.seqpacket_path())?)?;
    Ok(socket)
}

/// Reads one frame from a stream.
pub fn read_frame(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; wire::HEADER_BYTES];
    stream.read_exact(&mut frame)?;
    let length = wire::frame_length(&frame).map_err(io::Error::other)?;
    frame.resize(length.expect("a header is enough"), 0);
    stream.read_exact(&mut frame[wire::HEADER_BYTES..])?;
    Ok(frame)
}
