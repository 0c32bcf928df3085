//! Key templates, which select a request's bucket within a rule.

use std::borrow::Cow;
use std::hash::Hasher;
use std::sync::Arc;

use super::long::Digester;
use super::matching::PathValues;
use super::secrets::KeyText;
use crate::model::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTES_MAX, KEY_FIELD, Limit, NO_KEY, Request, Selector, ip,
};

pub(super) const ENDPOINT_FIELD: &str = "endpoint";
const TEXT_BYTES_MAX: usize = 1024;
/// Enough for every attribute, the key and the endpoint, with literals around them.
const PARTS_MAX: usize = 2 * (ATTRIBUTES_MAX + 2) + 1;
/// A longer key or endpoint is replaced by its digest. This affects bucket identities, so it must
/// never change.
const KEY_VERBATIM_BYTES_MAX: usize = 1024;
/// The same bound for an attribute, including the tag of an address.
const ATTRIBUTE_VERBATIM_BYTES_MAX: usize = 1 + 256;

/// A compiled key template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyTemplate {
    /// Empty for `*`: one bucket for all.
    parts: Vec<KeyPart>,
    prefixes: ip::Prefixes,
    /// How many lengths of a key, from 2 on, need nothing but their hash. That is 0 unless the
    /// template is `{key}`. A check thus tests both with one comparison.
    whole_key_lengths: usize,
    /// The rule's table has a row for `-`. That is the quota of one bucket, which all callers without
    /// a key then share.
    pub(super) has_keyless_row: bool,
    /// The template is `{ip}`, and each IPv4 address has its own bucket.
    is_address: bool,
    /// Fills the attributes that a request lacks.
    path: Option<Arc<PathValues>>,
    /// See [`Limit::with_case_sensitive_paths`].
    pub(super) has_case_sensitive_paths: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyPart {
    KeySource(KeySource),
    Literal(Vec<u8>),
}

/// Where a part of a key comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    Key,
    Endpoint,
    Attribute(String),
}

impl KeySource {
    /// The name between the braces.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Key => KEY_FIELD,
            Self::Endpoint => ENDPOINT_FIELD,
            Self::Attribute(name) => name,
        }
    }

    /// The longest value that is hashed directly instead of through its digest.
    fn verbatim_bytes_max(&self) -> usize {
        match self {
            Self::Key | Self::Endpoint => KEY_VERBATIM_BYTES_MAX,
            Self::Attribute(_) => ATTRIBUTE_VERBATIM_BYTES_MAX,
        }
    }
}

/// The request lacks an attribute of the template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissingAttribute;

/// One part's value: as sent, an address in its normal form, or read from the path.
#[derive(Debug)]
pub(crate) enum Value<'a> {
    Bytes(&'a [u8]),
    Address(ip::Normalised),
    FromPath(Vec<u8>),
}

/// Whether a key includes an attribute `ip` that is not an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HasOpaqueAddress(pub(crate) bool);

impl Value<'_> {
    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Address(address) => address,
            Self::FromPath(bytes) => bytes,
        }
    }

    fn is_opaque_address(&self) -> bool {
        matches!(self, Self::Address(address) if ip::is_opaque(address))
    }
}

