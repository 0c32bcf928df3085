//! Starts a `rateguard` node and detects when its cluster has formed.

use std::time::Duration;

use rateguard::{Guard, Stats};

use crate::cli::Cli;

/// How often to poll the node's state: a quarter of its protocol period.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Starts the node in the current runtime. Other settings keep the crate's defaults, for the
/// reasons in `README.md`.
///
/// # Errors
/// Fails if a value is outside the crate's range, or the gossip address is in use.
pub(crate) fn start(cli: &Cli) -> Result<Guard, rateguard::Error> {
    let mut builder = Guard::builder()
        .bind(cli.gossip.to_string())
        .advertise(cli.advertised().to_string())
        .seeds(cli.peers.iter().map(ToString::to_string))
        .limit(cli.rate);
    if let Some(burst) = cli.burst {
        builder = builder.burst(burst);
    }
    builder.spawn()
}

/// Waits until this node has joined and has heard from its `members - 1` peers.
pub(crate) async fn formed(guard: &Guard, members: usize) {
    let mut looks = tokio::time::interval(LOOK_EVERY);
    loop {
        looks.tick().await;
        if has_formed(&guard.stats(), members) {
            return;
        }
    }
}

/// Whether the node counts all members and applies the full limit. A *learning* node has joined but
/// has not yet heard from every peer, so it keeps every key at the floor rate.
fn has_formed(stats: &Stats, members: usize) -> bool {
    let has_begun = stats.since_last_round.is_some();
    has_begun
        && stats.cluster_size >= members
        && stats.suspects == 0
        && !stats.joining
        && !stats.learning
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_has_formed_when_everybody_was_heard() {
        let mut stats = Stats::default();
        stats.cluster_size = 3;
        assert!(!has_formed(&stats, 3), "no round has run");
        stats.since_last_round = Some(Duration::ZERO);
        assert!(has_formed(&stats, 3));
        assert!(!has_formed(&stats, 4), "one is missing");
        for hold in [
            |stats: &mut Stats| stats.joining = true,
            |stats: &mut Stats| stats.learning = true,
            |stats: &mut Stats| stats.suspects = 1,
        ] {
            let mut held = stats.clone();
            hold(&mut held);
            assert!(!has_formed(&held, 3), "{held:?}");
        }
    }
}
