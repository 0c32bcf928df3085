//! Matches the endpoint of a request whose router is unknown.
//!
//! A *route* is the set of patterns that one router would find. Each spelling of the endpoint is
//! tried with the strictest router and with the most lenient one. Usually, they all agree.

use smallvec::SmallVec;

use super::index::Matches;
use super::matcher::{Matched, Matcher, RuleIndex};
use super::pattern::split_method;
use super::spelling::PATH_IGNORES;
use crate::model::{Readings, Request};

/// Even a strict router answers `HEAD` with the handler of `GET`.
pub(super) const STRICT: &[u8] = b"method";
pub(super) const LENIENT: &[u8] = b"all";
const LENIENT_BUT_FOR_CASE: &[u8] = b"method,escapes,slash";

/// A gateway's path has fewer endpoints than this. Each costs a search.
const ENDPOINTS_MAX: usize = 64;

/// The distinct routes of a request. There is at least one.
pub(crate) type Routes = SmallVec<[Matches; 2]>;

impl Matcher {
    pub(crate) fn routes(&self, readings: &Readings<'_>) -> Routes {
        if self.by_pattern.is_empty() {
            return Routes::from_iter([Matches::new()]);
        }
        self.routes_and(readings, |_, _| {})
    }

    /// Like [`Self::routes`]. For each route, it tells `found` the first spelling that takes it, and
    /// whether the router was the strict one.
    pub(crate) fn routes_and<'r>(
        &self,
        readings: &'r Readings<'_>,
        mut found: impl FnMut(&'r [u8], bool),
    ) -> Routes {
        let mut routes = Routes::new();
        for endpoint in &readings.endpoints {
            let route_of = |router| (router, self.index.matches_ignoring(endpoint, router));
            let lenient = route_of(most_lenient(readings.is_case_sensitive));
            let strict = route_of(STRICT);
            // Many routers lie between the two, which matters only if those disagree.
            let between = (lenient.1 != strict.1).then(|| route_of(LENIENT_BUT_FOR_CASE));
            for (ignored, route) in [lenient, strict].into_iter().chain(between) {
                if !routes.contains(&route) {
                    routes.push(route);
                    found(endpoint, ignored == STRICT);
                }
            }
        }
        routes
    }

    /// The route of each endpoint of a check. See [`PATH_IGNORES`].
    pub(crate) fn routes_of_check(&self, request: &Request<'_>) -> Routes {
        let (ignored, endpoints) = endpoints_of_check(request);
        endpoints.map(|it| self.index.matches_ignoring(it, ignored)).collect()
    }

    #[cold]
    pub(super) fn search_routes(&self, request: &Request<'_>, found: &mut Matched) {
        *found = self.matched_on(&self.routes_of_check(request), request);
    }

    /// For each path, the route of each spelling in the most lenient router. It leaves out those that
    /// override the request's method, because a file that lists a form's `POST` means to let that form pass.
    pub(crate) fn lenient_routes(&self, readings: &Readings<'_>) -> Vec<Routes> {
        let router = most_lenient(readings.is_case_sensitive);
        let (method, _) = split_method(&readings.endpoints[0]);
        let routes_of = |spellings: &[Vec<u8>]| {
            let own = spellings.iter().filter(|it| split_method(it).0 == method);
            own.map(|it| self.index.matches_ignoring(it, router)).collect()
        };
        readings.paths().map(routes_of).collect()
    }

    /// The rules whose conditions on the endpoint any route meets, in configuration order.
    pub(crate) fn rules_on_routes(&self, readings: &Readings<'_>) -> Vec<RuleIndex> {
        let routes = self.routes(readings);
        let all = (0..=RuleIndex::MAX).take(self.rules.len());
        all.filter(|index| routes.iter().any(|route| self.takes_route(*index, route))).collect()
    }

    /// The rules that apply to `request` on any of `routes`, in configuration order. A limit can be
    /// there with several of its rules.
    pub(crate) fn matched_on(&self, routes: &[Matches], request: &Request<'_>) -> Matched {
        if !self.has_conditions() {
            return Matched::from_slice(&self.always);
        }
        let mut all = Matched::new();
        let mut found = Matched::new();
        for route in routes {
            self.search_with(request, route, &mut found);
            all.extend_from_slice(&found);
        }
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether `route` meets the conditions that the rule at `index` has on the endpoint.
    pub(super) fn takes_route(&self, index: RuleIndex, route: &Matches) -> bool {
        let rule = &self.rules[usize::from(index)];
        rule.patterns.iter().all(|pattern| route.contains(pattern))
            && rule.is_in_endpoint_lists(route)
    }
}

/// What the router of a check ignores, and the check's endpoints. See [`PATH_IGNORES`].
pub(super) fn endpoints_of_check<'r>(
    request: &Request<'r>,
) -> (&'r [u8], impl Iterator<Item = &'r [u8]> + use<'r>) {
    let lines = request.attribute(PATH_IGNORES).unwrap_or_default();
    let mut lines = lines.split(|byte| *byte == b'\n');
    let ignored = lines.next().expect("a split is never empty");
    (ignored, std::iter::once(request.endpoint).chain(lines).take(ENDPOINTS_MAX))
}

/// The value of [`PATH_IGNORES`] for the most lenient router that a site may have.
pub fn most_lenient(is_case_sensitive: bool) -> &'static [u8] {
    if is_case_sensitive { LENIENT_BUT_FOR_CASE } else { LENIENT }
}
