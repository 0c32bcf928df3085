//! The configuration of the customers' seeds, and the edits that an operator makes to it.

use std::time::Duration;

use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Lockout, OnExpiry,
    Plan, Quota, Rate, Selector, Unmatched, WhenIsolated, Window,
};
use rng::Rng;

use super::dates::DAYS;
use crate::tests::host::{DAY, SECOND};

/// The period of all quotas but the monthly ones. No unit refills between two suspensions of the
/// fleet, and all do during one. Its windows end far from the midnights at which the rounds play.
pub(super) const PERIOD_NS: u64 = 18_660 * SECOND;
/// The first block lasts this long, the second twice as long, and so on. A wait for units is
/// shorter than one step, and a suspension is longer than any block.
pub(super) const STEP_NS: u64 = DAY;
pub(super) const STEPS: u64 = 3;
/// Limits that promise no exactness, and their endpoints. Only the fingerprint sees their answers.
pub(super) const UNJUDGED: [&str; 3] = ["lenient", "divided", "watched"];
const LOGINS: u64 = 5;
const KEYS: usize = 28;

/// The exact limits that the model judges. Each has its name as its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// A quota per month, with billing days from a table.
    Billed,
    /// A quota of the seed's algorithm, with plans from a table.
    Metered,
    /// A few attempts, and a lockout.
    Login,
}

impl Service {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Billed => "billed",
            Self::Metered => "metered",
            Self::Login => "login",
        }
    }
}

/// A key, which uses one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key(pub(super) usize);

impl Key {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..KEYS).map(Self)
    }

    pub(super) fn service(self) -> Service {
        [Service::Billed, Service::Metered, Service::Billed, Service::Login][self.0 % 4]
    }

    /// Whether it reserves each login, and commits the failures. Other keys send plain checks.
    pub(super) fn reserves_logins(self) -> bool {
        self.service() == Service::Login && self.0 % 8 == 3
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Algorithm {
    TokenBucket,
    Queue,
    FixedWindow,
    SlidingWindow,
    SlidingLog,
}

impl Algorithm {
    fn draw(rng: &mut Rng) -> Self {
        use Algorithm::{FixedWindow, Queue, SlidingLog, SlidingWindow, TokenBucket};
        rng.one_of(&[TokenBucket, Queue, FixedWindow, SlidingWindow, SlidingLog])
    }

    fn quota(self, limit: u64) -> Quota {
        let rate = Rate { count: limit, period_ns: PERIOD_NS };
        match self {
            Self::TokenBucket => rate.with_burst(limit),
            Self::Queue => Quota::LeakyBucket { rate, burst: limit, queue: true },
            Self::FixedWindow => Quota::FixedWindow { limit, window: Window::Period(PERIOD_NS) },
            Self::SlidingWindow => Quota::SlidingWindow { limit, period_ns: PERIOD_NS },
            Self::SlidingLog => Quota::SlidingLog { limit, period_ns: PERIOD_NS },
        }
    }
}

/// A customer's plan. Each has another capacity, so an answer tells which one has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    Large = 30,
    /// The limit's own quota, for a key without a row.
    Unlisted = 16,
    Small = 4,
    Tiny = 2,
    /// A window of [`PERIOD_NS`] in place of a month, which only remembers the monthly usage.
    Brief = 500,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// A row that is missing from the table keeps its cells, and may return with them.
    pub(super) is_listed: bool,
    pub(super) tier: Tier,
    pub(super) day: u8,
}

/// One edition of the configuration.
#[derive(Clone, Debug)]
pub(in crate::tests) struct File {
    metered: Algorithm,
    login: Algorithm,
    pub(super) on_expiry: OnExpiry,
    /// By key. Those of the logins are not used.
    pub(super) rows: Vec<Row>,
    pub(super) lacks_metered: bool,
}

