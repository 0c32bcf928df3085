//! Reads the algorithm and its parameters, which `[[limit]]` and `[[limit.override]]` share.

use compact::CompactSort;
use limiter::internals::LOG_MAX;
use limiter::{Calendar, CalendarSpan, Quota, Rate, Weekday, Window};
use toml::Spanned;

use super::reservations::{self, DEFAULT_LEASE_NS};
use crate::syntax::error::{Problems, SourceSpan, printable};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::parse_rate;
use crate::syntax::window::{
    CalendarUnit, WEEKDAYS, WindowLimit, WindowPeriod, parse_window_limit,
};

const DEFAULT_TIME_ZONE: &str = "UTC";

/// Bounds the limiter's message about a time zone, which quotes the file.
const ZONE_MESSAGE_CHARS_MAX: usize = 200;

/// The algorithm and its options. Overrides inherit these from their limit.
#[derive(Clone, Debug)]
pub(crate) struct AlgorithmOptions<'v> {
    algorithm: QuotaAlgorithm,
    /// Applies to leaky buckets.
    queue: bool,
    /// Applies to calendar windows. The zone is known to exist.
    time_zone: Option<&'v str>,
    /// Applies to calendar weeks.
    week_start: Weekday,
    /// Applies to concurrency limits.
    lease_ns: u64,
}

impl Default for AlgorithmOptions<'_> {
    fn default() -> Self {
        Self {
            algorithm: QuotaAlgorithm::TokenBucket,
            queue: false,
            time_zone: None,
            week_start: Weekday::Monday,
            lease_ns: DEFAULT_LEASE_NS,
        }
    }
}

impl AlgorithmOptions<'_> {
    /// Some quota with these options, for a limit whose only quotas are in the rows of its table.
    pub(crate) fn any_quota(&self) -> Quota {
        let (limit, period_ns) = (LOG_MAX, 86_400_000_000_000);
        let rate = Rate { count: limit, period_ns };
        match self.algorithm {
            QuotaAlgorithm::LeakyBucket => {
                Quota::LeakyBucket { rate, burst: limit, queue: self.queue }
            }
            QuotaAlgorithm::FixedWindow => {
                let month =
                    Calendar::new(CalendarSpan::Month, self.time_zone.unwrap_or(DEFAULT_TIME_ZONE));
                Quota::FixedWindow {
                    limit,
                    window: month.map_or(Window::Period(period_ns), Window::Calendar),
                }
            }
            QuotaAlgorithm::SlidingWindow => Quota::SlidingWindow { limit, period_ns },
            QuotaAlgorithm::SlidingLog => Quota::SlidingLog { limit, period_ns },
            _ => Quota::TokenBucket { rate, burst: limit },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QuotaAlgorithm {
    TokenBucket,
    LeakyBucket,
    FixedWindow,
    SlidingWindow,
    SlidingLog,
    /// The setting `concurrency` selects it, not `algorithm`.
    Concurrency,
    /// The value is invalid and has been reported. This suppresses follow-up errors.
    Unknown,
}

impl QuotaAlgorithm {
    const WORDS: [(&'static str, Result<Self, &'static str>); 6] = [
        ("token-bucket", Ok(Self::TokenBucket)),
        ("leaky-bucket", Ok(Self::LeakyBucket)),
        ("fixed-window", Ok(Self::FixedWindow)),
        ("sliding-window", Ok(Self::SlidingWindow)),
        ("sliding-log", Ok(Self::SlidingLog)),
        ("concurrency", Err("it is a setting of its own; write `concurrency = 10`")),
    ];

    fn as_str(self) -> &'static str {
        let word = Self::WORDS.into_iter().find(|(_, algorithm)| *algorithm == Ok(self));
        word.map_or("unknown", |(word, _)| word)
    }

    /// Whether the algorithm takes a rate rather than a count per window.
    fn is_bucket(self) -> bool {
        matches!(self, Self::TokenBucket | Self::LeakyBucket)
    }
}

/// The settings of one table. `None` means that a setting is absent or was reported as invalid.
struct RawQuota<'v> {
    algorithm: Option<QuotaAlgorithm>,
    rate: Option<Rate>,
    burst: Option<Spanned<u64>>,
    queue: Option<bool>,
    limit: Option<Spanned<WindowLimit>>,
    time_zone: Option<&'v str>,
    week_start: Option<Weekday>,
    concurrency: Option<u64>,
    lease_ns: Option<u64>,
    deny: Option<bool>,
    unlimited: Option<bool>,
}

