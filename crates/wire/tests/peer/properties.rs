//! Property tests: frames round-trip, and no input makes a decoder panic.

use limiter::internals::{BucketId, Delta, MEMBERS_MAX, SnapshotEntry, When};
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use wire::peer::{
    BatchWriter, Cursor, Done, Hello, HelloAnswer, HelloOrigin, LimitParameters, PeerFrame,
    RefusalReason, ResyncFrame, peer_frame_length, write_answer, write_done, write_forget,
    write_hello, write_refused, write_resync, write_resync_ack, write_timed_snapshot,
};

use crate::{NOW_NS, ago, exhaust, frame, framed};

/// Generates numbers of every encoded size. Uniform ones would almost all be long.
fn number() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0u32..64).prop_map(|(number, shift)| number >> shift)
}

fn signed() -> impl Strategy<Value = i64> {
    (any::<i64>(), 0u32..64).prop_map(|(number, shift)| number >> shift)
}

/// A node's name; a character may take four bytes.
fn name() -> impl Strategy<Value = String> {
    "\\PC{1,63}"
}

fn text() -> impl Strategy<Value = String> {
    "\\PC{0,63}"
}

fn bucket() -> impl Strategy<Value = BucketId> {
    (any::<u16>(), any::<u64>()).prop_map(|(rule_number, hash)| BucketId { rule_number, hash })
}

fn demand() -> impl Strategy<Value = (u32, u8)> {
    (any::<u32>(), 0u32..32, 0u8..=wire::peer::SHIFT_MAX)
        .prop_map(|(demand, less, shift)| (demand >> less, shift))
}

fn delta() -> impl Strategy<Value = Delta> {
    let earmarked = proptest::option::of(prop_oneof![0..2_u64, any::<u64>()]);
    (bucket(), signed(), demand(), earmarked, proptest::option::of(signed())).prop_map(
        |(bucket, spent, (demand, shift), earmarked, level)| {
            let shift = if demand == 0 { 0 } else { shift };
            Delta { bucket, spent, demand, shift, earmarked, level, when: When::Untimed }
        },
    )
}

fn snapshot_entry() -> impl Strategy<Value = SnapshotEntry> {
    (bucket(), signed(), signed(), demand()).prop_map(
        |(bucket, missing, unreplicated, (others, shift))| SnapshotEntry {
            bucket,
            missing,
            unreplicated,
            others,
            shift,
            when: When::Untimed,
        },
    )
}

/// Any time, in whole milliseconds before now.
fn when() -> impl Strategy<Value = When> {
    let window =
        (number(), number()).prop_map(|(start_ms, length_ms)| When::Window { start_ms, length_ms });
    prop_oneof![Just(When::Untimed), window, (0..NOW_NS / 1_000_000).prop_map(ago)]
}

/// Draws from few buckets, so that adjacent entries often share one.
fn one_of_few() -> impl Strategy<Value = BucketId> {
    (0u16..2, 0u64..2).prop_map(|(rule_number, hash)| BucketId { rule_number, hash })
}

fn members() -> impl Strategy<Value = Vec<String>> {
    btree_set(name(), 0..6).prop_map(|names| names.into_iter().collect())
}

fn size() -> impl Strategy<Value = u32> {
    0..=u32::try_from(MEMBERS_MAX).unwrap()
}

fn cursor() -> impl Strategy<Value = Cursor> {
    (number(), number()).prop_map(|(incarnation, next)| Cursor { incarnation, next })
}

fn limit() -> impl Strategy<Value = LimitParameters> {
    (number(), number(), number(), number())
        .prop_map(|(id, burst, per_ns, per_unit)| LimitParameters { id, burst, per_ns, per_unit })
}

fn hello() -> impl Strategy<Value = Hello> {
    let who = (text(), text(), name(), 1..=u64::MAX);
    let what = (any::<bool>(), members(), number(), vec(limit(), 0..20), any::<[u8; 16]>());
    let origin = proptest::option::of((number(), number(), any::<bool>()));
    ((any::<u16>(), any::<u16>()), number(), who, what, number(), size(), origin).prop_map(
        |((one, other), capabilities, who, what, unix_ms, size, origin)| {
            let (cluster, region, node, incarnation) = who;
            let (synced, members, members_version, limits, digest) = what;
            Hello {
                protocol_min: one.min(other),
                protocol_max: one.max(other),
                capabilities,
                cluster,
                region,
                node,
                incarnation,
                synced,
                members,
                members_version,
                limits,
                digest,
                unix_ms,
                size,
                origin: origin.map(|(folder, cluster_age_ms, has_stored)| HelloOrigin {
                    folder,
                    cluster_age_ms,
                    has_stored,
                }),
            }
        },
    )
}

/// Returns the frame that `write` appends, after checking the length in its header.
fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    assert_eq!(peer_frame_length(out.first_chunk().unwrap()), Ok(out.len()));
    out
}

