//! Tests the records of reservations: their vectors, round trips, bounds and invalid fields.

use std::time::Duration;

use limiter::internals::{COSTS_MAX, ServiceLimit};
use limiter::{
    Costs, Request, Reservation, ReservationId, ReserveOptions, Reserved, SettleOutcome, Settled,
    Settlement, Wait,
};
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::{
    CHECKS_MAX, FRAME_BYTES_MAX, FrameError, HEADER_BYTES, LIMIT_NAME_BYTES_MAX, ReplyExtra,
    ReplyWriter, RequestFrame, RequestWriter, ReservationCall, Status,
};

use crate::meanings::{describe, entries_in, items, text};
use crate::vectors::bytes;
use crate::{decision, exhaust, framed, parts, reply, verdict};

const MEANINGS: &str = include_str!("vectors/reservations.json");
const REQUEST_RESERVE: &str = include_str!("vectors/reservation_request_reserve.hex");
const REQUEST_COMMIT: &str = include_str!("vectors/reservation_request_commit.hex");
const REPLY_ALLOWED: &str = include_str!("vectors/reservation_reply_allowed.hex");
const REPLY_HEADERS: &str = include_str!("vectors/reservation_reply_headers.hex");
const REPLY_SETTLED: &str = include_str!("vectors/reservation_reply_settled.hex");

/// The id in the vectors.
const ID: ReservationId =
    ReservationId::from_bytes(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff_u128.to_be_bytes());

fn request_of(write: impl FnOnce(&mut RequestWriter<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = RequestWriter::new(&mut bytes, 1);
    write(&mut writer);
    writer.finish();
    bytes
}

fn reply_of(id: u64, write: impl FnOnce(&mut ReplyWriter<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ReplyWriter::new(&mut bytes, id);
    write(&mut writer);
    writer.finish();
    bytes
}

fn first_call(frame: &[u8]) -> Result<ReservationCall<'_>, Status> {
    let record = RequestFrame::decode(frame).expect("a valid frame").records().next();
    record.expect("a record").decode_reservation_call()
}

fn reservation(ttl_ms: u64, granted: &[u64]) -> Option<Reservation> {
    let granted = granted.iter().copied().collect();
    Some(Reservation::new(ID, Wait::from_ns(ttl_ms * 1_000_000), granted))
}

/// The quota that the decision of the vector with header values leaves.
fn per_key() -> ServiceLimit<'static> {
    ServiceLimit {
        limit_name: "per-key",
        unit: "requests".to_owned(),
        limit: 100,
        window: Wait::from_ns(10_000_000_000),
        remaining: 99,
        more_after: Some(Wait::from_ns(100_000_000)),
    }
}

/// Returns the frame's only record, cut or extended to `length` bytes, as a frame of the same kind.
fn with_record_length(frame: &[u8], length: usize) -> Vec<u8> {
    let mut record = frame[HEADER_BYTES..].to_vec();
    record.resize(length, 0xee);
    record[..2].copy_from_slice(&u16::try_from(length).expect("a short record").to_le_bytes());
    let mut resized = framed(1, &record);
    resized[3] = frame[3];
    resized
}

fn write_call(writer: &mut RequestWriter<'_>, call: &Value) {
    let costs = |list: &str| -> Costs<'_> {
        let pairs = items(&call[list]).iter();
        pairs.map(|it| (text(&it[0]).as_bytes(), it[1].as_u64().expect("an amount"))).collect()
    };
    let ttl = call["ttl_ms"].as_u64().map(Duration::from_millis);
    let id = || text(&call["reservation_id"]).parse().expect("an id");
    let written = match text(&call["op"]) {
        "reserve" => {
            let [endpoint, key] = ["endpoint", "key"].map(|name| text(&call[name]).as_bytes());
            let details = call["details"] == true;
            let mut request = Request::check(endpoint, key).with_details(details);
            request.costs = costs("costs");
            writer.want_headers(call["headers"] == true);
            writer.reserve(
                &request,
                &ReserveOptions::default().with_ttl(ttl).with_min_costs(costs("min_costs")),
                None,
            )
        }
        "commit" => writer.settle(id(), &Settlement::Commit(costs("costs"))),
        "release" => writer.settle(id(), &Settlement::Release),
        "renew" => writer.settle(id(), &Settlement::Renew(ttl)),
        other => panic!("unknown operation `{other}`"),
    };
    written.expect("it fits");
}