impl<'v> RawQuota<'v> {
    fn read(section: &mut ConfigSection<'v, '_>, problems: &mut Problems) -> Self {
        let algorithm = section.take_word("algorithm", &QuotaAlgorithm::WORDS, problems);
        let rate = section.take_parsed("rate", parse_rate, problems);
        let burst = section.take_integer("burst", 0..=u64::MAX, problems);
        let queue = section.take_bool("queue", problems);
        let limit = section.take_parsed("limit", parse_window_limit, problems);
        let time_zone = read_time_zone(section, problems);
        let weekdays = WEEKDAYS.map(|(word, day)| (word, Ok(day)));
        let week_start = section.take_word("week_start", &weekdays, problems);
        let deny = section.take_bool("deny", problems);
        let unlimited = section.take_bool("unlimited", problems);
        Self {
            algorithm: match section.has("algorithm") {
                true => Some(algorithm.unwrap_or(QuotaAlgorithm::Unknown)),
                false => section.has("concurrency").then_some(QuotaAlgorithm::Concurrency),
            },
            rate: rate.map(Spanned::into_inner),
            burst,
            queue: queue.map(Spanned::into_inner),
            limit,
            time_zone,
            week_start,
            concurrency: reservations::read_concurrency(section, problems),
            lease_ns: reservations::read_lease(section, problems),
            deny: deny.map(Spanned::into_inner),
            unlimited: unlimited.map(Spanned::into_inner),
        }
    }

    /// Fills in the absent options from `inherited`.
    fn options(&self, inherited: &AlgorithmOptions<'v>) -> AlgorithmOptions<'v> {
        AlgorithmOptions {
            algorithm: self.algorithm.unwrap_or(inherited.algorithm),
            queue: self.queue.unwrap_or(inherited.queue),
            time_zone: self.time_zone.or(inherited.time_zone),
            week_start: self.week_start.unwrap_or(inherited.week_start),
            lease_ns: self.lease_ns.unwrap_or(inherited.lease_ns),
        }
    }
}

/// Reads `time_zone`, which must be valid even if this table has no calendar window.
fn read_time_zone<'v>(
    section: &mut ConfigSection<'v, '_>,
    problems: &mut Problems,
) -> Option<&'v str> {
    let zone = section.take_string("time_zone", problems)?;
    match Calendar::new(CalendarSpan::Day, zone.get_ref()) {
        Ok(_) => Some(zone.into_inner()),
        Err(error) => {
            problems.add(&zone.span(), printable(&error.to_string(), ZONE_MESSAGE_CHARS_MAX));
            None
        }
    }
}

/// Reads the quota: exactly one of `rate`, `limit`, `concurrency`, `deny` and `unlimited`. Absent
/// algorithm options come from `inherited`. The quota is `None` only after a problem has been
/// reported.
pub(crate) fn read_quota<'v>(
    section: &mut ConfigSection<'v, '_>,
    inherited: &AlgorithmOptions<'v>,
    problems: &mut Problems,
) -> (AlgorithmOptions<'v>, Option<Quota>) {
    let raw = RawQuota::read(section, problems);
    let options = raw.options(inherited);
    let quota = quota(section, &raw, &options, problems);
    (options, quota)
}

/// The setting that defines a quota.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QuotaSetting {
    Rate,
    Limit,
    Concurrency,
    Deny,
    Unlimited,
}

