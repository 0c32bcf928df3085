//! The records of gateways: forwarded requests, their answers, and reports.

use limiter::{Reservation, ReservationId, Wait};
use wire::forwarded::RawRequest;
use wire::frame::{ForwardedRecord, GatewayCall, GatewayReply};
use wire::{
    FRAME_BYTES_MAX, HEADER_BYTES, ReplyWriter, RequestFrame, RequestWriter, Status, WriteError,
};

use crate::vectors::bytes;
use crate::{framed, reply};

const LOGIN: RawRequest<'_> = RawRequest {
    method: b"POST",
    target: b"/login?a=1",
    address: b"192.0.2.1",
    host: b"shop.example",
    added: &[(b"attr.user", b"ann")],
    headers: &[(b"Cookie", b"a=1"), (b"cookie", b"b=2")],
    wants_statuses: false,
};
const REPORT: GatewayCall<'_> =
    GatewayCall::Report { token: b"opaque", status: 401, bytes: 5_000_000_000, grpc_status: b"" };

fn forward<'a>(request: &RawRequest<'a>) -> GatewayCall<'a> {
    GatewayCall::Forward(ForwardedRecord::from_request(request))
}

fn encoded(calls: &[GatewayCall<'_>]) -> Result<Vec<u8>, WriteError> {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, 7);
    calls.iter().try_for_each(|call| writer.gateway_call(call))?;
    writer.finish();
    Ok(frame)
}

fn decoded(frame: &[u8]) -> Vec<Result<GatewayCall<'_>, Status>> {
    let frame = RequestFrame::decode(frame).expect("a frame");
    frame.records().map(|record| record.decode_gateway_call(&frame)).collect()
}

fn encoded_reply(write: impl FnOnce(&mut ReplyWriter<'_>)) -> Vec<u8> {
    let mut frame = Vec::new();
    let mut writer = ReplyWriter::new(&mut frame, 7);
    write(&mut writer);
    writer.finish();
    frame
}

#[test]
fn calls_have_the_bytes_of_their_vectors() {
    for (call, vector) in [
        (forward(&LOGIN), bytes(include_str!("vectors/gateway_request_forward.hex"))),
        (REPORT, bytes(include_str!("vectors/gateway_request_report.hex"))),
    ] {
        assert_eq!(decoded(&vector), [Ok(call.clone())]);
        assert_eq!(encoded(&[call]), Ok(vector));
    }
}

#[test]
fn a_last_byte_asks_for_the_statuses() {
    let call = forward(&RawRequest { wants_statuses: true, ..LOGIN });
    let frame = encoded(std::slice::from_ref(&call)).unwrap();
    assert!(frame.ends_with(b"b=2S"));
    assert_eq!(decoded(&frame), [Ok(call)]);
}

#[test]
fn a_further_byte_promises_to_report_the_end() {
    for (wants_statuses, end) in [(true, &b"b=2SE"[..]), (false, b"b=2E")] {
        let mut record = ForwardedRecord::from_request(&RawRequest { wants_statuses, ..LOGIN });
        record.reports_end = true;
        let call = GatewayCall::Forward(record);
        let frame = encoded(std::slice::from_ref(&call)).unwrap();
        assert!(frame.ends_with(end));
        assert_eq!(decoded(&frame), [Ok(call)]);
    }
}

#[test]
fn a_report_may_end_with_a_grpc_status() {
    let call = GatewayCall::Report { token: b"opaque", status: 200, bytes: 0, grpc_status: b"16" };
    let frame = encoded(std::slice::from_ref(&call)).unwrap();
    assert!(frame.ends_with(b"opaque\x02\x0016"));
    assert_eq!(decoded(&frame), [Ok(call)]);
}

#[test]
fn answers_have_the_bytes_of_their_vectors() {
    let allowed = GatewayReply {
        status: 200,
        limit_name: "",
        reason: b"ok",
        delay: Wait::from_ns(250_000_000),
        headers: vec![(b"X-RateLimit-Limit", b"10")],
        body: b"",
        token: b"opaque",
        report_needs_bytes: true,
        report_statuses: Vec::new().into(),
        slots: None,
    };
    let refused = GatewayReply {
        status: 403,
        limit_name: "login",
        reason: b"limit",
        delay: Wait::ZERO,
        headers: vec![(b"Retry-After", b"60")],
        body: br#"{"status":403}"#,
        token: b"",
        report_needs_bytes: false,
        report_statuses: Vec::new().into(),
        slots: None,
    };
    let selective = GatewayReply { report_statuses: vec![401, 422].into(), ..allowed.clone() };
    let frame = encoded_reply(|writer| writer.forwarded(&selective));
    assert!(frame.ends_with(b"10\x02\x00\x91\x01\xa6\x01"));
    assert_eq!(reply(&frame).answers().next().unwrap().unwrap().forwarded(), Some(selective));
    let id = ReservationId::from_bytes(*b"sixteen-bytes-id");
    let slots = Some(Reservation::new(id, Wait::from_ns(7_000_000), [].into_iter().collect()));
    let holding = GatewayReply { slots, ..allowed.clone() };
    let frame = encoded_reply(|writer| writer.forwarded(&holding));
    assert!(frame.ends_with(b"10\0\0sixteen-bytes-id\x07\0\0\0\0"));
    assert_eq!(reply(&frame).answers().next().unwrap().unwrap().forwarded(), Some(holding));
    for (answer, vector) in [
        (allowed, bytes(include_str!("vectors/gateway_reply_allowed.hex"))),
        (refused, bytes(include_str!("vectors/gateway_reply_refused.hex"))),
    ] {
        assert_eq!(encoded_reply(|writer| writer.forwarded(&answer)), vector);
        assert_eq!(reply(&vector).answers().next().unwrap().unwrap().forwarded(), Some(answer));
    }
    let reported = bytes(include_str!("vectors/gateway_reply_reported.hex"));
    assert_eq!(encoded_reply(|writer| writer.reported()), reported);
}

#[test]
fn a_cut_record_gets_a_status_and_later_fields_are_skipped() {
    for call in [forward(&LOGIN), REPORT] {
        let whole = encoded(std::slice::from_ref(&call)).unwrap().split_off(HEADER_BYTES);
        for len in 14..whole.len() + 3 {
            let mut record = whole.clone();
            record.resize(len, 0xff);
            record[0] = u8::try_from(len).unwrap();
            let expected =
                if len < whole.len() { Err(Status::BAD_GATEWAY_CALL) } else { Ok(call.clone()) };
            assert_eq!(decoded(&framed(1, &record)), [expected], "{len}");
        }
    }
}

#[test]
fn only_reports_may_share_a_frame() {
    let frame = encoded(&[REPORT, forward(&LOGIN), REPORT]).unwrap();
    assert_eq!(decoded(&frame), [Ok(REPORT), Err(Status::BAD_GATEWAY_CALL), Ok(REPORT)]);
}

#[test]
fn a_request_may_fill_its_frame() {
    let frame_len = |target_len: usize| {
        let target = vec![b'/'; target_len];
        encoded(&[forward(&RawRequest { target: &target, ..LOGIN })]).map(|frame| frame.len())
    };
    let room = FRAME_BYTES_MAX - frame_len(0).unwrap();
    assert_eq!(frame_len(room), Ok(FRAME_BYTES_MAX));
    assert_eq!([room + 1, 1 << 16].map(frame_len), [Err(WriteError::TooLong); 2]);
}
