//! The frame with the records of reservations.

use limiter::internals::{
    AMENDMENTS_MAX, Amendment, Booking, BookingStage, BucketHold, Closing, HOLDS_MAX,
    ReservationExpiry, ReservationRecord, Terms, When,
};
use limiter::{Rate, ReservationId};
use wire::peer::{PeerFrame, PeerFrameError, write_reservations};

use crate::vectors::{RESERVATIONS, bytes};
use crate::{NOW_NS, fault, frame};

const SECOND: u64 = 1_000_000_000;

/// The record of the vector, on a clock that shows `now_ns`.
fn record(now_ns: u64) -> ReservationRecord {
    let window = When::Window { start_ms: 1_700_000_040_000, length_ms: 60_000 };
    let terms = Terms { burst: 15, rate: Rate::per_minute(30) };
    let hold = |rule, granted, when, terms: Option<Terms>| BucketHold {
        rule,
        hash: rule + 1,
        granted,
        is_charged: true,
        when,
        overflow_weight: 0,
        terms: terms.map(Box::new),
    };
    let earlier = When::At { ns: now_ns - 10 * SECOND };
    ReservationRecord {
        id: ReservationId::from_bytes(std::array::from_fn(|at| u8::try_from(at).unwrap())),
        booking: Booking {
            stage: BookingStage::Open,
            revision: 2,
            keeper: 7,
            returner: 0,
            renewed: 0,
            holds: [hold(1, 1_000, window, None), hold(3, 1, earlier, Some(terms))].into(),
        },
        expiry: ReservationExpiry { version: 0, at_ns: now_ns + 20 * SECOND, ttl_ns: 30 * SECOND },
        closing: Some(Closing::Commit([(9, 400)].into())),
        amendments: Box::default(),
        reset: Box::default(),
    }
}

fn written(records: &[ReservationRecord]) -> (Vec<u8>, usize) {
    let mut out = Vec::new();
    let count = write_reservations(&mut out, NOW_NS, records);
    (out, count)
}

fn read(bytes: &[u8], now_ns: u64) -> Vec<ReservationRecord> {
    let PeerFrame::Reservations(frame) = frame(bytes) else { panic!("another type") };
    frame.records(now_ns)
}

#[test]
fn the_receiver_dates_a_record_by_its_own_clock() {
    assert_eq!(written(&[record(NOW_NS)]), (bytes(RESERVATIONS), 1));
    assert_eq!(read(&bytes(RESERVATIONS), 77 * SECOND), [record(77 * SECOND)]);
}

#[test]
fn amendments_are_dated_like_holds_and_bounded() {
    let amended = |now_ns, count| {
        let mut record = record(now_ns);
        let hold = record.booking.holds[1].clone();
        record.amendments =
            vec![Amendment { keeper: 9, is_settlement: false, step: 1, author: 7, hold }; count]
                .into();
        [record]
    };
    assert_eq!(read(&written(&amended(NOW_NS, 2)).0, 77 * SECOND), amended(77 * SECOND, 2));
    let crowded = written(&amended(NOW_NS, AMENDMENTS_MAX + 1)).0;
    assert_eq!(fault(&crowded), PeerFrameError::Malformed(0x0a));
}

#[test]
fn the_holds_that_were_reset_follow_all_other_fields_and_are_bounded() {
    let reset = |count| [ReservationRecord { reset: vec![2; count].into(), ..record(NOW_NS) }];
    assert_eq!(read(&written(&reset(1)).0, NOW_NS), reset(1));
    assert_eq!(fault(&written(&reset(HOLDS_MAX + 1)).0), PeerFrameError::Malformed(0x0a));
}

#[test]
fn the_largest_records_fill_several_frames() {
    let mut largest = record(NOW_NS);
    let rate = Rate { count: u64::MAX, period_ns: u64::MAX };
    let hold = BucketHold {
        granted: u64::MAX,
        when: When::Window { start_ms: u64::MAX, length_ms: u64::MAX },
        terms: Some(Box::new(Terms { burst: u64::MAX, rate })),
        ..largest.booking.holds[0].clone()
    };
    largest.booking.holds = vec![hold.clone(); HOLDS_MAX].into();
    let amendment = Amendment { keeper: 7, is_settlement: true, step: 0, author: 7, hold };
    largest.amendments = vec![amendment; AMENDMENTS_MAX].into();
    largest.reset = vec![2; HOLDS_MAX].into();
    largest.closing = Some(Closing::Commit([(1, u64::MAX); 4].into()));
    let records = vec![largest; 20];
    let (frame, count) = written(&records);
    assert!((1..20).contains(&count));
    assert_eq!(read(&frame, NOW_NS), records[..count]);
}

#[test]
fn refuses_too_many_holds_and_an_endless_time_to_live() {
    let mut crowded = record(NOW_NS);
    crowded.booking.holds = vec![crowded.booking.holds[0].clone(); HOLDS_MAX + 1].into();
    assert_eq!(fault(&written(&[crowded]).0), PeerFrameError::Malformed(0x0a));
    let mut endless = record(NOW_NS);
    endless.expiry.at_ns = u64::MAX;
    assert_eq!(fault(&written(&[endless]).0), PeerFrameError::Bound(0x0a));
}