fn quota(
    section: &ConfigSection<'_, '_>,
    raw: &RawQuota<'_>,
    options: &AlgorithmOptions<'_>,
    problems: &mut Problems,
) -> Option<Quota> {
    let algorithm = options.algorithm;
    if algorithm == QuotaAlgorithm::Unknown {
        return None;
    }
    let (setting, at) = find_quota_setting(section, raw, algorithm, problems)?;
    match setting {
        QuotaSetting::Deny | QuotaSetting::Unlimited => {
            let (word, quota) = match setting {
                QuotaSetting::Deny => ("deny", Quota::Deny),
                _ => ("unlimited", Quota::Unlimited),
            };
            // These settings still matter if there are overrides, rows or plans to inherit them.
            let names = ["algorithm", "queue", "time_zone", "week_start", "lease"];
            let heirs = ["override", "customers", "plan_attribute"];
            let useless = names.into_iter().filter(|_| !heirs.iter().any(|it| section.has(it)));
            let mut useless = useless.filter_map(|name| Some((name, section.name_span(name)?)));
            if let Some((name, span)) = useless.next() {
                let message = format!("`{name}` has no effect with `{word} = true`; drop it");
                problems.add(&span, message);
                return None;
            }
            Some(quota)
        }
        QuotaSetting::Concurrency => {
            reservations::refuse_other_algorithms(section, problems)?;
            Some(Quota::Concurrency { limit: raw.concurrency?, lease_ns: options.lease_ns })
        }
        QuotaSetting::Rate | QuotaSetting::Limit if algorithm == QuotaAlgorithm::Concurrency => {
            problems.add(
                &at,
                "the limit is a concurrency limit; write `concurrency = 10`, or give this \
                 override its own `algorithm`",
            );
            None
        }
        QuotaSetting::Rate if algorithm.is_bucket() => bucket(section, raw, options, problems),
        QuotaSetting::Limit if !algorithm.is_bucket() => window(section, raw, options, problems),
        QuotaSetting::Rate => {
            let word = algorithm.as_str();
            problems.add(
                &at,
                format!(
                    "`rate` is for buckets, and `{word}` takes a count per window; rename it to \
                     `limit`, or write `algorithm = \"token-bucket\"`"
                ),
            );
            None
        }
        QuotaSetting::Limit => {
            let word = algorithm.as_str();
            let remedy = match raw.limit.as_ref().map(|it| it.get_ref().per) {
                Some(WindowPeriod::Calendar(_)) => {
                    "a calendar window needs `algorithm = \"fixed-window\"`"
                }
                _ => {
                    "rename it to `rate`, or say how windows are counted: `algorithm = \
                     \"fixed-window\"`, `\"sliding-window\"` or `\"sliding-log\"`"
                }
            };
            let message =
                format!("`limit` is a count per window, and `{word}` takes a rate; {remedy}");
            problems.add(&at, message);
            None
        }
    }
}

/// Finds the one setting that defines the quota. Reports a problem if there are none or several.
fn find_quota_setting(
    section: &ConfigSection<'_, '_>,
    raw: &RawQuota<'_>,
    algorithm: QuotaAlgorithm,
    problems: &mut Problems,
) -> Option<(QuotaSetting, SourceSpan)> {
    // `false` counts as absent. A value of the wrong type counts as present, to avoid a second
    // error.
    let is_set = |setting: &QuotaSetting| match setting {
        QuotaSetting::Deny => raw.deny != Some(false),
        QuotaSetting::Unlimited => raw.unlimited != Some(false),
        QuotaSetting::Rate | QuotaSetting::Limit | QuotaSetting::Concurrency => true,
    };
    let names = [
        ("rate", QuotaSetting::Rate),
        ("limit", QuotaSetting::Limit),
        ("concurrency", QuotaSetting::Concurrency),
        ("deny", QuotaSetting::Deny),
        ("unlimited", QuotaSetting::Unlimited),
    ];
    let all = names.into_iter().filter(|(_, setting)| is_set(setting));
    let all = all.filter_map(|(name, setting)| Some((setting, section.name_span(name)?)));
    let mut all: Vec<_> = all.collect();
    all.compact_sort_by_key(|(_, span)| span.start);
    let has_rate = all.iter().any(|(setting, _)| *setting == QuotaSetting::Rate);
    if let Some(burst) = section.name_span("burst").filter(|_| !has_rate) {
        let message = match algorithm.is_bucket() {
            true if !all.is_empty() => "`burst` has no effect without `rate`; drop it".into(),
            true => "`burst` has no effect without `rate`; add one, such as `rate = \"10/s\"` (an \
                     override takes neither from its limit)"
                .into(),
            false if algorithm == QuotaAlgorithm::Concurrency => {
                "`burst` has no effect: a concurrency limit has none; drop it".into()
            }
            false => {
                format!("`burst` has no effect: a `{}` has none; drop it", algorithm.as_str())
            }
        };
        problems.add(&burst, message);
        return None;
    }
    let mut all = all.into_iter();
    match (all.next(), all.next()) {
        (None, _) => {
            report_no_quota(section, algorithm, problems);
            None
        }
        (Some((one, first)), Some((other, second))) => {
            problems.add_pair(&second, &first, describe_conflict([one, other]));
            None
        }
        (Some(setting), None) => Some(setting),
    }
}

