//! The query and the response of `POST /v1/usage`.

use compact::SortedSet;
use limiter::internals::{
    BucketId, KeyMisfit, KeyReport, KeyStanding, ListedPeriod, Omission, PeriodUsage, UsageReader,
};
use limiter::{CustomerTable, Freshness, Request};
use serde::{Deserialize, Serialize};
use serving::node::Node;

use super::customers::{LEFT_OUT_MAX, text};

/// The most keys that one page of usage reads. That takes about a millisecond, and the longest
/// keys still fit into the response that a command accepts.
pub const USAGE_KEYS_MAX: usize = 2_000;
/// A key's memory has arrived by the time that so many others have been read.
const KEYS_AHEAD: usize = 4;

/// The body of `POST /v1/usage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UsageQuery {
    /// The limit, or an override as `name/override`.
    pub limit_name: String,
    /// The keys to read. `None` means the next page of the limit's table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<ListedKey>>,
    /// The `next` of the previous page. It has no effect with `keys`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Lists only the keys that have used more than this part of their capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub above_percent: Option<u8>,
    /// Lists the last finished period of each key's calendar instead of the running one. A key whose billing
    /// day has changed has further rows, with its former periods.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub previous: bool,
}

/// A key to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a key must be a string, or an array with the strings of its parts")]
pub enum ListedKey {
    /// The limit's key template with its values, such as `acme:read`.
    Whole(String),
    /// The value of each placeholder, in the order of the template.
    Parts(Vec<String>),
}

/// One page of usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsagePage {
    /// The keys that pass the filter. A page may have none, and still not be the last.
    pub usage: Vec<UsageRow>,
    /// The `after` of the next page. `None` means that this is the last one.
    pub next: Option<String>,
    /// The first overrides of the limit in which a key can have further usage.
    pub left_out: Vec<String>,
    /// Whether some key of the page may lack usage, including those that the filter has dropped.
    pub is_partial: bool,
    /// The causes of that, as in [`Omission::as_str`].
    pub partial: Vec<String>,
    /// Whether each member has its own usage of the limit, so that this is only the asked node's.
    pub per_node: bool,
}

/// The usage of one key in one limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRow {
    /// The key, or its mask if it is a credential that the query does not name.
    pub key: String,
    /// The limit, or its override that lists the key.
    pub limit_name: String,
    /// The key's plan, if its row names one.
    pub plan: Option<String>,
    /// `counted`, `unlimited` or `denied`. Only a counted key has a capacity and a reset.
    pub standing: String,
    /// The present capacity, in units.
    pub limit: Option<u64>,
    /// The units that count against it, rounded up. They exceed it in debt. Any key in a fixed window has them.
    pub used: Option<u64>,
    /// The whole units left.
    pub remaining: Option<u64>,
    /// Milliseconds until no usage counts any more.
    pub reset_after_ms: Option<u64>,
    /// That moment, in milliseconds of Unix time.
    pub reset_at_ms: Option<u64>,
    /// When the listed period of a fixed window begins, in milliseconds of Unix time.
    pub period_start_ms: Option<u64>,
    /// When the next one begins.
    pub period_end_ms: Option<u64>,
    /// The first day of a calendar's period in its time zone, such as `2027-01-15`.
    pub first_day: Option<String>,
    /// Its last day.
    pub last_day: Option<String>,
    /// Why `used` may be too low, as in [`Omission::as_str`].
    pub partial: Vec<String>,
}

/// Why a query has no page. The caller is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    /// No limit has the name.
    #[error("there is no limit of that name; `rlnode status` lists the limits")]
    NoLimit,
    /// The query asks for the previous period of a limit that keeps none.
    #[error("only a quota such as `1000 per calendar-month` keeps its previous period")]
    NoCalendar,
    /// A key does not suit the limit's template, which follows. The key may be a secret.
    #[error(
        "a key {0} of `{1}`; give each part by itself, in that order: with one --column each, or \
         as an array"
    )]
    Key(KeyMisfit, String),
    /// The query has no keys, and the limit has no table.
    #[error("the limit has no table of customers; give the keys")]
    NoTable,
    /// The query has more than [`USAGE_KEYS_MAX`] keys.
    #[error("there are more than {USAGE_KEYS_MAX} keys; send fewer")]
    TooManyKeys,
    /// The table has credentials, and lacks the one that `after` stands for.
    #[error("the table lacks the row in `after`; list it again")]
    LostPlace,
}

