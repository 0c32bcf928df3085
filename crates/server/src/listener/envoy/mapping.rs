//! What a descriptor of Envoy means: endpoint, key, attributes and cost of a request.

use std::borrow::Cow;

use limiter::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, ENDPOINT_BYTES_MAX,
    KEY_BYTES_MAX,
};

use super::messages::Entry;
use super::values::Values;
use crate::path::Paths;

/// Most mappings in a file: they are looked through one after the other.
pub const MAPPINGS_MAX: usize = 1_024;

/// Entries that hold a path, whatever a mapping makes of them.
const PATHS: [&str; 2] = ["path", ":path"];
/// Entries that hold an address, in the order in which they are asked.
const ADDRESSES: [&str; 2] = ["remote_address", "masked_remote_address"];
/// The key of a caller whose gateway gives an empty one, which no limit takes.
pub const EMPTY_KEY: &[u8] = b"-";

/// Text in which `{name}` stands for the value of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Entry(String),
}

impl Template {
    /// Reads a template.
    ///
    /// # Errors
    /// A brace that stands alone, or an entry without a name.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut pieces, mut rest) = (Vec::new(), text);
        let refuse = || {
            format!("`{}` has a brace that does not belong to a `{{name}}`", text.escape_debug())
        };
        while let Some(at) = rest.find(['{', '}']) {
            let (before, from) = rest.split_at(at);
            if !before.is_empty() {
                pieces.push(Piece::Text(before.to_owned()));
            }
            let inner = from.strip_prefix('{').ok_or_else(refuse)?;
            let (name, after) = inner.split_once('}').ok_or_else(refuse)?;
            if name.is_empty() || name.contains('{') {
                return Err(refuse());
            }
            pieces.push(Piece::Entry(name.to_owned()));
            rest = after;
        }
        if !rest.is_empty() {
            pieces.push(Piece::Text(rest.to_owned()));
        }
        Ok(Self(pieces))
    }

    /// The entries that it names.
    pub fn entries(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|piece| match piece {
            Piece::Entry(name) => Some(name.as_str()),
            Piece::Text(_) => None,
        })
    }

    /// With what `value_of` gives for each name.
    fn fill<'v>(&self, value_of: impl Fn(&str) -> Option<&'v [u8]>) -> Vec<u8> {
        let mut filled = Vec::new();
        for piece in &self.0 {
            filled.extend_from_slice(match piece {
                Piece::Text(text) => text.as_bytes(),
                Piece::Entry(name) => value_of(name).unwrap_or_default(),
            });
        }
        filled
    }
}

/// What descriptors of one kind mean.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    /// The domain; none: any.
    pub domain: Option<String>,
    /// The entries that the descriptor has, all of them and no other, in any order, and which of their values
    /// are meant. Of entries of one name the first here is the first there.
    pub descriptor: Vec<(String, Values)>,
    /// The key.
    pub key: Template,
    /// The endpoint.
    pub endpoint: Template,
    /// The attributes.
    pub attributes: Vec<(String, Template)>,
    /// It is charged always and never denied: its cost is known afterwards.
    pub debit: bool,
    /// What is counted; none: requests.
    pub unit: Option<String>,
}

