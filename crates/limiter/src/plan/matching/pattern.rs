//! Endpoint patterns: exact, template, prefix and wildcard, each with an optional method.
//!
//! An endpoint such as `GET /users/7` has a method and a path. Any other endpoint is only a path.
//! Matching compares raw bytes, without decoding, case folding or normalisation.

use super::foreign::{self, Translation};
use super::wildcard::Wildcard;
use crate::model::PATTERN_BYTES_MAX;

/// The characters of a path that do not match themselves.
const SPECIAL: [char; 3] = ['*', '{', '}'];

/// A compiled endpoint pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pattern {
    /// `None` matches any method, and endpoints without one.
    pub(crate) method: Option<Vec<u8>>,
    pub(crate) path: PathPattern,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PathPattern {
    /// These bytes.
    Exact(Vec<u8>),
    /// These segments, between slashes.
    Template(Vec<Segment>),
    /// These bytes, then anything.
    Prefix(Vec<u8>),
    /// Any other pattern with a `*`.
    Wildcard(Box<Wildcard>),
}

/// One segment of a template.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Segment {
    Literal(Vec<u8>),
    /// Any segment that is not empty.
    Any,
}

/// The specificity of a pattern: by kind, then by the length of its literal part, then by whether
/// it has a method. Greater is more specific.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PatternRank {
    kind: u8,
    literal_len: usize,
    method: bool,
}

impl Pattern {
    /// Parses `POST /search`, `/users/{id}`, `/static/*` or `*.css`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("the endpoint is empty; leave it out to match every endpoint".into());
        }
        // This bounds the recursion over the segments of a template.
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("the endpoint is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        let own = Self::parse_native(text);
        // Foreign syntax beside a wildcard, as in `/users/.*/posts`, is hardly meant literally.
        if own.as_ref().is_ok_and(|it| !it.is_wildcard()) && !foreign::is_unmistakable(text) {
            return own;
        }
        // If the translation is invalid too, the parser's own error is more useful.
        let is_valid = |native: &str| Self::parse_native(native).is_ok();
        match foreign::translate(text) {
            Some(Translation::Pattern(native)) if is_valid(&native) => {
                Err(format!("the endpoint `{text}` is a pattern of another tool; write `{native}`"))
            }
            Some(Translation::Methods(native)) if is_valid(&native) => Err(format!(
                "the endpoint `{text}` has several methods; write `{native}` for every method, or a \
                 list with an entry for each"
            )),
            _ => own,
        }
    }

    fn parse_native(text: &str) -> Result<Self, String> {
        let (method, path) = split_wildcard_method(text.as_bytes());
        let path_text = &text[text.len() - path.len()..];
        if path_text.contains(char::is_whitespace) {
            return Err(format!(
                "the endpoint `{text}` has a space that does not follow a method; write a method \
                 in capitals, one space and a path, as in `POST /search`"
            ));
        }
        Ok(Self { method: method.map(<[u8]>::to_vec), path: PathPattern::parse(text, path_text)? })
    }

    pub(crate) fn rank(&self) -> PatternRank {
        let (kind, literal_len) = match &self.path {
            PathPattern::Exact(_) => (3, 0),
            PathPattern::Template(segments) => {
                (2, segments.iter().filter(|s| matches!(s, Segment::Literal(_))).count())
            }
            PathPattern::Prefix(prefix) => (1, prefix.len()),
            PathPattern::Wildcard(wildcard) => (1, wildcard.literals().map(<[u8]>::len).sum()),
        };
        PatternRank { kind, literal_len, method: self.method.is_some() }
    }

    pub(crate) fn is_wildcard(&self) -> bool {
        matches!(self.path, PathPattern::Wildcard(_))
    }

    pub(crate) fn takes_method(&self, method: Option<&[u8]>) -> bool {
        self.method.is_none() || self.method.as_deref() == method
    }

    /// Whether some endpoint matches both. A wildcard is taken to meet every path.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let methods_meet = other.method.is_none() || self.takes_method(other.method.as_deref());
        methods_meet && self.path.overlaps(&other.path)
    }
}

/// Checks one pattern of [`crate::Selector::with_endpoints`].
///
/// # Errors
/// The message is that of [`crate::Plan::compile`].
pub fn check_endpoint(pattern: &str) -> Result<(), InvalidPattern> {
    Pattern::parse(pattern).map(drop).map_err(InvalidPattern)
}

/// A pattern for an endpoint or a value is invalid. The message says what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPattern(pub(super) String);

/// Whether `pattern` selects by the method at most, as `POST /*` does.
pub(crate) fn matches_every_path(pattern: &str) -> bool {
    matches!(split_method(pattern.as_bytes()).1, b"*" | b"/*")
}

