//! Counts the calls that `[ban]` denies, by caller and by entry.

use std::cmp::Reverse;

use compact::{CompactSort, SortedMap};
use config::NetworkLines;
use limiter::internals::MatchedBan;
use limiter::{Network, Plan};
use serde::Serialize;

use super::Denials;
use super::report::{KeyReport, NS_PER_MS, most_denied};
use crate::compare::trace::{Masks, TraceCall, printable_excerpt};

/// The calls that `[ban]` has denied.
#[derive(Debug, Serialize)]
pub struct BansReport {
    /// The number of calls.
    pub denied: u64,
    /// Unix time of the first denial, in milliseconds.
    pub first_denied_unix_ms: u64,
    /// Addresses and keys with at least one denial.
    pub denied_keys: u64,
    /// Denials of further callers, which were too many to track individually.
    pub denied_others: u64,
    /// The callers with the most denials: the address for a banned network, and otherwise the key.
    pub most_denied: Vec<KeyReport>,
    /// The banned networks that have denied a call, the most frequent first.
    pub networks: Vec<BannedNetworkReport>,
}

/// The denials by one banned network.
#[derive(Clone, Debug, Serialize)]
pub struct BannedNetworkReport {
    /// The network or address.
    pub network: String,
    /// The list's file and the line in it, as `blocked.txt:7`, if it comes from one.
    pub line: Option<String>,
    /// The number of denials.
    pub denied: u64,
    /// The address of the first caller.
    pub example: String,
}

/// The list of bans bounds the memory for the networks.
#[derive(Debug)]
pub(super) struct BanCounts {
    lines: NetworkLines,
    denied: u64,
    callers: Option<Denials>,
    networks: SortedMap<Network, BannedNetworkReport>,
}

impl BanCounts {
    pub(super) fn new(lines: NetworkLines) -> Self {
        Self { lines, denied: 0, callers: None, networks: SortedMap::new() }
    }

    /// Counts that `ban` has denied `call`. `pairs` is as in [`Denials::add`].
    pub(super) fn handle_denial(
        &mut self,
        ban: MatchedBan,
        call: &TraceCall,
        (plan, masks): (&Plan, &Masks),
        pairs: &mut usize,
    ) {
        self.denied += 1;
        let caller = match ban.network {
            Some(_) => call.address.clone(),
            None => masks.shown_caller(plan, call),
        };
        let first = || Denials { first_unix_ns: call.unix_ns, ..Denials::default() };
        self.callers.get_or_insert_with(first).add(caller, call.unix_ns, pairs);
        let Some(network) = ban.network else { return };
        let report = self.networks.entry(network).or_insert_with(|| BannedNetworkReport {
            network: network.to_string(),
            line: self.lines.find(network).map(ToString::to_string),
            denied: 0,
            example: printable_excerpt(&String::from_utf8_lossy(&call.address)),
        });
        report.denied += 1;
    }

    /// Lists up to `keys` callers. `None` means that no ban has denied a call.
    pub(super) fn to_report(&self, keys: usize) -> Option<BansReport> {
        let callers = self.callers.as_ref()?;
        let mut networks: Vec<_> = self.networks.values().cloned().collect();
        networks.compact_sort_by_key(|it| Reverse(it.denied));
        Some(BansReport {
            denied: self.denied,
            first_denied_unix_ms: callers.first_unix_ns / NS_PER_MS,
            denied_keys: callers.keys.len() as u64,
            denied_others: callers.untracked,
            most_denied: most_denied(callers, keys),
            networks,
        })
    }
}
