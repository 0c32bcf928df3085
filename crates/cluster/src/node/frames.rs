//! Routes connection events and incoming frames to the components.

use limiter::internals::{BucketLifetime, Members};
use wire::peer::{BatchFrame, PeerDecoded, PeerFrame, RefusedFrame, decode_peer, write_refused};

use super::ClusterNode;
use crate::config::{CertifiedNames, LinkId};
use crate::context::NodeContext;
use crate::event::{Cause, ClusterEvent};
use crate::link::handshake::{Handshakes, OwnState};
use crate::link::hello::is_name;
use crate::link::membership::forget;
use crate::output::LinkRefusal;
use crate::usage::replication::IncomingBatch;

impl ClusterNode {
    pub(crate) fn handle_connected(&mut self, link: LinkId, dialed: bool, names: CertifiedNames) {
        self.handshake(|it, cx, own| it.begin(cx, own, link, dialed, names));
    }

    pub(crate) fn handle_closed(&mut self, link: LinkId) {
        self.handshakes.remove(link);
        self.lose_link(link, Cause::Closed);
    }

    pub(crate) fn handle_frame(&mut self, link: LinkId, bytes: &[u8]) {
        self.cx.counts.bytes_received += bytes.len() as u64;
        self.members.record_activity(self.cx.now_ns, link);
        if let Err(refusal) = self.route(link, bytes) {
            self.refuse(link, refusal);
        }
    }

    fn route(&mut self, link: LinkId, bytes: &[u8]) -> Result<(), LinkRefusal> {
        let decoded = decode_peer(bytes).map_err(|it| LinkRefusal::malformed(it.to_string()))?;
        let PeerDecoded::Frame(frame) = decoded else {
            self.cx.counts.frames_skipped += 1;
            return Ok(());
        };
        match self.members.index_of_link(link) {
            Some(peer) => self.route_linked(peer, frame),
            None if self.handshakes.contains(link) => self.route_handshake(link, frame),
            // This node has closed the connection already.
            None => Ok(()),
        }
    }

    fn route_linked(&mut self, peer: u8, frame: PeerFrame<'_>) -> Result<(), LinkRefusal> {
        let Self { cx, members, limits, replication, .. } = self;
        let written_ns = self.stamps.take_written_ns(cx.now_ns, peer);
        match frame {
            // The owner of the connections answers queries.
            PeerFrame::Ping | PeerFrame::Query(_) | PeerFrame::Exact(_) => {}
            PeerFrame::Batch(frame) => self.handle_batch(peer, frame, written_ns)?,
            PeerFrame::Receipts(frame) => replication.handle_receipts(cx, members, peer, &frame),
            PeerFrame::Resync(frame) => self.handle_resync(peer, frame.seq),
            PeerFrame::ResyncAck { seq } => {
                if self.resyncs.handle_ack(peer, seq) {
                    self.promote_resynced();
                }
            }
            PeerFrame::Merge(frame) => self.handle_merge(peer, frame)?,
            PeerFrame::TimedSnapshot(frame) => {
                let download = self.merges.download(cx.now_ns, peer);
                download.states.add(frame.first, frame.snapshot_entries(cx.now_ns))?;
            }
            PeerFrame::Limits(frame) => {
                if let Some(former) = limits.handle_frame(cx, members, peer, frame)? {
                    self.handle_peer_reload(peer, &former);
                }
            }
            PeerFrame::Terms(frame) => {
                cx.limiter.replica().receive_request_parameters(cx.now_ns, &frame.terms);
            }
            PeerFrame::Lifetimes(lifetimes) => self.handle_lifetimes(peer, &lifetimes),
            PeerFrame::Commands(commands) => {
                cx.counts.commands_received += commands.len() as u64;
                cx.counts.commands_dropped += cx.limiter.merge_commands(cx.now_ns, commands) as u64;
            }
            PeerFrame::Reservations(frame) => {
                self.ledgers.handle_frame(cx, members, peer, frame, written_ns)?;
            }
            PeerFrame::Clock { unix_ms } => self.clocks.handle_reading(cx.now_ns, peer, unix_ms),
            PeerFrame::Stamp { ns } => self.stamps.handle_stamp(cx.now_ns, peer, ns),
            PeerFrame::Behind => self.flushes.handle_behind(cx.now_ns),
            PeerFrame::Load(report) => self.sampling.handle_report(cx.now_ns, peer, report),
            PeerFrame::Leave => self.remove_members(Members::only(peer), true),
            PeerFrame::Forget { name } => {
                // A node that is linked to the member knows better than the peer's operator.
                if let Ok(missing) = forget::by_name(members, name) {
                    self.remove_members(missing, false);
                }
                self.cx.outbox.event(ClusterEvent::Dismissed { peer: name.to_owned() });
            }
            PeerFrame::Refused(frame) => self.handle_refused(self.members.link(peer).id, frame),
            _ => return Err(LinkRefusal::malformed("a frame that does not belong on this link")),
        }
        Ok(())
    }

    /// Applies usage from a peer.
    fn handle_batch(
        &mut self,
        peer: u8,
        frame: BatchFrame<'_>,
        written_ns: u64,
    ) -> Result<(), LinkRefusal> {
        let Self { cx, members, limits, replication, .. } = self;
        let place = replication.vectors.place_batch(members, peer, frame.seq)?;
        if replication.accept_batch(cx, members, peer, frame.seq) {
            let deltas = limits.to_local_deltas(cx, peer, frame, written_ns);
            replication.apply_batch(cx, members, IncomingBatch { peer, place, deltas });
        }
        Ok(())
    }

