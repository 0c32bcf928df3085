//! Records the usage that a node admits. The laboratory analyses the files.
//!
//! The [`recorder`] queues spends on the deciding threads and never blocks. The [`writer`] thread
//! stores them in [`files`]. [`record`] and [`block`] define the format, which
//! `docs/tools/audit.md` documents for other readers.

pub mod block;
pub mod files;
pub mod record;
pub mod recorder;
pub mod session;
pub mod writer;

use std::path::PathBuf;

pub use recorder::{AuditHandle, KeySample};
pub use writer::AuditError;

/// The `[audit]` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditSettings {
    /// Folder of the files.
    pub dir: PathBuf,
    /// Which keys are recorded.
    pub sample: KeySample,
    /// Maximum total size of this node's files, from [`MAX_BYTES_MIN`] to [`MAX_BYTES_MAX`].
    pub max_bytes: u64,
}

/// By default, the node records one key in this many.
pub const DEFAULT_SAMPLE: u32 = 64;
/// The sparsest sample: one key in this many.
pub const SAMPLE_MAX: u32 = 1_000_000;
/// The default of `max_bytes`.
pub const DEFAULT_MAX_BYTES: u64 = 64 << 20;
/// The smallest `max_bytes`: eight files of a few thousand spends each.
pub const MAX_BYTES_MIN: u64 = 1 << 20;
/// The largest `max_bytes`: every spend of a busy node for days.
pub const MAX_BYTES_MAX: u64 = 64 << 30;
