//! Tests the local frame through the public API: vectors, bounds, invalid input and properties.

mod bounds;
mod faults;
mod gateway;
mod meanings;
mod middleware;
mod properties;
mod reservations;
mod vectors;
mod wait;

use limiter::{Decision, Freshness, Reason, Verdict, Wait};
use wire::{ReplyFrame, RequestFrame, RequestWriter, ServerFrame};

/// A check's fields as a comparable tuple.
type CheckParts<'a> = (limiter::Op, &'a [u8], &'a [u8], Pairs<'a>, Costs<'a>, bool, Option<u32>);
type Pairs<'a> = Vec<(&'a [u8], &'a [u8])>;
type Costs<'a> = Vec<(&'a [u8], u64)>;

fn parts<'a>(request: &limiter::Request<'a>, max_wait_us: Option<u32>) -> CheckParts<'a> {
    (
        request.op,
        request.key,
        request.endpoint,
        request.attributes.to_vec(),
        request.costs.to_vec(),
        request.details,
        max_wait_us,
    )
}

/// Encodes a request frame whose checks use the node's default wait.
fn request_frame(id: u64, requests: &[limiter::Request<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = RequestWriter::new(&mut bytes, id);
    for request in requests {
        writer.check(request, None).expect("the request fits");
    }
    writer.finish();
    bytes
}

fn reply(bytes: &[u8]) -> ReplyFrame<'_> {
    match wire::decode_reply(bytes) {
        Ok(ServerFrame::Reply(reply)) => reply,
        other => panic!("no reply: {other:?}"),
    }
}

/// Returns an allowing verdict with distinct values, so that swapped fields show up.
fn verdict(name: &str) -> Verdict<'_> {
    let mut verdict = Verdict::uncounted(name, Reason::Ok);
    verdict.limit = Some(100);
    verdict.remaining = Some(99);
    verdict.reset_after = Wait::from_ns(100_000_000);
    verdict.window = Wait::from_ns(10_000_000_000);
    verdict
}

fn decision<'p>(name: &'p str, details: Vec<Verdict<'p>>) -> Decision<'p> {
    let mut decision = Decision::new(verdict(name), Freshness::Alone);
    decision.details = details;
    decision
}

/// Prefixes `records` with a request header that has the correct length and the given `count`.
fn framed(count: u16, records: &[u8]) -> Vec<u8> {
    let mut bytes = b"RL\x01\x01".to_vec();
    let length = u32::try_from(wire::HEADER_BYTES + records.len()).expect("a small frame");
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&77u64.to_le_bytes());
    bytes.extend_from_slice(&[0, 0]);
    bytes.extend_from_slice(&count.to_le_bytes());
    bytes.extend_from_slice(records);
    bytes
}

/// Decodes `bytes` and drains every iterator.
fn exhaust(bytes: &[u8]) {
    let _ = wire::decode_notice(bytes);
    if let Ok(frame) = RequestFrame::decode(bytes) {
        assert_eq!(frame.checks().count(), frame.len());
        frame.records().for_each(|record| drop(record.decode_reservation_call()));
        frame.records().for_each(|record| drop(record.decode_gateway_call(&frame)));
    }
    if let Ok(ServerFrame::Reply(reply)) = wire::decode_reply(bytes) {
        assert_eq!(reply.answers().count(), reply.len());
        for answer in reply.answers().flatten() {
            let _ = (answer.reservation(), answer.settled(), answer.header_values());
            drop(answer.forwarded());
            assert_eq!(answer.details.len(), answer.details.count());
        }
    }
}