impl KeyTemplate {
    /// Compiles `text`: `*`, or text with at least one `{name}`.
    pub(crate) fn parse(text: &str, ipv6_prefix: u8) -> Result<Self, String> {
        if ipv6_prefix == 0 || ipv6_prefix > 128 {
            return Err(format!("`ipv6_prefix` is `{ipv6_prefix}`; write 1 to 128"));
        }
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("the key is longer than {TEXT_BYTES_MAX} bytes"));
        }
        let prefixes = ip::Prefixes { v4: 32, v6: ipv6_prefix };
        if text == "*" {
            return Ok(Self {
                parts: Vec::new(),
                prefixes,
                whole_key_lengths: 0,
                has_keyless_row: false,
                is_address: false,
                path: None,
                has_case_sensitive_paths: false,
            });
        }
        let mut parts = Vec::new();
        let mut rest = text;
        let literal = |text: &str| (!text.is_empty()).then(|| KeyPart::Literal(text.into()));
        while let Some((before, opened)) = rest.split_once('{') {
            let Some((name, after)) = opened.split_once('}') else {
                return Err(format!("the key `{text}` has a `{{` without its `}}`"));
            };
            let part = KeyPart::KeySource(source(text, name)?);
            if parts.contains(&part) {
                return Err(format!("the key `{text}` names `{{{name}}}` twice"));
            }
            parts.extend(literal(before));
            parts.push(part);
            rest = after;
        }
        parts.extend(literal(rest));
        if parts.iter().any(|part| matches!(part, KeyPart::Literal(it) if it.contains(&b'}'))) {
            return Err(format!("the key `{text}` has a `}}` without its `{{`"));
        }
        if !parts.iter().any(|part| matches!(part, KeyPart::KeySource(_))) {
            return Err(format!(
                "the key `{text}` is the same for every request; write `*` for one bucket, or a \
                 name in braces such as `{{key}}`"
            ));
        }
        if parts.len() > PARTS_MAX {
            return Err(format!("the key `{text}` has more than {PARTS_MAX} parts"));
        }
        Ok(Self {
            parts,
            prefixes,
            whole_key_lengths: if text == "{key}" { KEY_VERBATIM_BYTES_MAX - 1 } else { 0 },
            has_keyless_row: false,
            is_address: text == "{ip}",
            path: None,
            has_case_sensitive_paths: false,
        })
    }

    /// Whether the template is `{key}`.
    pub(crate) fn is_key(&self) -> bool {
        self.single_source() == Some(&KeySource::Key)
    }

    /// The address of a caller without a key, if the template would not tell it from the others.
    #[inline(always)]
    pub(super) fn keyless_address<'a>(&self, request: &Request<'a>) -> Option<&'a [u8]> {
        if request.key != NO_KEY || !self.reads(KEY_FIELD) || self.reads(ip::ATTRIBUTE) {
            return None;
        }
        request.attribute(ip::ATTRIBUTE).filter(|address| !address.is_empty())
    }

    /// This template of `limit`, which also reads the endpoints of `selector`.
    pub(super) fn with_path(&self, limit: &Limit, selector: &Selector) -> Result<Self, String> {
        let fields: Vec<_> = self.attributes().filter(|it| limit.may_read_from_path(it)).collect();
        let path = PathValues::compile(&fields, selector, self.path.as_ref())?;
        let has_case_sensitive_paths = path.is_some() && limit.has_case_sensitive_paths;
        Ok(Self { path, has_case_sensitive_paths, ..self.clone() })
    }

    /// The other spellings of the attributes of `request` in a path. Each lists those that differ.
    ///
    /// An operator names a key as the database has it. A check that sends it as an attribute counts under that
    /// spelling. But a segment has escapes, and in a forwarded request it is in lower case. Each has its own bucket.
    pub(crate) fn spellings_of(&self, request: &Request<'_>) -> Vec<Vec<(&str, Vec<u8>)>> {
        let Some(path) = &self.path else { return Vec::new() };
        let mut spellings = [Vec::new(), Vec::new()];
        for name in self.attributes() {
            let Some(value) = request.attribute(name) else { continue };
            let segments = path.as_segments(name, value, self.has_case_sensitive_paths);
            for (spelling, segment) in spellings.iter_mut().zip(segments.into_iter().flatten()) {
                spelling.extend((segment != value).then_some((name, segment)));
            }
        }
        let mut others = Vec::from_iter(spellings.into_iter().filter(|it| !it.is_empty()));
        others.dedup();
        others
    }

    /// The attributes that some endpoint of the rule fills.
    pub(crate) fn path_fields(&self) -> impl Iterator<Item = &str> {
        self.attributes().filter(|name| self.path.as_ref().is_some_and(|it| it.fills(name)))
    }

    /// Whether `request` has a value for the attribute `name`, also in its path.
    pub(crate) fn finds(&self, name: &str, request: &Request<'_>) -> bool {
        request.attribute(name).is_some() || self.value_in_path(name, request).is_some()
    }

    /// The one source of a template that is a single `{name}`.
    pub(crate) fn single_source(&self) -> Option<&KeySource> {
        match self.parts.as_slice() {
            [KeyPart::KeySource(source)] => Some(source),
            _ => None,
        }
    }

    /// The value of the [single source](Self::single_source) in `request`.
    #[inline]
    pub(crate) fn single_value<'a>(&self, request: &Request<'a>) -> Option<Value<'a>> {
        self.value(self.single_source()?, request)
    }

    /// The sources of all parts.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &KeySource> {
        self.parts.iter().filter_map(|part| match part {
            KeyPart::KeySource(source) => Some(source),
            KeyPart::Literal(_) => None,
        })
    }

    /// Whether one of them has this `name`.
    pub(crate) fn reads(&self, name: &str) -> bool {
        self.sources().any(|source| source.name() == name)
    }

    /// The names of the attributes among them.
    pub(crate) fn attributes(&self) -> impl Iterator<Item = &str> {
        self.sources().filter_map(|source| match source {
            KeySource::Attribute(name) => Some(name.as_str()),
            KeySource::Key | KeySource::Endpoint => None,
        })
    }

    /// The names of the sources that `request` lacks. An empty key or endpoint counts as absent.
    pub(crate) fn absent(&self, request: &Request<'_>) -> impl Iterator<Item = &str> {
        let is_absent = |source: &&KeySource| match source {
            KeySource::Key => request.key.is_empty(),
            KeySource::Endpoint => request.endpoint.is_empty(),
            KeySource::Attribute(name) => !self.finds(name, request),
        };
        self.sources().filter(is_absent).map(KeySource::name)
    }

    /// The text that the template was parsed from.
    pub(crate) fn to_text(&self) -> String {
        let text_of = |part: &KeyPart| match part {
            KeyPart::Literal(literal) => String::from_utf8_lossy(literal).into_owned(),
            KeyPart::KeySource(source) => format!("{{{}}}", source.name()),
        };
        if self.parts.is_empty() { "*".into() } else { self.parts.iter().map(text_of).collect() }
    }

    /// A request in which the [single source](Self::single_source) has `value`.
    pub(crate) fn request_of<'a>(&'a self, value: &'a [u8]) -> Request<'a> {
        match self.single_source() {
            Some(KeySource::Endpoint) => Request::check(value, b""),
            Some(KeySource::Attribute(name)) => {
                Request::check(b"", b"").with_attribute(name.as_bytes(), value)
            }
            Some(KeySource::Key) | None => Request::check(b"", value),
        }
    }

    /// The request's key, if it alone names the bucket and needs no digest.
    #[inline(always)]
    pub(crate) fn whole_key<'a>(&self, request: &Request<'a>) -> Option<&'a [u8]> {
        (request.key.len().wrapping_sub(2) < self.whole_key_lengths).then_some(request.key)
    }

    /// The request's address in its normal form, if that is the only part and a bare IPv4 address.
    #[inline(always)]
    pub(crate) fn whole_address(&self, request: &Request<'_>) -> Option<[u8; 5]> {
        ip::normalise_dotted(self.is_address.then(|| request.attribute(ip::ATTRIBUTE))??)
    }

    /// Writes the key of `request` to `out`. Each part has a length prefix, so different parts
    /// never give the same bytes. The length also distinguishes a digest from a value.
    pub(crate) fn write(
        &self,
        request: &Request<'_>,
        digester: &Digester,
        out: &mut impl Hasher,
    ) -> Result<HasOpaqueAddress, MissingAttribute> {
        let mut has_opaque_address = false;
        for part in &self.parts {
            match part {
                KeyPart::Literal(literal) => {
                    write_len(out, literal);
                    out.write(literal);
                }
                KeyPart::KeySource(source) => {
                    let value = self.value(source, request).ok_or(MissingAttribute)?;
                    let bytes = value.as_slice();
                    write_len(out, bytes);
                    if bytes.len() <= source.verbatim_bytes_max() {
                        out.write(bytes);
                    } else {
                        out.write(&digester.digest(bytes));
                    }
                    has_opaque_address |= value.is_opaque_address();
                }
            }
        }
        Ok(HasOpaqueAddress(has_opaque_address))
    }

    /// The template with the values of `request`, for a person to read. A missing attribute keeps
    /// its braces. `shown` gets each field's name and value, and may hide the value.
    pub(crate) fn fill<'a>(
        &self,
        request: &Request<'a>,
        shown: impl Fn(&str, &'a [u8]) -> Cow<'a, [u8]>,
    ) -> KeyText<'a> {
        let field = |name: &str, value| KeyText::of_field(name, shown(name, value));
        let text_of = |source: &KeySource| match source {
            KeySource::Key => match self.keyless_address(request) {
                Some(text) => {
                    KeyText::public([NO_KEY, &ip::to_text(text, self.prefixes)].join(&b'@'))
                }
                None => field(KEY_FIELD, request.key),
            },
            KeySource::Endpoint => KeyText::public(request.endpoint),
            KeySource::Attribute(name) => match request.attribute(name) {
                Some(value) if name == ip::ATTRIBUTE => {
                    KeyText::public(ip::to_text(value, self.prefixes))
                }
                Some(value) => field(name, value),
                None => match self.value_in_path(name, request) {
                    Some(value) => KeyText::of_field(name, value.into()),
                    None => KeyText::public(format!("{{{name}}}").into_bytes()),
                },
            },
        };
        match self.parts.as_slice() {
            [] => KeyText::public(b"*"),
            [KeyPart::KeySource(source)] => text_of(source),
            parts => parts.iter().fold(KeyText::default(), |mut text, part| {
                match part {
                    KeyPart::Literal(literal) => text.append(&KeyText::public(&literal[..])),
                    KeyPart::KeySource(source) => text.append(&text_of(source)),
                }
                text
            }),
        }
    }

    /// The value of `source` in `request`, or `None` if the attribute is missing.
    pub(crate) fn value<'a>(&self, source: &KeySource, request: &Request<'a>) -> Option<Value<'a>> {
        match source {
            KeySource::Key => Some(Value::Bytes(request.key)),
            KeySource::Endpoint => Some(Value::Bytes(request.endpoint)),
            KeySource::Attribute(name) => match request.attribute(name) {
                Some(value) => Some(self.normalise(source, value)),
                None => self.value_in_path(name, request).map(Value::FromPath),
            },
        }
    }

    #[inline(never)]
    pub(super) fn value_in_path(&self, name: &str, request: &Request<'_>) -> Option<Vec<u8>> {
        self.path.as_ref()?.find(name, request)
    }

    /// Converts a value of `source` to the form that is compared and hashed.
    pub(crate) fn normalise<'a>(&self, source: &KeySource, value: &'a [u8]) -> Value<'a> {
        match source {
            KeySource::Attribute(name) if name == ip::ATTRIBUTE => {
                Value::Address(ip::normalise(value, self.prefixes))
            }
            _ => Value::Bytes(value),
        }
    }

    pub(crate) fn prefixes(&self) -> ip::Prefixes {
        self.prefixes
    }

    pub(crate) fn set_ipv4_prefix(&mut self, bits: u8) {
        self.prefixes.v4 = bits;
        self.is_address &= bits == 32;
    }
}

