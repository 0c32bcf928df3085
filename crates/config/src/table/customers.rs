//! `customers`, `columns`, `plan_attribute` and `[[limit.plan]]`: where a limit finds the quotas of single keys.
//!
//! This module opens no files.

use std::path::{Path, PathBuf};

use limiter::{BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Quota};
use toml::Spanned;

use super::exact::check_exact_quota;
use super::locate::{value_span, with_smallest_burst};
use super::overdraft::OverdraftSettings;
use super::quota::{AlgorithmOptions, read_quota};
use super::region::{DivideError, RegionPart};
use crate::syntax::error::{Problems, SourceSpan, quoted};
use crate::syntax::schema::{Schema, Setting};
use crate::syntax::section::ConfigSection;

pub(crate) const PLAN: Schema<()> = Schema {
    title: "in [[limit.plan]]",
    settings: &[
        Setting::plain("name", r#"name = "pro""#),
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
    refused: &[],
};

/// A limit reads this column only if `columns` names it, because older releases ignore it.
pub(crate) const BILLING_DAY: &str = "billing_day";

/// The file with the customers of one limit, and how to read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CustomerSource {
    /// The path of the CSV file.
    pub file: PathBuf,
    /// The columns that the file names otherwise, each with its name there.
    pub(crate) columns: Vec<(String, String)>,
    /// The plans that a row may name, already divided by `share`.
    pub(crate) plans: Vec<CustomerPlan>,
    /// This cluster's part of a quota in a row.
    pub(crate) share: Option<RegionPart>,
    /// The limit's own quota, before `share` divided it.
    pub(crate) base: Quota,
    /// Whether the limit is exact, which bounds the quota of a row.
    pub(crate) is_exact: bool,
    /// Whether a row with a path needs a row for the form in which a gateway's check counts.
    pub(crate) needs_counted_paths: bool,
}

impl CustomerSource {
    /// The plans that a row may name.
    pub fn plans(&self) -> &[CustomerPlan] {
        &self.plans
    }

    /// Whether the rows say on which day their months and years begin.
    pub fn has_billing_days(&self) -> bool {
        self.columns.iter().any(|(role, _)| role == BILLING_DAY)
    }
}

/// The settings of a limit about its customers, with their positions.
pub(crate) struct CustomerSettings {
    /// One of these two is there at least.
    file: Option<Spanned<PathBuf>>,
    plan_attribute: Option<String>,
    columns: Vec<(Spanned<String>, String)>,
    plans: Vec<ParsedPlan>,
    pub(super) deny_in_overrides: Option<bool>,
}

/// A plan with the positions of its values.
struct ParsedPlan {
    plan: Spanned<CustomerPlan>,
    quota_span: Option<SourceSpan>,
    burst_span: Option<SourceSpan>,
}

impl ParsedPlan {
    /// The position of the value that makes the plan unfit for `limit`.
    fn faulty_value(&self, limit: &Limit) -> SourceSpan {
        let CustomerPlan { name, quota, .. } = self.plan.get_ref();
        let fails = |quota| CustomerPlan::new(name.clone(), quota).validate(limit).is_err();
        let burst = self.burst_span.clone().filter(|_| !fails(with_smallest_burst(quota)));
        let value = burst.or(self.quota_span.clone()).filter(|_| !fails(Quota::Deny));
        value.unwrap_or(self.plan.span())
    }
}

impl CustomerSettings {
    /// Reads the settings of the limit `section`. `None` means that it has neither a table nor
    /// `plan_attribute`, or that a problem was reported.
    pub(crate) fn read<'v>(
        section: &mut ConfigSection<'v, '_>,
        (options, folder): (&AlgorithmOptions<'v>, &Path),
        overdraft: &mut OverdraftSettings,
        problems: &mut Problems,
    ) -> Option<Self> {
        let parse = |text: &str| match text {
            "" => Err("`customers` is empty; name a CSV file".to_owned()),
            path => Ok(folder.join(path)),
        };
        let file = section.take_parsed("customers", parse, problems);
        let columns = section.take_string_table("columns", problems).unwrap_or_default();
        let plans = section.take_sections("plan", &PLAN, problems).unwrap_or_default();
        let deny_in_overrides =
            section.take_bool("deny_in_overrides", problems).map(Spanned::into_inner);
        let plan_attribute = section.take_string("plan_attribute", problems);
        let plan_attribute = plan_attribute.map(|it| it.into_inner().to_owned());
        report_idle_settings(section, problems);
        let plans = plans
            .into_iter()
            .filter_map(|it| read_plan(it, options, overdraft, problems))
            .collect();
        let column = |(role, name): (Spanned<&str>, Spanned<&str>)| {
            (Spanned::new(role.span(), role.into_inner().to_owned()), name.into_inner().to_owned())
        };
        (file.is_some() || plan_attribute.is_some()).then(|| Self {
            file,
            plan_attribute,
            columns: columns.into_iter().map(column).collect(),
            plans,
            deny_in_overrides,
        })
    }

    /// The quota of the first plan that counts.
    fn first_counting(&self) -> Option<&Quota> {
        self.plans.iter().map(|it| &it.plan.get_ref().quota).find(|it| it.algorithm().is_some())
    }

    /// With billing days, `quota` has the first as its own.
    fn billed(&self, quota: Quota) -> Quota {
        match self.billing_column() {
            Some(_) => quota.with_billing_day(BillingDay::FIRST),
            None => quota,
        }
    }

    /// The name of each plan, and `share` of its quota. [`Self::to_source`] reports the other plans.
    pub(super) fn plan_quotas(
        &self,
        share: Option<RegionPart>,
    ) -> impl Iterator<Item = (&str, Quota)> {
        self.plans.iter().filter_map(move |parsed| {
            let CustomerPlan { name, quota, .. } = parsed.plan.get_ref();
            Some((name.as_deref()?, divide(quota, share).ok()?))
        })
    }

    /// Gives `limit` the plans that its checks name, with `share` of each quota. [`Self::to_source`] reports a
    /// quota that has no such share.
    pub(super) fn name_plans(&self, limit: Limit, share: Option<RegionPart>) -> Limit {
        let Some(attribute) = &self.plan_attribute else { return limit };
        let plans = self.plans.iter().map(|parsed| {
            let CustomerPlan { name, quota, .. } = parsed.plan.get_ref();
            let quota = divide(quota, share).unwrap_or_else(|_| quota.clone());
            (name.clone().unwrap_or_default(), self.billed(quota))
        });
        limit.with_named_plans(attribute, plans)
    }

    /// The position of what is wrong with the plan at `index` of those.
    pub(super) fn faulty_plan(&self, index: usize, limit: &Limit) -> SourceSpan {
        let parsed = &self.plans[index];
        let name = parsed.plan.get_ref().name.as_deref().unwrap_or_default();
        let is_repeated = self.plans[..index].iter().any(|it| it.plan.get_ref().is_called(name));
        match &parsed.quota_span {
            _ if is_repeated => parsed.plan.span(),
            Some(span) if parsed.plan.get_ref().validate(limit).is_ok() => span.clone(),
            _ => parsed.faulty_value(limit),
        }
    }

    fn billing_column(&self) -> Option<SourceSpan> {
        self.columns.iter().find(|it| it.0.get_ref() == BILLING_DAY).map(|it| it.0.span())
    }

    /// Checks the settings against their compiled `limit`, whose quota was `base` before `share`
    /// divided it. Returns its table, if it has one.
    pub(crate) fn to_source(
        &self,
        (limit, base): (&Limit, &Quota),
        (share, is_exact): (Option<RegionPart>, bool),
        problems: &mut Problems,
    ) -> Option<CustomerSource> {
        if let Some(file) = &self.file {
            match CustomerTable::builder(limit).map_err(|why| why.to_string()) {
                Ok(_) => self.check_columns(base, problems),
                Err(why) => problems.add(&file.span(), why),
            }
        }
        let mut plans = Vec::new();
        let mut names = std::collections::HashMap::<_, SourceSpan>::new();
        for parsed @ ParsedPlan { plan, .. } in &self.plans {
            let CustomerPlan { name, quota, .. } = plan.get_ref();
            if let Some(other) = names.insert(name.as_deref().map(str::to_lowercase), plan.span()) {
                let message =
                    "two plans have this name, whose letter case does not count; rename one";
                problems.add_pair(&plan.span(), &other, message);
            }
            let divided =
                divide(quota, share).map(|it| CustomerPlan::new(name.clone(), self.billed(it)));
            match divided
                .and_then(|plan| plan.validate(limit).map(|()| plan).map_err(|why| why.to_string()))
            {
                Ok(plan) if is_exact => {
                    check_exact_quota(
                        &plan.quota,
                        parsed.quota_span.as_ref().unwrap_or(&parsed.plan.span()),
                        problems,
                    );
                    plans.push(plan);
                }
                Ok(plan) => plans.push(plan),
                Err(why) => problems.add(&parsed.faulty_value(limit), why),
            }
        }
        let columns =
            self.columns.iter().map(|(role, name)| (role.get_ref().clone(), name.clone()));
        let (file, base) = (self.file.as_ref()?.get_ref().clone(), base.clone());
        let columns = columns.collect();
        Some(CustomerSource {
            file,
            columns,
            plans,
            share,
            base,
            is_exact,
            needs_counted_paths: false,
        })
    }

    fn check_columns(&self, base: &Quota, problems: &mut Problems) {
        let mut quotas = self.plans.iter().map(|it| &it.plan.get_ref().quota).chain([base]);
        let is_long = |it: &Calendar| matches!(it.span(), CalendarSpan::Month | CalendarSpan::Year);
        let can_bill = quotas.any(|quota| quota.calendar().is_some_and(is_long));
        if let Some(span) = self.billing_column().filter(|_| !can_bill) {
            let message = "a billing day needs a monthly or yearly quota; give the limit or a plan \
                           `algorithm = \"fixed-window\"` and `limit = \"1000 per calendar-month\"`";
            return problems.add(&span, message);
        }
        let mut known = vec!["key"];
        known.extend((!self.plans.is_empty()).then_some("plan"));
        known.extend(quota_columns(base));
        known.extend(can_bill.then_some(BILLING_DAY));
        for (role, _) in self.columns.iter().filter(|it| !known.contains(&it.0.get_ref().as_str()))
        {
            let (shown, known) = (quoted(role.get_ref()), known.join("`, `"));
            problems
                .add(&role.span(), format!("this limit reads no column {shown}, only `{known}`"));
        }
    }
}

/// Reports the settings of the limit `section` that need a table, or checks that name their plans.
fn report_idle_settings(section: &ConfigSection<'_, '_>, problems: &mut Problems) {
    for name in ["columns", "plan", "deny_in_overrides"] {
        let Some(span) = section.name_span(name).filter(|_| !section.has("customers")) else {
            continue;
        };
        let other = match name {
            "columns" => "",
            _ if section.has("plan_attribute") => continue,
            _ => " `plan_attribute = \"plan\"` if each check names its plan, or",
        };
        let remedy =
            format!("write{other} `customers = \"customers.csv\"` in the limit, or drop it");
        problems.add(&span, format!("`{name}` has no effect without a table; {remedy}"));
    }
}

/// Beside a table or `plan_attribute`, `deny` and `unlimited` are for the keys without a plan, and the limit counts like its plans.
pub(super) fn new_limit(
    name: &str,
    (quota, options): (Quota, &AlgorithmOptions<'_>),
    customers: Option<&CustomerSettings>,
) -> Limit {
    let Some(customers) = customers else { return Limit::new(name, quota) };
    let limit = if quota.algorithm().is_some() {
        Limit::new(name, customers.billed(quota))
    } else {
        let counting = customers.first_counting().cloned().unwrap_or_else(|| options.any_quota());
        Limit::new(name, customers.billed(counting)).with_unlisted(quota == Quota::Unlimited)
    };
    customers.name_plans(limit, None)
}

/// The columns that give a row its own quota in a limit like `base`. The first one is essential.
pub(crate) fn quota_columns(base: &Quota) -> &'static [&'static str] {
    match base {
        Quota::FixedWindow { .. } | Quota::SlidingWindow { .. } | Quota::SlidingLog { .. } => {
            &["limit"]
        }
        Quota::Concurrency { .. } => &["concurrency"],
        _ => &["rate", "burst"],
    }
}

/// This cluster's part of the quota of a plan or a row.
pub(crate) fn divide(quota: &Quota, share: Option<RegionPart>) -> Result<Quota, String> {
    let Some(share) = share else { return Ok(quota.clone()) };
    share.divide(quota).map_err(|error| {
        let why = match error {
            DivideError::NoUnits(_) => {
                format!("rounds to zero; raise it to at least {}", share.units_min())
            }
            DivideError::Rate => "cannot be counted exactly; write a rounder rate".into(),
        };
        format!("the share `{share}` of this quota {why}, or write `share = \"all\"` in the limit")
    })
}

fn read_plan<'v>(
    mut section: ConfigSection<'v, '_>,
    inherited: &AlgorithmOptions<'v>,
    overdraft: &mut OverdraftSettings,
    problems: &mut Problems,
) -> Option<ParsedPlan> {
    let name = section.take_string("name", problems);
    if !section.has("name") {
        problems.add(section.span(), "this plan has no name; write `name = \"pro\"`");
    }
    let (_, quota) = read_quota(&mut section, inherited, problems);
    overdraft.read_plan(
        &mut section,
        (name.as_ref().map(|it| *it.get_ref()), quota.as_ref()),
        problems,
    );
    let quota_span = value_span(section.table(), &["rate", "limit", "concurrency"]);
    let burst_span = value_span(section.table(), &["burst"]);
    section.finish(problems);
    let (name, quota) = name.zip(quota)?;
    let plan = Spanned::new(name.span(), CustomerPlan::new(Some(name.into_inner().into()), quota));
    Some(ParsedPlan { plan, quota_span, burst_span })
}
