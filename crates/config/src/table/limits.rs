//! Reads `[[limit]]` and `[[limit.override]]` into the limits that the limiter compiles.
//!
//! The limiter validates names, patterns, key templates and ties. This module only adds
//! positions to those errors.

use std::path::Path;

use limiter::internals::{CountedEvent, DEFAULT_UNIT, LimitSetting, RuleAt};
use limiter::{Limit, Missing, Override, PlanError, Quota, WhenIsolated};
use toml::Spanned;
use toml::de::DeTable;
use wire::forwarded::RequestReader;

use super::conflicts::{name_twins, pad_lone_endpoints};
use super::count::{default_unit, read_count, read_denial_status};
use super::customers::{CustomerSettings, CustomerSource, new_limit};
use super::exact::{check_exact_quota, read_exact_flag};
use super::headers::read_limit_headers;
use super::locate::{RefusedRule, value_span};
use super::lockout::read_lockout;
use super::network_lines::NetworkLines;
use super::overdraft::OverdraftSettings;
use super::per_node::read_per_node;
use super::quota::{AlgorithmOptions, read_quota};
use super::region::{DivideError, RegionPart};
use super::reservations::ReservationSettings;
use super::selector::{check_key_settings, read_ipv4_prefix, read_selector};
use crate::syntax::error::{Problems, SourceSpan, printable, quoted};
use crate::syntax::schema::{Schema, Setting};
use crate::syntax::section::ConfigSection;

