//! Tells which of two rules of a limit decides, without a request.

use std::cmp::Reverse;

use super::matcher::{Matcher, Rank};

/// The range of a rule's rank. The entry that matches in a list of networks or endpoints affects it.
#[derive(Clone, Copy, Debug)]
pub struct Precedence {
    lowest: (bool, Option<u8>, Rank),
    highest: (bool, Option<u8>, Rank),
    position: Reverse<usize>,
}

impl Precedence {
    /// Returns whether this rule wins for every request that both match.
    pub fn always_beats(&self, other: &Self) -> bool {
        (self.lowest, self.position) > (other.highest, other.position)
    }
}

impl Matcher {
    pub(crate) fn precedence(&self, index: usize) -> Precedence {
        let rule = &self.rules[index];
        let networks = rule.networks.iter().flat_map(|list| list.iter());
        let prefixes = networks.map(|network| network.prefix);
        let endpoints = rule.endpoints.iter().flat_map(|list| list.values().copied());
        let endpoint = endpoints.fold(rule.rank.endpoint, Ord::max);
        Precedence {
            lowest: (rule.rank.keys, prefixes.clone().min(), rule.rank),
            highest: (rule.rank.keys, prefixes.max(), Rank { endpoint, ..rule.rank }),
            position: Reverse(index),
        }
    }
}
