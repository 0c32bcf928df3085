//! Every decodable request frame survives a round trip through the encoder.
#![no_main]

use limiter::Op;
use rlnode_fuzz::fuzz_target;
use wire::{
    DecodedCheck, ReplyExtra, RequestFrame, RequestRecord, RequestWriter, ReservationCall,
    frame_id, frame_length,
};

fuzz_target!(|bytes: &[u8]| {
    let Ok(frame) = RequestFrame::decode(bytes) else {
        return;
    };
    assert_eq!(frame_length(bytes), Ok(Some(bytes.len())));
    assert_eq!(frame_id(bytes), frame.id);
    assert_eq!(frame.checks().count(), frame.len());
    frame.records().for_each(check_reservation_call);
    frame.records().for_each(|record| check_gateway_call(record, &frame));
    frame.records().for_each(|record| check_middleware_call(record, &frame));

    let checks: Vec<DecodedCheck<'_>> = frame.checks().flatten().collect();
    let mut written = Vec::new();
    let mut writer = RequestWriter::new(&mut written, frame.id);
    for check in &checks {
        writer.check(&check.request, check.max_wait_us).expect("a decoded check fits");
    }
    writer.finish();
    if checks.is_empty() {
        assert!(written.is_empty());
        return;
    }
    assert!(written.len() <= bytes.len());
    let again = RequestFrame::decode(&written).expect("the encoded frame decodes");
    assert_eq!(again.id, frame.id);
    assert_eq!(again.len(), checks.len());
    for (check, again) in checks.iter().zip(again.checks()) {
        assert_eq!(fields(check), fields(&again.expect("only valid checks were written")));
    }
});

fn check_reservation_call(record: RequestRecord<'_>) {
    let Ok(call) = record.decode_reservation_call() else {
        return;
    };
    let mut written = Vec::new();
    let mut writer = RequestWriter::new(&mut written, 1);
    let result = match &call {
        // The node refuses an invalid request, in which a unit may have two minimums.
        ReservationCall::Reserve { request, .. } if request.validate().is_err() => return,
        ReservationCall::Reserve { request, options, extra } => {
            writer.want_headers(*extra == ReplyExtra::Headers);
            writer.reserve(request, options, None)
        }
        ReservationCall::Settle { id, settlement } => writer.settle(*id, settlement),
    };
    result.expect("a decoded call fits");
    writer.finish();
    let frame = RequestFrame::decode(&written).expect("the encoded frame decodes");
    let record = frame.records().next().expect("the frame has a record");
    let again = record.decode_reservation_call().expect("a valid call was written");
    assert_eq!(format!("{again:?}"), format!("{call:?}"));
}

/// The node must be able to read whatever it decodes.
fn check_middleware_call(record: RequestRecord<'_>, frame: &RequestFrame<'_>) {
    let Ok(request) = record.decode_middleware_call(frame) else { return };
    let reader = wire::forwarded::RequestReader::default();
    assert!(!reader.read_middleware(&request).endpoints.is_empty());
}

fn check_gateway_call(record: RequestRecord<'_>, frame: &RequestFrame<'_>) {
    let Ok(call) = record.decode_gateway_call(frame) else {
        return;
    };
    let mut written = Vec::new();
    let mut writer = RequestWriter::new(&mut written, 1);
    writer.gateway_call(&call).expect("a decoded call fits");
    writer.finish();
    let frame = RequestFrame::decode(&written).expect("the encoded frame decodes");
    let record = frame.records().next().expect("the frame has a record");
    assert_eq!(record.decode_gateway_call(&frame), Ok(call));
}

type Fields<'a, 'c> =
    (Op, &'a [u8], &'a [u8], &'c [(&'a [u8], &'a [u8])], &'c [(&'a [u8], u64)], bool, Option<u32>);

fn fields<'a, 'c>(check: &'c DecodedCheck<'a>) -> Fields<'a, 'c> {
    let request = &check.request;
    (
        request.op,
        request.key,
        request.endpoint,
        &request.attributes,
        &request.costs,
        request.details,
        check.max_wait_us,
    )
}
