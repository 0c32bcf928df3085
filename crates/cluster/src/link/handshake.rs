//! The handshake: hello, answer, done. The dialler is linked at the answer, its peer at done.
//!
//! Each side states its members and limits, and how much it has received from the other. Those
//! statements must still be true when the link begins. Otherwise the node closes the connection, and
//! the dialler tries again.
//!
//! If two nodes dial each other, both keep the connection that the smaller name dialled.

use compact::SortedMap;
use wire::peer::{
    Cursor, Hello, HelloAnswer, HelloOrigin, PEER_VERSION_MAX, PEER_VERSION_MIN, RefusalReason,
    write_answer, write_hello,
};

use super::hello::{self, FORMED_ALONE, Greeting, REQUIRED, STARTING};
use super::limits::LimitTables;
use super::membership::Membership;
use crate::config::{CertifiedNames, LinkId, MS, SECOND};
use crate::context::NodeContext;
use crate::output::{Channel, LinkRefusal};

/// The timeout of a handshake, which restarts at the hello. It allows for busy machines, and
/// for several round trips between any two regions.
const HANDSHAKE_TIMEOUT_NS: u64 = 2 * SECOND;
/// The maximum number of concurrent handshakes: two for each member, and some for strangers.
pub(crate) const HANDSHAKES_MAX: usize = 256;

/// What a full cluster tells a further host.
pub const FULL_CLUSTER_ADVICE: &str = "the cluster is full with 64 members; forget those that are \
    gone, or let further hosts use a tier (docs/operate/tier.md)";
const _: () = assert!(limiter::internals::MEMBERS_MAX == 64, "the advice names the number");

/// The connections whose handshake is in progress.
#[derive(Debug, Default)]
pub(crate) struct Handshakes(SortedMap<LinkId, PendingHandshake>);

#[derive(Debug)]
struct PendingHandshake {
    dialed: bool,
    names: CertifiedNames,
    /// The name that the peer has given itself, or empty. It serves only the log.
    stated_name: String,
    since_ns: u64,
    claims: HelloClaims,
    /// The hello that this node answered, and the cursor in that answer.
    answered: Option<(Greeting, Cursor)>,
}

/// The parts of this node's hello that must still be true when the link begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HelloClaims {
    is_synced: bool,
    /// The hello may list the peer as a member, which a removal would make untrue.
    removals: u64,
    plan_number: u64,
    has_stored: bool,
}

/// The state of this node that a handshake reads.
#[derive(Debug)]
pub(crate) struct OwnState<'n> {
    pub(crate) members: &'n Membership,
    pub(crate) limits: &'n LimitTables,
    /// Whether this node has stored usage without a history.
    pub(crate) has_stored: bool,
    pub(crate) is_synced: bool,
    /// When the cluster formed, if this node is synced.
    pub(crate) formed_ns: Option<u64>,
    pub(crate) has_formed_alone: bool,
    pub(crate) is_starting: bool,
    pub(crate) is_leaving: bool,
    pub(crate) unix_ms: Option<u64>,
}

/// The result of a successful handshake. It replaces any existing link to the peer.
#[derive(Debug)]
pub(crate) struct NewLink {
    pub(crate) id: LinkId,
    pub(crate) dialed: bool,
    pub(crate) greeting: Greeting,
    pub(crate) round_trip_ns: u64,
}

impl Handshakes {
    /// Starts a handshake. The dialler sends its hello.
    pub(crate) fn begin(
        &mut self,
        cx: &mut NodeContext,
        own: &OwnState<'_>,
        link: LinkId,
        dialed: bool,
        names: CertifiedNames,
    ) {
        if self.0.len() >= HANDSHAKES_MAX {
            cx.counts.refused.count(RefusalReason::Busy);
            return cx.outbox.close(link, Some(RefusalReason::Busy));
        }
        let (since_ns, claims) = (cx.now_ns, own.claims());
        let stated_name = String::new();
        let pending =
            PendingHandshake { dialed, names, stated_name, since_ns, claims, answered: None };
        self.0.insert(link, pending);
        let mut bytes = Vec::new();
        // Only an invalid name in the settings fails to encode. The handshake then times out.
        if dialed && write_hello(&mut bytes, &own.hello(cx)).is_ok() {
            cx.outbox.send_frame(link, Channel::Ordered, bytes.into());
        }
    }

    /// Validates a dialler's hello. Also returns whether an existing link to it must end now.
    pub(crate) fn check_hello(
        &self,
        cx: &NodeContext,
        own: &OwnState<'_>,
        link: LinkId,
        hello: Hello,
    ) -> Result<(Greeting, bool), LinkRefusal> {
        let pending = &self.0[&link];
        if pending.dialed || pending.answered.is_some() {
            return Err(LinkRefusal::malformed("a hello at the wrong time"));
        }
        let greeting = own.accept(cx, &pending.names, hello)?;
        let has_priority = greeting.node < cx.config.node;
        let is_linked = own.members.link_to(&greeting.node).is_some();
        if !is_linked && !has_priority && self.is_dialing(cx, &greeting.node) {
            return Err(LinkRefusal::new(RefusalReason::Busy, "this node is dialling already"));
        }
        let is_old_link_dead = own.check_old_link(cx, &greeting, has_priority)?;
        Ok((greeting, is_old_link_dead))
    }