/// A key of a page.
struct PageKey<'q> {
    /// The value of each placeholder.
    values: Vec<&'q [u8]>,
    request: Request<'q>,
}

impl UsagePage {
    /// The buckets of the page, if the limit is exact and `query` is valid.
    pub(crate) fn exact_buckets(node: &Node, query: &UsageQuery) -> Vec<BucketId> {
        let reader =
            node.limiter().usage_reader(&query.limit_name).filter(|it| it.rule().is_exact());
        let buckets = |reader: UsageReader<'_>| {
            let (keys, _) = keys_of(node, query, &reader).ok()?;
            Some(keys.iter().flat_map(|key| reader.buckets_of(&key.request)).collect())
        };
        reader.and_then(buckets).unwrap_or_default()
    }

    /// Reads the page of `query`. It changes and counts nothing, but may wait for a reload. The node
    /// `misses_hosts` if a member has lately vanished without leaving, or a host of `peers` is absent.
    ///
    /// # Errors
    /// See [`UsageError`].
    pub fn of(node: &Node, query: &UsageQuery, misses_hosts: bool) -> Result<Self, UsageError> {
        let reader = node.limiter().usage_reader(&query.limit_name).ok_or(UsageError::NoLimit)?;
        let rule = reader.rule();
        if query.previous && !rule.has_calendar() {
            return Err(UsageError::NoCalendar);
        }
        let (keys, next) = keys_of(node, query, &reader)?;
        let is_secret = query.keys.is_none() && reader.plan().counts_by_secret(rule);
        let lacks_members = !rule.is_exact()
            && !rule.is_per_node()
            && (misses_hosts || matches!(node.freshness(), Freshness::Split | Freshness::Starting));
        let members = lacks_members.then_some(Omission::Members);
        let period = if query.previous { ListedPeriod::Previous } else { ListedPeriod::Current };
        let now_ns = node.clock().now_ns();
        // The filter may drop a key only because its usage is lacking, so those keys count here too.
        let mut omissions = SortedSet::from_iter(members);
        let mut usage = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            if let Some(later) = keys.get(index + KEYS_AHEAD) {
                reader.prefetch(&later.request);
            }
            let mut report = reader.report(now_ns, &key.request, period);
            report.omissions.splice(..0, members);
            omissions.extend(report.omissions.iter().copied());
            let reset_at_ms = node.clock().unix_ms(now_ns, report.usage.reset_after);
            let periods = report.former.iter().copied().map(Some).chain([report.period]);
            let rows = periods.map(|it| UsageRow::new(&report, (period, it), reset_at_ms));
            for mut row in rows.filter(|row| query.above_percent.is_none_or(|it| row.is_above(it)))
            {
                let whole = reader.form().join(&key.values);
                row.key = text(&node.limiter().mask_if(is_secret, &whole));
                usage.push(row);
            }
        }
        Ok(Self {
            usage,
            next,
            left_out: reader.left_out().take(LEFT_OUT_MAX).map(|it| it.name().to_owned()).collect(),
            is_partial: !omissions.is_empty(),
            partial: names_of(&omissions),
            per_node: rule.is_per_node() && node.member().is_some(),
        })
    }
}

fn names_of<'o>(omissions: impl IntoIterator<Item = &'o Omission>) -> Vec<String> {
    omissions.into_iter().map(|it| it.as_str().to_owned()).collect()
}

impl<'q> PageKey<'q> {
    fn new(reader: &'q UsageReader<'_>, values: Vec<&'q [u8]>) -> Result<Self, KeyMisfit> {
        Ok(Self { request: reader.form().to_request(&values)?, values })
    }