#[test]
fn requests_encode_to_their_vectors() {
    for (entry, id, vector) in entries_in(MEANINGS, "requests") {
        let mut written = Vec::new();
        let mut writer = RequestWriter::new(&mut written, id);
        items(&entry["checks"]).iter().for_each(|call| write_call(&mut writer, call));
        writer.finish();
        assert_eq!(written, vector, "{}", entry["file"]);
    }
}

#[test]
fn reservations_decode_to_their_meanings() {
    for (entry, id, vector) in entries_in(MEANINGS, "replies") {
        let reply = reply(&vector);
        let answer = reply.answers().next().unwrap().unwrap();
        assert_eq!((reply.id, answer.settled()), (id, None));
        let Reservation { id, ttl, granted, .. } = answer.reservation().unwrap();
        let mut described = describe(Ok(answer));
        described["reservation"] =
            json!({"id": id.to_string(), "ttl_ms": ttl.to_ms(), "granted": granted[..]});
        assert_eq!([described], items(&entry["answers"]), "{}", entry["file"]);
    }
}

#[test]
fn settlements_decode_to_their_meanings_and_an_unknown_outcome_follows_its_flag() {
    for (entry, _, vector) in entries_in(MEANINGS, "settlements") {
        let (reply, meanings) = (reply(&vector), items(&entry["answers"]));
        assert_eq!(reply.len(), meanings.len());
        for (answer, meaning) in reply.answers().map(Result::unwrap).zip(meanings) {
            let Settled { outcome, ttl, .. } = answer.settled().unwrap();
            assert!(meaning["outcome"].is_null() || meaning["outcome"] == outcome.as_str());
            assert_eq!(meaning["accepted"], outcome.is_accepted());
            assert_eq!(meaning["ttl_ms"].as_u64(), ttl.to_ms());
            assert!(answer.reservation().is_none() && answer.header_values().is_none());
        }
    }
}

#[test]
fn replies_have_the_bytes_of_their_vectors() {
    let decision = decision("per-key", vec![verdict("per-key")]);
    let reserved = Reserved::new(decision, reservation(60_000, &[]));
    let reset_at_ms = Some(1_700_000_000_100);
    let written = reply_of(12, |it| it.reserved(&reserved, reset_at_ms, Some(&[per_key()])));
    assert_eq!(written, bytes(REPLY_HEADERS));

    let settled = Settled::new(SettleOutcome::Ok, Wait::ZERO);
    assert_eq!(reply_of(13, |it| it.settled(settled)), bytes(REPLY_SETTLED));
}

#[test]
fn a_reserve_without_a_reservation_is_a_plain_decision() {
    let decision = decision("per-key", Vec::new());
    let plain = reply_of(1, |it| it.decision(&decision, None));
    let reserved = Reserved::new(decision, None);
    assert_eq!(reply_of(1, |it| it.reserved(&reserved, None, None)), plain);
}

#[test]
fn a_request_that_ends_early_gets_status_10_and_a_longer_one_is_read() {
    for (vector, trailing_bytes) in [(REQUEST_RESERVE, 5 + 2 * 8), (REQUEST_COMMIT, 5)] {
        let frame = bytes(vector);
        let length = frame.len() - HEADER_BYTES;
        for shorter in length - trailing_bytes..length {
            let status = first_call(&with_record_length(&frame, shorter)).unwrap_err();
            assert_eq!((status, status.to_u8()), (Status::BAD_RESERVATION, 10));
        }
        let longer = with_record_length(&frame, length + 3);
        assert_eq!(format!("{:?}", first_call(&longer)), format!("{:?}", first_call(&frame)));
    }
}

