//! The storage metrics. A node that stores nothing does not export them.

use prometheus_client::encoding::DescriptorEncoder;
use serving::disk::storage::StorageStatus;

use super::{Encoded, counter, gauge};

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, status: &StorageStatus) -> Encoded {
    let counters = [
        ("rlnode_storage_written_bytes", "Bytes written to the journal", status.written_bytes),
        ("rlnode_storage_failures", "Failures to open or write the journal", status.failures),
        (
            "rlnode_storage_damaged_files",
            "Journal files that the start could not load completely",
            status.damaged_files,
        ),
        (
            "rlnode_storage_dropped",
            "Stored records that did not fit into the memory at the start",
            status.dropped,
        ),
    ];
    counters.into_iter().try_for_each(|(name, help, count)| counter(encoder, name, help, count))?;
    gauge(encoder, "rlnode_storage_bytes", "Total size of the journal", status.bytes)?;
    gauge(
        encoder,
        "rlnode_storage_last_success_timestamp_seconds",
        "Unix time at which the journal was last up to date",
        status.saved_at_ms / 1_000,
    )
}
