//! Reads a limit's table of customers, or a list of keys, from CSV as people export it.
//!
//! Keys can be secrets, and in a file with shifted columns any cell may be one. So no message
//! quotes the file. It gives the line and the column instead.

mod billing;
mod rows;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::HashMap;
use std::path::Path;

use limiter::internals::{LONE_SCHEME, bare_key};
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerError, CustomerPlan, CustomerPlanId, CustomerTable,
    CustomerTableBuilder, Limit, Quota,
};
use wire::forwarded::RequestReader;

use self::billing::BillingStart;
use self::rows::{Column, Fault, Rows, key_of, value_of};
use crate::csv::unmarked;
use crate::display::count;
use crate::encoding::decode_lossy;
use crate::lint::{WRITE_PATHS, as_counted};
use crate::syntax::error::{ConfigErrors, quoted};
use crate::table::customers::{BILLING_DAY, CustomerSource, divide, quota_columns};
use crate::table::key_override::OverrideParameters;
use crate::unmatchable::RowDoubts;

/// The size limit of a file of customers or keys. It leaves 268 bytes for each of a million rows.
pub const CUSTOMER_FILE_BYTES_MAX: u64 = 256 << 20;

/// The positions of the columns in [`Rows`].
const KEY: usize = 0;
const PLAN: usize = 1;
const QUOTA: usize = 2;
const BURST: usize = 3;
const BILLING: usize = 4;

/// The most plans that a message lists.
const PLANS_SHOWN_MAX: usize = 8;
/// The most spellings of a quota to remember. Further ones are parsed in each row.
const SPELLINGS_MAX: usize = 100_000;

/// Parses the content of the file of `source`, which belongs to `limit`.
///
/// # Errors
/// Returns the first faulty rows, up to [`ERRORS_MAX`](crate::ERRORS_MAX). No input causes a panic.
pub fn parse_customers(
    bytes: &[u8],
    source: &CustomerSource,
    limit: &Limit,
) -> Result<CustomerTable, ConfigErrors> {
    let request = RequestReader::default();
    parse_with_warnings(bytes, (source, limit), &request, BadRows::Refuse).map(|it| it.table)
}

/// What a bad row does to its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadRows {
    Refuse,
    /// A node that starts has no former table to keep, and must not stay down for one customer.
    Skip,
}

/// A table, and what its file has revealed.
pub(crate) struct ParsedTable {
    pub(crate) table: CustomerTable,
    pub(crate) warnings: Vec<String>,
    /// It has no rows, and no comment below its header. A failed export leaves such a file.
    pub(crate) is_blank: bool,
    /// The number of skipped rows, and the fault of the first.
    pub(crate) skipped: Option<(usize, String)>,
    /// The fault of the first row such as `Bearer KEY` for which a start has added the row `KEY`.
    pub(crate) lone_scheme: Option<String>,
}

/// Like [`parse_customers`], and warns about the rows that cannot match.
pub(crate) fn parse_with_warnings(
    bytes: &[u8],
    (source, limit): (&CustomerSource, &Limit),
    request: &RequestReader,
    bad_rows: BadRows,
) -> Result<ParsedTable, ConfigErrors> {
    let refuse = |why: String| ConfigErrors::about_file(&source.file, why);
    let text = decode_lossy(bytes);
    let mut rows = match text.trim() {
        "" => Rows::without_header("", columns(source)),
        _ => Rows::after_header(&text, &columns(source)).map_err(refuse)?,
    };
    let has_comment = rows.has_comment();
    refuse_foreign_quota(&rows, source).map_err(refuse)?;
    let mut reader = TableReader {
        source,
        limit,
        builder: CustomerTable::builder(limit).map_err(|why| refuse(why.to_string()))?,
        spellings: HashMap::new(),
        spelling: String::new(),
        billed: HashMap::new(),
        lines: Vec::new(),
        odd_paths: Vec::new(),
        bare_rows: Vec::new(),
        unzoned_line: OnceCell::new(),
        doubts: RowDoubts::new(limit, request),
    };
    // The usage of a suspended customer may age by a plan that no row names any more.
    for plan in &source.plans {
        reader.builder.add_plan(plan.clone()).map_err(|error| refuse(error.to_string()))?;
    }
    let add = |line, cells: [&str; 5]| reader.add(line, cells);
    let skipped = match bad_rows {
        BadRows::Refuse => rows.read_each(&source.file, add).map(|()| None)?,
        BadRows::Skip => rows.read_valid(add),
    };
    let mut warnings = reader.doubts.warnings();
    if rows.has_column(BILLING_DAY) && !source.has_billing_days() {
        warnings.push(format!(
            "the limit {} ignores the column `{BILLING_DAY}` of its table; write \
             `columns = {{ {BILLING_DAY} = \"{BILLING_DAY}\" }}` in the limit, or rename the column",
            quoted(limit.name())
        ));
    }
    if let Some(line) = reader.unzoned_line.get() {
        warnings.push(format!(
            "line {line} in the table of {} has a time without a zone, which counts as local time; \
             in UTC it would give another billing day, so export such times as \
             `2026-03-15T02:10:00Z`, or only their dates",
            quoted(limit.name())
        ));
    }
    // To skip these rows would take the plans of perhaps all customers, and lift their suspensions.
    reader.bare_rows.retain(|(_, key, plan)| reader.builder.add_row(key, *plan) == Ok(true));
    let lone_scheme = reader.bare_rows.first().map(|(line, ..)| {
        let (rows, name) = (count(reader.bare_rows.len(), "row"), quoted(limit.name()));
        format!("in {rows} of the table of {name}, first in line {line}, the key {LONE_SCHEME}")
    });
    if let (BadRows::Refuse, Some(why)) = (bad_rows, &lone_scheme) {
        return Err(refuse(why.clone()));
    }
    let table = reader.builder.finish();
    if let Some((line, _)) = reader.odd_paths.iter().find(|(_, it)| !table.contains(it)) {
        let why = format!(
            "line {line} has a path that is not in normal form, or has `;`, `%2F` or `%5C`; add a \
             row for its normal form, without the parameters and with `/` for those escapes, \
             {WRITE_PATHS}"
        );
        // The row still serves an application that names its own endpoints, so a start keeps it.
        match bad_rows {
            BadRows::Refuse => return Err(refuse(why)),
            BadRows::Skip => warnings.push(format!("the table of {}: {why}", quoted(limit.name()))),
        }
    }
    let is_blank = table.is_empty() && skipped.is_none() && !has_comment;
    Ok(ParsedTable { table, warnings, is_blank, skipped, lone_scheme })
}

