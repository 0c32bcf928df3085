//! Normalises the paths that gateways send, so that all spellings of a path are one endpoint.
//!
//! The functions are pure and allocate only if the path changes. Endpoints that are not paths, such
//! as `login` or `a?b`, stay unchanged.

use std::borrow::Cow;

use limiter::internals::ENDPOINT_BYTES_MAX;

const HEX_DIGITS: &[u8; 16] = b"0123456789ABCDEF";
/// The prefixes of a target in absolute form, such as `http://host/path`.
const SCHEMES: [&[u8]; 2] = [b"http://", b"https://"];

/// The setting `paths`: how the node treats the paths that a gateway sends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Paths {
    /// Normalise them.
    #[default]
    Normal,
    /// Leave them unchanged.
    AsSent,
}

impl Paths {
    /// `endpoint` as the limits see it.
    pub fn endpoint(self, endpoint: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::Normal => match normal(endpoint) {
                Cow::Owned(mut path) => {
                    // Escaping may push the path over the length limit. Truncate it, because a
                    // gateway that fails open would admit a request that the node refuses.
                    path.truncate(ENDPOINT_BYTES_MAX);
                    Cow::Owned(path)
                }
                path => path,
            },
            Self::AsSent => Cow::Borrowed(endpoint),
        }
    }
}

/// Normalises an endpoint that is a path, optionally after a word (a method or a host) and a space.
/// Any other endpoint stays unchanged.
///
/// - It drops the query, the fragment, and the scheme and host of `http://host/path`.
/// - It decodes letters, digits, braces and `-._~` once, and upper-cases the other escapes.
/// - It escapes bytes that a URI must not contain, such as a space, `é` or a stray `%`.
/// - It merges repeated slashes, then resolves `.` and `..`, never above the root.
///
/// It preserves case, a trailing slash, `;parameters` and reserved characters, escaped (`%2F`) or
/// not. It is idempotent.
pub fn normal(endpoint: &[u8]) -> Cow<'_, [u8]> {
    normal_where(endpoint, |_| false)
}

/// Like [`normal`], but for a configured pattern: it leaves `{name}` segments unchanged.
pub fn normal_pattern(endpoint: &str) -> Cow<'_, [u8]> {
    let (method, path) = endpoint.split_at(split_word(endpoint.as_bytes()).0.len());
    if path.starts_with('*') && path != "*" {
        // The `*` stands for the start of a path, with its slash.
        let mut normal = normal_pattern(&format!("{method}/{path}")).into_owned();
        if normal[method.len()..].starts_with(b"/*") {
            normal.remove(method.len());
        }
        return Cow::Owned(normal);
    }
    normal_where(endpoint.as_bytes(), |segment| {
        segment.starts_with(b"{") && segment.ends_with(b"}")
    })
}

/// Writes the escapes of `path` as [`normal`] does, but keeps its empty and dot segments.
pub(crate) fn with_normal_escapes(path: &[u8]) -> Vec<u8> {
    let mut normal = Vec::with_capacity(path.len() + 1);
    for segment in path.split(|byte| *byte == b'/') {
        push_segment(&mut normal, segment);
        normal.push(b'/');
    }
    normal.pop();
    normal
}

/// Normalises `endpoint`, except for the segments that satisfy `is_verbatim`.
fn normal_where(endpoint: &[u8], is_verbatim: fn(&[u8]) -> bool) -> Cow<'_, [u8]> {
    let (word, target) = split_word(endpoint);
    let Some(path) = path_of(target) else { return Cow::Borrowed(endpoint) };
    if path.len() == target.len() && is_normal(path, is_verbatim) {
        return Cow::Borrowed(endpoint);
    }
    let mut normal = Vec::with_capacity(endpoint.len());
    normal.extend_from_slice(word);
    push_path(&mut normal, path, is_verbatim);
    Cow::Owned(normal)
}

/// Splits off the leading word and its space. The first part is empty if there is no such word.
pub(crate) fn split_word(endpoint: &[u8]) -> (&[u8], &[u8]) {
    match endpoint.iter().position(|byte| matches!(byte, b' ' | b'/')) {
        Some(at @ 1..) if endpoint[at] == b' ' => endpoint.split_at(at + 1),
        _ => (&[], endpoint),
    }
}

