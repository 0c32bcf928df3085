//! Finds the callers behind proxies, and restores their user agents.

use super::*;
use crate::compare::replay::tests::config_of;

const TRUSTING: &str = "request.trusted_proxies = ['10.0.0.0/24']";
const XFF: &str = "x_forwarded_for";

fn options(file: &str, key: Option<&str>, address: Option<&str>) -> TraceOptions {
    let config = config_of(&format!("{file}\nlimit = [{{ name = 'a', rate = '1/h' }}]"));
    let names = FieldNames {
        key: key.map(String::from),
        address: address.map(String::from),
        ..FieldNames::default()
    };
    let wanted = WantedValues::new(&config, key, false).with_agents();
    TraceOptions { names, wanted, ..TraceOptions::default() }
}

/// The keys of a log, and its notes.
#[track_caller]
fn keys_and_notes(log: &str, options: TraceOptions) -> (Vec<String>, String) {
    let (calls, report) = try_read(log, options).unwrap();
    let keys = calls.into_iter().map(|call| String::from_utf8(call.key).unwrap());
    (keys.collect(), report.notes.join("\n"))
}

fn combined(peer: &str, header: &str) -> String {
    format!("{peer} {COMMON} \"-\" \"curl\" \"{header}\"\n")
}

/// The first entry counted, which the caller writes.
#[test]
fn every_format_is_read_from_the_right() {
    let list = "198.51.100.1, 192.0.2.8, 10.0.0.2";
    let envoy = r#"[2026-10-05T06:07:08.000Z] "GET / HTTP/1.1" 200 - 0 9 1 1"#;
    let lines = list.split(", ").collect::<Vec<_>>();
    let caddy = json!({"remote_ip": "10.0.0.1", "headers": {"X-Forwarded-For": lines}});
    for log in [
        combined("10.0.0.1", list),
        combined("10.0.0.1", "unknown, 192.0.2.8:4711"),
        format!("{list} {COMMON}"),
        format!("store.test \"{list}\" {COMMON}"),
        format!(r#"{envoy} "{list}" "curl" "-" "store.test" "-""#),
        json!({"ts": 5, "request": caddy}).to_string(),
        json!({"ts": 5, "ClientHost": list}).to_string(),
        json!({"ts": 5, "ClientHost": "10.0.0.1", "request_X-Forwarded-For": list}).to_string(),
        format!("time,c-ip,x-forwarded-for\n5,10.0.0.1,\"{list}\""),
    ] {
        assert_eq!(keys_and_notes(&log, options(TRUSTING, None, None)).0, ["192.0.2.8"], "{log}");
    }
    let own_field = json!({"ts": 5, "ip": "10.0.0.1", "via": list}).to_string();
    assert_eq!(keys_and_notes(&own_field, options(TRUSTING, None, Some("via"))).0, ["192.0.2.8"]);
}

#[test]
fn a_direct_caller_cannot_name_another() {
    let log = combined("192.0.2.8", "198.51.100.1");
    for (key, address) in [(None, None), (Some(XFF), None), (None, Some(XFF))] {
        assert_eq!(keys_and_notes(&log, options(TRUSTING, key, address)).0, ["192.0.2.8"]);
    }
    let as_user = format!("192.0.2.8 {}", COMMON.replace("- -", "- 192.0.2.8,198.51.100.1"));
    assert_eq!(keys_and_notes(&as_user, options(TRUSTING, None, None)).0, ["192.0.2.8"]);
}

#[test]
fn a_missing_proxy_is_noted_but_a_few_forged_entries_are_not() {
    let notes = |hidden: usize| {
        let log = combined("10.0.0.1", "192.0.2.8, 198.51.100.1").repeat(hidden)
            + &combined("10.0.0.1", "192.0.2.9").repeat(9 - hidden);
        keys_and_notes(&log, options(TRUSTING, None, None)).1
    };
    assert_eq!(notes(5), "");
    assert!(notes(6).contains("missing from `trusted_proxies`"));
}

#[test]
fn without_trusted_proxies_the_first_entry_counts_with_a_warning() {
    for (header, is_warned) in [("192.0.2.8, 198.51.100.1", true), ("192.0.2.8", false)] {
        let (keys, notes) =
            keys_and_notes(&combined("10.0.0.1", header), options("", None, Some(XFF)));
        assert_eq!(keys, ["192.0.2.8"]);
        assert_eq!(notes.contains("a caller can forge it"), is_warned, "{notes}");
    }
}

/// Health checks got a log refused.
#[test]
fn a_line_without_the_named_field_counts_under_its_peer() {
    let text = combined("10.0.0.1", "192.0.2.8") + &combined("10.0.0.1", "-").repeat(2);
    let object = |fields| format!("{{\"ts\": 5, \"ip\": \"10.0.0.1\"{fields}}}\n");
    let objects = [r#", "x_forwarded_for": "192.0.2.8""#, r#", "x_forwarded_for": "-""#, ""];
    let objects = objects.map(object).concat();
    let own_field = objects.replace(XFF, "true_client");
    for file in ["", TRUSTING] {
        for (log, key, address) in [
            (&text, None, Some(XFF)),
            (&text, Some(XFF), None),
            (&objects, None, Some(XFF)),
            (&objects, Some(XFF), None),
            (&own_field, None, Some("true_client")),
        ] {
            let (keys, notes) = keys_and_notes(log, options(file, key, address));
            assert_eq!(keys, ["192.0.2.8", "10.0.0.1", "10.0.0.1"], "{log}");
            assert!(notes.ends_with("connected was counted (line 2 and 1 more)"), "{notes}");
        }
    }
    let why = try_read(&text, options("", None, Some("forwarded"))).unwrap_err();
    assert!(why.contains("no field `forwarded`, only `time`"), "{why}");
}

/// A plain check counted each IPv6 address alone.
#[test]
fn an_address_that_stands_in_for_the_key_counts_as_its_network() {
    let table = "time,key,ip\n1,,2001:db8::1\n2,,::ffff:192.0.2.8\n3,2001:db8::1,2001:db8::1";
    let (keys, _) = keys_and_notes(table, options("", None, None));
    assert_eq!(keys, ["2001:db8::/64", "192.0.2.8", "2001:db8::1"]);
}

/// Only CloudFront's W3C format was decoded.
#[test]
fn an_encoded_agent_is_restored_in_every_format() {
    let w3c = "#Fields: date time c-ip cs(User-Agent)\n2026-10-05 06:07:08 ::1 ";
    for log in [
        format!("{w3c}Tide+Bot/2"),
        format!("{}Tide%2520Bot/2", w3c.replace(' ', "\t")),
        json!({"ts": 5, "c-ip": "::1", "cs(User-Agent)": "Tide%20Bot/2"}).to_string(),
        "time,c-ip,CS(USER-AGENT)\n5,::1,Tide%20Bot/2".into(),
    ] {
        let (calls, _) = try_read(&log, options("", None, None)).unwrap();
        assert_eq!(calls[0].agent, b"Tide Bot/2", "{log}");
    }
}
