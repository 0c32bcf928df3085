//! Tests each bound of the peer frames at its value and above.

use limiter::internals::{Delta, MEMBERS_MAX, SnapshotEntry, When};
use wire::peer::{
    BATCH_BYTES_MAX, BATCH_DELTAS_MAX, BatchWriter, Hello, LIMITS_MAX, LimitParameters,
    PEER_FRAME_BYTES_MAX, PEER_NAME_BYTES_MAX, PeerFrame, PeerFrameError, PeerWriteError,
    REFUSED_TEXT_BYTES_MAX, RefusalReason, SHIFT_MAX, SMALL_FRAME_BYTES_MAX, SNAPSHOT_ENTRIES_MAX,
    decode_peer, peer_frame_length, write_forget, write_hello, write_refused, write_timed_snapshot,
};

use crate::{
    MINUTE, NOW_NS, ago, bucket, delta, fault, frame, framed, hello, snapshot_entry,
    with_fixed_length,
};

/// The longest name, ending in `index`.
fn longest_name(index: usize) -> String {
    format!("{index:0>PEER_NAME_BYTES_MAX$}")
}

fn longest_names(count: usize) -> Vec<String> {
    (0..count).map(longest_name).collect()
}

/// Returns the longest untimed delta without reserved units.
fn longest_delta() -> Delta {
    Delta {
        demand: u32::MAX,
        shift: SHIFT_MAX,
        earmarked: Some(0),
        level: Some(i64::MIN),
        ..delta(u16::MAX, u64::MAX, i64::MIN)
    }
}

/// Encodes a 256-byte string for a control message.
fn too_long_text() -> Vec<u8> {
    [&[0xfb, 0, 1][..], &[b'a'; 256]].concat()
}

#[test]
fn a_frame_has_at_most_the_length_of_its_type() {
    let bounds = [
        (0x80, PEER_FRAME_BYTES_MAX),
        (0x81, PEER_FRAME_BYTES_MAX),
        (0x84, BATCH_BYTES_MAX),
        (0x86, SMALL_FRAME_BYTES_MAX),
        (0x03, BATCH_BYTES_MAX),
        (0x01, SMALL_FRAME_BYTES_MAX),
        (0x04, SMALL_FRAME_BYTES_MAX),
        (0x82, SMALL_FRAME_BYTES_MAX),
        (0x83, SMALL_FRAME_BYTES_MAX),
        (0x87, SMALL_FRAME_BYTES_MAX),
        (0x8a, SMALL_FRAME_BYTES_MAX),
        (0x8b, SMALL_FRAME_BYTES_MAX),
        // A type of a later version, which may be skipped.
        (0x7f, BATCH_BYTES_MAX),
    ];
    for (frame_type, bytes_max) in bounds {
        let header = |length: usize| {
            let length = u32::try_from(length).unwrap();
            let [a, b, c, d] = length.to_le_bytes();
            (peer_frame_length(&[frame_type, 0, 0, 0, a, b, c, d]), length)
        };
        assert_eq!(header(8).0, Ok(8));
        assert_eq!(header(bytes_max).0, Ok(bytes_max));
        for length in [bytes_max + 1, 0xffff_ffff] {
            let (refused, length) = header(length);
            assert_eq!(refused, Err(PeerFrameError::TooLarge { frame_type, length }));
        }
        assert_eq!(header(7).0, Err(PeerFrameError::Length(7)));
    }
}

#[test]
fn the_longest_hello_fits() {
    let limits =
        vec![
            LimitParameters { id: u64::MAX, burst: 1 << 62, per_ns: 1 << 61, per_unit: 1 << 60 };
            LIMITS_MAX
        ];
    let longest = Hello {
        cluster: longest_name(1),
        region: longest_name(2),
        node: longest_name(3),
        members: longest_names(MEMBERS_MAX),
        limits,
        size: 64,
        ..hello()
    };
    let mut out = Vec::new();
    write_hello(&mut out, &longest).unwrap();
    let PeerFrame::Hello(read) = frame(&out) else { panic!("no hello") };
    assert_eq!(read, longest);
}

#[test]
fn a_hello_out_of_bounds_is_not_written() {
    let long = longest_name(0) + "a";
    let refused = [
        (Hello { cluster: long.clone(), ..hello() }, PeerWriteError::Name),
        (Hello { region: long.clone(), ..hello() }, PeerWriteError::Name),
        (Hello { node: long.clone(), ..hello() }, PeerWriteError::Name),
        (Hello { node: String::new(), ..hello() }, PeerWriteError::Name),
        (Hello { members: vec![long], ..hello() }, PeerWriteError::Name),
        (Hello { members: vec![String::new()], ..hello() }, PeerWriteError::Name),
        (Hello { members: longest_names(65), ..hello() }, PeerWriteError::TooMany),
        (
            Hello { limits: vec![LimitParameters::default(); LIMITS_MAX + 1], ..hello() },
            PeerWriteError::TooMany,
        ),
        (Hello { incarnation: 0, ..hello() }, PeerWriteError::Number),
        (Hello { size: 65, ..hello() }, PeerWriteError::Number),
        (Hello { protocol_min: 2, ..hello() }, PeerWriteError::Number),
    ];
    for (hello, error) in refused {
        let mut out = b"before".to_vec();
        assert_eq!(write_hello(&mut out, &hello), Err(error));
        assert_eq!(out, b"before");
    }
}

