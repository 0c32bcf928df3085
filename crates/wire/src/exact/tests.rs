//! The bytes of version 1, written from `crates/exact/design.md`. Voters have stored them, so they
//! must never change.

use limiter::internals::{DoubtedTakes, SavedUsage, TakeBucket, TakeOp, When};
use limiter::{Reason, Wait};

use super::*;

const AT: LogPosition = LogPosition { term: 2, leader: 3, index: 4 };
const VOTE: Ballot = Ballot { term: 2, candidate: 3, is_won: true };

fn row(usage: SavedUsage) -> TableRow {
    TableRow { hash: 9, unix_ns: 8, life_ns: 7, usage: ExactUsage(usage) }
}

#[test]
fn every_record_keeps_its_bytes() {
    let entry = |content| VoterRecord::Entry(LogEntry { position: AT, content });
    let voters = VoterSet { quorums: vec![vec![3]], nodes: vec![(3, "a".into())] };
    let rows = Proposal::Rows(5, 6, [row(SavedUsage::Nothing)].into());
    let usage = [
        SavedUsage::Level { missing: 1, per_ns: 2, per_unit: 3 },
        SavedUsage::Window { start_ms: 1, length_ms: 2, left_ns: 3, units: [4, 5, 6] },
        SavedUsage::Log(vec![(1, 2)]),
    ];
    let head = SnapshotHead {
        last: Some(AT),
        voters_at: None,
        voters: voters.clone(),
        epoch: 5,
        started_ms: 6,
        rows: 7,
    };
    for (record, bytes) in [
        (VoterRecord::Identity("a".into(), 300), &[0, 1, b'a', 0xac, 2][..]),
        (VoterRecord::Group(5), &[1, 5]),
        (VoterRecord::Vote(VOTE), &[2, 2, 3, 1]),
        (entry(EntryContent::Blank), &[3, 2, 3, 4, 0]),
        (entry(EntryContent::Voters(voters)), &[3, 2, 3, 4, 1, 1, 1, 3, 1, 3, 1, b'a']),
        (entry(EntryContent::Proposal(Proposal::Barrier(5))), &[3, 2, 3, 4, 2, 0, 5]),
        (entry(EntryContent::Proposal(rows)), &[3, 2, 3, 4, 2, 1, 5, 6, 1, 9, 8, 7, 0]),
        (VoterRecord::Truncate(5), &[4, 5]),
        (VoterRecord::Purged(AT), &[5, 2, 3, 4]),
        (VoterRecord::Snapshot(head), &[6, 1, 2, 3, 4, 0, 1, 1, 3, 1, 3, 1, b'a', 5, 6, 7]),
        (
            VoterRecord::Rows(usage.map(row).into()),
            &[7, 3, 9, 8, 7, 1, 1, 2, 3, 9, 8, 7, 2, 1, 2, 3, 4, 5, 6, 9, 8, 7, 3, 1, 1, 2],
        ),
    ] {
        let mut written = Vec::new();
        write_record(&mut written, &record);
        assert_eq!((&written[..], read_records(bytes)), (bytes, Some(vec![record])));
        assert!((1..bytes.len()).all(|cut| read_records(&bytes[..cut]).is_none()), "{bytes:?}");
    }
}