/// Parses a list of keys: the column `column` of CSV, or else one key on each line.
///
/// # Errors
/// As [`parse_customers`].
pub fn parse_keys(
    bytes: &[u8],
    file: &Path,
    column: Option<&str>,
) -> Result<Vec<String>, ConfigErrors> {
    let refuse = |why: String| ConfigErrors::about_file(file, why);
    let text = decode_lossy(bytes);
    let columns = [Some(Column { role: "key", name: column.unwrap_or("key"), is_required: true })];
    let mut rows = match Rows::after_header(&text, &columns) {
        // In a plain list, a later line `key` is a key, and so are those above it.
        Ok(rows) if column.is_some() || !rows.is_list_with_titles() => rows,
        _ if column.is_none() => Rows::without_header(&text, columns),
        _ => {
            return Err(refuse("no header has the column of --column; check its name".into()));
        }
    };
    let is_usage_report = rows.has_column("limit_name") && rows.has_column("standing");
    let mut keys = Vec::new();
    rows.read_each(file, |_, [key]| {
        keys.push(match is_usage_report.then(|| unmarked(key)).flatten() {
            Some(key) => key,
            None => key_of(key).map_err(|why| Fault::at(KEY, why))?.to_owned(),
        });
        Ok(())
    })?;
    Ok(keys)
}

/// The columns that the limit of `source` reads.
fn columns(source: &CustomerSource) -> [Option<Column<'_>>; 5] {
    let column = |role: &'static str, is_required: bool| {
        let named = source.columns.iter().find(|(it, _)| it == role).map(|(_, name)| name.as_str());
        Column { role, name: named.unwrap_or(role), is_required: is_required || named.is_some() }
    };
    let (has_plans, quota) = (!source.plans.is_empty(), quota_columns(&source.base));
    [
        Some(column("key", true)),
        has_plans.then(|| column("plan", true)),
        Some(column(quota[0], !has_plans)),
        quota.get(1).map(|role| column(role, false)),
        source.has_billing_days().then(|| column(BILLING_DAY, true)),
    ]
}

/// Refuses a table whose only quotas suit another algorithm. Its rows would silently get less, or
/// more, than their author means.
fn refuse_foreign_quota(rows: &Rows<'_, 5>, source: &CustomerSource) -> Result<(), String> {
    let own = quota_columns(&source.base)[0];
    let is_settled = rows.has_column(own) || source.columns.iter().any(|(role, _)| role == own);
    let is_unread = |name: &&str| {
        rows.has_column(name) && !source.columns.iter().any(|(_, it)| it.eq_ignore_ascii_case(name))
    };
    match ["rate", "limit", "concurrency"].into_iter().find(is_unread).filter(|_| !is_settled) {
        None => Ok(()),
        Some(other) => Err(format!(
            "the table has a column `{other}`, but this limit takes its quotas from `{own}`; write \
             `columns = {{ {own} = \"{other}\" }}` in the limit, or rename or drop the column"
        )),
    }
}

