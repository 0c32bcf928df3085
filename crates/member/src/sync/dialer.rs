//! Schedules dials to every address that has no linked peer.
//!
//! Each address has one attempt at a time, and [`super::pace`] limits the concurrent attempts.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use compact::{CompactSort, SortedMap, SortedSet};
use wire::peer::RefusalReason;

use super::pace::DialPace;
use crate::status::{AddressState, AddressStatus};
use crate::transport::{Failure, LinkId};

/// The retry interval after a transient failure.
pub(super) const DIAL_EVERY_NS: u64 = 200_000_000;

/// The retry interval after a refusal, which an operator must fix.
const REFUSED_NS: u64 = 1_000_000_000;

/// How long an address counts as this node's own. Addresses can move to other hosts.
const ITSELF_NS: u64 = 60_000_000_000;

/// Enough for the largest cluster in both address families, and as many again from gossip. Further
/// addresses are not dialled, so their nodes must dial this one.
const ADDRESSES_MAX: usize = 256;

#[derive(Debug)]
struct DialTarget {
    configured: bool,
    /// The node that gossip or a contact list places at this address.
    discovered: Option<String>,
    /// The node last seen at this address.
    node: Option<String>,
    /// The dial in progress, or the open connection that it produced.
    outbound: Option<Outbound>,
    /// An incoming connection from this address, which may still become a link.
    inbound: Option<LinkId>,
    /// Orders addresses that are due together. It differs between nodes, so that they do not all
    /// dial the same peers first.
    tiebreak: u64,
    due_ns: u64,
    /// The result of the last dial.
    state: AddressState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outbound {
    /// A dial that started at this time, in nanoseconds.
    Dial(u64),
    Link(LinkId),
}

/// Tracks every address at which this node looks for peers.
#[derive(Debug)]
pub(super) struct Dialer {
    targets: SortedMap<SocketAddr, DialTarget>,
    pace: DialPace,
    seed: u64,
}

impl Dialer {
    /// `seed` must differ between nodes.
    pub(super) fn new(seed: u64) -> Self {
        Self { targets: SortedMap::new(), pace: DialPace::default(), seed }
    }

    /// Replaces the addresses resolved from `peers`.
    pub(super) fn set_configured(&mut self, addresses: &SortedSet<SocketAddr>) {
        for target in self.targets.values_mut() {
            target.configured = false;
        }
        for address in addresses {
            if let Some(target) = self.target(*address) {
                target.configured = true;
            }
        }
        self.drop_unwanted();
    }

    /// Replaces the addresses learned from peers.
    pub(super) fn set_discovered(&mut self, nodes: &SortedMap<SocketAddr, String>) {
        for (address, target) in &mut self.targets {
            target.discovered.take_if(|_| !nodes.contains_key(address));
        }
        for (address, node) in nodes {
            // Addresses pass from node to node, so news overrides what a dial once found. It does
            // so only once, because the next dial may prove it wrong.
            if let Some(target) = self.target(*address)
                && target.discovered.as_ref() != Some(node)
            {
                target.discovered = Some(node.clone());
                target.node = Some(node.clone());
            }
        }
        self.drop_unwanted();
    }

    fn target(&mut self, address: SocketAddr) -> Option<&mut DialTarget> {
        if self.targets.len() >= ADDRESSES_MAX && !self.targets.contains_key(&address) {
            return None;
        }
        let mut tiebreak = DefaultHasher::new();
        (self.seed, address).hash(&mut tiebreak);
        Some(self.targets.entry(address).or_insert(DialTarget {
            configured: false,
            discovered: None,
            node: None,
            outbound: None,
            inbound: None,
            tiebreak: tiebreak.finish(),
            due_ns: 0,
            state: AddressState::Dialing,
        }))
    }

    fn drop_unwanted(&mut self) {
        self.targets.retain(|_, target| {
            target.configured || target.discovered.is_some() || target.outbound.is_some()
        });
    }

    /// Returns the addresses to dial, longest waiting first, and marks them as in progress.
    /// `is_linked` reports whether a node is linked at any address.
    pub(super) fn due(&mut self, now_ns: u64, is_linked: impl Fn(&str) -> bool) -> Vec<SocketAddr> {
        let is_dialed = |target: &&DialTarget| matches!(target.outbound, Some(Outbound::Dial(_)));
        // Addresses without a known node queue separately, so that dead ones cannot delay the
        // reconnection of a lost peer.
        let queue = |target: &DialTarget| usize::from(target.node.is_some());
        let mut in_progress = [0; 2];
        self.targets.values().filter(is_dialed).for_each(|target| in_progress[queue(target)] += 1);
        let is_due = |(_, target): &(&SocketAddr, &mut DialTarget)| {
            let is_there = target.node.as_deref().is_some_and(&is_linked);
            let is_idle = target.outbound.is_none() && target.inbound.is_none();
            is_idle && !is_there && now_ns >= target.due_ns
        };
        let mut due: Vec<_> = self.targets.iter_mut().filter(is_due).collect();
        due.compact_sort_by_key(|(_, target)| (target.due_ns, target.tiebreak));
        due.retain(|(_, target)| {
            in_progress[queue(target)] += 1;
            in_progress[queue(target)] <= self.pace.limit()
        });
        let begin = |(address, target): (&SocketAddr, &mut DialTarget)| {
            target.outbound = Some(Outbound::Dial(now_ns));
            *address
        };
        due.into_iter().map(begin).collect()
    }