/// Returns the path and query of a request target, if it has a path.
pub(crate) fn path_of(target: &[u8]) -> Option<&[u8]> {
    if target.starts_with(b"/") {
        return Some(target);
    }
    let begins_with = |scheme: &&&[u8]| {
        target.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
    };
    let scheme = SCHEMES.iter().find(begins_with)?;
    let rest = &target[scheme.len()..];
    let host_len = rest.iter().position(|byte| matches!(byte, b'/' | b'?' | b'#'));
    Some(&rest[host_len.unwrap_or(rest.len())..])
}

/// Whether `path`, which begins with its slash, is as [`push_path`] would write it.
fn is_normal(path: &[u8], is_verbatim: fn(&[u8]) -> bool) -> bool {
    let mut segments = path[1..].split(|byte| *byte == b'/').peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        let is_kept = match segment {
            b"." | b".." => false,
            b"" => is_last,
            _ => true,
        };
        if !is_kept || !(is_normal_segment(segment) || is_verbatim(segment)) {
            return false;
        }
    }
    true
}

fn is_normal_segment(segment: &[u8]) -> bool {
    let mut rest = segment;
    while let [byte, after @ ..] = rest {
        rest = match rest {
            [b'%', high, low, after @ ..] if is_normal_escape(*high, *low) => after,
            _ if is_path_char(*byte) => after,
            _ => return false,
        };
    }
    true
}

fn is_normal_escape(high: u8, low: u8) -> bool {
    let is_upper = |digit: u8| HEX_DIGITS.contains(&digit);
    is_upper(high) && is_upper(low) && escaped(high, low).is_some_and(|byte| !is_unreserved(byte))
}

/// Appends the normal form of `path`. The path starts with a slash, or it is empty apart from a
/// query and means the root.
fn push_path(normal: &mut Vec<u8>, path: &[u8], is_verbatim: fn(&[u8]) -> bool) {
    let root = normal.len();
    let mut segments = path.split(|byte| *byte == b'/').peekable();
    let mut is_last = false;
    while let Some(segment) = segments.next().filter(|_| !is_last) {
        let start = normal.len();
        normal.push(b'/');
        is_last = segments.peek().is_none();
        if is_verbatim(segment) {
            normal.extend_from_slice(segment);
            continue;
        }
        let end = segment.iter().position(|byte| matches!(byte, b'?' | b'#'));
        is_last |= end.is_some();
        push_segment(normal, &segment[..end.unwrap_or(segment.len())]);
        // Drop empty and dot segments. At the end of the path, they leave a trailing slash.
        let keep = match &normal[start..] {
            b"/" | b"/." => start,
            b"/.." => {
                let before = &normal[root..start];
                root + before.iter().rposition(|byte| *byte == b'/').unwrap_or(0)
            }
            _ => continue,
        };
        normal.truncate(keep);
        if is_last {
            normal.push(b'/');
        }
    }
}

/// Appends a segment. Decodes escapes once, and only where that preserves the meaning.
fn push_segment(normal: &mut Vec<u8>, segment: &[u8]) {
    let mut rest = segment;
    while let [first, after @ ..] = rest {
        let escape = match after {
            [high, low, ..] if *first == b'%' => escaped(*high, *low),
            _ => None,
        };
        let (byte, is_plain, length) = match escape {
            Some(byte) => (byte, is_unreserved(byte), 3),
            None => (*first, is_path_char(*first), 1),
        };
        if is_plain {
            normal.push(byte);
        } else {
            let digits = [byte >> 4, byte & 15].map(|digit| HEX_DIGITS[usize::from(digit)]);
            normal.extend([b'%', digits[0], digits[1]]);
        }
        rest = &rest[length..];
    }
}

/// The byte that two hexadecimal digits stand for.
pub(crate) fn escaped(high: u8, low: u8) -> Option<u8> {
    let value = |digit: u8| char::from(digit).to_digit(16).and_then(|it| u8::try_from(it).ok());
    Some(value(high)? << 4 | value(low)?)
}

/// Whether `byte` means the same escaped or not (RFC 3986, 2.3). Braces count too: applications use
/// them in route names such as `/users/{id}`, and only some programs escape them.
fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b'{' | b'}')
}

