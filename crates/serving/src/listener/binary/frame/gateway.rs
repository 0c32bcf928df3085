//! Answers the records of a gateway: forwarded requests and reports.

use limiter::Settlement;
use limiter::internals::ResponsePart;
use wire::forwarded::ResponseStatus;
use wire::frame::{ForwardedRecord, GatewayCall, GatewayReply};
use wire::{DecodedAnswer, ReplyWriter, RequestRecord, ServerFrame, decode_reply, frame_length};

use super::answer::{RecordAnswer, RecordSubmission};
use super::wait::max_wait;
use super::{FrameOrigin, FrameResponder};
use crate::node::forwarded::ResponseEnd;
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{GatewayAnswer, Node, Submission};

impl<'n> FrameResponder<'n, '_> {
    /// Answers the next record, unless the responder has stopped before it.
    #[inline(never)]
    pub(super) fn answer_gateway_call(
        &mut self,
        record: RequestRecord<'_>,
        max_wait_us: Option<u32>,
    ) {
        if self.reply.is_none() {
            return;
        }
        match record.decode_gateway_call(&self.frames[self.answered.count]) {
            Ok(GatewayCall::Forward(forwarded)) => {
                let submitted = self.forward(&forwarded, max_wait_us);
                self.push_record(submitted, None);
            }
            Ok(GatewayCall::Report { token, status, bytes, grpc_status }) => {
                let status = ResponseStatus { http: status, grpc: grpc_status };
                let part =
                    if bytes == 0 { ResponsePart::Head } else { ResponsePart::Body { bytes } };
                self.node.report_response(self.now_ns, token, status, part, self.origin.listener);
                self.push_record(Submission::Decided(RecordAnswer::Reported), None);
            }
            Err(status) => self.refuse(status, ListenerFault::BadCheck),
        }
    }

    fn forward(
        &self,
        record: &ForwardedRecord<'_>,
        max_wait_us: Option<u32>,
    ) -> RecordSubmission<'n> {
        let FrameOrigin { listener, may_defer, .. } = self.origin;
        let max_wait = max_wait(max_wait_us, may_defer);
        let end = if record.reports_end { ResponseEnd::Reported } else { ResponseEnd::Unknown };
        let request = record.to_request();
        let submitted =
            self.node.submit_forwarded_until(end, self.now_ns, &request, listener, max_wait);
        let submitted = match submitted {
            Ok(submitted) => submitted,
            Err(undecided) => return Submission::Decided(RecordAnswer::Status(undecided.into())),
        };
        self.count_if_unwaited(&submitted, max_wait_us);
        submitted.map(|answer| RecordAnswer::Forwarded(Box::new(answer)))
    }

    /// As for a check, counts a denial that a wait might have avoided.
    pub(super) fn count_if_unwaited(
        &self,
        submitted: &Submission<'n, GatewayAnswer<'n>>,
        max_wait_us: Option<u32>,
    ) {
        if !self.origin.may_defer
            && max_wait_us != Some(0)
            && let Submission::Decided(answer) = submitted
            && answer.lacks_share()
        {
            self.node.counters().count_fault(self.origin.listener, ListenerFault::DeferralLimit);
        }
    }
}

pub(super) fn write_forwarded(reply: &mut ReplyWriter<'_>, answer: &GatewayAnswer<'_>) {
    let body = if answer.is_allowed() { String::new() } else { answer.body() };
    let headers = answer.headers.iter();
    reply.forwarded(&GatewayReply {
        status: answer.status,
        limit_name: answer.denied_by,
        reason: answer.reason.as_bytes(),
        delay: answer.delay,
        headers: headers
            .map(|(header, value)| (header.name().as_bytes(), value.as_bytes()))
            .collect(),
        body: body.as_bytes(),
        token: &answer.report,
        report_needs_bytes: answer.report_needs_bytes,
        report_statuses: answer.report_statuses.as_slice().into(),
        slots: answer.slots.clone(),
    });
}

