//! The audit metrics. A node without `[audit]` does not export them.

use std::sync::atomic::Ordering;

use prometheus_client::encoding::DescriptorEncoder;
use serving::disk::audit::recorder::AuditCounters;

use super::{Encoded, counter, counter_family, gauge};

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, counts: &AuditCounters) -> Encoded {
    let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    counter(encoder, "rlnode_audit_spends", "Usage records written", read(&counts.recorded))?;
    counter_family(
        encoder,
        "rlnode_audit_missing",
        "Usage records dropped, by reason",
        [
            ([("reason", "queue")], read(&counts.dropped)),
            ([("reason", "disk")], read(&counts.unwritten)),
        ],
    )?;
    counter(
        encoder,
        "rlnode_audit_failures",
        "Failures to open or write an audit file",
        read(&counts.failures),
    )?;
    counter(
        encoder,
        "rlnode_audit_removed_files",
        "Audit files removed to stay within the size limit",
        read(&counts.removed),
    )?;
    gauge(encoder, "rlnode_audit_bytes", "Total size of the audit files", read(&counts.bytes))
}
