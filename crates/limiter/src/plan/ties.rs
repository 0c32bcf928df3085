//! Finds the overrides of one limit that could tie, without comparing each with all others.
//!
//! Only [plain](Conditions::is_plain) overrides take part. Others may tie, because some text matches
//! almost any two patterns, such as `*bot*` and `*spider*`.
//!
//! Two overrides of equal rank tie if they share a key or network where they list any, and agree in
//! each [`Slot`] that both fill. Each of those tests has an index, and the most selective one gives
//! the candidates.

use compact::{SortedMap, SortedSet};
use hashbrown::HashMap;
use smallvec::SmallVec;

use super::matching::{Conditions, PathPattern, Pattern, Rank, Segment};
use crate::model::{Network, Networks};

/// The earlier overrides of a limit. Each number is an index into `seen`.
#[derive(Default)]
pub(super) struct TieDetector {
    pub(super) seen: Vec<Conditions>,
    groups: SortedMap<(Rank, bool), SortedMap<Vec<Slot>, Group>>,
    by_key: HashMap<Vec<u8>, Vec<usize>>,
    /// By the id of a list of networks.
    by_list: HashMap<usize, Vec<usize>>,
    /// The ids of the lists that have each network, for the first `indexed_len` overrides.
    lists_of: HashMap<Network, SmallVec<[usize; 1]>>,
    indexed_len: usize,
}

/// A part of a request for which an override demands one value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Slot {
    Method,
    /// Equal ranks imply that both paths are exact, or that both are prefixes of one length.
    Path,
    Segment(usize),
    Attribute(String),
}

/// The overrides that have one rank and fill the same slots.
#[derive(Default)]
struct Group {
    all: Vec<usize>,
    by_value: SortedMap<Slot, HashMap<Vec<u8>, Vec<usize>>>,
}

impl TieDetector {
    /// The earlier overrides that may tie with `own`, in their order. They have its rank, and share a
    /// network with it if it has any. The caller must still test the other conditions.
    pub(super) fn candidates(&mut self, own: &Conditions, patterns: &[Pattern]) -> Vec<usize> {
        if !own.is_plain() {
            return Vec::new();
        }
        let values = slot_values(own, patterns);
        let kind = (own.rank, own.networks.is_some());
        if self.groups_of(kind, &values).iter().all(|it| it.is_empty()) {
            return Vec::new();
        }
        if own.networks.is_some() {
            self.index_networks();
        }
        let indices =
            [Some(self.groups_of(kind, &values)), self.by_keys(own), self.by_networks(own)];
        let len = |lists: &Vec<&[usize]>| lists.iter().map(|it| it.len()).sum::<usize>();
        let fewest = indices.into_iter().flatten().min_by_key(len).expect("there is a first");
        let mut found: SortedSet<usize> = fewest.into_iter().flatten().copied().collect();
        found.retain(|index| {
            let other = &self.seen[*index];
            other.rank == own.rank
                && match (&other.networks, &own.networks) {
                    (Some(one), Some(two)) => shared_networks(one, two).next().is_some(),
                    (one, two) => one.is_none() && two.is_none(),
                }
        });
        found.into_iter().collect()
    }

    pub(super) fn add(&mut self, own: Conditions, patterns: &[Pattern]) {
        let index = self.seen.len();
        if own.is_plain() {
            let values = slot_values(&own, patterns);
            let groups = self.groups.entry((own.rank, own.networks.is_some())).or_default();
            let group = groups.entry(values.keys().cloned().collect()).or_default();
            group.all.push(index);
            for (slot, value) in values {
                group.by_value.entry(slot).or_default().entry_ref(value).or_default().push(index);
            }
            for key in own.keys.iter().flat_map(|list| list.values.iter()) {
                self.by_key.entry_ref(key.as_slice()).or_default().push(index);
            }
        }
        self.seen.push(own);
    }

    /// For each group of this `kind`, the fewest overrides that agree with one of `values`.
    fn groups_of(&self, kind: (Rank, bool), values: &SortedMap<Slot, &[u8]>) -> Vec<&[usize]> {
        let mut found = Vec::new();
        for group in self.groups.get(&kind).into_iter().flat_map(SortedMap::values) {
            let mut fewest = group.all.as_slice();
            for (slot, value) in values {
                let Some(by_value) = group.by_value.get(slot) else { continue };
                let agreeing = by_value.get(*value).map_or(&[][..], Vec::as_slice);
                if agreeing.len() < fewest.len() {
                    fewest = agreeing;
                }
            }
            found.push(fewest);
        }
        found
    }

    fn by_keys(&self, own: &Conditions) -> Option<Vec<&[usize]>> {
        let keys = own.keys.first()?.values.iter();
        Some(keys.filter_map(|key| self.by_key.get(key)).map(Vec::as_slice).collect())
    }

    fn by_networks(&self, own: &Conditions) -> Option<Vec<&[usize]>> {
        let networks = own.networks.as_ref()?.iter();
        let lists = networks.filter_map(|it| self.lists_of.get(&it)).flatten();
        let lists: SortedSet<&usize> = lists.collect();
        Some(lists.into_iter().map(|id| self.by_list[id].as_slice()).collect())
    }

    /// A list may be huge, so this waits until the slots fail to tell two overrides apart.
    fn index_networks(&mut self) {
        for (index, seen) in self.seen.iter().enumerate().skip(self.indexed_len) {
            let Some(networks) = seen.networks.as_ref().filter(|_| seen.is_plain()) else {
                continue;
            };
            for list in networks.lists() {
                let users = self.by_list.entry(list.id()).or_default();
                if users.is_empty() {
                    for network in list.as_slice() {
                        self.lists_of.entry(*network).or_default().push(list.id());
                    }
                }
                users.push(index);
            }
        }
        self.indexed_len = self.seen.len();
    }
}

/// The networks that are entries of both, in ascending order.
pub(super) fn shared_networks<'n>(
    one: &'n Networks,
    other: &'n Networks,
) -> impl Iterator<Item = Network> + use<'n> {
    let is_shorter = one.entries_len() <= other.entries_len();
    let (short, long) = if is_shorter { (one, other) } else { (other, one) };
    short.iter().filter(move |network| long.has(*network))
}

fn slot_values<'c>(own: &'c Conditions, patterns: &'c [Pattern]) -> SortedMap<Slot, &'c [u8]> {
    let mut values = SortedMap::new();
    for (name, value) in &own.attributes {
        values.insert(Slot::Attribute(name.clone()), value.as_slice());
    }
    let Some(pattern) = own.patterns.first().map(|id| &patterns[usize::from(*id)]) else {
        return values;
    };
    values.extend(pattern.method.as_deref().map(|method| (Slot::Method, method)));
    match &pattern.path {
        PathPattern::Exact(path) | PathPattern::Prefix(path) => {
            values.insert(Slot::Path, path);
        }
        PathPattern::Template(segments) => {
            for (index, segment) in segments.iter().enumerate() {
                if let Segment::Literal(text) = segment {
                    values.insert(Slot::Segment(index), text);
                }
            }
        }
        PathPattern::Wildcard(_) => {}
    }
    values
}
