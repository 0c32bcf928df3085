//! Keeps the usage of long limits, the bans, the key overrides and the reservations in a folder.
//!
//! | module | responsibility |
//! |---|---|
//! | `recovery` | what a start loads |
//! | `standalone` | whether another secret would drop a standalone node's usage |
//! | `writer` | what to write, and when to remove old files |
//! | `pending` | the frames that wait for the disk |
//! | `folder` | the files |
//! | `frame` | the format |

mod folder;
mod frame;
mod pending;
mod recovery;
mod standalone;
#[cfg(test)]
mod tests;
mod writer;

pub use folder::{JournalDisk, JournalFolder};
pub use frame::{FrameHead, UsageIdentity, frames};
pub use pending::JournalInput;
pub use recovery::{JournalIndex, Recovered};
pub use standalone::StandaloneUsage;
pub use writer::{JournalWriter, track};
