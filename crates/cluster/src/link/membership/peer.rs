//! The records of one peer. Other components read them, and only `Membership` changes them.

use wire::peer::Cursor;

use crate::config::{LinkId, SECOND};
use crate::link::hello::Greeting;

/// This many flaps within [`FLAP_WINDOW_NS`] put the peer's next link on probation.
const FLAPS_MAX: usize = 3;
const FLAP_WINDOW_NS: u64 = 30 * SECOND;
/// How long the link of a flapping peer must last before the peer becomes reachable.
pub(crate) const PROBATION_NS: u64 = 10 * SECOND;

/// A member other than this node.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    /// `None` means that the member is expected but was never seen.
    pub(crate) name: Option<String>,
    /// The next batch or resync frame to receive. The incarnation is 0 until the peer is known.
    pub(crate) cursor: Cursor,
    /// The peer's last incarnation that was reachable, if any.
    pub(crate) reachable_incarnation: Option<u64>,
    /// When the peer last had a link on which it may have served checks, or was first expected.
    pub(crate) missing_since_ns: u64,
    pub(crate) link: Option<PeerLink>,
    /// The times of the latest flaps, oldest first.
    flaps_ns: Vec<u64>,
}

/// A connection whose handshake is complete.
#[derive(Debug)]
pub(crate) struct PeerLink {
    pub(crate) id: LinkId,
    pub(crate) greeting: Greeting,
    pub(crate) since_ns: u64,
    /// When the peer became reachable, or 0.
    pub(crate) reachable_ns: u64,
    /// Whether the peer serves no checks yet, or has greeted with an inherited view.
    pub(crate) is_starting: bool,
    /// When data last arrived.
    pub(crate) heard_ns: u64,
    /// The peer does not become reachable before this time. It is 0 unless the peer is flapping.
    pub(crate) probation_until_ns: u64,
}

impl Peer {
    pub(super) fn unseen(now_ns: u64) -> Self {
        Self { missing_since_ns: now_ns, ..Self::default() }
    }

    pub(super) fn open_link(&mut self, now_ns: u64, id: LinkId, greeting: Greeting) {
        let is_recent = |at_ns: &&u64| now_ns.saturating_sub(**at_ns) <= FLAP_WINDOW_NS;
        let is_flapping = self.flaps_ns.iter().filter(is_recent).count() >= FLAPS_MAX;
        let probation_until_ns = if is_flapping { now_ns.saturating_add(PROBATION_NS) } else { 0 };
        self.link = Some(PeerLink {
            id,
            is_starting: greeting.is_starting,
            greeting,
            since_ns: now_ns,
            reachable_ns: 0,
            heard_ns: now_ns,
            probation_until_ns,
        });
    }

    /// A link that is lost within `flap_ns` is a flap.
    pub(super) fn close_link(&mut self, now_ns: u64, flap_ns: u64) -> PeerLink {
        let link = self.link.take().expect("the peer is linked");
        if now_ns.saturating_sub(link.since_ns) < flap_ns {
            self.flaps_ns.push(now_ns);
            if self.flaps_ns.len() > FLAPS_MAX {
                self.flaps_ns.remove(0);
            }
        }
        if !link.is_starting {
            self.missing_since_ns = now_ns;
        }
        link
    }
}
