//! Reads whole files: every format, prefix and way of saving, and the files that must be refused.

mod callers;

use std::io::BufReader;
use std::iter;

use proptest::prelude::*;
use serde_json::json;

use super::fields::{ADDRESS_BYTES_MAX, TEXT_BYTES_MAX};
use super::lines::LINE_BYTES_MAX;
use super::review::{COUNTED_KEYS_MAX, LEADING_ERRORS_MAX, REPORTED_ERRORS_MAX};
use super::source::{ROW_LINES_MAX, TITLE_LINES_MAX};
use super::*;

/// 2026-10-05T06:07:08Z.
const AT_NS: u64 = 1_791_180_428_000_000_000;
const COMMON: &str = r#"- - [05/Oct/2026:08:07:08 +0200] "PUT /cart?x=1 HTTP/1.1" 200 9"#;

fn try_read(
    bytes: impl AsRef<[u8]>,
    options: TraceOptions,
) -> Result<(Vec<TraceCall>, TraceReport), String> {
    let mut reader = TraceReader::new(options);
    // The small buffer splits line ends and characters.
    let input = BufReader::with_capacity(3, bytes.as_ref());
    reader.read("file", input).map_err(|error| error.to_string())?;
    let (mut calls, report) = reader.finish().unwrap();
    Ok((iter::from_fn(|| calls.next_call().unwrap()).collect(), report))
}

#[track_caller]
fn read(bytes: impl AsRef<[u8]>) -> (Vec<TraceCall>, TraceReport) {
    try_read(bytes, strict()).unwrap()
}

#[track_caller]
fn refusal(bytes: impl AsRef<[u8]>) -> String {
    try_read(bytes, strict()).unwrap_err()
}

#[track_caller]
fn force(bytes: impl AsRef<[u8]>) -> (Vec<TraceCall>, TraceReport) {
    try_read(bytes, TraceOptions { is_forced: true, ..TraceOptions::default() }).unwrap()
}

fn strict() -> TraceOptions {
    TraceOptions { needs_endpoints: true, ..TraceOptions::default() }
}

fn keyed_by(name: &str) -> TraceOptions {
    let names = FieldNames { key: Some(name.to_owned()), ..FieldNames::default() };
    TraceOptions { names, ..strict() }
}

fn call(key: &str, address: &str) -> TraceCall {
    let endpoint = b"PUT /cart".to_vec();
    TraceCall {
        unix_ns: AT_NS,
        key: key.into(),
        endpoint,
        cost: 1,
        address: address.into(),
        ..TraceCall::default()
    }
}

fn keys(calls: &[TraceCall]) -> Vec<&str> {
    calls.iter().map(|call| str::from_utf8(&call.key).unwrap()).collect()
}

/// One line for each of `count` clients.
fn log_of(count: usize) -> String {
    (0..count).map(|client| format!("2001:db8::{client:x} {COMMON}\n")).collect()
}

