//! Test vectors for every frame type. Changing their bytes changes the protocol.

use limiter::internals::{
    BucketId, CommandEffect, CommandTarget, Delta, KeyParameters, OperatorCommand, SnapshotEntry,
    Terms, When,
};
use limiter::{Rate, Subject};
use wire::peer::{
    BatchFrame, BatchWriter, Cursor, Done, Hello, HelloAnswer, LimitParameters, PeerFrame,
    RefusalReason, ResyncFrame, peer_frame_length, write_answer, write_behind, write_clock,
    write_commands, write_done, write_forget, write_hello, write_leave, write_limits, write_ping,
    write_refused, write_resync, write_resync_ack, write_stamp, write_terms, write_timed_snapshot,
};

use crate::{
    HASH, INCARNATION, MINUTE, MINUTE_BEFORE, NOW_NS, ago, delta, frame, hello, names, rewritten,
    snapshot_entry,
};

pub(crate) const HELLO: &str = include_str!("vectors/hello.hex");
pub(crate) const ANSWER: &str = include_str!("vectors/answer.hex");
pub(crate) const DONE: &str = include_str!("vectors/done.hex");
pub(crate) const REFUSED: &str = include_str!("vectors/refused.hex");
pub(crate) const BATCH: &str = include_str!("vectors/batch.hex");
pub(crate) const BATCH_OF_LATER_VERSION: &str = include_str!("vectors/batch_of_later_version.hex");
pub(crate) const BATCH_TIMED: &str = include_str!("vectors/batch_timed.hex");
pub(crate) const RESYNC: &str = include_str!("vectors/heal.hex");
pub(crate) const RESYNC_ACK: &str = include_str!("vectors/heal_ack.hex");
pub(crate) const LEAVE: &str = include_str!("vectors/leave.hex");
pub(crate) const FORGET: &str = include_str!("vectors/forget.hex");
pub(crate) const PING: &str = include_str!("vectors/ping.hex");
pub(crate) const TIMED_SNAPSHOT: &str = include_str!("vectors/timed_standings.hex");
pub(crate) const LIMITS: &str = include_str!("vectors/limits.hex");
pub(crate) const PARAMETERS: &str = include_str!("vectors/terms.hex");
pub(crate) const COMMANDS: &str = include_str!("vectors/acts.hex");
pub(crate) const RESERVATIONS: &str = include_str!("vectors/reservations.hex");
pub(crate) const MERGE_REPORT: &str = include_str!("vectors/merge_report.hex");
pub(crate) const MERGE_ROWS: &str = include_str!("vectors/merge_rows.hex");
const MERGE_CHUNK: &str = include_str!("vectors/merge_chunk.hex");
pub(crate) const QUERY: &str = include_str!("vectors/query.hex");
pub(crate) const EXACT: &str = include_str!("vectors/exact.hex");
pub(crate) const BEHIND: &str = include_str!("vectors/behind.hex");
pub(crate) const STAMP: &str = include_str!("vectors/stamp.hex");
pub(crate) const LOAD: &str = include_str!("vectors/load.hex");
pub(crate) const LIFETIMES: &str = include_str!("vectors/lifetimes.hex");
pub(crate) const CLOCK: &str = include_str!("vectors/clock.hex");

/// The vectors that this version encodes byte for byte, at least one per type.
pub(crate) const WRITTEN: [&str; 26] = [
    EXACT,
    QUERY,
    MERGE_REPORT,
    MERGE_ROWS,
    MERGE_CHUNK,
    RESERVATIONS,
    HELLO,
    ANSWER,
    DONE,
    REFUSED,
    BATCH,
    BATCH_TIMED,
    RESYNC,
    RESYNC_ACK,
    LEAVE,
    FORGET,
    PING,
    TIMED_SNAPSHOT,
    CLOCK,
    BEHIND,
    STAMP,
    LOAD,
    LIFETIMES,
    COMMANDS,
    LIMITS,
    PARAMETERS,
];

/// Parses a vector: hexadecimal bytes, with comments after `#`.
pub(crate) fn bytes(vector: &str) -> Vec<u8> {
    vector
        .lines()
        .flat_map(|line| line.split('#').next().unwrap().split_whitespace())
        .map(|byte| u8::from_str_radix(byte, 16).unwrap())
        .collect()
}

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}

