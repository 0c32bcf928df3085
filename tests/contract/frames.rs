//! Clients that speak the local frame: what they send, byte by byte, over UDP, TCP and both unix sockets, and
//! what they read. The reader here is one of release 0.2.0: it skips what it does not know.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::os::unix::net::UnixStream;

use serde::Deserialize;
use serde_json::{Value, json};
use socket2::{Domain, SockAddr, Socket, Type};
use testkit::time::PATIENCE;
use testkit::{Node, wait_until};

use crate::issued::Issued;
use crate::node::start;
use crate::pattern;
use crate::peers::reader::Fields;
use crate::promise::{Promises, data};

/// Longest frame.
const FRAME_BYTES_MAX: usize = 65_507;
/// Bytes of a frame's header.
const HEADER_BYTES: usize = 20;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Frames {
    /// What users lose if one of them is answered otherwise.
    loss: String,
    /// The configuration file of the node.
    file: String,
    frames: Vec<Frame>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Frame {
    promise: String,
    /// Hexadecimal; `#` begins a comment.
    ask: String,
    /// What a client reads, as a pattern.
    answer: String,
}

/// Where frames are sent.
#[derive(Clone, Copy, Debug)]
enum Listener {
    Udp,
    Stream,
    Seqpacket,
}

impl Listener {
    /// Sends a frame by a connection of its own, and takes the frame that answers it.
    fn ask(self, node: &Node, frame: &[u8]) -> std::io::Result<Vec<u8>> {
        let mut answer = vec![0; FRAME_BYTES_MAX];
        let length = match self {
            Self::Udp => {
                let socket = UdpSocket::bind("127.0.0.1:0")?;
                socket.set_read_timeout(Some(PATIENCE))?;
                socket.connect(node.address("udp"))?;
                socket.send(frame)?;
                socket.recv(&mut answer)?
            }
            Self::Stream => {
                let mut stream = UnixStream::connect(node.path("sock"))?;
                stream.set_read_timeout(Some(PATIENCE))?;
                stream.write_all(frame)?;
                return receive(&mut stream);
            }
            Self::Seqpacket => {
                let socket = Socket::new(Domain::UNIX, Type::SEQPACKET, None)?;
                socket.set_read_timeout(Some(PATIENCE))?;
                socket.connect(&SockAddr::unix(node.path("seq"))?)?;
                socket.send(frame)?;
                (&socket).read(&mut answer)?
            }
        };
        answer.truncate(length);
        Ok(answer)
    }
}

fn receive(stream: &mut impl Read) -> std::io::Result<Vec<u8>> {
    let mut frame = vec![0; HEADER_BYTES];
    stream.read_exact(&mut frame)?;
    frame.resize(usize::try_from(number(&frame, 4, 4)).expect("64 bits"), 0);
    stream.read_exact(&mut frame[HEADER_BYTES..])?;
    Ok(frame)
}

fn connect(node: &Node) -> TcpStream {
    let stream = TcpStream::connect(node.tcp()).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time");
    stream
}

/// Connects over TCP without a token, and waits for the welcome.
pub(crate) fn open_session(node: &Node) -> TcpStream {
    let mut stream = connect(node);
    let hello = bytes_of("524c 01 05 14000000 0700000000000000 0000 0000");
    stream.write_all(&hello).expect("the node listens");
    assert_eq!(read(&receive(&mut stream).expect("a welcome")), json!({ "welcome": 7 }));
    stream
}

/// Waits for a goaway on one of the `sessions`. A node has no order among those of the same age.
pub(crate) fn assert_goaway(sessions: &mut [TcpStream]) {
    sessions.iter().for_each(|it| it.set_nonblocking(true).expect("a socket"));
    let mut told = None;
    wait_until("a frame on a session", PATIENCE, || {
        told = sessions.iter().position(|it| it.peek(&mut [0]).is_ok());
        told.is_some()
    });
    let session = &mut sessions[told.expect("the wait succeeded")];
    session.set_nonblocking(false).expect("a socket");
    assert_eq!(read(&receive(session).expect("a goaway")), "goaway");
}

pub(crate) fn bytes_of(hex: &str) -> Vec<u8> {
    let digits =
        hex.lines().flat_map(|line| line.split('#').next().unwrap_or("").split_whitespace());
    let pairs = digits.flat_map(|word| (0..word.len()).step_by(2).map(|at| &word[at..at + 2]));
    pairs.map(|byte| u8::from_str_radix(byte, 16).expect("two digits")).collect()
}

pub(crate) fn hex_of(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The little-endian number of `size` bytes at `at`.
fn number(bytes: &[u8], at: usize, size: usize) -> u64 {
    bytes[at..at + size].iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// The same, where all ones mean that there is none.
fn number_or_null(bytes: &[u8], at: usize) -> Value {
    Some(number(bytes, at, 8)).filter(|number| *number != u64::MAX).into()
}

fn text(bytes: &[u8], at: usize, size: usize) -> String {
    String::from_utf8(bytes[at..at + size].to_vec()).expect("names are text")
}

/// What a client reads in a frame.
fn read(frame: &[u8]) -> Value {
    assert_eq!(&frame[..3], b"RL\x01", "magic and version of {frame:x?}");
    assert_eq!(number(frame, 4, 4), frame.len() as u64, "length of {frame:x?}");
    let (kind, id) = (frame[3], number(frame, 8, 8));
    if kind == 3 {
        let versions = [frame[22], frame[23]];
        return json!({ "id": id, "error": number(frame, 20, 2), "versions": versions });
    }
    if kind == 4 {
        return json!({ "id": id, "wait_us": number(frame, 20, 4) });
    }
    if kind == 6 {
        return json!({ "welcome": id });
    }
    if kind == 7 {
        return "goaway".into();
    }
    assert_eq!(kind, 2, "kind of {frame:x?}");
    let mut at = HEADER_BYTES;
    let answers = (0..number(frame, 18, 2)).map(|_| {
        let start = at;
        at += usize::try_from(number(frame, start, 2)).expect("16 bits");
        read_record(&frame[start..at])
    });
    json!({ "id": id, "answers": answers.collect::<Vec<_>>() })
}

fn read_record(record: &[u8]) -> Value {
    if record[2] != 0 {
        return json!({ "status": record[2] });
    }
    if record[3] & 8 != 0 {
        let (outcome, ttl_ms) = (record[64], number(record, 65, 4));
        return json!({
            "accepted": record[3] & 1 != 0,
            "outcome": outcome,
            "ttl_ms": ttl_ms,
            "unknown_units": record.get(69),
        });
    }
    if record[3] & 16 != 0 {
        return read_forwarded(record);
    }
    let name_bytes = usize::from(record[6]);
    let mut at = 64 + name_bytes;
    let details = (0..record[7]).map(|_| {
        let detail = &record[at..];
        at += usize::try_from(number(detail, 0, 2)).expect("16 bits");
        json!({
            "allowed": detail[2] & 1 != 0,
            "shadow": detail[2] & 2 != 0,
            "reason": detail[3],
            "limit": number_or_null(detail, 8),
            "remaining": number_or_null(detail, 16),
            "reset_after_ns": number_or_null(detail, 24),
            "retry_after_ns": number_or_null(detail, 32),
            "delay_ns": number_or_null(detail, 40),
            "limit_name": text(detail, 48, usize::from(detail[4])),
        })
    });
    let details: Vec<_> = details.collect();
    let mut rest = Fields::of(record, at);
    let reservation = (record[3] & 4 != 0).then(|| {
        let id: String = (0..16).map(|_| format!("{:02x}", rest.fixed(1))).collect();
        let ttl_ms = rest.fixed(4);
        let granted: Vec<_> = (0..rest.fixed(1)).map(|_| rest.fixed(8)).collect();
        json!({ "id": id, "ttl_ms": ttl_ms, "granted": granted })
    });
    // Without a request for header values, these bytes may be a later release's.
    let headers = [(); 2].map(|()| rest.short_text());
    json!({
        "details": details,
        "reservation": reservation,
        "headers": headers,
        "allowed": record[3] & 1 != 0,
        "details_cut": record[3] & 2 != 0,
        "reason": record[4],
        "freshness": record[5],
        "limit": number_or_null(record, 8),
        "remaining": number_or_null(record, 16),
        "reset_after_ns": number_or_null(record, 24),
        "reset_at_ms": number_or_null(record, 32),
        "retry_after_ns": number_or_null(record, 40),
        "delay_ns": number_or_null(record, 48),
        "stale_ms": number(record, 56, 4),
        "limit_name": text(record, 64, name_bytes),
    })
}

/// What a gateway of release 0.6.0 reads in the answer to a forwarded request.
fn read_forwarded(record: &[u8]) -> Value {
    let name_bytes = usize::from(record[6]);
    let mut rest = Fields::of(record, 64 + name_bytes);
    let http_status = rest.fixed(2);
    let reason = rest.short_text();
    let token: String = (0..rest.fixed(2)).map(|_| format!("{:02x}", rest.fixed(1))).collect();
    let body = serde_json::from_str::<Value>(&rest.short_text().expect("a body")).ok();
    let headers: serde_json::Map<_, _> = (0..rest.fixed(2))
        .map(|_| (rest.short_text().expect("a name"), rest.short_text().into()))
        .collect();
    json!({
        "allowed": record[3] & 1 != 0,
        "last_bytes": record[record.len() - 4..],
        "needs_bytes": record[3] & 32 != 0,
        "delay_ns": number(record, 48, 8),
        "limit_name": text(record, 64, name_bytes),
        "http_status": http_status,
        "reason": reason,
        "token": token,
        "body": body,
        "headers": headers,
    })
}

#[track_caller]
fn assert_answered_over(listener: Listener) {
    assert_answered("frames/frames.toml", listener);
    assert_answered("frames/reservations.toml", listener);
    assert_answered("frames/wait.toml", listener);
    assert_answered("frames/gateways.toml", listener);
}

#[track_caller]
fn assert_answered(file: &str, listener: Listener) {
    let Frames { loss, file, frames } = data(file);
    let mut issued = Issued::default();
    let node = start(&file);
    let mut promises = Promises::new(&loss);
    for Frame { promise, ask, answer } in frames {
        let expected = serde_json::from_str(&answer).expect("a pattern of JSON");
        let faults = match listener.ask(&node, &bytes_of(&issued.fill_in(&ask))) {
            Ok(frame) => {
                let found = read(&frame);
                issued.note(&found);
                pattern::faults(&expected, &found)
            }
            Err(error) => vec![format!("no answer: {error}")],
        };
        promises.check(&format!("{promise} (over {listener:?})"), &faults);
    }
    promises.assert_kept();
}

/// What is wrong with the first answer of a `member` to a frame that it must defer.
pub(crate) fn faults_of_notice(member: &Node) -> Vec<String> {
    let frame = bytes_of(&crate::promise::text("frames/deferred.hex"));
    let first = Listener::Stream.ask(member, &frame).expect("an answer");
    pattern::faults(&json!({ "id": 9, "wait_us": "<50000..1000000>" }), &read(&first))
}

#[test]
fn frames_over_udp_are_answered_as_they_were() {
    assert_answered_over(Listener::Udp);
}

#[test]
fn frames_over_a_unix_stream_are_answered_as_they_were() {
    assert_answered_over(Listener::Stream);
}

#[test]
fn frames_over_a_seqpacket_socket_are_answered_as_they_were() {
    assert_answered_over(Listener::Seqpacket);
}

/// The token is opaque, so no file can hold this report.
#[test]
fn a_report_over_tcp_counts_as_it_did() {
    assert_report_counts_as_401("9101", "");
}

#[test]
fn a_report_may_end_with_a_grpc_status() {
    assert_report_counts_as_401("c800", "02003136");
}

/// Both arguments are in hex: the HTTP status, and the fields after the token.
#[track_caller]
fn assert_report_counts_as_401(status: &str, end: &str) {
    let Frames { file, frames, .. } = data("frames/gateways.toml");
    let login = bytes_of(&frames.last().expect("the entry for a login").ask);
    let node = start(&file);
    let mut session = open_session(&node);
    let mut ask = |frame: &[u8]| {
        session.write_all(frame).expect("the node listens");
        read(&receive(&mut session).expect("an answer"))["answers"][0].take()
    };
    let answer = ask(&login);
    let token = answer["token"].as_str().expect("a token");
    let [frame_len, record_len, token_len] = [46 + end.len() / 2, 26 + end.len() / 2, 0]
        .map(|fixed| hex_of(&(fixed + token.len() / 2).to_le_bytes()[..2]));
    ask(&bytes_of(&format!(
        "524c 01 01 {frame_len}0000 0700000000000000 0000 0100
         {record_len} 0a 00 ffffffff 000000000000  # report
         {status} 0000000000000000 {token_len} {token} {end}  # no bytes"
    )));
    assert_eq!(ask(&login)["limit_name"], "failures");
}

#[test]
fn sessions_over_tcp_begin_as_they_did() {
    let Frames { loss, file, frames } = data("frames/tcp.toml");
    let node = start(&file);
    let mut promises = Promises::new(&loss);
    let mut stream = connect(&node);
    for Frame { promise, ask, answer } in frames {
        stream.write_all(&bytes_of(&ask)).expect("the node listens");
        let found = read(&receive(&mut stream).expect("an answer"));
        promises.check(&promise, &pattern::faults_of_text(&answer, &found.to_string()));
        if found.get("error").is_some() {
            stream = connect(&node);
        }
    }
    promises.assert_kept();
}