/// Appends the length of `part`, as a little-endian u64.
fn write_len(out: &mut impl Hasher, part: &[u8]) {
    out.write_u64((part.len() as u64).to_le());
}

fn source(text: &str, name: &str) -> Result<KeySource, String> {
    match name {
        KEY_FIELD => Ok(KeySource::Key),
        ENDPOINT_FIELD => Ok(KeySource::Endpoint),
        "" => Err(format!("the key `{text}` has empty braces; name what goes there")),
        _ if name.len() > ATTRIBUTE_NAME_BYTES_MAX || !name.bytes().all(is_name_byte) => {
            Err(format!(
                "`{name}` in the key `{text}` cannot be the name of an attribute: it has a space or a \
             brace, or is too long"
            ))
        }
        _ => Ok(KeySource::Attribute(name.into())),
    }
}

/// Rejects spaces, control characters and braces, which indicate a typo in a name.
fn is_name_byte(byte: u8) -> bool {
    byte >= 0x80 || (byte.is_ascii_graphic() && !matches!(byte, b'{' | b'}'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records the bytes that a real hasher would get.
    struct Recorder(Vec<u8>);

    impl Hasher for Recorder {
        fn write(&mut self, bytes: &[u8]) {
            self.0.extend_from_slice(bytes);
        }

        fn finish(&self) -> u64 {
            unreachable!("a template only writes")
        }
    }

    fn key_bytes(template: &str, request: &Request<'_>) -> Result<Vec<u8>, MissingAttribute> {
        let mut bytes = Recorder(Vec::new());
        let digester = Digester::new(&[7; 16]);
        KeyTemplate::parse(template, 64).unwrap().write(request, &digester, &mut bytes)?;
        Ok(bytes.0)
    }

    #[test]
    fn joined_parts_never_collide() {
        let pairs: [(&[u8], &[u8]); 10] = [
            (b"a:b", b"c"),
            (b"a", b"b:c"),
            (b"a", b"b|c"),
            (b"a|b", b"c"),
            (b"", b"a"),
            (b"a", b"a"),
            (b"1", b"12"),
            (b"11", b"2"),
            (b"a\0b", b"c"),
            (b"a", b"b\0c"),
        ];
        let keys: std::collections::HashSet<_> = pairs
            .iter()
            .map(|(endpoint, key)| {
                key_bytes("{endpoint}:{key}", &Request::check(endpoint, key)).unwrap()
            })
            .collect();
        assert_eq!(keys.len(), pairs.len());
    }

    #[test]
    fn a_star_is_one_bucket_for_all() {
        let a = key_bytes("*", &Request::check(b"a", b"b"));
        assert_eq!(a, key_bytes("*", &Request::check(b"c", b"d")));
    }

    #[test]
    fn an_attribute_that_is_missing_is_reported() {
        let request = Request::check(b"", b"k");
        assert_eq!(key_bytes("{tenant}", &request), Err(MissingAttribute));
        assert!(key_bytes("{tenant}", &request.with_attribute(b"tenant", b"")).is_ok());
    }

    #[test]
    fn an_address_is_normalised_and_anything_else_is_opaque() {
        let of = |ip: &'static [u8]| {
            key_bytes("{ip}", &Request::check(b"", b"k").with_attribute(b"ip", ip))
        };
        assert_eq!(of(b"2001:db8::1"), of(b"2001:db8::2"));
        assert_eq!(of(b"::ffff:192.0.2.1"), of(b"192.0.2.1"));
        assert_ne!(of(b"localhost"), of(b"::1"));
    }

    #[test]
    fn only_values_above_the_bound_become_digests() {
        let long = [b'k'; 3_000];
        let of = |template: &str, bytes: usize| {
            let value = &long[..bytes];
            let request = Request::check(value, value).with_attribute(b"ip", value);
            let key = key_bytes(template, &request.with_attribute(b"token", value)).unwrap();
            let length = u64::from_le_bytes(*key.first_chunk().unwrap());
            (length, key[8..].to_vec())
        };
        let digester = Digester::new(&[7; 16]);
        for (template, whole) in [("{key}", 1_024), ("{endpoint}", 1_024), ("{token}", 257)] {
            assert_eq!(of(template, whole), (whole as u64, long[..whole].to_vec()));
            for bytes in [whole + 1, 3_000] {
                let digest = digester.digest(&long[..bytes]).to_vec();
                assert_eq!(of(template, bytes), (bytes as u64, digest), "{template}");
            }
        }
        let text = [&[0], &long[..257]].concat();
        assert_eq!(of("{ip}", 256), (257, text[..257].to_vec()));
        assert_eq!(of("{ip}", 257), (258, digester.digest(&text).to_vec()));
    }

    #[test]
    fn rejects_invalid_templates() {
        let refusal = |text: &str| KeyTemplate::parse(text, 64).unwrap_err();
        assert!(refusal("").contains("same for every request"));
        assert!(refusal("all").contains("write `*`"));
        assert!(refusal("{key").contains("without its `}`"));
        assert!(refusal("key}{key}").contains("without its `{`"));
        assert!(refusal("{}").contains("empty braces"));
        for text in ["{{key}}", "{ key }", "{tenant\t}", "{a b}"] {
            assert!(refusal(text).contains("cannot be the name"), "{text}");
        }
        assert!(refusal("{key}{key}").contains("names `{key}` twice"));
        assert!(refusal(&"a".repeat(TEXT_BYTES_MAX + 1)).contains("longer"));
        let many: String = (0..PARTS_MAX + 1).map(|n| format!("{{{n}}}")).collect();
        assert!(refusal(&many).contains("parts"));
        assert!(KeyTemplate::parse("{key}", 0).unwrap_err().contains("1 to 128"));
        assert!(KeyTemplate::parse("{key}", 129).unwrap_err().contains("1 to 128"));
    }
}