proptest! {
    #[test]
    fn hellos_round_trip(hello in hello()) {
        let bytes = written(|out| write_hello(out, &hello).unwrap());
        let PeerFrame::Hello(read) = frame(&bytes) else { panic!("no hello") };
        prop_assert_eq!(read, hello);
    }

    #[test]
    fn answers_round_trip(hello in hello(), cursor in cursor()) {
        let answer = HelloAnswer { hello, cursor };
        let bytes = written(|out| write_answer(out, &answer).unwrap());
        let PeerFrame::Answer(read) = frame(&bytes) else { panic!("no answer") };
        prop_assert_eq!(read, answer);
    }

    #[test]
    fn ends_of_handshakes_round_trip(cursor in cursor()) {
        let bytes = written(|out| write_done(out, Done { cursor }));
        let PeerFrame::Done(read) = frame(&bytes) else { panic!("no done") };
        prop_assert_eq!(read.cursor, cursor);
    }

    #[test]
    fn refusals_round_trip(
        number: u8,
        text in text(),
        node in proptest::option::of("[a-z]{1,255}"),
    ) {
        let reason = RefusalReason::from_u8(number);
        let bytes = written(|out| write_refused(out, reason, &text, node.as_deref()));
        let PeerFrame::Refused(read) = frame(&bytes) else { panic!("no refusal") };
        prop_assert_eq!((read.refusal.to_u8(), read.text, read.node), (number, text, node));
    }

    #[test]
    fn batches_round_trip(seq: u64, deltas in vec(delta(), 0..300)) {
        let bytes = written(|out| {
            let mut writer = BatchWriter::new(out, seq, NOW_NS);
            assert_eq!(writer.spends(&deltas), deltas.len());
            writer.finish();
        });
        let PeerFrame::Batch(read) = frame(&bytes) else { panic!("no batch") };
        prop_assert_eq!((read.seq, read.skipped), (seq, 0));
        prop_assert_eq!(read.deltas(NOW_NS).len(), deltas.len());
        prop_assert_eq!(read.deltas(NOW_NS).collect::<Vec<_>>(), deltas);
    }

    #[test]
    fn batches_of_every_kind_keep_the_order_of_each(
        seq: u64,
        deltas in vec((delta(), when()).prop_map(|(delta, when)| Delta { when, ..delta }), 0..300),
    ) {
        let bytes = written(|out| {
            let mut writer = BatchWriter::new(out, seq, NOW_NS);
            assert_eq!(writer.spends(&deltas), deltas.len());
            writer.finish();
        });
        let PeerFrame::Batch(read) = frame(&bytes) else { panic!("no batch") };
        let of = |kind: u8| move |delta: &Delta| match delta.when {
            When::Untimed => kind == 0,
            When::Window { .. } => kind == 1,
            When::At { .. } => kind == 2,
        };
        let mut expected = Vec::new();
        for kind in 0..3 {
            expected.extend(deltas.iter().copied().filter(of(kind)));
        }
        prop_assert_eq!((read.seq, read.skipped), (seq, 0));
        prop_assert_eq!(read.deltas(NOW_NS).len(), deltas.len());
        prop_assert_eq!(read.deltas(NOW_NS).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn timed_frames_round_trip(
        number: u64,
        snapshot_entries in vec((one_of_few(), snapshot_entry(), when()), 0..300),
    ) {
        let snapshot_entries: Vec<_> = snapshot_entries
            .into_iter()
            .map(|(bucket, snapshot_entry, when)| SnapshotEntry { bucket, when, ..snapshot_entry })
            .collect();
        let bytes = written(|out| {
            assert_eq!(write_timed_snapshot(out, number, NOW_NS, &snapshot_entries), snapshot_entries.len());
        });
        let PeerFrame::TimedSnapshot(read) = frame(&bytes) else { panic!("no timed snapshot") };
        prop_assert_eq!((read.first, read.len()), (number, snapshot_entries.len()));
        prop_assert_eq!(read.snapshot_entries(NOW_NS).collect::<Vec<_>>(), snapshot_entries);
    }

    #[test]
    fn resync_frames_round_trip(seq: u64, upto: u64) {
        let resync = ResyncFrame { seq, upto };
        let bytes = written(|out| write_resync(out, resync));
        let PeerFrame::Resync(read) = frame(&bytes) else { panic!("no resync frame") };
        prop_assert_eq!(read, resync);
        let bytes = written(|out| write_resync_ack(out, seq));
        let PeerFrame::ResyncAck { seq: read } = frame(&bytes) else { panic!("no acknowledgement") };
        prop_assert_eq!(read, seq);
    }

    #[test]
    fn forget_frames_round_trip(name in name()) {
        let bytes = written(|out| write_forget(out, &name).unwrap());
        let PeerFrame::Forget { name: read } = frame(&bytes) else { panic!("no name") };
        prop_assert_eq!(read, name);
    }

    #[test]
    fn any_payload_after_a_valid_header_is_read_without_panic(
        frame_type in prop_oneof![1u8..=4, 0x80u8..=0x8b],
        payload in vec(prop_oneof![0u8..20, 0xf8u8..=0xff, any::<u8>()], 0..600),
    ) {
        exhaust(&framed(frame_type, &payload));
    }

    #[test]
    fn any_bytes_are_read_without_panic(bytes in vec(any::<u8>(), 0..40)) {
        exhaust(&bytes);
        if let Some(header) = bytes.first_chunk() {
            prop_assert!(peer_frame_length(header).unwrap_or(8) >= 8);
        }
    }
}