impl Mapping {
    fn matches(&self, domain: &str, entries: &[Sent<'_>]) -> bool {
        self.domain.as_ref().is_none_or(|own| own == domain)
            && self.descriptor.len() == entries.len()
            && self.numbered().all(|(name, nth, values)| {
                let mut named = entries.iter().filter(|entry| entry.name == name);
                named.nth(nth).is_some_and(|entry| values.take(&entry.in_form))
            })
    }

    /// What a descriptor with `entries` means, which the mapping matches.
    fn meant(&self, entries: &[Sent<'_>]) -> Meant {
        let of_endpoint = |name: &str| find(entries, name).map(|entry| &*entry.in_form);
        let of_caller = |name: &str| {
            let is_path = self.endpoint.entries().any(|named| named == name);
            let entry = find(entries, name)?;
            Some(if is_path { &*entry.in_form } else { entry.of_caller() })
        };
        let attributes = self
            .attributes
            .iter()
            .map(|(name, value)| (name.clone().into_bytes(), attribute(value.fill(of_caller))));
        Meant {
            endpoint: cut(self.endpoint.fill(of_endpoint), ENDPOINT_BYTES_MAX),
            key: key(self.key.fill(of_caller)),
            attributes: attributes.collect(),
            debit: self.debit,
            unit: self.unit.clone(),
        }
    }

    /// Each entry with how many of its name stand before it.
    fn numbered(&self) -> impl Iterator<Item = (&str, usize, &Values)> {
        self.descriptor.iter().enumerate().map(|(at, (name, values))| {
            let before = self.descriptor.iter().take(at);
            (name.as_str(), before.filter(|(other, _)| other == name).count(), values)
        })
    }

    /// Greater decides: one that names the domain, and then entry by entry.
    fn rank(&self) -> (bool, Vec<(u8, usize)>) {
        let values = self.descriptor.iter().map(|(_, values)| values.rank());
        (self.domain.is_some(), values.collect())
    }

    /// Whether some descriptor would match both, and neither is more specific.
    pub fn ties_with(&self, other: &Self) -> bool {
        let is_met = |(name, nth, values): (&str, usize, &Values)| {
            let theirs = other.numbered().find(|(own, at, _)| (*own, *at) == (name, nth));
            theirs.is_some_and(|(_, _, theirs)| values.meet(theirs))
        };
        let names = |mapping: &Self| {
            mapping.descriptor.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        self.domain == other.domain
            && self.descriptor.len() == other.descriptor.len()
            && self.numbered().all(is_met)
            // In another order the first to differ is another.
            && (names(self) != names(other) || self.rank() == other.rank())
    }
}

/// What a descriptor means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meant {
    /// What is called.
    pub endpoint: Vec<u8>,
    /// Who calls.
    pub key: Vec<u8>,
    /// Names and values, at most [`ATTRIBUTES_MAX`].
    pub attributes: Vec<(Vec<u8>, Vec<u8>)>,
    /// It is charged always and never denied.
    pub debit: bool,
    /// What is counted; none: requests.
    pub unit: Option<String>,
}

/// Every mapping of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mappings(pub Vec<Mapping>);

impl Mappings {
    /// What a descriptor with `entries` of `domain` means: by the most specific mapping that matches it, else
    /// by the rule for all others.
    pub fn meaning(&self, paths: Paths, domain: &str, entries: &[Entry]) -> Meant {
        let entries: Vec<_> = entries.iter().map(|entry| Sent::new(paths, entry)).collect();
        let matching = self.0.iter().filter(|mapping| mapping.matches(domain, &entries));
        match matching.max_by_key(|mapping| mapping.rank()) {
            Some(mapping) => mapping.meant(&entries),
            None => unmapped(domain, &entries),
        }
    }
}

/// An entry of a call.
struct Sent<'e> {
    name: &'e str,
    value: &'e [u8],
    /// The value as mappings match it and endpoints hold it. One that begins with `/` is a path there: Envoy sends it
    /// with its query, under whatever name its configuration chose.
    in_form: Cow<'e, [u8]>,
}

impl<'e> Sent<'e> {
    fn new(paths: Paths, entry: &'e Entry) -> Self {
        let value = entry.value.as_slice();
        let is_path = value.starts_with(b"/");
        let in_form = if is_path { paths.endpoint(value) } else { Cow::Borrowed(value) };
        Self { name: &entry.key, value, in_form }
    }