/// Frees the slots in the replies that a closed connection has not taken. A gateway closes it when
/// the node is late, and would never learn of them. A reply that was cut ends the search.
pub(in crate::listener::binary) fn release_unsent(
    node: &Node,
    mut replies: &[u8],
    listener: ListenerKind,
) {
    while let Ok(Some(length)) = frame_length(replies)
        && let Some(frame) = replies.split_off(..length)
    {
        let Ok(ServerFrame::Reply(reply)) = decode_reply(frame) else { continue };
        let slots_of = |it: DecodedAnswer<'_>| match it.middleware() {
            Some(_) => it.reservation(),
            None => it.forwarded()?.slots,
        };
        for slots in reply.answers().flatten().filter_map(slots_of) {
            let now_ns = node.clock().now_ns();
            // If the node is not ready, the slots expire.
            let _ = node.settle_reservation(now_ns, slots.id, &Settlement::Release, listener);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::poll_immediate;
    use limiter::Request;
    use wire::forwarded::RawRequest;
    use wire::frame::FORWARDED_REPLY_BYTES_MAX;
    use wire::{
        ErrorCode, NOTICE_BYTES, NeededWait, RequestFrame, RequestWriter, Status, decode_notice,
    };

    use super::*;
    use crate::listener::binary::frame::{WRITE_BYTES, answer_frame, answer_frames};
    use crate::node::scripted::{NOW_NS, Scripted};

    const LOCAL: FrameOrigin = FrameOrigin::known(ListenerKind::Udp);
    const CALLER: &[u8] = b"192.0.2.1";

    fn forwarded() -> Vec<u8> {
        let request =
            RawRequest { method: b"GET", target: b"/", address: CALLER, ..RawRequest::default() };
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 1);
        writer.want_wait(Some(NeededWait::Announced));
        writer
            .gateway_call(&GatewayCall::Forward(ForwardedRecord::from_request(&request)))
            .unwrap();
        writer.pad_for_reply().finish();
        frame
    }

    fn answer(node: &Node, frame: &[u8], origin: FrameOrigin) -> Vec<u8> {
        let mut out = Vec::new();
        assert!(answer_frame(node, NOW_NS, frame, &mut out, origin).unwrap().is_none());
        out
    }

    fn http_status(reply: &[u8]) -> Result<u16, Status> {
        let Ok(ServerFrame::Reply(reply)) = decode_reply(reply) else { panic!("not a reply") };
        reply.answers().next().unwrap().map(|answer| answer.forwarded().unwrap().status)
    }

    #[test]
    fn a_forgeable_sender_must_pad_for_the_longest_answer() {
        let node = Node::with_burst(1);
        let exposed = FrameOrigin { is_forgeable: true, ..LOCAL };
        let mut short = forwarded();
        assert_eq!(short.len(), FORWARDED_REPLY_BYTES_MAX + NOTICE_BYTES);
        short.pop();
        short[4] -= 1;
        assert!(matches!(
            decode_reply(&answer(&node, &short, exposed)),
            Ok(ServerFrame::Error { code: ErrorCode::ReplyTooLong, .. })
        ));
        assert_eq!(http_status(&answer(&node, &forwarded(), exposed)), Ok(200));
    }

    #[test]
    fn a_request_follows_the_checks_before_it_and_stops_at_a_full_buffer() {
        let mut checks = Vec::new();
        let mut writer = RequestWriter::new(&mut checks, 1);
        (0..2).for_each(|_| writer.check(&Request::check(b"/", CALLER), None).unwrap());
        writer.finish();
        let forwarded = forwarded();
        let frames = [&checks, &forwarded].map(|frame| RequestFrame::decode(frame).unwrap());

        let mut out = Vec::new();
        assert_eq!(answer_frames(&Node::with_burst(2), NOW_NS, &frames, &mut out, LOCAL).count, 2);
        let first_len = frame_length(&out).unwrap().unwrap();
        assert_eq!(http_status(&out[first_len..]), Ok(429));

        let node = Node::with_burst(3);
        let mut out = vec![0; WRITE_BYTES - 1];
        assert_eq!(answer_frames(&node, NOW_NS, &frames, &mut out, LOCAL).count, 1);
        assert_eq!(http_status(&answer(&node, &forwarded, LOCAL)), Ok(200));
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_request_gets_a_notice_and_then_its_answer() {
        let (node, peer) = Scripted::node(10);
        let now_ns = node.clock().now_ns();
        peer.spend_share(now_ns, CALLER);
        let mut out = Vec::new();
        let pending = answer_frame(&node, now_ns, &forwarded(), &mut out, LOCAL).unwrap();
        let mut pending = pending.expect("the request waits");
        assert!(decode_notice(&out).is_some());
        assert_eq!(poll_immediate(&mut pending).await, None);
        peer.acknowledge();
        assert_eq!(http_status(&pending.await), Ok(200));
    }

    #[test]
    fn a_request_that_cannot_be_deferred_is_denied_and_counted() {
        let (node, peer) = Scripted::node(10);
        peer.spend_share(NOW_NS, CALLER);
        let crowded = FrameOrigin { may_defer: false, ..LOCAL };
        assert_eq!(http_status(&answer(&node, &forwarded(), crowded)), Ok(429));
        assert_eq!(node.counters().faults(LOCAL.listener, ListenerFault::DeferralLimit), 1);
    }

    #[test]
    fn a_starting_node_leaves_the_request_to_the_failure_mode() {
        let (node, peer) = Scripted::node(10);
        peer.set_ready(false);
        assert_eq!(http_status(&answer(&node, &forwarded(), LOCAL)), Err(Status::Starting));
    }
}