#[test]
fn every_message_keeps_its_bytes_and_may_grow() {
    let beacon =
        Beacon { id: 1, group: 2, term: 3, is_leading: true, voters: vec![1], ..Beacon::default() };
    let bucket = TakeBucket { rule: 1, hash: 2, cost: 3, least: 4, is_shadow: false };
    let op = TakeOp::Return { when: When::At { ns: 5 }, mark: 6, mark_ns: 7 };
    let takes = Takes { id: 8, sender_ns: 9, takes: vec![Take::new(op, vec![bucket])] };
    let taken = TakenBucket {
        reason: Reason::Ok,
        units: 1,
        limit: 2,
        remaining: 3,
        reset_after: Wait::from_ns(4),
        retry_after: Wait::from_ns(5),
        delay: Wait::from_ns(6),
        window: Wait::from_ns(7),
        when: When::Untimed,
        usage: ExactUsage::NOTHING,
    };
    let answers = TakesOutcome::Committed(vec![None, Some(vec![taken])]);
    let decided_at = LeaderTime { epoch: 2, unix_ns: 3 };
    let withdrawal = Take::new(TakeOp::Withdraw(decided_at), Vec::new());
    let voucher = Voucher { decided_at, applied: vec![(4, 5)] };
    let call =
        |request| ExactMessage::Call(RaftCall { id: 7, group: 8, to: 9, vote: VOTE, request });
    for (message, bytes) in [
        (ExactMessage::Beacon(beacon), &[1, 0, 1, 2, 0, 0, 3, 0, 1, 0, 1, 1, 0, 0, 0][..]),
        (
            ExactMessage::RecordedTakes(7, Takes { takes: vec![withdrawal], ..takes }),
            &[1, 5, 7, 8, 9, 1, 5, 2, 3, 0],
        ),
        (ExactMessage::Inquiry { row: 7, id: 8 }, &[1, 6, 7, 8]),
        (
            ExactMessage::Taken(8, TakesOutcome::Recorded(decided_at, vec![None])),
            &[1, 2, 8, 3, 2, 3, 1, 0],
        ),
        (
            ExactMessage::Taken(8, TakesOutcome::Voucher(Some(voucher))),
            &[1, 2, 8, 4, 1, 2, 3, 1, 4, 5],
        ),
        (ExactMessage::Takes(takes), &[1, 1, 8, 9, 1, 4, 2, 5, 6, 7, 1, 1, 2, 3, 4, 0]),
        (ExactMessage::Taken(8, answers), &[1, 2, 8, 0, 2, 0, 1, 1, 0, 1, 2, 3, 4, 5, 6, 7, 0, 0]),
        (
            call(RaftRequest::Append(None, Vec::new(), Some(AT))),
            &[1, 3, 7, 8, 9, 2, 3, 1, 0, 0, 0, 1, 2, 3, 4],
        ),
        (call(RaftRequest::Vote(None)), &[1, 3, 7, 8, 9, 2, 3, 1, 1, 0]),
        (
            call(RaftRequest::Snapshot(5, RawBytes(vec![6]), true)),
            &[1, 3, 7, 8, 9, 2, 3, 1, 2, 5, 1, 6, 1],
        ),
        (
            ExactMessage::Reply(7, RaftReply::Polled(VOTE, false, None)),
            &[1, 4, 7, 3, 2, 3, 1, 0, 0],
        ),
    ] {
        let mut written = Vec::new();
        write_message(&mut written, &message);
        assert_eq!((&written[..], read_message(&[bytes, &[42]].concat())), (bytes, Some(message)));
        assert_eq!(read_message(&[&[2], &bytes[1..]].concat()), None);
        assert!((0..bytes.len()).all(|cut| read_message(&bytes[..cut]).is_none()), "{bytes:?}");
    }
}

#[test]
fn notes_follow_the_bytes_that_release_0_3_reads() {
    use limiter::internals::TakeNote;
    use limiter::{Calendar, CalendarSpan, Quota, Weekday, Window};

    let message = |notes| {
        let plain = Take::new(TakeOp::Debit, Vec::new());
        let takes = vec![plain.clone(), Take { notes, ..plain }];
        let (message, mut bytes) =
            (ExactMessage::Takes(Takes { id: 8, sender_ns: 9, takes }), Vec::new());
        write_message(&mut bytes, &message);
        assert_eq!(read_message(&bytes), Some(message));
        bytes
    };
    let week = Calendar::new(CalendarSpan::Week(Weekday::Sunday), "UTC").unwrap();
    let quota = Quota::FixedWindow { limit: 5, window: Window::Calendar(week) };
    let notes =
        vec![TakeNote::Quotas(vec![(quota, 6)]), TakeNote::FirstKeeper, TakeNote::Undoes(4)];
    let added = vec![1, 0, 3, 0, 1, 1, 5, 1, 7, 3, b'U', b'T', b'C', 0, 0, 6, 1, 2, 4];
    assert_eq!(message(notes), [message(Vec::new()), added].concat());
}

#[test]
fn the_flag_for_vouchers_ends_the_beacon() {
    let [old, new] = [false, true].map(|keeps_vouchers| {
        let message = ExactMessage::Beacon(Beacon { keeps_vouchers, ..Beacon::default() });
        let mut bytes = Vec::new();
        write_message(&mut bytes, &message);
        assert_eq!(read_message(&bytes), Some(message));
        bytes
    });
    assert_eq!(new, [old, vec![1]].concat());
}

#[test]
fn owed_takes_keep_their_bytes() {
    let takes = |op| vec![Take::new(op, Vec::new())];
    let doubted = vec![DoubtedTakes { row: 7, id: 8, sent_ns: 9, takes: takes(TakeOp::Refund) }];
    let owed = OwedTakes { unsent: takes(TakeOp::Debit), doubted };
    let mut bytes = Vec::new();
    write_owed(&mut bytes, &owed);
    assert_eq!(bytes, [1, 1, 2, 0, 0, 1, 7, 8, 9, 1, 3, 0, 0]);
    assert_eq!(read_owed(&bytes), Some(owed));
}
