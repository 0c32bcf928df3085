//! Decides which rules this node *fetches*, and from which peer. A fetch is a comparison of only
//! some rules.
//!
//! A node counts a batch as seen even if it lacks some of its rules. No vector therefore shows that
//! it lacks the usage of a rule that it gains later. It asks every peer that has the rule, because
//! any of them may just have gained it too.

use compact::SortedSet;
use limiter::internals::Members;

use crate::link::limits::{LimitTables, RuleMap};
use crate::link::membership::{Membership, PerLink};

/// The rules to fetch, by rule number.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    /// The rules that this node has gained, until it has asked all members.
    gained: SortedSet<u16>,
    links: PerLink<FetchLink>,
}

#[derive(Debug, Default)]
struct FetchLink {
    due: SortedSet<u16>,
    /// The rules of the open request.
    asked: SortedSet<u16>,
    /// The rules that were fetched under another quota than the peer's, which may have had no room
    /// for their usage. They are due again once the quotas are equal.
    differing: SortedSet<u16>,
    /// The rules that were equal until the peer changed them. It has listed the buckets that its
    /// change affects, and sends them once this node has followed.
    ahead: SortedSet<u16>,
    /// Whether the last request was incomplete. The next one waits for a review.
    is_resting: bool,
}

impl Fetches {
    pub(super) fn add_link(&mut self, limits: &LimitTables, peer: u8) {
        let due = &self.gained & &limits.rule_map(peer).shared();
        self.links.insert(peer, FetchLink { due, ..FetchLink::default() });
    }

    pub(super) fn remove_links(&mut self, peers: Members) {
        self.links.remove(peers);
    }

    /// Fetches `rules` from each member that has them, also from one that is missing now.
    pub(crate) fn add_gained(&mut self, limits: &LimitTables, rules: &SortedSet<u16>) {
        self.gained.extend(rules);
        for (peer, link) in self.links.iter_mut() {
            link.due.extend(rules & &limits.rule_map(peer).shared());
        }
    }

    /// Fetches `rules` from the peers that already have their new quotas. This node's former quotas
    /// may have refilled what those peers still count. A peer that is only ahead in a rollout needs
    /// no fetch, which would move every key of the rule.
    pub(crate) fn add_changed(&mut self, limits: &LimitTables, rules: &SortedSet<u16>) {
        for (peer, link) in self.links.iter_mut() {
            let rule_map = limits.rule_map(peer);
            link.due.extend(&(rules - &link.ahead) & &rule_map.equal());
            // If this node has changed a rule in another way, the peer's list no longer covers it.
            link.ahead = &(&link.ahead - rules) & &rule_map.differing_rules();
        }
    }

    /// Handles a reload of `peer`, whose rules `were_equal` to this node's before it.
    pub(crate) fn handle_peer_reload(
        &mut self,
        limits: &LimitTables,
        peer: u8,
        were_equal: &SortedSet<u16>,
    ) {
        let link = &mut self.links[peer];
        link.ahead = &(&link.ahead | were_equal) & &limits.rule_map(peer).differing_rules();
    }

    /// Finds the fetches that are due again. Call this once per report.
    pub(crate) fn review(&mut self, members: &Membership, limits: &LimitTables) {
        for (peer, link) in self.links.iter_mut() {
            link.is_resting = false;
            if !link.differing.is_empty() {
                let equal = limits.rule_map(peer).equal();
                link.due.extend(link.differing.iter().filter(|rule| equal.contains(rule)));
                link.differing.retain(|rule| !equal.contains(rule));
            }
        }
        if members.reaches_all() && self.pending().next().is_none() {
            self.gained.clear();
        }
    }

    /// Returns the rules that a linked peer has yet to deliver. Some may repeat.
    pub(crate) fn pending(&self) -> impl Iterator<Item = u16> {
        self.links.iter().flat_map(|(_, link)| link.due.iter().chain(&link.asked)).copied()
    }

    /// Returns the peers that could be asked next. One fetch runs at a time.
    pub(super) fn due(&self) -> Members {
        if self.links.iter().any(|(_, link)| !link.asked.is_empty()) {
            return Members::EMPTY;
        }
        self.links.select(|link| !link.due.is_empty() && !link.is_resting)
    }

    /// Returns the rules for a request to `peer`.
    pub(super) fn begin(&mut self, peer: u8, rule_map: &RuleMap) -> Vec<u16> {
        let link = &mut self.links[peer];
        link.asked = std::mem::take(&mut link.due);
        link.differing.extend(&link.asked & &rule_map.differing_rules());
        link.asked.iter().copied().collect()
    }

    /// Handles the end of any request to `peer`.
    pub(super) fn finish(&mut self, peer: u8, is_complete: bool) {
        let link = &mut self.links[peer];
        let asked = std::mem::take(&mut link.asked);
        if !is_complete && !asked.is_empty() {
            link.due.extend(asked);
            link.is_resting = true;
        }
    }
}