pub(crate) const LIMIT: Schema<()> = Schema {
    title: "in [[limit]]",
    settings: &[
        Setting::plain("name", r#"name = "per-key""#),
        Setting::plain("endpoint", r#"endpoint = "POST /search""#),
        Setting::plain("attributes", r#"attributes = { plan = "pro" }"#),
        Setting::plain("match", r#"match = { agent = ["*bot*", "*spider*"] }"#),
        Setting::plain("present", r#"present = ["session"]"#),
        Setting::plain("absent", r#"absent = ["user"]"#),
        Setting::plain("keys", r#"keys = ["vip-1", "vip-2"]"#),
        Setting::plain("ips", r#"ips = ["10.0.0.0/8", "192.0.2.7"]"#),
        Setting::plain("key", r#"key = "{key}""#),
        Setting::plain("unit", r#"unit = "requests""#),
        Setting::plain("algorithm", r#"algorithm = "token-bucket""#),
        Setting::plain("rate", r#"rate = "10/s""#),
        Setting::plain("burst", "burst = 100"),
        Setting::plain("queue", "queue = true"),
        Setting::plain("limit", r#"limit = "5 per 15m""#),
        Setting::plain("time_zone", r#"time_zone = "Europe/Berlin""#),
        Setting::plain("week_start", r#"week_start = "monday""#),
        Setting::plain("concurrency", "concurrency = 10"),
        Setting::plain("lease", r#"lease = "2m""#),
        Setting::plain("deny", "deny = true"),
        Setting::plain("unlimited", "unlimited = true"),
        Setting::plain("on_expiry", r#"on_expiry = "charge""#),
        Setting::plain("overdraft", "overdraft = 8"),
        Setting::plain("when_late", r#"when_late = "allow""#),
        Setting::plain("exact", "exact = true"),
        Setting::plain("per_node", "per_node = true"),
        Setting::plain("when_isolated", r#"when_isolated = "split""#),
        Setting::plain("missing", r#"missing = "skip""#),
        Setting::plain("ipv4_prefix", "ipv4_prefix = 24"),
        Setting::plain("ipv6_prefix", "ipv6_prefix = 64"),
        Setting::plain("count", "count = { status = [401] }"),
        Setting::plain("status", "status = 403"),
        Setting::plain("headers", "headers = false"),
        Setting::plain("shadow", "shadow = true"),
        Setting::plain("evict", "evict = false"),
        Setting::plain("lockout", r#"lockout = ["1m", "15m", "1h"]"#),
        Setting::plain("lockout_forget_after", r#"lockout_forget_after = "24h""#),
        Setting::plain("share", r#"share = "all""#),
        Setting::plain("customers", r#"customers = "customers.csv""#),
        Setting::plain("columns", r#"columns = { key = "api_key" }"#),
        Setting::plain("deny_in_overrides", "deny_in_overrides = false"),
        Setting::plain("plan_attribute", r#"plan_attribute = "plan""#),
        Setting::plain("plan", "[[limit.plan]]"),
        Setting::plain("override", "[[limit.override]]"),
    ],
    refused: QUOTA_REFUSED,
};

pub(crate) const OVERRIDE: Schema<()> = Schema {
    title: "in [[limit.override]]",
    settings: &[
        Setting::plain("name", r#"name = "pro""#),
        Setting::plain("original_name", r#"original_name = "premium""#),
        Setting::plain("endpoint", r#"endpoint = "POST /search""#),
        Setting::plain("attributes", r#"attributes = { plan = "pro" }"#),
        Setting::plain("match", r#"match = { agent = ["*bot*", "*spider*"] }"#),
        Setting::plain("present", r#"present = ["session"]"#),
        Setting::plain("absent", r#"absent = ["user"]"#),
        Setting::plain("keys", r#"keys = ["vip-1", "vip-2"]"#),
        Setting::plain("ips", r#"ips = ["10.0.0.0/8", "192.0.2.7"]"#),
        Setting::plain("algorithm", r#"algorithm = "token-bucket""#),
        Setting::plain("rate", r#"rate = "10/s""#),
        Setting::plain("burst", "burst = 100"),
        Setting::plain("queue", "queue = true"),
        Setting::plain("limit", r#"limit = "5 per 15m""#),
        Setting::plain("time_zone", r#"time_zone = "Europe/Berlin""#),
        Setting::plain("week_start", r#"week_start = "monday""#),
        Setting::plain("concurrency", "concurrency = 10"),
        Setting::plain("lease", r#"lease = "2m""#),
        Setting::plain("deny", "deny = true"),
        Setting::plain("unlimited", "unlimited = true"),
        Setting::plain("overdraft", "overdraft = 8"),
    ],
    refused: QUOTA_REFUSED,
};

/// Quota settings that users may know from other programs or releases.
const QUOTA_REFUSED: &[(&str, &str)] = &[
    (
        "accuracy",
        "`accuracy` has been removed; write `overdraft = 8` for `fast` and `overdraft = 0` for \
         `balanced`, or only drop it if the limit has `overdraft` or `concurrency`",
    ),
    (
        "period",
        "`period` is a part of the limit; write it like `limit = \"5 per 15m\"`, or for a calendar \
         window `limit = \"1000 per calendar-month\"`",
    ),
    (
        "window",
        "`window` is a part of the limit; write it like `limit = \"5 per 15m\"`, or for a calendar \
         window `limit = \"1000 per calendar-month\"`",
    ),
    (
        "log_max",
        "`log_max`, the most that a sliding log may allow, is 10000 and cannot be changed; leave \
         it out",
    ),
];

/// Bounds the limiter's messages, which quote the file. The longest endpoint and the proposal for
/// it still fit.
pub(super) const PLAN_MESSAGE_CHARS_MAX: usize = 2_500;

/// The default key template: one bucket for each key.
const DEFAULT_KEY: &str = "{key}";

/// Details of a limit in the file, which `explain` needs and the limiter does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitSettings {
    /// Line of the limit's name, from 1.
    pub line: usize,
    /// Lines of its overrides, in the order of the file.
    pub override_lines: Vec<usize>,
    /// The quotas of the limit and then of its overrides, before `share` divided them. Empty if
    /// this cluster enforces the whole limit.
    pub undivided_quotas: Vec<Quota>,
    /// The limit's table, if it has one.
    pub customers: Option<CustomerSource>,
    /// The size of the fleet to which `fit_limits` has fitted the limit, if it has.
    pub fitted_hosts: Option<usize>,
    /// Whether the file fits the limits that have no `overdraft`.
    pub(crate) may_be_fitted: bool,
}

/// A limit with its positions in the file.
pub(crate) struct ParsedLimit<'v> {
    /// It lacks its overdraft, which `fit_limits` may still change. See [`Self::to_limit`].
    pub(crate) limit: Limit,
    count_span: Option<SourceSpan>,
    pub(crate) status: Option<u16>,
    pub(crate) overdraft: OverdraftSettings,
    pub(crate) span: SourceSpan,
    pub(crate) override_spans: Vec<SourceSpan>,
    /// Where the `ips` of the limit and of each override come from.
    pub(super) network_lines: NetworkLines,
    pub(super) override_lines: Vec<NetworkLines>,
    /// The tables of the limit and then of its overrides.
    tables: Vec<&'v DeTable<'v>>,
    /// Set by `share = "all"` or `per_node`: each cluster enforces the whole limit.
    is_undivided: bool,
    /// See [`LimitSettings::undivided_quotas`].
    pub(crate) undivided_quotas: Vec<Quota>,
    /// See [`LimitSettings::fitted_hosts`].
    pub(crate) fitted_hosts: Option<usize>,
    pub(crate) customers: Option<CustomerSettings>,
}

impl ParsedLimit<'_> {
    /// The limit with all its settings.
    pub(crate) fn to_limit(&self) -> Limit {
        match self.overdraft.effective() {
            Some(overdraft) => self.limit.clone().with_overdraft(overdraft.clone()),
            None => self.limit.clone(),
        }
    }

    /// The position of `exact = true`.
    pub(crate) fn exact_span(&self) -> Option<SourceSpan> {
        value_span(self.tables[0], &["exact"]).filter(|_| self.limit.is_exact())
    }

    /// Checks the settings about the limit's table, once the limit has compiled.
    pub(crate) fn customer_source(
        &self,
        share: Option<RegionPart>,
        problems: &mut Problems,
    ) -> Option<CustomerSource> {
        let base = self.undivided_quotas.first().unwrap_or(self.limit.quota());
        let share = share.filter(|_| !self.is_undivided);
        let customers = self.customers.as_ref()?;
        customers.to_source((&self.limit, base), (share, self.limit.is_exact()), problems)
    }

    /// Whether the limit's own table has `setting`, with any value.
    pub(crate) fn names(&self, setting: &str) -> bool {
        self.tables[0].get(setting).is_some()
    }

    /// The name of each plan, with its quota in a cluster that has `share`.
    pub(crate) fn plan_quotas(
        &self,
        share: Option<RegionPart>,
    ) -> impl Iterator<Item = (&str, Quota)> {
        let share = share.filter(|_| !self.is_undivided);
        self.customers.iter().flat_map(move |it| it.plan_quotas(share))
    }

    /// Reports the quotas of an exact limit and its overrides that cannot be exact.
    fn check_exact(&self, problems: &mut Problems) {
        let quotas = std::iter::once(self.limit.quota())
            .chain(self.limit.overrides().iter().map(|it| &it.quota));
        for (quota, table) in quotas.zip(&self.tables).filter(|_| self.limit.is_exact()) {
            let span = value_span(table, &["limit", "concurrency"]);
            check_exact_quota(quota, span.as_ref().unwrap_or(&self.span), problems);
        }
    }

    /// The position of the `setting` that `error` is about.
    fn setting_span(&self, setting: LimitSetting, error: &PlanError) -> Option<SourceSpan> {
        let name = match setting {
            LimitSetting::PerNode => "per_node",
            LimitSetting::Eviction => "evict",
            LimitSetting::Ipv4Prefix => "ipv4_prefix",
            LimitSetting::Lockout => "lockout",
            LimitSetting::OriginalName => "original_name",
            LimitSetting::PlanAttribute => "plan_attribute",
            LimitSetting::NamedPlan(index) => {
                return Some(self.customers.as_ref()?.faulty_plan(index, &self.limit));
            }
            LimitSetting::Overdraft => return self.overdraft.units_span(),
            LimitSetting::WhenLate => return self.overdraft.late_span(),
            LimitSetting::Count => return self.faulty_count(error).or(self.count_span.clone()),
            _ => return None,
        };
        value_span(self.tables[error.at.override_index.map_or(0, |it| it + 1)], &[name])
    }

    /// The condition in `count` that `error` is about, if it is about one.
    fn faulty_count(&self, error: &PlanError) -> Option<SourceSpan> {
        let CountedEvent::Response { selector, .. } = self.limit.counted_event()? else {
            return None;
        };
        let limit = &self.limit.clone().with_selector(selector.clone());
        let table = self.tables[0].get("count")?.get_ref().as_table()?;
        RefusedRule { error, limit, table }.faulty_value()
    }

    /// Reduces the quotas of the limit and its overrides to `share`.
    pub(crate) fn divide(&mut self, share: RegionPart, problems: &mut Problems) {
        if self.is_undivided {
            return;
        }
        let name = quoted(self.limit.name());
        let mut own = self.limit.quota().clone();
        let mut overrides = self.limit.overrides().to_vec();
        let quotas = std::iter::once(&mut own).chain(overrides.iter_mut().map(|it| &mut it.quota));
        for (at, (quota, table)) in quotas.zip(&self.tables).enumerate() {
            let what = if at == 0 { "the limit" } else { "this override of the limit" };
            let part = match share.divide(quota) {
                Ok(part) => part,
                Err(error) => {
                    let why = match error {
                        DivideError::NoUnits(units) => format!(
                            "would deny everything here: the share `{share}` of {units} rounds \
                             to zero; raise it to at least {}",
                            share.units_min()
                        ),
                        DivideError::Rate => format!(
                            "has a rate of which `{share}` cannot be counted exactly; write a \
                             rounder one"
                        ),
                    };
                    let instead = "or write `share = \"all\"` in the limit";
                    let span = match error {
                        DivideError::NoUnits(_) => {
                            value_span(table, &["burst", "rate", "limit", "concurrency"])
                        }
                        DivideError::Rate => value_span(table, &["rate"]),
                    };
                    // A limit for only its customers has the quota of a plan.
                    let span = span.unwrap_or_else(|| self.span.clone());
                    problems.add(&span, format!("{what} {name} {why}, {instead}"));
                    continue;
                }
            };
            self.undivided_quotas.push(std::mem::replace(quota, part));
        }
        let limit = self.limit.clone().with_quota(own).with_overrides(overrides);
        self.limit =
            self.customers.iter().fold(limit, |limit, it| it.name_plans(limit, Some(share)));
    }
}

/// Reads every limit. Invalid ones are reported and left out.
pub(crate) fn read_limits<'v>(
    sections: Vec<ConfigSection<'v, '_>>,
    folder: &Path,
    request: Option<&RequestReader>,
    problems: &mut Problems,
) -> Vec<ParsedLimit<'v>> {
    sections
        .into_iter()
        .filter_map(|section| read_limit(section, folder, request, problems))
        .collect()
}

/// Reports the limiter's error at its position in the file.
pub(crate) fn report_plan_error(
    error: &PlanError,
    limits: &[ParsedLimit<'_>],
    problems: &mut Problems,
) {
    let table = |at: RuleAt| limits[at.limit].tables[at.override_index.map_or(0, |it| it + 1)];
    let start = |at: RuleAt| {
        let limit = &limits[at.limit];
        at.override_index.map_or(&limit.span, |index| &limit.override_spans[index])
    };
    let parsed = &limits[error.at.limit];
    let is_unknown = |name: &str| limits.iter().all(|it| it.limit.name() != name);
    let message = match (error.setting, parsed.limit.counted_event()) {
        (Some(LimitSetting::Exact), _) => {
            return limits.iter().for_each(|it| it.check_exact(problems));
        }
        (Some(LimitSetting::Count), Some(CountedEvent::Refusal { limit })) if is_unknown(limit) => {
            format!("there is no limit {}; name one of this file", quoted(limit))
        }
        _ => printable(&error.message, PLAN_MESSAGE_CHARS_MAX),
    };
    let Some(with) = error.with else {
        let value = match error.setting {
            Some(setting) => parsed.setting_span(setting, error),
            None => {
                RefusedRule { error, limit: &parsed.limit, table: table(error.at) }.faulty_value()
            }
        };
        return problems.add(value.as_ref().unwrap_or(start(error.at)), message);
    };
    match [error.at, with].map(|at| table(at).get("name")) {
        [Some(one), Some(other)] if one.get_ref().as_str() == other.get_ref().as_str() => {
            problems.add_pair(&one.span(), &other.span(), message);
        }
        _ => problems.add_pair(start(error.at), start(with), message),
    }
}

fn read_limit<'v>(
    mut section: ConfigSection<'v, '_>,
    folder: &Path,
    request: Option<&RequestReader>,
    problems: &mut Problems,
) -> Option<ParsedLimit<'v>> {
    let name = read_name(&mut section, problems);
    let key = section.take_string("key", problems).map_or(DEFAULT_KEY, Spanned::into_inner);
    let (selector, network_lines) = read_selector(&mut section, key, problems);
    let unit = section.take_string("unit", problems).map(Spanned::into_inner);
    let count = read_count(&mut section, key, problems);
    let unit = unit.or(count.as_ref().map(|it| default_unit(it.get_ref())));
    let status = read_denial_status(&mut section, problems);
    let (options, quota) = read_quota(&mut section, &AlgorithmOptions::default(), problems);
    let reservations = ReservationSettings::read(&mut section, problems);
    let is_per_node = read_per_node(&mut section, problems);
    let is_exact = read_exact_flag(&mut section, problems);
    let when_isolated = read_when_isolated(&mut section, is_exact, problems);
    let missing = read_missing(&mut section, problems);
    let ipv4_prefix = read_ipv4_prefix(&mut section, problems);
    let ipv6_prefix = read_ipv6_prefix(&mut section, problems);
    let shadow = section.take_bool("shadow", problems).is_some_and(Spanned::into_inner);
    let has_headers = read_limit_headers(&mut section, problems);
    let evict = section.take_bool("evict", problems).map(Spanned::into_inner);
    let lockout = read_lockout(&mut section, problems);
    let mut overdraft = OverdraftSettings::read(&mut section, problems);
    let is_undivided =
        section.take_word("share", &[("all", Ok(true))], problems).unwrap_or(is_per_node);
    let customers =
        CustomerSettings::read(&mut section, (&options, folder), &mut overdraft, problems);
    let sections = section.take_sections("override", &OVERRIDE, problems).unwrap_or_default();
    check_key_settings(&section, key, request.is_some_and(|it| it.key.is_some()), problems);
    let tables: Vec<_> =
        std::iter::once(&section).chain(&sections).map(ConfigSection::table).collect();
    section.finish(problems);
    let spans = sections.iter().map(|section| section.span().clone()).collect();
    let read = |it| read_override(it, key, &options, &mut overdraft, problems);
    let overrides: Vec<_> = sections.into_iter().enumerate().map(read).collect();

    let name = name?;
    let (mut overrides, override_lines): (Vec<_>, Vec<_>) =
        overrides.into_iter().collect::<Option<_>>()?;
    name_twins(&mut overrides, &override_lines);
    let quota = quota?;
    // A stranger could leave out the key, so such a request is no customer's either.
    let missing =
        missing.or((customers.is_some() && quota == Quota::Deny).then_some(Missing::Deny));
    let mut limit = new_limit(name.get_ref(), (quota, &options), customers.as_ref())
        .with_selector(selector)
        .with_key(key)
        .with_sent_attributes(request.into_iter().flat_map(|it| it.attributes.keys().cloned()))
        .with_case_sensitive_paths(request.is_some_and(|it| it.has_case_sensitive_paths))
        .with_unit(unit.unwrap_or(DEFAULT_UNIT))
        .with_overrides(overrides);
    limit = ipv6_prefix.into_iter().fold(limit, Limit::with_ipv6_prefix);
    // This compiles the limit alone, which a `count` of another's refusals would prevent.
    limit = pad_lone_endpoints(limit, &tables)
        .with_shadow(shadow)
        .with_headers(has_headers)
        .with_when_isolated(when_isolated)
        .with_on_expiry(reservations.on_expiry)
        .with_exact(is_exact)
        .with_per_node(is_per_node);
    let denies_in_overrides = customers.as_ref().and_then(|it| it.deny_in_overrides);
    limit = denies_in_overrides.into_iter().fold(limit, Limit::with_deny_in_overrides);
    limit = evict.into_iter().fold(limit, Limit::with_eviction);
    limit = missing.into_iter().fold(limit, Limit::with_missing);
    limit = ipv4_prefix.into_iter().fold(limit, Limit::with_ipv4_prefix);
    limit = lockout.into_iter().fold(limit, Limit::with_lockout);
    let count_span = count.as_ref().map(Spanned::span);
    limit = count.into_iter().map(Spanned::into_inner).fold(limit, Limit::with_count);
    reservations.check(&limit, problems);
    Some(ParsedLimit {
        limit,
        count_span,
        status,
        overdraft,
        span: name.span(),
        override_spans: spans,
        network_lines,
        override_lines,
        tables,
        is_undivided,
        undivided_quotas: Vec::new(),
        fitted_hosts: None,
        customers,
    })
}

fn read_override<'v>(
    (index, mut section): (usize, ConfigSection<'v, '_>),
    key: &str,
    inherited: &AlgorithmOptions<'v>,
    overdraft: &mut OverdraftSettings,
    problems: &mut Problems,
) -> Option<(Override, NetworkLines)> {
    let name = section.take_string("name", problems).map(|name| name.into_inner().to_owned());
    let original_name = section.take_string("original_name", problems);
    let (selector, network_lines) = read_selector(&mut section, key, problems);
    let (_, quota) = read_quota(&mut section, inherited, problems);
    overdraft.read_override(&mut section, (index, quota.as_ref()), problems);
    section.finish(problems);
    let mut exception = Override::new(selector, quota?);
    exception.name = name;
    exception.original_name = original_name.map(|it| it.into_inner().to_owned());
    Some((exception, network_lines))
}

fn read_name<'v>(
    section: &mut ConfigSection<'v, '_>,
    problems: &mut Problems,
) -> Option<Spanned<&'v str>> {
    if !section.has("name") {
        problems.add(section.span(), "this limit has no name; write `name = \"per-key\"`");
    }
    section.take_string("name", problems)
}

fn read_missing(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Option<Missing> {
    let words = [("skip", Ok(Missing::Skip)), ("deny", Ok(Missing::Deny))];
    section.take_word("missing", &words, problems)
}

fn read_ipv6_prefix(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Option<u8> {
    let bits = section.take_integer("ipv6_prefix", 1..=128, problems)?;
    Some(u8::try_from(bits.into_inner()).expect("at most 128"))
}

fn read_when_isolated(
    section: &mut ConfigSection<'_, '_>,
    is_exact: bool,
    problems: &mut Problems,
) -> WhenIsolated {
    let words = [
        ("split", Ok(WhenIsolated::Split)),
        ("allow", Ok(WhenIsolated::Allow)),
        ("deny", Ok(WhenIsolated::Deny)),
    ];
    let default = if is_exact { WhenIsolated::Deny } else { WhenIsolated::Split };
    section.take_word("when_isolated", &words, problems).unwrap_or(default)
}
