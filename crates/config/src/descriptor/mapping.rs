//! Maps an Envoy descriptor to the endpoint, key, attributes and unit of a request.

use std::borrow::Cow;

use limiter::internals::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, ENDPOINT_BYTES_MAX,
    KEY_BYTES_MAX,
};
use wire::path::Paths;

use super::index::{PatternIndex, PatternKey};
use super::kuadrant::KuadrantIndex;
use super::template::Template;
use super::values::ValuePattern;

/// The maximum number of mappings in the configuration: one that selects each possible limit, and as
/// many that select none.
pub const MAPPINGS_MAX: usize = 2 * limiter::internals::RULES_MAX;

/// Entries that always contain a path, however a mapping uses them.
const PATHS: [&str; 2] = ["path", ":path"];
/// Entries that contain an address, in order of precedence.
const ADDRESSES: [&str; 2] = ["remote_address", "masked_remote_address"];
/// The substitute for an empty key from a gateway, because the limiter rejects empty keys.
pub const EMPTY_KEY: &[u8] = b"-";

/// The name and the value of one entry of a descriptor.
pub type Entry<'e> = (&'e str, &'e [u8]);

/// A rule that turns matching descriptors into requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescriptorMapping {
    /// The domain to match. `None` matches any domain.
    pub domain: Option<String>,
    /// The name and value pattern of each entry. A descriptor must have exactly these entries, in
    /// any order. Repeated names match in order.
    pub descriptor: Vec<(String, ValuePattern)>,
    /// The template of the key.
    pub key: Template,
    /// The template of the endpoint.
    pub endpoint: Template,
    /// The name and value template of each attribute.
    pub attributes: Vec<(String, Template)>,
    /// Whether the request is a debit, which is never denied. This suits costs that are known only
    /// afterwards.
    pub debit: bool,
    /// Whether a cost of 0 asks if a whole unit is left, even in a mapping with `debit`.
    pub peek_at_zero: bool,
    /// Whether a denied check is charged too, as in Envoy's reference service.
    pub always_charge: bool,
    /// Whether the configured limits decide even if the descriptor has its own.
    pub ignore_limit: bool,
    /// Whether responses may state a window as a multiple of a unit of time.
    pub unit_multiplier: bool,
    /// The unit of the cost. `None` means `requests`.
    pub unit: Option<String>,
}