#[test]
fn a_settlement_needs_a_key_of_16_bytes_and_known_flags() {
    let status = |op: u8, flags: u8, key: &[u8]| {
        let mut frame = request_of(|writer| {
            writer.reserve(&Request::check(b"/", key), &ReserveOptions::default(), None).unwrap();
        });
        frame[HEADER_BYTES + 2..][..2].copy_from_slice(&[op, flags]);
        first_call(&frame).err()
    };
    for op in 6..=8 {
        let bad = Some(Status::BAD_RESERVATION);
        assert_eq!([0, 15, 16, 17].map(|len| status(op, 0, &vec![1; len])), [bad, bad, None, bad]);
        assert_eq!(status(op, 2, &[1; 16]), Some(Status::UnknownFlags));
    }
    assert_eq!([4, 9].map(|op| status(op, 0, &[1; 16])), [Some(Status::UnsupportedOp); 2]);
}

#[test]
fn a_reply_that_lacks_what_its_flags_announce_is_refused() {
    for (vector, trailing_bytes) in [(REPLY_ALLOWED, 21 + 2 * 8), (REPLY_SETTLED, 5)] {
        let frame = bytes(vector);
        let length = frame.len() - HEADER_BYTES;
        let error = |length| wire::decode_reply(&with_record_length(&frame, length)).err();
        for shorter in length - trailing_bytes..length {
            assert_eq!(error(shorter), Some(FrameError::Record(0)));
        }
        assert_eq!(error(length + 3), None);
    }
    let frame = bytes(REPLY_ALLOWED);
    let mut five_amounts = with_record_length(&frame, frame.len() - HEADER_BYTES + 3 * 8);
    five_amounts[frame.len() - 2 * 8 - 1] = 5;
    assert_eq!(wire::decode_reply(&five_amounts).err(), Some(FrameError::Record(0)));
}

#[test]
fn every_value_of_every_byte_is_read_without_panic() {
    for list in ["requests", "replies", "settlements"] {
        for (_, _, vector) in entries_in(MEANINGS, list) {
            for at in 0..vector.len() {
                let mut changed = vector.clone();
                for value in 0..=u8::MAX {
                    changed[at] = value;
                    exhaust(&changed);
                }
            }
        }
    }
}

#[test]
fn a_time_to_live_is_rounded_up_and_saturates() {
    for (ttl, want_ms) in [
        (Duration::ZERO, None),
        (Duration::from_nanos(1), Some(1)),
        (Duration::from_micros(1_001), Some(2)),
        (Duration::MAX, Some(u64::from(u32::MAX))),
    ] {
        let frame = request_of(|it| it.settle(ID, &Settlement::Renew(Some(ttl))).unwrap());
        let Ok(ReservationCall::Settle { settlement, .. }) = first_call(&frame) else { panic!() };
        assert_eq!(settlement, Settlement::Renew(want_ms.map(Duration::from_millis)));
    }
}

#[test]
fn minimums_are_matched_to_costs_by_unit() {
    let request = Request::check(b"", b"k").with_cost(5).with_unit_cost(b"tokens", 9);
    let mut options = ReserveOptions::default();
    options.min_costs.extend([(&b"other"[..], 1), (b"tokens", 10), (b"", 2)]);
    let frame = request_of(|it| it.reserve(&request, &options, None).unwrap());
    let Ok(ReservationCall::Reserve { options, .. }) = first_call(&frame) else { panic!() };
    assert_eq!(options.min_costs[..], [(&b"requests"[..], 2)]);
}

