//! Relays the links between the members of a [`Site`], and notes their frames.
//!
//! Only the member with the lower name gets through, so the dialler of each link is known. Pings and
//! gossip are not relayed: the transport sends its own pings, and gossip has the addresses of one run.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use member::internals::transport::{CloseCode, Endpoint, Event, Link};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use crate::recordings::site::{NAMES, Site, runtime};
use crate::recordings::transcript::{EXACT, Frame, HELLO, Line};

type Name = &'static str;

#[derive(Debug)]
pub(super) struct Tap {
    relay: Arc<Mutex<Relay>>,
    _runtime: Runtime,
}

#[derive(Debug, Default)]
struct Relay {
    /// The endpoint that stands for each member, and the address of the member itself.
    fronts: BTreeMap<Name, (Endpoint, SocketAddr)>,
    /// The connections between the front of one member and another member.
    links: BTreeMap<(Name, Name), Link>,
    /// The hello of a dialler, until its front has reached the acceptor.
    hellos: BTreeMap<(Name, Name), Frame>,
    /// The diallers and acceptors that do not reach each other.
    cuts: Vec<(Name, Name)>,
    lost: Vec<[u8; 2]>,
    lines: Vec<Line>,
}

impl Tap {
    pub(super) fn start(site: &Site) -> Self {
        let runtime = runtime();
        let relay = Arc::<Mutex<Relay>>::default();
        for name in NAMES {
            let (endpoint, mut events) = site.bind(name, &runtime);
            relay.lock().fronts.insert(name, (endpoint, site.listen(name)));
            let relay = Arc::clone(&relay);
            runtime.spawn(async move {
                while let Some(event) = events.recv().await {
                    relay.lock().handle_event(name, event);
                }
            });
        }
        Self { relay, _runtime: runtime }
    }

    /// Ends the link between two members, and refuses new ones.
    pub(super) fn cut(&self, dialler: Name, acceptor: Name) {
        let mut relay = self.relay.lock();
        relay.cuts.push((dialler, acceptor));
        relay.close(dialler, acceptor);
    }

    /// From now on, drops only those messages of exact limits that begin with one of `prefixes`.
    pub(super) fn lose(&self, prefixes: &[[u8; 2]]) {
        self.relay.lock().lost = prefixes.to_vec();
    }

    /// Sends `frame` to the member `to` in the name of `from`, and does not note it.
    pub(super) fn inject(&self, from: Name, to: Name, frame: &Frame) {
        let link = self.relay.lock().links.get(&(from, to)).cloned().expect("a link");
        link.send(frame.channel(), frame.0.clone()).expect("the member keeps the link");
    }

    /// All frames so far.
    pub(super) fn lines(&self) -> Vec<Line> {
        self.relay.lock().lines.clone()
    }

    /// The frames of the latest link between the members in `pair`.
    pub(super) fn link(&self, pair: [&str; 2]) -> Vec<Line> {
        let mut lines = self.lines();
        lines.retain(|it| pair.contains(&&*it.from) && pair.contains(&&*it.to));
        let hello = lines.iter().rposition(|it| it.frame.kind() == HELLO).expect("a link");
        lines.split_off(hello)
    }
}

impl Relay {
    fn handle_event(&mut self, front: Name, event: Event) {
        let at = |address| NAMES.into_iter().find(|it| self.fronts[it].1 == address);
        let behind = |id| {
            NAMES
                .into_iter()
                .find(|name| self.links.get(&(front, name)).is_some_and(|it| it.id() == id))
        };
        match event {
            Event::Connected { link, .. } => {
                let member = at(link.remote()).expect("only the members have certificates");
                if link.dialed().is_none()
                    && (member >= front || self.cuts.contains(&(member, front)))
                {
                    return link.close_now(CloseCode::DONE);
                }
                self.links.insert((front, member), link);
                if let Some(hello) = self.hellos.remove(&(front, member)) {
                    self.forward(front, member, hello);
                }
            }
            Event::Frame { link, bytes, .. } => {
                let Some(member) = behind(link) else { return };
                let frame = Frame(bytes);
                if frame.kind() == HELLO {
                    self.hellos.insert((member, front), frame);
                    assert!(self.fronts[member].0.dial(self.fronts[front].1));
                } else {
                    self.forward(member, front, frame);
                }
            }
            Event::Closed { link, .. } => {
                if let Some(member) = behind(link) {
                    self.close(front, member);
                }
            }
            Event::NotDialed { address, .. } => {
                let member = at(address).expect("only the members are dialled");
                self.close(front, member);
            }
            Event::Datagram { .. } => {}
        }
    }

    fn forward(&mut self, from: Name, to: Name, frame: Frame) {
        if frame.kind() == EXACT && self.lost.iter().any(|it| frame.payload().starts_with(it)) {
            return;
        }
        let link = self.links.get(&(from, to));
        if link.is_some_and(|it| it.send(frame.channel(), frame.0.clone()).is_ok()) {
            self.lines.push(Line { from: from.to_owned(), to: to.to_owned(), frame });
        }
    }

    fn close(&mut self, one: Name, other: Name) {
        for pair in [(one, other), (other, one)] {
            if let Some(link) = self.links.remove(&pair) {
                link.close(CloseCode::DONE);
            }
        }
    }
}
