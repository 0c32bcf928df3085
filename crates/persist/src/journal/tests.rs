//! Which files a start misses or must rewrite. The server tests the rest of the journal, on real files.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex};

use compact::SortedMap;
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Limiter, Operation,
    Plan, Quota, Rate, Request, StoreConfig, Subject, Unmatched, Window,
};

use super::frame::seal;
use super::{JournalDisk, JournalFolder, JournalIndex, JournalInput, JournalWriter, UsageIdentity};
use crate::HostClocks;

const CLOCKS: HostClocks = HostClocks { boot_id: 1, boot_ns: 1 << 40, unix_ns: 1 << 60 };
const SECRET: [u8; 16] = [7; 16];

type Files = SortedMap<String, Vec<u8>>;

/// Keeps the files after every change, as a crash could leave them.
#[derive(Clone, Debug)]
struct RecordingDisk {
    states: Arc<Mutex<Vec<Files>>>,
    created: String,
}

impl RecordingDisk {
    fn files(&self) -> Files {
        self.states.lock().unwrap().last().unwrap().clone()
    }

    fn change(&self, act: impl FnOnce(&mut Files) -> Option<()>) -> io::Result<()> {
        let mut files = self.files();
        act(&mut files).ok_or(ErrorKind::NotFound)?;
        self.states.lock().unwrap().push(files);
        Ok(())
    }
}

impl JournalDisk for RecordingDisk {
    fn path(&self) -> &Path {
        Path::new("usage")
    }

    fn lock(&mut self) -> io::Result<Vec<(String, u64)>> {
        Ok(self.files().into_iter().map(|(name, bytes)| (name, bytes.len() as u64)).collect())
    }

    fn has_lost(&self, _: &[(String, u64)]) -> bool {
        false
    }

    fn read(&self, name: &str, offset: u64, bytes_max: u64, out: &mut Vec<u8>) -> io::Result<()> {
        let [offset, bytes_max] = [offset, bytes_max].map(|it| usize::try_from(it).unwrap());
        out.extend(self.files()[name][offset..].iter().take(bytes_max));
        Ok(())
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        name.clone_into(&mut self.created);
        self.change(|files| files.insert(name.to_owned(), Vec::new()).is_none().then_some(()))
    }

    fn write(&mut self, _: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(|files| files.get_mut(&self.created).map(|file| file.extend(bytes)))
    }

    fn retire(&mut self, name: &str, new_name: Option<&str>) -> io::Result<()> {
        self.change(|files| {
            let bytes = files.remove(name)?;
            files.extend(new_name.map(|name| (name.to_owned(), bytes)));
            Some(())
        })
    }
}

/// A process that has started, spent a unit and saved it.
struct Life {
    reported: u64,
    states: Vec<Files>,
    end: Files,
}

/// A successor then takes over, if there is a `handover`. That causes a round.
fn live(files: &Files, handover: bool) -> Life {
    let states = Arc::new(Mutex::new(vec![files.clone()]));
    let disk = RecordingDisk { states, created: String::new() };
    let rate = Rate { count: 1, period_ns: 3_600_000_000_000 };
    let limits = vec![Limit::new("l", Quota::TokenBucket { rate, burst: 100 })];
    let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
    let limiter = &Limiter::new(plan, StoreConfig::new(1 << 20, SECRET));
    let fingerprint = limiter.fingerprint();
    let identity = UsageIdentity { folder: 5, fingerprint, secret: Some(SECRET) };
    let index = JournalIndex::read(JournalFolder::new(disk.clone())).unwrap();
    let (mut journal, recovered) = index.resume(limiter, identity, CLOCKS);
    limiter.decide(CLOCKS.node_ns(), &Request::check(b"", b"alice")).unwrap();
    let input = JournalInput { limiter, is_unshared: false, read_clocks: &|| CLOCKS };
    journal.step(input).unwrap();
    if handover {
        JournalWriter::taking_over(JournalFolder::new(disk.clone()), identity).step(input).unwrap();
    }
    let states = disk.states.lock().unwrap().clone();
    Life { reported: recovered.damaged_files, states, end: disk.files() }
}

fn three_files() -> Files {
    (0..3).fold(Files::new(), |files, _| live(&files, false).end)
}

fn without(files: &Files, prefix: &str) -> Files {
    files.clone().into_iter().filter(|(name, _)| !name.starts_with(prefix)).collect()
}

/// A clean-up of old files gave every key a new quota, without a word.
#[test]
fn each_missing_or_emptied_file_is_reported_until_a_round_has_replaced_it() {
    for files in [three_files(), live(&three_files(), true).end] {
        for name in without(&files, "newest-").keys() {
            let mut emptied = files.clone();
            emptied.insert(name.clone(), Vec::new());
            for files in [without(&files, name), emptied] {
                let life = live(&files, false);
                assert_eq!(life.reported, 1, "{name}");
                assert_eq!(live(&life.states[3], false).reported, 1, "after the first write");
                assert_eq!(live(&life.end, false).reported, 0, "{name}");
            }
        }
    }
    assert_eq!(live(&without(&three_files(), "counts-"), false).reported, 1);
}

#[test]
fn two_crashes_at_any_moments_cause_no_report() {
    for files in [Files::new(), three_files()] {
        for first in live(&files, true).states {
            for second in live(&first, false).states {
                assert_eq!(live(&second, false).reported, 0, "{:?}", Vec::from_iter(second.keys()));
            }
        }
    }
}

