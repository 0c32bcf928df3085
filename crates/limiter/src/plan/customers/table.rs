//! The keys of a limit with their plans, and how such a table is built. Reading a file is left to
//! the caller.

use std::fmt;
use std::hash::BuildHasher;
use std::num::NonZeroU16;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};

use crate::bucket::Allowance;
use crate::model::{Leeway, Limit, Quota};
use crate::plan::fingerprint::customer_plan_digest;
use crate::plan::naming::check_plan_name;
use crate::plan::template::{KeyTemplate, Value};

/// The most keys in one table. It bounds the time and the memory of a reload.
pub const CUSTOMERS_MAX: usize = 2_000_000;
/// The most different plans in one table. A row refers to its plan in 16 bits.
pub const CUSTOMER_PLANS_MAX: usize = u16::MAX as usize;
/// The longest key in a table, in bytes.
pub const CUSTOMER_KEY_BYTES_MAX: usize = 1024;

const _: () = assert!(CUSTOMERS_MAX * CUSTOMER_KEY_BYTES_MAX <= u32::MAX as usize);

/// What a limit admits for some of its customers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CustomerPlan {
    /// The name, of 1 to 64 printable characters. `None` means that the rows name no plan.
    pub name: Option<String>,
    /// Parameters for the limit's own algorithm, or `Deny` or `Unlimited`.
    pub quota: Quota,
    /// The rows state this quota themselves. It then comes before the plan that a check names, even if it
    /// equals the one that they would inherit.
    pub has_own_quota: bool,
}

impl CustomerPlan {
    /// A plan for the rows of a table.
    pub fn new(name: Option<String>, quota: Quota) -> Self {
        Self { name, quota, has_own_quota: false }
    }

    /// Whether the plan has this `name`, in any letter case.
    pub fn is_called(&self, name: &str) -> bool {
        self.name.as_deref().is_some_and(|own| own.to_lowercase() == name.to_lowercase())
    }

    /// Checks that the plan suits `limit`.
    ///
    /// # Errors
    /// The message says what is wrong and what to do.
    pub fn validate(&self, limit: &Limit) -> Result<(), CustomerError> {
        self.check(limit).map_err(CustomerError::Plan)
    }

    fn check(&self, limit: &Limit) -> Result<(), String> {
        self.name.as_deref().map_or(Ok(()), check_plan_name)?;
        if let Some((own, other)) = limit.quota.algorithm().zip(self.quota.algorithm())
            && own != other
        {
            return Err(format!(
                "the limit is a {own}, and usage cannot move to a {other}; give the plan the \
                 algorithm of its limit"
            ));
        }
        let differs = match (&limit.quota, &self.quota) {
            (Quota::LeakyBucket { queue: own, .. }, Quota::LeakyBucket { queue, .. }) => {
                own != queue
            }
            (Quota::Concurrency { lease_ns: own, .. }, Quota::Concurrency { lease_ns, .. }) => {
                own != lease_ns
            }
            _ => false,
        };
        if differs {
            return Err("a plan has the `queue` and the `lease` of its limit; drop its own".into());
        }
        Allowance::new(&self.quota).map(drop)
    }
}

/// Refers to a plan of one [`CustomerTableBuilder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CustomerPlanId(NonZeroU16);

impl CustomerPlanId {
    pub(super) fn new(index: usize) -> Option<Self> {
        u16::try_from(index + 1).ok().and_then(NonZeroU16::new).map(Self)
    }

    #[inline]
    pub(super) fn index(self) -> usize {
        usize::from(self.0.get()) - 1
    }
}

/// The customers of one limit, sorted by key. See [`crate::Plan::with_customers`].
#[derive(Default)]
pub struct CustomerTable {
    plans: Vec<CustomerPlan>,
    /// See [`CustomerTableBuilder::add_paused_plan`].
    pub(super) paused: Vec<(CustomerPlanId, CustomerPlanId)>,
    /// All keys, one after the other.
    keys: Vec<u8>,
    /// For each row, the end of its key in `keys`.
    ends: Vec<u32>,
    row_plans: Vec<CustomerPlanId>,
}

