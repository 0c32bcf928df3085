//! What `rlnode explain` says about `[request]` and `count`.

use limiter::internals::{CountedEvent, unknown_variant};
use limiter::{Selector, WhenIsolated};
use wire::forwarded::Source;

use crate::display;
use crate::file::LiveSettings;
use crate::syntax::error::quoted;

/// A paragraph on where the values of a forwarded request come from, unless all is as by default.
pub(super) fn describe_request(live: &LiveSettings) -> Option<String> {
    let request = &live.request;
    if live.request_digest() == LiveSettings::default().request_digest() {
        return None;
    }
    let row = |what: &str, words: &str| format!("  {what:<13} {words}\n");
    let key = request.key.as_ref().map(describe_source);
    let mut text = String::from("A request that a gateway forwards has `ip`, `host` and:\n");
    text += &row("key", key.as_deref().unwrap_or("from the gateway, or else the address"));
    text.extend(
        request.attributes.iter().map(|(name, it)| row(&quoted(name), &describe_source(it))),
    );
    if let count @ 1.. = request.trusted_proxies.networks().len() {
        let networks = display::count(count, "trusted network");
        text += &row("`ip`", &format!("from `X-Forwarded-For`, behind proxies in {networks}"));
    }
    let case = if request.has_case_sensitive_paths { "matters" } else { "does not matter" };
    Some(text + &row("endpoint", &format!("its method and its path, whose case {case}")))
}

fn describe_source(source: &Source) -> String {
    match source {
        Source::Header(name) => format!("the header {}", quoted(name)),
        Source::Cookie(name) => format!("the cookie {}", quoted(name)),
        Source::Parameter(name) => format!("the query parameter {}", quoted(name)),
        Source::Query => "the whole query".into(),
        Source::Gateway => "from the gateway".into(),
    }
}

/// The labelled lines about what a limit counts.
pub(super) fn describe_event(
    event: &CountedEvent,
    describe_selector: impl Fn(&Selector) -> String,
) -> Vec<(&'static str, String)> {
    let mut lines = match event {
        CountedEvent::Refusal { limit } => {
            vec![("counts", format!("the requests that exceed the limit {}", quoted(limit)))]
        }
        CountedEvent::Response { selector, statuses, by_bytes } => {
            let what = if *by_bytes { "the bytes of responses" } else { "responses" };
            let listed = Vec::from_iter(statuses.iter().map(u16::to_string)).join(" or ");
            let which = if listed.is_empty() {
                "any status".into()
            } else {
                format!("the status {listed}")
            };
            vec![
                ("counts", format!("{what} with {which}, if the gateway reports them")),
                ("for", describe_selector(selector)),
            ]
        }
    };
    lines.push(("denies", "all that it matches, while no unit is left".into()));
    lines
}

/// The lines about the accuracy of a limit with `count`. `when_isolated` is `None` without a cluster.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn describe_event_accuracy(
    event: &CountedEvent,
    when_isolated: Option<WhenIsolated>,
) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    if matches!(event, CountedEvent::Response { .. }) {
        lines.push(("accuracy", "no bound: parallel requests can outrun the reports".into()));
    }
    if let Some(when_isolated) = when_isolated {
        let isolated = match when_isolated {
            WhenIsolated::Split => "each side of a partition allows the whole count",
            WhenIsolated::Allow => "allows everything",
            WhenIsolated::Deny => "denies everything",
            _ => unknown_variant(),
        };
        lines.push(("cluster", "no check waits; peers learn of the usage when they sync".into()));
        lines.push(("isolated", isolated.into()));
    }
    lines
}
