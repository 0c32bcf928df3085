//! The configuration file and the tables of a life with features, and random edits of them.

use std::fmt;
use std::time::Duration;

use limiter::internals::CountedEvent;
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerError, CustomerPlan, CustomerTable, Limit, Lockout,
    Overdraft, Plan, Quota, Selector, Unmatched, Window,
};
use rng::Rng;

use super::billing::DAYS;
use super::blocks::{LONG_BLOCK_NS, SHORT_BLOCK_NS};
use super::logins::{FAILED_STATUS, LoginKind};
use crate::clock::SECOND;
use crate::lives::plain::{ALGORITHMS, YEAR_NS};
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, SimAlgorithm, endpoint};

pub(super) const DAY_NS: u64 = 86_400 * SECOND;
/// A life has only some algorithms and kinds of login, because each bucket makes every merge dearer.
pub(super) const LIMITS: usize = 5;
/// Each limit has this many keys.
pub(super) const KEYS: usize = 4;

/// No quota but this one gives a whole unit back within a life.
pub(super) const BRIEF: Size = Size { units: 30, period_ns: SECOND };
/// A key's first usage is several times as much.
pub(super) const SMALL: Size = Size { units: 10, period_ns: YEAR_NS };
const LARGE: Size = Size { units: 2_000, period_ns: YEAR_NS };
const MEDIUM: Size = Size { units: 1_500, period_ns: YEAR_NS };
/// Their waits stay far below a long block, even in debt.
pub(super) const MANY_TRIES: Size = Size { units: 8, period_ns: 7 * DAY_NS };
pub(super) const FEW_TRIES: Size = Size { units: 5, period_ns: 7 * DAY_NS };

/// Each limit counts the requests of its own endpoint, and has a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::lives) struct FeatureFile {
    pub(super) limits: Vec<LimitEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LimitEntry {
    pub(super) feature: Feature,
    pub(super) algorithm: SimAlgorithm,
    overdraft: u32,
    /// The quota of the keys without a row.
    size: Size,
    pub(super) rows: [Option<Row>; KEYS],
}

/// What a limit is there to test. Each feature has a module with its clients and its model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    Plans,
    Billing,
    Logins(LoginKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    size: Size,
    /// Only the limits of [`Feature::Billing`] use it.
    pub(super) day: u8,
}

/// A quota. Under [`Feature::Billing`], its period is a calendar month instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) units: i64,
    period_ns: u64,
}

impl FeatureFile {
    /// Draws a file in which every key has the largest quota.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let counted = rng.one_of(&[LoginKind::Checks, LoginKind::Responses, LoginKind::Refusals]);
        let features: [_; LIMITS] = [
            Feature::Plans,
            Feature::Plans,
            Feature::Billing,
            Feature::Logins(LoginKind::Reservations),
            Feature::Logins(counted),
        ];
        let limits = features.map(|feature| LimitEntry::draw(rng, feature)).into();
        Self { limits }.enlarged()
    }

    /// Returns the file with some edits of most of its limits.
    pub(super) fn edited(&self, rng: &mut Rng) -> Self {
        let mut file = self.clone();
        for entry in &mut file.limits {
            for _ in 0..rng.one_of(&[0, 1, 2, 3]) {
                entry.edit(rng);
            }
        }
        file
    }

    /// Returns the file with the largest quota for every key.
    pub(super) fn enlarged(&self) -> Self {
        let mut file = self.clone();
        for entry in &mut file.limits {
            entry.size = entry.feature.sizes()[0];
            entry.rows.iter_mut().flatten().for_each(|row| row.size = entry.size);
        }
        file
    }

    /// Returns the file with the billing day `to` in each row that has the day `from`.
    pub(super) fn with_day_changed(&self, from: u8, to: u8) -> Self {
        let mut file = self.clone();
        let rows = file.limits.iter_mut().flat_map(|entry| entry.rows.iter_mut().flatten());
        rows.filter(|row| row.day == from).for_each(|row| row.day = to);
        file
    }

    pub(in crate::lives) fn to_plan(&self) -> Plan {
        let entries = || self.limits.iter().enumerate();
        let mut limits: Vec<_> = entries().map(|(index, entry)| entry.to_limit(index)).collect();
        let refusals = Feature::Logins(LoginKind::Refusals);
        limits.extend(
            entries().filter(|(_, it)| it.feature == refusals).map(|(index, _)| gate(index)),
        );
        let mut plan =
            Plan::compile(limits.clone(), Unmatched::Deny).expect("the limits are valid");
        for (entry, limit) in self.limits.iter().zip(&limits) {
            plan = entry.apply(plan, limit).expect("the settings suit the limit");
        }
        plan
    }
}