#[test]
fn a_control_message_out_of_bounds_is_rejected() {
    let text = too_long_text();
    let hello = PeerFrameError::Bound(0x80);
    for names_before in 0..3 {
        let mut bytes = vec![1, 1, 0];
        bytes.resize(3 + names_before, 0);
        bytes.extend_from_slice(&text);
        bytes.resize(bytes.len() + 40, 1);
        let mut whole = framed(0x80, &bytes);
        // Make the fields after the name valid, so that only the name can fail.
        whole.truncate(8 + 3 + names_before + text.len());
        for _ in names_before..2 {
            whole.extend_from_slice(&[1, b'a']);
        }
        whole.extend_from_slice(&[1, 1, 0, 0, 0]);
        whole.extend_from_slice(&[0; 16]);
        whole.extend_from_slice(&[0, 0]);
        assert_eq!(fault(&with_fixed_length(whole)), hello, "{names_before} names before");
    }

    let members = [&[1, 1, 0, 0, 0, 1, b'a', 1, 1, 65][..], &[0; 200]].concat();
    assert_eq!(fault(&framed(0x80, &members)), hello);
    let limits = [&[1, 1, 0, 0, 0, 1, b'a', 1, 1, 0, 0][..], &[0xfc, 0, 0, 1, 0], &[0; 300_000]];
    assert_eq!(fault(&framed(0x80, &limits.concat())), hello);
    let text_of_refusal = [&[1, 0xfb, 1, 1][..], &[b'a'; 257]].concat();
    assert_eq!(fault(&framed(0x83, &text_of_refusal)), PeerFrameError::Bound(0x83));
    assert_eq!(fault(&framed(0x8b, &text)), PeerFrameError::Bound(0x8b));
    assert_eq!(fault(&framed(0x8b, &[0])), PeerFrameError::Bound(0x8b));
    let claim = [1, 0xfd, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    assert!(decode_peer(&framed(0x83, &claim)).is_err());
}

#[test]
fn a_long_refusal_text_is_truncated_at_a_character_boundary() {
    let cases = [
        ("a".repeat(256), 256),
        ("a".repeat(300), 256),
        ("a".to_owned() + &"\u{e9}".repeat(200), 255),
    ];
    for (text, kept) in cases {
        let mut out = Vec::new();
        write_refused(&mut out, RefusalReason::Busy, &text, None);
        let PeerFrame::Refused(read) = frame(&out) else { panic!("no refusal") };
        assert_eq!(read.text, text[..kept]);
        assert!(kept <= REFUSED_TEXT_BYTES_MAX);
    }
}

#[test]
fn the_name_in_a_forget_frame_is_bounded() {
    let mut out = Vec::new();
    write_forget(&mut out, &longest_name(0)).unwrap();
    assert!(matches!(frame(&out), PeerFrame::Forget { name } if name == longest_name(0)));
    out.clear();
    for name in [String::new(), longest_name(0) + "a"] {
        assert_eq!(write_forget(&mut out, &name), Err(PeerWriteError::Name));
    }
    assert_eq!(out, b"");
}

/// Splits `deltas` into batches, and returns the delta count and size of each.
fn batches(deltas: &[Delta]) -> Vec<(usize, usize)> {
    let mut frames = Vec::new();
    let mut rest = deltas;
    while !rest.is_empty() {
        let mut out = Vec::new();
        let mut writer = BatchWriter::new(&mut out, 1, NOW_NS);
        let taken = writer.spends(rest);
        assert_eq!(writer.spends(&rest[taken..]), 0, "a full batch stays full");
        writer.finish();
        let PeerFrame::Batch(read) = frame(&out) else { panic!("no batch") };
        assert!(read.deltas(NOW_NS).eq(rest[..taken].iter().copied()));
        frames.push((taken, out.len()));
        rest = &rest[taken..];
    }
    frames
}

#[test]
fn a_batch_takes_as_many_deltas_as_fit_and_the_next_the_others() {
    // A delta takes 37 bytes. The header, sequence number, section header and count take up to 24.
    let most = (BATCH_BYTES_MAX - 24) / 37;
    let frames = batches(&vec![longest_delta(); 2 * most + 5]);
    let taken: Vec<_> = frames.iter().map(|(taken, _)| *taken).collect();
    assert_eq!(taken, [most, most, 5]);
    for (_, bytes) in &frames[..2] {
        assert!((BATCH_BYTES_MAX - 37 - 1..=BATCH_BYTES_MAX).contains(bytes), "{bytes}");
    }

    let shortest = batches(&vec![delta(1, 2, 3); 50_000]);
    assert_eq!(shortest[0].0, (BATCH_BYTES_MAX - 24) / 12);
    assert_eq!(shortest.iter().map(|(taken, _)| taken).sum::<usize>(), 50_000);
}

/// The window with the longest encoding.
const LONGEST_WINDOW: When = When::Window { start_ms: u64::MAX, length_ms: u64::MAX };

#[test]
fn a_batch_of_every_kind_takes_as_many_deltas_as_fit_and_no_delta_is_left_out() {
    let kinds = [When::Untimed, LONGEST_WINDOW, ago(1 << 39), MINUTE, ago(0)];
    let deltas: Vec<Delta> = (0..20_000u64)
        .map(|hash| {
            let when = kinds[usize::try_from(hash % 5).unwrap()];
            Delta { bucket: bucket(7, hash), when, ..longest_delta() }
        })
        .collect();
    let mut rest = &deltas[..];
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let mut out = Vec::new();
        let mut writer = BatchWriter::new(&mut out, 1, NOW_NS);
        let taken = writer.spends(rest);
        writer.finish();
        let PeerFrame::Batch(read) = frame(&out) else { panic!("no batch") };
        let mut decoded: Vec<_> = read.deltas(NOW_NS).collect();
        decoded.sort_by_key(|delta| delta.bucket);
        assert!(decoded.iter().eq(&rest[..taken]), "the first are taken");
        frames.push(out.len());
        rest = &rest[taken..];
    }
    let (last, full) = frames.split_last().unwrap();
    // The longest delta has 57 bytes, and the three sections reserve 8 bytes each.
    assert!(full.iter().all(|bytes| (BATCH_BYTES_MAX - 57 - 6..=BATCH_BYTES_MAX).contains(bytes)));
    assert!(full.len() > 2 && *last <= BATCH_BYTES_MAX, "{frames:?}");
}

