//! The normal form of a path that a gateway sends, so that one request is one endpoint however it is spelled.
//!
//! It is pure, and allocates only where something changes. What an application calls its endpoints is not
//! for it: `login` or `a?b` is no path, and stays.

use std::borrow::Cow;

use limiter::ENDPOINT_BYTES_MAX;

const HEX_DIGITS: &[u8; 16] = b"0123456789ABCDEF";
/// What an absolute form begins with, as in `http://host/path`.
const SCHEMES: [&[u8]; 2] = [b"http://", b"https://"];

/// What becomes of paths that a gateway sends: `paths` of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Paths {
    /// They get their normal form.
    #[default]
    Normal,
    /// They stay as they are.
    AsSent,
}

impl Paths {
    /// `endpoint` as the limits see it.
    pub fn endpoint(self, endpoint: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::Normal => match normal(endpoint) {
                Cow::Owned(mut path) => {
                    // Escapes may make it longer than a request can have it, and a refusal could let it pass.
                    path.truncate(ENDPOINT_BYTES_MAX);
                    Cow::Owned(path)
                }
                path => path,
            },
            Self::AsSent => Cow::Borrowed(endpoint),
        }
    }
}

/// The normal form of `endpoint`: of a path, or of a word (a method, a host), a space and a path. Anything else
/// stays as it is.
///
/// - A query and a fragment are dropped, and so is what stands before the path in `http://host/path`.
/// - Letters, digits, braces and `-._~` are decoded once. Other escapes get upper-case digits, and what no URI may hold is
///   escaped: a space, `é`, a `%` that begins no escape.
/// - Several slashes are one, and then `.` and `..` are resolved, never above the root.
///
/// Case, a trailing slash, `;parameters` and reserved characters, escaped (`%2F`) or not, stay. The normal form
/// of a normal form is itself.
pub fn normal(endpoint: &[u8]) -> Cow<'_, [u8]> {
    normal_where(endpoint, |_| false)
}

/// The same for an endpoint of the file, in which `{name}`, whatever the name, stands for a segment.
pub fn normal_pattern(endpoint: &str) -> Cow<'_, [u8]> {
    normal_where(endpoint.as_bytes(), |segment| {
        segment.starts_with(b"{") && segment.ends_with(b"}")
    })
}

/// The normal form of `endpoint`, in which the segments stay that `stays` is true of.
fn normal_where(endpoint: &[u8], stays: fn(&[u8]) -> bool) -> Cow<'_, [u8]> {
    let (word, target) = split_word(endpoint);
    let Some(path) = path_of(target) else { return Cow::Borrowed(endpoint) };
    if path.len() == target.len() && is_normal(path, stays) {
        return Cow::Borrowed(endpoint);
    }
    let mut normal = Vec::with_capacity(endpoint.len());
    normal.extend_from_slice(word);
    push_path(&mut normal, path, stays);
    Cow::Owned(normal)
}

/// The word in front with its space, and the rest; without one all is rest.
fn split_word(endpoint: &[u8]) -> (&[u8], &[u8]) {
    match endpoint.iter().position(|byte| matches!(byte, b' ' | b'/')) {
        Some(at @ 1..) if endpoint[at] == b' ' => endpoint.split_at(at + 1),
        _ => (&[], endpoint),
    }
}

/// The path in what a request line names, with its query; none: it names something else.
fn path_of(target: &[u8]) -> Option<&[u8]> {
    if target.starts_with(b"/") {
        return Some(target);
    }
    let begins_with = |scheme: &&&[u8]| {
        target.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
    };
    let scheme = SCHEMES.iter().find(begins_with)?;
    let rest = target.get(scheme.len()..)?;
    let host_len = rest.iter().position(|byte| matches!(byte, b'/' | b'?' | b'#'));
    rest.get(host_len.unwrap_or(rest.len())..)
}

/// Whether `path`, which begins with its slash, is as [`push_path`] would write it.
fn is_normal(path: &[u8], stays: fn(&[u8]) -> bool) -> bool {
    let mut segments = path[1..].split(|byte| *byte == b'/').peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        let leads_somewhere = match segment {
            b"." | b".." => false,
            b"" => is_last,
            _ => true,
        };
        if !leads_somewhere || !(is_normal_segment(segment) || stays(segment)) {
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
            _ if is_of_paths(*byte) => after,
            _ => return false,
        };
    }
    true
}