impl File {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let row = |key: Key| Row {
            // The first row always stays, or the table would have no column of billing days.
            is_listed: key.0 == 0 || rng.chance(700_000),
            tier: Tier::Large,
            day: rng.one_of(&DAYS),
        };
        Self {
            rows: Key::all().map(row).collect(),
            metered: Algorithm::draw(rng),
            login: Algorithm::draw(rng),
            on_expiry: rng.one_of(&[OnExpiry::Charge, OnExpiry::Return]),
            lacks_metered: false,
        }
    }

    /// The next edition.
    pub(super) fn edited(&self, rng: &mut Rng) -> Self {
        let mut next = self.clone();
        for key in Key::all().skip(1) {
            next.rows[key.0] = edited_row(self.rows[key.0], key.service(), rng);
        }
        next
    }

    pub(super) fn tier(&self, key: Key) -> Tier {
        let row = self.rows[key.0];
        if row.is_listed { row.tier } else { Tier::Unlisted }
    }

    pub(super) fn capacity(&self, key: Key) -> u64 {
        if key.service() == Service::Login { LOGINS } else { self.tier(key) as u64 }
    }

    pub(super) fn day(&self, key: Key) -> Option<u8> {
        let row = self.rows[key.0];
        row.is_listed.then_some(row.day)
    }

    pub(super) fn describe(&self, key: Key) -> String {
        let Self { metered, login, on_expiry, .. } = self;
        let row = self.rows[key.0];
        format!("{row:?}, metered by {metered:?}, logins by {login:?}, on expiry {on_expiry:?}")
    }

    pub(super) fn is_bucket(&self, service: Service) -> bool {
        let algorithm = if service == Service::Login { self.login } else { self.metered };
        service != Service::Billed && matches!(algorithm, Algorithm::TokenBucket | Algorithm::Queue)
    }

    pub(super) fn is_window(&self, service: Service) -> bool {
        let algorithm = if service == Service::Login { self.login } else { self.metered };
        service == Service::Billed
            || matches!(algorithm, Algorithm::FixedWindow | Algorithm::SlidingWindow)
    }

    /// Two services share their requests with another limit: an ordinary one that nobody reaches, and
    /// a shadow limit that most do. Neither may change what the services count.
    pub(in crate::tests) fn compile(&self) -> Plan {
        let mut services = vec![Service::Billed, Service::Login];
        let ordinary = Algorithm::TokenBucket.quota(1_000_000);
        let mut limits = vec![limit("ordinary", Service::Billed.name(), ordinary)];
        if !self.lacks_metered {
            services.push(Service::Metered);
        }
        for service in &services {
            let limit = self.limit(*service).with_on_expiry(self.on_expiry).with_exact(true);
            limits.push(if *service == Service::Login {
                limit.with_lockout(lockout())
            } else {
                limit
            });
        }
        let few =
            |name, endpoint| limit(name, endpoint, Algorithm::SlidingLog.quota(6)).with_exact(true);
        let [lenient, divided, watched] = UNJUDGED;
        limits.extend([
            few("trial", Service::Metered.name()).with_shadow(true),
            few(lenient, lenient).with_when_isolated(WhenIsolated::Allow),
            few(divided, divided).with_when_isolated(WhenIsolated::Split),
            few(watched, watched).with_shadow(true),
            limit("beside-the-shadow", watched, Algorithm::TokenBucket.quota(1_000_000)),
        ]);

        let mut plan = Plan::compile(limits, Unmatched::Deny).expect("valid limits");
        for service in services.into_iter().filter(|it| *it != Service::Login) {
            plan = plan.with_customers(service.name(), self.table(service)).expect("a valid table");
        }
        plan
    }

    fn limit(&self, service: Service) -> Limit {
        let quota = self.quota(service, Tier::Unlisted);
        limit(service.name(), service.name(), quota).with_when_isolated(WhenIsolated::Deny)
    }

    fn quota(&self, service: Service, tier: Tier) -> Quota {
        match service {
            Service::Login => self.login.quota(LOGINS),
            Service::Metered => self.metered.quota(tier as u64),
            Service::Billed if tier == Tier::Brief => Algorithm::FixedWindow.quota(tier as u64),
            Service::Billed => {
                let month = Calendar::new(CalendarSpan::Month, "UTC").expect("a known zone");
                Quota::FixedWindow { limit: tier as u64, window: Window::Calendar(month) }
            }
        }
    }

    fn table(&self, service: Service) -> CustomerTable {
        let limit = self.limit(service);
        let mut table = CustomerTable::builder(&limit).expect("a plain key");
        for key in Key::all().filter(|key| key.service() == service) {
            let Some(day) = self.day(key) else { continue };
            let day = BillingDay::new(1, day).expect("a valid day");
            let quota = self.quota(service, self.tier(key)).with_billing_day(day);
            let plan = table.add_plan(CustomerPlan::new(None, quota)).expect("a valid plan");
            table.add_row(key.0.to_string().as_bytes(), plan).expect("a valid row");
        }
        table.finish()
    }
}

fn edited_row(row: Row, service: Service, rng: &mut Rng) -> Row {
    let is_billed = service == Service::Billed;
    match rng.below(8) {
        0..4 if !row.is_listed => Row { is_listed: true, ..row },
        _ if !row.is_listed => row,
        0..5 if row.tier != Tier::Large => Row { tier: Tier::Large, ..row },
        _ if row.tier == Tier::Brief => row,
        5 | 7 if row.tier == Tier::Small => Row { tier: Tier::Tiny, ..row },
        0 | 5 => Row { tier: Tier::Small, ..row },
        1 if is_billed => Row { tier: Tier::Brief, ..row },
        2 | 6 if is_billed => Row { day: rng.one_of(&DAYS), ..row },
        3 => Row { is_listed: false, ..row },
        _ => row,
    }
}

fn limit(name: &str, endpoint: &str, quota: Quota) -> Limit {
    let selector = Selector::default().with_endpoints([endpoint]);
    Limit::new(name, quota).with_selector(selector)
}

fn lockout() -> Lockout {
    let steps = (1..=STEPS).map(|step| Duration::from_nanos(step * STEP_NS)).collect();
    let lockout = Lockout::new(steps).expect("rising steps");
    lockout.with_forget_after(Duration::from_nanos(300 * DAY)).expect("less than a year")
}
