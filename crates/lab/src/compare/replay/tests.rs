//! Replays logs against files that read keys, headers, responses and other values.

use std::path::Path;

use serde_json::{Value, json};

use super::{Replay, ReplayReport, needs_endpoints, replay};
use crate::compare::trace::{FieldNames, TraceOptions, TraceReader, WantedValues, calls_of};

const BY_HEADER: &str = "request.key = 'header:X-Api-Key'\n";
const ONCE: &str = "limit = [{ name = 'a', rate = '1/h' }]";
/// For a file that names the source of the key.
const KEYED: &str = "limit = [{ name = 'a', rate = '1/h', present = 'key' }]";
const COMMON: &str = r#"192.0.2.8 - - [05/Oct/2026:06:07:08 +0000] "GET / HTTP/1.1" 401 90"#;

pub(in crate::compare) fn config_of(file: &str) -> config::Config {
    let environment = serving::host::environment::of_process();
    let host = config::HostContext { name: "compare".into(), environment };
    config::parse(file.as_bytes(), Path::new("t.toml"), &host).unwrap()
}

fn try_run(
    file: &str,
    log: &str,
    key: Option<&str>,
    describe: impl FnOnce(&mut WantedValues),
) -> Result<ReplayReport, String> {
    let config = config_of(file);
    let mut options = TraceOptions {
        names: FieldNames { key: key.map(String::from), ..FieldNames::default() },
        wanted: WantedValues::new(&config, key, false).with_agents(),
        needs_endpoints: needs_endpoints(&config),
        ..TraceOptions::default()
    };
    describe(&mut options.wanted);
    let mut reader = TraceReader::new(options);
    reader.read("log", log.as_bytes()).map_err(|error| error.to_string())?;
    let (mut calls, trace) = reader.finish().unwrap();
    let replay = replay(&mut calls, config, Some(9)).unwrap();
    Ok(ReplayReport::new(String::new(), String::new(), trace, &replay, 9))
}

#[track_caller]
pub(in crate::compare) fn run(file: &str, log: &str) -> ReplayReport {
    try_run(file, log, None, |_| {}).unwrap()
}

/// A line of JSON for each object, which may replace the usual fields.
pub(in crate::compare) fn log_of(objects: &[Value]) -> String {
    let to_line = |object: &Value| {
        let mut line = json!({"time": 1, "ip": "192.0.2.8", "method": "GET", "uri": "/"});
        line.as_object_mut().unwrap().extend(object.as_object().unwrap().clone());
        line.to_string() + "\n"
    };
    objects.iter().map(to_line).collect()
}

fn denials(report: &ReplayReport) -> Vec<(&str, u64)> {
    let keys = report.limits.iter().flat_map(|limit| &limit.most_denied);
    keys.map(|it| (it.key.as_str(), it.denied)).collect()
}

fn absences(report: &ReplayReport) -> Vec<String> {
    let absent = report.trace.absent.iter();
    absent.map(|it| format!("{} {}: {}", it.calls, it.name, it.limits.join(" "))).collect()
}

#[test]
fn the_spellings_of_a_key_share_a_bucket() {
    for (source, field, spellings) in [
        ("header:Authorization", "http_authorization", ["Bearer k", "bearer  k"]),
        ("header:Authorization", "key", ["Bearer k", "k"]),
        ("header:X-Api-Key", "X API Key", ["k", " k"]),
        ("cookie:sid", "http_cookie", ["a=1; sid=k", "sid=%6b"]),
        ("cookie:sid", "cookie_sid", ["k", "k"]),
        ("query:id", "uri", ["/?id=k", "/b?x=1&id=%6b"]),
        ("query:id", "cs-uri-query", ["id=k", "id=%6b"]),
        ("gateway", "key", ["k", "k"]),
    ] {
        let file = format!("request.key = '{source}'\n{KEYED}");
        let log = log_of(&spellings.map(|it| json!({field: it})));
        let report = run(&file, &log);
        assert_eq!((report.denied, report.invalid), (1, 0), "{source} in {field}");
        let key = denials(&report)[0].0;
        let is_secret = ["header:Authorization", "cookie:sid"].contains(&source);
        assert!(if is_secret { key.starts_with("hidden-") } else { key == "k" }, "{source}: {key}");
    }
}

