//! Answers the checks of a frame that ask for the `RateLimit` headers. They are not batched.

use limiter::Request;

use super::answer::RecordAnswer;
use super::wait::max_wait;
use super::{FrameOrigin, FrameResponder};
use crate::node::Submission;

impl FrameResponder<'_, '_> {
    /// Answers the next check, unless the responder has stopped before it.
    #[inline(never)]
    pub(super) fn answer_with_headers(&mut self, request: &Request<'_>, max_wait_us: Option<u32>) {
        if self.reply.is_none() {
            return;
        }
        let FrameOrigin { listener, may_defer, .. } = self.origin;
        let wait = max_wait(max_wait_us, may_defer);
        let mut limits = Vec::new();
        match self.node.submit_with_limits(self.now_ns, request, listener, wait, Some(&mut limits))
        {
            Ok(Submission::Decided(decision)) => {
                self.count_if_undeferred(request, &decision, max_wait_us);
                let answer = RecordAnswer::DecisionWithLimits(decision, limits);
                self.push_record(Submission::Decided(answer), None);
            }
            Ok(deferred) => self.push_record(deferred.map(RecordAnswer::Decision), Some(request)),
            Err(undecided) => self.push(Err(undecided)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::poll_immediate;
    use wire::{RequestWriter, ServerFrame, decode_reply};

    use super::*;
    use crate::listener::binary::frame::answer_frame;
    use crate::node::labels::{ListenerFault, ListenerKind};
    use crate::node::scripted::{NOW_NS, Scripted};

    const LOCAL: FrameOrigin = FrameOrigin::known(ListenerKind::Udp);

    fn frame_of(keys: &[&str]) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 1);
        writer.want_headers(true);
        for key in keys {
            writer.check(&Request::check(b"", key.as_bytes()), None).unwrap();
        }
        writer.finish();
        frame
    }

    #[tokio::test(start_paused = true)]
    async fn checks_around_a_deferred_one_get_the_headers_of_their_own_decision() {
        let (node, peer) = Scripted::node(10);
        // The headers of a deferred check are read on the node's own clock.
        let now_ns = node.clock().now_ns();
        peer.spend_share(now_ns, b"waits");
        let frame = frame_of(&["a", "waits", "a", "a"]);
        let pending = answer_frame(&node, now_ns, &frame, &mut Vec::new(), LOCAL).unwrap();
        let mut pending = pending.expect("one check waits");
        assert_eq!(poll_immediate(&mut pending).await, None);
        peer.acknowledge();
        let reply = pending.await;
        let Ok(ServerFrame::Reply(reply)) = decode_reply(&reply) else { panic!("not a reply") };
        let states: Vec<_> =
            reply.answers().map(|it| it.unwrap().header_values().unwrap().state).collect();
        let state = |remaining| format!("\"per-key\";r={remaining};t=3600");
        assert_eq!([0, 2, 3].map(|at| states[at].as_str()), [9, 8, 7].map(state));
        assert!(states[1].starts_with("\"per-key\";r=4;"), "{states:?}");
    }

    #[test]
    fn a_check_that_cannot_be_deferred_is_counted() {
        let (node, peer) = Scripted::node(10);
        peer.spend_share(NOW_NS, b"a");
        let origin = FrameOrigin { may_defer: false, ..LOCAL };
        let pending = answer_frame(&node, NOW_NS, &frame_of(&["a"]), &mut Vec::new(), origin);
        assert!(pending.unwrap().is_none());
        assert_eq!(node.counters().faults(LOCAL.listener, ListenerFault::DeferralLimit), 1);
    }
}
