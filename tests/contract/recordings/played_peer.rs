//! Plays the acceptor of a recorded link. A node of the current tree takes the place of the dialler.
//!
//! Acknowledgements and replies to queries refer to the new node's frames, so they are made anew.

use std::sync::Arc;

use member::internals::transport::{Endpoint, Event, Link};
use parking_lot::Mutex;
use testkit::time::PATIENCE;
use testkit::wait_until;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::site::{Site, runtime};
use super::transcript::{
    BATCH, DONE, Frame, HELLO, Line, MERGE, QUERY, RECEIPTS, RESYNC, RESYNC_ACK,
};
use crate::peers::reader::Fields;

/// Steps of a merge.
const REQUEST: u8 = 1;
const CHUNK: u8 = 3;
const TAKEN: u8 = 4;
const END: u8 = 5;

/// Steps of a query.
const ASK: u8 = 0;
const REPLY: u8 = 1;

#[derive(Debug)]
pub(super) struct PlayedPeer {
    name: String,
    talk: Arc<Mutex<Talk>>,
    _endpoint: Endpoint,
    _runtime: Runtime,
}

#[derive(Debug, Default)]
struct Talk {
    link: Option<Link>,
    heard: Vec<Frame>,
}

impl PlayedPeer {
    pub(super) fn start(site: &Site, transcript: &[Line]) -> Self {
        let Line { from: dialler, to: name, .. } = &transcript[0];
        let runtime = runtime();
        let (endpoint, events) = site.bind(name, &runtime);
        let talk = Arc::default();
        runtime.spawn(listen(events, Arc::clone(&talk), Query::all_of(dialler, transcript)));
        Self { name: name.clone(), talk, _endpoint: endpoint, _runtime: runtime }
    }

    /// Sends the acceptor's frames, each after those frames of the new node that it depends on.
    /// Its queries wait for [`Self::reply_to`].
    pub(super) fn play<'l>(&self, lines: impl IntoIterator<Item = &'l Line>) {
        for Line { from, frame, .. } in lines {
            match (*from == self.name, frame.kind(), frame.payload()) {
                (true, RECEIPTS | RESYNC_ACK | QUERY, _) | (true, MERGE, [TAKEN]) => {}
                (true, ..) => self.send(frame),
                (false, kind @ (HELLO | DONE), _) => drop(self.receive(kind, &[])),
                (false, MERGE, [step @ (REQUEST | END), ..]) => drop(self.receive(MERGE, &[*step])),
                (false, ..) => {}
            }
        }
    }

    pub(super) fn send(&self, frame: &Frame) {
        let link = self.talk.lock().link.clone().expect("the node has dialled");
        link.send(frame.channel(), frame.0.clone()).expect("the node keeps the link");
    }

    pub(super) fn has_heard(&self, kind: u8, prefix: &[u8]) -> bool {
        self.talk
            .lock()
            .heard
            .iter()
            .any(|it| it.kind() == kind && it.payload().starts_with(prefix))
    }

    /// Waits for a frame of the new node whose payload begins with `prefix`, and takes it.
    pub(super) fn receive(&self, kind: u8, prefix: &[u8]) -> Frame {
        let mut found = None;
        wait_until(&format!("a frame {kind:02x} that begins with {prefix:02x?}"), PATIENCE, || {
            let heard = &mut self.talk.lock().heard;
            let index =
                heard.iter().position(|it| it.kind() == kind && it.payload().starts_with(prefix));
            found = index.map(|index| heard.remove(index));
            found.is_some()
        });
        found.expect("the wait succeeded")
    }

    /// Sends a recorded query, and returns the body of the new node's reply.
    pub(super) fn reply_to(&self, query: &Query) -> Vec<u8> {
        self.send(&Frame::new(QUERY, &[&[ASK][..], &query.id, &query.body].concat()));
        let prefix = [&[REPLY][..], &query.id].concat();
        self.receive(QUERY, &prefix).payload()[prefix.len()..].to_vec()
    }
}

/// A recorded query, and the body of its reply.
#[derive(Debug)]
pub(super) struct Query {
    id: [u8; 8],
    body: Vec<u8>,
    pub(super) reply: Vec<u8>,
}

impl Query {
    pub(super) fn all_of(asker: &str, transcript: &[Line]) -> Vec<Self> {
        let asked = transcript.iter().filter(|it| it.from == asker);
        let with_reply = |(id, body): ([u8; 8], &[u8])| {
            let received = transcript.iter().filter(|it| it.to == asker);
            let reply = received.filter_map(|it| query_in(&it.frame, REPLY)).find(|it| it.0 == id);
            Self { id, body: body.to_vec(), reply: reply.expect("a reply").1.to_vec() }
        };
        asked.filter_map(|it| query_in(&it.frame, ASK)).map(with_reply).collect()
    }
}

/// The id and the body, if `frame` is this step of a query.
fn query_in(frame: &Frame, step: u8) -> Option<([u8; 8], &[u8])> {
    let (id, body) = frame.payload().strip_prefix(&[step])?.split_first_chunk()?;
    (frame.kind() == QUERY).then_some((*id, body))
}

async fn listen(mut events: mpsc::Receiver<Event>, talk: Arc<Mutex<Talk>>, queries: Vec<Query>) {
    while let Some(event) = events.recv().await {
        let mut talk = talk.lock();
        match event {
            Event::Connected { link, .. } => talk.link = Some(link),
            Event::Frame { bytes, .. } => {
                let frame = Frame(bytes);
                if let Some((reply, link)) = answer(&frame, &queries).zip(talk.link.as_ref()) {
                    // If the link has ended, the test fails at its next step.
                    let _ = link.send(reply.channel(), reply.0);
                }
                talk.heard.push(frame);
            }
            _ => {}
        }
    }
}

fn answer(frame: &Frame, queries: &[Query]) -> Option<Frame> {
    let number = || Fields::of(frame.payload(), 0).fixed(8);
    match (frame.kind(), frame.payload()) {
        (BATCH, _) => Some(Frame::new(RECEIPTS, &(number() + 1).to_le_bytes())),
        (RESYNC, _) => Some(Frame::new(RESYNC_ACK, &number().to_le_bytes())),
        (MERGE, [CHUNK, _scope, 1, ..]) => Some(Frame::new(MERGE, &[TAKEN])),
        _ => {
            let (id, body) = query_in(frame, ASK)?;
            // A later release may add fields before the closing brace.
            let query =
                queries.iter().find(|it| body.starts_with(&it.body[..it.body.len() - 1]))?;
            Some(Frame::new(QUERY, &[&[REPLY][..], &id, &query.reply].concat()))
        }
    }
}
