//! Holds the suggestions to what the real limiter decides.

use compact::SortedSet;
use rng::Rng;
use serde_json::{Value, json};

use super::report::{Candidate, Suggestion};
use super::{Suggestions, suggestions_to_svg};
use crate::compare::replay::tests::{config_of, log_of, run};
use crate::compare::trace::{SortedCalls, TraceOptions, TraceReader, WantedValues};
use crate::compare::{replay, replay_to_text};

/// Three minutes before midnight in Berlin.
const START_MS: u64 = 1_796_079_420_000;
/// `<N>` stands for the count, and `<B>` for a third of it.
const QUOTAS: [&str; 8] = [
    "rate = '<N>/min'",
    "rate = '<N>/7s'\nburst = <B>",
    "algorithm = 'leaky-bucket'\nrate = '<N>/min'\nburst = <B>",
    "algorithm = 'leaky-bucket'\nrate = '<N>/min'\nburst = <B>\nqueue = true",
    "algorithm = 'fixed-window'\nlimit = '<N> per 30s'",
    "algorithm = 'fixed-window'\nlimit = '<N> per calendar-day'\ntime_zone = 'Europe/Berlin'",
    "algorithm = 'sliding-window'\nlimit = '<N> per 20s'",
    "algorithm = 'sliding-log'\nlimit = '<N> per 20s'",
];

/// Over a thousand light callers, and some who call in bursts or steadily, each at its own pace.
fn generated_log(seed: u64) -> String {
    let mut rng = Rng::new(seed);
    let resolution_ms = if seed.is_multiple_of(2) { 1 } else { 1_000 };
    let mut log = String::from("time,ip,endpoint,cost,status,bytes\n");
    for caller in 0..rng.between(1_000, 1_100) {
        let calls = if caller < 30 { rng.between(5, 90) } else { 1 };
        let pace_ms = rng.one_of(&[50, 700, 6_000]);
        let mut time_ms = START_MS + rng.below(200_000);
        for call in 0..calls {
            time_ms += rng.below(pace_ms) * rng.one_of(&[0, 1, 1, 1, 1, 1, 1, 9]);
            let time_ms = time_ms - time_ms % resolution_ms;
            let address = format!("198.18.{}.{}", caller / 256, caller % 256);
            let cost = rng.one_of(&[1, 1, 1, 4]);
            let status = if call == 0 { 401 } else { rng.one_of(&[200, 401]) };
            let bytes = rng.one_of(&[1, 2, 3, 5, 8, 13, 21, 150]);
            log += &format!("{time_ms},{address},GET /,{cost},{status},{bytes}\n");
        }
    }
    log
}

fn calls_for(file: &str, log: &str) -> SortedCalls {
    let wanted = WantedValues::new(&config_of(file), None, false);
    let mut reader = TraceReader::new(TraceOptions { wanted, ..TraceOptions::default() });
    reader.read("log", log.as_bytes()).unwrap();
    reader.finish().unwrap().0
}

fn suggest(file: &str, log: &str) -> Suggestions {
    run(file, log).suggestions.unwrap()
}

fn assert_smallest(seed: u64, settings: &str) {
    let file = |count: u64| {
        let settings = settings.replace("<N>", &count.to_string());
        let settings = settings.replace("<B>", &count.div_ceil(3).to_string());
        format!("[[limit]]\nname = 'a'\nkey = '{{ip}}'\n{settings}")
    };
    let log = generated_log(seed);
    let mut calls = calls_for(&file(30), &log);
    let mut hits_under = |count| {
        calls.rewind("").unwrap();
        let replay = replay(&mut calls, config_of(&file(count)), None).unwrap();
        replay.denials.get("a").map_or(0, |it| it.keys.len() as u64)
    };
    let Suggestion { callers, configured, spares_99, spares_99_9, spares_all, .. } =
        suggest(&file(30), &log).limits.remove(0);
    let addresses: SortedSet<_> = log.lines().skip(1).map(|it| it.split(',').nth(1)).collect();
    assert_eq!(callers, addresses.len() as u64);
    assert_eq!(hits_under(30), configured.hits, "seed {seed}: {settings}");
    for (figure, hits_max) in [(spares_99, callers / 100), (spares_99_9, 1), (spares_all, 0)] {
        let Candidate { count, hits, .. } = figure;
        let case = format!("seed {seed}: {count} with {settings}");
        assert!(hits <= hits_max, "{case}");
        assert_eq!(hits_under(count), hits, "{case}");
        for lower in SortedSet::from([count - 1, count * 9 / 10]) {
            assert!(hits_under(lower) > hits_max, "{lower} is enough in {case}");
        }
    }
}

