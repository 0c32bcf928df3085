//! Every decodable peer frame survives a round trip through the encoder.
//!
//! The fuzzer rarely guesses a correct length field. The target therefore tries each input twice:
//! as a whole frame, and as a frame type followed by a payload.
#![no_main]

use limiter::internals::{Delta, SnapshotEntry, When};
use rlnode_fuzz::fuzz_target;
use wire::peer::{
    BatchWriter, PeerDecoded, PeerFrame, decode_peer, peer_frame_length, write_answer,
    write_behind, write_clock, write_commands, write_done, write_forget, write_hello, write_leave,
    write_ledger_step, write_lifetimes, write_limits, write_load, write_ping, write_receipts,
    write_refused, write_resync, write_resync_ack, write_stamp, write_terms, write_timed_snapshot,
};

/// The time of encoding and decoding. It is a whole number of milliseconds, so an age that is
/// clamped to it survives the round trip.
const NOW_NS: u64 = 1_000_000_000_000_000_000;

fuzz_target!(|bytes: &[u8]| {
    check(bytes);
    if let [frame_type, payload @ ..] = bytes {
        let length = u32::try_from(8 + payload.len()).expect("an input is short");
        let header = [&[*frame_type, 0, 0, 0], &length.to_le_bytes()[..]].concat();
        check(&[&header, payload].concat());
    }
});

fn check(bytes: &[u8]) {
    let Ok(PeerDecoded::Frame(frame)) = decode_peer(bytes) else {
        return;
    };
    // The writer reserves the largest size for each entry, so it may split a longer list.
    if matches!(frame, PeerFrame::Reservations(_)) && bytes.len() > 4_096 {
        return;
    }
    let header = bytes.first_chunk().expect("a frame has a header");
    assert_eq!(peer_frame_length(header), Ok(bytes.len()));
    let written = rewritten(&frame);
    // A record may end after its returner, but the writer always adds the count of amendments.
    let records = match &frame {
        PeerFrame::Reservations(it) => it.clone().records(NOW_NS),
        _ => Vec::new(),
    };
    let counts = records.iter().filter(|it| it.booking.returner != 0 && it.amendments.is_empty());
    assert!(written.len() <= bytes.len() + counts.count());
    let again = match decode_peer(&written) {
        Ok(PeerDecoded::Frame(again)) => again,
        other => panic!("the encoded frame decodes as {other:?}"),
    };
    assert_eq!(describe(&frame), describe(&again));
    assert_eq!(rewritten(&again), written);
}

/// Encodes the frame again.
fn rewritten(frame: &PeerFrame<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut written = Ok(());
    match frame {
        PeerFrame::Hello(hello) => written = write_hello(&mut out, hello),
        PeerFrame::Answer(answer) => written = write_answer(&mut out, answer),
        PeerFrame::Done(done) => write_done(&mut out, *done),
        PeerFrame::Refused(refused) => {
            write_refused(&mut out, refused.refusal, &refused.text, refused.node.as_deref());
        }
        PeerFrame::Batch(batch) => {
            let deltas: Vec<Delta> = batch.deltas(NOW_NS).collect();
            let mut writer = BatchWriter::new(&mut out, batch.seq, NOW_NS);
            assert_eq!(writer.spends(&deltas), deltas.len());
            writer.finish();
        }
        PeerFrame::Receipts(frame) => write_receipts(&mut out, frame.next, frame.receipts()),
        PeerFrame::Resync(resync) => write_resync(&mut out, *resync),
        PeerFrame::ResyncAck { seq } => write_resync_ack(&mut out, *seq),
        PeerFrame::Leave => write_leave(&mut out),
        PeerFrame::Forget { name } => written = write_forget(&mut out, name),
        PeerFrame::Ping => write_ping(&mut out),
        PeerFrame::TimedSnapshot(timed) => {
            let snapshot_entries: Vec<SnapshotEntry> = timed.snapshot_entries(NOW_NS).collect();
            let count = write_timed_snapshot(&mut out, timed.first, NOW_NS, &snapshot_entries);
            assert_eq!(count, snapshot_entries.len());
        }
        PeerFrame::Limits(it) => write_limits(&mut out, it.first, it.is_last, &it.limits),
        PeerFrame::Terms(it) => assert_eq!(write_terms(&mut out, &it.terms), it.terms.len()),
        PeerFrame::Commands(commands) => {
            assert_eq!(write_commands(&mut out, commands), commands.len())
        }
        PeerFrame::Merge(frame) => wire::peer::write_merge(&mut out, NOW_NS, &frame.step(NOW_NS)),
        PeerFrame::Reservations(frame) => {
            // In the middle of the clock's range, no time saturates.
            let records = frame.clone().records(1 << 63);
            assert_eq!(write_ledger_step(&mut out, frame.step, 1 << 63, &records), records.len());
        }
        PeerFrame::Exact(message) => written = wire::peer::write_exact(&mut out, message),
        PeerFrame::Query(query) => written = wire::peer::write_query(&mut out, *query),
        PeerFrame::Behind => write_behind(&mut out),
        PeerFrame::Stamp { ns } => write_stamp(&mut out, *ns),
        PeerFrame::Clock { unix_ms } => write_clock(&mut out, *unix_ms),
        PeerFrame::Lifetimes(it) => assert_eq!(write_lifetimes(&mut out, it), it.len()),
        PeerFrame::Load(report) => write_load(&mut out, *report),
    }
    written.expect("a decoded frame is within its bounds");
    out
}

/// Renders a frame for comparison, without the count of skipped batch sections. The deltas of a
/// batch keep their order only within each kind, so they are grouped by kind.
fn describe(frame: &PeerFrame<'_>) -> String {
    match frame {
        PeerFrame::Batch(batch) => {
            let mut deltas: Vec<Delta> = batch.deltas(NOW_NS).collect();
            assert_eq!(deltas.len(), batch.deltas(NOW_NS).len());
            deltas.sort_by_key(|delta| match delta.when {
                When::Untimed => 0,
                When::Window { .. } => 1,
                When::At { .. } => 2,
            });
            format!("batch {} {deltas:?}", batch.seq)
        }
        PeerFrame::Receipts(it) => {
            format!("receipts {} {:?}", it.next, it.receipts().collect::<Vec<_>>())
        }
        PeerFrame::TimedSnapshot(timed) => {
            let snapshot_entries: Vec<SnapshotEntry> = timed.snapshot_entries(NOW_NS).collect();
            assert_eq!(snapshot_entries.len(), timed.len());
            format!("timed snapshot {} {snapshot_entries:?}", timed.first)
        }
        PeerFrame::Merge(frame) => format!("{:?}", frame.step(NOW_NS)),
        other => format!("{other:?}"),
    }
}
