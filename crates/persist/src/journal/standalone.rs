//! Finds what a standalone node has stored, without loading it or taking the folder from that node.

use limiter::internals::SavedBucket;
use wire::saved::read_saved;

use super::frame::{FrameContent, FrameHead, frames};
use crate::lists::{read_commands, read_foreign_commands};

/// What the files of a journal say of the standalone node that has written last.
#[derive(Clone, Copy, Default)]
pub struct StandaloneUsage {
    /// Its hash secret. `None` means that a member has written last, or nobody.
    pub secret: Option<[u8; 16]>,
    /// Whether it has stored usage or a command that another secret would drop.
    pub depends_on_secret: bool,
}

// The secret must not reach a log.
impl std::fmt::Debug for StandaloneUsage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StandaloneUsage").finish_non_exhaustive()
    }
}

impl StandaloneUsage {
    /// Reads one `file`. The files must come in the order of their names.
    pub fn add_file(&mut self, file: &[u8]) {
        for (offset, length, head) in frames(file) {
            if head.identity.secret != self.secret {
                *self = Self { secret: head.identity.secret, depends_on_secret: false };
            }
            if self.secret.is_some() && !self.depends_on_secret {
                self.depends_on_secret = depends_on_secret(&file[offset..offset + length]);
            }
        }
    }
}

fn depends_on_secret(frame: &[u8]) -> bool {
    let Some((head, payload)) = FrameHead::read(frame) else { return false };
    match head.content {
        FrameContent::Buckets => {
            read_saved(payload).is_some_and(|all| all.iter().any(SavedBucket::has_usage))
        }
        FrameContent::Commands => {
            let kept = read_foreign_commands(payload, 0);
            read_commands(payload, 0).zip(kept).is_some_and(|(all, kept)| kept.len() < all.len())
        }
        _ => false,
    }
}