impl DescriptorMapping {
    fn matches(&self, domain: &str, entries: &[NormalisedEntry<'_>]) -> bool {
        self.descriptor.len() == entries.len() && self.matches_some(domain, entries)
    }

    /// Like [`Self::matches`], but `entries` may have others too.
    pub(super) fn matches_some(&self, domain: &str, entries: &[NormalisedEntry<'_>]) -> bool {
        self.domain.as_ref().is_none_or(|own| own == domain)
            && self.numbered().all(|(name, nth, values)| {
                let mut named = entries.iter().filter(|entry| entry.name == name);
                named.nth(nth).is_some_and(|entry| values.matches(&entry.normalised))
            })
    }

    fn index_key(&self) -> PatternKey {
        let patterns = self.descriptor.iter().map(|(name, values)| (name.as_str(), values));
        index_key(self.domain.as_deref(), patterns.collect(), PatternKey::with_pattern)
    }

    /// Builds the request for `entries`, which must match this mapping.
    pub(super) fn apply(&self, entries: &[NormalisedEntry<'_>]) -> MappedRequest {
        let endpoint_value = |name: &str| find(entries, name).map(|entry| &*entry.normalised);
        let key_value = |name: &str| {
            let is_path = self.endpoint.entries().any(|named| named == name);
            let entry = find(entries, name)?;
            Some(if is_path { &*entry.normalised } else { entry.key_value() })
        };
        let attributes = self
            .attributes
            .iter()
            .map(|(name, value)| (name.clone().into_bytes(), attribute(value.fill(key_value))));
        MappedRequest {
            endpoint: truncate(self.endpoint.fill(endpoint_value), ENDPOINT_BYTES_MAX),
            key: key(self.key.fill(key_value)),
            attributes: attributes.collect(),
            debit: self.debit,
            peek_at_zero: self.peek_at_zero || self.always_charge,
            always_charge: self.always_charge,
            unit_multiplier: self.unit_multiplier,
            unit: self.unit.clone(),
        }
    }

    /// Whether the entry `name` identifies the caller, so that its spelling matters.
    fn names_caller(&self, name: &str) -> bool {
        let uses = |template: &Template| template.entries().any(|named| named == name);
        let is_used = uses(&self.key) || self.attributes.iter().any(|(_, value)| uses(value));
        is_used && !uses(&self.endpoint)
    }

    /// Yields each entry with the number of earlier entries of the same name.
    fn numbered(&self) -> impl Iterator<Item = (&str, usize, &ValuePattern)> {
        self.descriptor.iter().enumerate().map(|(at, (name, values))| {
            let before = self.descriptor.iter().take(at);
            (name.as_str(), before.filter(|(other, _)| other == name).count(), values)
        })
    }

    /// The specificity; the greatest wins. A named domain counts first, then each entry in order.
    pub(super) fn rank(&self) -> (bool, Vec<(u8, usize)>) {
        let values = self.descriptor.iter().map(|(_, values)| values.rank());
        (self.domain.is_some(), values.collect())
    }

    /// Whether some descriptor would match both mappings, and neither is more specific.
    fn ties_with(&self, other: &Self) -> bool {
        let overlaps = |(name, nth, values): (&str, usize, &ValuePattern)| {
            let theirs = other.numbered().find(|(own, at, _)| (*own, *at) == (name, nth));
            theirs.is_some_and(|(_, _, theirs)| values.overlaps(theirs))
        };
        let names = |mapping: &Self| {
            mapping.descriptor.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        self.domain == other.domain
            && self.descriptor.len() == other.descriptor.len()
            && self.numbered().all(overlaps)
            // Ranks compare by position, so they cannot order mappings that list their entries
            // differently.
            && (names(self) != names(other) || self.rank() == other.rank())
    }
}

/// The request that a descriptor maps to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappedRequest {
    /// The endpoint that the caller calls.
    pub endpoint: Vec<u8>,
    /// The identity of the caller.
    pub key: Vec<u8>,
    /// Names and values, at most [`ATTRIBUTES_MAX`].
    pub attributes: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether the request is a debit, which is never denied.
    pub debit: bool,
    /// Whether a cost of 0 asks if a whole unit is left.
    pub peek_at_zero: bool,
    /// See [`DescriptorMapping::always_charge`].
    pub always_charge: bool,
    /// See [`DescriptorMapping::unit_multiplier`].
    pub unit_multiplier: bool,
    /// The unit of the cost. `None` means `requests`.
    pub unit: Option<String>,
}

/// All mappings of the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescriptorMappings {
    pub(super) mappings: Vec<DescriptorMapping>,
    index: PatternIndex,
    pub(super) kuadrant: KuadrantIndex,
}

impl DescriptorMappings {
    /// Indexes `mappings`.
    pub fn new(mappings: Vec<DescriptorMapping>) -> Self {
        let index = PatternIndex::new(mappings.iter().map(DescriptorMapping::index_key));
        Self { kuadrant: KuadrantIndex::new(&mappings), mappings, index }
    }

    /// Yields the mappings in their original order.
    pub fn iter(&self) -> impl Iterator<Item = &DescriptorMapping> {
        self.mappings.iter()
    }

    /// Yields the position of each mapping that ties with an earlier one, and that one's position.
    pub fn ties(&self) -> impl Iterator<Item = (usize, usize)> {
        self.iter().enumerate().filter_map(|(at, mapping)| {
            let mut earlier = self.index.candidates(mapping.index_key()).filter(|it| *it < at);
            Some((at, earlier.find(|other| self.mappings[*other].ties_with(mapping))?))
        })
    }

    /// Maps a descriptor to a request with the most specific matching mapping, or with the default
    /// mapping if none matches.
    pub fn map_descriptor<'e>(
        &self,
        paths: Paths,
        domain: &str,
        entries: impl IntoIterator<Item = Entry<'e>>,
    ) -> MappedRequest {
        let entries = normalise(paths, entries);
        apply(self.most_specific(domain, &entries), domain, &entries)
    }

    /// Returns the bytes that identify a descriptor for its own limit, or `None` if its mapping
    /// ignores that limit. Like a mapping, they disregard the order of entries and the spelling of
    /// paths. They affect bucket identities, so their form must never change.
    pub fn identity<'e>(
        &self,
        paths: Paths,
        domain: &str,
        entries: impl IntoIterator<Item = Entry<'e>>,
    ) -> Option<Vec<u8>> {
        let mut entries = normalise(paths, entries);
        let mapping = self.most_specific(domain, &entries);
        if mapping.is_some_and(|it| it.ignore_limit) {
            return None;
        }
        entries.sort_by_key(|entry| entry.name);
        let parts = entries.iter().flat_map(|entry| {
            let is_caller = mapping.is_none_or(|it| it.names_caller(entry.name));
            [entry.name.as_bytes(), if is_caller { entry.key_value() } else { &entry.normalised }]
        });
        let mut identity = Vec::new();
        for part in std::iter::once(domain.as_bytes()).chain(parts) {
            identity.extend_from_slice(&(part.len() as u64).to_be_bytes());
            identity.extend_from_slice(part);
        }
        Some(identity)
    }

