//! Makes up customers for the plans of a table, so that a local test needs no real key.
//!
//! The rows follow from the order and the names of the plans. A recording therefore needs only the
//! text of its limits.

use std::net::Ipv4Addr;

use compact::SortedSet;
use config::Config;
use config::display::count;
use limiter::internals::{Leeway, Rule};
use limiter::{BillingDay, Calendar, CustomerPlan, Plan, Quota};

use crate::error::BenchError;

/// The customers of each plan.
const ROWS: u64 = 4_096;
/// A run tests no more rules than this, and their rows just fit into [`NETWORK`].
const PLANS_MAX: usize = 32;
/// `198.18.0.0/15` is reserved for benchmarks (RFC 2544). Unlike addresses of IPv6, these stay
/// apart under any `ipv6_prefix`.
const NETWORK: u32 = Ipv4Addr::new(198, 18, 0, 0).to_bits();
const KEY_PREFIX: &str = "rlnode-bench-customer-";
/// The month and the day on which every subscription began. The first would not differ from a
/// table without billing days.
const BILLED_FROM: (u8, u8) = (1, 15);

/// A plan with made-up customers. The test treats it as a rule of its own.
#[derive(Debug)]
pub(super) struct TestedPlan {
    /// The numbers of plans follow those of the limits and overrides.
    pub(super) number: u16,
    /// The rule number of its limit.
    pub(super) limit_number: u16,
    /// The name for reports and for `--limit`.
    pub(super) label: String,
    pub(super) quota: Quota,
    pub(super) leeway: Leeway,
    /// What its limit counts by, such as `key` or `ip`.
    pub(super) source: String,
    name: String,
    /// Whether its table has the column of billing days.
    is_billed: bool,
    /// Its customers have the [`ROWS`] numbers from `block * ROWS` on.
    block: u64,
}

impl TestedPlan {
    /// The plans of a file whose tables have not been read.
    pub(super) fn all(config: &Config) -> Result<Vec<Self>, BenchError> {
        let day = BillingDay::new(BILLED_FROM.0, BILLED_FROM.1).expect("every year has it");
        let mut plans = Vec::<Self>::new();
        for rule in config.plan.rules().iter().filter(|it| it.at().override_index.is_none()) {
            let index = rule.at().limit;
            let settings = config.limit_settings.get(index);
            let Some(source) = settings.and_then(|it| it.customers.as_ref()) else { continue };
            let is_billed = source.has_billing_days();
            for plan @ CustomerPlan { name, quota, .. } in source.plans() {
                let name = name.clone().expect("a plan in a file has a name");
                let number = u16::try_from(config.plan.rules().len() + plans.len()).ok();
                let number = number.filter(|_| plans.len() < PLANS_MAX);
                // Limits that read one table give a customer the plan of this name in each.
                let namesake = plans.iter().position(|it| it.name.eq_ignore_ascii_case(&name));
                plans.push(Self {
                    number: number.ok_or(BenchError::new("the limits have too many plans"))?,
                    limit_number: rule.rule_number(),
                    label: label(rule, &name),
                    quota: if is_billed {
                        quota.clone().with_billing_day(day)
                    } else {
                        quota.clone()
                    },
                    leeway: rule.leeway_of_plan(plan),
                    source: config.plan.limits()[index].key().trim_matches(['{', '}']).into(),
                    name,
                    is_billed,
                    block: namesake.unwrap_or(plans.len()) as u64,
                });
            }
        }
        Ok(plans)
    }

    /// The key of one of its customers. An even and an odd `caller` never get the same one.
    pub(super) fn key(&self, caller: u64) -> String {
        let row = u32::try_from(self.block * ROWS + caller % ROWS).expect("the plans are bounded");
        match self.source.as_str() {
            "ip" => Ipv4Addr::from_bits(NETWORK + row).to_string(),
            _ => format!("{KEY_PREFIX}{row}"),
        }
    }

    /// Whether `key` is that of one of its customers.
    pub(super) fn lists(&self, key: &str) -> bool {
        let row = match key.strip_prefix(KEY_PREFIX) {
            Some(digits) => digits.parse().ok(),
            None => key.parse().ok().and_then(|it: Ipv4Addr| it.to_bits().checked_sub(NETWORK)),
        };
        row.is_some_and(|row| self.key(row.into()) == key)
    }
}

/// The name of the file with the made-up customers of the limit `rule`.
pub(super) fn file_name(rule: &Rule) -> String {
    format!("customers-{}.csv", rule.at().limit)
}