    /// Reschedules a dial that the transport's full queue rejected.
    pub(super) fn dial_not_queued(&mut self, address: SocketAddr, now_ns: u64) {
        self.ended(address, now_ns + DIAL_EVERY_NS, None);
    }

    pub(super) fn dial_failed(&mut self, address: SocketAddr, now_ns: u64, why: &Failure) {
        let outbound = self.targets.get(&address).and_then(|target| target.outbound);
        match (outbound, why) {
            (Some(Outbound::Dial(since_ns)), Failure::Timeout) => {
                self.pace.timed_out(since_ns, now_ns);
            }
            // The local connection limit stopped the dial, which says nothing about the peer.
            (_, Failure::Full) => {}
            _ => self.pace.answered(),
        }
        let (pause_ns, state) = if why.is_persistent() {
            (REFUSED_NS, AddressState::Refused(refusal_word(why).to_owned()))
        } else {
            (DIAL_EVERY_NS, AddressState::Unreachable(why.to_string()))
        };
        self.ended(address, now_ns + pause_ns, Some(state));
    }

    fn ended(&mut self, address: SocketAddr, due_ns: u64, state: Option<AddressState>) {
        if let Some(target) = self.targets.get_mut(&address) {
            target.outbound = None;
            target.due_ns = due_ns;
            if let Some(state) = state {
                target.state = state;
            }
        }
        self.drop_unwanted();
    }

    /// Records a successful dial of `address`.
    pub(super) fn connected(&mut self, address: SocketAddr, link: LinkId) {
        self.pace.answered();
        if let Some(target) = self.targets.get_mut(&address) {
            target.outbound = Some(Outbound::Link(link));
        }
    }

    /// Records an incoming connection, which suppresses dials to `address` while it is open.
    pub(super) fn accepted(&mut self, address: SocketAddr, link: LinkId) {
        if let Some(target) = self.targets.get_mut(&address) {
            target.inbound = Some(link);
        }
    }

    /// Records which node is at `address`, whichever side dialled.
    pub(super) fn identified(&mut self, address: SocketAddr, node: &str) {
        if let Some(target) = self.targets.get_mut(&address) {
            target.node = Some(node.to_owned());
        }
    }

    /// Returns the node last seen at `address`.
    pub(super) fn node_at(&self, address: SocketAddr) -> Option<&str> {
        self.targets.get(&address)?.node.as_deref()
    }

    /// Returns whether a dial of `address` has reached this very process.
    pub(super) fn is_itself(&self, address: SocketAddr) -> bool {
        self.targets.get(&address).is_some_and(|target| target.state == AddressState::Itself)
    }

    pub(super) fn addresses_of(&self, node: &str) -> impl Iterator<Item = SocketAddr> {
        self.targets.keys().copied().filter(move |address| self.node_at(*address) == Some(node))
    }

    /// Records a closed connection. `refusal` is set if either side refused the other.
    pub(super) fn closed(
        &mut self,
        link: LinkId,
        now_ns: u64,
        refusal: Option<RefusalReason>,
        why: &Failure,
    ) {
        for target in self.targets.values_mut().filter(|target| target.inbound == Some(link)) {
            target.inbound = None;
        }
        let ended = |target: &&mut DialTarget| target.outbound == Some(Outbound::Link(link));
        if let Some(target) = self.targets.values_mut().find(ended) {
            let (pause_ns, state) = retry_after_close(refusal, why);
            target.outbound = None;
            target.due_ns = now_ns + pause_ns;
            target.state = state;
        }
        self.drop_unwanted();
    }

    /// Returns whether every configured address belongs to this node or to a linked peer.
    pub(super) fn has_reached_all(&self, is_linked: impl Fn(&str) -> bool) -> bool {
        self.targets.values().filter(|target| target.configured).all(|target| {
            target.state == AddressState::Itself || target.node.as_deref().is_some_and(&is_linked)
        })
    }

