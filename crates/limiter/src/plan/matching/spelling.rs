//! Matches an endpoint as a router does that ignores some differences of spelling.

use smallvec::SmallVec;

use super::index::{EndpointIndex, Matches};
use super::pattern::{PathPattern, Pattern, Segment, split_method};
use crate::model::Request;

/// The attribute that lists what the application's router ignores: `case`, `slash`, `escapes` and
/// `method` with commas between them, or `all`. The node appends a line for each further endpoint
/// that an application may take a gateway's path for.
pub const PATH_IGNORES: &str = "path-ignores";

/// The characters that a segment may have with or without an escape.
const RESERVED: &[u8] = b"!$&'()*+,;=:@[]";

/// The endpoint patterns of a plan.
#[derive(Debug, Default)]
pub(crate) struct EndpointPatterns {
    pub(super) as_written: EndpointIndex,
    /// The same patterns in lower case, if that changes any.
    folded: Option<EndpointIndex>,
}

impl EndpointPatterns {
    pub(crate) fn new(patterns: Vec<Pattern>) -> Self {
        let folded: Vec<_> = patterns.iter().map(fold_pattern).collect();
        let folded = (folded != patterns).then(|| EndpointIndex::new(folded));
        Self { as_written: EndpointIndex::new(patterns), folded }
    }

    /// Every pattern that the endpoint of `request` matches.
    #[inline]
    pub(crate) fn matches(&self, request: &Request<'_>) -> Matches {
        match request.attribute(PATH_IGNORES) {
            None => self.as_written.matches(request.endpoint),
            Some(ignored) => self.matches_ignoring(request.endpoint, ignored),
        }
    }