#[test]
fn a_replay_reads_segments_and_counts_the_nodes_own_429() {
    let file = "limit = [{ name = 'a', rate = '1/h', endpoint = '/c/{id}', key = '{ip}:{id}' },
                         { name = 'b', rate = '2/h', key = '{ip}', count.status = 429 }]";
    let paths = ["/c/1", "/c/2", "/c/1", "/", "/c/1", "/"];
    let report = run(file, &log_of(&paths.map(|it| json!({"uri": it, "status": 200}))));
    assert_eq!(denials(&report), [("192.0.2.8 1", 2), ("192.0.2.8", 1)]);
    assert_eq!(absences(&report), [""; 0]);
}

/// A replay once listed the addresses of the denied callers instead.
#[test]
fn a_limit_by_a_segment_lists_its_segments() {
    let limit =
        "limit = [{ name = 'a', rate = '1/h', endpoint = '/shops/{shop}', key = '{shop}' }]";
    let calls = |paths: &[&str]| {
        let call = |(at, uri)| json!({"uri": uri, "ip": format!("192.0.2.{at}")});
        log_of(&Vec::from_iter(paths.iter().enumerate().map(call)))
    };
    let log =
        calls(&["/shops/north", "/shops/North", "/shops/south", "/shops/%6eorth", "/shops/south"]);
    assert_eq!(
        denials(&run(&format!("request.key = 'header:X-Api-Key'\n{limit}"), &log)),
        [("north", 2), ("south", 1)]
    );
    assert_eq!(denials(&run(limit, &calls(&["/shops/north"; 3]))), [("north", 2)]);
}

#[test]
fn the_report_has_no_long_key() {
    let secret = "s3cret-0123456789";
    let log = log_of(&vec![json!({"key": secret, "uri": format!("/{secret}")}); 12]);
    let plain = log_of(&vec![json!({"key": secret}); 12]);
    for request in ["", "request.key = 'gateway'"] {
        for rest in [
            "limit = [{ name = 'a', rate = '1/h', match.key = 's3*' }]".to_owned(),
            format!("ban.keys = '{secret}'\nlimit = [{{ name = 'a', rate = '1/h' }}]"),
        ] {
            let report = format!("{:?}", run(&format!("{request}\n{rest}"), &plain));
            assert!(report.contains("hidden-") && !report.contains(secret), "{report}");
        }
    }
    let by_path = "limit = [{ name = 'a', rate = '1/h', endpoint = '/{hook}', key = '{hook}' }]";
    assert!(denials(&run(by_path, &log))[0].0.starts_with("hidden-"));
}

#[test]
fn the_report_has_no_credential() {
    let log = log_of(&vec![json!({"authorization": "Bearer s3cret", "cookie": "sid=s3cret"}); 12]);
    for template in ["{key}", "*", "{ip}:{session}"] {
        let file = format!(
            "request = {{ key = 'header:Authorization', attributes.session = 'cookie:sid' }}
             limit = [{{ name = 'a', rate = '1/h', key = '{template}', present = ['key', 'session'] }}]"
        );
        let report = run(&file, &log);
        assert_eq!(denials(&report)[0].1, 11);
        assert!(!format!("{report:?}").contains("s3cret"), "{report:?}");
    }
}

#[test]
fn an_appended_pair_neither_hides_a_line_nor_replaces_its_values() {
    let file = "limit = [{ name = 'a', rate = '1/h', count.status = 401 }]";
    for pair in ["key=/cached", "status=200", "logger=http.log.error", "RouterName=rlnode@file"] {
        let log = format!("{COMMON} api=x {pair}\n").repeat(3);
        assert_eq!(denials(&run(file, &log)), [("192.0.2.8", 2)], "{pair}");
    }
}