/// Returns the message of `answer.hex`.
pub(crate) fn answer() -> HelloAnswer {
    let hello = Hello {
        protocol_min: 1,
        protocol_max: 2,
        capabilities: 3,
        cluster: "edge".to_owned(),
        region: String::new(),
        node: "edge-2".to_owned(),
        incarnation: 1_000,
        synced: false,
        members: Vec::new(),
        members_version: 0,
        limits: Vec::new(),
        digest: [0xff; 16],
        unix_ms: 0,
        size: 3,
        origin: None,
    };
    HelloAnswer { hello, cursor: Cursor { incarnation: INCARNATION, next: 42 } }
}

/// Returns the deltas of `batch.hex`.
fn deltas() -> [Delta; 3] {
    [
        Delta { demand: 512, ..delta(0, HASH, 3) },
        Delta { earmarked: Some(0), level: Some(-70), ..delta(258, 1, -1) },
        Delta { demand: u32::MAX, shift: 40, level: Some(0), ..delta(65_534, u64::MAX, 1_000_000) },
    ]
}

#[test]
fn a_hello_has_the_bytes_of_its_vector() {
    let vector = bytes(HELLO);
    assert_eq!(written(|out| write_hello(out, &hello()).unwrap()), vector);
    let PeerFrame::Hello(read) = frame(&vector) else { panic!("no hello") };
    assert_eq!(read, hello());
}

#[test]
fn an_answer_has_the_bytes_of_its_vector() {
    let vector = bytes(ANSWER);
    assert_eq!(written(|out| write_answer(out, &answer()).unwrap()), vector);
    let PeerFrame::Answer(read) = frame(&vector) else { panic!("no answer") };
    assert_eq!(read, answer());
}

#[test]
fn the_end_of_a_handshake_has_the_bytes_of_its_vector() {
    let vector = bytes(DONE);
    let done = Done { cursor: Cursor { incarnation: 1_000, next: 5_000_000_000 } };
    assert_eq!(written(|out| write_done(out, done)), vector);
    let PeerFrame::Done(read) = frame(&vector) else { panic!("no done") };
    assert_eq!(read, done);
}

#[test]
fn a_refusal_has_the_bytes_of_its_vector() {
    let vector = bytes(REFUSED);
    assert_eq!(
        written(|out| write_refused(out, RefusalReason::Secret, "another secret", None)),
        vector
    );
    let PeerFrame::Refused(read) = frame(&vector) else { panic!("no refusal") };
    assert_eq!((read.refusal, read.text.as_str()), (RefusalReason::Secret, "another secret"));
}

#[test]
fn a_batch_has_the_bytes_of_its_vector() {
    let vector = bytes(BATCH);
    let batch = written(|out| {
        let mut writer = BatchWriter::new(out, 41, NOW_NS);
        assert_eq!(writer.spends(&deltas()), 3);
        writer.finish();
    });
    assert_eq!(batch, vector);
    let PeerFrame::Batch(read) = frame(&vector) else { panic!("no batch") };
    assert_eq!((read.seq, read.skipped, read.deltas(NOW_NS).len()), (41, 0, 3));
    assert_eq!(read.deltas(NOW_NS).collect::<Vec<_>>(), deltas());
}

#[test]
fn sections_of_a_later_version_are_skipped_and_counted() {
    let vector = bytes(BATCH_OF_LATER_VERSION);
    let PeerFrame::Batch(read) = frame(&vector) else { panic!("no batch") };
    let BatchFrame { seq, skipped, .. } = read;
    assert_eq!((seq, skipped), (44, 2));
    let expected = [delta(1, 2, 2), Delta { earmarked: Some(0), ..delta(3, 4, 5) }];
    assert_eq!(read.deltas(NOW_NS).len(), 2);
    assert_eq!(read.deltas(NOW_NS).collect::<Vec<_>>(), expected);
}

#[test]
fn a_batch_of_windows_and_logs_has_the_bytes_of_its_vector() {
    let vector = bytes(BATCH_TIMED);
    let timed = |when: When, delta: Delta| Delta { when, ..delta };
    let later = When::Window { start_ms: 1_700_000_100_000, length_ms: 60_000 };
    // The writer groups mixed deltas by section and keeps the order within each.
    let [level, old, new, log_old, log_new] = [
        delta(0, HASH, 2),
        timed(MINUTE, Delta { demand: 256, ..delta(1, 2, 3) }),
        timed(later, delta(1, 2, 1)),
        timed(ago(1_500), delta(2, 3, 5)),
        timed(ago(0), delta(2, 3, 1)),
    ];
    let batch = written(|out| {
        let mut writer = BatchWriter::new(out, 45, NOW_NS);
        assert_eq!(writer.spends(&[log_old, old, level, log_new, new]), 5);
        writer.finish();
    });
    assert_eq!(batch, vector);
    let PeerFrame::Batch(read) = frame(&vector) else { panic!("no batch") };
    assert_eq!((read.seq, read.skipped, read.deltas(NOW_NS).len()), (45, 0, 5));
    let expected = [level, old, new, log_old, log_new];
    assert_eq!(read.deltas(NOW_NS).collect::<Vec<_>>(), expected);
}