impl LimitEntry {
    fn draw(rng: &mut Rng, feature: Feature) -> Self {
        let algorithm = match feature {
            Feature::Billing => SimAlgorithm::FixedWindow,
            Feature::Plans | Feature::Logins(_) => rng.one_of(&ALGORITHMS),
        };
        let overdraft = rng.one_of(&[0, 1, 2]);
        let rows = std::array::from_fn(|_| rng.chance(600_000).then(|| Row::draw(rng, feature)));
        Self { feature, algorithm, overdraft, size: feature.sizes()[0], rows }
    }

    fn edit(&mut self, rng: &mut Rng) {
        let row = Row::draw(rng, self.feature);
        let key = rng.index(KEYS);
        match rng.below(4) {
            0 => self.size = row.size,
            1 => self.rows[key] = None,
            _ => self.rows[key] = Some(row),
        }
    }

    /// Whether the limit counts all debits, however deep its debt is.
    pub(super) fn is_window(&self) -> bool {
        matches!(self.algorithm, SimAlgorithm::FixedWindow | SimAlgorithm::SlidingWindow)
    }

    pub(super) fn size_of(&self, key: usize) -> Size {
        self.rows[key].map_or(self.size, |row| row.size)
    }

    fn to_limit(&self, index: usize) -> Limit {
        let mut limit = limit_at(index, limit_name(index), self.quota(self.size))
            .with_overdraft(Overdraft::new(self.overdraft));
        if matches!(self.feature, Feature::Logins(LoginKind::Responses | LoginKind::Refusals)) {
            limit = limit.with_unit("failures");
        }
        if let Feature::Logins(kind) = self.feature {
            let steps = [SHORT_BLOCK_NS, LONG_BLOCK_NS].map(Duration::from_nanos);
            limit = limit.with_lockout(Lockout::new(steps.into()).expect("the steps are valid"));
            limit = counted_event(kind).into_iter().fold(limit, Limit::with_count);
        }
        limit
    }

    /// Gives the `limit` in `plan` its table.
    fn apply(&self, plan: Plan, limit: &Limit) -> Result<Plan, CustomerError> {
        let mut table = CustomerTable::builder(limit)?;
        for (key, row) in self.rows.iter().enumerate() {
            let Some(row) = row else { continue };
            let day = BillingDay::new(1, row.day).expect("January has every day");
            let quota = self.quota(row.size).with_billing_day(day);
            let id = table.add_plan(CustomerPlan::new(None, quota)).expect("the plan is valid");
            table.add_row(KeyRequest::new(0, key).costing(1).key, id).expect("the key is new");
        }
        plan.with_customers(limit.name(), table.finish())
    }

    fn quota(&self, Size { units, period_ns }: Size) -> Quota {
        let units = units.cast_unsigned();
        if self.feature != Feature::Billing {
            return LimitSpec::balanced(units, units, period_ns).by(self.algorithm).quota();
        }
        let month = Calendar::new(CalendarSpan::Month, "UTC").expect("the zone exists");
        // A column of billing days gives the limit's own quota the first.
        Quota::FixedWindow { limit: units, window: Window::Calendar(month) }
            .with_billing_day(BillingDay::FIRST)
    }
}

impl fmt::Display for LimitEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {}, overdraft {}", self.feature, self.algorithm.as_str(), self.overdraft)?;
        for (key, row) in self.rows.iter().enumerate() {
            write!(f, "; key {key} has {}", self.size_of(key).units)?;
            match row {
                Some(row) if self.feature == Feature::Billing => {
                    write!(f, " from day {}", row.day)?;
                }
                Some(_) => write!(f, " by its row")?,
                None => {}
            }
        }
        Ok(())
    }
}

impl Feature {
    /// The quotas that its keys can get, the largest first.
    fn sizes(self) -> &'static [Size] {
        match self {
            Self::Plans => &[LARGE, MEDIUM, SMALL, BRIEF],
            Self::Billing => &[LARGE, MEDIUM],
            Self::Logins(_) => &[MANY_TRIES, FEW_TRIES],
        }
    }
}

impl Row {
    fn draw(rng: &mut Rng, feature: Feature) -> Self {
        Self { size: rng.one_of(feature.sizes()), day: rng.one_of(&DAYS) }
    }
}

pub(super) fn limit_name(index: usize) -> String {
    format!("limit-{index}")
}

fn counted_event(kind: LoginKind) -> Option<CountedEvent> {
    match kind {
        LoginKind::Checks | LoginKind::Reservations => None,
        LoginKind::Responses => Some(CountedEvent::Response {
            selector: Selector::default(),
            statuses: vec![FAILED_STATUS],
            by_bytes: false,
        }),
        LoginKind::Refusals => Some(CountedEvent::Refusal { limit: "gate".into() }),
    }
}

/// The limit whose refusals the limit at `index` counts. It admits one request.
fn gate(index: usize) -> Limit {
    limit_at(index, "gate".into(), LimitSpec::balanced(1, 1, YEAR_NS).quota())
}

fn limit_at(index: usize, name: String, quota: Quota) -> Limit {
    let selector = Selector::default().with_endpoints([endpoint(index)]);
    Limit::new(name, quota).with_selector(selector)
}