impl CustomerTable {
    /// Starts an empty table for `limit`.
    ///
    /// # Errors
    /// Fails if the limit counts nothing, or if its key is not a single `{name}`.
    pub fn builder(limit: &Limit) -> Result<CustomerTableBuilder<'_>, CustomerError> {
        let template =
            KeyTemplate::parse(&limit.key, limit.ipv6_prefix).map_err(CustomerError::Limit)?;
        if template.single_source().is_none() {
            return Err(CustomerError::Limit(
                "a table needs a limit whose key is a single `{name}`, such as `{key}` or \
                        `{tenant}`; change the key"
                    .into(),
            ));
        }
        if limit.quota.algorithm().is_none() {
            return Err(CustomerError::Limit(
                "a table needs a limit with an algorithm; give it a quota, and call `with_unlisted` \
                 if only the table's keys count"
                    .into(),
            ));
        }
        Ok(CustomerTableBuilder {
            limit,
            template,
            table: Self::default(),
            plan_ids: HashMap::new(),
            seen: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
        })
    }

    /// The number of customers.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether the table has no customers.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The different plans, in the order in which they were added.
    pub fn plans(&self) -> &[CustomerPlan] {
        &self.plans
    }

    /// The number of customers in each of [`Self::plans`].
    pub fn plan_sizes(&self) -> Vec<usize> {
        let mut sizes = vec![0; self.plans.len()];
        self.row_plans.iter().for_each(|plan| sizes[plan.index()] += 1);
        sizes
    }

    /// The keys that sort after `after`, in ascending order. No key is empty.
    pub fn keys_after(&self, after: &[u8]) -> impl ExactSizeIterator<Item = &[u8]> + use<'_> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            (low, high) =
                if self.key(middle) <= after { (middle + 1, high) } else { (low, middle) };
        }
        (low..self.len()).map(|row| self.key(row))
    }

    /// Whether a row has exactly `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.plan_index(key).is_some()
    }

    /// The position in [`Self::plans`] of the plan of `key`, if a row has exactly that key.
    #[doc(hidden)]
    pub fn plan_index(&self, key: &[u8]) -> Option<usize> {
        let row = (self.len() - self.keys_after(key).len()).checked_sub(1)?;
        (self.key(row) == key).then(|| self.row_plans[row].index())
    }

    /// The number of keys of this table that `other` lacks.
    pub fn count_missing_in(&self, other: &Self) -> usize {
        let mut others = other.keys_after(b"").peekable();
        let is_missing = |key: &&[u8]| {
            while others.next_if(|other| other < key).is_some() {}
            others.peek() != Some(key)
        };
        self.keys_after(b"").filter(is_missing).count()
    }

    /// The keys that both tables have, each with its quota here and in `other`.
    #[doc(hidden)]
    pub fn shared_with<'t>(
        &'t self,
        other: &'t Self,
    ) -> impl Iterator<Item = (&'t [u8], [&'t Quota; 2])> {
        let mut others = other.rows().peekable();
        self.rows().filter_map(move |(key, own)| {
            while others.next_if(|(other, _)| *other < key).is_some() {}
            let (_, theirs) = others.next_if(|(other, _)| *other == key)?;
            Some((key, [&self.plans[own.index()].quota, &other.plans[theirs.index()].quota]))
        })
    }

    /// A copy of the rows, in which each plan gives way to the one at its position in `plans`.
    pub(super) fn with_plans(&self, plans: Vec<CustomerPlan>) -> Self {
        Self {
            plans,
            paused: self.paused.clone(),
            keys: self.keys.clone(),
            ends: self.ends.clone(),
            row_plans: self.row_plans.clone(),
        }
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (&[u8], CustomerPlanId)> {
        self.row_plans.iter().enumerate().map(|(row, plan)| (self.key(row), *plan))
    }

    fn key(&self, row: usize) -> &[u8] {
        let start = row.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.keys[start as usize..self.ends[row] as usize]
    }

    fn push(&mut self, key: &[u8], plan: CustomerPlanId) {
        self.keys.extend_from_slice(key);
        self.ends.push(u32::try_from(self.keys.len()).expect("the largest table fits"));
        self.row_plans.push(plan);
    }
}

