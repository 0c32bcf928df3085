//! Tests peer frames through the public API: vectors, bounds, invalid input and properties.

#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod bounds;
mod faults;
mod other_codec;
mod properties;
mod reservations;
mod saved_commands;
mod vectors;

use limiter::internals::{BucketId, Delta, SnapshotEntry, When};
use wire::peer::{
    BatchWriter, Hello, LimitParameters, PeerDecoded, PeerFrame, PeerFrameError, decode_peer,
    write_answer, write_behind, write_clock, write_commands, write_done, write_forget, write_hello,
    write_leave, write_ledger_step, write_limits, write_ping, write_receipts, write_refused,
    write_resync, write_resync_ack, write_stamp, write_terms, write_timed_snapshot,
};

/// The current time for writers and readers. It is a whole number of milliseconds, so that ages
/// which saturate at it still round-trip.
const NOW_NS: u64 = 1_000_000_000_000_000_000;

/// Decodes a frame that must be valid.
#[track_caller]
fn frame(bytes: &[u8]) -> PeerFrame<'_> {
    match decode_peer(bytes) {
        Ok(PeerDecoded::Frame(frame)) => frame,
        other => panic!("no frame: {other:?}"),
    }
}

/// Decodes a frame that must be invalid.
#[track_caller]
fn fault(bytes: &[u8]) -> PeerFrameError {
    match decode_peer(bytes) {
        Err(error) => error,
        Ok(read) => panic!("no fault: {read:?}"),
    }
}

/// Encodes a decoded frame again.
fn rewritten(frame: &PeerFrame<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    match frame {
        PeerFrame::Hello(hello) => write_hello(&mut out, hello).unwrap(),
        PeerFrame::Answer(answer) => write_answer(&mut out, answer).unwrap(),
        PeerFrame::Done(done) => write_done(&mut out, *done),
        PeerFrame::Refused(refused) => {
            write_refused(&mut out, refused.refusal, &refused.text, refused.node.as_deref());
        }
        PeerFrame::Batch(batch) => {
            let deltas: Vec<_> = batch.deltas(NOW_NS).collect();
            let mut writer = BatchWriter::new(&mut out, batch.seq, NOW_NS);
            assert_eq!(writer.spends(&deltas), deltas.len());
            writer.finish();
        }
        PeerFrame::Receipts(frame) => write_receipts(&mut out, frame.next, frame.receipts()),
        PeerFrame::Resync(resync) => write_resync(&mut out, *resync),
        PeerFrame::ResyncAck { seq } => write_resync_ack(&mut out, *seq),
        PeerFrame::Leave => write_leave(&mut out),
        PeerFrame::Forget { name } => write_forget(&mut out, name).unwrap(),
        PeerFrame::Ping => write_ping(&mut out),
        PeerFrame::TimedSnapshot(timed) => {
            let snapshot_entries: Vec<_> = timed.snapshot_entries(NOW_NS).collect();
            let written = write_timed_snapshot(&mut out, timed.first, NOW_NS, &snapshot_entries);
            assert_eq!(written, snapshot_entries.len());
        }
        PeerFrame::Limits(it) => write_limits(&mut out, it.first, it.is_last, &it.limits),
        PeerFrame::Terms(frame) => {
            assert_eq!(write_terms(&mut out, &frame.terms), frame.terms.len());
        }
        PeerFrame::Lifetimes(lifetimes) => {
            assert_eq!(wire::peer::write_lifetimes(&mut out, lifetimes), lifetimes.len());
        }
        PeerFrame::Commands(commands) => {
            assert_eq!(write_commands(&mut out, commands), commands.len());
        }
        PeerFrame::Reservations(frame) => {
            // In the middle of the clock's range, no time saturates.
            let records = frame.clone().records(1 << 63);
            assert_eq!(write_ledger_step(&mut out, frame.step, 1 << 63, &records), records.len());
        }
        PeerFrame::Merge(frame) => wire::peer::write_merge(&mut out, NOW_NS, &frame.step(NOW_NS)),
        PeerFrame::Exact(message) => wire::peer::write_exact(&mut out, message).unwrap(),
        PeerFrame::Query(query) => wire::peer::write_query(&mut out, *query).unwrap(),
        PeerFrame::Behind => write_behind(&mut out),
        PeerFrame::Stamp { ns } => write_stamp(&mut out, *ns),
        PeerFrame::Load(report) => wire::peer::write_load(&mut out, *report),
        PeerFrame::Clock { unix_ms } => write_clock(&mut out, *unix_ms),
    }
    out
}

/// Decodes `bytes` and drains every iterator.
fn exhaust(bytes: &[u8]) {
    match decode_peer(bytes) {
        Ok(PeerDecoded::Frame(PeerFrame::Batch(batch))) => {
            assert_eq!(batch.deltas(NOW_NS).count(), batch.deltas(NOW_NS).len());
        }
        Ok(PeerDecoded::Frame(PeerFrame::TimedSnapshot(timed))) => {
            assert_eq!(timed.snapshot_entries(NOW_NS).count(), timed.len());
        }
        Ok(_) | Err(_) => {}
    }
}

/// Prefixes `payload` with a valid header.
fn framed(frame_type: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(8 + payload.len()).unwrap().to_le_bytes();
    [&[frame_type, 0, 0, 0], &length[..], payload].concat()
}

/// Sets the header's length to the size of `bytes`.
fn with_fixed_length(mut bytes: Vec<u8>) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap().to_le_bytes();
    bytes[4..8].copy_from_slice(&length);
    bytes
}

/// The window that the vectors use.
const MINUTE: When = When::Window { start_ms: 1_700_000_040_000, length_ms: 60_000 };
/// The window before it.
const MINUTE_BEFORE: When = When::Window { start_ms: 1_699_999_980_000, length_ms: 60_000 };

/// The time `ms` before now.
fn ago(ms: u64) -> When {
    When::At { ns: NOW_NS - ms * 1_000_000 }
}

const HASH: u64 = 0x1122_3344_5566_7788;
const INCARNATION: u64 = 0x0102_0304_0506_0708;

fn bucket(rule_number: u16, hash: u64) -> BucketId {
    BucketId { rule_number, hash }
}

/// A delta without demand and level.
fn delta(rule_number: u16, hash: u64, spent: i64) -> Delta {
    let bucket = bucket(rule_number, hash);
    Delta { bucket, spent, demand: 0, shift: 0, earmarked: None, level: None, when: When::Untimed }
}

fn snapshot_entry(rule_number: u16, hash: u64, missing: i64, unreplicated: i64) -> SnapshotEntry {
    SnapshotEntry {
        bucket: bucket(rule_number, hash),
        missing,
        unreplicated,
        others: 0,
        shift: 0,
        when: When::Untimed,
    }
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Returns the message of `hello.hex`.
fn hello() -> Hello {
    Hello {
        protocol_min: 1,
        protocol_max: 1,
        capabilities: 0,
        cluster: "edge".to_owned(),
        region: "eu".to_owned(),
        node: "edge-1".to_owned(),
        incarnation: INCARNATION,
        synced: true,
        members: names(&["edge-1", "edge-2", "edge-3"]),
        members_version: 300,
        limits: vec![
            LimitParameters { id: HASH, burst: 100, per_ns: 1, per_unit: 100_000_000 },
            LimitParameters { id: 153, ..LimitParameters::default() },
        ],
        digest: std::array::from_fn(|index| u8::try_from(index).unwrap()),
        unix_ms: 1_700_000_000_000,
        size: 3,
        origin: None,
    }
}
