//! The examples and the errors of `client-protocol.md`, with bytes that are built without our codec.
//! `tests/contract/frames` has the valid frames.

use std::collections::HashMap;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Command;

use markers::{block, span};
use testkit::time::PATIENCE;
use testkit::{Config, Listener, Node, NodeClient, process};

const MANUAL: &str = include_str!("../../../crates/wire/client-protocol.md");

/// The limit of the manual's example.
fn node_of_the_manual() -> Node {
    Node::start(&Config::new("[[limit]]\nname = \"per-key\"\nrate = \"10/s\"\nburst = 100\n"))
}

/// Parses a hex dump with `#` comments.
fn bytes_of(block: &str) -> Vec<u8> {
    block
        .lines()
        .filter_map(|line| line.split('#').next())
        .flat_map(str::split_whitespace)
        .map(|digits| u8::from_str_radix(digits, 16).expect("two digits"))
        .collect()
}

/// A request record, laid out as the manual specifies.
#[derive(Clone)]
struct Record {
    op: u8,
    flags: u8,
    key: &'static [u8],
    endpoint: &'static [u8],
    attributes: Vec<(&'static [u8], &'static [u8])>,
    costs: Vec<(&'static [u8], u64)>,
    trailing: &'static [u8],
}

impl Record {
    fn check(key: &'static [u8]) -> Self {
        Self {
            op: 1,
            flags: 0,
            key,
            endpoint: b"GET /",
            attributes: Vec::new(),
            costs: Vec::new(),
            trailing: b"",
        }
    }