#[test]
fn each_figure_spares_its_part_of_the_callers_and_a_lower_limit_does_not() {
    for (index, quota) in (0..).zip(QUOTAS) {
        (0..quick_or_all(1, 2)).for_each(|seed| assert_smallest(2 * index + seed, quota));
    }
}

#[test]
fn that_also_holds_for_limits_that_count_responses() {
    let quotas = (100..).zip(QUOTAS).filter(|(_, it)| !it.contains("queue"));
    for (seed, quota) in quotas.take(quick_or_all(1, usize::MAX)) {
        assert_smallest(seed, &format!("{quota}\ncount.status = 401"));
        assert_smallest(seed + 101, &format!("{quota}\ncount.bytes = true"));
    }
}

/// 200 visitors with one call each, within ten minutes.
fn visitors(change: impl Fn(u64) -> Value) -> Vec<Value> {
    let visitor = |number: u64| {
        let mut line = json!({"time": 3 * number + 1, "ip": format!("198.18.0.{number}")});
        line.as_object_mut().unwrap().extend(change(number).as_object().unwrap().clone());
        line
    };
    (0..200).map(visitor).collect()
}

#[test]
fn lists_the_callers_above_the_first_figure_whatever_other_limits_deny() {
    let file = "allow.ips = '203.0.113.1'
        limit = [
            { name = 'closed', endpoint = '/a', deny = true },
            { name = 'address', key = '{ip}', rate = '5/min', lockout = '1h' },
            { name = 'all', key = '*', algorithm = 'fixed-window', limit = '9 per 1h' },
            { name = 'idle', endpoint = '/never', rate = '1/s' },
            { name = 'penalty', key = '{ip}', rate = '1/h', count.refusals = 'address' },
        ]";
    let mut lines = visitors(|_| json!({}));
    lines.extend(vec![json!({"ip": "203.0.113.1"}); 50]);
    lines.extend(vec![json!({"ip": "2001:db8::1", "uri": "/b", "agent": "rare"}); 5]);
    lines.extend(vec![json!({"ip": "2001:db8::2", "uri": "/a?q", "agent": "usual"}); 15]);
    let report = run(file, &log_of(&lines));
    let text = Vec::from_iter(replay_to_text(&report).split_whitespace()).join(" ");
    for part in [
        "each limit is judged alone",
        "address 201 5/min 1 1/min 20/min 20/min",
        "all is shared: its peak is 220 per 1h, and the file has 9 per 1h",
        "no suggestion for `idle`: nothing",
        "no suggestion for `penalty`: refusals",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(text.ends_with("user agent 2001:db8::/64 20 20 GET /a (75 %) usual"), "{text}");
    assert_eq!(report.suggestions.unwrap().limits[0].curve, [(1, 1), (20, 0)]);
}

#[test]
fn warns_of_a_log_that_is_short_or_coarse_or_shows_proxies() {
    let same: fn(u64) -> Value = |_| json!({});
    for (settings, change, expected) in [
        ("rate = '9/min'", same, ""),
        ("rate = '9/min', burst = 3", same, "its `burst`"),
        (
            "rate = '9/min'",
            |it| if it < 50 { json!({"key": "-", "ip": ""}) } else { json!({"key": it}) },
            "no key",
        ),
        ("rate = '9/h'", same, "too short"),
        ("rate = '9/s'", same, "too coarse"),
        ("rate = '600/min', burst = 5", same, "too coarse"),
        ("algorithm = 'fixed-window', limit = '9 per 1s'", same, ""),
        ("rate = '9/s'", |it| json!({"time": format!("{it}.123")}), ""),
        ("rate = '9/min'", |it| json!({"ip": format!("10.0.0.{it}")}), ""),
        ("rate = '9/min'", |it| json!({"ip": format!("10.0.0.{}", it % 3)}), "proxies"),
        (
            "rate = '9/min'",
            |it| json!({"ip": format!("192.0.2.{}", it % 3), "agent": it}),
            "proxies",
        ),
        ("rate = '9/min'", |it| json!({"ip": format!("192.0.2.{}", it % 3)}), "the busiest one"),
        ("rate = '9/min'", |it| json!({"ip": "10.0.0.1", "key": it % 3}), "the busiest one"),
        (
            "algorithm = 'sliding-log', limit = '9 per 1m'",
            |_| json!({"endpoint": "GET /", "cost": 10_001}),
            "at most",
        ),
    ] {
        let file = format!("limit = [{{ name = 'a', {settings} }}]");
        let warnings = suggest(&file, &log_of(&visitors(change))).limits.remove(0).warnings;
        assert_eq!(warnings.is_empty(), expected.is_empty(), "{settings}: {warnings:?}");
        assert!(warnings.first().is_none_or(|it| it.contains(expected)), "{warnings:?}");
    }
    let log = log_of(&visitors(|it| json!({"ip": format!("192.0.2.{}", it % 3)}))).repeat(5);
    let found = suggest("limit = [{ name = 'a', rate = '9/min' }]", &log);
    assert!(found.limits[0].warnings[0].contains("a handful of addresses"));
}

/// The warnings for a limit by address, where each item of `callers` has an address, its number of
/// calls and its number of paths. The callers come one after the other.
fn warnings_for(settings: &str, callers: impl Iterator<Item = (String, u64, u64)>) -> Vec<String> {
    let mut log = String::from("time,ip,endpoint\n");
    for (second, (address, calls, paths)) in (1..).zip(callers) {
        log.extend((0..calls).map(|call| format!("{second},{address},GET /{}\n", call % paths)));
    }
    let file = format!("{settings}\nlimit = [{{ name = 'a', key = '{{ip}}', rate = '9/min' }}]");
    let found = suggest(&file, &log);
    let chart = suggestions_to_svg(&found);
    let warnings = found.limits[0].warnings.clone();
    assert_eq!(chart.matches("Warning: ").count(), warnings.len());
    warnings
}

/// `count` callers in the /16 `network`.
fn group(network: &str, count: u64, calls: u64, paths: u64) -> Vec<(String, u64, u64)> {
    (0..count).map(|it| (format!("{network}.{}.{}", it / 256, it % 256), calls, paths)).collect()
}

/// Trusted addresses counted only below 100 callers, and from 90 % of the calls.
#[test]
fn warns_of_trusted_addresses_unless_they_only_check_health() {
    for (proxies, calls, paths, is_warned) in [
        (400, 2, 1, true),
        (2, 100, 50, true),
        (20, 1, 1, false),
        (2, 2_000, 1, false),
        (16, 100, 2, false),
    ] {
        let callers = [group("198.18", 200, 5, 5), group("198.19", proxies, calls, paths)].concat();
        let warnings =
            warnings_for("request.trusted_proxies = ['198.19.0.0/16']", callers.into_iter());
        assert_eq!(warnings.len(), usize::from(is_warned), "{proxies}: {warnings:?}");
        assert!(warnings.iter().all(|it| it.contains("in `trusted_proxies`")), "{warnings:?}");
    }
}

/// A swarm made the first figure `1/min`, without a warning.
#[test]
fn warns_of_one_time_callers_that_set_the_figure_for_regular_ones() {
    let swarm = [group("198.18", 4_000, 1, 1), group("198.19", 500, 2, 2)].concat();
    let busier = [swarm.clone(), group("100.65", 90, 3, 3), group("100.66", 9, 6, 6)].concat();
    for (swarm, calls, words) in [
        (&swarm, 25, "so 2/min hits 40 of the 40 who made more than 4;"),
        (&swarm, 6, "so 2/min hits 40 of the 40 who made more than 4;"),
        (&busier, 25, "hits 40 of the 40 who made more than 8;"),
    ] {
        let callers = swarm.iter().cloned().chain(group("100.64", 40, calls, calls));
        let warnings = warnings_for("", callers);
        assert!(matches!(&warnings[..], [only] if only.contains(words)), "{warnings:?}");
    }
}

#[test]
fn honest_sites_get_no_warning() {
    // The callers with `n` calls are as frequent as `1 / n^power`.
    let thinning = |power: u32| -> Vec<_> {
        let of_size = |n: u64| group(&format!("11.{n}"), 4_000 / n.pow(power), n, n);
        (1..60).flat_map(of_size).collect()
    };
    for (site, callers) in [
        ("most visitors call once", thinning(2)),
        ("nearly all call once", thinning(3)),
        (
            "short links and a few scrapers",
            [group("198.18", 4_000, 1, 1), group("198.19", 9, 90, 9)].concat(),
        ),
        (
            "feed readers beside visitors",
            [group("198.18", 2_000, 1, 1), group("198.19", 400, 9, 9)].concat(),
        ),
        ("two mobile carriers", [group("198.18", 300, 9, 9), group("198.19", 200, 5, 5)].concat()),
        ("an internal API", group("10.4", 300, 12, 3)),
    ] {
        let settings = ["", "request.trusted_proxies = ['192.0.2.0/24']"];
        for settings in quick_or_all(&settings[..1], &settings) {
            assert_eq!(warnings_for(settings, callers.iter().cloned()), [""; 0], "{site}");
        }
    }
}

#[test]
fn a_bucket_with_too_many_calls_keeps_its_peak_and_its_usual_path() {
    let path = |number: u64| if number < 2_000 { "early" } else { "usual" };
    let lines = (0..10_000).map(|it| format!("{},ann,{}\n", START_MS + 100 * it, path(it)));
    let file = "limit = [{ name = 'a', algorithm = 'sliding-log', limit = '9 per 1m' }]";
    let caller = suggest(file, &String::from_iter(lines)).limits.remove(0).busiest.remove(0);
    assert!((600..=604).contains(&caller.peak), "{caller:?}");
    assert!((75..=85).contains(&caller.endpoint_percent), "{caller:?}");
    assert_eq!((caller.calls, caller.endpoint.as_deref()), (10_000, Some("usual")));
}

#[test]
fn texts_of_callers_stay_text_and_credentials_stay_hidden() {
    let odd = "<b>&\u{202e}\u{1b}]0\u{ffff}";
    let file = "request = { key = 'header:X-Key', attributes.token = 'header:Authorization' }
        limit = [{ name = 'a', rate = '1/h', missing = 'deny' }, { name = 'b', key = '{token}', rate = '1/h' }]";
    let line = json!({"x-key": odd, "agent": odd, "endpoint": odd, "authorization": "secret"});
    let report = run(file, &log_of(&[line.clone(), line]));
    let svg = suggestions_to_svg(report.suggestions.as_ref().unwrap());
    assert!(svg.contains("&lt;b&gt;&amp;\\u{202e}") && !svg.contains('\u{ffff}'), "{svg}");
    for output in [replay_to_text(&report), json!(report).to_string(), svg] {
        assert!(!output.contains(['\u{202e}', '\u{1b}']) && !output.contains("secret"), "{output}");
        assert!(output.contains("hidden-"), "{output}");
    }
}

#[test]
fn the_largest_costs_saturate() {
    for quota in QUOTAS {
        let file =
            format!("[[limit]]\nname = 'a'\n{quota}").replace("<N>", "9").replace("<B>", "3");
        let found = suggest(&file, &format!("1,ann,/,{0}\n1,ann,/,{0}\n2,ann,/,{0}\n", u64::MAX));
        assert_eq!(found.limits[0].spares_all.count, u64::MAX, "{quota}");
        assert!(suggestions_to_svg(&found).contains("hits 1 caller"));
    }
}

/// Returns `all` under `scripts/long variants`, and `quick` in the default run.
#[expect(clippy::disallowed_methods, reason = "a test has no other way to take an argument")]
fn quick_or_all<T>(quick: T, all: T) -> T {
    if std::env::var_os("RLNODE_TEST_VARIANTS").is_some() { all } else { quick }
}
