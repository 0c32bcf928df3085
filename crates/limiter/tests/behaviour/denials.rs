//! The history of denials: what it keeps, how long, and what it says about its gaps.

use limiter::internals::{DenialKind, DenialRun, Denials};
use limiter::{
    Limit, Limiter, Missing, Op, Operation, Plan, Quota, Request, ReserveOptions, Subject,
    Unmatched,
};

use crate::exact::{Leader, member_with};
use crate::support::{DAY, HOUR, SECOND, START, at, bucket, keys, limiter, over, passes, submit};

const MINUTE: u64 = 60 * SECOND;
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
    assert!((MIB - 1_000..=MIB).contains(&limiter.denial_bytes()));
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
fn a_pause_of_ten_minutes_ends_a_run_and_a_day_forgets_it() {
    let limiter = watched(vec![once("l")]);
    let time = |minute| START + minute * MINUTE;
    for minute in [8, 9, 11, 20, 30, 300] {
        deny(&limiter, time(minute), "", "ann");
    }
    let runs = |now_ns| -> Vec<_> {
        search(&limiter, now_ns, "ann").found.iter().map(|it| it.run).collect()
    };
    let run = |count, first, last| DenialRun { count, first_ns: time(first), last_ns: time(last) };
    assert_eq!(runs(time(8) + DAY), [run(4, 8, 20), run(1, 30, 30), run(1, 300, 300)]);
    assert_eq!(runs(time(40) + DAY), [run(1, 300, 300)]);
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
    assert_eq!(Vec::from_iter(by_key.missing), ["endpoint", "ip", "team"]);
    let neighbour = Request::check(b"", b"").with_attribute(b"ip", b"2001:DB8::2");
    let by_address = limiter.denials(START, &[neighbour]);
    assert_eq!(rows(&by_address), ["all * limit 1", "closed {ip} deny 1", "net {ip} limit 1"]);
    let by_all = limiter.denials(START, &[request.clone(), request]);
    let own = ["closed {key} deny 1", "net {ip} limit 1", "team {team} at {endpoint} limit 1"];
    assert_eq!(rows(&by_all)[1..], own);
    assert!(by_all.missing.is_empty());
}

#[test]
fn denials_outlast_their_limit_by_a_day() {
    let limiter = watched(vec![once("old")]);
    deny(&limiter, START, "", "ann");
    let later = START + 2 * DAY;
    deny(&limiter, later, "", "ann");
    reload(&limiter, later, vec![once("old").with_ipv6_prefix(48)]);
    deny(&limiter, later, "", "ann");
    reload(&limiter, later, vec![once("new")]);
    deny(&limiter, later, "", "ann");
    reload(&limiter, later + DAY, vec![once("new")]);
    let found = rows(&search(&limiter, later + DAY, "ann"));
    assert_eq!(found, ["new {key} limit 1", "old {key} limit 2"]);
    assert!(limiter.denial_bytes() > MIB);
    reload(&limiter, later + DAY + SECOND, vec![once("new")]);
    assert!(limiter.denial_bytes() < MIB);
}

#[test]
fn a_flood_erases_only_its_own_limit_and_every_loss_is_reported() {
    // Many limits make each table small.
    let limiter = watched(numbered(1_000));
    deny(&limiter, START, "/1", "0");
    let time = |number: u64| START + number * 10 * SECOND;
    (0..3_000).for_each(|number| deny(&limiter, time(number), "/0", &number.to_string()));
    let end = time(3_000);
    assert_eq!(rows(&search(&limiter, end, "0")), ["1 {key} limit 1"]);
    for number in (1..3_000).step_by(7) {
        let Denials { found, overwritten, .. } = search(&limiter, end, &number.to_string());
        assert!(found.len() == 1 || overwritten["0"] >= time(number), "{number}");
        assert!(overwritten["0"] < end - HOUR / 4, "{number}");
        assert_eq!(overwritten.len(), 1);
    }
    assert!(search(&limiter, end + DAY, "0").overwritten.is_empty());
}

#[test]
fn all_limits_together_stay_within_32_mib() {
    let limiter = watched(vec![once("l")]);
    for number in 0..150 {
        reload(&limiter, START, vec![once(&number.to_string())]);
        deny(&limiter, START, "", "ann");
    }
    assert!((31 * MIB..=32 * MIB).contains(&limiter.denial_bytes()));
    assert_eq!(search(&limiter, START, "ann").found.len(), 150);
}
