//! Records the usage that a node admits. The laboratory analyses the files.
//!
//! The [`recorder`] queues spends on the deciding threads and never blocks. The [`writer`] thread
//! stores them in [`files`]. [`record`] and [`block`] define the format, which
//! this crate's `audit-format.md` documents for other readers.

pub mod block;
pub mod files;
pub mod record;
pub mod recorder;
pub mod writer;

pub use recorder::AuditHandle;
pub use writer::AuditError;