    /// Returns whether a linked peer, a refusing node or this node is at `address`.
    pub(super) fn has_answered(
        &self,
        address: SocketAddr,
        is_linked: impl Fn(&str) -> bool,
    ) -> bool {
        self.targets.get(&address).is_none_or(|target| {
            matches!(target.state, AddressState::Itself | AddressState::Refused(_))
                || target.node.as_deref().is_some_and(is_linked)
        })
    }

    /// Returns whether `address` is a dial target without a linked peer.
    pub(super) fn seeks(&self, address: SocketAddr, is_linked: impl Fn(&str) -> bool) -> bool {
        let target = self.targets.get(&address);
        target.is_some_and(|target| !target.node.as_deref().is_some_and(is_linked))
    }

    pub(super) fn status(&self, is_linked: impl Fn(&str) -> bool) -> Vec<AddressStatus> {
        let status = |(address, target): (&SocketAddr, &DialTarget)| AddressStatus {
            address: *address,
            node: target.node.clone(),
            configured: target.configured,
            state: if target.node.as_deref().is_some_and(&is_linked) {
                AddressState::Linked
            } else {
                target.state.clone()
            },
        };
        self.targets.iter().map(status).collect()
    }
}

/// Returns the retry delay and the state to report after an outgoing connection closes.
fn retry_after_close(refusal: Option<RefusalReason>, why: &Failure) -> (u64, AddressState) {
    match (refusal, why) {
        (Some(RefusalReason::Itself), _) => (ITSELF_NS, AddressState::Itself),
        // Another connection links the peer, or is about to.
        (Some(RefusalReason::Busy), _) => (DIAL_EVERY_NS, AddressState::Dialing),
        // These are transient: the old process is soon detected as gone, or finishes leaving.
        (Some(refusal @ (RefusalReason::DuplicateName | RefusalReason::Leaving)), _) => {
            (DIAL_EVERY_NS, AddressState::Refused(refusal.as_str().to_owned()))
        }
        (Some(refusal), _) => (REFUSED_NS, AddressState::Refused(refusal.as_str().to_owned())),
        (None, why) if why.is_persistent() => {
            (REFUSED_NS, AddressState::Refused(refusal_word(why).to_owned()))
        }
        (None, _) => (DIAL_EVERY_NS, AddressState::Dialing),
    }
}

/// Returns the one-word reason for a failure that an operator must fix.
fn refusal_word(why: &Failure) -> &'static str {
    match why {
        Failure::Authority(_) => "authority",
        Failure::Dates(_) => "expired",
        Failure::Nameless => "identity",
        Failure::Protocol(_) => "protocol",
        Failure::Malformed(_) => "malformed",
        _ => "closed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn dialer(ports: &[u16]) -> Dialer {
        let mut dialer = Dialer::new(7);
        dialer.set_configured(&ports.iter().map(|port| address(*port)).collect());
        dialer
    }

    fn none_linked(_: &str) -> bool {
        false
    }

    #[test]
    fn dials_an_address_once_at_a_time_and_again_after_a_fifth_of_a_second() {
        let mut dialer = dialer(&[1]);
        assert_eq!(dialer.due(S, none_linked), [address(1)]);
        assert_eq!(dialer.due(2 * S, none_linked), []);
        dialer.dial_failed(address(1), 2 * S, &Failure::Timeout);
        assert_eq!(dialer.due(2 * S + DIAL_EVERY_NS - 1, none_linked), []);
        assert_eq!(dialer.due(2 * S + DIAL_EVERY_NS, none_linked), [address(1)]);
    }

    #[test]
    fn waits_a_second_after_a_refusal_and_a_minute_at_its_own_address() {
        let cases = [
            (RefusalReason::Cluster, S),
            (RefusalReason::Busy, S / 5),
            (RefusalReason::Itself, 60 * S),
        ];
        for (refusal, pause_ns) in cases {
            let mut dialer = dialer(&[1]);
            dialer.due(S, none_linked);
            dialer.connected(address(1), LinkId(7));
            dialer.closed(LinkId(7), S, Some(refusal), &Failure::ByUs);
            assert_eq!(dialer.due(S + pause_ns - 1, none_linked), []);
            assert_eq!(dialer.due(S + pause_ns, none_linked), [address(1)]);
        }
    }

    #[test]
    fn does_not_dial_a_second_address_of_a_node_that_is_linked() {
        let mut dialer = dialer(&[1, 2]);
        dialer.identified(address(1), "a");
        dialer.identified(address(2), "a");
        assert_eq!(dialer.due(S, |node| node == "a"), []);
        assert_eq!(dialer.due(S, none_linked).len(), 2);
    }