#[test]
fn a_time_travels_as_an_age_in_whole_milliseconds() {
    let written_at = |ns: u64| {
        written(|out| {
            let mut writer = BatchWriter::new(out, 1, NOW_NS);
            assert_eq!(writer.spends(&[Delta { when: When::At { ns }, ..delta(1, 2, 3) }]), 1);
            writer.finish();
        })
    };
    let read_at = |bytes: &[u8], now_ns: u64| {
        let PeerFrame::Batch(read) = frame(bytes) else { panic!("no batch") };
        read.deltas(now_ns).next().unwrap().when
    };
    // Ages round down: 2,999,999 ns become 2 ms.
    let aged = written_at(NOW_NS - 2_999_999);
    assert_eq!(read_at(&aged, 7_000_000), When::At { ns: 5_000_000 });
    assert_eq!(read_at(&aged, 2_000_001), When::At { ns: 1 });
    assert_eq!(read_at(&aged, 1_000_000), When::At { ns: 0 }, "older than the reader's clock");
    // A time in the future has the age 0.
    assert_eq!(read_at(&written_at(NOW_NS + 1), 7), When::At { ns: 7 });
    let oldest = written_at(0);
    assert_eq!(read_at(&oldest, NOW_NS), When::At { ns: 0 });
}

#[test]
fn a_timed_snapshot_has_the_bytes_of_its_vector() {
    let vector = bytes(TIMED_SNAPSHOT);
    let timed =
        |when: When, snapshot_entry: SnapshotEntry| SnapshotEntry { when, ..snapshot_entry };
    let snapshot_entries = [
        timed(MINUTE, SnapshotEntry { others: 512, shift: 3, ..snapshot_entry(1, 2, 40, -2) }),
        timed(MINUTE_BEFORE, snapshot_entry(1, 2, 100, 0)),
        timed(ago(899_000), snapshot_entry(2, 3, 1, 0)),
        timed(ago(20), snapshot_entry(2, 3, 4, 1)),
    ];
    let bytes =
        written(|out| assert_eq!(write_timed_snapshot(out, 0, NOW_NS, &snapshot_entries), 4));
    assert_eq!(bytes, vector);
    let PeerFrame::TimedSnapshot(read) = frame(&vector) else { panic!("no timed snapshot") };
    assert_eq!((read.first, read.len()), (0, 4));
    assert_eq!(read.snapshot_entries(NOW_NS).collect::<Vec<_>>(), snapshot_entries);
}

#[test]
fn a_clock_has_the_bytes_of_its_vector() {
    assert_eq!(written(|out| write_clock(out, 1_700_000_000_000)), bytes(CLOCK));
    assert!(matches!(frame(&bytes(CLOCK)), PeerFrame::Clock { unix_ms: 1_700_000_000_000 }));
}

#[test]
fn a_stamp_has_the_bytes_of_its_vector() {
    assert_eq!(written(|out| write_stamp(out, 5_000_000_000)), bytes(STAMP));
    assert!(matches!(frame(&bytes(STAMP)), PeerFrame::Stamp { ns: 5_000_000_000 }));
}

#[test]
fn behind_has_the_bytes_of_its_vector() {
    assert_eq!(written(write_behind), bytes(BEHIND));
    assert!(matches!(frame(&bytes(BEHIND)), PeerFrame::Behind));
}

#[test]
fn a_load_has_the_bytes_of_its_vector() {
    let report = wire::peer::LoadReport { load: 300_000, capacity: 800_000, samples_plans: false };
    assert_eq!(written(|out| wire::peer::write_load(out, report)), bytes(LOAD));
    assert!(matches!(frame(&bytes(LOAD)), PeerFrame::Load(read) if read == report));
}

#[test]
fn lifetimes_have_the_bytes_of_their_vector() {
    let bucket = BucketId { rule_number: 3, hash: 0x0102_0304_0506_0708 };
    let lifetimes = [limiter::internals::BucketLifetime { bucket, seconds: 2 }];
    let write = |out: &mut Vec<u8>| assert_eq!(wire::peer::write_lifetimes(out, &lifetimes), 1);
    assert_eq!(written(write), bytes(LIFETIMES));
    assert!(matches!(frame(&bytes(LIFETIMES)), PeerFrame::Lifetimes(read) if read == lifetimes));
}