    pub(super) fn most_specific(
        &self,
        domain: &str,
        entries: &[NormalisedEntry<'_>],
    ) -> Option<&DescriptorMapping> {
        if self.mappings.is_empty() {
            return None;
        }
        let values = entries.iter().map(|entry| (entry.name, &*entry.normalised));
        let key = index_key(Some(domain), values.collect(), PatternKey::with_value);
        let candidates = self.index.candidates(key).map(|at| &self.mappings[at]);
        candidates.filter(|it| it.matches(domain, entries)).max_by_key(|it| it.rank())
    }
}

/// The key of a mapping or a descriptor. Only the order of entries with the same name affects it.
fn index_key<V>(
    domain: Option<&str>,
    mut entries: Vec<(&str, V)>,
    with_value: fn(PatternKey, V) -> PatternKey,
) -> PatternKey {
    entries.sort_by_key(|(name, _)| *name);
    let names = entries.iter().map(|(name, _)| Some(*name));
    let key = names.fold(PatternKey::default().with_name(domain), PatternKey::with_name);
    entries.into_iter().map(|(_, value)| value).fold(key, with_value)
}

pub(super) fn normalise<'e>(
    paths: Paths,
    entries: impl IntoIterator<Item = Entry<'e>>,
) -> Vec<NormalisedEntry<'e>> {
    entries.into_iter().map(|entry| NormalisedEntry::new(paths, entry)).collect()
}

/// A descriptor entry with both its raw and its normalised value.
pub(super) struct NormalisedEntry<'e> {
    pub(super) name: &'e str,
    value: &'e [u8],
    /// The value for matching and for endpoints. Any value that begins with `/` is treated as a
    /// path, because Envoy sends paths with their query and under any configured name.
    pub(super) normalised: Cow<'e, [u8]>,
}

impl<'e> NormalisedEntry<'e> {
    fn new(paths: Paths, (name, value): Entry<'e>) -> Self {
        let is_path = value.starts_with(b"/");
        let normalised = if is_path { paths.endpoint(value) } else { Cow::Borrowed(value) };
        Self { name, value, normalised }
    }

    /// The value for keys and attributes. It stays raw unless the entry is a known path, because
    /// different spellings of a name such as `/O=Example/CN=alice` are different callers.
    fn key_value(&self) -> &[u8] {
        if PATHS.contains(&self.name) { &self.normalised } else { self.value }
    }
}

/// Truncates instead of refusing, because Envoy may fail open on a refusal. A single value of a
/// call always fits into a request. Only a template that combines or repeats values can exceed the
/// bound.
fn truncate(mut value: Vec<u8>, bytes_max: usize) -> Vec<u8> {
    value.truncate(bytes_max);
    value
}

fn key(value: Vec<u8>) -> Vec<u8> {
    if value.is_empty() { EMPTY_KEY.to_vec() } else { truncate(value, KEY_BYTES_MAX) }
}

