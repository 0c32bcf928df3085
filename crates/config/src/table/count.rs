//! `count` and `status`: the responses or refusals that a limit counts, and how it answers.

use std::ops::RangeInclusive;

use compact::CompactSort;
use limiter::Selector;
use limiter::internals::{CountedEvent, Rule};
use toml::Spanned;
use toml::de::DeValue;

use super::selector::read_selector;
use crate::syntax::error::Problems;
use crate::syntax::schema::{Schema, Setting};
use crate::syntax::section::ConfigSection;

pub(crate) const COUNT: Schema<()> = Schema {
    title: "in [limit.count]",
    settings: &[
        Setting::plain("status", "status = [401, 403]"),
        Setting::plain("bytes", "bytes = true"),
        Setting::plain("refusals", r#"refusals = "per-address""#),
        Setting::plain("endpoint", r#"endpoint = "POST /login""#),
        Setting::plain("attributes", r#"attributes = { plan = "free" }"#),
        Setting::plain("match", r#"match = { agent = "*bot*" }"#),
        Setting::plain("present", r#"present = ["credentials"]"#),
        Setting::plain("absent", r#"absent = ["user"]"#),
        Setting::plain("keys", r#"keys = ["trial-1", "trial-2"]"#),
        Setting::plain("ips", r#"ips = ["10.0.0.0/8", "192.0.2.7"]"#),
    ],
    refused: &[],
};

const STATUSES: RangeInclusive<u16> = 100..=599;
const DENIAL_STATUSES: [u16; 3] = [429, 403, 503];

/// `None` means that the `limit` counts its checks, or that a problem was reported.
pub(super) fn read_count(
    limit: &mut ConfigSection<'_, '_>,
    template: &str,
    problems: &mut Problems,
) -> Option<Spanned<CountedEvent>> {
    let mut section = limit.take_section("count", &COUNT, problems)?;
    let span = section.span().clone();
    if limit.has("concurrency") {
        problems.add(&span, "a concurrency limit counts calls in flight; drop `count`");
    }
    let statuses = read_statuses(&mut section, problems);
    let by_bytes = section.take_bool("bytes", problems).is_some_and(Spanned::into_inner);
    let refusals = section.take_string("refusals", problems);
    let (selector, _) = read_selector(&mut section, template, problems);
    let counts_responses = section.has("status") || by_bytes;
    if !counts_responses && !section.has("refusals") {
        let message = "`count` names nothing to count; write `status = [401]`, `bytes = true` or \
                       `refusals = \"LIMIT\"` in it";
        problems.add(&span, message);
    }
    section.finish(problems);
    let Some(name) = refusals else {
        return Some(Spanned::new(span, CountedEvent::Response { selector, statuses, by_bytes }));
    };
    if counts_responses || selector != Selector::default() {
        problems.add(&span, "`refusals` stands alone in `count`; drop the other settings there");
    }
    Some(Spanned::new(name.span(), CountedEvent::Refusal { limit: name.into_inner().into() }))
}

/// The unit of a limit that counts `event`, unless it names one.
pub(super) fn default_unit(event: &CountedEvent) -> &'static str {
    match event {
        CountedEvent::Response { by_bytes: false, .. } => "responses",
        CountedEvent::Response { by_bytes: true, .. } => "bytes",
        CountedEvent::Refusal { .. } => "refusals",
    }
}

/// The conditions in the `count` of a limit. Its overrides have none of their own.
pub(crate) fn counted_selector(rule: &Rule) -> Option<&Selector> {
    match rule.counted_event().filter(|_| rule.at().override_index.is_none())? {
        CountedEvent::Response { selector, .. } => Some(selector),
        CountedEvent::Refusal { .. } => None,
    }
}

/// Reads the status with which the `limit` denies.
pub(super) fn read_denial_status(
    limit: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<u16> {
    let value = limit.take("status")?;
    let status = to_status(value.get_ref()).filter(|it| DENIAL_STATUSES.contains(it));
    if status.is_none() {
        let message = "`status` takes 429, 403 or 503 as the answer to a denied request, while \
                       `count = { status = [401] }` counts responses; write it like `status = 403`";
        problems.add(&value.span(), message);
    }
    status
}

/// Returns the statuses in ascending order. A single number counts as a list of one.
fn read_statuses(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Vec<u16> {
    let Some(value) = section.take("status") else { return Vec::new() };
    let list = value.get_ref().as_array().filter(|list| !list.is_empty());
    let mut statuses = Vec::new();
    for item in list.map_or(std::slice::from_ref(value), |list| list) {
        match to_status(item.get_ref()) {
            Some(status) => statuses.push(status),
            None => problems.add(
                &item.span(),
                "`status` takes numbers from 100 to 599; write it like `status = [401, 403]`",
            ),
        }
    }
    statuses.compact_sort();
    statuses.dedup();
    statuses
}

fn to_status(value: &DeValue<'_>) -> Option<u16> {
    let integer = value.as_integer()?;
    u16::from_str_radix(integer.as_str(), integer.radix()).ok().filter(|it| STATUSES.contains(it))
}