fn is_normal_escape(high: u8, low: u8) -> bool {
    let is_upper = |digit: u8| HEX_DIGITS.contains(&digit);
    is_upper(high) && is_upper(low) && escaped(high, low).is_some_and(|byte| !is_unreserved(byte))
}

/// Adds the normal form of `path`, which begins with its slash, or is empty but for a query: then it is the root.
fn push_path(normal: &mut Vec<u8>, path: &[u8], stays: fn(&[u8]) -> bool) {
    let root = normal.len();
    let mut segments = path.split(|byte| *byte == b'/').peekable();
    let mut is_last = false;
    while let Some(segment) = segments.next().filter(|_| !is_last) {
        let start = normal.len();
        normal.push(b'/');
        is_last = segments.peek().is_none();
        if stays(segment) {
            normal.extend_from_slice(segment);
            continue;
        }
        let end = segment.iter().position(|byte| matches!(byte, b'?' | b'#'));
        is_last |= end.is_some();
        push_segment(normal, segment.get(..end.unwrap_or(segment.len())).unwrap_or_default());
        // A segment that leads nowhere leaves its slash behind at the end of the path alone.
        let keep = match normal.get(start..) {
            Some(b"/" | b"/.") => start,
            Some(b"/..") => {
                let before = normal.get(root..start).unwrap_or_default();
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

/// Adds a segment, decoded once as far as that changes no meaning.
fn push_segment(normal: &mut Vec<u8>, segment: &[u8]) {
    let mut rest = segment;
    while let [first, after @ ..] = rest {
        let escape = match after {
            [high, low, ..] if *first == b'%' => escaped(*high, *low),
            _ => None,
        };
        let (byte, is_plain, length) = match escape {
            Some(byte) => (byte, is_unreserved(byte), 3),
            None => (*first, is_of_paths(*first), 1),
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
fn escaped(high: u8, low: u8) -> Option<u8> {
    let value = |digit: u8| char::from(digit).to_digit(16).and_then(|it| u8::try_from(it).ok());
    Some(value(high)? << 4 | value(low)?)
}

/// Means the same escaped or not (RFC 3986, 2.3). Braces do too: applications name their routes so, as
/// `/users/{id}`, and programs differ in whether they escape them.
fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b'{' | b'}')
}

/// May stand in a path as it is; `/`, `?` and `#` part it.
fn is_of_paths(byte: u8) -> bool {
    is_unreserved(byte) || b"!$&'()*+,;=:@[]".contains(&byte)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A path as it is sent, a tab, its normal form. The clients in Lua are held to the same lines.
    const VECTORS: &str = include_str!("../../../tests/node/paths.tsv");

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
    fn what_is_normal_is_not_copied() {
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
    fn the_file_may_have_paths_left_as_they_are_sent() {
        assert_eq!(&*Paths::AsSent.endpoint(b"GET /a//b?c"), b"GET /a//b?c");
        assert_eq!(&*Paths::default().endpoint(b"GET /a//b?c"), b"GET /a/b");
    }

    #[test]
    fn a_path_that_escapes_make_too_long_is_still_one_of_a_request() {
        let path = [&b"/"[..], &[0xff; ENDPOINT_BYTES_MAX / 2]].concat();
        assert_eq!(Paths::Normal.endpoint(&path).len(), ENDPOINT_BYTES_MAX);
    }

    /// What matters to the rules, often.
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
        fn a_normal_form_is_its_own(path in path(), begins in prop::sample::select(vec!["", "/", "GET /"])) {
            let sent = [begins.as_bytes(), &path].concat();
            let once = normal(&sent).into_owned();
            let twice = normal(&once);
            prop_assert!(matches!(twice, Cow::Borrowed(_)), "{:?}, then {:?}", text(&once), text(&twice));
            if sent.starts_with(b"/") {
                let shown = text(&once);
                prop_assert!(shown.starts_with('/') && !shown.contains("//"), "{}", shown);
                let dots = shown.split('/').any(|segment| segment == "." || segment == "..");
                prop_assert!(!dots && shown.bytes().all(|byte| byte.is_ascii_graphic()), "{}", shown);
            }
        }

        /// A query, a detour or an escape makes no other endpoint of a path.
        #[test]
        fn spellings_of_one_path_are_one(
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