/// Leaves out the keys, which may be secrets.
impl fmt::Debug for CustomerTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CustomerTable({} rows, {} plans)", self.len(), self.plans.len())
    }
}

/// Collects the rows of a [`CustomerTable`].
#[derive(Debug)]
pub struct CustomerTableBuilder<'l> {
    limit: &'l Limit,
    template: KeyTemplate,
    /// Not sorted yet.
    table: CustomerTable,
    plan_ids: HashMap<u64, CustomerPlanId>,
    /// Each row with a hash of its key, so that growing reads no key again.
    seen: HashTable<(u32, u32)>,
    hasher: DefaultHashBuilder,
}

impl CustomerTableBuilder<'_> {
    /// Adds `plan`, unless the table has an equal one.
    ///
    /// # Errors
    /// [`CustomerError::Plan`] or [`CustomerError::TooManyPlans`]. Nothing has changed.
    pub fn add_plan(&mut self, plan: CustomerPlan) -> Result<CustomerPlanId, CustomerError> {
        let digest = customer_plan_digest(&plan, Leeway::default());
        let known = self.plan_ids.get(&digest).filter(|id| self.table.plans[id.index()] == plan);
        if let Some(id) = known {
            return Ok(*id);
        }
        plan.validate(self.limit)?;
        let id = CustomerPlanId::new(self.table.plans.len()).ok_or(CustomerError::TooManyPlans)?;
        self.table.plans.push(plan);
        self.plan_ids.insert(digest, id);
        Ok(id)
    }

    /// Adds a copy of the plan `id`, which counts nothing. The usage of its customers ages as under
    /// the plan `ages_by`, so they keep their billing periods.
    ///
    /// # Errors
    /// [`CustomerError::TooManyPlans`]. Nothing has changed.
    #[doc(hidden)]
    pub fn add_paused_plan(
        &mut self,
        id: CustomerPlanId,
        ages_by: CustomerPlanId,
    ) -> Result<CustomerPlanId, CustomerError> {
        let copy =
            CustomerPlanId::new(self.table.plans.len()).ok_or(CustomerError::TooManyPlans)?;
        self.table.plans.push(self.plan(id).clone());
        self.table.paused.push((copy, ages_by));
        Ok(copy)
    }

    /// Returns a plan that was added.
    ///
    /// # Panics
    /// May panic if `id` comes from another builder.
    pub fn plan(&self, id: CustomerPlanId) -> &CustomerPlan {
        &self.table.plans[id.index()]
    }

    /// Adds a customer. Returns `false` if an earlier row gives its bucket the same plan.
    ///
    /// # Errors
    /// See [`CustomerError`]. Nothing has changed.
    ///
    /// # Panics
    /// May panic if `plan` comes from another builder.
    pub fn add_row(&mut self, key: &[u8], plan: CustomerPlanId) -> Result<bool, CustomerError> {
        assert!(plan.index() < self.table.plans.len(), "the plan belongs to this table");
        if !(1..=CUSTOMER_KEY_BYTES_MAX).contains(&key.len()) {
            return Err(CustomerError::KeyLength);
        }
        let Self { template, table, seen, hasher, .. } = self;
        let value = normalised(template, key);
        let hash = (hasher.hash_one(value.as_slice()) >> 32) as u32;
        let widen = |hash: u32| u64::from(hash) << 32 | u64::from(hash);
        let is_same = |&(row, stored): &(u32, u32)| {
            stored == hash
                && normalised(template, table.key(row as usize)).as_slice() == value.as_slice()
        };
        match seen.entry(widen(hash), is_same, |(_, hash)| widen(*hash)) {
            Entry::Occupied(earlier) => match earlier.get().0 as usize {
                row if table.row_plans[row] == plan => Ok(false),
                row => Err(CustomerError::Conflict { row }),
            },
            Entry::Vacant(_) if table.len() >= CUSTOMERS_MAX => Err(CustomerError::TooManyRows),
            Entry::Vacant(place) => {
                place.insert((u32::try_from(table.len()).expect("`CUSTOMERS_MAX` fits"), hash));
                table.push(key, plan);
                Ok(true)
            }
        }
    }

    /// Sorts the rows.
    pub fn finish(self) -> CustomerTable {
        let Self { table: mut rows, seen, .. } = self;
        drop(seen);
        let mut sorted = CustomerTable {
            plans: std::mem::take(&mut rows.plans),
            paused: std::mem::take(&mut rows.paused),
            keys: Vec::with_capacity(rows.keys.len()),
            ends: Vec::with_capacity(rows.len()),
            row_plans: Vec::with_capacity(rows.len()),
        };
        // Comparing the keys themselves misses the cache, and took 30 % of loading a million rows.
        let shared = shared_prefix_len(rows.rows().map(|(key, _)| key));
        let mut order: Vec<_> =
            (0..rows.len()).map(|row| (leading_number(&rows.key(row)[shared..]), row)).collect();
        order.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| rows.key(a.1).cmp(rows.key(b.1))));
        order.into_iter().for_each(|(_, row)| sorted.push(rows.key(row), rows.row_plans[row]));
        sorted
    }
}

