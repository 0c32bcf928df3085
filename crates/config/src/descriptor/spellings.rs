//! Maps a descriptor whose paths applications read in several ways, such as `/api;v=1/login`.

use std::ptr;

use wire::forwarded::Spellings;
use wire::path::Paths;

use super::mapping::{DescriptorMappings, Entry, MappedRequest, apply, normalise};

impl DescriptorMappings {
    /// Returns one request for each mapping that any spelling selects, with the endpoints of those
    /// spellings. The most reduced one gives it its key and its attributes. `None` means that the
    /// paths have no other spelling.
    pub fn map_spellings<'e>(
        &self,
        domain: &str,
        entries: impl IntoIterator<Item = Entry<'e>>,
        is_of_kuadrant: bool,
    ) -> Option<Vec<(MappedRequest, Spellings)>> {
        let mut entries = normalise(Paths::Normal, entries);
        let paths = entries.iter().enumerate().filter(|(_, it)| it.normalised.starts_with(b"/"));
        let odd: Vec<_> =
            paths.filter_map(|(at, it)| Some((at, Spellings::of(&it.normalised)?))).collect();
        let count = odd.iter().map(|(_, it)| it.endpoints.len()).max()?;
        let ambiguity = odd.iter().find_map(|(_, it)| it.ambiguity);
        let mut known = Vec::new();
        let mut requests = Vec::new();
        // Several entries usually have the same path, so they change together.
        for index in 0..count {
            for (at, Spellings { endpoints, .. }) in &odd {
                entries[*at].normalised = endpoints[index.min(endpoints.len() - 1)].clone().into();
            }
            let mappings = match is_of_kuadrant {
                true => self.merged(domain, &entries),
                false => vec![self.most_specific(domain, &entries)],
            };
            for mapping in mappings {
                let mapped = apply(mapping, domain, &entries);
                let endpoint = mapped.endpoint.clone();
                let id = mapping.map(ptr::from_ref);
                let at = known.iter().position(|it| *it == id).unwrap_or(known.len());
                if at == known.len() {
                    known.push(id);
                    requests.push((mapped, Spellings { endpoints: Vec::new(), ambiguity }));
                }
                requests[at].1.add(endpoint);
            }
        }
        Some(requests)
    }
}
