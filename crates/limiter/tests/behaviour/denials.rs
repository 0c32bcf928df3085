//! The history of denials: what it keeps, how long, and what it says about its gaps.

use limiter::internals::{DenialGap, DenialKind, DenialRun, Denials, ListedKey};
use limiter::{
    Limit, Limiter, Missing, Op, Operation, Plan, Quota, Request, ReserveOptions, Subject,
    Unmatched,
};

use crate::exact::{Leader, member_with};
use crate::support::{DAY, HOUR, SECOND, START, at, bucket, keys, limiter, over, passes, submit};

const MINUTE: u64 = 60 * SECOND;
const WEEK: u64 = 7 * DAY;
const MIB: usize = 1 << 20;

fn watched(limits: Vec<Limit>) -> Limiter {
    let limiter = limiter(limits);
    limiter.enable_denials(START);
    limiter
}

/// Admits one check of each key within a test.
fn once(name: &str) -> Limit {
    Limit::new(name, bucket(1, 1, 30 * DAY))
}

/// Limits named `0`, `1` and so on, at the endpoints `/0`, `/1` and so on.
fn numbered(count: usize) -> Vec<Limit> {
    (0..count).map(|n| once(&n.to_string()).with_selector(at(&format!("/{n}")))).collect()
}

fn deny(limiter: &Limiter, now_ns: u64, endpoint: &str, key: &str) {
    let request = Request::check(endpoint.as_bytes(), key.as_bytes()).with_cost(2);
    assert!(!submit(limiter, now_ns, &request).allowed);
}

fn reload(limiter: &Limiter, now_ns: u64, limits: Vec<Limit>) {
    limiter.replace(now_ns, Plan::compile(limits, Unmatched::Deny).unwrap()).unwrap();
}

pub(crate) fn search(limiter: &Limiter, now_ns: u64, key: &str) -> Denials {
    limiter.denials(now_ns, &[Request::check(b"", key.as_bytes())])
}

