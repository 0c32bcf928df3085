//! Keeps the usage of long limits, the bans, the key overrides and the reservations in a folder.
//!
//! | module | responsibility |
//! |---|---|
//! | `recovery` | what a start loads |
//! | `writer` | what to write, and when to remove old files |
//! | `pending` | the frames that wait for the disk |
//! | `folder` | the files |
//! | `frame` | the format |

mod folder;
mod frame;
mod pending;
mod recovery;
#[cfg(test)]
mod tests;
mod writer;

pub use folder::{JournalDisk, JournalFolder};
pub use frame::{FrameHead, UsageIdentity, frames};
pub use pending::JournalInput;
pub use recovery::{JournalIndex, Recovered};
pub use writer::{JournalWriter, track};