    /// Answers a valid hello.
    pub(crate) fn answer(
        &mut self,
        cx: &mut NodeContext,
        own: &OwnState<'_>,
        link: LinkId,
        greeting: Greeting,
    ) {
        let cursor = own.members.cursor_for(&greeting.node);
        let mut bytes = Vec::new();
        if write_answer(&mut bytes, &HelloAnswer { hello: own.hello(cx), cursor }).is_ok() {
            let pending = self.0.get_mut(&link).expect("the handshake is in progress");
            pending.since_ns = cx.now_ns;
            pending.answered = Some((greeting, cursor));
            pending.claims = own.claims();
            cx.outbox.send_frame(link, Channel::Ordered, bytes.into());
        }
    }

    /// Completes this node's dial at its answer. `None` means that it must dial again.
    pub(crate) fn finish_outgoing(
        &mut self,
        cx: &mut NodeContext,
        own: &OwnState<'_>,
        link: LinkId,
        hello: Hello,
    ) -> Result<Option<NewLink>, LinkRefusal> {
        let pending = &self.0[&link];
        if !pending.dialed {
            return Err(LinkRefusal::malformed("an unsolicited answer"));
        }
        let greeting = own.accept(cx, &pending.names, hello)?;
        if !pending.claims.hold(own.claims(), &greeting) {
            self.abandon(cx, link);
            return Ok(None);
        }
        if greeting.node < cx.config.node && self.has_answered(&greeting.node) {
            return Err(LinkRefusal::new(RefusalReason::Busy, "dialled by the other already"));
        }
        // A node dials a linked peer only to probe its address. Any other existing link is newer
        // than this dial. Either way, both sides have it or are about to.
        own.check_old_link(cx, &greeting, false)?;
        Ok(Some(self.finish(cx, link, greeting)))
    }

    /// Completes a peer's dial at its done frame. `None` means that the peer must dial again.
    pub(crate) fn finish_incoming(
        &mut self,
        cx: &mut NodeContext,
        own: &OwnState<'_>,
        link: LinkId,
    ) -> Result<Option<NewLink>, LinkRefusal> {
        let pending = self.0.get_mut(&link).expect("the handshake is in progress");
        let Some((greeting, answered)) = pending.answered.take() else {
            return Err(LinkRefusal::malformed("done without an answer"));
        };
        // Usage that has arrived since the answer, on an older connection, has made its cursor untrue.
        let next = |at: Cursor| if at.incarnation == greeting.incarnation { at.next } else { 0 };
        let has_moved = next(answered) != next(own.members.cursor_for(&greeting.node));
        if has_moved || !pending.claims.hold(own.claims(), &greeting) {
            self.abandon(cx, link);
            return Ok(None);
        }
        own.check_admission(cx, &greeting.node)?;
        own.check_old_link(cx, &greeting, greeting.node < cx.config.node)?;
        Ok(Some(self.finish(cx, link, greeting)))
    }

    pub(crate) fn note_name(&mut self, link: LinkId, name: &str) {
        let pending = self.0.get_mut(&link).expect("the handshake is in progress");
        name.clone_into(&mut pending.stated_name);
    }

    /// Drops the handshake on `link`, if any, and returns the peer's name. It is empty if unknown.
    pub(crate) fn remove(&mut self, link: LinkId) -> Option<String> {
        let pending = self.0.remove(&link)?;
        Some(pending.names.only().map_or(pending.stated_name, str::to_owned))
    }

    /// Closes the handshakes that have timed out.
    pub(crate) fn expire(&mut self, cx: &mut NodeContext) {
        let now_ns = cx.now_ns;
        for (link, _) in self.0.take_if(|_, pending| now_ns >= pending.deadline_ns()) {
            cx.outbox.close(link, None);
        }
    }

    pub(crate) fn due_ns(&self) -> Option<u64> {
        self.0.values().map(PendingHandshake::deadline_ns).min()
    }