#[test]
fn a_resync_acknowledgement_has_the_bytes_of_its_vector() {
    assert_eq!(written(|out| write_resync_ack(out, 43)), bytes(RESYNC_ACK));
    assert!(matches!(frame(&bytes(RESYNC_ACK)), PeerFrame::ResyncAck { seq: 43 }));
}

#[test]
fn a_resync_frame_has_the_bytes_of_its_vector() {
    let vector = bytes(RESYNC);
    let resync = ResyncFrame { seq: 43, upto: 42 };
    assert_eq!(written(|out| write_resync(out, resync)), vector);
    assert!(matches!(frame(&vector), PeerFrame::Resync(read) if read == resync));
}

#[test]
fn the_end_of_a_membership_has_the_bytes_of_its_vectors() {
    assert_eq!(written(write_leave), bytes(LEAVE));
    assert!(matches!(frame(&bytes(LEAVE)), PeerFrame::Leave));
    assert_eq!(written(|out| write_forget(out, "edge-3").unwrap()), bytes(FORGET));
    assert!(matches!(frame(&bytes(FORGET)), PeerFrame::Forget { name: "edge-3" }));
}

#[test]
fn a_ping_has_the_bytes_of_its_vector() {
    assert_eq!(written(write_ping), bytes(PING));
    assert!(matches!(frame(&bytes(PING)), PeerFrame::Ping));
}

#[test]
fn every_vector_says_its_length_and_is_written_again_as_it_was_read() {
    for vector in WRITTEN {
        let vector = bytes(vector);
        assert_eq!(peer_frame_length(vector.first_chunk().unwrap()), Ok(vector.len()));
        assert_eq!(rewritten(&frame(&vector)), vector);
    }
}

#[test]
fn frames_are_appended_to_the_buffer() {
    for vector in WRITTEN {
        let vector = bytes(vector);
        let mut out = rewritten(&frame(&vector));
        let first = out.len();
        out.extend(rewritten(&frame(&vector)));
        assert_eq!(out[first..], vector);
    }
    let mut out = b"before".to_vec();
    BatchWriter::new(&mut out, 41, NOW_NS).finish();
    write_ping(&mut out);
    assert_eq!(out[..6], *b"before");
    assert_eq!(peer_frame_length(out[6..14].try_into().unwrap()), Ok(16));
    assert_eq!(out[22..], bytes(PING));
}

#[test]
fn members_are_sorted_and_deduplicated() {
    let shuffled = names(&["edge-3", "edge-1", "edge-2", "edge-3"]);
    let hello = Hello { members: shuffled, ..hello() };
    assert_eq!(written(|out| write_hello(out, &hello).unwrap()), bytes(HELLO));
}

#[test]
fn the_protocol_document_explains_every_byte_of_the_vectors_that_it_shows() {
    let document = include_str!("../../peer-protocol.md");
    for vector in [
        HELLO,
        BATCH,
        RESYNC,
        BATCH_TIMED,
        TIMED_SNAPSHOT,
        COMMANDS,
        LIMITS,
        PARAMETERS,
        MERGE_REPORT,
        MERGE_ROWS,
        MERGE_CHUNK,
    ] {
        let rows = vector.lines().skip(1).collect::<Vec<_>>().join("\n");
        assert!(document.contains(&rows), "crates/wire/peer-protocol.md lacks:\n{rows}");
    }
}

#[test]
fn the_protocol_document_lists_every_type_with_its_bound_and_every_refusal() {
    let document = include_str!("../../peer-protocol.md");
    for vector in WRITTEN {
        let frame_type = bytes(vector)[0];
        let is_accepted = |kib: u32| {
            let [a, b, c, d] = (kib << 10).to_le_bytes();
            peer_frame_length(&[frame_type, 0, 0, 0, a, b, c, d]).is_ok()
        };
        let kib = [4 << 10, 256, 1].into_iter().find(|kib| is_accepted(*kib)).unwrap();
        let bound = if kib == 4 << 10 { "4 MiB".to_owned() } else { format!("{kib} KiB") };
        let row = |line: &&str| line.starts_with(&format!("| `{frame_type:02x}` |"));
        let row = document.lines().find(row).unwrap();
        assert!(row.ends_with(&format!("| {bound} |")), "{row}");
    }
    for refusal in RefusalReason::ALL {
        let row = format!("| {} | `{}` |", refusal.to_u8(), refusal.as_str());
        assert!(document.contains(&row), "{row}");
    }
}