    fn bytes(&self) -> Vec<u8> {
        let mut fields = vec![self.op, self.flags];
        fields.extend_from_slice(&[0xff; 4]);
        fields.extend(number::<1>(self.attributes.len()));
        fields.extend(number::<1>(self.costs.len()));
        fields.extend(number::<2>(self.key.len()));
        fields.extend(number::<2>(self.endpoint.len()));
        fields.extend_from_slice(self.key);
        fields.extend_from_slice(self.endpoint);
        for (name, value) in &self.attributes {
            fields.extend(number::<1>(name.len()));
            fields.extend(number::<2>(value.len()));
            fields.extend_from_slice(name);
            fields.extend_from_slice(value);
        }
        for (unit, amount) in &self.costs {
            fields.extend(number::<1>(unit.len()));
            fields.extend_from_slice(&amount.to_le_bytes());
            fields.extend_from_slice(unit);
        }
        fields.extend_from_slice(self.trailing);
        let mut record = number::<2>(2 + fields.len()).to_vec();
        record.extend_from_slice(&fields);
        record
    }
}

/// Encodes an unsigned little-endian integer of `N` bytes.
#[track_caller]
fn number<const N: usize>(value: usize) -> [u8; N] {
    let bytes = value.to_le_bytes();
    let (field, rest) = bytes.split_first_chunk().expect("fields are shorter than a usize");
    assert!(rest.iter().all(|byte| *byte == 0), "{value} does not fit");
    *field
}

/// Encodes a frame as the manual specifies.
fn frame(version: u8, kind: u8, flags: u16, count: usize, id: u64, body: &[u8]) -> Vec<u8> {
    let mut frame = b"RL".to_vec();
    frame.extend_from_slice(&[version, kind]);
    frame.extend(number::<4>(20 + body.len()));
    frame.extend_from_slice(&id.to_le_bytes());
    frame.extend_from_slice(&flags.to_le_bytes());
    frame.extend(number::<2>(count));
    frame.extend_from_slice(body);
    frame
}

fn request(id: u64, records: &[Record]) -> Vec<u8> {
    let body: Vec<u8> = records.iter().flat_map(Record::bytes).collect();
    frame(1, 1, 0, records.len(), id, &body)
}

/// Encodes an error frame as the manual specifies.
fn error(code: u16, id: u64) -> Vec<u8> {
    let [low, high] = code.to_le_bytes();
    frame(1, 3, 0, 0, id, &[low, high, 1, 1])
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// The records of a reply frame.
#[track_caller]
fn records_of(reply: &[u8]) -> Vec<Vec<u8>> {
    assert_eq!(&reply[..4], b"RL\x01\x02", "not a reply: {reply:02x?}");
    let length = u32::from_le_bytes(reply[4..8].try_into().expect("four bytes"));
    assert_eq!(length as usize, reply.len());
    let mut rest = &reply[20..];
    let mut records = Vec::new();
    for _ in 0..u16_at(reply, 18) {
        let (record, after) = rest.split_at(usize::from(u16_at(rest, 0)));
        records.push(record.to_vec());
        rest = after;
    }
    records
}

fn exchange(client: &mut NodeClient, bytes: &[u8]) -> Vec<u8> {
    client.send(bytes).expect("it is sent");
    client.receive().expect("an answer")
}

#[test]
fn the_documented_example_matches_byte_for_byte() {
    let sent = bytes_of(block(MANUAL, "text", "request"));
    let expected = bytes_of(block(MANUAL, "text", "reply"));
    for listener in Listener::FRAMES {
        let node = node_of_the_manual();
        let mut reply = exchange(&mut node.client(listener), &sent);
        // Only the timestamp differs: 8 bytes at offset 32 of the record.
        let date = 20 + 32..20 + 40;
        assert!(u64_at(&reply, date.start) > u64_at(&expected, date.start));
        reply[date.clone()].copy_from_slice(&expected[date]);
        assert_eq!(reply, expected, "{listener:?}");
    }
}

/// Runs the manual's Python client with only the port changed.
#[test]
fn the_client_of_the_manual_works() {
    let source = block(MANUAL, "python", "client");
    let node = node_of_the_manual();
    let (shipped, own) =
        ("(\"127.0.0.1\", 7400)", format!("(\"127.0.0.1\", {})", node.udp().port()));
    assert_eq!(source.matches(shipped).count(), 1);
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("client.py");
    fs::write(&path, source.replace(shipped, &own)).expect("the file is written");
    if Command::new("python3").arg("--version").output().is_err() {
        process::skip("the_client_of_the_manual_works: there is no python3");
        return;
    }
    let mut command = Command::new("python3");
    command.arg(&path).args(["GET /", "alice"]);
    let ended = process::finish(command);
    assert_eq!(ended.stdout, format!("{}\n", span(MANUAL, "printed")), "{}", ended.stderr);
}

#[test]
fn the_c_example_is_limited_and_reports_a_missing_node() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = folder.path().join("check");
    let mut cc = Command::new("cc");
    // A busy machine could miss the example's own time-out.
    cc.args(["-std=c99", "-Wall", "-Wextra", "-Werror", "-DTIMEOUT_MS=10000", "-o"]);
    cc.arg(&program).arg(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/check.c"));
    let ended = process::finish(cc);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);

    let node = Node::start(&Config::of_rate("1/h"));
    for (socket, code, start) in [
        (node.stream_path(), 0, "allowed, delay 0 ns\n"),
        (node.stream_path(), 1, "denied, retry after "),
        (folder.path().join("missing.sock"), 2, "no decision: "),
    ] {
        let mut command = Command::new(&program);
        command.arg(socket).args(["GET /", "alice"]);
        let ended = process::finish(command);
        assert_eq!(ended.code, Some(code), "{ended:?}");
        let printed = if code == 2 { &ended.stderr } else { &ended.stdout };
        assert!(printed.starts_with(start), "{ended:?}");
    }
}

/// The node still decides the other checks in the frame.
#[test]
fn an_invalid_check_gets_its_own_status() {
    const LONG: [u8; 65] = [b'x'; 65];
    let node = node_of_the_manual();
    let fine = Record::check(b"alice");
    let twice: Vec<(&[u8], &[u8])> = vec![(b"a", b"1"), (b"a", b"2")];
    let faulty = [
        (1, Record { op: 0, ..fine.clone() }),
        (1, Record { op: 12, ..fine.clone() }),
        (11, Record { op: 11, ..fine.clone() }),
        (11, Record { op: 9, ..fine.clone() }),
        (10, Record { op: 5, ..fine.clone() }),
        (10, Record { op: 7, trailing: &[0; 5], ..fine.clone() }),
        (1, Record { op: 255, ..fine.clone() }),
        (2, Record { flags: 2, ..fine.clone() }),
        (3, Record { key: b"", ..fine.clone() }),
        (6, Record { attributes: twice, ..fine.clone() }),
        (6, Record { attributes: vec![(b"", b"1")], ..fine.clone() }),
        (6, Record { attributes: vec![(&LONG, b"1")], ..fine.clone() }),
        (7, Record { costs: vec![(b"a", 1), (b"a", 1)], ..fine.clone() }),
        (7, Record { costs: vec![(b"", 1), (b"requests", 1)], ..fine.clone() }),
        (7, Record { costs: vec![(&LONG, 1)], ..fine.clone() }),
    ];
    let mut sent: Vec<Record> = faulty.iter().map(|(_, record)| record.clone()).collect();
    sent.push(fine);
    for (listener, left) in Listener::FRAMES.into_iter().zip((0..100).rev()) {
        let reply = exchange(&mut node.client(listener), &request(1, &sent));
        let records = records_of(&reply);
        let statuses: Vec<u8> = records.iter().map(|record| record[2]).collect();
        let expected: Vec<u8> = faulty.iter().map(|(status, _)| *status).chain([0]).collect();
        assert_eq!(statuses, expected, "{listener:?}");
        for record in &records[..faulty.len()] {
            assert!(record[3..].iter().all(|byte| *byte == 0), "{record:02x?}");
        }
        let actual = u64_at(&records[faulty.len()], 16);
        assert!((left..=99).contains(&actual), "{listener:?}: {actual}");
    }
}

/// Follows the manual's table of errors. Some messages get no reply.
#[test]
fn invalid_messages_get_the_documented_error() {
    let node = node_of_the_manual();
    let record = Record::check(b"alice").bytes();
    let mut short = frame(1, 1, 0, 1, 9, &record);
    short[4] += 1;
    let mut long = frame(1, 1, 0, 1, 9, &record);
    long[4..8].copy_from_slice(&70_000_u32.to_le_bytes());
    let cases: [(&str, Vec<u8>, Option<u16>); 13] = [
        ("no header", b"RL\x01".to_vec(), None),
        ("no RL", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), None),
        ("a reply", frame(1, 2, 0, 1, 9, &record), None),
        ("an error", error(1, 9), None),
        ("a reply of another version", frame(2, 2, 0, 1, 9, &record), None),
        ("an unknown kind", frame(1, 4, 0, 1, 9, &record), None),
        ("another version", frame(2, 1, 0, 1, 9, &record), Some(2)),
        ("a length that differs from the message size", short, Some(1)),
        ("a length above the bound", long, Some(4)),
        ("frame flags", frame(1, 1, 0x8000, 1, 9, &record), Some(3)),
        ("no check", frame(1, 1, 0, 0, 9, &record), Some(1)),
        ("257 checks", frame(1, 1, 0, 257, 9, &record.repeat(257)), Some(5)),
        ("a record that is not there", frame(1, 1, 0, 2, 9, &record), Some(1)),
    ];
    for listener in [Listener::Udp, Listener::Seqpacket] {
        let mut client = node.client(listener);
        for (what, bytes, code) in &cases {
            client.send(bytes).expect("it is sent");
            if let Some(code) = code {
                let answer = client.receive().expect("an answer");
                assert_eq!(answer, error(*code, 9), "{listener:?}: {what}");
            }
            // The next valid request gets its own reply, with no stray reply before it.
            let reply = exchange(&mut client, &request(10, &[Record::check(b"bob")]));
            assert_eq!(u64_at(&reply, 8), 10, "{listener:?} after {what}");
        }
    }
}

