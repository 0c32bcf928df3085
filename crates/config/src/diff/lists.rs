//! Finds the entries that a list gains and loses.
//!
//! One entry that matches half of the internet can hide among thousands, so the widest come first.

use compact::{CompactSort, SortedMap, SortedSet};
use limiter::internals::{CountedEvent, MatchEntry, Rule, unknown_variant};
use limiter::{Network, Plan, Selector, Subject};

use super::{Baseline, selector_of};
use crate::file::{Config, LiveSettings};
use crate::syntax::error::quoted;
use crate::table::selector::key_fields;

/// The entries that one change names. The rest are only counted.
const NAMED_MAX: usize = 5;

/// The entries that one list gains, or those that it loses.
#[derive(Debug)]
pub struct ListChange<'p> {
    setting: String,
    verb: &'static str,
    count: usize,
    widest: Vec<Entry<'p>>,
    secrecy: Secrecy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Secrecy {
    #[default]
    Public,
    Keys,
    Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Entry<'p> {
    Network(Network),
    Endpoint(&'p str),
    Value(MatchEntry<'p>),
    Key(Vec<u8>),
}

#[derive(Default)]
struct List<'p> {
    entries: SortedSet<Entry<'p>>,
    secrecy: Secrecy,
}

#[derive(Default)]
pub(super) struct Lists<'p> {
    by_setting: SortedMap<String, List<'p>>,
    are_conditions: bool,
}

impl ListChange<'_> {
    /// Puts the change into words. They have keys only if `show_keys`, and never a credential.
    pub fn describe(&self, show_keys: bool) -> String {
        let Self { setting, verb, count, .. } = self;
        let allowed = if show_keys { Secrecy::Keys } else { Secrecy::Public };
        let (shown, hidden): (Vec<_>, Vec<_>) =
            self.widest.iter().partition(|it| it.secrecy(self.secrecy) <= allowed);
        let noun = if *count == 1 { "entry" } else { "entries" };
        let mut text = format!("`{setting}` {verb} {count} {noun}");
        if !shown.is_empty() {
            let names: Vec<_> = shown.iter().map(|it| it.to_text()).collect();
            text += &format!(": {}", names.join(", "));
            if shown.len() < *count {
                text += &format!(" and {} more", count - shown.len());
            }
        }
        if !hidden.is_empty() {
            text += match self.secrecy {
                Secrecy::Credentials => " (credentials stay hidden)",
                Secrecy::Public | Secrecy::Keys => " (--show-keys names those that may be keys)",
            };
        }
        text
    }
}

impl Entry<'_> {
    /// Is smaller for an entry that is likely to match more callers.
    fn narrowness(&self) -> (bool, usize) {
        let fixed_len = |text: &str| text.bytes().filter(|byte| *byte != b'*').count();
        match self {
            // A caller has 32 bits in IPv4, and 64 in IPv6.
            Self::Network(it) if it.address.is_ipv4() => (false, 2 * usize::from(it.prefix)),
            Self::Network(it) => (false, it.prefix.into()),
            Self::Endpoint(it) => {
                let path = it.split_once(' ').map_or(*it, |(_, path)| path);
                (!path.contains(['*', '{']), fixed_len(path))
            }
            Self::Value(it) => (!it.is_word && !it.text.contains('*'), fixed_len(it.text)),
            Self::Key(_) => (true, 0),
        }
    }

    fn secrecy(&self, of_list: Secrecy) -> Secrecy {
        match self {
            Self::Network(it) if it.prefix < if it.address.is_ipv4() { 32 } else { 128 } => {
                Secrecy::Public
            }
            Self::Value(it) if it.text.trim_matches('*').is_empty() => Secrecy::Public,
            // A literal value may be a token, whatever its header is called.
            Self::Value(it) if !it.is_word && !it.text.contains('*') => of_list.max(Secrecy::Keys),
            _ => of_list,
        }
    }

    fn to_text(&self) -> String {
        match self {
            Self::Network(it) => quoted(&it.to_string()),
            Self::Value(it) if it.is_word => format!("the word {}", quoted(it.text)),
            Self::Value(MatchEntry { text, .. }) | Self::Endpoint(text) => quoted(text),
            Self::Key(it) => quoted(&String::from_utf8_lossy(it)),
        }
    }
}

