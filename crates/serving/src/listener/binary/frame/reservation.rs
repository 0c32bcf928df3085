//! Answers the records of a frame that take or settle a reservation. They are not batched.

use std::slice;

use limiter::{Request, ReserveOptions};
use wire::{ReplyExtra, RequestRecord, ReservationCall};

use super::answer::{RecordAnswer, RecordSubmission, SavedRequest};
use super::wait::max_wait;
use super::{FrameOrigin, FrameResponder, write_answer};
use crate::node::Submission;
use crate::node::labels::ListenerFault;

impl<'n> FrameResponder<'n, '_> {
    /// Answers the next record, unless the responder has stopped before it.
    #[cold]
    #[inline(never)]
    pub(super) fn answer_reservation_call(
        &mut self,
        record: RequestRecord<'_>,
        max_wait_us: Option<u32>,
    ) {
        if self.reply.is_none() {
            return;
        }
        match record.decode_reservation_call() {
            Ok(ReservationCall::Reserve { request, options, extra }) => {
                let submitted = self.reserve(&request, &options, max_wait_us);
                self.push_record(submitted, (extra == ReplyExtra::Headers).then_some(&request));
            }
            Ok(ReservationCall::Settle { id, settlement }) => {
                let listener = self.origin.listener;
                let answer =
                    match self.node.settle_reservation(self.now_ns, id, &settlement, listener) {
                        Ok((settled, unknown)) => RecordAnswer::Settled(settled, unknown),
                        Err(undecided) => RecordAnswer::Status(undecided.into()),
                    };
                self.push_record(Submission::Decided(answer), None);
            }
            Err(status) => self.refuse(status, ListenerFault::BadCheck),
        }
    }

    fn reserve(
        &self,
        request: &Request<'_>,
        options: &ReserveOptions<'_>,
        max_wait_us: Option<u32>,
    ) -> RecordSubmission<'n> {
        let (node, FrameOrigin { listener, may_defer, .. }) = (self.node, self.origin);
        let max_wait = max_wait(max_wait_us, may_defer);
        let requests = slice::from_ref(request);
        let submitted = match node.reserve(self.now_ns, requests, options, listener, max_wait) {
            Ok(submitted) => submitted,
            Err(undecided) => return Submission::Decided(RecordAnswer::Status(undecided.into())),
        };
        // As for a check, count the denials that a wait might have avoided.
        if !may_defer
            && max_wait_us != Some(0)
            && let Submission::Decided(reserved) = &submitted
            && reserved.decision.lacks_share()
        {
            node.counters().count_fault(listener, ListenerFault::DeferralLimit);
        }
        submitted.map(RecordAnswer::Reserved)
    }

    pub(super) fn push_record(
        &mut self,
        submitted: RecordSubmission<'n>,
        headers_for: Option<&Request<'_>>,
    ) {
        let reply = self.reply.as_mut().expect("records are answered only while a reply is open");
        match submitted {
            Submission::Decided(answer) if reply.unwritten.is_empty() => {
                write_answer(self.node, &mut reply.writer, self.now_ns, answer, headers_for);
            }
            submitted => reply.unwritten.push((submitted, headers_for.map(SavedRequest::new))),
        }
        reply.checks_left -= 1;
        self.end_complete_reply();
    }
}

#[cfg(test)]
mod tests {
    use limiter::{Op, ReservationId, SettleOutcome, Settlement};
    use wire::{
        DecodedAnswer, ErrorCode, HEADER_BYTES, RequestFrame, RequestWriter, ServerFrame, Status,
        decode_reply,
    };

    use super::*;
    use crate::listener::binary::frame::{WRITE_BYTES, answer_frame, answer_frames};
    use crate::node::Node;
    use crate::node::labels::ListenerKind;
    use crate::node::scripted::{NOW_NS, Scripted};

    const LOCAL: FrameOrigin = FrameOrigin::known(ListenerKind::Udp);
    const EXPOSED: FrameOrigin = FrameOrigin { is_forgeable: true, ..LOCAL };
    const STRANGER: ReservationId = ReservationId::from_bytes([9; 16]);