    /// Every pattern that `endpoint` matches for a router that ignores what `ignored` lists.
    pub(crate) fn matches_ignoring(&self, endpoint: &[u8], ignored: &[u8]) -> Matches {
        let ignores = |what: &[u8]| lists(ignored, what);
        let mut spellings = Spellings::new();
        spellings.push(Spelling::from_slice(endpoint));
        // Each forwarded request gets here twice, and most have no other spelling to copy.
        if ignores(b"method") && !endpoint.starts_with(b"GET ") {
            respell(&mut spellings, routed_method);
        }
        if ignores(b"escapes") && endpoint.contains(&b'%') {
            respell(&mut spellings, decode_reserved);
        }
        let mut index = &self.as_written;
        if ignores(b"case") {
            for spelling in &mut spellings {
                let path = split_method(spelling).1;
                let folded = fold(path);
                spelling.truncate(spelling.len() - path.len());
                spelling.extend_from_slice(&folded);
            }
            index = self.folded.as_ref().unwrap_or(index);
        }
        let mut found = Matches::new();
        for mut spelling in spellings {
            found.extend(index.matches(&spelling));
            if ignores(b"slash") {
                if spelling.ends_with(b"/") {
                    spelling.pop();
                } else {
                    spelling.push(b'/');
                }
                // `/a/*` names the paths below `/a`, and that one is not among them.
                found.extend(
                    index.matches(&spelling).into_iter().filter(|id| !index.is_prefix(*id)),
                );
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// The one spelling of all endpoints that the most lenient router takes for `endpoint`.
pub fn shared_spelling(endpoint: &[u8], is_case_sensitive: bool) -> Vec<u8> {
    let routed = decode_reserved(&routed_method(endpoint));
    let (method, path) = routed.split_at(routed.len() - split_method(&routed).1.len());
    // Many handlers accept any method, so an invented one must not get its own bucket.
    let method = match method.trim_ascii_end() {
        b"" | b"GET" | b"POST" | b"PUT" | b"PATCH" | b"DELETE" | b"OPTIONS" => method,
        _ => b"OTHER ",
    };
    let path = path.strip_suffix(b"/").filter(|rest| !rest.is_empty()).unwrap_or(path);
    if is_case_sensitive { [method, path].concat() } else { [method, &fold(path)].concat() }
}

/// The one spelling of a path's `segment` for a router that ignores what `ignored` lists.
pub(super) fn shared_segment(segment: &[u8], ignored: &[u8]) -> Vec<u8> {
    let decoded =
        if lists(ignored, b"escapes") { decode_reserved(segment) } else { segment.into() };
    if lists(ignored, b"case") { fold(&decoded).into_vec() } else { decoded.into_vec() }
}

/// The segments in which a caller sends `value`: the [one spelling](shared_segment) for a router that ignores what
/// `ignored` lists, and the fully escaped one that a plain check has.
pub(super) fn segments_with(value: &[u8], ignored: &[u8]) -> [Vec<u8>; 2] {
    let escaped = |kept: &[u8]| {
        let mut segment = Vec::with_capacity(value.len());
        for &byte in value {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || kept.contains(&byte) {
                segment.push(byte);
            } else {
                segment.extend(format!("%{byte:02X}").bytes());
            }
        }
        segment
    };
    [shared_segment(&escaped(b"{}"), ignored), escaped(b"")]
}

/// Whether a value of [`PATH_IGNORES`] includes `what`.
#[inline]
fn lists(ignored: &[u8], what: &[u8]) -> bool {
    ignored == b"all" || ignored.split(|byte| *byte == b',').any(|it| it == what)
}

type Spelling = SmallVec<[u8; 128]>;
type Spellings = SmallVec<[Spelling; 2]>;

/// Adds the `other` spelling of each, where that differs.
fn respell(spellings: &mut Spellings, other: fn(&[u8]) -> Spelling) {
    for at in 0..spellings.len() {
        let respelt = other(&spellings[at]);
        if respelt != spellings[at] {
            spellings.push(respelt);
        }
    }
}

/// Routers take a method in any case, and answer `HEAD` with the handler of `GET`.
fn routed_method(endpoint: &[u8]) -> Spelling {
    let letters = endpoint.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    match endpoint.split_at(letters) {
        (method, rest @ [b' ', b'/', ..]) => {
            let method = if method.eq_ignore_ascii_case(b"HEAD") { b"GET" } else { method };
            let mut routed = Spelling::from_slice(method);
            routed.make_ascii_uppercase();
            routed.extend_from_slice(rest);
            routed
        }
        _ => endpoint.into(),
    }
}

/// A slash stays escaped, because decoding it would change the segments.
fn decode_reserved(endpoint: &[u8]) -> Spelling {
    decode(endpoint, |byte| RESERVED.contains(&byte))
}

/// Returns `path` in lower case. Letters beyond ASCII are decoded for that.
fn fold(path: &[u8]) -> Spelling {
    let mut decoded = decode(path, |byte| !byte.is_ascii());
    if decoded.is_ascii() {
        decoded.make_ascii_lowercase();
        return decoded;
    }
    let mut folded = Spelling::new();
    for chunk in decoded.utf8_chunks() {
        for letter in chunk.valid().chars().flat_map(char::to_lowercase) {
            // A sigma has a second lower case, for the end of a word.
            let letter = if letter == 'ς' { 'σ' } else { letter };
            folded.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

/// Decodes the escapes of the bytes that `is_wanted` accepts.
fn decode(mut text: &[u8], is_wanted: fn(u8) -> bool) -> Spelling {
    if !text.contains(&b'%') {
        return Spelling::from_slice(text);
    }
    let mut decoded = Spelling::new();
    while let [first, rest @ ..] = text {
        let digits = rest.get(..2).filter(|it| *first == b'%' && it[0].is_ascii_hexdigit());
        let escaped = digits.and_then(|it| u8::from_str_radix(str::from_utf8(it).ok()?, 16).ok());
        let wanted = escaped.filter(|byte| is_wanted(*byte));
        decoded.push(wanted.unwrap_or(*first));
        text = if wanted.is_some() { &rest[2..] } else { rest };
    }
    decoded
}

fn fold_pattern(pattern: &Pattern) -> Pattern {
    let fold_segment = |segment: &Segment| match segment {
        Segment::Literal(bytes) => Segment::Literal(fold(bytes).into_vec()),
        Segment::Any => Segment::Any,
    };
    let path = match &pattern.path {
        PathPattern::Exact(bytes) => PathPattern::Exact(fold(bytes).into_vec()),
        PathPattern::Prefix(bytes) => PathPattern::Prefix(fold(bytes).into_vec()),
        PathPattern::Template(all) => PathPattern::Template(all.iter().map(fold_segment).collect()),
        PathPattern::Wildcard(wildcard) => {
            PathPattern::Wildcard(Box::new(wildcard.map_literals(|it| fold(it).into_vec())))
        }
    };
    Pattern { method: pattern.method.clone(), path }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_says_what_its_router_ignores() {
        let all = [
            "POST /resetPassword",
            "/caf%C3%A9",
            "/Users/{id}/",
            "/Files/*",
            "/plain",
            "GET /a:b",
            "/%C3%9Cber/*",
            "GET *.Css",
            "/Teams/{id}/*",
        ];
        let patterns = EndpointPatterns::new(all.map(|it| Pattern::parse(it).unwrap()).into());
        for (endpoint, ignored, expected) in [
            ("POST /resetpassword", "", None),
            ("POST /resetpassword", "slash", None),
            ("POST /RESETPASSWORD", "case", Some(0)),
            ("GET /resetpassword", "case", None),
            ("POST /resetpassword/", "case", None),
            ("POST /resetpassword/", "case,slash", Some(0)),
            ("GET /CAF%C3%A9", "case", Some(1)),
            ("GET /Users/7", "slash", Some(2)),
            ("GET /files/a", "case,slash", Some(3)),
            ("GET /files", "case,slash", None),
            ("GET /CAF%C3%89", "case", Some(1)),
            ("HEAD /a:b", "case,slash,escapes", None),
            ("GET /a%3Ab", "case,slash,method", None),
            ("head /A%3Ab/", "all", Some(5)),
            ("HEAD /Files/a%3Ab", "all", Some(3)),
            ("GET /Files%2Fa", "all", None),
            ("GET /%C3%9Cber/x%FF", "case", Some(6)),
            ("HEAD /a/b.CSS/", "all", Some(7)),
            ("GET /a/b.css", "slash", None),
            ("GET /teams/7/x", "case", Some(8)),
            ("GET /teams/7", "all", None),
            ("GET /Plain/", "slash,case", Some(4)),
        ] {
            let request = Request::check(endpoint.as_bytes(), b"k")
                .with_attribute(PATH_IGNORES.as_bytes(), ignored.as_bytes());
            assert_eq!(patterns.matches(&request)[..], *expected.as_slice(), "{endpoint}");
        }
    }
}