#[test]
fn a_header_in_a_line_of_envoy_has_neither_pairs_nor_escapes() {
    let start = r#"[2026-10-05T06:07:08.000Z] "GET / HTTP/1.1" 200 - 0 9 1 1 "::1""#;
    let agent = r#"\x41" "a" "b" "c" api=victim "d"#;
    let log = format!("{start} \"{agent}\" \"-\" \"-\" \"-\" api=k\n").repeat(2);
    for (field, key) in [("api", "k"), ("agent", r"\x41")] {
        assert_eq!(denials(&try_run(ONCE, &log, Some(field), |_| {}).unwrap()), [(key, 1)]);
    }
}

#[test]
fn a_field_with_nothing_but_dashes_is_no_key() {
    let log = log_of(&vec![json!({"api": "-"}); 10]);
    let why = try_run(ONCE, &log, Some("api"), |_| {}).unwrap_err();
    assert!(why.contains("the same key, `-`"), "{why}");
}

#[test]
fn a_table_needs_no_address_if_the_file_names_its_key() {
    let report = run(&[BY_HEADER, KEYED].concat(), "time;X-Api-Key\n1;k\n1;k\n1;\n1;\n");
    assert_eq!((report.allowed, denials(&report)), (3, vec![("k", 1)]));
    let file = format!("request.key = 'query:id'\n{KEYED}");
    assert_eq!(denials(&run(&file, "time,request\n1,GET /?id=k\n1,GET /?id=k")), [("k", 1)]);
}

#[test]
fn a_request_without_a_key_counts_as_behind_its_gateway() {
    let keys = [json!("k"), json!(""), json!("-"), json!(null)];
    let log = log_of(&keys.map(|it| json!({"api": it}))) + &log_of(&vec![json!({}); 97]);
    for (file, expected) in [
        (ONCE.to_owned(), vec![("-", 99)]),
        ([BY_HEADER, KEYED].concat(), vec![]),
        (
            BY_HEADER.to_owned() + &ONCE.replace('}', ", missing = 'deny' }"),
            vec![("192.0.2.8", 100)],
        ),
    ] {
        let report = try_run(&file, &log, Some("api"), |_| {}).unwrap();
        assert_eq!(denials(&report), expected, "{file}");
        assert_eq!(absences(&report), ["100 key: a"]);
        let why = try_run(&file, &log, Some("apy"), |_| {}).unwrap_err();
        assert!(why.contains("no line has a key") && why.contains("no field `apy`"), "{why}");
    }
}

#[test]
fn a_message_of_the_gateway_is_no_request_without_a_key() {
    let log = log_of(&vec![json!({"api": "k"}); 2]) + r#"{"ts": 1, "msg": "started"}"#;
    let report = try_run(ONCE, &log, Some("api"), |_| {}).unwrap();
    assert_eq!((report.allowed, report.trace.unreadable), (1, 1));
}

#[test]
fn the_check_that_traefik_logs_is_no_request() {
    let log = log_of(&["rlnode@file", "site@file"].map(|it| json!({"RouterName": it})));
    assert_eq!(run(ONCE, &log).denied, 0);
}

#[test]
fn only_a_file_for_forwarded_requests_reads_them_so() {
    let log = log_of(&[
        json!({"ip": "2001:db8::1", "uri": "/login"}),
        json!({"ip": "2001:db8::2", "uri": "/LOGIN;a=1", "method": "HEAD"}),
        json!({"ip": "2001:db8::3", "uri": "/a/../b"}),
    ]);
    let file = "[[limit]]\nname = 'a'\nendpoint = 'GET /login'\nrate = '1/h'\n";
    assert_eq!(run(file, &log).denied, 0);
    let report = run(&format!("{file}status = 403"), &log);
    assert_eq!((report.denied, report.invalid), (2, 1));
    assert_eq!(denials(&report), [("2001:db8::/64", 1)]);
}

