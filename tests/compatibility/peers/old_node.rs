//! A node of an earlier release in the cluster `shop`: what it says stands in `peers/*.hex`.
//!
//! The transport that carries it is the current one, and may change; the bytes never do.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use member::tls::{Credentials, TlsFiles};
use member::transport::{
    CONNECTIONS_MAX, Channel, EVENTS_MAX, Endpoint, EndpointConfig, Event, Link,
};
use tempfile::TempDir;
use testkit::{Node, run_in};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use crate::cluster::{SECRET, file_of, free_address};
use crate::node::{folder_with, spawn, write_file, write_private};
use crate::promise::text;

/// Types of frames.
pub(super) const STORED: u8 = 0x09;
pub(super) const RESERVATIONS: u8 = 0x0a;
pub(super) const HELLO: u8 = 0x80;
const DONE: u8 = 0x82;
pub(super) const BATCH: u8 = 0x84;
pub(super) const ACK: u8 = 0x85;
const RESYNC: u8 = 0x86;
const RESYNC_ACK: u8 = 0x87;
const SNAPSHOT_REQUEST: u8 = 0x88;
pub(super) const SNAPSHOT_CHUNK: u8 = 0x89;

/// The bytes of a frame that is written down: hexadecimal, `#` begins a comment.
pub(super) fn written(file: &str) -> Bytes {
    let text = text(file);
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or(""));
    let digits = lines.flat_map(str::split_whitespace);
    digits.map(|byte| u8::from_str_radix(byte, 16).expect("two digits")).collect()
}

/// The number behind the header of a frame.
pub(super) fn number(frame: &[u8]) -> u64 {
    u64::from_le_bytes(frame[8..16].try_into().expect("eight bytes"))
}

/// The node `b`.
#[derive(Debug)]
pub(super) struct OldNode {
    folder: Arc<TempDir>,
    talk: Arc<Mutex<Talk>>,
    endpoint: Endpoint,
    _runtime: Runtime,
}

/// What it heard, and the way to the node that it talks with.
#[derive(Debug, Default)]
struct Talk {
    link: Option<Link>,
    heard: Vec<Bytes>,
}

impl OldNode {
    /// Starts `b`, which says `answer` to a node that dials it.
    #[track_caller]
    pub(super) fn start(answer: &'static str) -> Self {
        Self::start_with(answer, &[])
    }

    /// The same for a node that begins a link with the frames in the files `opening`.
    #[track_caller]
    pub(super) fn start_with(answer: &'static str, opening: &'static [&'static str]) -> Self {
        let folder = folder_with("");
        write_private(&folder.path().join("secret.pem"), SECRET);
        for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", "a", "--node", "b"]] {
            assert_eq!(run_in(folder.path(), arguments).code, Some(0), "{arguments:?}");
        }
        let file = |name: &str| folder.path().join(name);
        let (ca, cert, key) = (file("ca.pem"), file("b.pem"), file("b.key"));
        let files = TlsFiles { ca, cert, key, secret: Some(file("secret.pem")) };
        let config = EndpointConfig {
            listen: "127.0.0.1:0".parse().expect("an address"),
            credentials: &Credentials::load(&files).expect("certificates"),
            connections_max: CONNECTIONS_MAX,
            now: testkit::members::now_ns,
        };
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let endpoint = runtime.block_on(async { Endpoint::bind(&config, sender) }).expect("a port");
        let talk = Arc::<Mutex<Talk>>::default();
        runtime.spawn(play(answer, opening, events, Arc::clone(&talk)));
        Self { folder, talk, endpoint, _runtime: runtime }
    }

    /// Starts the node `a` of the current tree, the other member.
    #[track_caller]
    pub(super) fn start_new_node(&self) -> Node {
        let file = file_of(&[free_address(), self.endpoint.local().to_string()]);
        write_file(self.folder.path(), &file);
        spawn(&self.folder, "a").await_ready()
    }

    /// Says what is written down in `file`.
    #[track_caller]
    pub(super) fn say(&self, file: &str) {
        self.send(written(file));
    }

    #[track_caller]
    pub(super) fn send(&self, frame: Bytes) {
        let talk = self.talk.lock().expect("nobody panics with the lock");
        let link = talk.link.as_ref().expect("the nodes are linked");
        link.send(Channel::Ordered, frame).expect("the link stands");
    }

    /// The frames of this type that it heard.
    pub(super) fn heard(&self, kind: u8) -> Vec<Bytes> {
        let talk = self.talk.lock().expect("nobody panics with the lock");
        talk.heard.iter().filter(|frame| frame[0] == kind).cloned().collect()
    }
}

/// Answers the handshake, acknowledges what it is told, and gives its counts to whoever asks.
async fn play(
    answer: &str,
    opening: &[&str],
    mut events: mpsc::Receiver<Event>,
    talk: Arc<Mutex<Talk>>,
) {
    let of_number = |kind: u8, number: u64| {
        Bytes::from([&[kind, 0, 0, 0, 16, 0, 0, 0], &number.to_le_bytes()[..]].concat())
    };
    // A slow node may ask even a peer that has started with it.
    let chunk = if answer.contains("synced") { "peers/chunk.hex" } else { "peers/chunk_empty.hex" };
    while let Some(event) = events.recv().await {
        let mut talk = talk.lock().expect("nobody panics with the lock");
        match event {
            Event::Connected { link, .. } => talk.link = Some(link),
            Event::Frame { bytes, .. } => {
                if let (DONE, Some(link)) = (bytes[0], &talk.link) {
                    for file in opening {
                        link.send(Channel::Ordered, written(file)).expect("the link stands");
                    }
                }
                let reply = match bytes[0] {
                    HELLO => Some((Channel::Ordered, written(answer))),
                    DONE => Some((Channel::Ordered, written("peers/heal.hex"))),
                    RESYNC => Some((Channel::Ordered, of_number(RESYNC_ACK, number(&bytes)))),
                    BATCH => Some((Channel::Ordered, of_number(ACK, number(&bytes) + 1))),
                    SNAPSHOT_REQUEST => Some((Channel::Bulk, written(chunk))),
                    _ => None,
                };
                if let (Some((channel, reply)), Some(link)) = (reply, &talk.link) {
                    // That a link is over shows in what does not happen then.
                    let _ = link.send(channel, reply);
                }
                talk.heard.push(bytes);
            }
            _ => {}
        }
    }
}