struct TableReader<'s> {
    source: &'s CustomerSource,
    limit: &'s Limit,
    builder: CustomerTableBuilder<'s>,
    /// The plan for each combination of cells seen so far.
    spellings: HashMap<String, CustomerPlanId>,
    /// The buffer for a key of `spellings`.
    spelling: String,
    /// The variant of a plan for each billing day seen so far.
    billed: HashMap<(CustomerPlanId, BillingDay), CustomerPlanId>,
    /// The line of each row in `builder`.
    lines: Vec<u32>,
    /// The line of each path that counts in another form, and that form.
    odd_paths: Vec<(u32, Vec<u8>)>,
    /// The line, the bare key and the plan of each row with a scheme.
    bare_rows: Vec<(u32, Vec<u8>, CustomerPlanId)>,
    /// The first line whose billing day depends on a zone that it lacks.
    unzoned_line: OnceCell<u32>,
    doubts: RowDoubts<'s>,
}

impl TableReader<'_> {
    fn add(&mut self, line: u32, [key, plan, quota, burst, day]: [&str; 5]) -> Result<(), Fault> {
        let key = key_of(key).map_err(|why| Fault::at(KEY, why))?;
        self.doubts.add(line, key);
        if self.source.needs_counted_paths {
            let counted = as_counted(key.as_bytes());
            self.odd_paths.extend((*counted != *key.as_bytes()).then(|| (line, counted.into())));
        }
        let cells = [plan, quota, burst].map(value_of);
        self.spelling.clear();
        self.spelling.extend(cells.iter().flat_map(|cell| [cell, "\0"]));
        let id = match self.spellings.get(&self.spelling) {
            Some(id) => *id,
            None => self.add_plan(cells)?,
        };
        let billed = self.with_billing_day(id, line, value_of(day));
        let is_paused = matches!(self.builder.plan(id).quota, Quota::Deny | Quota::Unlimited);
        let (id, fault) = match billed {
            Ok(billed) => (billed, None),
            // A start skips a bad row, which must not lift a suspension.
            Err(fault) if is_paused => (id, Some(fault)),
            Err(fault) => return Err(fault),
        };
        match self.builder.add_row(key.as_bytes(), id) {
            Ok(is_new) => self.lines.extend(is_new.then_some(line)),
            Err(CustomerError::Conflict { row }) => {
                let other = self.lines[row];
                let why =
                    format!("line {other} gives the same key another quota; drop one of them");
                return Err(Fault::at(KEY, why));
            }
            Err(error @ CustomerError::TooManyRows) => return Err(Fault::last(error.to_string())),
            Err(error) => return Err(Fault::at(KEY, error.to_string())),
        }
        let bare = bare_key(key.as_bytes()).filter(|_| self.limit.key() == "{key}");
        self.bare_rows.extend(bare.map(|key| (line, key, id)));
        fault.map_or(Ok(()), Err)
    }

    /// The variant of the plan `id` whose periods begin on the day in `cell`.
    fn with_billing_day(
        &mut self,
        id: CustomerPlanId,
        line: u32,
        cell: &str,
    ) -> Result<CustomerPlanId, Fault> {
        if cell.is_empty() {
            return Ok(id);
        }
        let start = BillingStart::parse(cell).map_err(|why| Fault::at(BILLING, why))?;
        let own = self.builder.plan(id);
        let is_paused = matches!(own.quota, Quota::Deny | Quota::Unlimited);
        let (name, quota) =
            if is_paused { self.resumed(own) } else { (own.name.as_ref(), &own.quota) };
        let Some(calendar) = billing_calendar(quota) else { return Ok(id) };
        if start.depends_on_zone(calendar) {
            self.unzoned_line.get_or_init(|| line);
        }
        let day = start.day_in(calendar).map_err(|why| Fault::at(BILLING, why))?;
        if let Some(known) = self.billed.get(&(id, day)) {
            return Ok(*known);
        }
        let mut plan = CustomerPlan::new(name.cloned(), quota.clone().with_billing_day(day));
        plan.has_own_quota = own.has_own_quota && !is_paused;
        let mut billed = self.builder.add_plan(plan);
        if is_paused {
            billed = billed.and_then(|it| self.builder.add_paused_plan(id, it));
        }
        let billed = billed.map_err(|error| Fault::last(error.to_string()))?;
        self.billed.insert((id, day), billed);
        Ok(billed)
    }

    /// The plan that a customer who is now `paused` may return to: the named one, or else one with
    /// billing days. A month comes first, because a year would carry usage into the next month.
    fn resumed(&self, paused: &CustomerPlan) -> (Option<&String>, &Quota) {
        let own = (None, self.limit.quota());
        let plans = self.source.plans.iter().map(|it| (it.name.as_ref(), &it.quota));
        let counting = plans.filter(|(_, it)| !matches!(it, Quota::Deny | Quota::Unlimited));
        let named = counting.clone().find(|(name, _)| *name == paused.name.as_ref());
        let billed = |span| {
            let mut all = counting.clone().chain([own]);
            all.find(|(_, quota)| billing_calendar(quota).is_some_and(|it| it.span() == span))
        };
        named.or(billed(CalendarSpan::Month)).or(billed(CalendarSpan::Year)).unwrap_or(own)
    }

    fn add_plan(&mut self, [name, quota, burst]: [&str; 3]) -> Result<CustomerPlanId, Fault> {
        let mut plan = match name {
            "" => CustomerPlan::new(None, self.limit.unlisted_quota().clone()),
            name => self.named_plan(name)?,
        };
        if !quota.is_empty() {
            // The plan's kind of window and its time zone come before those of the limit.
            let whole = match (&plan.quota, parse_quota(&self.source.base, quota, burst)) {
                (window @ Quota::FixedWindow { .. }, of_limit) => {
                    parse_quota(window, quota, burst).or(of_limit)?
                }
                (_, of_limit) => of_limit?,
            };
            plan.quota = divide(&whole, self.source.share).map_err(|why| Fault::at(QUOTA, why))?;
            // Without plans that checks name, it is the same as a row that inherits this quota.
            plan.has_own_quota = self.limit.plan_attribute().is_some();
            if self.source.has_billing_days() {
                plan.quota = plan.quota.with_billing_day(BillingDay::FIRST);
            }
            if self.source.is_exact {
                plan.quota.check_exact().map_err(|why| Fault::at(QUOTA, why.to_string()))?;
            }
        } else if !burst.is_empty() {
            return Err(Fault::at(
                BURST,
                "a burst has no effect without a rate; give the row both",
            ));
        }
        let id = self.builder.add_plan(plan).map_err(|error| match error {
            CustomerError::Plan(_) => {
                Fault::at(QUOTA, "this quota is too large to be counted exactly; lower or round it")
            }
            error => Fault::last(error.to_string()),
        })?;
        if self.spellings.len() < SPELLINGS_MAX {
            self.spellings.insert(self.spelling.clone(), id);
        }
        Ok(id)
    }

    fn named_plan(&self, name: &str) -> Result<CustomerPlan, Fault> {
        let plans = &self.source.plans;
        plans.iter().find(|it| it.is_called(name)).cloned().ok_or_else(|| {
            let names = plans.iter().filter_map(|it| it.name.as_deref());
            let names = names.take(PLANS_SHOWN_MAX).collect::<Vec<_>>().join("`, `");
            let more = if plans.len() > PLANS_SHOWN_MAX { " and more" } else { "" };
            let remedy = "correct the row, or add a `[[limit.plan]]`";
            Fault::at(PLAN, format!("the limit has no such plan, only `{names}`{more}; {remedy}"))
        })
    }
}

