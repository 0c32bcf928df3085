//! Reads the values of a key from the request's path: a named segment, or the pattern that matched.

use std::sync::Arc;

use super::pattern::{Pattern, PatternRank, split_method, split_wildcard_method};
use super::routes::{endpoints_of_check, most_lenient};
use super::spelling::{EndpointPatterns, segments_with, shared_segment};
use crate::model::{Request, Selector};

/// The name of the pattern that matched, in a key template.
pub const ROUTE_FIELD: &str = "route";

/// The endpoints of a limit or override, for those fields of its key that they can fill.
#[derive(Debug)]
pub(crate) struct PathValues {
    fields: Vec<String>,
    index: EndpointPatterns,
    /// One for each pattern of the index.
    routes: Vec<Route>,
    /// An override reads the endpoints of its limit too.
    of_limit: Option<Arc<Self>>,
}

#[derive(Debug)]
struct Route {
    text: String,
    rank: PatternRank,
    /// One for each of the fields.
    places: Vec<Option<Place>>,
}

/// Where a pattern has the value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// The pattern is the value.
    Pattern,
    /// So many segments come before it.
    After(usize),
    /// So many segments follow it, apart from a trailing slash.
    Before(usize),
}

impl PathValues {
    /// Returns `of_limit` if no endpoint of `selector` fills any of the `fields`.
    pub(crate) fn compile(
        fields: &[&str],
        selector: &Selector,
        of_limit: Option<&Arc<Self>>,
    ) -> Result<Option<Arc<Self>>, String> {
        let mut patterns = Vec::new();
        let mut routes = Vec::new();
        for text in selector.endpoints() {
            let places: Vec<_> = fields.iter().map(|field| place_in(text, field)).collect();
            if places.iter().any(Option::is_some) {
                let pattern = Pattern::parse(text)?;
                routes.push(Route { text: text.into(), rank: pattern.rank(), places });
                patterns.push(pattern);
            }
        }
        if routes.is_empty() {
            return Ok(of_limit.cloned());
        }
        Ok(Some(Arc::new(Self {
            fields: fields.iter().map(|it| (*it).to_owned()).collect(),
            index: EndpointPatterns::new(patterns),
            routes,
            of_limit: of_limit.cloned(),
        })))
    }

    /// Whether some endpoint fills the field `name`.
    pub(crate) fn fills(&self, name: &str) -> bool {
        let Some(field) = self.fields.iter().position(|it| it == name) else { return false };
        self.layers().flat_map(|it| &it.routes).any(|route| route.places[field].is_some())
    }

    /// What a forwarded request and a plain check have as the segment `name`, if their caller means `value`.
    pub(crate) fn as_segments(
        &self,
        name: &str,
        value: &[u8],
        is_case_sensitive: bool,
    ) -> Option<[Vec<u8>; 2]> {
        let is_plain = value.iter().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
        if is_plain || name == ROUTE_FIELD || !self.fills(name) {
            return None;
        }
        Some(segments_with(value, most_lenient(is_case_sensitive)))
    }

    /// The value of the field `name`, from the request's own spelling of the path. If that has none, the
    /// most reduced one that has gives it, since the rule applies to the request through that.
    pub(crate) fn find(&self, name: &str, request: &Request<'_>) -> Option<Vec<u8>> {
        let field = self.fields.iter().position(|it| it == name)?;
        if request.spellings.is_empty() {
            let (ignored, mut endpoints) = endpoints_of_check(request);
            return endpoints.find_map(|it| self.find_in(field, it, ignored));
        }
        let ignored = most_lenient(request.is_case_sensitive);
        let own = &request.spellings[usize::from(request.spelling)];
        let others = request.spellings.iter().filter(|it| *it != own);
        std::iter::once(own).chain(others).find_map(|it| self.find_in(field, it, ignored))
    }

    /// Of the patterns that match `endpoint` and fill `field`, the most specific one gives the value.
    fn find_in(&self, field: usize, endpoint: &[u8], ignored: &[u8]) -> Option<Vec<u8>> {
        let matching = self.layers().flat_map(|layer| {
            let ids = layer.index.matches_ignoring(endpoint, ignored).into_iter();
            ids.map(|id| &layer.routes[usize::from(id)])
        });
        let filling = matching.filter_map(|route| Some((route, route.places[field]?)));
        // The text breaks a tie, because nodes with another order of the list count as equal.
        let (route, place) = filling.max_by_key(|(route, _)| (route.rank, &route.text))?;
        let path = split_method(endpoint).1;
        let segment = match place {
            Place::Pattern => return Some(route.text.clone().into_bytes()),
            Place::After(count) => segments(path).nth(count),
            Place::Before(count) => segments(path).nth_back(count),
        };
        Some(shared_segment(segment?, ignored))
    }

    fn layers(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.of_limit.as_deref())
    }
}

/// Two limits with the same key may have its segments in different places.
impl PartialEq for PathValues {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for PathValues {}

/// Whether every path that matches the endpoint `pattern` has a value for `{field}` in a key.
pub fn endpoint_fills(pattern: &str, field: &str) -> bool {
    place_in(pattern, field).is_some()
}

/// A segment between two `*` has no certain place.
fn place_in(pattern: &str, field: &str) -> Option<Place> {
    let path = split_wildcard_method(pattern.as_bytes()).1;
    let placeholder = format!("{{{field}}}");
    let is_named = |segment: &[u8]| segment == placeholder.as_bytes();
    let is_fixed = |segment: &&[u8]| !segment.contains(&b'*');
    let after = segments(path).take_while(is_fixed).position(is_named);
    let before = segments(path).rev().take_while(is_fixed).position(is_named);
    let named = after.map(Place::After).or(before.map(Place::Before));
    named.or((field == ROUTE_FIELD).then_some(Place::Pattern))
}

fn segments(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    path.strip_suffix(b"/").unwrap_or(path).split(|byte| *byte == b'/')
}
