//! How long the records of a frame may be deferred, and the notice that tells the client.

use std::time::Duration;

use wire::{NeededWait, RequestFrame, RequestRecord};

use crate::node::wait_of;

/// Returns each record with its `max_wait` in microseconds, given the wait that the cluster needs.
/// `None` means the node's default.
#[inline]
pub(super) fn records_of<'f>(
    frame: &RequestFrame<'f>,
    needed_us: u32,
) -> impl Iterator<Item = (RequestRecord<'f>, Option<u32>)> + use<'f> {
    let frame_us = frame.needed_wait().map(|wait| match wait {
        NeededWait::AtMost(us) => needed_us.min(us),
        NeededWait::Announced => needed_us,
    });
    frame.records().map(move |record| (record, record.max_wait_us().or(frame_us)))
}

/// How long a record may be deferred. `None` means the node's default.
#[inline]
pub(super) fn max_wait(max_wait_us: Option<u32>, may_defer: bool) -> Option<Duration> {
    let max_wait_us = if may_defer { max_wait_us } else { Some(0) };
    max_wait_us.map(|us| Duration::from_micros(us.into()))
}

/// Appends the notice for a deferred frame, if it asks for one.
#[cold]
pub(super) fn announce_wait(frame: &RequestFrame<'_>, needed_us: u32, out: &mut Vec<u8>) {
    if frame.needed_wait() == Some(NeededWait::Announced) {
        let waits = records_of(frame, needed_us).map(|(_, us)| wait_of(max_wait(us, true)));
        wire::write_notice(out, frame.id, to_us(waits.max().expect("a frame has a record")));
    }
}

#[inline]
pub(super) fn to_us(wait: Duration) -> u32 {
    u32::try_from(wait.as_micros()).expect("a wait is at most `MAX_WAIT_MAX`")
}

#[cfg(test)]
mod tests {
    use config::wait::{DEFAULT_MAX_WAIT, MAX_WAIT_MAX};
    use limiter::{Reason, Request};
    use wire::{ErrorCode, RequestWriter, ServerFrame, decode_notice, decode_reply};

    use super::*;
    use crate::listener::binary::frame::{FrameOrigin, answer_frame};
    use crate::node::Node;
    use crate::node::labels::ListenerKind;
    use crate::node::scripted::{NOW_NS, Scripted, virtual_now};

    const LOCAL: FrameOrigin = FrameOrigin::known(ListenerKind::Udp);
    const MS: Duration = Duration::from_millis(1);

    /// Eight checks, of which the node's share covers five.
    fn frame(wait: Option<NeededWait>, max_wait_us: Option<u32>) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 42);
        writer.want_wait(wait);
        for _ in 0..8 {
            writer.check(&Request::check(b"/", b"alice"), max_wait_us).unwrap();
        }
        writer.pad_for_reply().finish();
        frame
    }

    fn node_at(round_trip_ms: u64) -> std::sync::Arc<Node> {
        let (node, peer) = Scripted::node(10);
        peer.set_round_trip_ms(round_trip_ms);
        node
    }

    /// Returns how long `frame` waits for a silent peer, and the wait in its notice.
    async fn waited(node: &Node, frame: &[u8]) -> (Duration, Option<u32>) {
        let (started, mut out) = (virtual_now(), Vec::new());
        let deferred = answer_frame(node, NOW_NS, frame, &mut out, LOCAL).unwrap();
        let notice = decode_notice(&out);
        let reply = if let Some(deferred) = deferred { deferred.await } else { out };
        let Ok(ServerFrame::Reply(reply)) = decode_reply(&reply) else { panic!("not a reply") };
        assert_eq!(reply.answers().last().unwrap().unwrap().reason, Some(Reason::Share));
        (virtual_now() - started, notice)
    }

    #[tokio::test(start_paused = true)]
    async fn the_waits_of_a_frame_overlap_and_end_as_announced() {
        for round_trip_ms in [0, 40, 150, 900] {
            let node = node_at(round_trip_ms);
            let needed = node.wait_needed();
            assert!(needed > MS * u32::try_from(round_trip_ms).unwrap() && needed <= MAX_WAIT_MAX);
            let frame = frame(Some(NeededWait::Announced), None);
            assert_eq!(waited(&node, &frame).await, (needed, Some(to_us(needed))));
            assert_eq!(node.counters().short_waits(LOCAL.listener), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_bound_cuts_the_needed_wait_and_gets_no_notice() {
        let bounded = |us| frame(Some(NeededWait::AtMost(us)), None);
        assert_eq!(waited(&node_at(40), &bounded(60_000)).await, (MS * 60, None));
        let node = node_at(40);
        assert_eq!(waited(&node, &bounded(30_000_000)).await, (node.wait_needed(), None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_max_wait_of_a_record_takes_precedence() {
        let frame = frame(Some(NeededWait::Announced), Some(900_000));
        assert_eq!(waited(&node_at(40), &frame).await, (MS * 900, Some(900_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_that_does_not_ask_waits_briefly_and_never_in_vain() {
        assert_eq!(waited(&node_at(7), &frame(None, None)).await, (DEFAULT_MAX_WAIT, None));
        for frame in [frame(None, None), frame(None, Some(40_000))] {
            let node = node_at(40);
            assert_eq!(waited(&node, &frame).await, (Duration::ZERO, None));
            assert_eq!(node.counters().short_waits(LOCAL.listener), 3);
        }
    }

    #[test]
    fn a_forgeable_sender_must_pad_for_the_notice() {
        let (node, exposed) = (node_at(40), FrameOrigin { is_forgeable: true, ..LOCAL });
        let (mut frame, mut out) = (frame(Some(NeededWait::Announced), None), Vec::new());
        assert_eq!(frame.len(), wire::reply_bytes_max(8) + wire::NOTICE_BYTES);
        assert!(answer_frame(&node, NOW_NS, &frame, &mut Vec::new(), exposed).unwrap().is_some());
        frame.pop();
        frame[4] -= 1;
        assert!(answer_frame(&node, NOW_NS, &frame, &mut out, exposed).unwrap().is_none());
        let refused = decode_reply(&out);
        assert!(matches!(refused, Ok(ServerFrame::Error { code: ErrorCode::ReplyTooLong, .. })));
    }
}
