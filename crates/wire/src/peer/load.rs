//! The frame from which members compute the weight of their samples.

use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed};
use crate::cursor::ByteReader;

/// What a member that samples reports in each sync round. Both rates are per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadReport {
    /// Its samples, each times its weight.
    pub load: u64,
    /// The deltas that it can send and apply, or 0 unless it needs the cluster to sample.
    pub capacity: u64,
    /// Whether it finds that the keys on named plans alone overload the members.
    pub samples_plans: bool,
}

/// Appends a load frame.
pub fn write_load(out: &mut Vec<u8>, report: LoadReport) {
    let mut frame = PeerFrameWriter::new(out, FrameType::Load);
    frame.out().extend_from_slice(&report.load.to_le_bytes());
    frame.out().extend_from_slice(&report.capacity.to_le_bytes());
    frame.out().extend(report.samples_plans.then_some(1));
    frame.finish();
}

pub(super) fn read(payload: &[u8]) -> Result<LoadReport, PayloadError> {
    let mut cursor = ByteReader::new(payload);
    let load = cursor.u64().ok_or(PayloadError::Malformed)?;
    let capacity = cursor.u64().ok_or(PayloadError::Malformed)?;
    let samples_plans = match cursor.u8() {
        None => false,
        Some(1) => true,
        Some(_) => return Err(PayloadError::Malformed),
    };
    ensure_consumed(&cursor)?;
    Ok(LoadReport { load, capacity, samples_plans })
}