fn report_no_quota(
    section: &ConfigSection<'_, '_>,
    algorithm: QuotaAlgorithm,
    problems: &mut Problems,
) {
    if let Some(lease) = section.name_span("lease") {
        let message = "`lease` has no effect without `concurrency`; write `concurrency = 10` as \
                       well (an override does not take it from its limit)";
        return problems.add(&lease, message);
    }
    let example = match algorithm {
        QuotaAlgorithm::Concurrency => "concurrency = 10",
        _ if algorithm.is_bucket() => "rate = \"10/s\"",
        _ => "limit = \"5 per 15m\"",
    };
    let message =
        format!("no quota is set; write `{example}`, `deny = true` or `unlimited = true`");
    problems.add(section.span(), message);
}

fn describe_conflict(settings: [QuotaSetting; 2]) -> &'static str {
    use QuotaSetting::{Concurrency, Limit, Rate};
    match settings {
        [Concurrency, Rate | Limit] | [Rate | Limit, Concurrency] => {
            "a limit counts either units over time or calls in flight; give `concurrency` its own \
             `[[limit]]`, and both will apply"
        }
        _ => {
            "only one of `rate`, `limit`, `concurrency`, `deny` and `unlimited` can be set; drop \
             the others"
        }
    }
}

fn bucket(
    section: &ConfigSection<'_, '_>,
    raw: &RawQuota<'_>,
    options: &AlgorithmOptions<'_>,
    problems: &mut Problems,
) -> Option<Quota> {
    for name in ["time_zone", "week_start"] {
        refuse_without_calendar(section, name, problems)?;
    }
    reservations::refuse_lease(section, problems)?;
    let is_leaky = options.algorithm == QuotaAlgorithm::LeakyBucket;
    if let Some(span) = section.name_span("queue").filter(|_| !is_leaky) {
        let what = "only a leaky bucket has one; write `algorithm = \"leaky-bucket\"`, or drop it";
        problems.add(&span, format!("`queue` has no effect: {what}"));
        return None;
    }
    let rate = raw.rate?;
    let burst = match &raw.burst {
        Some(burst) => nonzero_burst(burst, problems)?,
        None if section.has("burst") => return None,
        None => rate.count,
    };
    Some(match is_leaky {
        true => Quota::LeakyBucket { rate, burst, queue: options.queue },
        false => Quota::TokenBucket { rate, burst },
    })
}

fn nonzero_burst(burst: &Spanned<u64>, problems: &mut Problems) -> Option<u64> {
    if *burst.get_ref() == 0 {
        problems.add(
            &burst.span(),
            "a `burst` of `0` lets nothing through; write 1 or more, or `deny = true` alone",
        );
        return None;
    }
    Some(*burst.get_ref())
}

fn window(
    section: &ConfigSection<'_, '_>,
    raw: &RawQuota<'_>,
    options: &AlgorithmOptions<'_>,
    problems: &mut Problems,
) -> Option<Quota> {
    reservations::refuse_lease(section, problems)?;
    let word = options.algorithm.as_str();
    if let Some(span) = section.name_span("queue") {
        let what = format!("only a leaky bucket has one, and this is a `{word}`; drop it");
        problems.add(&span, format!("`queue` has no effect: {what}"));
        return None;
    }
    let raw = raw.limit.as_ref()?;
    let (at, WindowLimit { count: limit, per }) = (raw.span(), *raw.get_ref());
    let period_ns = match per {
        WindowPeriod::Time(period_ns) => period_ns,
        WindowPeriod::Calendar(unit) if options.algorithm == QuotaAlgorithm::FixedWindow => {
            let calendar = calendar(section, unit, options, problems)?;
            return Some(Quota::FixedWindow { limit, window: Window::Calendar(calendar) });
        }
        WindowPeriod::Calendar(unit) => {
            problems.add(
                &at,
                format!(
                    "`{}` is a fixed window, and `{word}` needs a duration; write \
                     `algorithm = \"fixed-window\"`, or days, as in `10 per 30d`",
                    unit.as_str()
                ),
            );
            return None;
        }
    };
    for name in ["time_zone", "week_start"] {
        refuse_without_calendar(section, name, problems)?;
    }
    match options.algorithm {
        QuotaAlgorithm::SlidingLog if limit > LOG_MAX => {
            problems.add(
                &at,
                format!(
                    "a sliding log keeps the time of every unit and allows {LOG_MAX} (`log_max`) \
                     at most, not {limit}; write `algorithm = \"sliding-window\"`, which keeps two \
                     counts"
                ),
            );
            None
        }
        QuotaAlgorithm::SlidingLog => Some(Quota::SlidingLog { limit, period_ns }),
        QuotaAlgorithm::SlidingWindow => Some(Quota::SlidingWindow { limit, period_ns }),
        _ => Some(Quota::FixedWindow { limit, window: Window::Period(period_ns) }),
    }
}

