//! A customer with a monthly quota, whose row comes, goes and changes its billing day.
//!
//! Each life passes the midnight at which 15 January begins. The model follows "Billing days" in
//! `docs/operate/customers.md`. While the tables differ, it keeps every period that one of them gives
//! the customer. A judgement then reads the period's end from the answers, and demands its usage.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::file::DAY_NS;
use super::key::FeatureKey;
use crate::clock::{MS, SECOND};
use crate::lives::client::{LifeClient, Reply};
use crate::lives::drive::LifeDriver;
use crate::lives::oracle::AnswerId;
use crate::scenario::MIDNIGHT_NS;

/// The billing days of the rows. Half of them come within the life.
pub(super) const DAYS: [u8; 4] = [MIDNIGHT.day, MIDNIGHT.day, OTHER_DAYS[0], OTHER_DAYS[1]];
pub(super) const OTHER_DAYS: [u8; 2] = [5, 20];
pub(super) const MIDNIGHT: Date = Date { month: 1, day: 15 };
/// The days from 1970 to the first of each month, from December 2026 on.
const MONTHS: [u64; 5] = [20_788, 20_819, 20_850, 20_878, 20_909];
/// `semantics.md`: a window's end moves by up to 10 ms whenever a node loads it.
const EDGE_NS: u64 = 100 * MS;

pub(super) struct BilledCustomer {
    pub(super) key: FeatureKey,
    /// The periods that the customer may be in.
    periods: BTreeSet<Period>,
    /// Those that were possible before some judgement, and the mark of the last one.
    earlier_periods: BTreeSet<Period>,
    judged: Option<AnswerId>,
    /// Whether some folder may have a period that ends at midnight.
    was_ending: bool,
    /// Whether some host may have ended that period.
    has_ended_somewhere: bool,
    /// Whether that period may have both ended and gone on, after several changes of its day.
    has_changed_twice: bool,
    hosts: Vec<HostRow>,
    /// Marks that the customer has had usage, which a node still knows after it has ended the period.
    first_use: AnswerId,
    /// Marks the first row of a key that began without one, and says when that came.
    first_row: Option<(AnswerId, u64)>,
    /// The starts of all hosts up to midnight.
    starts_before_midnight: u64,
}

