//! Programs of release 0.6.0 that select requests by lists and wildcards.

use limiter::internals::{PATTERN_BYTES_MAX, PATTERNS_MAX};
use limiter::{Limit, Plan, Quota, Selector, Unmatched};

#[test]
fn a_selector_takes_conditions_and_tells_them() {
    let selector = Selector::default()
        .with_endpoints(["*.css", "/login"])
        .with_match("agent", ["*bot*"])
        .with_present("session")
        .with_absent(Selector::KEY);
    assert!(selector.endpoints().eq(["*.css", "/login"]));
    assert_eq!(selector.value_patterns()["agent"], ["*bot*"]);
    assert_eq!(selector.present(), ["session"].into());
    assert_eq!(selector.absent(), ["key"].into());
    assert_eq!(selector.attribute_names(), ["agent", "session"].into());
    assert_eq!(selector.exact_attributes().count(), 0);
    let limit = Limit::new("bots", Quota::Deny).with_selector(selector);
    assert!(Plan::compile(vec![limit], Unmatched::Allow).is_ok());
}

#[test]
fn the_bounds_of_patterns_are_as_they_were() {
    assert_eq!([PATTERN_BYTES_MAX, PATTERNS_MAX], [1_024_usize, 65_536]);
}

/// Since release 0.7.0.
#[test]
fn a_selector_takes_words() {
    let selector = Selector::default().with_words("agent", ["GPTBot"]);
    assert_eq!(selector.attribute_names(), ["agent"].into());
    let limit = Limit::new("bots", Quota::Deny).with_selector(selector);
    assert!(Plan::compile(vec![limit], Unmatched::Allow).is_ok());
}