/// Whether a segment may contain `byte` unescaped. `/`, `?` and `#` are delimiters.
fn is_path_char(byte: u8) -> bool {
    is_unreserved(byte) || b"!$&'()*+,;=:@[]".contains(&byte)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each line has a path as sent, a tab, and its normal form. The Lua clients pass the same
    /// vectors.
    const VECTORS: &str = include_str!("../../../tests/daemon/paths.tsv");

    fn text(bytes: &[u8]) -> String {
        String::from_utf8_lossy(bytes).into_owned()
    }

    #[test]
    fn each_spelling_has_the_normal_form_that_is_listed() {
        for line in VECTORS.lines() {
            let (sent, want) = line.split_once('\t').expect("two columns");
            assert_eq!(text(&normal(sent.as_bytes())), want, "{sent}");
        }
        assert_eq!(text(&normal(b"/caf\xe9")), "/caf%E9", "no UTF-8");
    }

    #[test]
    fn a_normal_path_is_not_copied() {
        for endpoint in ["POST /login", "/a%2Fb/c;v=1", "login", "", "/"] {
            assert!(matches!(normal(endpoint.as_bytes()), Cow::Borrowed(_)), "{endpoint}");
        }
    }

    #[test]
    fn patterns_keep_their_names_and_stars() {
        for (pattern, want) in [
            ("/users/{id}", "/users/{id}"),
            ("GET /a//{id}/%6c", "GET /a/{id}/l"),
            ("/files/*", "/files/*"),
            ("/search?q=*", "/search"),
            ("partner/*", "partner/*"),
            ("/users/{größe}", "/users/{größe}"),
            ("/users/{user|id}", "/users/{user|id}"),
            ("/a//{id?}/{b#%6c}/é", "/a/{id?}/{b#%6c}/%C3%A9"),
        ] {
            assert_eq!(text(&normal_pattern(pattern)), want, "{pattern}");
        }
    }

    #[test]
    fn as_sent_disables_normalisation() {
        assert_eq!(&*Paths::AsSent.endpoint(b"GET /a//b?c"), b"GET /a//b?c");
        assert_eq!(&*Paths::default().endpoint(b"GET /a//b?c"), b"GET /a/b");
    }

    #[test]
    fn a_path_that_escaping_makes_too_long_is_truncated() {
        let path = [&b"/"[..], &[0xff; ENDPOINT_BYTES_MAX / 2]].concat();
        assert_eq!(Paths::Normal.endpoint(&path).len(), ENDPOINT_BYTES_MAX);
    }

    /// Generates paths that are rich in the sequences that normalisation affects.
    fn path() -> impl Strategy<Value = Vec<u8>> {
        let piece = prop_oneof![
            prop::sample::select(vec![
                "/", "//", ".", "..", "/../", "%", "%2", "%2e", "%2F", "%25", "%6c", "%C3", "a",
                "4", "?", "#", " ", "{", "\u{e9}", "http://", "GET "
            ])
            .prop_map(|piece| piece.as_bytes().to_vec()),
            any::<u8>().prop_map(|byte| vec![byte]),
        ];
        prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn normalisation_is_idempotent(
            path in path(),
            begins in prop::sample::select(vec!["", "/", "GET /"]),
        ) {
            let sent = [begins.as_bytes(), &path].concat();
            let once = normal(&sent).into_owned();
            let twice = normal(&once);
            let is_unchanged = matches!(twice, Cow::Borrowed(_));
            prop_assert!(is_unchanged, "{:?}, then {:?}", text(&once), text(&twice));
            if sent.starts_with(b"/") {
                let shown = text(&once);
                prop_assert!(shown.starts_with('/') && !shown.contains("//"), "{}", shown);
                let dots = shown.split('/').any(|segment| segment == "." || segment == "..");
                let is_printable = shown.bytes().all(|byte| byte.is_ascii_graphic());
                prop_assert!(!dots && is_printable, "{}", shown);
            }
        }

        /// A query, dot segments or escapes do not change the endpoint.
        #[test]
        fn all_spellings_have_the_same_normal_form(
            segments in prop::collection::vec("[a-z0-9~_-]{1,4}", 1..4),
            query in "[a-z/?%#.]{0,6}",
            at in 0..4_usize,
        ) {
            let path = format!("/{}", segments.join("/"));
            let escaped: String = path
                .bytes()
                .map(|byte| if byte == b'/' { "/".to_owned() } else { format!("%{byte:02x}") })
                .collect();
            let at = at % segments.len();
            let mut detour = segments.clone();
            detour.splice(at..at, ["", ".", "x", "..", "%2E"].map(str::to_owned));
            for sent in [format!("{path}?{query}"), escaped, format!("//{}", detour.join("/"))] {
                prop_assert_eq!(text(&normal(sent.as_bytes())), path.clone(), "{}", sent);
            }
        }
    }
}