/// What one host has loaded of the customer's row.
#[derive(Clone, Copy, Default)]
struct HostRow {
    /// The day of the last row that it has had.
    day: Option<u8>,
    /// The day of the row that it had at the last tick, if it had one.
    loaded_day: Option<u8>,
    /// How often `day` has changed.
    changes: u64,
    /// Marks that the host has lengthened a period before its end at midnight.
    lengthened: Option<AnswerId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Period {
    start: Date,
    /// `None` means the calendar month of a key without a row.
    day: Option<u8>,
    /// Whether it follows a period that has ended at midnight, and so lacks that one's usage.
    is_next: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Date {
    /// An index of [`MONTHS`].
    month: usize,
    pub(super) day: u8,
}

/// When a node has admitted units. Each case has an account.
#[derive(Clone, Copy)]
enum Admitted {
    BeforeMidnight,
    /// After midnight, in a period that was lengthened beyond it.
    InLongerPeriod,
    AfterMidnight,
}

impl Admitted {
    const ALL: [Self; 3] = [Self::BeforeMidnight, Self::InLongerPeriod, Self::AfterMidnight];
}

impl BilledCustomer {
    pub(super) fn new(key: FeatureKey, driver: &mut LifeDriver) -> Self {
        let hosts = vec![HostRow::default(); driver.hosts.len()];
        let account = key.account() + Admitted::AfterMidnight as usize;
        let first_use = driver.oracle.announced(driver.simulation.now_ns, account, 0);
        let mut customer = Self {
            key,
            periods: BTreeSet::new(),
            earlier_periods: BTreeSet::new(),
            judged: None,
            was_ending: false,
            has_ended_somewhere: false,
            has_changed_twice: false,
            hosts,
            first_use,
            first_row: None,
            starts_before_midnight: 0,
        };
        customer.periods.insert(Period::at(unix_ns(driver), customer.day(driver, 0)));
        customer
    }

    pub(super) fn act(&mut self, client: &mut LifeClient<'_>) {
        let unix_ns = unix_ns(client.driver);
        if unix_ns.abs_diff(MIDNIGHT_NS) < EDGE_NS {
            return;
        }
        let cost = client.driver.rng.between(1, 5).cast_signed();
        let reply = client.decide(&self.key.check(cost));
        let days_left = reply.reset_ns.div_ceil(DAY_NS);
        client.driver.narrate(client.node, || {
            format!("{}: {} left for {days_left} days", self.key, reply.remaining)
        });
        if !reply.is_allowed() {
            return;
        }
        let ends_a_longer_period = |day| {
            let ending = Period::at(MIDNIGHT_NS - 1, Some(MIDNIGHT.day));
            Period { day: Some(day), ..ending }.is_end_in(reply, unix_ns)
        };
        let admitted = if unix_ns < MIDNIGHT_NS {
            Admitted::BeforeMidnight
        } else if DAYS.into_iter().any(ends_a_longer_period) {
            Admitted::InLongerPeriod
        } else {
            Admitted::AfterMidnight
        };
        self.key.count_in(client, self.account(admitted), cost);
    }

    /// Adds the periods that the hosts' present tables give the customer.
    pub(super) fn follow(&mut self, driver: &mut LifeDriver) {
        let unix_ns = unix_ns(driver);
        let is_past = unix_ns >= MIDNIGHT_NS;
        if !is_past {
            self.starts_before_midnight = starts(driver);
        }
        // A folder from before the last judgement may be the only one that is left.
        if self.judged.is_some_and(|mark| !driver.oracle.is_sure(mark)) {
            self.periods.append(&mut self.earlier_periods);
        }
        let mut has_undone_late = false;
        for node in 0..driver.hosts.len() {
            let day = self.day(driver, node);
            let is_unused = self.may_look_unused(driver, node);
            self.follow_row(driver, node);
            self.follow_first_row(driver, node);
            if is_past {
                self.follow_ended_period(driver, node);
            }
            // A host that reloads at midnight first ends the period under its former table.
            let former_day = std::mem::replace(&mut self.hosts[node].loaded_day, day);
            has_undone_late |= is_past && day == Some(MIDNIGHT.day) && former_day != day;
            if unix_ns == MIDNIGHT_NS {
                self.follow_table(former_day, is_unused, unix_ns);
            }
            self.follow_table(day, is_unused, unix_ns);
        }
        let is_lengthened =
            |it: &Period| it.start == Date { month: 0, ..MIDNIGHT } && it.end() > MIDNIGHT;
        self.has_changed_twice |= (has_undone_late || self.hosts.iter().any(|it| it.changes > 1))
            && self.periods.iter().any(|it| it.is_next)
            && self.periods.iter().any(is_lengthened);
        // To undo a first row around its day is such a second change too.
        let has_lost_row =
            |host: &HostRow| host.day == Some(MIDNIGHT.day) && host.loaded_day.is_none();
        self.has_changed_twice |= is_past
            && self.first_row.is_some()
            && self.hosts.iter().any(has_lost_row)
            && self.periods.contains(&Period::at(MIDNIGHT_NS, None));
    }

    /// Adds the periods that a host can make of the known ones, if its table has the row's `day`.
    fn follow_table(&mut self, day: Option<u8>, is_unused: bool, unix_ns: u64) {
        let fresh = Period::at(unix_ns, day);
        for period in self.periods.clone() {
            let period = period.with_row(day, unix_ns);
            self.periods.insert(period);
            // "Give all members the new table before a customer's old billing day comes."
            let has_ended = unix_ns >= MIDNIGHT_NS && period.end() == MIDNIGHT;
            // "A billing day applies at once [...] if the customer has used nothing in this period and
            // the previous one."
            if has_ended || is_unused {
                self.periods.insert(Period { is_next: has_ended || period.is_next, ..fresh });
            }
        }
    }

    fn may_look_unused(&self, driver: &LifeDriver, node: usize) -> bool {
        let has_none = |it: &Admitted| driver.oracle.least_at(node, self.account(*it)) == 0;
        // Only a key with a row has room for the marker of a period that has ended.
        let knows_use =
            self.day(driver, node).is_some() && driver.oracle.is_sure_at(node, self.first_use);
        !knows_use && Admitted::ALL.iter().all(has_none)
    }

    /// Notes the row of `node`, and the period that it may find in an old folder.
    fn follow_row(&mut self, driver: &mut LifeDriver, node: usize) {
        let Some(day) = self.day(driver, node) else { return };
        let host = &mut self.hosts[node];
        host.changes += u64::from(host.day.replace(day).is_some_and(|former| former != day));
        if unix_ns(driver) < MIDNIGHT_NS {
            self.was_ending |= self.periods.iter().any(|it| it.end() == MIDNIGHT);
            let lengthens = self.was_ending && day != MIDNIGHT.day && driver.is_awake(node);
            if lengthens && host.lengthened.is_none() {
                let now_ns = driver.simulation.now_ns;
                host.lengthened =
                    Some(driver.oracle.answered(now_ns, (node, self.key.account()), 0));
            }
            return;
        }
        // "Change a billing day before the old day comes. Otherwise a fresh period has just begun."
        // That also applies to a host that starts from a folder without the change.
        let mut marks = self.hosts.iter().filter_map(|it| it.lengthened);
        let is_change_lost = self.was_ending && !marks.any(|it| driver.oracle.is_sure(it));
        if !driver.is_whole && (is_change_lost || self.periods.iter().any(|it| it.is_next)) {
            self.periods.insert(Period { start: MIDNIGHT, day: Some(day), is_next: true });
        }
    }

    /// "A member that lacks the new day when the old one comes ends the period. It then forgets that
    /// period's usage, and gets back only what had reached all the other members."
    fn follow_ended_period(&mut self, driver: &mut LifeDriver, node: usize) {
        let mut marks = self.hosts.iter().filter_map(|host| host.lengthened);
        if !self.was_ending || marks.any(|mark| driver.oracle.is_sure_at(node, mark)) {
            return;
        }
        let account = self.account(Admitted::BeforeMidnight);
        if !std::mem::replace(&mut self.has_ended_somewhere, true) {
            driver.oracle.doubt_unspread(account, |units| units > 0);
        }
        driver.oracle.lost_in(account, node, 0);
    }

    /// "Suppose that a member is down when a key first gets a row, and stays down past that key's billing
    /// day. When the member returns, the key's usage from the previous period counts again." A host that
    /// starts from a folder of that time is such a member.
    fn follow_first_row(&mut self, driver: &mut LifeDriver, node: usize) {
        let calendar_month = Period::at(MIDNIGHT_NS, None);
        let Some((first_row, row_ns)) = self.first_row else {
            if self.periods.contains(&calendar_month) && self.day(driver, node).is_some() {
                let now_ns = driver.simulation.now_ns;
                let mark = driver.oracle.answered(now_ns, (node, self.key.account()), 0);
                self.first_row = Some((mark, now_ns));
            }
            return;
        };
        let may_have_older_folder =
            driver.hosts[node].emptied_ns < row_ns && !driver.oracle.is_sure_at(node, first_row);
        if unix_ns(driver) >= MIDNIGHT_NS && may_have_older_folder {
            self.periods.insert(calendar_month);
        }
    }

    pub(super) fn judge(&mut self, driver: &mut LifeDriver) {
        let unix_ns = unix_ns(driver);
        if unix_ns.abs_diff(MIDNIGHT_NS) < EDGE_NS {
            return;
        }
        let replies = self.key.peek_everywhere(driver);
        let day = self.day(driver, 0);
        let now_ns = driver.simulation.now_ns;
        self.earlier_periods.extend(&self.periods);
        self.judged =
            Some(driver.oracle.announced(now_ns, self.account(Admitted::AfterMidnight), 0));
        driver.oracle.spread(now_ns);
        // "A customer whose row vanishes [...] keeps the running period."
        self.periods.retain(|it| it.end().unix_ns() > unix_ns && (day.is_none() || it.day == day));
        let possible = self.periods.clone();
        // "Do not change a day twice around the time when the old day comes [...]. The members may
        // then disagree on the period, and lose its usage or count it again."
        if self.has_changed_twice {
            let quota = self.key.size(driver, 0).units;
            self.key.may_differ = true;
            self.key.judge_usage(driver, &replies, &(0..=quota));
            return driver.tally.billing.count(true);
        }
        // An unused period has no end to report.
        let is_used = replies.iter().any(|it| it.reset_ns > 0);
        if is_used {
            self.periods.retain(|period| replies.iter().all(|it| period.is_end_in(*it, unix_ns)));
        }
        let usages = self.periods.iter().map(|it| self.usage_in(driver, *it));
        let Some(right) = usages.reduce(|a, b| *a.start().min(b.start())..=*a.end().max(b.end()))
        else {
            let days_left: Vec<_> = replies.iter().map(|it| it.reset_ns.div_ceil(DAY_NS)).collect();
            let key = &self.key;
            driver
                .violated(&format!("{key}: {days_left:?} days are left, in none of {possible:?}"));
            self.periods = possible;
            return;
        };
        let is_in_doubt = self.key.judge_usage(driver, &replies, &right);
        driver.tally.billing.count(is_in_doubt || (is_used && possible.len() > 1));

        if let Some(usage) = self.key.shown_usage(driver, &replies) {
            self.go_on_from(driver, usage);
        }
        if let Some(period) = self.periods.first().filter(|_| unix_ns > MIDNIGHT_NS) {
            driver.tally.periods_begun += u64::from(period.is_next);
            driver.tally.periods_lengthened +=
                u64::from(period.day != Some(period.start.day) && period.day.is_some());
        }
    }

    /// Tells the oracle the `usage` that all nodes have shown, if its period is known.
    fn go_on_from(&self, driver: &mut LifeDriver, usage: i64) {
        let totals = if unix_ns(driver) < MIDNIGHT_NS {
            [usage, 0, 0]
        } else if self.periods.iter().all(|it| it.is_next) {
            [0, 0, usage]
        } else if self.periods.iter().all(|it| !it.is_next) {
            [0, usage, 0]
        } else {
            return;
        };
        for (admitted, total) in Admitted::ALL.into_iter().zip(totals) {
            driver.oracle.agreed(driver.simulation.now_ns, self.account(admitted), total);
        }
    }

    fn usage_in(&self, driver: &LifeDriver, period: Period) -> RangeInclusive<i64> {
        let [before, longer, after] = Admitted::ALL.map(|it| driver.oracle.right(self.account(it)));
        if period.is_next {
            // "Changing the day back [...] restores the former end", so the longer period is over.
            return *after.start()..=after.end() + longer.end();
        }
        // "If members stop before they agree on the period again, the units that this member has
        // admitted since the old day can count twice."
        let has_ended = self.was_ending && period.start.month == 0 && period.end() > MIDNIGHT;
        let may_repeat = has_ended && starts(driver) > self.starts_before_midnight;
        let repeated = if may_repeat { *after.end() } else { 0 };
        let least = before.start() + longer.start() + after.start();
        least..=before.end() + longer.end() + after.end() + repeated
    }

    fn day(&self, driver: &LifeDriver, node: usize) -> Option<u8> {
        self.key.entry(driver, node).rows[self.key.index].map(|row| row.day)
    }

    fn account(&self, admitted: Admitted) -> usize {
        self.key.account() + admitted as usize
    }
}

impl Period {
    /// The period of a new key with the billing `day`.
    fn at(unix_ns: u64, day: Option<u8>) -> Self {
        let in_january = Date { month: MIDNIGHT.month, day: day.unwrap_or(1) };
        let has_come = in_january.unix_ns() <= unix_ns;
        let start = if has_come { in_january } else { Date { month: 0, ..in_january } };
        Self { start, day, is_next: false }
    }

    /// What becomes of it under a table whose row has `day`.
    fn with_row(self, day: Option<u8>, unix_ns: u64) -> Self {
        match (self.day, day) {
            (_, None) => self,
            // "A billing day applies at once, without a longer period, if the key had no row before."
            (None, Some(_)) => Self { is_next: self.is_next, ..Self::at(unix_ns, day) },
            (Some(_), Some(_)) => Self { day, ..self },
        }
    }

    /// "The period runs for its full month or year, and then on to the new billing day."
    fn end(self) -> Date {
        let day = self.day.unwrap_or(1);
        Date { month: self.start.month + if day < self.start.day { 2 } else { 1 }, day }
    }

    /// Whether a `reply` from the time `unix_ns` names its end.
    fn is_end_in(self, reply: Reply, unix_ns: u64) -> bool {
        self.end().unix_ns().abs_diff(unix_ns.saturating_add(reply.reset_ns)) < SECOND
    }
}

impl Date {
    fn unix_ns(self) -> u64 {
        (MONTHS[self.month] + u64::from(self.day) - 1) * DAY_NS
    }
}

fn starts(driver: &LifeDriver) -> u64 {
    driver.hosts.iter().map(|host| host.starts).sum()
}

/// All wall clocks are right.
pub(super) fn unix_ns(driver: &LifeDriver) -> u64 {
    driver.simulation.scenario.wall_ns(0, driver.simulation.now_ns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_day_lengthens_the_period_and_the_former_one_restores_its_end() {
        assert_eq!(MIDNIGHT.unix_ns(), MIDNIGHT_NS);
        let unix_ns = MIDNIGHT_NS - SECOND;
        let period = Period::at(unix_ns, Some(15));
        let ends = [20, 5, 15].map(|day| period.with_row(Some(day), unix_ns).end());
        assert_eq!(ends, [Date { month: 1, day: 20 }, Date { month: 2, day: 5 }, MIDNIGHT]);
    }
}