fn attribute(value: Vec<u8>) -> Vec<u8> {
    truncate(value, ATTRIBUTE_VALUE_BYTES_MAX)
}

/// Applies `mapping`, or else the default one.
pub(super) fn apply(
    mapping: Option<&DescriptorMapping>,
    domain: &str,
    entries: &[NormalisedEntry<'_>],
) -> MappedRequest {
    mapping.map_or_else(|| unmapped(domain, entries), |it| it.apply(entries))
}

/// The default mapping, for descriptors that no configured mapping matches.
fn unmapped(domain: &str, entries: &[NormalisedEntry<'_>]) -> MappedRequest {
    let normalised = |name| find(entries, name).map(|entry| &*entry.normalised);
    let endpoint = match (normalised("method"), normalised("path"), normalised("generic_key")) {
        (Some(method), Some(path), _) => [method, b" ", path].concat(),
        (None, Some(path), _) => path.to_owned(),
        (_, None, generic) => generic.unwrap_or_default().to_owned(),
    };
    let address = ADDRESSES.into_iter().find_map(|name| find(entries, name));
    let caller = address.or(entries.last()).map(NormalisedEntry::key_value).unwrap_or_default();
    let mut attributes: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    let mut add = |name: &str, value: &[u8]| {
        let is_short = (1..=ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len());
        let is_new = attributes.iter().all(|(known, _)| known != name.as_bytes());
        if is_short && is_new && attributes.len() < ATTRIBUTES_MAX {
            attributes.push((name.into(), attribute(value.into())));
        }
    };
    // Add the most commonly used attributes first, so that many entries cannot crowd them out.
    if let Some(address) = address {
        let ip = address.value.split(|byte| *byte == b'/').next();
        add("ip", ip.expect("`split` yields at least one piece"));
    }
    add("domain", domain.as_bytes());
    entries.iter().for_each(|entry| add(entry.name, entry.key_value()));
    if let Some(authority) = find(entries, ":authority") {
        add("host", &wire::normal_host(authority.value));
    }
    MappedRequest {
        endpoint: truncate(endpoint, ENDPOINT_BYTES_MAX),
        key: key(caller.into()),
        attributes,
        debit: false,
        peek_at_zero: false,
        always_charge: false,
        unit_multiplier: false,
        unit: None,
    }
}

fn find<'s, 'e>(entries: &'s [NormalisedEntry<'e>], name: &str) -> Option<&'s NormalisedEntry<'e>> {
    entries.iter().find(|entry| entry.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries<'e>(pairs: &[(&'e str, &'e str)]) -> Vec<Entry<'e>> {
        pairs.iter().map(|(name, value)| (*name, value.as_bytes())).collect()
    }

    fn mapping(
        domain: Option<&str>,
        descriptor: &[(&str, Option<&str>)],
        key: &str,
    ) -> DescriptorMapping {
        let entry = |(name, value): &(&str, Option<&str>)| {
            ((*name).to_owned(), value.map_or(ValuePattern::Any, ValuePattern::parse))
        };
        DescriptorMapping {
            domain: domain.map(ToOwned::to_owned),
            descriptor: descriptor.iter().map(entry).collect(),
            key: Template::parse(key).expect("a template"),
            ..DescriptorMapping::default()
        }
    }

    #[test]
    fn a_template_takes_values_of_entries() {
        let template = Template::parse("{method} {path}!").expect("a template");
        assert_eq!(template.entries().collect::<Vec<_>>(), ["method", "path"]);
        let filled = template.fill(|name| Some(if name == "path" { b"/x" } else { b"GET" }));
        assert_eq!(filled, b"GET /x!");
        for wrong in ["{", "}", "{}", "a{b", "a}b", "{a{b}}"] {
            assert!(Template::parse(wrong).is_err(), "{wrong}");
        }
    }

    /// PR-14: a mapping matches within one descriptor, which must have all of its entries.
    #[test]
    fn a_mapping_matches_all_entries_and_no_others() {
        let mapped =
            DescriptorMappings::new(vec![mapping(None, &[("a", None), ("b", None)], "{b}{a}")]);
        let key =
            |pairs: &[(&str, &str)]| mapped.map_descriptor(Paths::Normal, "d", entries(pairs)).key;
        assert_eq!(key(&[("a", "1"), ("b", "2")]), b"21");
        assert_eq!(key(&[("b", "2"), ("a", "1")]), b"21");
        assert_eq!(key(&[("a", "1")]), b"1", "the default mapping");
        assert_eq!(key(&[("a", "1"), ("b", "2"), ("c", "3")]), b"3");
    }

    #[test]
    fn the_most_specific_mapping_decides_in_every_order() {
        let any = mapping(None, &[("a", None)], "any");
        let value = mapping(None, &[("a", Some("1"))], "value");
        let domain = mapping(Some("d"), &[("a", None)], "domain");
        for order in [[&any, &value, &domain], [&domain, &value, &any], [&value, &any, &domain]] {
            let mapped = DescriptorMappings::new(order.into_iter().cloned().collect());
            let key =
                |domain, a| mapped.map_descriptor(Paths::Normal, domain, entries(&[("a", a)])).key;
            assert_eq!(key("d", "1"), b"domain");
            assert_eq!(key("e", "1"), b"value");
            assert_eq!(key("e", "2"), b"any");
        }
        assert!(!any.ties_with(&value) && !any.ties_with(&domain));
        let other_value = mapping(None, &[("a", Some("2"))], "other");
        assert!(!value.ties_with(&other_value) && value.ties_with(&value));
        let first = mapping(None, &[("a", Some("1")), ("b", None)], "first");
        let second = mapping(None, &[("a", None), ("b", Some("2"))], "second");
        assert!(!first.ties_with(&second), "the first entry that differs decides");
        let both = DescriptorMappings::new(vec![second.clone(), first]);
        assert_eq!(
            both.map_descriptor(Paths::Normal, "d", entries(&[("b", "2"), ("a", "1")])).key,
            b"first"
        );
        let turned = mapping(None, &[("b", None), ("a", Some("1"))], "turned");
        assert!(second.ties_with(&turned), "their entries are in a different order");
        let apart = mapping(None, &[("b", Some("3")), ("a", None)], "apart");
        assert!(!second.ties_with(&apart), "none matches both");
        let all = DescriptorMappings::new(vec![second, any, turned]);
        assert_eq!(all.ties().collect::<Vec<_>>(), [(2, 0)]);
    }

    #[test]
    fn wildcards_rank_between_exact_values_and_any() {
        let like = |values| mapping(None, &[("path", values)], values.unwrap_or("any"));
        let all = [None, Some("/a/*"), Some("/a/b/*"), Some("/a/b/c"), Some("*.png")].map(like);
        let mapped = DescriptorMappings::new(all.to_vec());
        let key = |path| mapped.map_descriptor(Paths::Normal, "d", entries(&[("path", path)])).key;
        for (path, decides) in [
            ("/a/b/c", "/a/b/c"),
            ("/a/b/d", "/a/b/*"),
            ("/a/c", "/a/*"),
            ("/x.png", "*.png"),
            ("/x", "any"),
        ] {
            assert_eq!(key(path), decides.as_bytes(), "{path}");
        }
        let other = like(Some("/b/*"));
        assert!(!other.ties_with(&all[1]), "no path has both prefixes");
        assert!(like(Some("*.jpg")).ties_with(&like(Some("/pic*"))), "`/pic.jpg`");
    }

    #[test]
    fn repeated_names_match_in_order() {
        let twice = mapping(None, &[("generic_key", Some("a")), ("generic_key", Some("b"))], "ab");
        let mapped = DescriptorMappings::new(vec![twice]);
        let key =
            |pairs: &[(&str, &str)]| mapped.map_descriptor(Paths::Normal, "d", entries(pairs)).key;
        assert_eq!(key(&[("generic_key", "a"), ("generic_key", "b")]), b"ab");
        assert_eq!(key(&[("generic_key", "b"), ("generic_key", "a")]), b"a", "the default mapping");
    }

    /// An empty or oversized value must not fail the call, because Envoy would fail open.
    #[test]
    fn every_descriptor_maps_to_a_valid_request() {
        let mut mapped = mapping(None, &[("user", None)], "{user}");
        mapped.endpoint = Template::parse("{user}").expect("a template");
        mapped.attributes = vec![("user".into(), mapped.key.clone())];
        let long = "x".repeat(5_000);
        for mappings in [DescriptorMappings::new(vec![mapped]), DescriptorMappings::default()] {
            for pairs in [vec![("user", "")], vec![("user", &*long), ("path", &long)], Vec::new()] {
                let result = mappings.map_descriptor(Paths::Normal, "d", entries(&pairs));
                let mut request = limiter::Request::check(&result.endpoint, &result.key);
                for (name, value) in &result.attributes {
                    request = request.with_attribute(name, value);
                }
                assert_eq!(request.validate(), Ok(()), "{pairs:?}");
            }
        }
        let result = DescriptorMappings::default().map_descriptor(
            Paths::Normal,
            "d",
            entries(&[("user", &long)]),
        );
        assert_eq!(
            (result.key.len(), result.attributes[1].1.len()),
            (5_000, 5_000),
            "nothing is truncated"
        );
        assert_eq!(
            DescriptorMappings::default()
                .map_descriptor(Paths::Normal, "d", entries(&[("user", "")]))
                .key,
            b"-"
        );
    }

    #[test]
    fn the_default_mapping_uses_conventional_entry_names() {
        let result = |pairs: &[(&str, &str)]| {
            DescriptorMappings::default().map_descriptor(Paths::Normal, "edge", entries(pairs))
        };
        let by_address =
            result(&[("remote_address", "192.0.2.7"), ("path", "/x"), ("method", "GET")]);
        assert_eq!(
            (by_address.endpoint, by_address.key),
            (b"GET /x".to_vec(), b"192.0.2.7".to_vec())
        );
        let pair = |name: &str, value: &str| (name.as_bytes().to_vec(), value.as_bytes().to_vec());
        assert_eq!(
            by_address.attributes,
            [
                pair("ip", "192.0.2.7"),
                pair("domain", "edge"),
                pair("remote_address", "192.0.2.7"),
                pair("path", "/x"),
                pair("method", "GET"),
            ]
        );
        let generic = result(&[("generic_key", "slow"), ("user", "alice")]);
        assert_eq!((generic.endpoint, generic.key), (b"slow".to_vec(), b"alice".to_vec()));
        let masked = result(&[("masked_remote_address", "10.1.0.0/16")]);
        assert_eq!(masked.key, b"10.1.0.0/16");
        assert_eq!(masked.attributes[0], pair("ip", "10.1.0.0"));
        let hosted = result(&[(":authority", "Shop.example:8443")]);
        assert_eq!(hosted.attributes.last(), Some(&pair("host", "shop.example")));
    }

    /// A caller's name is not normalised even if it looks like a path: each spelling is a different
    /// caller.
    #[test]
    fn keys_and_attributes_stay_raw_except_for_paths() {
        let names = ["/O=Example Inc/CN=alice", "/t?a", "/t?b", "/a//b"];
        let mut mapped = mapping(None, &[("user", None), ("route", None)], "{user}");
        mapped.endpoint = Template::parse("{route}").expect("a template");
        mapped.attributes = vec![("user".into(), mapped.key.clone())];
        let mapped = DescriptorMappings::new(vec![mapped]);
        for name in names {
            let sent = entries(&[("route", "/x?y"), ("user", name)]);
            for mappings in [&mapped, &DescriptorMappings::default()] {
                let result = mappings.map_descriptor(Paths::Normal, "d", sent.iter().copied());
                assert_eq!(result.key, name.as_bytes());
                let user = result.attributes.iter().find(|(named, _)| named == b"user");
                assert_eq!(user.expect("an attribute").1, name.as_bytes());
            }
        }
        let key = |name| {
            DescriptorMappings::default()
                .map_descriptor(Paths::Normal, "d", entries(&[(name, "/x?y")]))
                .key
        };
        assert_eq!(["path", ":path", "user"].map(key), [&b"/x"[..], b"/x", b"/x?y"]);
    }

    #[test]
    fn an_identity_has_the_domain_and_all_entries_in_any_order() {
        let mappings = DescriptorMappings::default();
        let identity = |domain, pairs: &[(&str, &str)]| {
            mappings.identity(Paths::Normal, domain, entries(pairs)).expect("an identity")
        };
        // Nodes of different versions must agree on these bytes.
        let length = [0, 0, 0, 0, 0, 0, 0, 1];
        assert_eq!(identity("d", &[("a", "1")]), [&[][..], b"d", b"a", b"1"].join(&length[..]));
        let both = identity("d", &[("a", "1"), ("b", "2")]);
        assert_eq!(both, identity("d", &[("b", "2"), ("a", "1")]));
        assert_ne!(both, identity("e", &[("a", "1"), ("b", "2")]));
        assert_ne!(both, identity("d", &[("a", "1b2")]));
        assert_eq!(identity("d", &[("path", "/x")]), identity("d", &[("path", "//x?y")]));
    }

    #[test]
    fn an_identity_normalises_paths_but_not_callers() {
        let mapped = mapping(None, &[("route", Some("/login")), ("user", None)], "{user}");
        let identity = |mapping: &DescriptorMapping, route, user| {
            let sent = entries(&[("route", route), ("user", user)]);
            DescriptorMappings::new(vec![mapping.clone()]).identity(
                Paths::Normal,
                "d",
                sent.iter().copied(),
            )
        };
        assert_eq!(identity(&mapped, "/login", "/t?a"), identity(&mapped, "/login?x", "/t?a"));
        assert_ne!(identity(&mapped, "/login", "/t?a"), identity(&mapped, "/login", "/t?b"));
        let ignoring = DescriptorMapping { ignore_limit: true, ..mapped };
        assert_eq!(identity(&ignoring, "/login", "alice"), None);
    }

    #[test]
    fn values_with_invalid_utf8_stay_distinct() {
        let mut mapped = mapping(None, &[("user", Some("a*"))], "{user}");
        mapped.endpoint = Template::parse("{user}").expect("a template");
        for mappings in [DescriptorMappings::new(vec![mapped]), DescriptorMappings::default()] {
            for value in [b"a\xff", b"a\xfe"] {
                let sent = [("user", &value[..])];
                assert_eq!(
                    mappings.map_descriptor(Paths::Normal, "d", sent.iter().copied()).key,
                    value
                );
            }
        }
    }

    /// All spellings of `/login` are equal wherever a path can appear.
    #[test]
    fn paths_are_normalised_under_any_entry_name() {
        let mut mapped =
            mapping(None, &[("route", Some("/login")), ("user", None)], "{user} {route}");
        mapped.endpoint = Template::parse("POST {route}").expect("a template");
        mapped.attributes = vec![("path".into(), Template::parse("{route}").expect("a template"))];
        let mappings = DescriptorMappings::new(vec![mapped]);
        let pair = |name: &str, value: &str| (name.as_bytes().to_vec(), value.as_bytes().to_vec());
        for path in ["/login", "/login?x=1", "//login", "/%6cogin", "/a/../login"] {
            let sent = entries(&[("route", path), ("user", "https://a/b?c")]);
            let result = mappings.map_descriptor(Paths::Normal, "d", sent.iter().copied());
            assert_eq!(result.endpoint, b"POST /login", "{path}");
            assert_eq!(result.key, b"https://a/b?c /login", "{path}");
            assert_eq!(result.attributes, [pair("path", "/login")], "{path}");
            let sent = entries(&[("method", "POST"), ("path", path)]);
            let result = DescriptorMappings::default().map_descriptor(
                Paths::Normal,
                "d",
                sent.iter().copied(),
            );
            assert_eq!(
                (result.endpoint, result.key),
                (b"POST /login".to_vec(), b"/login".to_vec())
            );
            let as_sent = DescriptorMappings::default().map_descriptor(
                Paths::AsSent,
                "d",
                sent.iter().copied(),
            );
            assert_eq!(as_sent.endpoint, format!("POST {path}").into_bytes());
        }
    }
}
