//! What the next process finds, and which gaps it admits.

use limiter::internals::Denials;
use limiter::{Limit, Plan, Rate, Request, Selector, StoreConfig, Unmatched};

use super::*;

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;
const DAY: u64 = 24 * HOUR;

/// The clocks of the first boot.
fn at(boot_ns: u64) -> HostClocks {
    HostClocks { boot_id: 1, boot_ns, unix_ns: 20_000 * DAY + boot_ns }
}

/// The clocks an hour after a second boot, when the first would show `boot_ns`.
fn rebooted(boot_ns: u64) -> HostClocks {
    HostClocks { boot_id: 2, boot_ns: HOUR + 123, ..at(boot_ns) }
}

fn limit(name: &str) -> Limit {
    Limit::new(name, Rate::per_minute(1).into()).with_key("{key}:{endpoint}")
}

fn start_with(limit: Limit, secret: u8, clocks: HostClocks) -> Limiter {
    let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
    let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [secret; 16]));
    limiter.enable_denials(clocks.node_ns());
    limiter
}

fn start(clocks: HostClocks) -> Limiter {
    start_with(limit("api"), 7, clocks)
}

fn deny(limiter: &Limiter, clocks: HostClocks, key: &str) {
    let request = Request::check(b"/a", key.as_bytes()).with_cost(2);
    assert!(!limiter.decide(clocks.node_ns(), &request).unwrap().verdict.allowed);
}

fn write(limiter: &Limiter, scope: DenialScope, clocks: HostClocks, is_last: bool) -> Vec<u8> {
    let mut roster = Roster::default();
    roster.add("b", at(0).node_ns());
    let (frames, commit) = to_frames(limiter, &roster, scope, clocks, is_last);
    let head = (scope == DenialScope::All).then(|| FILE_HEAD.to_vec());
    head.into_iter().chain(frames).chain([commit]).flatten().collect()
}

fn search(limiter: &Limiter, clocks: HostClocks, key: &str) -> Denials {
    limiter.denials(clocks.node_ns(), &[Request::check(b"", key.as_bytes())])
}

fn count(denials: &Denials) -> u64 {
    denials.found.iter().map(|it| it.run.count).sum()
}

/// A file of two writes, which end at 10 s and 20 s. The customer has one denial in each.
fn two_writes(is_last: bool) -> (Vec<u8>, usize) {
    let limiter = start(at(0));
    deny(&limiter, at(5 * SECOND), "customer");
    let mut file = write(&limiter, DenialScope::All, at(10 * SECOND), false);
    let first_bytes = file.len();
    deny(&limiter, at(15 * SECOND), "customer");
    file.extend(write(&limiter, DenialScope::Unsaved, at(20 * SECOND), is_last));
    (file, first_bytes)
}

#[test]
fn denials_and_members_keep_their_age_across_a_reboot_without_their_limit() {
    let (file, _) = two_writes(true);
    assert!(!file.windows(8).any(|it| it == b"customer"));
    let now = rebooted(6 * DAY);
    let ago = |boot_ns: u64| now.node_ns() - (6 * DAY - boot_ns);
    let limiter = start_with(limit("other"), 7, now);
    assert_eq!(load(&file, &limiter, now, false), Ok(vec![("b".to_owned(), ago(0))]));
    let denials = search(&limiter, now, "customer");
    let [found] = &denials.found[..] else { panic!("{denials:?}") };
    assert_eq!((&found.limit_name[..], &found.by[..], found.run.count), ("api", "{key}", 2));
    assert_eq!([found.run.first_ns, found.run.last_ns], [ago(5 * SECOND), ago(15 * SECOND)]);
    let down = DenialGap { since_ns: ago(20 * SECOND), until_ns: now.node_ns() };
    assert_eq!(denials.stops, [DenialGap { since_ns: 0, until_ns: ago(0) }, down]);

    let later = rebooted(8 * DAY);
    let limiter = start(later);
    load(&file, &limiter, later, false).unwrap();
    assert_eq!(count(&search(&limiter, later, "customer")), 0);
}

#[test]
fn only_a_finished_handover_leaves_no_gap() {
    let stops = |is_last, began_s: u64, is_successor| {
        let limiter = start(at(began_s * SECOND));
        deny(&limiter, at(29 * SECOND), "customer");
        load(&two_writes(is_last).0, &limiter, at(30 * SECOND), is_successor).unwrap();
        let denials = search(&limiter, at(30 * SECOND), "customer");
        assert_eq!(count(&denials), 3);
        denials.stops.len() - 1
    };
    assert_eq!(stops(true, 19, true), 0);
    // The predecessor crashed; it stored no denials; the clock went back during a stop.
    assert_eq!([stops(false, 19, true), stops(true, 21, true), stops(true, 19, false)], [1; 3]);
}