/// Returns the rlnode pattern for the meaning that `endpoint` has in other tools. Returns `None` if
/// the meaning is the same here, or if `endpoint` is not a pattern of theirs.
///
/// For example, `/files/{path...}` matches one segment here but any suffix elsewhere, so the result
/// is `/files/*`.
pub fn endpoint_elsewhere(endpoint: &str) -> Option<String> {
    let Some(Translation::Pattern(translated)) = foreign::translate(endpoint) else { return None };
    let (native, meant) = (Pattern::parse(endpoint).ok()?, Pattern::parse(&translated).ok()?);
    (native != meant).then_some(translated)
}

impl PathPattern {
    fn parse(text: &str, path: &str) -> Result<Self, String> {
        if let Some(prefix) = path.strip_suffix('*').filter(|it| !it.contains(SPECIAL)) {
            return Ok(Self::Prefix(prefix.into()));
        }
        if !path.contains(SPECIAL) {
            return Ok(Self::Exact(path.into()));
        }
        let segments = path.split('/').map(|segment| {
            let inner = segment.strip_prefix('{').and_then(|s| s.strip_suffix('}'));
            match inner {
                Some(name) if !name.is_empty() && !name.contains(SPECIAL) => Ok(Segment::Any),
                None if !segment.contains(['{', '}']) => Ok(Segment::Literal(segment.into())),
                _ => Err(format!(
                    "`{segment}` in the endpoint `{text}` is not a valid segment; write a whole \
                     segment as `{{name}}`"
                )),
            }
        });
        let segments = segments.collect::<Result<_, _>>()?;
        match Wildcard::from_path(path) {
            None => Ok(Self::Template(segments)),
            Some(_) if path.contains("**") => Err(format!(
                "the endpoint `{text}` has more than one `*` in a row; one also matches slashes"
            )),
            Some(_) if foreign::resembles_regex(path) => Err(format!(
                "the endpoint `{text}` looks like a regular expression; write `*` for any text and \
                 `{{name}}` for one segment, as in `/users/{{id}}/*.json`"
            )),
            Some(wildcard) => Ok(Self::Wildcard(Box::new(wildcard))),
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        use PathPattern::{Exact, Prefix, Template};
        match (self, other) {
            (Self::Wildcard(_), _) | (_, Self::Wildcard(_)) => true,
            (Exact(a), Exact(b)) => a == b,
            (Exact(path), Template(segments)) | (Template(segments), Exact(path)) => {
                template_matches(segments, path)
            }
            (Exact(path), Prefix(prefix)) | (Prefix(prefix), Exact(path)) => {
                path.starts_with(prefix)
            }
            (Template(a), Template(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| segments_meet(a, b))
            }
            (Template(segments), Prefix(prefix)) | (Prefix(prefix), Template(segments)) => {
                template_meets_prefix(segments, prefix)
            }
            (Prefix(a), Prefix(b)) => a.starts_with(b) || b.starts_with(a),
        }
    }
}

/// Splits an endpoint into method and path: upper-case letters, a space, then a path that starts
/// with `/` (or a bare `*` in a pattern). Anything else is all path.
pub(crate) fn split_method(endpoint: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let letters = endpoint.iter().take_while(|b| b.is_ascii_uppercase()).count();
    let (method, rest) = endpoint.split_at(letters);
    match rest {
        [b' ', path @ ..] if letters > 0 && (path.starts_with(b"/") || path == b"*") => {
            (Some(method), path)
        }
        _ => (None, endpoint),
    }
}

/// Like [`split_method`], but the path may also begin with `*`, as in `GET *.css`.
pub(super) fn split_wildcard_method(endpoint: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let letters = endpoint.iter().take_while(|b| b.is_ascii_uppercase()).count();
    match endpoint.split_at(letters) {
        (method @ [_, ..], [b' ', path @ ..]) if path.starts_with(b"*") => (Some(method), path),
        _ => split_method(endpoint),
    }
}

pub(crate) fn template_matches(segments: &[Segment], path: &[u8]) -> bool {
    let mut parts = path.split(|b| *b == b'/');
    segments.iter().all(|segment| parts.next().is_some_and(|part| segment_matches(segment, part)))
        && parts.next().is_none()
}

fn segment_matches(segment: &Segment, part: &[u8]) -> bool {
    match segment {
        Segment::Literal(literal) => literal == part,
        Segment::Any => !part.is_empty(),
    }
}

fn segments_meet(a: &Segment, b: &Segment) -> bool {
    match (a, b) {
        (Segment::Literal(it), other) | (other, Segment::Literal(it)) => segment_matches(other, it),
        (Segment::Any, Segment::Any) => true,
    }
}

fn template_meets_prefix(segments: &[Segment], prefix: &[u8]) -> bool {
    let parts: Vec<&[u8]> = prefix.split(|b| *b == b'/').collect();
    let (last, whole) = parts.split_last().expect("`split` yields at least one part");
    let last_meets = segments.get(whole.len()).is_some_and(|segment| match segment {
        Segment::Literal(literal) => literal.starts_with(last),
        Segment::Any => true,
    });
    last_meets && whole.iter().zip(segments).all(|(part, segment)| segment_matches(segment, part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> Pattern {
        Pattern::parse(text).unwrap()
    }

    #[test]
    fn splits_a_method_only_where_a_path_follows() {
        assert_eq!(split_method(b"GET /a"), (Some(&b"GET"[..]), &b"/a"[..]));
        for path in ["/a", "login", "GET", "GET a", "get /a", " /a", "*", ""] {
            assert_eq!(split_method(path.as_bytes()), (None, path.as_bytes()));
        }
    }

    #[test]
    fn ranks_exact_over_template_over_longer_prefix() {
        let in_order = [
            "POST /users/list",
            "/users/list",
            "POST /users/{id}",
            "/users/{id}",
            "/{a}/{b}",
            "POST /users/*",
            "/users/*",
            "/*",
            "*",
        ];
        let ranks: Vec<_> = in_order.iter().map(|text| pattern(text).rank()).collect();
        assert!(ranks.windows(2).all(|pair| pair[0] > pair[1]), "{ranks:?}");
        assert!(PatternRank::default() < ranks[8]);
    }

    #[test]
    fn overlap_is_found_between_every_two_kinds() {
        let meet = [
            ("/a", "/a"),
            ("/a", "GET /a"),
            ("/users/7", "/users/{id}"),
            ("/users/7", "/users/*"),
            ("/users/{id}", "/{any}/7"),
            ("/users/{id}", "/use*"),
            ("/users/{id}", "/users/7*"),
            ("/a*", "/abc*"),
            ("GET *", "/a/{b}"),
        ];
        let miss = [
            ("/a", "/b"),
            ("GET /a", "POST /a"),
            ("/users", "/users/{id}"),
            ("/users/", "/users/{id}"),
            ("/users/{id}", "/users/{id}/x"),
            ("/users/{id}", "/teams/{id}"),
            ("/users/{id}", "/users/7/*"),
            ("/users/{id}", "/userx*"),
            ("/{a}/x", "//x"),
            ("/a*", "/b*"),
        ];
        for (a, b) in meet {
            assert!(
                pattern(a).overlaps(&pattern(b)) && pattern(b).overlaps(&pattern(a)),
                "{a} {b}"
            );
        }
        for (a, b) in miss {
            assert!(
                !pattern(a).overlaps(&pattern(b)) && !pattern(b).overlaps(&pattern(a)),
                "{a} {b}"
            );
        }
    }

    #[test]
    fn suggests_a_pattern_if_the_meaning_differs_in_other_tools() {
        for (text, translated) in [
            ("/files/{path...}", Some("/files/*")),
            ("/files/{path:path}", Some("/files/*")),
            ("/{proxy+}", Some("/*")),
            ("/users/{$}", Some("/users/")),
            ("/users/[id]", Some("/users/{id}")),
            ("ANY /users", Some("/users")),
            ("ALL /users/{id}", Some("/users/{id}")),
            ("GET /api/.*", Some("GET /api/*")),
            ("/users/.+", Some("/users/*")),
            ("/users/{id:int}", None),
            ("/users/{id:[0-9]+}", None),
            ("/users/{id?}", None),
            ("GET /users/*", None),
            ("login", None),
            ("/users/:id", None),
        ] {
            assert_eq!(endpoint_elsewhere(text).as_deref(), translated, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_patterns() {
        let refusal = |text: &str| Pattern::parse(text).unwrap_err();
        assert!(refusal("").contains("leave it out"));
        for (text, native) in [
            ("post /login", "`POST /login`"),
            ("/users/.*/posts", "`/users/{name}/posts`"),
            ("/files/{*path}", "`/files/*`"),
            ("/files/*path", "`/files/*`"),
            ("/api/**/users", "`/api/*/users`"),
            ("any /login", "`/login`"),
            ("/users/:id", "`/users/{id}`"),
            ("~/users/[0-9]+", "`/users/*`"),
        ] {
            assert!(refusal(text).ends_with(native), "{text}");
        }
        assert!(refusal("GET,PUT /a").contains("write `/a` for every method"));
        for text in ["POST login", "/a b", "post /a b", "/a\t"] {
            assert!(refusal(text).contains("as in `POST /search`"), "{text}");
        }
        for text in [r"/.*\.php", "*.php$", "*.(css|js)", "/a[bc]*/d"] {
            assert!(refusal(text).contains("regular expression"), "{text}");
        }
        assert!(refusal("/a**").contains("more than one"));
        assert!(refusal("/{a}*").contains("whole segment"));
        assert!(refusal("/a{b}").contains("`a{b}`"));
        assert!(refusal("/{}").contains("whole segment"));
        assert!(refusal(&"a".repeat(PATTERN_BYTES_MAX + 1)).contains("longer"));
    }
}