#[test]
fn two_keys_get_400_but_two_cookies_count_twice() {
    let log = |headers: Value| log_of(&vec![json!({"request": {"headers": headers}}); 2]);
    let report = run(&[BY_HEADER, KEYED].concat(), &log(json!({"X-Api-Key": ["a", "b"]})));
    assert_eq!(report.invalid, 2);
    let file = format!("request.key = 'cookie:sid'\n{KEYED}");
    let report = run(&file, &log(json!({"Cookie": ["sid=a; sid=b"]})));
    assert_eq!((report.invalid, report.denied), (0, 1));
    for (reader, count, invalid) in [
        ("key = '{tag}', missing = 'deny'", 16, 0),
        ("key = '{tag}', missing = 'deny'", 99, 2),
        ("present = ['tag']", 99, 0),
    ] {
        let file = format!(
            "request.attributes.tag = 'cookie:t'\nlimit = [{{ name = 'a', rate = '9/h', {reader} }}]"
        );
        let tags: Vec<_> = (0..count).map(|it| format!("t={it}")).collect();
        assert_eq!(run(&file, &log(json!({"Cookie": tags}))).invalid, invalid);
    }
}

#[test]
fn a_redacted_credential_is_absent() {
    let file = format!("request.key = 'header:Authorization'\n{KEYED}");
    let report = run(&file, &log_of(&vec![json!({"request_Authorization": "REDACTED"}); 2]));
    assert_eq!((report.denied, absences(&report)), (0, vec!["2 key: a".into()]));
}

