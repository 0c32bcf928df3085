//! Maps the descriptors of Kuadrant. It merges the entries of all limits that apply into one
//! descriptor, and sends the labels of its metrics as another.

use compact::{SortedMap, SortedSet};
use wire::path::Paths;

use super::mapping::{
    DescriptorMapping, DescriptorMappings, Entry, MappedRequest, NormalisedEntry, apply, normalise,
};

/// Whether Kuadrant has named an entry after one of its policies' limits.
pub fn is_kuadrant_limit(name: &str) -> bool {
    (name.starts_with("limit.") || name.starts_with("tokenlimit.")) && name.contains("__")
}

/// The positions of the mappings that name exactly one limit of Kuadrant, by that entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KuadrantIndex(SortedMap<String, Vec<usize>>);

impl KuadrantIndex {
    pub(super) fn new(mappings: &[DescriptorMapping]) -> Self {
        let mut by_limit = SortedMap::<_, Vec<_>>::new();
        for (at, mapping) in mappings.iter().enumerate() {
            let mut limits = mapping.descriptor.iter().filter(|(name, _)| is_kuadrant_limit(name));
            if let (Some((name, _)), None) = (limits.next(), limits.next()) {
                by_limit.entry(name.clone()).or_default().push(at);
            }
        }
        Self(by_limit)
    }
}

impl DescriptorMappings {
    /// Like [`Self::map_descriptor`], for a call of Kuadrant.
    ///
    /// Without a mapping of the whole descriptor, each limit in it gets its own. If any has none,
    /// the whole descriptor also gets the default one. A descriptor without a limit maps to nothing.
    pub fn map_merged<'e>(
        &self,
        paths: Paths,
        domain: &str,
        entries: impl IntoIterator<Item = Entry<'e>>,
    ) -> Vec<MappedRequest> {
        let entries = normalise(paths, entries);
        let mappings = self.merged(domain, &entries);
        mappings.into_iter().map(|it| apply(it, domain, &entries)).collect()
    }

    /// The mappings of [`Self::map_merged`]. `None` is the default one.
    pub(super) fn merged(
        &self,
        domain: &str,
        entries: &[NormalisedEntry<'_>],
    ) -> Vec<Option<&DescriptorMapping>> {
        if let Some(mapping) = self.most_specific(domain, entries) {
            return vec![Some(mapping)];
        }
        let limits: SortedSet<_> =
            entries.iter().map(|it| it.name).filter(|it| is_kuadrant_limit(it)).collect();
        let chosen = limits.iter().filter_map(|name| {
            let named = self.kuadrant.0.get(*name)?.iter().map(|at| &self.mappings[*at]);
            let fitting = named.filter(|it| it.matches_some(domain, entries));
            fitting.max_by_key(|it| (it.descriptor.len(), it.rank()))
        });
        let mut chosen: Vec<_> = chosen.map(Some).collect();
        if chosen.len() < limits.len() {
            chosen.push(None);
        }
        chosen
    }
}
