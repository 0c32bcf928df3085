//! The records of middleware, and their answers.

use std::time::Duration;

use limiter::{Decision, Freshness, Reason, Request, Reservation, ReservationId, Verdict, Wait};
use wire::forwarded::{MiddlewareRequest, Mode, Note};
use wire::frame::MiddlewareReply;
use wire::{ReplyWriter, RequestFrame, RequestWriter, Status};

use crate::reply;
use crate::vectors::bytes;

fn login() -> MiddlewareRequest<'static> {
    MiddlewareRequest {
        added: Request::check(b"", b"").with_unit_cost(b"failures", 1).with_details(true),
        mode: Mode::Reserve(Some(Duration::from_secs(30))),
        list_id: 9,
        method: b"POST",
        target: b"/login?a=1",
        address: b"192.0.2.1",
        host: b"shop",
        key_header: b"x-api-key",
        notes: vec![Note::Paid(b"/api/login"), Note::Owed(b"failures")],
        headers: vec![(b"X-Api-Key", b"ann")],
    }
}

fn encoded(request: &MiddlewareRequest<'_>, count: usize) -> Vec<u8> {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, 7);
    (0..count).for_each(|_| writer.middleware_call(request, None).expect("it fits"));
    writer.finish();
    frame
}

fn decoded(frame: &[u8]) -> Result<MiddlewareRequest<'_>, Status> {
    let frame = RequestFrame::decode(frame).expect("a frame");
    frame.records().next().expect("a record").decode_middleware_call(&frame)
}

fn allowed() -> (Decision<'static>, MiddlewareReply<'static>) {
    let mut verdict = Verdict::uncounted("login", Reason::Ok);
    verdict.limit = Some(10);
    verdict.remaining = Some(9);
    let fields = MiddlewareReply {
        status: 200,
        token: b"opaque",
        report_needs_bytes: true,
        report_statuses: vec![401, 403].into(),
        detail: b"",
        lines: b"x-ratelimit-limit\n10",
        list_id: 9,
        list: b"cookie\nx-forwarded-for",
    };
    (Decision::new(verdict, Freshness::Alone), fields)
}

#[test]
fn a_request_and_its_answer_have_the_bytes_of_their_vectors() {
    let vector = bytes(include_str!("vectors/middleware_request.hex"));
    assert_eq!(encoded(&login(), 1), vector);
    assert_eq!(encoded(&decoded(&vector).unwrap(), 1), vector);

    let (decision, fields) = allowed();
    let mut frame = Vec::new();
    let mut writer = ReplyWriter::new(&mut frame, 7);
    writer.middleware(&decision, Some(1_700_000_000_000), None, &fields);
    writer.finish();
    assert_eq!(frame, bytes(include_str!("vectors/middleware_reply.hex")));
    assert_eq!(reply(&frame).answers().next().unwrap().unwrap().middleware(), Some(fields));
}

#[test]
fn the_records_of_a_frame_and_their_notes_have_bounds() {
    let noted = |count| MiddlewareRequest { notes: vec![Note::OwedSlots; count], ..login() };
    let statuses = [(8, 64), (9, 1), (0, 65)]
        .map(|(notes, records)| decoded(&encoded(&noted(notes), records)).err());
    assert_eq!(statuses, [None, Some(Status::BAD_GATEWAY_CALL), Some(Status::BAD_GATEWAY_CALL)]);
}

#[test]
fn a_short_reply_keeps_every_token_and_reservation() {
    let (mut decision, mut fields) = allowed();
    decision.details = vec![decision.verdict; 9];
    fields.token = &[1; limiter::internals::REPORT_TOKEN_BYTES_MAX];
    fields.lines = &[b'a'; 400];
    let id = ReservationId::from_bytes([2; 16]);
    let reservation = Reservation::new(id, Wait::from_ns(1_000_000), [1; 4].into());
    let request = encoded(&login(), 2);
    let extra_bytes = RequestFrame::decode(&request).unwrap().extra_bytes();
    let least = wire::reply_bytes_max(2) + extra_bytes;
    for bytes_max in least..least + 2_000 {
        let mut frame = Vec::new();
        let mut writer =
            ReplyWriter::bounded(&mut frame, 7, 2, bytes_max).with_extra_bytes(extra_bytes);
        (0..2).for_each(|_| writer.middleware(&decision, None, Some(&reservation), &fields));
        writer.finish();
        assert!(frame.len() <= bytes_max, "{bytes_max}");
        for answer in reply(&frame).answers().map(Result::unwrap) {
            assert_eq!(answer.reservation().as_ref(), Some(&reservation));
            assert_eq!(answer.middleware().unwrap().token, fields.token);
        }
    }
}