/// The content of that file, if one of `plans` belongs to `rule`.
pub(super) fn to_csv(plans: &[TestedPlan], rule: &Rule) -> Option<String> {
    let own = plans.iter().filter(|plan| plan.limit_number == rule.rule_number());
    let (month, day) = BILLED_FROM;
    let (column, cell) = match own.clone().next()?.is_billed {
        true => (",billing_day", format!(",2024-{month:02}-{day:02}")),
        false => ("", String::new()),
    };
    let rows = own.flat_map(|plan| (0..ROWS).map(move |row| (plan.key(row), &plan.name)));
    let rows: String = rows.map(|(key, plan)| format!("{key},\"{plan}\"{cell}\n")).collect();
    Some(format!("key,plan{column}\n{rows}"))
}

/// Writes `limits` with tables of made-up customers, and says what that leaves out. If there are
/// too many plans, those that the user has `named` come first.
pub(super) fn write_limits(limits: &Plan, named: &[String]) -> (String, Vec<String>) {
    let mut chosen = Vec::new();
    let mut left_out = Vec::new();
    for rule in limits.rules() {
        let Some(table) = rule.customers() else { continue };
        let is_limit_wanted = named.is_empty() || named.iter().any(|it| it == rule.name());
        let mut names = SortedSet::new();
        let mut own_quotas = 0_usize;
        // A table begins with the plans of the file. The others come from rows with a quota.
        let mut uncounted = SortedSet::new();
        for plan in table.plans().iter().filter(|it| !is_billing_variant(it)) {
            // A plan that counts nothing has an equal copy for each billing day.
            if matches!(plan.quota, Quota::Deny | Quota::Unlimited)
                && !uncounted.insert((&plan.name, plan.quota == Quota::Deny))
            {
                continue;
            }
            match plan.name.as_deref().filter(|name| names.insert(*name)) {
                // A table trims its cells, and takes `NULL` for an empty one.
                Some(name) if name != name.trim() || name.eq_ignore_ascii_case("null") => {
                    left_out.push(format!("`{}`: a row cannot have this name", label(rule, name)));
                }
                Some(name) => {
                    chosen.push((
                        is_limit_wanted || named.contains(&label(rule, name)),
                        rule,
                        plan,
                    ));
                }
                None => own_quotas += usize::from(plan.quota != *rule.quota()),
            }
        }
        if own_quotas > 0 && is_limit_wanted {
            left_out.push(format!(
                "{} in the rows of `{}`: only plans get made-up customers",
                count(own_quotas, "quota"),
                rule.name()
            ));
        }
    }
    chosen.sort_by_key(|(is_wanted, ..)| !is_wanted);
    let surplus = chosen.split_off(chosen.len().min(PLANS_MAX));
    if let surplus @ 1.. = surplus.iter().filter(|(is_wanted, ..)| *is_wanted).count() {
        let plans = count(surplus, "more plan");
        left_out.push(format!("{plans}: a run takes {PLANS_MAX}; choose them with --limit"));
    }
    let text = config::write_limits_with_plans(limits, |rule| {
        let own = chosen.iter().filter(|(_, it, _)| it.rule_number() == rule.rule_number());
        let plans: Vec<_> = own.map(|(.., plan)| *plan).collect();
        (!plans.is_empty()).then(|| (file_name(rule), plans))
    });
    (text, left_out)
}

/// Says that a test leaves out the table of `limit`. Only the user's file names its plans.
pub(super) fn untested(limit: &str, file: Option<&Plan>) -> String {
    let rule = file.and_then(|it| it.rules().iter().find(|rule| rule.name() == limit));
    let plans = rule.and_then(Rule::customers).into_iter().flat_map(|table| table.plans());
    let names: SortedSet<_> = plans.filter_map(|it| it.name.as_deref()).collect();
    let names = match Vec::from_iter(names).join("`, `") {
        none if none.is_empty() => none,
        names => format!(" (`{names}`)"),
    };
    format!(
        "the plans{names} and customers of `{limit}`: every caller has the limit's own quota here; \
         a run without --nodes and --trace tests the plans"
    )
}

/// Whether `plan` only repeats another plan of its table, with the billing day of some row.
fn is_billing_variant(plan: &CustomerPlan) -> bool {
    plan.quota.calendar().and_then(Calendar::billing_day).is_some_and(|it| it != BillingDay::FIRST)
}

fn label(limit: &Rule, plan: &str) -> String {
    format!("{}/plan:{plan}", limit.name())
}
