//! Clients of Redis: what they send, and what they read in either version of the protocol.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use serde::Deserialize;
use serde_json::{Value, json};
use testkit::Node;
use testkit::time::PATIENCE;

use crate::issued::Issued;
use crate::node::start;
use crate::pattern;
use crate::promise::{Promises, data};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Connections {
    /// What users lose if one of the commands is answered otherwise.
    loss: String,
    /// The configuration file of the node.
    file: String,
    connections: Vec<Connection>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Connection {
    /// Over TCP; else by the unix socket, as the node's own user.
    #[serde(default)]
    pub(crate) over_tcp: bool,
    /// In their order.
    pub(crate) commands: Vec<Command>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Command {
    promise: String,
    words: Vec<String>,
    /// The words are sent as one line, as a person types them.
    #[serde(default)]
    is_inline: bool,
    /// The reply as a pattern: an error is `{"error": "its first word"}`.
    reply: String,
}

trait Stream: Read + Write {}
impl Stream for TcpStream {}
impl Stream for UnixStream {}

type Client = BufReader<Box<dyn Stream>>;

#[track_caller]
fn connect(node: &Node, over_tcp: bool) -> Client {
    let stream: Box<dyn Stream> = if over_tcp {
        let stream = TcpStream::connect(node.address("redis")).expect("the node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time");
        Box::new(stream)
    } else {
        let stream = UnixStream::connect(node.path("redis")).expect("the node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time");
        Box::new(stream)
    };
    BufReader::new(stream)
}

/// Sends a command as every client does: a list of texts with their lengths.
fn send(client: &mut Client, words: &[String]) -> std::io::Result<()> {
    let mut bytes = format!("*{}\r\n", words.len());
    for word in words {
        bytes.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    client.get_mut().write_all(bytes.as_bytes())
}

/// Reads one reply.
fn receive(client: &mut Client) -> std::io::Result<Value> {
    let mut line = String::new();
    client.read_line(&mut line)?;
    let line = line.trim_end_matches("\r\n");
    let (kind, rest) = line.split_at_checked(1).ok_or(std::io::ErrorKind::UnexpectedEof)?;
    let count = || rest.parse::<i64>().map_err(std::io::Error::other);
    Ok(match kind {
        "+" => rest.into(),
        "-" => json!({ "error": rest.split(' ').next() }),
        ":" => count()?.into(),
        "#" => (rest == "t").into(),
        "_" => Value::Null,
        "$" | "*" if count()? < 0 => Value::Null,
        "$" => {
            let mut bytes = vec![0; usize::try_from(count()?).map_err(std::io::Error::other)? + 2];
            client.read_exact(&mut bytes)?;
            String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into()
        }
        "*" => (0..count()?).map(|_| receive(client)).collect::<Result<Value, _>>()?,
        "%" => {
            let mut map = serde_json::Map::new();
            for _ in 0..count()? {
                let name = receive(client)?;
                map.insert(name.as_str().unwrap_or_default().to_owned(), receive(client)?);
            }
            map.into()
        }
        other => return Err(std::io::Error::other(format!("no kind of reply: `{other}`"))),
    })
}

impl Connection {
    pub(crate) fn check(self, node: &Node, promises: &mut Promises) {
        let (mut client, mut issued) = (connect(node, self.over_tcp), Issued::default());
        for Command { promise, words, is_inline, reply } in self.commands {
            let words: Vec<_> = words.iter().map(|word| issued.fill_in(word)).collect();
            let expected = serde_json::from_str(&reply).expect("a pattern of JSON");
            let sent = match is_inline {
                true => write!(client.get_mut(), "{}\r\n", words.join(" ")),
                false => send(&mut client, &words),
            };
            let faults =
                match sent.and_then(|()| receive(&mut client)).inspect(|it| issued.note(it)) {
                    Ok(reply) => pattern::faults(&expected, &reply),
                    Err(error) => vec![format!("no reply: {error}")],
                };
            promises.check(&format!("{promise} (`{}`)", words.join(" ")), &faults);
        }
    }
}

#[test]
fn redis_clients_are_answered_as_they_were() {
    assert_answered("redis/commands.toml");
}

#[test]
fn reservations_and_transactions_are_answered_as_they_were() {
    assert_answered("redis/reservations.toml");
}

#[test]
fn the_needed_wait_is_asked_for_as_it_was() {
    assert_answered("redis/wait.toml");
}

#[test]
fn callers_have_the_rights_that_they_had() {
    assert_answered("redis/access.toml");
}

#[track_caller]
fn assert_answered(file: &str) {
    let Connections { loss, file, connections } = data(file);
    let node = start(&file);
    let mut promises = Promises::new(&loss);
    for connection in connections {
        connection.check(&node, &mut promises);
    }
    promises.assert_kept();
}
