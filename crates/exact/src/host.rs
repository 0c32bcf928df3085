//! What a node gives this crate: its limiter, clocks, links, disk and settings.

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use limiter::Limiter;

/// The surroundings of one member.
pub trait Host: Debug + Send + Sync {
    /// The member's limiter.
    fn limiter(&self) -> &Limiter;

    /// The limiter's monotonic clock, in nanoseconds. The leader places stored usage on it, so it must
    /// start later than the oldest usage that counts.
    fn now_ns(&self) -> u64;

    /// Unix time, in nanoseconds.
    fn unix_ns(&self) -> u64;

    /// A number that no other node or process is likely to get.
    fn random(&self) -> u64;

    /// Sends `message` to `peer`. `false` means that it certainly does not arrive.
    fn send(&self, peer: &str, message: &[u8]) -> bool;

    /// Sends `message` to all peers.
    fn broadcast(&self, message: &[u8]);

    /// Creates the folder if it is missing, and locks it until the result is dropped.
    fn open_folder(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn Folder>>>;
}

/// A voter's folder. A change has reached the disk once its call has succeeded.
pub trait Folder: Debug + Send + Sync {
    /// Reads the file `name`. A missing one is empty.
    fn read(&self, name: &'static str) -> BoxFuture<'static, io::Result<Bytes>>;

    /// Replaces the file `name`. After a crash it has either its old content, or `content`.
    fn replace(&self, name: &'static str, content: Bytes) -> BoxFuture<'static, io::Result<()>>;

    /// Writes `bytes` at `offset` of a file that this handle has replaced. Zeros may follow them.
    fn write(
        &self,
        name: &'static str,
        offset: u64,
        bytes: Bytes,
    ) -> BoxFuture<'static, io::Result<()>>;
}

/// The settings that a reload can change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The names of the voters.
    pub voters: Vec<String>,
    /// The folder of this node, if it is one of them.
    pub dir: PathBuf,
    /// The bound on the table of usage that this node applies as the leader.
    pub table_bytes_max: u64,
}

impl Settings {
    /// Returns whether `node` is a voter.
    pub fn has_voter(&self, node: &str) -> bool {
        self.voters.iter().any(|voter| voter == node)
    }
}