/// The node closes a stream if it cannot find the start of the next frame.
#[test]
fn invalid_frames_close_a_stream_as_documented() {
    let node = node_of_the_manual();
    let record = Record::check(b"alice").bytes();
    let mut short = frame(1, 1, 0, 1, 9, &record);
    short[4..8].copy_from_slice(&19_u32.to_le_bytes());
    let mut long = frame(1, 1, 0, 1, 9, &record);
    long[4..8].copy_from_slice(&65_508_u32.to_le_bytes());
    let goes_on = [
        ("frame flags", frame(1, 1, 1, 1, 9, &record), error(3, 9)),
        ("no check", frame(1, 1, 0, 0, 9, &record), error(1, 9)),
        ("257 checks", frame(1, 1, 0, 257, 9, &record.repeat(257)), error(5, 9)),
        ("a record that is not there", frame(1, 1, 0, 2, 9, &record), error(1, 9)),
    ];
    for (what, bytes, expected) in goes_on {
        let mut client = node.client(Listener::Stream);
        assert_eq!(exchange(&mut client, &bytes), expected, "{what}");
        let reply = exchange(&mut client, &request(10, &[Record::check(b"bob")]));
        assert_eq!(u64_at(&reply, 8), 10, "after {what}");
    }
    let closes = [
        ("no RL", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), error(1, 0)),
        ("a reply", frame(1, 2, 0, 1, 9, &record), error(1, 9)),
        ("another version", frame(2, 1, 0, 1, 9, &record), error(2, 9)),
        ("a length below the bound", short, error(1, 9)),
        ("a length above the bound", long, error(4, 9)),
    ];
    for (what, bytes, expected) in closes {
        let mut stream = UnixStream::connect(node.stream_path()).expect("the node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.write_all(&bytes).expect("it is sent");
        let mut answer = Vec::new();
        match stream.read_to_end(&mut answer) {
            Ok(_) => {}
            // The node closes with unread input, which resets the connection.
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{what}"),
        }
        assert_eq!(answer, expected, "{what}");
    }
}

#[test]
fn every_error_is_counted_at_its_listener() {
    let node = node_of_the_manual();
    let record = Record::check(b"alice").bytes();
    let kinds = HashMap::from([
        ("version", frame(2, 1, 0, 1, 9, &record)),
        ("unknown_flags", frame(1, 1, 1, 1, 9, &record)),
        ("too_many_checks", frame(1, 1, 0, 257, 9, &record.repeat(257))),
        ("malformed", frame(1, 1, 0, 2, 9, &record)),
    ]);
    for listener in Listener::FRAMES {
        for (kind, bytes) in &kinds {
            exchange(&mut node.client(listener), bytes);
            assert_eq!(node.metrics().errors(listener.label(), kind), 1, "{listener:?}");
        }
    }
}