/// The limit, the template, the reason and the count of each run, sorted.
pub(crate) fn rows(denials: &Denials) -> Vec<String> {
    let rows = denials.found.iter().map(|it| {
        let DenialKind::Verdict { reason, is_peek } = it.kind else { panic!("{it:?}") };
        let peek = if is_peek { " peek" } else { "" };
        format!("{} {} {} {}{peek}", it.limit_name, it.by, reason.as_str(), it.run.count)
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort();
    rows
}

#[test]
fn only_an_enforced_denial_in_an_enabled_history_takes_memory() {
    let unwatched = limiter(vec![once("l")]);
    passes(&unwatched, START, "ann", 3);
    assert_eq!(unwatched.denial_bytes(), 0);

    let trial = once("trial").with_shadow(true);
    let limiter = watched(vec![trial, Limit::new("l", bucket(3, 3, DAY))]);
    assert_eq!(passes(&limiter, START, "ann", 3), 3);
    assert_eq!(limiter.denial_bytes(), 0);
    passes(&limiter, START, "ann", 2);
    assert!((4 * MIB - 1_000..=4 * MIB).contains(&limiter.denial_bytes()));
    assert_eq!(rows(&search(&limiter, START, "ann")), ["l {key} limit 2"]);
    assert!(search(&limiter, START, "bob").found.is_empty());
}

#[test]
fn only_a_given_value_rules_a_limit_out_and_only_since_its_last_edit() {
    let bots = |patterns: &str| {
        let selector = at("GET /a").with_match("agent", patterns.split(' ')).with_absent("user");
        let mut selector = selector.with_networks(["10.0.0.0/8".parse().unwrap()]);
        selector = selector.with_attributes([("plan", "free")]);
        vec![once("bots").with_selector(selector).with_key("*")]
    };
    let limiter = watched(bots("*bot*"));
    let blank = || Request::check(b"", b"ann");
    let with = |name: &'static str, it: &'static str| {
        blank().with_attribute(name.as_bytes(), it.as_bytes())
    };
    let crawler =
        with("agent", "bot").with_attribute(b"ip", b"10.0.0.1").with_attribute(b"plan", b"free");
    let crawler = {
        let mut request = crawler;
        request.endpoint = b"GET /a";
        request
    }
    .with_cost(2);
    assert!(!submit(&limiter, START, &crawler).allowed);
    let runs = |caller| limiter.denials(START + 2 * HOUR, &[caller]).found.len();
    assert_eq!([blank(), crawler.clone(), Request::check(b"/A/", b"")].map(runs), [1; 3]);
    let others = [("agent", "fox"), ("user", "u"), ("ip", "::1"), ("plan", "pro")];
    assert_eq!(others.map(|(name, value)| runs(with(name, value))), [0; 4]);
    assert_eq!(runs(Request::check(b"/b", b"")), 0);

    reload(&limiter, START + MINUTE, bots("*bot* *spider*"));
    assert_eq!(runs(with("agent", "fox")), 0);
    reload(&limiter, START + MINUTE, bots("bot"));
    assert!(!submit(&limiter, START + HOUR, &crawler).allowed);
    assert_eq!([with("agent", "robot"), crawler].map(runs), [1, 2]);
}

#[test]
fn a_pause_of_ten_minutes_ends_a_run_and_a_week_forgets_it() {
    let limiter = watched(vec![once("l")]);
    let time = |minute| START + minute * MINUTE;
    for minute in [8, 9, 11, 20, 30, 300] {
        deny(&limiter, time(minute), "", "ann");
    }
    let runs = |now_ns| -> Vec<_> {
        search(&limiter, now_ns, "ann").found.iter().map(|it| it.run).collect()
    };
    let run = |count, first, last| DenialRun { count, first_ns: time(first), last_ns: time(last) };
    assert_eq!(runs(time(8) + WEEK), [run(4, 8, 20), run(1, 30, 30), run(1, 300, 300)]);
    assert_eq!(runs(time(40) + WEEK), [run(1, 300, 300)]);
}

#[test]
fn each_way_to_ask_counts_once_and_peeks_stay_apart() {
    let closed = Limit::new("closed", Quota::Deny).with_selector(at("/closed"));
    let strict = once("strict").with_key("{team}").with_missing(Missing::Deny);
    let spent = once("l").with_overrides([over(keys(&["cy"]), bucket(1, 1, DAY))]);
    let limiter = watched(vec![once("l")]);
    let strict = strict.with_selector(at("/strict"));
    reload(&limiter, START, vec![closed, strict, spent.with_selector(at("/l"))]);
    let ban = Operation::Ban { subject: Subject::Key(b"evil".to_vec()), for_ns: None };
    limiter.operate(START, &ban).unwrap();
    for (endpoint, key, row) in [
        ("/closed", "ann", "closed {key} deny"),
        ("/strict", "bob", "strict {key} deny"),
        ("/l", "cy", "l/~1 {key} limit"),
        ("/l", "evil", " {key} banned"),
        ("/other", "lost", " {key} unmatched"),
    ] {
        let request = Request::check(endpoint.as_bytes(), key.as_bytes());
        for op in [Op::Debit, Op::Debit, Op::Check, Op::Peek] {
            submit(&limiter, START, &request.clone().with_op(op));
        }
        limiter.why(START, &request).unwrap();
        let fine = Request::check(b"/strict", b"fine").with_attribute(b"team", b"t");
        let requests = [fine, Request::check(b"/closed", b"other"), request];
        limiter.decide_together(START, &requests).unwrap();
        drop(limiter.reserve(START, &requests, &ReserveOptions::default()).unwrap());
        let want = [format!("{row} 1 peek"), format!("{row} 3")];
        assert_eq!(rows(&search(&limiter, START, key)), want);
    }
    assert!(search(&limiter, START, "fine").found.is_empty());
}

#[test]
fn an_exact_limit_counts_once_whoever_denies() {
    let plan = Plan::compile(vec![once("l").with_exact(true)], Unmatched::Allow).unwrap();
    let member = member_with(plan);
    member.enable_denials(START);
    let mut leader = Leader::default();
    // The member denies the second check from its mirror, and asks the leader again for the third.
    for now_ns in [START, START, START + MINUTE] {
        leader.decide(&member, now_ns, &Request::check(b"", b"ann"));
    }
    assert_eq!(rows(&search(&member, START + MINUTE, "ann")), ["l {key} limit 2"]);
    assert_eq!(passes(&member, START + MINUTE, "hasty", 1), 0);
    assert_eq!(rows(&search(&member, START + MINUTE, "hasty")), ["l {key} share 1"]);
}

#[test]
fn a_search_uses_the_values_that_it_has_and_names_the_others() {
    let by = |name, key: &str| once(name).with_key(key);
    let limiter = watched(vec![
        by("all", "*"),
        by("net", "{ip}"),
        by("team", "{team} at {endpoint}"),
        Limit::new("closed", Quota::Deny),
    ]);
    let request = Request::check(b"/a", b"ann")
        .with_attribute(b"ip", b"2001:db8::1")
        .with_attribute(b"team", b"t");
    submit(&limiter, START, &request.clone().with_cost(2));

    let by_key = search(&limiter, START, "ann");
    assert_eq!(rows(&by_key), ["all * limit 1", "closed {key} deny 1"]);
    assert_eq!(Vec::from_iter(by_key.missing), ["ip", "team"]);
    let neighbour = Request::check(b"", b"").with_attribute(b"ip", b"2001:DB8::2");
    let by_address = limiter.denials(START, &[neighbour]);
    assert_eq!(rows(&by_address), ["all * limit 1", "closed {ip} deny 1", "net {ip} limit 1"]);
    let by_all = limiter.denials(START, &[request.clone(), request]);
    let own = ["closed {key} deny 1", "net {ip} limit 1", "team {team} at {endpoint} limit 1"];
    assert_eq!(rows(&by_all)[1..], own);
    assert!(by_all.missing.is_empty());
}

#[test]
fn denials_outlast_their_limit_by_a_week() {
    let limiter = watched(vec![once("old")]);
    deny(&limiter, START, "", "ann");
    let later = START + 2 * WEEK;
    deny(&limiter, later, "", "ann");
    reload(&limiter, later, vec![once("old").with_ipv6_prefix(48)]);
    deny(&limiter, later, "", "ann");
    reload(&limiter, later, vec![once("new")]);
    deny(&limiter, later, "", "ann");
    reload(&limiter, later + WEEK, vec![once("new")]);
    let found = rows(&search(&limiter, later + WEEK, "ann"));
    assert_eq!(found, ["new {key} limit 1", "old {key} limit 2"]);
    assert!(limiter.denial_bytes() > 4 * MIB);
    reload(&limiter, later + WEEK + SECOND, vec![once("new")]);
    assert!(limiter.denial_bytes() < 4 * MIB);
}

#[test]
fn a_flood_erases_only_its_own_limit_and_every_loss_is_reported() {
    // Many limits make each table small.
    let limiter = watched(numbered(1_000));
    deny(&limiter, START, "/1", "ann");
    let time = |number: u64| START + number * 10 * SECOND;
    (0..3_000).for_each(|number| deny(&limiter, time(number), "/0", &number.to_string()));
    let end = time(3_000);
    assert_eq!(rows(&search(&limiter, end, "ann")), ["1 {key} limit 1"]);
    for number in (1..3_000).step_by(7) {
        let Denials { found, overwritten, .. } = search(&limiter, end, &number.to_string());
        let DenialGap { since_ns, until_ns } = overwritten["0"];
        assert!(found.len() == 1 || (since_ns..=until_ns).contains(&time(number)), "{number}");
        assert_eq!(overwritten.len(), 1);
    }
    assert!(search(&limiter, end + WEEK, "0").overwritten.is_empty());
}

#[test]
fn all_limits_together_stay_within_32_mib() {
    let limiter = watched(vec![once("l")]);
    for number in 0..150 {
        reload(&limiter, START, vec![once(&number.to_string())]);
        deny(&limiter, START, "", "ann");
    }
    assert!((31 * MIB..=32 * MIB + 150 * 1_024).contains(&limiter.denial_bytes()));
    assert_eq!(search(&limiter, START, "ann").found.len(), 150);
}

/// A limiter with small tables, in which 40 customers are denied once within the first hour.
fn with_customers() -> (Limiter, Vec<String>) {
    let limiter = watched(numbered(1_000));
    let customers: Vec<_> = (0..40).map(|number| format!("customer {number}")).collect();
    for (minute, key) in (0..).zip(&customers) {
        deny(&limiter, START + minute * MINUTE, "/0", key);
    }
    (limiter, customers)
}

/// The oldest entry of a set once made room, so a flood of seconds erased the whole day.
#[test]
fn a_flood_leaves_the_denials_of_earlier_days_and_hours() {
    for (begin, length) in [(DAY, MINUTE), (DAY, 2 * DAY), (2 * HOUR, MINUTE), (2 * HOUR, 3 * HOUR)]
    {
        let (limiter, customers) = with_customers();
        let time = |number: u64| START + begin + length / 20_000 * number;
        (0..20_000).for_each(|number| deny(&limiter, time(number), "/0", &number.to_string()));
        for key in &customers {
            let Denials { found, overwritten, .. } = search(&limiter, time(20_000), key);
            assert_eq!(found.len(), 1, "{key} after {begin} for {length}");
            assert!(overwritten["0"].since_ns >= time(0), "{key} after {begin} for {length}");
        }
    }
}

#[test]
fn later_denials_take_the_room_of_a_flood_and_a_repeated_key_outlasts_it() {
    let limiter = watched(numbered(1_000));
    for number in 0..20_000 {
        deny(&limiter, START, "/0", &number.to_string());
        if number % 1_000 == 0 && number >= 10_000 {
            (0..2).for_each(|_| deny(&limiter, START, "/0", "ann"));
        }
    }
    let later = START + 2 * HOUR;
    (0..100).for_each(|number| deny(&limiter, later, "/0", &format!("late {number}")));
    assert_eq!(rows(&search(&limiter, later, "ann")), ["0 {key} limit 20"]);
    for number in 0..100 {
        let Denials { found, overwritten, .. } = search(&limiter, later, &format!("late {number}"));
        assert_eq!(found.len(), 1);
        assert!(overwritten.values().all(|it| it.until_ns == START));
    }
}

#[test]
fn one_value_finds_the_denials_of_every_key_that_contains_it() {
    let by = |name, key: &str| once(name).with_key(key);
    let limiter = watched(vec![
        by("route", "{key}:{endpoint}"),
        by("org", "o-{org}"),
        by("project", "{org}:{project}"),
        by("net", "{project}:{ip}"),
        by("channel", "{org}/{channel}").with_selector(at("/c/{channel}")),
        Limit::new("closed", Quota::Deny).with_key("{org}:{project}"),
    ]);
    for (endpoint, project) in [("/c/general", "web"), ("/b", "app")] {
        let request = Request::check(endpoint.as_bytes(), b"ann").with_attribute(b"org", b"acme");
        let request = request.with_attribute(b"project", project.as_bytes());
        submit(&limiter, START, &request.with_attribute(b"ip", b"2001:db8::1").with_cost(2));
    }
    let found = |key| rows(&search(&limiter, START, key));
    assert_eq!(found("ann"), ["closed {key} deny 2", "route {key} limit 2"]);
    let of_org = [
        "channel {org} limit 1",
        "closed {org} deny 2",
        "org {org} limit 2",
        "project {org} limit 2",
    ];
    assert_eq!(found("acme"), of_org);
    let of_project =
        ["closed {project} deny 1", "net {project} limit 1", "project {project} limit 1"];
    assert_eq!(found("web"), of_project);
    assert_eq!(found("General"), ["channel {channel} limit 1"]);
    assert_eq!(found("2001:db8::2"), ["net {ip} limit 2"]);
    assert_eq!(found("acm"), [""; 0]);
    assert_eq!(Vec::from_iter(search(&limiter, START, "acme").missing), ["project"]);

    let named = Request::check(b"", b"").with_attribute(b"project", b"web");
    assert_eq!(rows(&limiter.denials(START, &[named])), of_project);
    let swapped = Request::check(b"", b"").with_attribute(b"project", b"acme");
    assert_eq!(rows(&limiter.denials(START, &[swapped])), [""; 0]);
}

#[test]
fn each_request_of_a_group_and_a_deferred_one_are_found_by_their_own_values() {
    let limit = once("l").with_key("{key}:{endpoint}");
    let limiter = watched(vec![limit.clone()]);
    let requests = [Request::check(b"/a", b"ann"), Request::check(b"/a", b"bob").with_cost(2)];
    limiter.decide_together(START, &requests).unwrap();
    assert_eq!(rows(&search(&limiter, START, "bob")), ["l {key} limit 1"]);
    assert!(search(&limiter, START, "ann").found.is_empty());

    let member =
        member_with(Plan::compile(vec![limit.with_exact(true)], Unmatched::Allow).unwrap());
    member.enable_denials(START);
    let mut leader = Leader::default();
    for now_ns in [START, START + MINUTE] {
        leader.decide(&member, now_ns, &requests[0]);
    }
    assert_eq!(rows(&search(&member, START + MINUTE, "ann")), ["l {key} limit 1"]);
}

#[test]
fn a_listed_key_is_found_whatever_its_text_and_says_if_other_limits_were_not_searched() {
    let closed = Limit::new("closed", Quota::Deny).with_key("{org}:{key}");
    let limiter = watched(vec![once("plain"), once("joined").with_key("{key}:{endpoint}"), closed]);
    limiter.enable_top(START);
    submit(
        &limiter,
        START,
        &Request::check(b"/a", b"ann").with_attribute(b"org", b"o").with_cost(2),
    );
    let top = limiter.top(START, 5, 1);
    for (limit, row, missing) in [
        ("joined", "joined {key}:{endpoint} limit 1", &["key"][..]),
        ("closed", "closed {org}:{key} deny 1", &["key"]),
        ("plain", "plain {key} limit 1", &[]),
    ] {
        let key = &top.limits[limit].denials.keys[0];
        let listed = ListedKey { rule: &key.rule, hash: key.denial_hash.unwrap() };
        let denials =
            limiter.denials_with_listed(START, &[Request::check(b"", &key.key)], &[listed]);
        assert_eq!(rows(&denials).iter().filter(|it| *it == row).count(), 1, "{denials:?}");
        assert_eq!(Vec::from_iter(denials.missing), missing);
    }
}
