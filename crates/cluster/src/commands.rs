//! Replicates bans and key overrides: all of them when a link begins, and then each change.
//!
//! Resets and grants change usage instead; see `usage::replication::returns`.

use limiter::internals::Members;
use wire::peer::write_commands;

use crate::context::NodeContext;
use crate::link::membership::{Membership, PerLink};
use crate::output::Channel;

/// The maximum number of commands per frame, so that one frame cannot delay a batch for long.
const FRAME_COMMANDS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct CommandFeed {
    /// The number of the last change that was sent to each peer.
    sent: PerLink<u64>,
}

impl CommandFeed {
    pub(crate) fn add_link(&mut self, peer: u8) {
        self.sent.insert(peer, 0);
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.sent.remove(peers);
    }

    /// Sends each peer the commands that it may lack. They must precede usage, because a key
    /// override determines how the peer counts that key.
    pub(crate) fn send_changes(&mut self, cx: &mut NodeContext, members: &Membership) {
        let latest = cx.limiter.command_changes();
        for (peer, sent) in self.sent.iter_mut() {
            while *sent < latest {
                let (commands, next) =
                    cx.limiter.commands_since(cx.now_ns, *sent, FRAME_COMMANDS_MAX);
                cx.outbox.send_list(
                    members.link(peer).id,
                    Channel::Ordered,
                    &commands,
                    write_commands,
                );
                cx.counts.commands_sent += commands.len() as u64;
                *sent = next;
            }
        }
    }
}