fn billing_calendar(quota: &Quota) -> Option<&Calendar> {
    quota.calendar().filter(|it| it.billing_day().is_some())
}

/// Parses the quota of a row for the algorithm of `base`.
fn parse_quota(base: &Quota, text: &str, burst: &str) -> Result<Quota, Fault> {
    let is_word = |word: &str| text.eq_ignore_ascii_case(word);
    let (deny, unlimited) = (is_word("deny"), is_word("unlimited"));
    let mut given = OverrideParameters { deny, unlimited, ..OverrideParameters::default() };
    let example: Cow<'_, str> = match quota_columns(base)[0] {
        _ if deny || unlimited => return Ok(if deny { Quota::Deny } else { Quota::Unlimited }),
        "rate" => {
            given.rate = Some(text);
            "a rate such as `1000/h`".into()
        }
        "limit" => {
            given.limit = Some(text);
            format!(
                "a count per window such as `{}`",
                crate::table::key_override::describe_override(base)
            )
            .into()
        }
        _ => {
            given.concurrency = whole_number(text);
            format!("a number of slots up to {}", limiter::internals::LOG_MAX).into()
        }
    };
    if !burst.is_empty() {
        let why = "this is no burst; write a whole number above 0 in plain digits, or nothing";
        given.burst = Some(whole_number(burst).ok_or_else(|| Fault::at(BURST, why))?);
    }
    given.quota(base).map_err(|_| {
        Fault::at(
            QUOTA,
            format!("this is no quota for the limit; write {example}, `unlimited` or `deny`"),
        )
    })
}

/// Parses a positive number. Tools write `5.0` in a column that has empty cells.
fn whole_number(text: &str) -> Option<u64> {
    let digits = text.strip_suffix(".0").or(text.strip_suffix(",0")).unwrap_or(text);
    digits.parse().ok().filter(|number| *number > 0)
}