    fn listed(reader: &'q UsageReader<'_>, key: &'q ListedKey) -> Result<Self, KeyMisfit> {
        let values = match key {
            ListedKey::Whole(text) => reader.form().split(text)?,
            ListedKey::Parts(parts) => parts.iter().map(String::as_str).collect(),
        };
        Self::new(reader, values.into_iter().map(str::as_bytes).collect())
    }
}

/// The keys of the page, and the `after` of the next one.
fn keys_of<'q>(
    node: &Node,
    query: &'q UsageQuery,
    reader: &'q UsageReader<'_>,
) -> Result<(Vec<PageKey<'q>>, Option<String>), UsageError> {
    let table = match &query.keys {
        Some(keys) if keys.len() > USAGE_KEYS_MAX => return Err(UsageError::TooManyKeys),
        Some(keys) => {
            let keys = keys.iter().map(|key| PageKey::listed(reader, key));
            let template = || reader.plan().limits()[reader.rule().at().limit].key().to_owned();
            let keys = keys.collect::<Result<_, _>>();
            return Ok((keys.map_err(|misfit| UsageError::Key(misfit, template()))?, None));
        }
        None => reader.rule().customers().ok_or(UsageError::NoTable)?,
    };
    let is_secret = reader.plan().counts_by_secret(reader.rule());
    let after = match query.after.as_deref().unwrap_or_default() {
        place if is_secret && !place.is_empty() => {
            key_at(node, table, place).ok_or(UsageError::LostPlace)?
        }
        key => key.as_bytes(),
    };
    let mut rest = table.keys_after(after);
    let keys: Vec<_> = rest.by_ref().take(USAGE_KEYS_MAX).collect();
    let next = keys.last().filter(|_| rest.len() > 0).map(|key| {
        let shown = text(&node.limiter().mask_if(is_secret, key));
        let row = table.len() - rest.len() - 1;
        if is_secret { format!("{row}:{shown}") } else { shown }
    });
    let of_row = |key| PageKey::new(reader, vec![key]).expect("a table's keys have one part");
    Ok((keys.into_iter().map(of_row).collect(), next))
}

/// The key for a `place` of the form `ROW:MASK`. A reload may have moved it to another row.
fn key_at<'t>(node: &Node, table: &'t CustomerTable, place: &str) -> Option<&'t [u8]> {
    let (row, mask) = place.split_once(':')?;
    let expected = table.keys_after(b"").nth(row.parse().ok()?);
    let mut keys = expected.into_iter().chain(table.keys_after(b""));
    keys.find(|key| node.limiter().mask_if(true, key) == mask.as_bytes())
}

impl UsageRow {
    /// The row of one `period` in `report`, without its key.
    fn new(
        report: &KeyReport<'_>,
        (listed, period): (ListedPeriod, Option<PeriodUsage>),
        reset_at_ms: Option<u64>,
    ) -> Self {
        let KeyReport { usage, omissions, .. } = report;
        let is_counted = usage.standing == KeyStanding::Counted;
        let running = |number| (is_counted && listed == ListedPeriod::Current).then_some(number);
        let standing = match usage.standing {
            KeyStanding::Counted => "counted",
            KeyStanding::Unlimited => "unlimited",
            KeyStanding::Denied => "denied",
        };
        let days = period.and_then(|it| it.days);
        Self {
            key: String::new(),
            limit_name: usage.limit_name.to_owned(),
            plan: usage.plan.map(str::to_owned),
            standing: standing.to_owned(),
            limit: is_counted.then_some(usage.limit),
            used: period.map(|it| it.used).or(running(usage.used)),
            remaining: running(usage.remaining),
            reset_after_ms: usage.reset_after.to_ms().and_then(running),
            reset_at_ms: reset_at_ms.and_then(running),
            period_start_ms: period.map(|it| it.start_ms),
            period_end_ms: period.map(|it| it.end_ms),
            first_day: days.map(|[first, _]| first.to_string()),
            last_day: days.map(|[_, last]| last.to_string()),
            partial: names_of(omissions),
        }
    }

    fn is_above(&self, percent: u8) -> bool {
        self.used.zip(self.limit).is_some_and(|(used, limit)| {
            u128::from(used) * 100 > u128::from(limit) * u128::from(percent)
        })
    }
}