    fn costing(cost: u64) -> Request<'static> {
        Request::check(b"GET /", b"alice").with_cost(cost)
    }

    fn reserve(writer: &mut RequestWriter<'_>, request: &Request<'_>) {
        writer.reserve(request, &ReserveOptions::default(), None).unwrap();
    }

    fn padded_frame(write: impl FnOnce(&mut RequestWriter<'_>)) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 42);
        write(&mut writer);
        writer.pad_for_reply().finish();
        frame
    }

    fn answer(node: &Node, frame: &[u8], origin: FrameOrigin) -> Vec<u8> {
        let mut out = Vec::new();
        assert!(answer_frame(node, NOW_NS, frame, &mut out, origin).unwrap().is_none());
        out
    }

    fn answers(reply: &[u8]) -> Vec<Result<DecodedAnswer<'_>, Status>> {
        let Ok(ServerFrame::Reply(reply)) = decode_reply(reply) else { panic!("not a reply") };
        reply.answers().collect()
    }

    fn summary(reply: &[u8]) -> Vec<String> {
        let words = |answer: Result<DecodedAnswer<'_>, Status>| match answer {
            Err(status) => format!("status {}", status.to_u8()),
            Ok(answer) => match (answer.settled(), answer.reservation()) {
                (Some(settled), _) => settled.outcome.as_str().to_owned(),
                (_, Some(reservation)) => format!("granted {:?}", reservation.granted),
                _ if answer.allowed => format!("{} left", answer.remaining.unwrap()),
                _ => "denied".to_owned(),
            },
        };
        answers(reply).into_iter().map(words).collect()
    }

    fn take(node: &Node, cost: u64) -> ReservationId {
        let reply = answer(node, &padded_frame(|it| reserve(it, &costing(cost))), LOCAL);
        answers(&reply).remove(0).unwrap().reservation().unwrap().id
    }

    #[test]
    fn reservations_and_checks_of_a_frame_take_effect_in_order() {
        for origin in [LOCAL, EXPOSED] {
            let node = Node::with_burst(10);
            let id = take(&node, 6);
            let frame = padded_frame(|writer| {
                writer.check(&costing(1), None).unwrap();
                reserve(writer, &costing(4));
                writer.settle(id, &Settlement::Renew(None)).unwrap();
                writer.settle(id, &Settlement::Commit(costing(2).costs)).unwrap();
                writer.check(&costing(1), None).unwrap();
                reserve(writer, &costing(4));
                writer.settle(id, &Settlement::Release).unwrap();
                writer.check(&costing(1), None).unwrap();
            });
            assert_eq!(
                summary(&answer(&node, &frame, origin)),
                ["3 left", "denied", "ok", "ok", "6 left", "granted [4]", "repeated", "1 left"]
            );
        }
    }

    #[test]
    fn an_invalid_record_gets_a_status_and_stops_no_other() {
        let node = Node::with_burst(10);
        let id = take(&node, 1);
        let mut frame = padded_frame(|writer| {
            writer.check(&costing(1), None).unwrap();
            reserve(writer, &Request::check(b"/", b""));
            writer.settle(id, &Settlement::Commit(costing(1).with_cost(2).costs)).unwrap();
            writer.settle(id, &Settlement::Release).unwrap();
        });
        // The check becomes a reserve that lacks its trailing fields.
        frame[HEADER_BYTES + 2] = 5;
        let reply = answer(&node, &frame, LOCAL);
        assert_eq!(summary(&reply), ["status 10", "status 3", "status 7", "ok"]);
        assert_eq!(node.counters().faults(LOCAL.listener, ListenerFault::BadCheck), 3);
    }

    #[test]
    fn a_starting_node_neither_reserves_nor_settles() {
        let (node, peer) = Scripted::node(10);
        peer.set_ready(false);
        let frame = padded_frame(|writer| {
            reserve(writer, &costing(1));
            writer.settle(STRANGER, &Settlement::Release).unwrap();
        });
        assert_eq!(summary(&answer(&node, &frame, LOCAL)), ["status 8", "status 8"]);
    }

    #[test]
    fn a_forgeable_sender_must_pad_for_the_reservation() {
        let node = Node::with_burst(1);
        let frame = padded_frame(|it| reserve(it, &costing(1).with_details(true)));
        assert_eq!(frame.len(), 20 + 193 + 53);
        let mut short = frame[..frame.len() - 1].to_vec();
        short[4] -= 1;
        assert!(matches!(
            decode_reply(&answer(&node, &short, EXPOSED)),
            Ok(ServerFrame::Error { code: ErrorCode::ReplyTooLong, .. })
        ));
        let reply = answer(&node, &frame, EXPOSED);
        assert_eq!(summary(&reply), ["granted [1]"]);
        assert!(reply.len() <= frame.len());
    }

    #[tokio::test(start_paused = true)]
    async fn answers_behind_a_deferred_check_keep_their_order_details_and_headers() {
        let (node, peer) = Scripted::node(10);
        // This uses the node's whole share, so the next check waits for the peer.
        let id = take(&node, 5);
        let frame = padded_frame(|writer| {
            writer.check(&costing(1), None).unwrap();
            writer.want_headers(true);
            reserve(writer, &Request::check(b"/", b"bob").with_details(true));
            writer.settle(id, &Settlement::Renew(None)).unwrap();
            writer.check(&Request::check(b"/", b"bob").with_op(Op::Peek), None).unwrap();
        });
        let mut out = Vec::new();
        let pending = answer_frame(&node, NOW_NS, &frame, &mut out, LOCAL).unwrap();
        let (reply, ()) = tokio::join!(pending.expect("the check waits"), async {
            for _ in 0..3 {
                tokio::task::yield_now().await;
                peer.acknowledge();
            }
        });
        assert!(out.is_empty());
        assert_eq!(summary(&reply), ["4 left", "granted []", "ok", "9 left"]);
        let reserved = answers(&reply).remove(1).unwrap();
        assert!(reserved.header_values().unwrap().state.starts_with("\"per-key\";r=9;"));
        assert_eq!(reserved.details.len(), 1);
    }

    #[test]
    fn a_reserve_that_cannot_be_deferred_is_denied_and_counted() {
        let (node, _peer) = Scripted::node(10);
        take(&node, 5);
        let frame = padded_frame(|it| reserve(it, &costing(1)));
        let reply = answer(&node, &frame, FrameOrigin { may_defer: false, ..LOCAL });
        assert_eq!(summary(&reply), ["denied"]);
        assert_eq!(node.counters().faults(LOCAL.listener, ListenerFault::DeferralLimit), 1);
    }

    #[test]
    fn a_settlement_behind_a_full_buffer_is_not_applied() {
        let node = Node::with_burst(10);
        let id = take(&node, 1);
        let check = padded_frame(|it| it.check(&costing(1), None).unwrap());
        let release = padded_frame(|it| it.settle(id, &Settlement::Release).unwrap());
        let frames = [&check, &release].map(|frame| RequestFrame::decode(frame).unwrap());
        let mut out = vec![0; WRITE_BYTES - 1];
        assert_eq!(answer_frames(&node, NOW_NS, &frames, &mut out, LOCAL).count, 1);
        assert_eq!(summary(&answer(&node, &release, LOCAL)), [SettleOutcome::Ok.as_str()]);
    }
}