    pub(crate) fn contains(&self, link: LinkId) -> bool {
        self.0.contains_key(&link)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    fn finish(&mut self, cx: &NodeContext, id: LinkId, greeting: Greeting) -> NewLink {
        let pending = self.0.remove(&id).expect("the handshake is in progress");
        let round_trip_ns = cx.elapsed_ns(pending.since_ns);
        NewLink { id, dialed: pending.dialed, greeting, round_trip_ns }
    }

    fn abandon(&mut self, cx: &mut NodeContext, link: LinkId) {
        self.0.remove(&link);
        cx.outbox.close(link, None);
    }

    /// Returns whether a recent dial waits for an answer from `name`. An older dial may have
    /// reached a process that has exited, and must not block its successor.
    fn is_dialing(&self, cx: &NodeContext, name: &str) -> bool {
        self.0.values().any(|pending| {
            let is_recent = cx.elapsed_ns(pending.since_ns) < cx.timeouts().failure_ns();
            pending.dialed && is_recent && pending.names.only() == Some(name)
        })
    }

    fn has_answered(&self, name: &str) -> bool {
        let mut answered = self.0.values().filter_map(|pending| pending.answered.as_ref());
        answered.any(|(greeting, _)| greeting.node == name)
    }
}

impl PendingHandshake {
    fn deadline_ns(&self) -> u64 {
        self.since_ns + HANDSHAKE_TIMEOUT_NS
    }
}

impl HelloClaims {
    /// Returns whether a link to `peer` may begin on these claims, if the true ones are `now`.
    ///
    /// A starting node often gets its snapshot from one peer during its handshakes with the others.
    /// Those may be linked already, and would count a closed connection as a flap. A peer
    /// needs no new hello: the resync frame tells it that this node has become synced, and
    /// stored usage reaches it like any other. Only a hello has the cluster's age, though, which a
    /// peer needs to tell whether its own offer of stored usage is outdated.
    fn hold(self, now: Self, peer: &Greeting) -> bool {
        let offers_stored = peer.origin.is_some_and(|origin| origin.has_stored);
        if offers_stored {
            return self == now;
        }
        self.removals == now.removals && self.plan_number == now.plan_number
    }
}

impl OwnState<'_> {
    fn hello(&self, cx: &NodeContext) -> Hello {
        Hello {
            protocol_min: PEER_VERSION_MIN,
            protocol_max: PEER_VERSION_MAX,
            capabilities: REQUIRED
                | if self.is_starting { STARTING } else { 0 }
                | if self.has_formed_alone { FORMED_ALONE } else { 0 },
            cluster: cx.config.cluster.clone(),
            region: cx.config.region.clone(),
            node: cx.config.node.clone(),
            incarnation: cx.incarnation,
            synced: self.is_synced,
            members: self.members.names(),
            members_version: self.members.version(),
            limits: self.limits.own().to_vec(),
            digest: hello::digest(&cx.config, &cx.config.node, cx.incarnation),
            // The protocol encodes an unknown time as 0.
            unix_ms: self.unix_ms.unwrap_or(0),
            size: self.members.wire_size(),
            origin: Some(HelloOrigin {
                // A copy of a folder counts nothing twice, so no peer needs to refuse one.
                folder: 0,
                cluster_age_ms: self.formed_ns.map_or(0, |ns| cx.elapsed_ns(ns) / MS),
                has_stored: self.has_stored,
            }),
        }
    }

    fn claims(&self) -> HelloClaims {
        HelloClaims {
            is_synced: self.is_synced,
            removals: self.members.removals(),
            plan_number: self.limits.plan_number(),
            has_stored: self.has_stored,
        }
    }

    fn accept(
        &self,
        cx: &NodeContext,
        names: &CertifiedNames,
        hello: Hello,
    ) -> Result<Greeting, LinkRefusal> {
        hello::verify(cx, names, &hello)?;
        self.check_admission(cx, &hello.node)?;
        Ok(Greeting::new(hello, cx.now_ns, self.unix_ms))
    }

    fn check_admission(&self, cx: &NodeContext, name: &str) -> Result<(), LinkRefusal> {
        if self.is_leaving {
            let text = format!("`{}` is leaving", cx.config.node);
            return Err(LinkRefusal::new(RefusalReason::Leaving, text));
        }
        if !self.members.can_admit(name) {
            return Err(LinkRefusal::new(RefusalReason::TooManyMembers, FULL_CLUSTER_ADVICE));
        }
        Ok(())
    }

    /// Refuses a new connection if an existing link to the same name must stay. Otherwise returns
    /// whether such a link is presumed dead. `has_priority` means that the smaller name dialled.
    fn check_old_link(
        &self,
        cx: &NodeContext,
        greeting: &Greeting,
        has_priority: bool,
    ) -> Result<bool, LinkRefusal> {
        let Some(old) = self.members.link_to(&greeting.node) else { return Ok(false) };
        let silent_ns = cx.elapsed_ns(old.heard_ns);
        if old.greeting.incarnation != greeting.incarnation {
            if silent_ns < cx.timeouts().failure_ns() {
                return Err(hello::duplicate_name(&greeting.node));
            }
        } else if has_priority {
            // The new handshake may still fail, so the old link stays until it is complete.
            return Ok(false);
        } else if silent_ns < cx.timeouts().suspect_ns() {
            return Err(LinkRefusal::new(RefusalReason::Busy, "linked already"));
        }
        Ok(true)
    }
}