#[test]
fn many_stops_become_fewer_and_wider() {
    let mut file = two_writes(true).0;
    for hour in 1..=40 {
        let limiter = start(at(hour * HOUR));
        load(&file, &limiter, at(hour * HOUR), false).unwrap();
        file = write(&limiter, DenialScope::All, at(hour * HOUR + SECOND), true);
        let denials = search(&limiter, at(hour * HOUR), "customer");
        assert_eq!((count(&denials), denials.stops.len() as u64), (2, (hour + 1).min(16)));
        let is_in_gap =
            |ns| denials.stops.iter().any(|it| (it.since_ns..it.until_ns).contains(&ns));
        assert!((0..hour).all(|hour| is_in_gap(at(hour * HOUR + HOUR / 2).node_ns())));
    }
}

#[test]
fn a_damaged_file_gives_its_whole_writes_and_a_gap_for_the_rest() {
    let (file, first_bytes) = two_writes(true);
    let now = at(30 * SECOND);
    // Small tables are quick to make.
    let others = || (0..200).map(|number| limit(&number.to_string())).collect();
    let plan = Plan::compile(others(), Unmatched::Allow).unwrap();
    let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [7; 16]));
    limiter.enable_denials(now.node_ns());
    for at_byte in 0..file.len() {
        let mut flipped = file.clone();
        flipped[at_byte] ^= 1;
        for damaged in [&flipped, &file[..at_byte]] {
            let before = count(&search(&limiter, now, "customer"));
            let loaded = load(damaged, &limiter, now, true);
            let denials = search(&limiter, now, "customer");
            assert_eq!(loaded.is_ok(), at_byte >= first_bytes, "{at_byte}");
            assert_eq!(count(&denials) - before, u64::from(loaded.is_ok()), "{at_byte}");
            let gap = denials.stops.last().unwrap();
            assert!(gap.since_ns <= at(10 * SECOND).node_ns() && gap.until_ns == now.node_ns());
        }
    }
    let stranger = start_with(limit("api"), 8, now);
    assert_eq!(load(&file, &stranger, now, false), Err(UnusableDenials::OtherSecret));
}

#[test]
fn conditions_rule_out_stored_denials_only_if_the_limits_are_the_same() {
    let on = |path: &str| {
        limit("api").with_key("{key}").with_selector(Selector::default().with_endpoints([path]))
    };
    let limiter = start_with(on("/a"), 7, at(0));
    deny(&limiter, at(SECOND), "customer");
    let file = write(&limiter, DenialScope::All, at(2 * SECOND), true);
    let found_at_b = |path| {
        let limiter = start_with(on(path), 7, at(HOUR));
        load(&file, &limiter, at(HOUR), false).unwrap();
        count(&limiter.denials(at(HOUR).node_ns(), &[Request::check(b"/b", b"customer")]))
    };
    assert_eq!(["/a", "/c"].map(found_at_b), [0, 1]);
}

#[test]
fn a_flood_writes_little_and_its_losses_outlast_the_process() {
    let limiter = start(at(0));
    let customers = || (0..200).map(|number| format!("customer {number}"));
    customers().for_each(|key| deny(&limiter, at(HOUR), &key));
    let flood = |from: u32, count: u32| {
        (from..from + count).for_each(|number| deny(&limiter, at(DAY), &number.to_string()));
    };
    flood(0, 120_000);
    let mut file = write(&limiter, DenialScope::All, at(DAY), false);
    assert!((2_000_000..2_500_000).contains(&file.len()), "{}", file.len());
    flood(120_000, 40_000);
    let appended = write(&limiter, DenialScope::Unsaved, at(DAY), true);
    assert!((100_000..150_000).contains(&appended.len()), "{}", appended.len());
    file.extend(appended);

    let now = rebooted(DAY + HOUR);
    let limiter = start(now);
    load(&file, &limiter, now, false).unwrap();
    let flood_ns = now.node_ns() - HOUR;
    for key in customers() {
        let denials = search(&limiter, now, &key);
        assert_eq!(count(&denials), 1, "{key}");
        assert_eq!(
            denials.overwritten["api"],
            DenialGap { since_ns: flood_ns, until_ns: flood_ns }
        );
    }
}
