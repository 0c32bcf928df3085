//! The limits of a configuration file, and random edits of them.

use limiter::{CustomerPlan, CustomerTable, Limit, Override, Plan, Quota, Selector, Unmatched};
use rng::Rng;

use crate::clock::SECOND;
use crate::scenario::{LimitSpec, SimAlgorithm, endpoint};

pub(super) const ENDPOINTS: usize = 4;
pub(super) const KEYS: usize = 6;
/// The units of a year. Nothing refills within a run.
const SIZES: [u64; 3] = [1_000, 1_500, 2_000];
const YEAR_NS: u64 = 365 * 86_400 * SECOND;

/// At most one limit for each endpoint.
#[derive(Clone, Debug)]
pub(super) struct LimitsFile([Option<LimitEntry>; ENDPOINTS]);

#[derive(Clone, Debug)]
struct LimitEntry {
    /// There are few names, so that former ones return.
    name: u64,
    algorithm: SimAlgorithm,
    size: u64,
    exception: Option<OverrideEntry>,
    /// A key in the limit's table, and the size of its plan.
    customer: Option<(usize, u64)>,
}

#[derive(Clone, Debug)]
struct OverrideEntry {
    name: Option<String>,
    original_name: Option<String>,
    /// It lists this many of the first keys.
    keys: usize,
    /// `None` means `unlimited`.
    size: Option<u64>,
}

impl LimitsFile {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self(std::array::from_fn(|_| Some(LimitEntry::draw(rng))))
    }

    /// Returns the file with one edit for each endpoint.
    pub(super) fn edited(&self, rng: &mut Rng) -> Self {
        Self(std::array::from_fn(|index| match &self.0[index] {
            None => Some(LimitEntry::draw(rng)),
            Some(_) if rng.chance(100_000) => None,
            Some(entry) => Some(entry.clone().edited(rng)),
        }))
    }

    pub(super) fn to_plan(&self) -> Plan {
        let entries =
            self.0.iter().enumerate().filter_map(|(index, it)| Some((index, it.as_ref()?)));
        let (limits, entries): (Vec<_>, Vec<_>) =
            entries.map(|(index, it)| (it.to_limit(index), it)).unzip();
        let mut plan = Plan::compile(limits.clone(), Unmatched::Allow).unwrap();
        for (limit, entry) in limits.iter().zip(&entries) {
            let Some((key, size)) = entry.customer else { continue };
            let mut table = CustomerTable::builder(limit).unwrap();
            let id = table.add_plan(CustomerPlan::new(None, entry.quota(size))).unwrap();
            table.add_row(&key_name(key), id).unwrap();
            plan = plan.with_customers(limit.name(), table.finish()).unwrap();
        }
        plan
    }
}

impl LimitEntry {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            name: rng.below(3),
            algorithm: rng.one_of(&SimAlgorithm::ALL),
            size: rng.one_of(&SIZES),
            exception: rng.chance(700_000).then(|| OverrideEntry::draw(rng)),
            customer: rng.chance(600_000).then(|| (rng.index(KEYS), rng.one_of(&SIZES))),
        }
    }

    fn edited(mut self, rng: &mut Rng) -> Self {
        let other = Self::draw(rng);
        let other_override = OverrideEntry::draw(rng);
        let first_name = self.first_name_of_override();
        match (rng.below(10), &mut self.exception) {
            (0, _) => self.name = other.name,
            (1, _) => self.algorithm = other.algorithm,
            (2, _) => self.size = other.size,
            (3, _) => self.customer = other.customer,
            (4, _) | (_, None) => self.exception = other.exception,
            (5, Some(it)) => it.keys = other_override.keys,
            (6, Some(it)) => it.size = other_override.size,
            (7, Some(it)) => {
                it.name = other_override.name;
                it.original_name = None;
            }
            (_, Some(it)) => {
                it.name = Some(format!("renamed-{}", rng.below(1_000)));
                it.original_name = first_name;
            }
        }
        self
    }

    /// The given or derived name under which the override has begun to count.
    fn first_name_of_override(&self) -> Option<String> {
        self.exception.as_ref()?.original_name.clone().or_else(|| {
            let plan = Plan::compile(vec![self.to_limit(0)], Unmatched::Allow).unwrap();
            plan.rules().iter().find_map(|it| Some(it.name().split_once('/')?.1.to_owned()))
        })
    }

    fn to_limit(&self, index: usize) -> Limit {
        let to_override = |it: &OverrideEntry| {
            let selector = Selector::default().with_keys((0..it.keys).map(key_name));
            let mut exception =
                Override::new(selector, it.size.map_or(Quota::Unlimited, |size| self.quota(size)));
            exception.name.clone_from(&it.name);
            exception.original_name.clone_from(&it.original_name);
            exception
        };
        Limit::new(format!("limit-{index}-{}", self.name), self.quota(self.size))
            .with_selector(Selector::default().with_endpoints([endpoint(index)]))
            .with_overrides(self.exception.iter().map(to_override))
    }

    fn quota(&self, size: u64) -> Quota {
        LimitSpec::balanced(size, size, YEAR_NS).by(self.algorithm).quota()
    }
}

impl OverrideEntry {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            name: rng.one_of(&[None, None, Some("gold"), Some("partners")]).map(str::to_owned),
            original_name: None,
            keys: 1 + rng.index(KEYS / 2),
            size: rng.chance(800_000).then(|| rng.one_of(&SIZES)),
        }
    }
}

fn key_name(key: usize) -> Vec<u8> {
    format!("key-{key}").into_bytes()
}