/// The number of bytes with which all `keys` begin.
fn shared_prefix_len<'k>(keys: impl Iterator<Item = &'k [u8]>) -> usize {
    let shared = keys.reduce(|shared, key| {
        &shared[..shared.iter().zip(key).take_while(|(one, other)| one == other).count()]
    });
    shared.map_or(0, <[u8]>::len)
}

/// The first eight bytes as a number. Texts with different numbers sort as those do.
fn leading_number(text: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    let len = text.len().min(bytes.len());
    bytes[..len].copy_from_slice(&text[..len]);
    u64::from_be_bytes(bytes)
}

fn normalised<'k>(template: &KeyTemplate, key: &'k [u8]) -> Value<'k> {
    template.normalise(template.single_source().expect("the builder has checked it"), key)
}

/// Why a table does not suit a limit, or a plan or row does not go into it. No message has a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CustomerError {
    /// The plan has no limit of this name.
    #[error("there is no limit `{0}`")]
    NoLimit(String),
    /// The limit cannot have a table. The message says what to do.
    #[error("{0}")]
    Limit(String),
    /// The plan does not suit the limit. The message says what to do.
    #[error("{0}")]
    Plan(String),
    /// The table already has 65,535 plans.
    #[error("the table has more than {CUSTOMER_PLANS_MAX} different quotas; round some of them")]
    TooManyPlans,
    /// The table already has 2,000,000 rows.
    #[error(
        "the table has more than {CUSTOMERS_MAX} customers; leave out those that have the \
         limit's own quota"
    )]
    TooManyRows,
    /// The key is empty, or longer than 1,024 bytes.
    #[error("the key is not 1 to {CUSTOMER_KEY_BYTES_MAX} bytes; correct the row")]
    KeyLength,
    /// A row has a key such as `Bearer KEY`, and no row has `KEY`.
    #[error("a row {}", crate::model::LONE_SCHEME)]
    Scheme,
    /// An earlier row gives the same bucket another plan.
    #[error("an earlier row gives this key another quota; drop one")]
    Conflict {
        /// The number of rows that were added before that one.
        row: usize,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Rate;

    #[test]
    fn keys_are_sorted_whatever_bytes_they_share() {
        let quota = Quota::from(Rate::per_minute(1));
        let limit = Limit::new("api", quota.clone());
        let ends = ["b", "12345678b", "\0", "12345678", "", "a\0", "12345678a", "a", "\u{e9}"];
        for prefix in ["k", "customer-number-"] {
            let mut keys = ends.map(|end| format!("{prefix}{end}").into_bytes());
            let mut builder = CustomerTable::builder(&limit).unwrap();
            let plan = builder.add_plan(CustomerPlan::new(None, quota.clone())).unwrap();
            keys.iter().for_each(|key| assert_eq!(builder.add_row(key, plan), Ok(true)));
            keys.sort();
            assert_eq!(builder.finish().keys_after(b"").collect::<Vec<_>>(), keys);
        }
    }
}