proptest! {
    #[test]
    fn reserves_and_commits_round_trip(
        amounts in vec((any::<u64>(), any::<u64>()), 0..=COSTS_MAX),
        ttl_ms in proptest::option::of(1..=u64::from(u32::MAX)),
        max_wait_us in proptest::option::of(0..u32::MAX),
        id: [u8; 16],
        wants_headers: bool,
    ) {
        let mut request = Request::check(b"POST /chat", b"alice").with_attribute(b"plan", b"pro");
        let ttl = ttl_ms.map(Duration::from_millis);
        let mut options = ReserveOptions::default().with_ttl(ttl);
        for (unit, (amount, minimum)) in [&b""[..], b"a", b"bb", b"ccc"].into_iter().zip(amounts) {
            request.costs.push((unit, amount));
            options.min_costs.extend((minimum < amount).then_some((unit, minimum)));
        }
        let (id, commit) = (ReservationId::from_bytes(id), Settlement::Commit(request.costs.clone()));
        let bytes = request_of(|writer| {
            writer.want_headers(wants_headers);
            writer.reserve(&request, &options, max_wait_us).unwrap();
            writer.settle(id, &commit).unwrap();
        });

        let frame = RequestFrame::decode(&bytes).unwrap();
        prop_assert_eq!((frame.len(), frame.extra_bytes()), (2, 53));
        for record in frame.records() {
            match record.decode_reservation_call().unwrap() {
                ReservationCall::Reserve { request: read, options: read_options, extra } => {
                    prop_assert_eq!(parts(&read, record.max_wait_us()), parts(&request, max_wait_us));
                    prop_assert_eq!(&read_options, &options);
                    prop_assert_eq!(extra == ReplyExtra::Headers, wants_headers);
                }
                ReservationCall::Settle { id: read, settlement } => {
                    prop_assert_eq!((read, &settlement), (id, &commit));
                }
            }
        }
    }

    #[test]
    fn outcomes_round_trip(
        outcome in proptest::sample::select(SettleOutcome::ALL.to_vec()),
        ttl_ms: u32,
    ) {
        let settled = Settled::new(outcome, Wait::from_ns(u64::from(ttl_ms) * 1_000_000));
        let bytes = reply_of(1, |writer| writer.settled(settled));
        let answer = reply(&bytes).answers().next().unwrap().unwrap();
        prop_assert_eq!((answer.settled(), answer.allowed), (Some(settled), outcome.is_accepted()));
    }

    /// The answers are the longest possible, and the first ones have details to spare.
    #[test]
    fn details_and_headers_never_displace_a_reservation(
        are_reserves in vec(any::<bool>(), 1..=CHECKS_MAX),
        spare_bytes in prop_oneof![0..800_usize, Just(FRAME_BYTES_MAX)],
    ) {
        let mut request = Vec::new();
        let mut writer = RequestWriter::new(&mut request, 1);
        for is_reserve in &are_reserves {
            let check = Request::check(b"", b"k");
            match is_reserve {
                true => writer.reserve(&check, &ReserveOptions::default(), None).unwrap(),
                false => writer.check(&check, None).unwrap(),
            }
        }
        writer.pad_for_reply().finish();
        let request = RequestFrame::decode(&request).unwrap();
        prop_assert!(request.covers_reply());
        prop_assert_eq!(request.bytes_len(), 20 + 193 * request.len() + request.extra_bytes());

        let name = "n".repeat(LIMIT_NAME_BYTES_MAX);
        let decision = decision(&name, vec![verdict("a"); 9]);
        let reserved = Reserved::new(decision, reservation(1, &[7; COSTS_MAX]));
        let (mut bytes, bytes_max) = (Vec::new(), request.bytes_len() + spare_bytes);
        let mut writer = ReplyWriter::bounded(&mut bytes, 1, request.len(), bytes_max)
            .with_extra_bytes(request.extra_bytes());
        for is_reserve in &are_reserves {
            match is_reserve {
                true => writer.reserved(&reserved, None, Some(&[per_key()])),
                false => writer.decision_with_headers(&reserved.decision, None, &[per_key()]),
            }
            let (paused, out) = writer.pause();
            writer = paused.resume(out);
        }
        writer.finish();

        prop_assert!(bytes.len() <= bytes_max.min(FRAME_BYTES_MAX));
        for (answer, is_reserve) in reply(&bytes).answers().zip(are_reserves) {
            let want = reserved.reservation.clone().filter(|_| is_reserve);
            prop_assert_eq!(answer.unwrap().reservation(), want);
        }
    }
}
