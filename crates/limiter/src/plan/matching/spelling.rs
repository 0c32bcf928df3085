//! Matches an endpoint as a router does that ignores letter case or a trailing slash.

use smallvec::SmallVec;

use super::index::{EndpointIndex, Matches};
use super::pattern::{PathPattern, Pattern, Segment, split_method};
use crate::model::Request;

/// The attribute that lists what the application's router ignores: `case`, `slash` or both, with a
/// comma between them.
const ATTRIBUTE: &str = "path-ignores";

/// The endpoint patterns of a plan.
#[derive(Debug, Default)]
pub(crate) struct EndpointPatterns {
    as_written: EndpointIndex,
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
        match request.attribute(ATTRIBUTE) {
            None => self.as_written.matches(request.endpoint),
            Some(ignored) => self.matches_ignoring(request.endpoint, ignored),
        }
    }

    fn matches_ignoring(&self, endpoint: &[u8], ignored: &[u8]) -> Matches {
        let ignores = |what: &[u8]| ignored.split(|byte| *byte == b',').any(|it| it == what);
        let (mut index, mut endpoint) = (&self.as_written, SmallVec::<[u8; 128]>::from(endpoint));
        if ignores(b"case") {
            let path_at = endpoint.len() - split_method(&endpoint).1.len();
            endpoint[path_at..].make_ascii_lowercase();
            index = self.folded.as_ref().unwrap_or(index);
        }
        let mut found = index.matches(&endpoint);
        if ignores(b"slash") {
            if endpoint.ends_with(b"/") {
                endpoint.pop();
            } else {
                endpoint.push(b'/');
            }
            // `/a/*` names the paths below `/a`, and that one is not among them.
            let whole = index.matches(&endpoint).into_iter().filter(|id| !index.is_prefix(*id));
            found.extend(whole);
        }
        found
    }
}

fn fold_pattern(pattern: &Pattern) -> Pattern {
    let fold_segment = |segment: &Segment| match segment {
        Segment::Literal(bytes) => Segment::Literal(bytes.to_ascii_lowercase()),
        Segment::Any => Segment::Any,
    };
    let path = match &pattern.path {
        PathPattern::Exact(bytes) => PathPattern::Exact(bytes.to_ascii_lowercase()),
        PathPattern::Prefix(bytes) => PathPattern::Prefix(bytes.to_ascii_lowercase()),
        PathPattern::Template(all) => PathPattern::Template(all.iter().map(fold_segment).collect()),
    };
    Pattern { method: pattern.method.clone(), path }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_says_what_its_router_ignores() {
        let all = ["POST /resetPassword", "/caf%C3%A9", "/Users/{id}/", "/Files/*", "/plain"];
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
            ("GET /Plain/", "slash,case", Some(4)),
        ] {
            let request = Request::check(endpoint.as_bytes(), b"k")
                .with_attribute(ATTRIBUTE.as_bytes(), ignored.as_bytes());
            assert_eq!(patterns.matches(&request)[..], *expected.as_slice(), "{endpoint}");
        }
    }
}