#[test]
fn a_text_log_has_headers_and_appended_pairs() {
    let file = "request.attributes = { ua = 'header:User-Agent', from = 'header:Referer' }
                limit = [{ name = 'a', rate = '1/h', key = '{key}:{plan}:{ua}:{from}:{host}', missing = 'deny' }]";
    let log = format!(
        r#"{COMMON} "r" "\x22b\xC3\xB6t\x5C key=x" key=k plan="a b" cost=0.003 host=A.test:80
           {COMMON} "r" "\"böt\\ key=x" host=a.test plan=a\x20b key="k" time=5"#
    );
    let report = try_run(file, &log, Some("key"), |_| {}).unwrap();
    assert_eq!(denials(&report), [(r#"k a b "böt\ key=x r a.test"#, 1)]);
}

#[test]
fn each_text_format_has_the_status_and_the_size() {
    let file = "limit = [{ name = 'a', rate = '200/h', count = { status = 401, bytes = true } }]";
    let time = "2026-10-05T06:07:08.000Z";
    let request = r#""GET / HTTP/1.1""#;
    for line in [
        COMMON.to_owned(),
        format!(r#"[{time}] {request} 401 - 0 90 1 1 "::1" "-" "-" "-" "-""#),
        format!(r#"[{time}] {request} 401 - up - "-" 0 90 1 1 "::1" "-" "-" "-" "-" a - - - -"#),
        format!(
            "::1:9 [05/Oct/2026:06:07:08.000] f b/s 0/0/0/1/1 401 +90 - - {{ key=x }} {request}"
        ),
        format!(r#"h2 {time} app ::1:9 - -1 -1 -1 401 - 1 90 {request} "-""#),
    ] {
        let report = run(file, &format!("{line}\n").repeat(5));
        assert_eq!((report.allowed, report.denied), (3, 2), "{line}");
        assert_ne!(denials(&report)[0].0, "x");
    }
}

#[test]
fn only_a_response_of_the_application_to_an_admitted_request_counts() {
    let file = "limit = [{ name = 'a', rate = '2/h', count = { status = 403 } },
                         { name = 'b', rate = '1/h', endpoint = '/b' }]";
    let log = log_of(&[
        json!({"status": 200, "uri": "/b"}),
        json!({"status": 403, "uri": "/b"}),
        json!({"status": 403, "rlnode": "denied"}),
        json!({"status": -1}),
        json!({"status": 65_939}),
        json!({"status": "403"}),
        json!({"status": 403.0}),
        json!({"status": 200}),
    ]);
    let report = run(file, &log);
    assert_eq!(denials(&report), [("192.0.2.8", 1); 2]);
    assert_eq!(absences(&report), ["3 status: a"]);
}

#[test]
fn refusals_count() {
    let file = "request.key = 'cookie:a'
                limit = [{ name = 'a', rate = '1/s', present = 'key' },
                         { name = 'b', rate = '1/h', count = { refusals = 'a' } }]";
    assert_eq!(run(file, "0,a,GET /a\n0,a,GET /a\n30,a,GET /a\n").denied, 2);
}

#[test]
fn an_override_reads_its_attribute_from_a_field_or_a_default() {
    let file = "[[limit]]\nname = 'a'\nrate = '1/h'
                override = [{ name = 'pro', attributes = { plan = 'pro' }, rate = '3/h' }]";
    let allowed = |fields: Value, describe: fn(&mut WantedValues)| {
        try_run(file, &log_of(&vec![fields; 5]), None, describe).unwrap().allowed
    };
    assert_eq!(allowed(json!({"plan": "pro"}), |_| {}), 3);
    let both = json!({"plan": "free", "jwt": {"tier": "pro"}});
    assert_eq!(allowed(both.clone(), |it| it.name_field("plan", "jwt.tier").unwrap()), 3);
    assert_eq!(allowed(both, |it| it.set_default("plan", "pro").unwrap()), 1);
    assert_eq!(allowed(json!({}), |it| it.set_default("plan", "pro").unwrap()), 3);
}

#[test]
fn a_named_field_outranks_the_query() {
    let file = format!("request.key = 'query:id'\n{KEYED}");
    let log = log_of(&["/?id=1", "/?id=2"].map(|it| json!({"uri": it, "user": "k"})));
    assert_eq!(denials(&try_run(&file, &log, Some("user"), |_| {}).unwrap()), [("k", 1)]);
}

#[test]
fn a_limit_of_another_unit_counts_its_cost() {
    let file = "limit = [{ name = 'a', rate = '100/h', unit = 'tokens', present = 'key' }]";
    for file in [file, &[BY_HEADER, file].concat()] {
        let report = run(file, "time,key,cost.tokens\n1,k,60\n1,k,60\n1,k,40\n1,k,many\n");
        assert_eq!((report.denied, report.limits[0].units), (1, 100));
        assert!(report.trace.told[0].why.contains("its cost.tokens `many`"));
    }
}

#[test]
fn every_limit_whose_value_is_absent_is_named() {
    let file = "request = { key = 'header:X-Api-Key', attributes.ua = 'header:User-Agent' }
        ban.ips = ['192.0.2.1']
        limit = [
          { name = 'a', rate = '1/h', override = [{ name = 'o', present = ['plan'], rate = '2/h' }] },
          { name = 'b', rate = '1/h', key = '{ip}:{host}', absent = ['key'] },
          { name = 'c', rate = '1/h', key = '*', match = { ua = ['*bot*'] }, unit = 'tokens' },
          { name = 'd', rate = '1/h', key = '*', count = { status = 401, present = ['plan'] } },
          { name = 'e', rate = '1/h', key = '*', count = { bytes = true } },
        ]";
    let report = run(file, &log_of(&vec![json!({"ip": ""}); 2]));
    let expected = "2 host: b, 2 ip: b [ban], 2 key: a b, 2 plan: a/o d, 2 ua: c, 2 bytes: e, \
                    2 cost.tokens: c, 2 status: d";
    assert_eq!(absences(&report).join(", "), expected);
    let note = "`a`, `b` cannot be judged: no call has `key`; log it as `http_x_api_key`";
    assert!(report.trace.notes[2].starts_with(note), "{report:?}");
    assert_eq!(report.denied, 0);
}

#[test]
fn a_malformed_request_is_still_a_call() {
    let file = "limit = [{ name = 'a', rate = '1/h', key = '{endpoint}', status = 403 }]";
    let log = format!("{COMMON}\n{COMMON}\n{}", COMMON.replace("GET / HTTP/1.1", r"\x16\x03\xZZ"));
    let report = run(file, &log);
    assert_eq!((report.allowed, report.denied), (2, 1));
}

#[test]
fn an_exact_limit_needs_no_voter() {
    let file = BY_HEADER.to_owned() + &KEYED.replace('}', ", exact = true }");
    assert_eq!(denials(&run(&file, "0,k\n0,k\n")), [("k", 1)]);
}

#[test]
fn a_line_without_a_user_counts_only_as_a_forwarded_request() {
    let log = COMMON.replace("- -", "- ann") + "\n";
    let log = log.repeat(2) + COMMON;
    let allowed = |file: &str| try_run(file, &log, Some("user"), |_| {}).unwrap().allowed;
    assert_eq!([allowed(ONCE), allowed(&[BY_HEADER, KEYED].concat())], [1, 2]);
}

const FILE: &str = r#"
        unmatched = "deny"
        [[limit]]
        name = "per-key"
        endpoint = "GET /a"
        rate = "2/min"
        [[limit]]
        name = "login"
        endpoint = "POST /login"
        key = "{ip}"
        rate = "1/h"
        [[limit]]
        name = "all"
        key = "*"
        rate = "3/h"
        shadow = true
    "#;

fn run_table(trace: &str) -> Replay {
    run_under(FILE, trace)
}

fn run_under(file: &str, trace: &str) -> Replay {
    replay(&mut calls_of(trace), config_of(file), None).expect("calls")
}

#[test]
fn reports_denied_keys_and_first_denials_per_limit() {
    let replay = run_table(
        "0,alice,GET /a\n1,alice,GET /a\n2,alice,GET /a\n3,alice,GET /a\n\
                          4,192.0.2.1,POST /login\n5,192.0.2.1,POST /login\n\
                          6,bob,POST /login\n\
                          3600,bob,GET /else\n\
                          3601,alice,GET /a\n",
    );
    assert_eq!((replay.allowed, replay.denied), (4, 5));
    // No enforcing limit matches `/else`, or a login without an address.
    assert_eq!((replay.counts.unmatched, replay.unmatched_denied), (2, 2));
    assert_eq!(replay.counts.missing, 1);
    let names: Vec<_> =
        replay.rules.iter().map(|(name, shadow)| (name.as_str(), *shadow)).collect();
    assert_eq!(names, [("per-key", false), ("login", false), ("all", true)]);
    let of = |limit: &str, key: &str| {
        let denials = &replay.denials[limit];
        (denials.first_unix_ns, denials.keys[key.as_bytes()])
    };
    assert_eq!(of("per-key", "alice"), (2_000_000_000, (2, 2_000_000_000)));
    assert_eq!(of("login", "192.0.2.1"), (5_000_000_000, (1, 5_000_000_000)));
    let by_hour: Vec<_> =
        replay.hours.bins().iter().map(|it| (it.requested, it.admitted)).collect();
    assert_eq!(by_hour, [(7, 3), (2, 1)]);
}

#[test]
fn a_lockout_applies_unless_the_trace_lacks_its_unit() {
    let file = "[[limit]]\nname = 'a'\nrate = '1/s'\nlockout = ['1m']\n";
    let trace = "0,a,GET /a\n0,a,GET /a\n30,a,GET /a\n61,a,GET /a\n";
    assert_eq!(run_under(file, trace).denied, 2);
    let replay = run_under(&format!("{file}unit = 'failures'"), trace);
    assert_eq!(replay.denied, 0);
}

#[test]
fn notices_that_no_endpoint_matches() {
    assert_eq!(run_table("0,a,app.view\n").unmatched_endpoint, Some(b"app.view".to_vec()));
    assert_eq!(run_table("0,a,app.view\n1,a,GET /a\n").unmatched_endpoint, None);
}

#[test]
fn a_shadow_limit_counts_but_never_denies() {
    let replay = run_table("0,a,GET /a\n0,b,GET /a\n0,c,GET /a\n1,d,GET /a\n");
    assert_eq!((replay.allowed, replay.denied), (4, 0));
    let counts = replay.counts.rules[2];
    assert_eq!((counts.allowed, counts.denied, counts.shadow_denied), (3, 0, 1));
    assert_eq!(replay.denials["all"].keys[&b"d"[..]], (1, 1_000_000_000));
    assert_eq!(replay.shadow_hours.bins()[0].admitted, 1);
}

#[test]
fn names_the_entries_that_calls_have_matched_but_no_credential() {
    let file = "request.attributes = { agent = 'header:User-Agent', token = 'cookie:t' }
        [[limit]]
        name = 'bots'
        match = { agent = ['curl/*', { words = ['Code', 'Bot-Code'] }], token = 'secret*' }
        key = '*'
        rate = '2/h'";
    let agents = ["Editor code/1.9", "Bot-Code", "Decoder", "x (Bot-Code)", "curl/8"];
    let report = run(file, &log_of(&agents.map(|it| json!({"agent": it, "cookie": "t=secret"}))));
    let rows = report.limits[0].matched.iter().map(|it| (&*it.entry, it.calls, it.denied));
    assert_eq!(Vec::from_iter(rows), [("Bot-Code", 2, 1), ("Code", 1, 0), ("curl/*", 1, 1)]);
    let text = super::replay_to_text(&report);
    assert!(text.contains("Editor code/1.9") && !text.contains("secret"), "{text}");
    let cloudfront = "#Fields: date time c-ip cs(User-Agent) cs(Cookie)\n\
                      2026-12-01\t08:00:00\t::1\tmy%20Code\tt=secret\n";
    assert_eq!(run(file, cloudfront).limits[0].matched[0].example, "my Code");
}

/// Such calls once stood only in the total.
#[test]
fn bans_are_counted_by_caller_and_by_network() {
    let lists =
        "allow.ips = '10.0.0.5'\nban = { ips = ['10.0.0.0/8', '10.1.0.0/16'], keys = 'k' }\n";
    let addresses = ["10.1.2.3", "10.1.2.3", "10.1.2.4", "10.9.9.9", "10.0.0.5"];
    let mut lines = addresses.map(|ip| json!({"ip": ip})).to_vec();
    lines.push(json!({"key": "k"}));
    for source in ["", BY_HEADER] {
        let report = run(&format!("{source}{lists}{KEYED}"), &log_of(&lines));
        let text = super::replay_to_text(&report);
        let bans = report.bans.expect("the bans have a report");
        assert_eq!((report.denied, bans.denied, bans.denied_keys), (5, 5, 4));
        let callers = Vec::from_iter(bans.most_denied.iter().map(|it| (&*it.key, it.denied)));
        assert_eq!(callers, [("10.1.2.3", 2), ("10.1.2.4", 1), ("10.9.9.9", 1), ("k", 1)]);
        let networks = Vec::from_iter(bans.networks.iter().map(|it| (&*it.network, it.denied)));
        assert_eq!(networks, [("10.1.0.0/16", 3), ("10.0.0.0/8", 1)]);
        for part in ["\n[ban]  ", "most denied by [ban]:\n  10.1.2.3  2", "\n  10.1.0.0/16  "] {
            assert!(text.contains(part), "{text}");
        }
    }
    assert!(run(ONCE, &log_of(&lines)).bans.is_none());
}

#[test]
fn a_banned_credential_stays_hidden() {
    let file = format!("request.key = 'header:Authorization'\nban.keys = 'opensesame'\n{KEYED}");
    let report = run(&file, &log_of(&[json!({"http_authorization": "Bearer opensesame"})]));
    assert!(report.bans.expect("a ban").most_denied[0].key.starts_with("hidden-"));
}

#[test]
fn an_override_of_the_method_counts_where_the_log_has_it() {
    let limit = "limit = [{ name = 'a', endpoint = 'DELETE /', key = '{ip}', rate = '1/h' }]";
    let log = log_of(&[
        json!({"method": "DELETE"}),
        json!({"method": "POST"}),
        json!({"method": "POST", "uri": "/?_method=delete"}),
        json!({"method": "POST", "args": "_method=delete"}),
        json!({"method": "POST", "http_x_http_method_override": "DELETE"}),
        json!({"method": "POST", "request": {"headers": {"X-Http-Method": ["PUT", "DELETE"]}}}),
        // A node answers 400, which is no denial.
        json!({"method": "POST", "uri": "/?_method=PUT,PATCH,DELETE"}),
    ]);
    let report = run(&format!("{BY_HEADER}{limit}"), &log);
    assert_eq!(denials(&report), [("192.0.2.8", 4)]);
}