#[test]
fn an_earlier_release_may_replace_the_files_and_those_are_then_watched_too() {
    let mut files = three_files();
    let mut frames = files.first_entry().unwrap().remove();
    seal(&mut frames, 0);
    let name = "counts-0000000000000009";
    for obsolete in ["counts-", ""] {
        let mut files = without(&files, obsolete);
        files.insert(name.to_owned(), frames.clone());
        let life = live(&files, false);
        assert_eq!(life.reported, 0);
        assert_eq!(live(&without(&life.end, name), false).reported, 1);
    }
}

#[test]
fn a_start_looks_for_a_bounded_number_of_files() {
    let (_, mut frames) = three_files().pop_first().unwrap();
    seal(&mut frames, 1_000);
    let mut files = Files::from([("counts-0000000000001000".to_owned(), frames)]);
    assert_eq!(live(&files, false).reported, 63);
    files.insert("newest-0fffffffffffffff.marker".to_owned(), Vec::new());
    assert_eq!(live(&files, false).reported, 64);
}

#[test]
fn a_start_with_another_billing_day_stores_the_former_period_again() {
    let mut days = [5, 20].into_iter();
    let later = || billed_from(days.next().unwrap());
    assert_eq!(left_after_two_starts(billed_from(20), later), Some(98));
}

#[test]
fn a_slower_quota_that_a_start_finds_is_saved() {
    const HOUR_NS: u64 = 3_600_000_000_000;
    let bucket = |period_ns| Rate { count: 1, period_ns }.with_burst(100);
    let window = |period_ns| Quota::SlidingWindow { limit: 100, period_ns };
    let quotas: [fn(u64) -> Quota; 2] = [bucket, window];
    for quota in quotas {
        let plan = |period_ns| {
            Plan::compile(vec![Limit::new("l", quota(period_ns))], Unmatched::Allow).unwrap()
        };
        assert_eq!(left_after_two_starts(plan(HOUR_NS / 2), || plan(8_760 * HOUR_NS)), Some(98));
    }
}

/// A host that moves from a trial cluster to a real one must not ban anybody there.
#[test]
fn a_member_takes_the_bans_of_a_standalone_node_but_not_those_of_another_cluster() {
    for (was_standalone, kept) in [(true, 1), (false, 0)] {
        let states = Arc::new(Mutex::new(vec![Files::new()]));
        let disk = RecordingDisk { states, created: String::new() };
        let start = |secret, is_standalone: bool| {
            let limiter = Limiter::new(billed_from(5), StoreConfig::new(1 << 20, secret));
            let fingerprint = limiter.fingerprint();
            let secret = is_standalone.then_some(secret);
            let identity = UsageIdentity { folder: 5, fingerprint, secret };
            let index = JournalIndex::read(JournalFolder::new(disk.clone())).unwrap();
            let (journal, _) = index.resume(&limiter, identity, CLOCKS);
            (limiter, journal)
        };
        let (limiter, mut journal) = start(SECRET, was_standalone);
        let ban = Operation::Ban { subject: Subject::Key(b"mallory".to_vec()), for_ns: None };
        limiter.operate(CLOCKS.node_ns(), &ban).unwrap();
        let input = JournalInput { limiter: &limiter, is_unshared: false, read_clocks: &|| CLOCKS };
        journal.finish(input).unwrap();

        let (limiter, _) = start([8; 16], false);
        assert_eq!(limiter.commands_since(CLOCKS.node_ns(), 0, usize::MAX).0.len(), kept);
    }
}

/// A key spends one unit under the `first` plan. The node starts with the `later` one, and again
/// after an hour. Only then does the key spend its second unit.
fn left_after_two_starts(first: Plan, mut later: impl FnMut() -> Plan) -> Option<u64> {
    let states = Arc::new(Mutex::new(vec![Files::new()]));
    let disk = RecordingDisk { states, created: String::new() };
    let live = |plan, clocks: HostClocks, calls: bool| {
        let limiter = &Limiter::new(plan, StoreConfig::new(1 << 20, SECRET));
        limiter.set_wall(clocks.node_ns(), clocks.unix_ns);
        let fingerprint = limiter.fingerprint();
        let identity = UsageIdentity { folder: 5, fingerprint, secret: Some(SECRET) };
        let index = JournalIndex::read(JournalFolder::new(disk.clone())).unwrap();
        let (mut journal, _) = index.resume(limiter, identity, clocks);
        let request = Request::check(b"", b"alice");
        let decision = calls.then(|| limiter.decide(clocks.node_ns(), &request).unwrap());
        let input = JournalInput { limiter, is_unshared: false, read_clocks: &|| clocks };
        journal.finish(input).unwrap();
        decision?.verdict.remaining
    };
    let hour_ns = 3_600_000_000_000;
    let in_an_hour = HostClocks {
        boot_ns: CLOCKS.boot_ns + hour_ns,
        unix_ns: CLOCKS.unix_ns + hour_ns,
        ..CLOCKS
    };
    assert_eq!(live(first, CLOCKS, true), Some(99));
    live(later(), CLOCKS, false);
    live(later(), in_an_hour, true)
}

fn billed_from(day: u8) -> Plan {
    let window = Window::Calendar(Calendar::new(CalendarSpan::Month, "UTC").unwrap());
    let monthly = Quota::FixedWindow { limit: 100, window };
    let limit = Limit::new("l", monthly.clone().with_billing_day(BillingDay::FIRST));
    let quota = monthly.with_billing_day(BillingDay::new(1, day).unwrap());
    let mut table = CustomerTable::builder(&limit).unwrap();
    let id = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
    table.add_row(b"alice", id).unwrap();
    let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
    plan.with_customers("l", table.finish()).unwrap()
}