    fn handle_lifetimes(&mut self, peer: u8, theirs: &[BucketLifetime]) {
        let Self { cx, members, limits, replication, .. } = self;
        let translate = |it: &BucketLifetime| {
            Some(BucketLifetime { bucket: limits.rule_map(peer).bucket(it.bucket)?, ..*it })
        };
        let lifetimes: Vec<_> = theirs.iter().filter_map(translate).collect();
        let unsent = replication.send_outlasting(cx, members, &lifetimes);
        self.repairs.add_unsent(&unsent);
    }

    fn handle_resync(&mut self, peer: u8, seq: u64) {
        self.cx.counts.resyncs_received += 1;
        self.members.advance_cursor(peer, seq);
        if self.resyncs.handle_frame(self.cx.now_ns, peer, seq) {
            self.merges.recheck(peer);
        }
        self.promote_resynced();
    }

    fn route_handshake(&mut self, link: LinkId, frame: PeerFrame<'_>) -> Result<(), LinkRefusal> {
        if let Some(name) = sender_name(&frame) {
            self.handshakes.note_name(link, name);
        }
        match frame {
            PeerFrame::Ping => {}
            PeerFrame::Hello(hello) => {
                let (greeting, is_old_link_dead) =
                    self.handshake(|it, cx, own| it.check_hello(cx, own, link, hello))?;
                if is_old_link_dead {
                    self.lose_old_link(&greeting.node);
                }
                self.handshake(|it, cx, own| it.answer(cx, own, link, greeting));
            }
            PeerFrame::Answer(answer) => {
                let hello = answer.hello;
                let new = self.handshake(|it, cx, own| it.finish_outgoing(cx, own, link, hello));
                if let Some(new) = new? {
                    self.add_link(new);
                }
            }
            PeerFrame::Done(_) => {
                let new = self.handshake(|it, cx, own| it.finish_incoming(cx, own, link));
                if let Some(new) = new? {
                    self.add_link(new);
                }
            }
            PeerFrame::Refused(frame) => self.handle_refused(link, frame),
            _ => return Err(LinkRefusal::malformed("a frame before the handshake")),
        }
        Ok(())
    }

    /// Runs a step of a handshake with the current state of this node.
    fn handshake<T>(
        &mut self,
        step: impl FnOnce(&mut Handshakes, &mut NodeContext, &OwnState<'_>) -> T,
    ) -> T {
        let own = OwnState {
            members: &self.members,
            limits: &self.limits,
            has_stored: self.stored.has_offer(),
            is_synced: self.joining.is_synced(),
            formed_ns: self.joining.formed_ns(),
            has_formed_alone: self.joining.has_formed_alone(),
            is_starting: self.lifecycle.joins_as_newcomer(&self.cx),
            is_leaving: self.lifecycle.is_leaving(),
            unix_ms: self.clocks.unix_ms(self.cx.now_ns),
        };
        step(&mut self.handshakes, &mut self.cx, &own)
    }

    /// Sends the reason to the peer and closes the connection, unless it is closed already.
    fn refuse(&mut self, link: LinkId, LinkRefusal { reason, text }: LinkRefusal) {
        let Some(peer) = self.end_handshake(link) else { return };
        self.cx.counts.refused.count(reason);
        let own_name = Some(self.cx.config.node.as_str());
        self.cx.outbox.send(link, |out| write_refused(out, reason, &text, own_name));
        self.cx.outbox.close(link, Some(reason));
        self.cx.outbox.event(ClusterEvent::Refused { peer, refusal: reason, text, by_peer: false });
        self.lose_link(link, Cause::Malformed);
    }

    fn handle_refused(&mut self, link: LinkId, frame: RefusedFrame) {
        let RefusedFrame { refusal, text, .. } = frame;
        let peer = self.end_handshake(link).expect("only frames of open connections are routed");
        let group = self.joining.starting_group(&self.cx, &self.members);
        self.formation.record_refusal(self.cx.now_ns, refusal, group);
        self.cx.counts.refused_by_peers.count(refusal);
        self.cx.outbox.close(link, Some(refusal));
        self.cx.outbox.event(ClusterEvent::Refused { peer, refusal, text, by_peer: true });
        self.lose_link(link, Cause::Closed);
    }

    /// Drops any handshake on `link`. Returns the peer's name if the connection is open.
    fn end_handshake(&mut self, link: LinkId) -> Option<String> {
        let linked = self.members.index_of_link(link).map(|peer| self.members.name(peer));
        linked.or(self.handshakes.remove(link))
    }
}

/// Returns the name that a frame of the handshake gives its sender, if that is fit for the log.
fn sender_name<'f>(frame: &'f PeerFrame<'_>) -> Option<&'f str> {
    let name: &str = match frame {
        PeerFrame::Hello(hello) => &hello.node,
        PeerFrame::Answer(answer) => &answer.hello.node,
        PeerFrame::Refused(refused) => refused.node.as_ref()?,
        _ => return None,
    };
    is_name(name).then_some(name)
}