/// The same request in each log format. `peer` is the client with its port.
fn log_lines(ip: &str, peer: &str) -> Vec<String> {
    let (time, request) = ("2026-10-05T06:07:08.000Z", r#""PUT /cart?x=1 HTTP/1.1""#);
    let caddy = json!({"remote_ip": "10.1.1.1", "client_ip": ip, "method": "PUT", "uri": "/cart"});
    let object = json!({"request": caddy});
    let console =
        format!("2026/10/05 06:07:08.000\t\x1b[34mINFO\x1b[0m\thttp.log.access\t{object}");
    let text = [
        format!("{ip} {COMMON}"),
        format!(r#"{ip} {COMMON} "-" "bot {{1}} [2]" 7 "shop@file" "http://10.1.1.2" 1ms"#),
        format!("store.test:443 {ip} {COMMON}"),
        format!("10.1.1.1:443 {ip} {COMMON}"),
        format!("{ip}, 10.1.1.1 {COMMON}"),
        format!(r#"store.test "{ip},10.1.1.1" {COMMON}"#),
        format!("- {ip} {COMMON}"),
        format!("{peer} {COMMON}"),
        format!("access.log.1:{ip} {COMMON}"),
        format!("{ip} - [odd user: [{time}] store.test {request} 200 9"),
        format!(r#"[{time}] {request} 200 - 0 9 1 1 "{ip},10.1.1.1" "bot" "-" "store.test" "-""#),
        format!(r#"[{time}] {request} 200 - up - "-" 0 9 1 1 "-" "-" "-" "-" "-" a - - {peer} -"#),
        format!("{ip}:4711 [05/Oct/2026:06:07:08.000] f b/s 0/0/0/1/1 200 9 - - {{a|b}} {request}"),
        format!(r#"h2 {time} app/x/1 {ip}:4711 - -1 -1 -1 200 - 1 9 "PUT http://a:80/cart -" "-""#),
        console.replace('\t', "#011"),
        console.replace('\t', "    "),
        console,
        format!(
            r#"h2 2026-10-05T07:00:00Z a {ip}:1 {0}{request} "-" - - - - - - 0 {time}"#,
            "- ".repeat(8)
        ),
    ];
    let objects = [
        json!({"time": 0.25, "ts": time, "ip": ip, "method": "PUT", "endpoint": "/cart"}),
        json!({"ts": 1_791_180_428.0, "request": caddy}),
        json!({"time_iso8601": time, "remote_addr": ip, "request": "PUT /cart HTTP/2.0"}),
        json!({"timestamp": AT_NS / 1_000_000, "ip": ip, "request": {"method": "put", "path": "/cart"}}),
        json!({"start_time": time, "downstream_remote_address": peer, "method": "PUT", "path": "/cart"}),
        json!({"start_time": time, "x-forwarded-for": ip, "method": "PUT", "x-envoy-origin-path": "/cart"}),
        json!({"StartUTC": time, "time": 9, "ClientHost": ip, "RequestMethod": "PUT", "RequestPath": "/cart"}),
    ];
    text.into_iter().chain(objects.map(|object| object.to_string())).collect()
}

#[test]
fn reads_every_log_format_behind_every_prefix() {
    let prefixes = [
        "",
        "Oct  5 06:07:09 web-1 proxy[71]: ",
        "<134>Oct  5 06:07:09 10.9.9.9 proxy: ",
        "<134>1 2026-10-05T06:07:09Z 10.9.9.9 proxy 71 - - ",
        "2026-10-05T08:07:09.123456+02:00 web-1 proxy[71]: ",
        "[  812.004711] web-1 proxy[71]: ",
        "\x1b[36mproxy-1  |\x1b[0m ",
    ];
    for (key, ip, peer) in [
        ("192.0.2.8", "192.0.2.8", "192.0.2.8:4711"),
        ("2001:db8::/64", "2001:db8::8", "[2001:db8::8]:4711"),
    ] {
        for line in log_lines(ip, peer) {
            let mut texts = prefixes.map(|prefix| format!("{prefix}{line}")).to_vec();
            texts.extend([
                format!("2026-10-05T06:07:09.000000001Z stdout F {line}"),
                format!("[pod/proxy-7/proxy] {line}"),
                json!({"log": format!("{line}\n"), "time": "2026-10-05T06:07:09Z"}).to_string(),
                json!({"MESSAGE": line, "_HOSTNAME": "web-1"}).to_string(),
            ]);
            for text in texts {
                assert_eq!(read(&text).0, [call(key, ip)], "{text}");
            }
        }
    }
}

#[test]
fn reads_w3c_extended_logs() {
    let head = "#Version: 1.0\n#Fields: date time cs-method cs-uri-stem c-ip cs(Referer)\n";
    let row = "2026-10-05 06:07:08 PUT /cart 192.0.2.8 \"\n";
    let (calls, report) = read([head, row, head, &row.replace(' ', "\t")].concat());
    assert_eq!(calls, vec![call("192.0.2.8", "192.0.2.8"); 2]);
    assert_eq!((report.unreadable, report.notes.len()), (0, 0));
}

#[test]
fn a_repeated_message_counts_each_time() {
    let text = format!("-- Boot 1f --\nOct 5 a b: message repeated 3 times: [ ::1 {COMMON}]");
    assert_eq!(keys(&read(text).0), ["::/64"; 3]);
    assert_eq!(keys(&read(format!("::1 {COMMON} message repeated 3 times: [ x]")).0), ["::/64"]);
}

#[test]
fn any_field_of_an_access_log_can_be_the_key() {
    let rest = COMMON.replace("- -", "- alice");
    let line = format!(r#"10.1.1.1 {rest} "-" "curl \"8\"" "192.0.2.8, 10.2.2.2""#);
    for (name, key, address) in [
        ("address", "10.1.1.1", "10.1.1.1"),
        ("user", "alice", "10.1.1.1"),
        ("agent", r#"curl "8""#, "10.1.1.1"),
        ("x_forwarded_for", "192.0.2.8", "192.0.2.8"),
    ] {
        assert_eq!(try_read(&line, keyed_by(name)).unwrap().0, [call(key, address)]);
    }
    let why = try_read(&line, keyed_by("cookie")).unwrap_err();
    assert!(why.contains("no field `cookie`, only `time`, `address`, `user`"), "{why}");
    assert!(try_read(log_of(1), keyed_by("user")).unwrap_err().contains("its `user` is empty"));
}

#[test]
fn a_dash_in_a_named_field_is_the_key_of_anonymous_callers() {
    let line = json!({"time": 1_791_180_428, "ip": "::1", "api": "-", "request": "PUT /cart"});
    assert_eq!(try_read(line.to_string(), keyed_by("api")).unwrap().0, [call("-", "::1")]);
}

#[test]
fn a_message_does_not_replace_the_call_of_its_line() {
    for message in [r#"search {"q": "x"}"#, r#"{"time": 5, "key": "other"}"#] {
        let line = json!({"time": 7, "key": "a", "message": message});
        assert_eq!(keys(&force(line.to_string()).0), ["a"]);
    }
    let line = json!({"time": 7, "ip": "::1", "message": r#"search {"q": "x"}"#});
    assert_eq!(keys(&force(line.to_string()).0), ["::/64"]);
}

#[test]
fn a_street_address_does_not_replace_a_key_that_is_an_address() {
    let table = "time,key,endpoint,address\n1791180428,192.0.2.8,PUT /cart,Main St 1";
    assert_eq!(read(table).0, [call("192.0.2.8", "192.0.2.8")]);
}

#[test]
fn a_virtual_host_is_not_the_client_even_if_it_is_an_address() {
    assert_eq!(keys(&read(format!("10.1.1.1:80 client.test {COMMON}")).0), ["client.test"]);
}

#[test]
fn another_separator_inside_a_key_does_not_split_a_row() {
    assert_eq!(keys(&read("1791180428,7|42,PUT /cart").0), ["7|42"]);
    assert_eq!(keys(&read("1791180428,5;a;PUT /cart").0), ["a"]);
}

#[test]
fn paths_stay_as_sent_if_the_configuration_says_so() {
    let line = format!("::1 {}", COMMON.replace("/cart", "//cart"));
    let (calls, _) = try_read(&line, TraceOptions { paths: Paths::AsSent, ..strict() }).unwrap();
    assert_eq!(calls[0].endpoint, b"PUT //cart");
    assert_eq!(read(&line).0[0].endpoint, b"PUT /cart");
}

#[test]
fn nested_json_fields_can_be_named() {
    let line = json!({
        "event": {"at": "2026-10-05T06:07:08+0000", "usage.tokens": 7},
        "http": {"verb": "PUT", "to": "/cart", "from": "[::1]:9", "headers": {"Api-Key": ["k"]}},
    });
    let [time, key, address, method, path, cost] = [
        "event.at",
        "http.headers.api-key",
        "http.from",
        "http.verb",
        "http.to",
        "event.usage.tokens",
    ]
    .map(|name| Some(name.to_owned()));
    let names = FieldNames { time, key, address, method, path, cost };
    let (calls, _) = try_read(line.to_string(), TraceOptions { names, ..strict() }).unwrap();
    assert_eq!(calls, [TraceCall { cost: 7, ..call("k", "::1") }]);
    assert!(refusal(line.to_string()).contains("`--time` can name one of `event.at`"));
}

/// `text` with each kind of line end, in each encoding.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let mut files = vec![text.trim_end().into()];
    for text in ["\n", "\r\n", "\r", " \n\n"].map(|end| text.replace('\n', end)) {
        let marked = format!("\u{feff}{text}");
        files.push(marked.encode_utf16().flat_map(u16::to_le_bytes).collect());
        files.push(marked.encode_utf16().flat_map(u16::to_be_bytes).collect());
        files.extend([text.into(), marked.into()]);
    }
    files
}

#[test]
fn a_table_means_the_same_however_it_is_saved() {
    let head = "time,key,endpoint,cost\n";
    let rows = "1791180428,Müller,PUT /cart,2\n1791180428,Möller,PUT /cart,\n";
    let table = [head, rows].concat();
    let quoted = |row: &str| format!("\"{}\"\n", row.replace(',', "\",\""));
    let reversed = |row: &str| row.rsplit(',').collect::<Vec<_>>().join(",") + "\n";
    for layout in [
        table.clone(),
        rows.to_owned(),
        head.to_uppercase() + rows,
        format!("# {table}"),
        format!("sep=,\nCalls,,,\nDate,last week\n\n{table},,,\n"),
        format!("```csv\n{table}```\n"),
        format!("{head}{}", rows.replace('\n', &format!("\n{head}"))),
        table.replace('\n', ",\n"),
        table.replace(",2\n", ",2.0\n"),
        table.replace("1791180428", "1791180428000"),
        table.replace("time", "date,time").replace("1791180428", "05.10.2026,06:07:08"),
        table.replace("endpoint", "method,path").replace("PUT ", "put,"),
        table.lines().map(quoted).collect(),
        table.lines().map(reversed).collect(),
    ] {
        // With a path, the table is a log, whose cost counts only if an option names it.
        let cost = if layout.contains("path") { 1 } else { 2 };
        let expected = [TraceCall { cost, ..call("Müller", "") }, call("Möller", "")];
        for text in [",", ";", "\t", "|", ", ", " ; "].map(|it| layout.replace(',', it)) {
            for bytes in saved(&text) {
                let (calls, report) = read(bytes);
                assert_eq!((calls.as_slice(), report.unreadable), (&expected[..], 0), "{text}");
            }
        }
    }
}

#[test]
fn a_log_means_the_same_however_it_is_saved() {
    let lines = log_lines("::1", "[::1]:9");
    for bytes in saved(&lines.join("\n")) {
        assert_eq!(force(bytes).0, vec![call("::/64", "::1"); lines.len()]);
    }
    assert_eq!(force("1,a\r\n\r\n2,b\r3,c\n").1.lines, 4);
}

#[test]
fn a_stray_byte_spoils_a_line_only_in_its_key() {
    let log = [format!("::1 {COMMON} \"-\" \"").as_bytes(), b"B\xF6t\"\n"].concat();
    let excel = b"time;Pr\xE9nom;key;endpoint\r\n1791180428;Ren\xE9e;::/64;PUT /cart\r\n";
    for bytes in [&log[..], excel] {
        let (calls, report) = read(bytes);
        assert_eq!((keys(&calls), report.unreadable), (vec!["::/64"], 0));
    }
    let (calls, report) = force(b"1,a\n2,M\xFCller\n3,M\xF6ller\n");
    assert_eq!((keys(&calls), report.unreadable, report.told[0].line), (vec!["a"], 2, 2));
    assert!(report.told[0].why.starts_with("its key has a byte that is not text"), "{report:?}");
}

#[test]
fn a_cell_may_span_lines_but_a_stray_quote_spoils_only_one() {
    let (calls, report) = force("1,a\n2,\"b\nc\"\n3,\"d\n4,e\n5,\"f\"\n");
    assert_eq!((keys(&calls), report.told[0].line), (vec!["a", "b\nc", "e", "f"], 4));
    let spanning = |lines: usize| force(format!("1,a\n2,\"b{}\"", "\n".repeat(lines - 1))).0.len();
    assert_eq!((spanning(ROW_LINES_MAX), spanning(ROW_LINES_MAX + 1)), (2, 1));
}

#[test]
fn a_title_hides_no_calls() {
    let skipped = |title: &str| force(format!("{title}key,time\na,1\n")).1.unreadable;
    assert_eq!(skipped(&"title\n".repeat(TITLE_LINES_MAX)), 0);
    assert_eq!(skipped(&"title\n".repeat(TITLE_LINES_MAX + 1)), TITLE_LINES_MAX as u64 + 1);
    assert_eq!(skipped("5,alice\n"), 1);
}

#[test]
fn text_at_the_start_does_not_turn_a_log_into_a_table() {
    assert_eq!(read(format!("36, like Gecko)\"\n{}", log_of(3))).0.len(), 3);
    for message in ["2026-10-05 06:07:08,125 started\n", "2026-10-05T06:07:08Z\tinfo\tstarted\n"] {
        assert_eq!(force(message.repeat(2 * TITLE_LINES_MAX) + &log_of(3)).0.len(), 3);
    }
}

#[test]
fn a_request_that_caddy_also_logs_as_an_error_counts_once() {
    let line = |logger| json!({"ts": 5, "logger": logger, "request": {"remote_ip": "::1"}});
    let (calls, report) = force(format!("{}\n{}", line("http.log.error"), line("http.log.access")));
    assert_eq!((calls.len(), report.unreadable), (1, 0));
}

#[test]
fn stops_below_95_percent_and_shows_three_lines() {
    assert_eq!(read(log_of(95) + &"junk\n".repeat(5)).1.unreadable, 5);
    let text = log_of(94) + &"junk\n".repeat(6);
    let why = refusal(&text);
    assert!(why.starts_with("94 of 100 lines have a time, a key and an endpoint"), "{why}");
    assert_eq!(why.matches(": junk\n    not an access log line\n").count(), 3, "{why}");
    let (calls, report) = force(text);
    assert_eq!((calls.len(), report.unreadable, report.told.len()), (94, 6, REPORTED_ERRORS_MAX));
    assert_eq!(read(log_of(2) + "2001:db8::1 - - [05/Oc").1.unreadable, 1);
}

#[test]
fn a_missing_endpoint_matters_only_if_a_limit_names_one() {
    for rest in [r#""verb": "PUT", "path": "/cart""#, r#""method": "PUT", "to": "/cart""#] {
        let line = format!(r#"{{"time": 1791180428, "key": "a", {rest}}}"#);
        assert!(refusal(&line).contains("read as 2026-10-05 06:07:08 UTC, key `a`, no endpoint"));
        assert_eq!(try_read(&line, TraceOptions::default()).unwrap().0.len(), 1);
    }
}

#[test]
fn stops_if_nearly_all_lines_have_one_key() {
    let proxied = |count| format!("10.1.1.1 {COMMON}\n").repeat(count);
    // The other clients come first and fill every counter.
    let why = refusal(log_of(COUNTED_KEYS_MAX) + &proxied(20 * COUNTED_KEYS_MAX));
    assert!(why.starts_with("nearly all lines have the same key, `10.1.1.1`"), "{why}");
    assert_eq!(why.matches("read as").count(), 3, "{why}");
    assert_eq!(read(log_of(6) + &proxied(94)).0.len(), 100);
    assert_eq!(read(proxied(9)).0.len(), 9);
    for (_, report) in [force(proxied(10)), read("1,alice,/\n".repeat(10))] {
        assert!(report.notes[0].contains("the same key"), "{report:?}");
    }
}

#[test]
fn reports_what_it_assumed() {
    let named = format!("client.test {COMMON}");
    let two = format!("10.1.1.1 192.0.2.8 {COMMON}");
    for (bytes, note) in [
        (&b"2026-10-05 06:07:08,a,/"[..], "file: times without a zone were read as UTC"),
        (b"46300.25,a,/", "a spreadsheet's days"),
        (b"1,a,/\n2,a,/\xe4\n3,a,/\xf6", "not UTF-8 count as one (line 2 and 1 more)"),
        (b"time,key,endpoint\n1,Doe, Jo,/", "beyond the last column"),
        (b"1,a,/\n2,a,/\n3,a", "without an endpoint match no limit that names one (line 3)"),
        (b"1,a,put /cart", "taken literally"),
        (two.as_bytes(), "`last_address`"),
        (b"timestamp,user,page\n1,a,/\n2,-,/", "read as `time,key,endpoint,cost`"),
        (named.as_bytes(), "not an IP address"),
        (b"time,key\n", "no calls"),
    ] {
        let notes = read(bytes).1.notes;
        assert!(matches!(&notes[..], [only] if only.contains(note)), "{note}: {notes:?}");
    }
}

#[test]
fn a_refusal_names_its_cause() {
    let endless = "junk\n".repeat(2 * usize::try_from(LEADING_ERRORS_MAX).unwrap());
    for (bytes, cause) in [
        (&b"\x1f\x8b\x08\x00"[..], "zcat"),
        (b"PK\x03\x04\x14\0", "save a workbook as CSV"),
        (b"1\x007\0,\0a\0,\0/\0\n\0", "UTF-16 with a byte order mark"),
        (b"time,cost,who\n1,5,alice\n", "name one of `time`, `cost`, `who` with `--key NAME`"),
        (b"timestamp,status,user\n1,200,alice\n", "with `--key NAME`"),
        (b"time,key\n10/05/2026 06:07:08,a", "the day or the month"),
        (b"{\n  \"time\": 1\n}", "one object per line"),
        (br#"{"time": 1, "key": "a", "cost": -1}"#, "its cost `-1`"),
        (b"Connect from ::1:9 to ::1:80 (web/HTTP)", "`option httplog`"),
        (endless.as_bytes(), "0 of the first 10,000 lines"),
    ] {
        let why = refusal(bytes);
        assert!(why.contains(cause), "{cause}: {why}");
    }
}

#[test]
fn sorts_calls_stably_by_time() {
    let (calls, report) = force("5,a\n3,c\n3,b\n4,d\n");
    assert_eq!((keys(&calls), report.reordered), (vec!["c", "b", "d", "a"], 3));
}

#[test]
fn lines_keys_endpoints_and_addresses_are_bounded() {
    let long = "k".repeat(TEXT_BYTES_MAX);
    let padding = " ".repeat(LINE_BYTES_MAX - 3);
    let text = format!("1,{long}\n2,{long}k\n3,a,{long}k\n4,b{padding}\n5,c{padding} \n6,d");
    for bytes in saved(&text).into_iter().take(2) {
        let (calls, report) = force(bytes);
        assert_eq!((keys(&calls), report.unreadable), (vec![long.as_str(), "b", "d"], 3));
    }
    let line = json!({"time": 5, "key": "a", "ip": "x".repeat(ADDRESS_BYTES_MAX + 1)});
    assert_eq!(force(line.to_string()).0[0].address, b"");
}

proptest! {
    #[test]
    fn a_damaged_line_never_hides_its_neighbours(
        line in proptest::sample::select(log_lines("::1", "[::1]:9")),
        place in any::<proptest::sample::Index>(),
        damage in "[0-9aé\\[\\]{}\":,.+/ \t-]{0,9}",
    ) {
        let (front, back) = line.split_at(place.index(line.len()));
        let text = format!("::a {COMMON}\n{front}{damage}{back}\n{front}\n{back}\n::b {COMMON}");
        let (calls, _) = force(text);
        prop_assert!(calls.contains(&call("::/64", "::a")) && calls.contains(&call("::/64", "::b")));
    }
}

/// Applications log the duration as `cost`. It made their lines unreadable, or was charged.
#[test]
fn a_log_s_own_cost_counts_only_if_an_option_names_it() {
    let costs = |(calls, _): (Vec<TraceCall>, _)| Vec::from_iter(calls.iter().map(|it| it.cost));
    let line = r#"{"time": 1, "ip": "::1", "method": "GET", "path": "/", "cost": 0.002}"#;
    let table = "time,ip,request,cost\n1,::1,GET / HTTP/1.1,35\n";
    let with_key = r#"{"time": 1, "key": "a", "method": "GET", "path": "/", "cost": 35}"#;
    assert_eq!([line, table, with_key].map(|it| costs(read(it))), [[1]; 3]);
    let names = FieldNames { path: Some("path".into()), ..FieldNames::default() };
    let without_method = "time,ip,path,status,cost\n1,::1,/,200,35\n";
    assert_eq!(costs(try_read(without_method, TraceOptions { names, ..strict() }).unwrap()), [1]);

    let names = FieldNames { cost: Some("cost".into()), ..FieldNames::default() };
    assert_eq!(costs(try_read(table, TraceOptions { names, ..strict() }).unwrap()), [35]);
    assert_eq!(costs(read("time,ip,endpoint,cost\n1,::1,GET /,35\n")), [35]);
}
