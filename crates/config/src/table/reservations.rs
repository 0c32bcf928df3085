//! Reads the settings that only reservations give a meaning: `concurrency`, `lease` and
//! `on_expiry`.
//!
//! `quota` decides whether a table is a concurrency limit, and what its overrides inherit.

use std::time::Duration;

use limiter::internals::{DEFAULT_UNIT, LOG_MAX, TTL_MAX};
use limiter::{Limit, OnExpiry, Quota};
use toml::Spanned;

use crate::syntax::error::{Problems, SourceSpan, quoted};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::parse_duration;

/// The default of `lease`.
pub(crate) const DEFAULT_LEASE_NS: u64 = 60_000_000_000;

const NS_PER_MS: u64 = 1_000_000;

/// Reads the number of slots.
pub(crate) fn read_concurrency(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<u64> {
    section.take_integer("concurrency", 1..=LOG_MAX, problems).map(Spanned::into_inner)
}

/// Reads the lease in nanoseconds. Clients see it in milliseconds, so it has no finer part.
pub(crate) fn read_lease(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<u64> {
    let parse = |text: &str| match parse_duration(text)? {
        ns if ns.is_multiple_of(NS_PER_MS) && Duration::from_nanos(ns) <= TTL_MAX => Ok(ns),
        _ => Err(format!(
            "{} is out of range for `lease`; write whole milliseconds from `1ms` to `{}h`, and \
             renew the reservation of a longer call",
            quoted(text),
            TTL_MAX.as_secs() / 3_600
        )),
    };
    section.take_parsed("lease", parse, problems).map(Spanned::into_inner)
}

/// Rejects the settings of other algorithms next to `concurrency`. Returns `None` if one is set.
pub(crate) fn refuse_other_algorithms(
    section: &ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<()> {
    let names = ["algorithm", "queue", "time_zone", "week_start"];
    let mut found = names.into_iter().filter_map(|name| Some((name, section.name_span(name)?)));
    let Some((name, span)) = found.next() else { return Some(()) };
    problems.add(&span, format!("`{name}` has no effect with `concurrency`; drop it"));
    None
}

/// Rejects `lease` in a quota without slots. Returns `None` if it is set.
pub(crate) fn refuse_lease(section: &ConfigSection<'_, '_>, problems: &mut Problems) -> Option<()> {
    let Some(span) = section.name_span("lease") else { return Some(()) };
    problems.add(
        &span,
        "`lease` has no effect without `concurrency`; drop it, and give a reservation its time to \
         live in the request",
    );
    None
}

/// The settings of a limit that must suit all of its quotas.
pub(crate) struct ReservationSettings {
    pub(crate) on_expiry: OnExpiry,
    on_expiry_span: Option<SourceSpan>,
    unit_span: Option<SourceSpan>,
}

impl ReservationSettings {
    pub(crate) fn read(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Self {
        let words = [("charge", Ok(OnExpiry::Charge)), ("return", Ok(OnExpiry::Return))];
        let on_expiry = section.take_word("on_expiry", &words, problems);
        Self {
            on_expiry: on_expiry.unwrap_or_default(),
            on_expiry_span: on_expiry.and(section.name_span("on_expiry")),
            unit_span: section.name_span("unit"),
        }
    }

    /// Reports the settings that do not suit the quotas of `limit` and its overrides.
    pub(crate) fn check(&self, limit: &Limit, problems: &mut Problems) {
        let overrides = limit.overrides().iter().map(|it| &it.quota);
        let mut quotas = std::iter::once(limit.quota()).chain(overrides);
        let has_slots = quotas.clone().any(|quota| matches!(quota, Quota::Concurrency { .. }));
        if let Some(span) = &self.unit_span
            && has_slots
            && limit.unit() != DEFAULT_UNIT
        {
            problems.add(
                span,
                format!(
                    "`concurrency` counts calls, not {}; drop `unit`, and count those units in \
                     another limit",
                    quoted(limit.unit())
                ),
            );
        }
        if let Some(span) = &self.on_expiry_span
            && !quotas.any(counts_units)
        {
            let why = match has_slots {
                true => "a slot is always freed when its reservation expires",
                false => "the limit counts nothing",
            };
            problems.add(span, format!("`on_expiry` has no effect: {why}; drop it"));
        }
    }
}

/// Whether a reservation spends its estimate in `quota`, so that `on_expiry` applies.
pub(crate) fn counts_units(quota: &Quota) -> bool {
    quota.algorithm().is_some() && !matches!(quota, Quota::Concurrency { .. })
}