#[test]
fn a_query_is_written_and_read_up_to_its_bound() {
    use wire::peer::{QUERY_BODY_BYTES_MAX, QueryFrame, is_query, write_query};

    let reply = QueryFrame { is_reply: true, id: 7, body: b"{}" };
    assert_eq!(written(|out| write_query(out, reply).unwrap()), bytes(QUERY));
    assert!(is_query(&bytes(QUERY)) && !is_query(&bytes(PING)));
    let body = vec![1; QUERY_BODY_BYTES_MAX + 1];
    assert!(write_query(&mut Vec::new(), QueryFrame { body: &body, ..reply }).is_err());
    let largest = QueryFrame { is_reply: false, id: u64::MAX, body: &body[1..] };
    let encoded = written(|out| write_query(out, largest).unwrap());
    assert!(matches!(frame(&encoded), PeerFrame::Query(read) if read == largest));
}

#[test]
fn operator_commands_are_written_and_read() {
    let of = |target, version, effect| OperatorCommand { target, version, effect };
    let ban = |subject| CommandTarget::Ban(subject);
    let commands = [
        of(
            ban(Subject::Key(b"alice".to_vec())),
            1 << 16,
            Some(CommandEffect { for_ns: Some(1_000_000_000), parameters: None }),
        ),
        of(ban(Subject::Network("10.0.0.0/8".parse().unwrap())), (1 << 16) + 1, None),
        of(
            CommandTarget::Override { rule: 1, hash: 2 },
            (1 << 16) + 2,
            Some(CommandEffect {
                for_ns: None,
                parameters: Some((
                    b"bob".to_vec(),
                    KeyParameters::Level { count: 5, period_ns: 1_000, burst: 10 },
                )),
            }),
        ),
    ];
    assert_eq!(written(|out| assert_eq!(write_commands(out, &commands), 3)), bytes(COMMANDS));
    let PeerFrame::Commands(read) = frame(&bytes(COMMANDS)) else { panic!("no commands") };
    assert_eq!(read, commands);
    // The reader skips entries of unknown kinds, and trailing fields of known ones.
    let mut later = bytes(COMMANDS);
    later.extend([3, 0, 9]);
    later[8] = 4;
    later[10] += 1;
    later.insert(10 + 18, 7);
    let frame_of = crate::with_fixed_length(later);
    let PeerFrame::Commands(read) = frame(&frame_of) else { panic!("no commands") };
    assert_eq!(read, commands);
}

#[test]
fn changed_limits_and_parameters_are_written_and_read() {
    let limit = LimitParameters { id: 42, burst: 10, per_ns: 1, per_unit: 1_000_000_000 };
    assert_eq!(written(|out| write_limits(out, 4_097, true, &[limit])), bytes(LIMITS));
    let PeerFrame::Limits(read) = frame(&bytes(LIMITS)) else { panic!("no limits") };
    assert_eq!((read.first, read.is_last, &read.limits[..]), (4_097, true, &[limit][..]));
    let terms = Terms { rate: Rate { count: 30, period_ns: 60_000_000_000 }, burst: 15 };
    assert_eq!(written(|out| assert_eq!(write_terms(out, &[(17, terms)]), 1)), bytes(PARAMETERS));
    let PeerFrame::Terms(read) = frame(&bytes(PARAMETERS)) else { panic!("no parameters") };
    assert_eq!(read.terms, [(17, terms)]);
}

#[test]
fn the_steps_of_a_merge_are_written_and_read() {
    use limiter::internals::{ChunkScope, OriginVersion, TailRow};
    use wire::peer::{MergeStep, write_merge};
    let at_ns = NOW_NS - 20_000_000;
    let changes = vec![(5, OriginVersion { seen: 300, dropped: 0, active_ns: at_ns })];
    let (bucket, when) = (BucketId { rule_number: 3, hash: 17 }, When::Untimed);
    let chunk = MergeStep::Chunk {
        parts: 0..1_024,
        changes: Vec::new(),
        scope: ChunkScope::All,
        is_requested: true,
    };
    for (vector, step) in [
        (MERGE_REPORT, MergeStep::Report { changes, retain_until_ns: NOW_NS + 1_000_000_000 }),
        (
            MERGE_ROWS,
            MergeStep::Rows(vec![TailRow {
                origin: 5,
                position: 7,
                bucket,
                units: 2,
                when,
                at_ns,
            }]),
        ),
        (MERGE_CHUNK, chunk),
    ] {
        let vector = bytes(vector);
        assert_eq!(written(|out| write_merge(out, NOW_NS, &step)), vector);
        let PeerFrame::Merge(read) = frame(&vector) else { panic!("no merge") };
        assert_eq!(read.step(NOW_NS), step);
    }
}