/// The changes to the lists outside of limits.
pub(super) fn global_changes(old: Baseline<'_>, new: &Config) -> Vec<ListChange<'static>> {
    Lists::of_file(old.plan, old.live).changes_to(&Lists::of_file(&new.plan, &new.live))
}

impl<'p> Lists<'p> {
    /// The lists in the conditions and in the `count` of `rule`.
    pub(super) fn of_rule(plan: &'p Plan, rule: &'p Rule) -> Self {
        let mut lists = Self { are_conditions: true, ..Self::default() };
        lists.add_selector("", selector_of(plan, rule), plan, rule);
        if rule.at().override_index.is_none()
            && let Some(CountedEvent::Response { selector, .. }) = rule.counted_event()
        {
            lists.add_selector("count.", selector, plan, rule);
        }
        lists
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn of_file(plan: &Plan, live: &LiveSettings) -> Self {
        let mut lists = Self::default();
        let of_keys = secrecy_of_keys(plan.is_secret(Selector::KEY));
        let limiter::internals::Lists { allow, ban } = plan.lists();
        for (table, subjects) in [("allow", allow), ("ban", ban)] {
            let mut keys = Vec::new();
            let mut networks = Vec::new();
            for subject in subjects {
                match subject {
                    Subject::Key(it) => keys.push(Entry::Key(it)),
                    Subject::Network(it) => networks.push(Entry::Network(it)),
                    _ => unknown_variant(),
                }
            }
            lists.add(format!("{table}.keys"), of_keys, keys);
            lists.add(format!("{table}.ips"), Secrecy::Keys, networks);
        }
        let proxies = live.request.trusted_proxies.networks().iter().copied().map(Entry::Network);
        lists.add("request.trusted_proxies".into(), Secrecy::Public, proxies);
        lists
    }

    fn add_selector(&mut self, prefix: &str, selector: &'p Selector, plan: &Plan, rule: &Rule) {
        let endpoints = selector.endpoints().map(Entry::Endpoint);
        self.add(format!("{prefix}endpoint"), Secrecy::Public, endpoints);
        self.add(format!("{prefix}ips"), Secrecy::Keys, selector.networks().map(Entry::Network));
        let keys = selector.keys().iter().cloned().map(Entry::Key);
        self.add(format!("{prefix}keys"), secrecy_of_keys(plan.counts_by_secret(rule)), keys);
        let limit = &plan.limits()[rule.at().limit];
        for (name, entries) in selector.match_lists() {
            let is_key = name == Selector::KEY || key_fields(limit.key()).any(|it| it == name);
            let secrecy = match plan.is_secret(name) || is_key {
                true => secrecy_of_keys(plan.is_secret(name)),
                false => Secrecy::Public,
            };
            let entries = entries.into_iter().map(Entry::Value);
            self.add(format!("{prefix}match.{name}"), secrecy, entries);
        }
    }

    fn add(
        &mut self,
        name: String,
        secrecy: Secrecy,
        entries: impl IntoIterator<Item = Entry<'p>>,
    ) {
        self.by_setting.insert(name, List { entries: entries.into_iter().collect(), secrecy });
    }

    pub(super) fn changes_to(&self, new: &Self) -> Vec<ListChange<'p>> {
        let none = List::default();
        let mut changes = Vec::new();
        for setting in self.by_setting.keys().chain(new.by_setting.keys()).collect::<SortedSet<_>>()
        {
            let [before, after] = [self, new].map(|it| it.by_setting.get(setting).unwrap_or(&none));
            // A condition without entries matches everything.
            let is_absent = |list: &List<'_>| new.are_conditions && list.entries.is_empty();
            let gains = if is_absent(before) { "becomes a condition, with" } else { "gains" };
            let loses =
                if is_absent(after) { "is no longer a condition, and had" } else { "loses" };
            for (verb, with, without) in [(gains, after, before), (loses, before, after)] {
                let mut entries: Vec<_> = with.entries.difference(&without.entries).collect();
                if entries.is_empty() {
                    continue;
                }
                entries.compact_sort_by_key(|it| it.narrowness());
                changes.push(ListChange {
                    setting: setting.clone(),
                    verb,
                    count: entries.len(),
                    widest: entries.into_iter().take(NAMED_MAX).cloned().collect(),
                    secrecy: before.secrecy.max(after.secrecy),
                });
            }
        }
        changes
    }
}

fn secrecy_of_keys(are_credentials: bool) -> Secrecy {
    if are_credentials { Secrecy::Credentials } else { Secrecy::Keys }
}
