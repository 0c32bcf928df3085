//! A minimal Redis client, with full control of the bytes sent.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::Node;
use crate::time::PATIENCE;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    Word(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    Boolean(bool),
    Array(Vec<Self>),
    Map(Vec<(Self, Self)>),
}

impl Value {
    #[track_caller]
    pub fn array(&self) -> &[Self] {
        match self {
            Self::Array(array) => array,
            other => panic!("not an array: {other:?}"),
        }
    }

    #[track_caller]
    pub fn integer(&self) -> i64 {
        match self {
            Self::Integer(number) => *number,
            other => panic!("not an integer: {other:?}"),
        }
    }

    #[track_caller]
    pub fn bulk(self) -> Vec<u8> {
        match self {
            Self::Bulk(bytes) => bytes,
            other => panic!("not a bulk string: {other:?}"),
        }
    }

    #[track_caller]
    pub fn error(self) -> String {
        match self {
            Self::Error(text) => text,
            other => panic!("not an error: {other:?}"),
        }
    }

    /// Converts a RESP3 map, or a flat RESP2 array of names and values.
    #[track_caller]
    pub fn pairs(self) -> BTreeMap<String, Self> {
        let name = |value: Self| String::from_utf8(value.bulk()).expect("a name");
        match self {
            Self::Map(pairs) => pairs.into_iter().map(|(key, value)| (name(key), value)).collect(),
            Self::Array(flat) => {
                let pairs = flat.chunks(2).map(|pair| (name(pair[0].clone()), pair[1].clone()));
                pairs.collect()
            }
            other => panic!("not a map: {other:?}"),
        }
    }
}

trait Transport: Read + Write + fmt::Debug + Send {
    fn set_timeout(&self, time: Duration);
}

impl Transport for TcpStream {
    fn set_timeout(&self, time: Duration) {
        self.set_read_timeout(Some(time)).expect("a timeout");
        self.set_write_timeout(Some(time)).expect("a timeout");
    }
}

impl Transport for UnixStream {
    fn set_timeout(&self, time: Duration) {
        self.set_read_timeout(Some(time)).expect("a timeout");
        self.set_write_timeout(Some(time)).expect("a timeout");
    }
}

/// A connection to the Redis listener.
#[derive(Debug)]
pub struct RespClient {
    reader: BufReader<Box<dyn Transport>>,
}

/// The TCP address of the Redis listener.
#[track_caller]
pub fn redis_address(node: &Node) -> SocketAddr {
    let status = node.status();
    let listeners = status["doors"].as_array().expect("listeners");
    let listener =
        listeners.iter().find(|listener| listener["door"] == "redis").expect("the listener");
    let addresses = listener["addresses"].as_array().expect("addresses");
    let tcp = addresses.iter().filter_map(|it| it.as_str()?.parse().ok()).next();
    tcp.unwrap_or_else(|| panic!("no address over TCP in {addresses:?}"))
}

/// Encodes a command as an array of bulk strings, as client libraries do.
pub fn command(words: &[&str]) -> Vec<u8> {
    let words = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), words.collect::<String>()).into_bytes()
}

impl RespClient {
    #[track_caller]
    pub fn connect(node: &Node) -> Self {
        let stream = TcpStream::connect(redis_address(node)).expect("a connection");
        stream.set_nodelay(true).expect("set");
        Self::of(Box::new(stream))
    }

    pub fn over(stream: UnixStream) -> Self {
        Self::of(Box::new(stream))
    }

    fn of(stream: Box<dyn Transport>) -> Self {
        stream.set_timeout(PATIENCE);
        Self { reader: BufReader::new(stream) }
    }

    pub fn set_timeout(&self, time: Duration) {
        self.reader.get_ref().set_timeout(time);
    }

    #[track_caller]
    pub fn send(&mut self, bytes: &[u8]) {
        // The node may close the connection during the write. The test still reads its reply.
        let _ = self.reader.get_mut().write_all(bytes);
    }

    pub fn try_send(&mut self, bytes: &[u8]) -> bool {
        self.reader.get_mut().write_all(bytes).is_ok()
    }

    /// Sends an inline command, and returns the reply.
    #[track_caller]
    pub fn line(&mut self, line: &str) -> Value {
        self.send(format!("{line}\r\n").as_bytes());
        self.receive()
    }

    /// Like [`Self::line`], for a reply that is a map.
    #[track_caller]
    pub fn map(&mut self, line: &str) -> BTreeMap<String, Value> {
        self.line(line).pairs()
    }

    /// Sends commands in one write, and reads `count` replies.
    #[track_caller]
    pub fn pipeline(&mut self, bytes: &[u8], count: usize) -> Vec<Value> {
        self.send(bytes);
        (0..count).map(|_| self.receive()).collect()
    }

    /// Reads until the node closes the connection.
    #[track_caller]
    pub fn rest(&mut self) -> String {
        let mut bytes = Vec::new();
        match self.reader.read_to_end(&mut bytes) {
            Err(error) if error.kind() != std::io::ErrorKind::ConnectionReset => panic!("{error}"),
            _ => String::from_utf8(bytes).expect("text"),
        }
    }

    /// Whether the node has closed the connection.
    pub fn has_ended(&mut self) -> bool {
        let mut byte = [0];
        match self.reader.read(&mut byte) {
            Ok(read) => read == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }

    /// Reads one reply.
    #[track_caller]
    pub fn receive(&mut self) -> Value {
        let mut line = Vec::new();
        self.reader.read_until(b'\n', &mut line).expect("a reply");
        let line = line.strip_suffix(b"\r\n").unwrap_or_else(|| panic!("missing CRLF: {line:?}"));
        let (kind, text) = line.split_first().expect("a kind");
        let text = String::from_utf8(text.to_vec()).expect("text");
        let number = || text.parse::<i64>().expect("a number");
        match kind {
            b'+' => Value::Word(text),
            b'-' => Value::Error(text),
            b':' => Value::Integer(number()),
            b'_' => Value::Null,
            b'#' => Value::Boolean(text == "t"),
            b'$' if number() < 0 => Value::Null,
            b'$' => {
                let mut bytes = vec![0; usize::try_from(number()).expect("a length") + 2];
                self.reader.read_exact(&mut bytes).expect("the bytes");
                bytes.truncate(bytes.len() - 2);
                Value::Bulk(bytes)
            }
            b'*' => {
                let count = usize::try_from(number()).expect("a length");
                Value::Array((0..count).map(|_| self.receive()).collect())
            }
            b'%' => {
                let count = usize::try_from(number()).expect("a length");
                Value::Map((0..count).map(|_| (self.receive(), self.receive())).collect())
            }
            other => panic!("unknown reply type: {}", other.escape_ascii()),
        }
    }
}