    /// The value as keys and attributes hold it. It may name a caller, such as `/O=Example/CN=alice`, and then each
    /// spelling is another.
    fn of_caller(&self) -> &[u8] {
        if PATHS.contains(&self.name) { &self.in_form } else { self.value }
    }
}

/// A refusal would let the whole call pass where Envoy is told to let failures pass. No value of a call is longer
/// than a request may have it; a template that has several, or one several times, can make it so, and loses its end.
fn cut(mut value: Vec<u8>, bytes_max: usize) -> Vec<u8> {
    value.truncate(bytes_max);
    value
}

fn key(value: Vec<u8>) -> Vec<u8> {
    if value.is_empty() { EMPTY_KEY.to_vec() } else { cut(value, KEY_BYTES_MAX) }
}

fn attribute(value: Vec<u8>) -> Vec<u8> {
    cut(value, ATTRIBUTE_VALUE_BYTES_MAX)
}

/// What a descriptor means that no mapping names.
fn unmapped(domain: &str, entries: &[Sent<'_>]) -> Meant {
    let in_form = |name| find(entries, name).map(|entry| &*entry.in_form);
    let endpoint = match (in_form("method"), in_form("path"), in_form("generic_key")) {
        (Some(method), Some(path), _) => [method, b" ", path].concat(),
        (None, Some(path), _) => path.to_owned(),
        (_, None, generic) => generic.unwrap_or_default().to_owned(),
    };
    let address = ADDRESSES.into_iter().find_map(|name| find(entries, name));
    let caller = address.or(entries.last()).map(Sent::of_caller).unwrap_or_default();
    let mut attributes: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    let mut add = |name: &str, value: &[u8]| {
        let is_short = (1..=ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len());
        let is_new = attributes.iter().all(|(known, _)| known != name.as_bytes());
        if is_short && is_new && attributes.len() < ATTRIBUTES_MAX {
            attributes.push((name.into(), attribute(value.into())));
        }
    };
    // What limits go by most often comes first, so that many entries do not push it out.
    if let Some(address) = address {
        add("ip", address.value.split(|byte| *byte == b'/').next().unwrap_or_default());
    }
    add("domain", domain.as_bytes());
    entries.iter().for_each(|entry| add(entry.name, entry.of_caller()));
    Meant {
        endpoint: cut(endpoint, ENDPOINT_BYTES_MAX),
        key: key(caller.into()),
        attributes,
        debit: false,
        unit: None,
    }
}

/// The first entry `name`.
fn find<'s, 'e>(entries: &'s [Sent<'e>], name: &str) -> Option<&'s Sent<'e>> {
    entries.iter().find(|entry| entry.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(pairs: &[(&str, &str)]) -> Vec<Entry> {
        let entry =
            |(key, value): &(&str, &str)| Entry { key: (*key).to_owned(), value: (*value).into() };
        pairs.iter().map(entry).collect()
    }

    fn mapping(domain: Option<&str>, descriptor: &[(&str, Option<&str>)], key: &str) -> Mapping {
        let entry = |(name, value): &(&str, Option<&str>)| {
            ((*name).to_owned(), value.map_or(Values::Any, Values::parse))
        };
        Mapping {
            domain: domain.map(ToOwned::to_owned),
            descriptor: descriptor.iter().map(entry).collect(),
            key: Template::parse(key).expect("a template"),
            ..Mapping::default()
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

    /// PR-14: entries of one descriptor are not looked for in another, and all must be there.
    #[test]
    fn a_mapping_matches_all_entries_and_no_others() {
        let mapped = Mappings(vec![mapping(None, &[("a", None), ("b", None)], "{b}{a}")]);
        let key = |pairs: &[(&str, &str)]| mapped.meaning(Paths::Normal, "d", &entries(pairs)).key;
        assert_eq!(key(&[("a", "1"), ("b", "2")]), b"21");
        assert_eq!(key(&[("b", "2"), ("a", "1")]), b"21");
        assert_eq!(key(&[("a", "1")]), b"1", "the rule for all others");
        assert_eq!(key(&[("a", "1"), ("b", "2"), ("c", "3")]), b"3");
    }

    #[test]
    fn the_most_specific_mapping_decides_in_every_order() {
        let any = mapping(None, &[("a", None)], "any");
        let value = mapping(None, &[("a", Some("1"))], "value");
        let domain = mapping(Some("d"), &[("a", None)], "domain");
        for order in [[&any, &value, &domain], [&domain, &value, &any], [&value, &any, &domain]] {
            let mapped = Mappings(order.into_iter().cloned().collect());
            let key = |domain, a| mapped.meaning(Paths::Normal, domain, &entries(&[("a", a)])).key;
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
        let both = Mappings(vec![second.clone(), first]);
        assert_eq!(
            both.meaning(Paths::Normal, "d", &entries(&[("b", "2"), ("a", "1")])).key,
            b"first"
        );
        let turned = mapping(None, &[("b", None), ("a", Some("1"))], "turned");
        assert!(second.ties_with(&turned), "which of them is the first?");
        let apart = mapping(None, &[("b", Some("3")), ("a", None)], "apart");
        assert!(!second.ties_with(&apart), "none matches both");
    }

    #[test]
    fn stars_come_after_whole_values_and_before_any() {
        let like = |values| mapping(None, &[("path", values)], values.unwrap_or("any"));
        let all = [None, Some("/a/*"), Some("/a/b/*"), Some("/a/b/c"), Some("*.png")].map(like);
        let mapped = Mappings(all.to_vec());
        let key = |path| mapped.meaning(Paths::Normal, "d", &entries(&[("path", path)])).key;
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
        assert!(!other.ties_with(&all[1]), "no path begins as both");
        assert!(like(Some("*.jpg")).ties_with(&like(Some("/pic*"))), "`/pic.jpg`");
    }

    #[test]
    fn entries_of_one_name_are_told_apart_by_their_place() {
        let twice = mapping(None, &[("generic_key", Some("a")), ("generic_key", Some("b"))], "ab");
        let mapped = Mappings(vec![twice]);
        let key = |pairs: &[(&str, &str)]| mapped.meaning(Paths::Normal, "d", &entries(pairs)).key;
        assert_eq!(key(&[("generic_key", "a"), ("generic_key", "b")]), b"ab");
        assert_eq!(key(&[("generic_key", "b"), ("generic_key", "a")]), b"a", "the usual rule");
    }

    /// A value that is too long or empty must not make the call fail: Envoy would let it pass.
    #[test]
    fn what_callers_send_always_makes_a_request() {
        let mut mapped = mapping(None, &[("user", None)], "{user}");
        mapped.endpoint = Template::parse("{user}").expect("a template");
        mapped.attributes = vec![("user".into(), mapped.key.clone())];
        let long = "x".repeat(5_000);
        for mappings in [Mappings(vec![mapped]), Mappings::default()] {
            for pairs in [vec![("user", "")], vec![("user", &*long), ("path", &long)], Vec::new()] {
                let meant = mappings.meaning(Paths::Normal, "d", &entries(&pairs));
                let mut request = limiter::Request::check(&meant.endpoint, &meant.key);
                for (name, value) in &meant.attributes {
                    request = request.with_attribute(name, value);
                }
                assert_eq!(request.validate(), Ok(()), "{pairs:?}");
            }
        }
        let meant = Mappings::default().meaning(Paths::Normal, "d", &entries(&[("user", &long)]));
        assert_eq!(
            (meant.key.len(), meant.attributes[1].1.len()),
            (5_000, 5_000),
            "nothing is cut"
        );
        assert_eq!(
            Mappings::default().meaning(Paths::Normal, "d", &entries(&[("user", "")])).key,
            b"-"
        );
    }

    #[test]
    fn what_no_mapping_names_is_read_by_the_usual_names() {
        let meant = |pairs: &[(&str, &str)]| {
            Mappings::default().meaning(Paths::Normal, "edge", &entries(pairs))
        };
        let by_address =
            meant(&[("remote_address", "192.0.2.7"), ("path", "/x"), ("method", "GET")]);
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
        let generic = meant(&[("generic_key", "slow"), ("user", "alice")]);
        assert_eq!((generic.endpoint, generic.key), (b"slow".to_vec(), b"alice".to_vec()));
        let masked = meant(&[("masked_remote_address", "10.1.0.0/16")]);
        assert_eq!(masked.key, b"10.1.0.0/16");
        assert_eq!(masked.attributes[0], pair("ip", "10.1.0.0"));
    }

    /// What names a caller is no path, also where it begins like one: each spelling is another caller.
    #[test]
    fn keys_and_attributes_hold_what_was_sent_unless_it_is_a_path() {
        let names = ["/O=Example Inc/CN=alice", "/t?a", "/t?b", "/a//b"];
        let mut mapped = mapping(None, &[("user", None), ("route", None)], "{user}");
        mapped.endpoint = Template::parse("{route}").expect("a template");
        mapped.attributes = vec![("user".into(), mapped.key.clone())];
        let mapped = Mappings(vec![mapped]);
        for name in names {
            let sent = entries(&[("route", "/x?y"), ("user", name)]);
            for mappings in [&mapped, &Mappings::default()] {
                let meant = mappings.meaning(Paths::Normal, "d", &sent);
                assert_eq!(meant.key, name.as_bytes());
                let user = meant.attributes.iter().find(|(named, _)| named == b"user");
                assert_eq!(user.expect("an attribute").1, name.as_bytes());
            }
        }
        let key =
            |name| Mappings::default().meaning(Paths::Normal, "d", &entries(&[(name, "/x?y")])).key;
        assert_eq!(["path", ":path", "user"].map(key), [&b"/x"[..], b"/x", b"/x?y"]);
    }

    #[test]
    fn bytes_that_are_no_text_stay_apart() {
        let mut mapped = mapping(None, &[("user", Some("a*"))], "{user}");
        mapped.endpoint = Template::parse("{user}").expect("a template");
        for mappings in [Mappings(vec![mapped]), Mappings::default()] {
            for value in [b"a\xff", b"a\xfe"] {
                let sent = [Entry { key: "user".into(), value: value.to_vec() }];
                assert_eq!(mappings.meaning(Paths::Normal, "d", &sent).key, value);
            }
        }
    }

    /// `/login` and its spellings, at every place where a path may stand.
    #[test]
    fn one_path_is_one_whatever_its_entry_is_called() {
        let mut mapped =
            mapping(None, &[("route", Some("/login")), ("user", None)], "{user} {route}");
        mapped.endpoint = Template::parse("POST {route}").expect("a template");
        mapped.attributes = vec![("path".into(), Template::parse("{route}").expect("a template"))];
        let mappings = Mappings(vec![mapped]);
        let pair = |name: &str, value: &str| (name.as_bytes().to_vec(), value.as_bytes().to_vec());
        for path in ["/login", "/login?x=1", "//login", "/%6cogin", "/a/../login"] {
            let sent = entries(&[("route", path), ("user", "https://a/b?c")]);
            let meant = mappings.meaning(Paths::Normal, "d", &sent);
            assert_eq!(meant.endpoint, b"POST /login", "{path}");
            assert_eq!(meant.key, b"https://a/b?c /login", "{path}");
            assert_eq!(meant.attributes, [pair("path", "/login")], "{path}");
            let sent = entries(&[("method", "POST"), ("path", path)]);
            let meant = Mappings::default().meaning(Paths::Normal, "d", &sent);
            assert_eq!((meant.endpoint, meant.key), (b"POST /login".to_vec(), b"/login".to_vec()));
            let as_sent = Mappings::default().meaning(Paths::AsSent, "d", &sent);
            assert_eq!(as_sent.endpoint, format!("POST {path}").into_bytes());
        }
    }
}
