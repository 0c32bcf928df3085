//! Describes which requests a rule or a list matches.

use limiter::internals::{Lists, unknown_variant};
use limiter::{Selector, Subject};

use crate::syntax::error::quoted;

/// The most keys to show from one list. The rest are counted.
const KEYS_SHOWN_MAX: usize = 5;

/// Returns one line for each non-empty list.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn describe_lists(lists: &Lists) -> String {
    let describe_list = |subjects: &[Subject], what: &str| {
        if subjects.is_empty() {
            return String::new();
        }
        let shown = subjects.iter().take(KEYS_SHOWN_MAX).map(|subject| match subject {
            Subject::Key(key) => quoted(&String::from_utf8_lossy(key)),
            Subject::Network(network) => quoted(&network.to_string()),
            _ => unknown_variant(),
        });
        let shown = shown.collect::<Vec<_>>().join(", ");
        let more = match subjects.len().saturating_sub(KEYS_SHOWN_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        format!("{what} ahead of every limit: {shown}{more}.\n")
    };
    describe_list(&lists.allow, "Always allowed, and charged nowhere,")
        + &describe_list(&lists.ban, "Banned, for the reason `banned`,")
}

pub(super) fn describe_selector(selector: &Selector, all: &str) -> String {
    let mut parts = Vec::new();
    if selector.endpoints().count() > 1 {
        parts.extend(describe_choice("endpoint matches", selector.endpoints().map(String::from)));
    } else if let Some(endpoint) = selector.endpoint() {
        let what = match endpoint.ends_with('*') {
            true => "endpoints that begin like",
            false if endpoint.contains(['{', '*']) => "endpoints of the form",
            false => "endpoint",
        };
        parts.push(format!("{what} {}", quoted(endpoint)));
    }
    for (name, value) in selector.exact_attributes() {
        parts.push(format!("attribute {} is {}", quoted(name), quoted(value)));
    }
    let subject = |name: &str| match name {
        Selector::KEY => "key".to_owned(),
        _ => format!("attribute {}", quoted(name)),
    };
    for (name, entries) in selector.match_lists() {
        let choices = [("matches", false), ("has the word", true)].map(|(verb, is_word)| {
            let texts = entries.iter().filter(|it| it.is_word == is_word).map(|it| it.text.into());
            describe_choice(verb, texts)
        });
        let choices: Vec<_> = choices.into_iter().flatten().collect();
        parts.push(format!("{} {}", subject(name), choices.join(" or ")));
    }
    parts.extend(selector.present().iter().map(|name| format!("{} is present", subject(name))));
    parts.extend(selector.absent().iter().map(|name| format!("{} is absent", subject(name))));
    let networks = selector.networks().map(|network| network.to_string());
    parts.extend(describe_choice("attribute `ip` is in", networks));
    let keys = selector.keys().iter().map(|key| String::from_utf8_lossy(key).into_owned());
    parts.extend(describe_choice("key is", keys));
    if parts.is_empty() { all.into() } else { parts.join(", and ") }
}

/// Returns `subject` and the first few of `values`, if there are any.
fn describe_choice(subject: &str, mut values: impl Iterator<Item = String>) -> Option<String> {
    let mut shown: Vec<_> = values.by_ref().take(KEYS_SHOWN_MAX).map(|it| quoted(&it)).collect();
    if let more @ 1.. = values.count() {
        shown.push(format!("one of {more} more"));
    }
    (!shown.is_empty()).then(|| format!("{subject} {}", shown.join(" or ")))
}