fn calendar(
    section: &ConfigSection<'_, '_>,
    unit: CalendarUnit,
    options: &AlgorithmOptions<'_>,
    problems: &mut Problems,
) -> Option<Calendar> {
    let span = unit.span(options.week_start);
    if let Some(at) = section.name_span("week_start").filter(|_| unit != CalendarUnit::Week) {
        let what = "only a `calendar-week` begins with a day; drop it";
        problems.add(&at, format!("`week_start` has no effect: {what}"));
        return None;
    }
    let calendar = Calendar::new(span, options.time_zone.unwrap_or(DEFAULT_TIME_ZONE));
    // `read_time_zone` has validated the zone, but the lookup depends on the time zone database.
    calendar.map_err(|error| problems.add(section.span(), error.to_string())).ok()
}

/// Rejects the calendar setting `name` in a quota without a calendar. Returns `None` if it is set.
fn refuse_without_calendar(
    section: &ConfigSection<'_, '_>,
    name: &str,
    problems: &mut Problems,
) -> Option<()> {
    let Some(span) = section.name_span(name) else { return Some(()) };
    let what = "it applies only to calendar windows; write `algorithm = \
                \"fixed-window\"` and `limit = \"1000 per calendar-day\"`, or drop it";
    problems.add(&span, format!("`{name}` has no effect: {what}"));
    None
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use limiter::Limit;
    use toml::de::DeTable;

    use super::super::limits::read_limits;
    use super::*;
    use crate::file::TOP;
    use crate::syntax::error::{ConfigErrors, LineIndex};

    const MINUTE: u64 = 60_000_000_000;

    /// Reads the limits of a file without compiling them.
    fn read(text: &str) -> Result<Vec<Limit>, ConfigErrors> {
        let root = DeTable::parse(text).expect("toml");
        let mut problems = Problems::default();
        let mut top = ConfigSection::top(&TOP, &[], root.get_ref(), &|_| unreachable!());
        let sections = top.take_sections("limit", &crate::table::limits::LIMIT, &mut problems);
        let limits = read_limits(sections.expect("limits"), Path::new(""), None, &mut problems);
        match problems.is_empty() {
            true => Ok(limits.into_iter().map(|read| read.limit).collect()),
            false => Err(problems.into_errors(&LineIndex::new(text), Path::new("c.toml"))),
        }
    }

    fn quota_of(lines: &str) -> Quota {
        let limits = read(&format!("[[limit]]\nname = \"a\"\n{lines}\n"));
        let limits = limits.unwrap_or_else(|errors| panic!("{errors}"));
        limits[0].quota().clone()
    }

    /// Reads the quota of an override with the lines `own`, in a limit with the lines `inherited`.
    fn quota_of_override(inherited: &str, own: &str) -> Quota {
        let text = format!(
            "[[limit]]\nname = \"a\"\n{inherited}\n[[limit.override]]\nkeys = [\"k\"]\n{own}\n"
        );
        let limits = read(&text).unwrap_or_else(|errors| panic!("{errors}"));
        limits[0].overrides()[0].quota.clone()
    }

    /// Returns the line and message of the only error. Lines count within `lines`; the header is 0.
    fn only_error(lines: &str) -> (usize, String) {
        let text = format!("[[limit]]\nname = \"a\"\n{lines}\n");
        let errors = read(&text).expect_err(lines);
        let [error] = errors.errors() else { panic!("{lines}: {errors}") };
        (error.line().expect("a line").saturating_sub(2), error.message().to_owned())
    }

    fn calendar(span: CalendarSpan, zone: &str) -> Window {
        Window::Calendar(Calendar::new(span, zone).expect("a zone"))
    }

    #[test]
    fn every_algorithm_is_read_with_its_parameters() {
        let rate = Rate { count: 20, period_ns: 1_000_000_000 };
        let cases = [
            ("rate = \"20/s\"", Quota::TokenBucket { rate, burst: 20 }),
            (
                "algorithm = \"token-bucket\"\nrate = \"20/s\"\nburst = 60",
                Quota::TokenBucket { rate, burst: 60 },
            ),
            (
                "algorithm = \"leaky-bucket\"\nrate = \"20/s\"",
                Quota::LeakyBucket { rate, burst: 20, queue: false },
            ),
            (
                "algorithm = \"leaky-bucket\"\nrate = \"20/s\"\nburst = 60\nqueue = true",
                Quota::LeakyBucket { rate, burst: 60, queue: true },
            ),
            (
                "algorithm = \"fixed-window\"\nlimit = \"100 per min\"",
                Quota::FixedWindow { limit: 100, window: Window::Period(MINUTE) },
            ),
            (
                "algorithm = \"sliding-window\"\nlimit = \"100 per 1m\"",
                Quota::SlidingWindow { limit: 100, period_ns: MINUTE },
            ),
            (
                "algorithm = \"sliding-log\"\nlimit = \"5 per 15m\"",
                Quota::SlidingLog { limit: 5, period_ns: 15 * MINUTE },
            ),
            (
                "algorithm = \"sliding-log\"\nlimit = \"10000 per 1ms\"",
                Quota::SlidingLog { limit: LOG_MAX, period_ns: 1_000_000 },
            ),
        ];
        for (lines, want) in cases {
            assert_eq!(quota_of(lines), want, "{lines}");
        }
    }

    #[test]
    fn calendar_windows_have_a_time_zone_and_weeks_a_first_day() {
        let window = |lines: &str| {
            let quota = quota_of(&format!("algorithm = \"fixed-window\"\n{lines}"));
            let Quota::FixedWindow { limit: 1000, window } = quota else { panic!("{quota:?}") };
            window
        };
        let berlin = "time_zone = \"Europe/Berlin\"";
        assert_eq!(window("limit = \"1000 per calendar-day\""), calendar(CalendarSpan::Day, "UTC"));
        assert_eq!(
            window(&format!("limit = \"1000 per calendar-month\"\n{berlin}")),
            calendar(CalendarSpan::Month, "Europe/Berlin")
        );
        assert_eq!(
            window(&format!("limit = \"1000 per calendar-year\"\n{berlin}")),
            calendar(CalendarSpan::Year, "Europe/Berlin")
        );
        assert_eq!(
            window("limit = \"1000 per calendar-week\""),
            calendar(CalendarSpan::Week(Weekday::Monday), "UTC")
        );
        for (word, day) in WEEKDAYS {
            assert_eq!(
                window(&format!("limit = \"1000 per calendar-week\"\nweek_start = \"{word}\"")),
                calendar(CalendarSpan::Week(day), "UTC")
            );
        }
        // A plain `day` is 86,400 seconds, aligned to the Unix epoch.
        assert_eq!(window("limit = \"1000 per day\""), Window::Period(1_440 * MINUTE));
    }

    #[test]
    fn an_override_inherits_the_algorithm_but_not_the_parameters() {
        let rate = |count| Rate { count, period_ns: 1_000_000_000 };
        let queue = "algorithm = \"leaky-bucket\"\nrate = \"1/s\"\nburst = 9\nqueue = true";
        let berlin = "algorithm = \"fixed-window\"\nlimit = \"9 per calendar-week\"\n\
                      time_zone = \"Europe/Berlin\"\nweek_start = \"sunday\"";
        let cases = [
            (queue, "rate = \"5/s\"", Quota::LeakyBucket { rate: rate(5), burst: 5, queue: true }),
            (
                queue,
                "rate = \"5/s\"\nqueue = false",
                Quota::LeakyBucket { rate: rate(5), burst: 5, queue: false },
            ),
            (
                queue,
                "algorithm = \"token-bucket\"\nrate = \"5/s\"",
                Quota::TokenBucket { rate: rate(5), burst: 5 },
            ),
            (queue, "deny = true", Quota::Deny),
            (
                berlin,
                "limit = \"7 per calendar-week\"",
                Quota::FixedWindow {
                    limit: 7,
                    window: calendar(CalendarSpan::Week(Weekday::Sunday), "Europe/Berlin"),
                },
            ),
            (
                berlin,
                "limit = \"7 per calendar-day\"\ntime_zone = \"UTC\"",
                Quota::FixedWindow { limit: 7, window: calendar(CalendarSpan::Day, "UTC") },
            ),
            (
                berlin,
                "limit = \"7 per 1m\"",
                Quota::FixedWindow { limit: 7, window: Window::Period(MINUTE) },
            ),
            (
                berlin,
                "algorithm = \"sliding-log\"\nlimit = \"7 per 1m\"",
                Quota::SlidingLog { limit: 7, period_ns: MINUTE },
            ),
            (
                "unlimited = true\nalgorithm = \"sliding-window\"",
                "limit = \"7 per 1m\"",
                Quota::SlidingWindow { limit: 7, period_ns: MINUTE },
            ),
        ];
        for (inherited, own, want) in cases {
            assert_eq!(quota_of_override(inherited, own), want, "{inherited}\n{own}");
        }
    }

    #[test]
    fn rejects_conflicting_settings_with_line_and_hint() {
        let fixed = "algorithm = \"fixed-window\"\n";
        let sliding = "algorithm = \"sliding-window\"\n";
        let log = "algorithm = \"sliding-log\"\n";
        let leaky = "algorithm = \"leaky-bucket\"\n";
        let minute = "limit = \"5 per 1m\"\n";
        let day = "limit = \"5 per calendar-day\"\n";
        let cases = [
            (
                format!("{fixed}rate = \"1/s\""),
                "`fixed-window` takes a count per window; rename it to `limit`",
            ),
            (format!("{log}rate = \"1/s\"\nburst = 3"), "`sliding-log` takes a count per window"),
            (minute.into(), "`token-bucket` takes a rate; rename it to `rate`"),
            (day.into(), "takes a rate; a calendar window needs `algorithm = \"fixed-window\"`"),
            (format!("{leaky}{minute}"), "`leaky-bucket` takes a rate"),
            (
                format!("{fixed}{minute}burst = 5"),
                "`burst` has no effect: a `fixed-window` has none",
            ),
            (format!("{sliding}burst = 5"), "`burst` has no effect: a `sliding-window` has none"),
            (
                format!("{sliding}{minute}queue = true"),
                "`queue` has no effect: only a leaky bucket",
            ),
            ("rate = \"1/s\"\nqueue = true".into(), "write `algorithm = \"leaky-bucket\"`"),
            ("rate = \"1/s\"\ntime_zone = \"UTC\"".into(), "`time_zone` has no effect"),
            (
                format!("{leaky}rate = \"1/s\"\nweek_start = \"monday\""),
                "`week_start` has no effect",
            ),
            (format!("{fixed}{minute}time_zone = \"UTC\""), "`limit = \"1000 per calendar-day\"`"),
            (format!("{log}{minute}week_start = \"monday\""), "`week_start` has no effect"),
            (format!("{fixed}{day}week_start = \"monday\""), "only a `calendar-week` begins"),
            (format!("{sliding}{day}"), "`calendar-day` is a fixed window, and `sliding-window`"),
            (format!("{log}limit = \"5 per calendar-year\""), "`calendar-year` is a fixed window"),
            (
                format!("{log}limit = \"10001 per 1m\""),
                "allows 10000 (`log_max`) at most, not 10001",
            ),
            (format!("{fixed}{day}time_zone = \"Berlin\""), "there is no time zone `Berlin`"),
            (format!("{fixed}{day}time_zone = \"CEST+2\""), "there is no time zone `CEST+2`"),
            (format!("{fixed}{day}time_zone = \"\""), "there is no time zone ``"),
            (format!("{fixed}{minute}rate = \"1/s\""), "only one of `rate`, `limit`, "),
            (format!("{fixed}{minute}deny = true"), "only one of `rate`, `limit`, "),
            ("deny = true\nalgorithm = \"fixed-window\"".into(), "no effect with `deny = true`"),
            ("unlimited = true\nqueue = true".into(), "no effect with `unlimited = true`"),
        ];
        for (lines, want) in cases {
            let (line, message) = only_error(&lines);
            assert!(message.contains(want), "{lines}: {message}");
            // The error points at the last line, except where `rate` on the line before causes it.
            let before = usize::from(lines.ends_with("burst = 3"));
            assert_eq!(line + before, lines.trim_end().lines().count(), "{lines}");
        }
        let (line, message) = only_error(fixed.trim_end());
        assert_eq!(
            (line, message.contains("write `limit = \"5 per 15m\"`")),
            (0, true),
            "{message}"
        );
    }

    #[test]
    fn rejects_zero_limits_and_invalid_periods() {
        for algorithm in ["fixed-window", "sliding-window", "sliding-log"] {
            let cases = [
                ("0 per 1m", "lets nothing through; write `deny = true`"),
                ("5 per 0s", "is zero"),
                ("5 per 0ms", "is zero"),
                ("5 per 1500us", "not in whole milliseconds"),
                ("5 per 1ns", "not in whole milliseconds"),
                ("5 per month", "`limit = \"1000 per calendar-month\"`"),
                ("5 per 1y", "`limit = \"1000 per calendar-year\"`"),
                ("-1 per 1m", "does not begin with a whole number"),
                ("inf per 1m", "does not begin with a whole number"),
            ];
            for (limit, want) in cases {
                let lines = format!("algorithm = \"{algorithm}\"\nlimit = \"{limit}\"");
                let (line, message) = only_error(&lines);
                assert!(message.contains(want), "{lines}: {message}");
                assert_eq!(line, 2, "{lines}");
            }
            for limit in ["5", "5.0", "nan", "inf", "1e400", "0"] {
                let lines = format!("algorithm = \"{algorithm}\"\nlimit = {limit}");
                let (line, message) = only_error(&lines);
                assert!(message.starts_with("`limit` takes a string, not"), "{lines}: {message}");
                assert_eq!(line, 2, "{lines}");
            }
        }
        for (rate, want) in [("0/s", "write `deny = true`"), ("5/0s", "is zero")] {
            let (_, message) =
                only_error(&format!("algorithm = \"leaky-bucket\"\nrate = \"{rate}\""));
            assert!(message.contains(want), "{message}");
        }
        let leaky = "algorithm = \"leaky-bucket\"\nrate = \"1/s\"\nburst = 0";
        assert!(only_error(leaky).1.contains("a `burst` of `0` lets nothing through"));
    }

    #[test]
    fn rejects_setting_names_of_other_programs_with_a_hint() {
        let fixed = "algorithm = \"fixed-window\"\nlimit = \"5 per 1m\"\n";
        for (line, want) in [
            ("period = \"month\"", "`limit = \"1000 per calendar-month\"`"),
            ("window = \"15m\"", "`limit = \"5 per 15m\"`"),
            ("log_max = 20000", "is 10000 and cannot be changed"),
            ("timezone = \"UTC\"", "did you mean `time_zone`?"),
        ] {
            let (at, message) = only_error(&format!("{fixed}{line}"));
            assert!(message.contains(want), "{message}");
            assert_eq!(at, 3, "{message}");
        }
    }

    #[test]
    fn an_unknown_algorithm_causes_no_further_errors() {
        for rest in ["rate = \"1/s\"\nburst = 5", "limit = \"5 per 1m\"\ntime_zone = \"UTC\""] {
            let over = "[[limit.override]]\nkeys = [\"k\"]\nlimit = \"5 per 1m\"";
            let (line, message) = only_error(&format!("algorithm = \"gcra\"\n{rest}\n{over}"));
            assert_eq!(line, 1);
            assert_eq!(
                message,
                "unknown value `gcra` for `algorithm`; write `token-bucket` or `leaky-bucket` or \
                 `fixed-window` or `sliding-window` or `sliding-log`"
            );
        }
    }

    #[test]
    fn override_errors_refer_to_the_inherited_algorithm() {
        let head = "algorithm = \"fixed-window\"\nlimit = \"5 per 1m\"\n[[limit.override]]\n\
                    keys = [\"k\"]\n";
        for (own, want) in [
            ("rate = \"1/s\"", "`fixed-window` takes a count per window"),
            ("burst = 5", "`burst` has no effect: a `fixed-window` has none"),
            ("queue = true\ndeny = true", "`queue` has no effect with `deny = true`"),
        ] {
            let (line, message) = only_error(&format!("{head}{own}"));
            assert!(message.contains(want), "{message}");
            assert_eq!(line, 5, "{message}");
        }
        let (line, message) = only_error(head.trim_end());
        assert!(message.contains("write `limit = \"5 per 15m\"`"), "{message}");
        assert_eq!(line, 3);
    }
}
