//! Plays HAProxy's side of SPOP. It shares no code with the node's codec.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use crate::Node;
use crate::time::PATIENCE;

const AGENT_HELLO: u8 = 101;
pub const AGENT_DISCONNECT: u8 = 102;
const ACK: u8 = 103;

/// A frame from the node, with its variables or items as text.
#[derive(Debug)]
pub struct AgentFrame {
    pub kind: u8,
    pub stream: u64,
    pub values: BTreeMap<String, String>,
    /// The binary variables, which `values` lacks.
    pub binaries: BTreeMap<String, Vec<u8>>,
}

impl AgentFrame {
    /// Returns `None` at the end of the input.
    pub fn read(source: &mut impl Read) -> Option<Self> {
        let mut length = [0; 4];
        source.read_exact(&mut length).ok()?;
        let mut bytes = vec![0; u32::from_be_bytes(length) as usize];
        source.read_exact(&mut bytes).expect("a whole frame");
        let kind = bytes[0];
        let mut rest = bytes[1..].strip_prefix(&[0, 0, 0, 1]).expect("only the flag FIN");
        let stream = take_number(&mut rest);
        assert_eq!(take_number(&mut rest), u64::from(kind == ACK), "the frame's id");
        let mut values = BTreeMap::new();
        let mut binaries = BTreeMap::new();
        while !rest.is_empty() {
            if kind == ACK {
                rest = rest.strip_prefix(&[1, 3, 2]).expect("`set-var` in the scope `txn`");
            }
            let name = take_text(&mut rest);
            let value = match rest.split_off_first().expect("a type") {
                8 => take_text(&mut rest),
                9 => {
                    binaries.insert(name, take_bytes(&mut rest));
                    continue;
                }
                _ => take_number(&mut rest).to_string(),
            };
            values.insert(name, value);
        }
        Some(Self { kind, stream, values, binaries })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }
}

/// A connection to the node's agent.
#[derive(Debug)]
pub struct SpopClient<S = TcpStream>(pub S);

impl SpopClient {
    #[track_caller]
    pub fn connect(node: &Node) -> Self {
        let stream = TcpStream::connect(node.address("spoe")).expect("the node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("an option");
        Self::over(stream)
    }
}

impl<S: Read + Write> SpopClient<S> {
    /// Completes the handshake.
    #[track_caller]
    pub fn over(stream: S) -> Self {
        let mut client = Self(stream);
        client.send(&hello());
        assert_eq!(client.receive().kind, AGENT_HELLO);
        client
    }

    #[track_caller]
    pub fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).expect("it is sent");
    }

    #[track_caller]
    pub fn receive(&mut self) -> AgentFrame {
        AgentFrame::read(&mut self.0).expect("a frame")
    }

    /// Sends one message, and waits for the next frame.
    #[track_caller]
    pub fn check(&mut self, arguments: &[(&str, &str)]) -> AgentFrame {
        self.send(&notify(1, arguments));
        self.receive()
    }
}

fn hello() -> Vec<u8> {
    let items = b"\x12supported-versions\x08\x032.0\x0emax-frame-size\x03\xfc\xf0\x06\
        \x0ccapabilities\x08\x0apipelining";
    frame(1, &[&[0, 0], &items[..]].concat())
}

/// One message whose arguments are strings.
pub fn notify(stream: u64, arguments: &[(&str, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    push_number(&mut bytes, stream);
    bytes.extend(b"\x01\x05check");
    bytes.push(arguments.len().try_into().expect("few arguments"));
    for (name, value) in arguments {
        push_text(&mut bytes, name.as_bytes());
        bytes.push(8);
        push_text(&mut bytes, value.as_ref());
    }
    frame(3, &bytes)
}

fn frame(kind: u8, ids_and_payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(5 + ids_and_payload.len()).expect("a short frame");
    [&length.to_be_bytes()[..], &[kind, 0, 0, 0, 1], ids_and_payload].concat()
}

fn push_text(out: &mut Vec<u8>, text: &[u8]) {
    push_number(out, text.len() as u64);
    out.extend(text);
}

fn push_number(out: &mut Vec<u8>, mut number: u64) {
    if number >= 240 {
        out.push(number.to_le_bytes()[0] | 240);
        number = (number - 240) >> 4;
        while number >= 128 {
            out.push(number.to_le_bytes()[0] | 128);
            number = (number - 128) >> 7;
        }
    }
    out.push(number.to_le_bytes()[0]);
}

fn take_text(rest: &mut &[u8]) -> String {
    String::from_utf8(take_bytes(rest)).expect("UTF-8")
}

fn take_bytes(rest: &mut &[u8]) -> Vec<u8> {
    let length = usize::try_from(take_number(rest)).expect("a short value");
    rest.split_off(..length).expect("a whole value").to_vec()
}

fn take_number(rest: &mut &[u8]) -> u64 {
    let mut next = || u64::from(*rest.split_off_first().expect("a whole number"));
    let mut number = next();
    let mut has_more = number >= 240;
    let mut shift = 4;
    while has_more {
        let byte = next();
        number += byte << shift;
        shift += 7;
        has_more = byte >= 128;
    }
    number
}