#[test]
fn the_maximum_number_of_deltas_always_fits_in_a_batch() {
    let longest = Delta { earmarked: Some(u64::MAX), when: LONGEST_WINDOW, ..longest_delta() };
    let mut out = Vec::new();
    let mut writer = BatchWriter::new(&mut out, 1, NOW_NS);
    // The space of one more delta covers the headers of the two other sections.
    assert!(writer.spends(&vec![longest; 2 * BATCH_DELTAS_MAX]) > BATCH_DELTAS_MAX);
    writer.finish();
}

#[test]
fn a_timed_snapshot_takes_as_many_frames_as_it_needs() {
    let longest = |hash: u64| SnapshotEntry {
        others: u32::MAX,
        shift: SHIFT_MAX,
        when: LONGEST_WINDOW,
        ..snapshot_entry(u16::MAX, hash, i64::MIN, i64::MIN)
    };
    let snapshot_entries: Vec<SnapshotEntry> = (0..5_000).map(longest).collect();
    let mut out = Vec::new();
    let taken = write_timed_snapshot(&mut out, 9, NOW_NS, &snapshot_entries);
    // A state takes 57 bytes. The header, first hash and count take 19.
    assert_eq!(taken, (BATCH_BYTES_MAX - 19) / 57);
    assert!(out.len() <= BATCH_BYTES_MAX);
    let PeerFrame::TimedSnapshot(read) = frame(&out) else { panic!("no timed snapshot") };
    assert!(read.snapshot_entries(NOW_NS).eq(snapshot_entries[..taken].iter().copied()));

    // A log's entries share their slot and hash, so the longest log fits in one frame.
    let log: Vec<SnapshotEntry> = (0..limiter::internals::LOG_MAX)
        .map(|age| SnapshotEntry { when: ago(900_000 - age), ..snapshot_entry(1, 2, 1, 0) })
        .collect();
    out.clear();
    assert_eq!(write_timed_snapshot(&mut out, 9, NOW_NS, &log), log.len());
    assert!(out.len() < 64 << 10, "{}", out.len());

    let short = vec![snapshot_entry(1, 2, 0, 0); SNAPSHOT_ENTRIES_MAX + 1];
    out.clear();
    assert_eq!(write_timed_snapshot(&mut out, 9, NOW_NS, &short), SNAPSHOT_ENTRIES_MAX);
    let payload = [&[0; 8][..], &[0x81, 0x80, 4], &[0; 3 * 65_537]].concat();
    assert_eq!(fault(&framed(0x03, &payload)), PeerFrameError::Bound(0x03));

    assert_eq!(write_timed_snapshot(&mut out, 9, NOW_NS, &[]), 0);
}

#[test]
fn a_batch_may_take_deltas_in_several_calls() {
    let mut out = Vec::new();
    let mut writer = BatchWriter::new(&mut out, 5, NOW_NS);
    assert_eq!(writer.spends(&[]), 0);
    assert_eq!(writer.spends(&[delta(1, 2, 3)]), 1);
    assert_eq!(writer.spends(&[delta(4, 5, 6), longest_delta()]), 2);
    writer.finish();
    let PeerFrame::Batch(read) = frame(&out) else { panic!("no batch") };
    let expected = [delta(1, 2, 3), delta(4, 5, 6), longest_delta()];
    assert_eq!(read.deltas(NOW_NS).len(), 3);
    assert!(read.deltas(NOW_NS).eq(expected));
}