    #[test]
    fn dials_the_old_address_of_a_linked_node_once_if_peers_see_another_there() {
        let mut dialer = dialer(&[1]);
        let news = [(address(1), "b".to_owned())].into();
        dialer.identified(address(1), "a");
        dialer.set_discovered(&news);
        assert_eq!(dialer.due(S, |node| node == "a"), [address(1)]);
        dialer.connected(address(1), LinkId(7));
        dialer.identified(address(1), "a");
        dialer.closed(LinkId(7), S, None, &Failure::ByUs);
        dialer.set_discovered(&news);
        assert_eq!(dialer.due(9 * S, |node| node == "a"), []);
    }

    #[test]
    fn drops_an_unlisted_address_once_it_is_closed() {
        let mut dialer = dialer(&[1, 2]);
        dialer.due(S, none_linked);
        dialer.connected(address(1), LinkId(7));
        dialer.set_configured(&SortedSet::new());
        assert_eq!(dialer.status(none_linked).len(), 2, "both are still open");
        dialer.closed(LinkId(7), S, None, &Failure::ByUs);
        dialer.dial_not_queued(address(2), S);
        assert_eq!(dialer.status(none_linked), []);
    }

    #[test]
    fn bounds_the_number_of_addresses() {
        let ports: Vec<u16> = (1..400).collect();
        let mut dialer = dialer(&ports);
        assert_eq!(dialer.status(none_linked).len(), ADDRESSES_MAX);
        dialer.set_discovered(&[(address(500), "x".to_owned())].into());
        assert_eq!(dialer.status(none_linked).len(), ADDRESSES_MAX);
    }

    #[test]
    fn dials_all_at_once_and_fewer_when_they_are_silent() {
        let mut dialer = dialer(&(1..40).collect::<Vec<_>>());
        let all = dialer.due(S, none_linked);
        assert_eq!(all.len(), 39);
        all.iter().for_each(|it| dialer.dial_failed(*it, 2 * S, &Failure::Timeout));
        assert_eq!(dialer.due(3 * S, none_linked).len(), 16);
        assert_eq!(dialer.due(3 * S, none_linked), [], "no further one while these are under way");
    }

    #[test]
    fn silent_addresses_do_not_delay_a_peer_that_was_lost() {
        let mut dialer = dialer(&(1..40).collect::<Vec<_>>());
        dialer.identified(address(1), "a");
        let is_linked = |node: &str| node == "a";
        dialer
            .due(S, is_linked)
            .iter()
            .for_each(|it| dialer.dial_failed(*it, 2 * S, &Failure::Timeout));
        assert_eq!(dialer.due(3 * S, is_linked).len(), 16);
        assert_eq!(dialer.due(3 * S, none_linked), [address(1)]);
    }

    #[test]
    fn silent_addresses_take_turns() {
        let mut dialer = dialer(&(1..40).collect::<Vec<_>>());
        let mut dialed = SortedMap::new();
        for second in 1..=100 {
            for address in dialer.due(second * S, none_linked) {
                *dialed.entry(address).or_insert(0) += 1;
                dialer.dial_failed(address, (second + 1) * S, &Failure::Timeout);
            }
        }
        let (least, most) = (dialed.values().min(), dialed.values().max());
        assert_eq!((dialed.len(), least.zip(most).map(|(a, b)| b - a)), (39, Some(1)));
    }

    #[test]
    fn after_a_partition_each_answer_frees_a_dial_slot() {
        let mut dialer = dialer(&(1..40).collect::<Vec<_>>());
        let mut now_ns = S;
        for _ in 0..10 {
            let due = dialer.due(now_ns, none_linked);
            assert!(!due.is_empty(), "some address is dialled all the time");
            now_ns += S + DIAL_EVERY_NS;
            due.iter()
                .for_each(|it| dialer.dial_failed(*it, now_ns - DIAL_EVERY_NS, &Failure::Timeout));
        }
        let (mut reached, mut rounds) = (0, 0);
        while reached < 39 {
            for address in dialer.due(now_ns, none_linked) {
                reached += 1;
                dialer.connected(address, LinkId(reached));
            }
            rounds += 1;
        }
        assert!(rounds <= 8, "{rounds} round trips");
    }

    #[test]
    fn does_not_dial_a_node_while_its_own_dial_may_become_a_link() {
        let mut dialer = dialer(&[1]);
        dialer.accepted(address(1), LinkId(3));
        assert_eq!(dialer.due(S, none_linked), []);
        dialer.closed(LinkId(3), 2 * S, None, &Failure::Timeout);
        assert_eq!(dialer.due(2 * S, none_linked), [address(1)]);
    }

    #[test]
    fn nodes_dial_the_same_addresses_in_different_orders() {
        let order = |seed| {
            let mut dialer = Dialer::new(seed);
            dialer.set_configured(&(1..40).map(address).collect());
            dialer.due(S, none_linked)
        };
        assert_ne!(order(1), order(2));
    }
}
