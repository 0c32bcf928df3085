//! Tests of whole files: accepted input, error messages, and the absence of panics.

use std::path::{Path, PathBuf};

use limiter::internals::Lists;
use limiter::{
    Calendar, CalendarSpan, Quota, Rate, Subject, Unmatched, Weekday, WhenFull, WhenIsolated,
    Window,
};
use proptest::prelude::*;

use crate::file::{SCHEMAS, TOP};
use crate::syntax::schema::Names;
use crate::table::access::{ACCESS, CALLER, TLS};
use crate::table::admin::ADMIN;
use crate::table::audit::AUDIT;
use crate::table::cluster::{CLUSTER, CLUSTER_TLS, NODE_CLUSTER};
use crate::table::count::COUNT;
use crate::table::customers::PLAN;
use crate::table::envoy::ENVOY;
use crate::table::exact::EXACT;
use crate::table::limits::{LIMIT, OVERRIDE};
use crate::table::listen::{LISTEN, NODE_LISTEN};
use crate::table::lists::{ALLOW, BAN};
use crate::table::memory::MEMORY;
use crate::table::node::NODE;
use crate::table::request::REQUEST;
use crate::table::storage::STORAGE;
use crate::*;

mod access;
mod answers;
mod changes;
mod conditions;
mod dead_rules;
mod decisions;
mod diff;
mod exact;
mod fit;
mod fit_limits;
mod forwarded;
mod host;
mod lints;
mod list_conflicts;
mod lockouts;
mod long_quotas;
mod messages;
mod named_plans;
mod odd_requests;
mod odd_requests_seeded;
mod omissions;
mod overdrafts;
mod peers;
mod per_node;
mod regions;
mod reservations;
mod saved;

const SHIPPED: &str = include_str!("../../../cluster.toml");
const MANUAL: &str = include_str!("../../../docs/reference/configuration.md");
const ANONYMOUS: &str = "[access]\nanonymous = [\"check\", \"read\"]\n";
const ONE_LIMIT: &str = "[[limit]]\nname = \"a\"\nrate = \"10/s\"\n";
/// A file that uses most settings.
const FULL: &str = include_str!("tests/full.toml");
/// The required settings of `[cluster]`.
const CLUSTER_LINES: [&str; 4] = [
    "name = \"edge\"",
    "listen = \"0.0.0.0:7401\"",
    "peers = [\"a:7401\", \"b:7401\", \"c:7401\"]",
    "tls = { ca = \"ca.pem\", cert = \"{node}.pem\", key = \"{node}.key\" }",
];

fn node(name: &str) -> HostContext {
    let environment = client::internals::Environment {
        address: None,
        runtime_directory: None,
        xdg_runtime_dir: Some("/run/user/1000".into()),
        temporary_directory: "/tmp".into(),
        user_id: 1000,
    };
    HostContext { name: name.into(), environment }
}

fn read(text: &str) -> Result<Config, ConfigErrors> {
    parse(text.as_bytes(), Path::new("etc/cluster.toml"), &node("edge-1"))
}

fn accepted(text: &str) -> Config {
    read(text).unwrap_or_else(|errors| panic!("{errors}"))
}

/// Parses a cluster with a single peer name, so that only `expect` gives its size.
pub(crate) fn cluster(expect: Option<usize>) -> ClusterConfig {
    let [name, listen, _, tls] = CLUSTER_LINES;
    let expect = expect.map_or_else(String::new, |members| format!("expect = {members}"));
    let table = format!("[cluster]\n{name}\n{listen}\n{tls}\npeers = \"edge:7401\"\n{expect}");
    accepted(&format!("{ONE_LIMIT}{table}")).cluster.expect("a cluster")
}

/// The errors of a file that must be refused.
fn refused(text: &str) -> ConfigErrors {
    match read(text) {
        Ok(_) => panic!("accepted:\n{text}"),
        Err(errors) => errors,
    }
}

/// The one error of a file that must be refused: its line and message.
fn only_error(text: &str) -> (Option<usize>, String) {
    let errors = refused(text);
    assert_eq!(errors.errors().len(), 1, "{errors}");
    (errors.errors()[0].line(), errors.errors()[0].message().to_owned())
}

/// Builds a minimal file that has `line` in the table `schema` and no other line for the setting
/// `name`. Returns the text and the number of that line.
fn file_with(schema: &dyn Names, name: &str, line: &str) -> (String, usize) {
    let without = |lines: &[&str]| -> String {
        let others = lines.iter().filter(|l| !l.starts_with(&format!("{name} =")));
        others.map(|l| format!("{l}\n")).collect()
    };
    let limit = |lines: &[&str]| format!("[[limit]]\n{}", without(lines));
    let before = match schema.title() {
        title if title == TOP.title => String::new(),
        title if title == LISTEN.title => format!("{ONE_LIMIT}{ANONYMOUS}[listen]\n"),
        title if title == MEMORY.title => format!("{ONE_LIMIT}[memory]\n"),
        title if title == ENVOY.title => {
            let own = without(&["descriptor = [\"remote_address\"]", "key = \"{remote_address}\""]);
            format!("{ONE_LIMIT}[[envoy]]\n{own}")
        }
        title if title == REQUEST.title => format!("{ONE_LIMIT}present = 'key'\n[request]\n"),
        title if title == COUNT.title => {
            let own = if name == "refusals" { String::new() } else { without(&["status = 401"]) };
            format!(
                "{}{ONE_LIMIT}[limit.count]\n{own}",
                ONE_LIMIT.replace("\"a\"", "\"per-address\"")
            )
        }
        title if title == ADMIN.title => format!("{ONE_LIMIT}[admin]\n"),
        title if title == ACCESS.title => format!("{ONE_LIMIT}[access]\n"),
        title if title == TLS.title => {
            format!("{ONE_LIMIT}[tls]\n{}", without(&["cert = \"c\"", "key = \"k\""]))
        }
        title if title == CALLER.title => {
            let own = without(&["name = \"a\"", "token_file = \"t\""]);
            format!(
                "{ONE_LIMIT}{ANONYMOUS}[tls]\ncert = \"c\"\nkey = \"k\"\nclient_ca = \"a\"\n[[caller]]\n{own}"
            )
        }
        title if title == ALLOW.title => format!("{ONE_LIMIT}[allow]\n"),
        title if title == BAN.title => format!("{ONE_LIMIT}[ban]\n"),
        title if title == AUDIT.title => format!("{ONE_LIMIT}[audit]\n"),
        title if title == STORAGE.title => {
            format!("{ONE_LIMIT}[storage]\n{}", without(&["dir = \"d\""]))
        }
        title if title == EXACT.title => {
            let own = without(&["voters = [\"a\", \"b\", \"c\"]", "dir = \"d\""]);
            format!("{ONE_LIMIT}[cluster]\n{}\n[exact]\n{own}", CLUSTER_LINES.join("\n"))
        }
        title if title == LIMIT.title => limit(&["name = \"a\"", "rate = \"1/s\""]),
        title if title == OVERRIDE.title => {
            let own = without(&["keys = [\"k\"]", "rate = \"1/s\""]);
            format!("{ONE_LIMIT}[[limit.override]]\n{own}")
        }
        title if title == PLAN.title => {
            let own = without(&["name = \"p\"", "rate = \"1/s\""]);
            // A plan needs a limit with the same algorithm.
            let table = "customers = \"c.csv\"\n";
            let same = format!("{}{line}\n{table}", limit(&["name = \"a\"", "rate = \"1/s\""]));
            let limit = if read(&same).is_ok() { same } else { format!("{ONE_LIMIT}{table}") };
            format!("{limit}[[limit.plan]]\n{own}")
        }
        title if title == CLUSTER.title => {
            format!("{ONE_LIMIT}[cluster]\n{}", without(&CLUSTER_LINES))
        }
        title if title == CLUSTER_TLS.title => {
            let tls = ["ca = \"ca.pem\"", "cert = \"n.pem\"", "key = \"n.key\""];
            let cluster = CLUSTER_LINES[..3].join("\n");
            format!("{ONE_LIMIT}[cluster]\n{cluster}\n[cluster.tls]\n{}", without(&tls))
        }
        title if title == NODE_CLUSTER.title => {
            let cluster = CLUSTER_LINES.join("\n");
            format!("{ONE_LIMIT}[cluster]\n{cluster}\n[node.edge-9.cluster]\n")
        }
        title if title == NODE.title => format!("{ONE_LIMIT}[node.edge-9]\n"),
        title if title == NODE_LISTEN.title => format!("{ONE_LIMIT}[node.edge-9.listen]\n"),
        other => panic!("no file for {other}"),
    };
    let after = if schema.title() == TOP.title && name != "limit" { ONE_LIMIT } else { "" };
    let number = before.lines().count() + 1;
    (format!("{before}{line}\n{after}"), number)
}

#[test]
fn every_setting_is_read() {
    let config = accepted(FULL);
    assert_eq!(config.node, "edge-1");
    assert_eq!(config.plan.unmatched(), Unmatched::Deny);
    assert!(config.live.show_keys);
    assert_eq!(config.listen.udp.len(), 2);
    let unix = config.listen.unix.as_ref().expect("a unix socket");
    assert_eq!(unix.path, PathBuf::from("etc/run/edge-1.sock"));
    assert_eq!((unix.mode, unix.group.as_deref()), (0o660, Some("www-data")));
    let memory = MemoryConfig {
        max_bytes: 64 << 20,
        is_max_default: false,
        max_entries: Some(100_000),
        when_full: WhenFull::Deny,
        reservations: 5_000,
    };
    assert_eq!(config.memory, memory);
    let audit = config.audit.as_ref().expect("a record");
    assert_eq!(audit.dir, PathBuf::from("etc/run/edge-1-audit"));
    assert_eq!((audit.sample.to_one_in(), audit.max_bytes), (8, 8 << 20));

    let key = |key: &str| Subject::Key(key.as_bytes().to_vec());
    let network = |text: &str| Subject::Network(text.parse().expect("a network"));
    let allow = vec![key("monitor"), network("10.1.0.0/16"), network("2001:db8::/32")];
    let ban = vec![key("mallory"), key("eve"), network("192.0.2.7")];
    assert_eq!(config.lists, Lists { allow, ban });

    let [search, closed, plan] = config.plan.limits() else { panic!("three limits") };
    assert_eq!(search.selector().endpoint(), Some("POST /search"));
    assert_eq!(
        Vec::from_iter(search.selector().exact_attributes()),
        [&("plan".to_owned(), "free".to_owned())]
    );
    assert_eq!(search.selector().keys(), [b"10.0.0.1", b"10.0.0.2"]);
    assert_eq!((search.key(), search.unit()), ("{ip}", "tokens"));
    assert_eq!((search.missing(), search.ipv6_prefix()), (limiter::Missing::Deny, 56));
    assert!(search.is_shadow() && !closed.is_shadow());
    let rate = |count, period_ns| Rate { count, period_ns };
    let second = 1_000_000_000;
    assert_eq!(*search.quota(), Quota::TokenBucket { rate: rate(20, second), burst: 60 });
    let [one, other] = search.overrides() else { panic!("two overrides") };
    assert_eq!(one.name.as_deref(), Some("one"));
    assert_eq!(one.quota, Quota::TokenBucket { rate: rate(100, 3_600 * second), burst: 5 });
    assert_eq!((other.name.as_deref(), &other.quota), (None, &Quota::Unlimited));
    assert_eq!(*closed.quota(), Quota::Deny);
    let week = CalendarSpan::Week(Weekday::Sunday);
    let window = Window::Calendar(Calendar::new(week, "Europe/Berlin").expect("a zone"));
    assert_eq!(*plan.quota(), Quota::FixedWindow { limit: 1_000, window });
    let [queue, log, slots] = plan.overrides() else { panic!("three overrides") };
    let burst = 50;
    assert_eq!(queue.quota, Quota::LeakyBucket { rate: rate(50, second), burst, queue: true });
    assert_eq!(log.quota, Quota::SlidingLog { limit: 5, period_ns: 900 * second });
    assert_eq!(slots.quota, Quota::Concurrency { limit: 10, lease_ns: 120 * second });

    assert_eq!(search.when_isolated(), WhenIsolated::Deny);
    let settings = &config.limit_settings[0];
    let line_of = |text: &str| 1 + FULL.lines().position(|l| l.contains(text)).expect(text);
    assert_eq!(settings.line, line_of("\"search\""));
    assert_eq!(settings.override_lines[0], line_of("[[limit.override]]"));
}

/// nginx could not open the socket of `init`'s file, and passed every request.
#[test]
fn the_sockets_are_open_only_beside_a_port_with_the_same_rights() {
    for (settings, mode) in [
        ("listen.udp = false", 0o666),
        ("listen.http = false\naccess.anonymous = ['check']", 0o666),
        ("listen.http = false", DEFAULT_UNIX_MODE),
        ("listen = { http = false, udp = false }\naccess.anonymous = ['check']", DEFAULT_UNIX_MODE),
        ("listen.udp = false\naccess.anonymous = ['read']", DEFAULT_UNIX_MODE),
        ("listen.udp = false\ncaller = [{ name = 'a', token_file = 'a' }]", DEFAULT_UNIX_MODE),
        ("listen.unix_mode = 0o600", DEFAULT_UNIX_MODE),
        ("listen = { unix_mode = 0o660, unix_group = 'www' }", 0o660),
    ] {
        let unix = accepted(&format!("{settings}\n{ONE_LIMIT}")).listen.unix;
        assert_eq!(unix.expect("a unix socket").mode, mode, "{settings}");
    }
}

#[test]
fn absent_settings_have_their_documented_defaults() {
    let config = accepted(ONE_LIMIT);
    assert_eq!(config.listen.udp, [DEFAULT_UDP.parse().expect("an address")]);
    assert_eq!(config.listen.http, [DEFAULT_HTTP.parse().expect("an address")]);
    let unix = config.listen.unix.expect("a unix socket");
    assert_eq!((unix.mode, unix.group), (0o666, None));
    assert_eq!(config.memory, MemoryConfig::default());
    assert_eq!(config.audit, None);
    assert!(!config.live.show_keys);
    assert_eq!(config.plan.unmatched(), Unmatched::Allow);
    let limit = &config.plan.limits()[0];
    assert_eq!((limit.key(), limit.unit()), ("{key}", "requests"));
    let rate = Rate { count: 10, period_ns: 1_000_000_000 };
    assert_eq!(*limit.quota(), Quota::TokenBucket { rate, burst: 10 });
    assert_eq!(limit.when_isolated(), WhenIsolated::Split);
    assert!(config.cluster.is_none());
}

#[test]
fn a_misspelt_name_is_refused_with_its_line_and_the_right_one() {
    for schema in SCHEMAS {
        for (name, _) in schema.examples() {
            let mut near = vec![name.to_uppercase(), name.replace('_', "-"), format!("{name}x")];
            near.push(name[1..].to_owned());
            near.push(name[..name.len() - 1].to_owned());
            let is_known = |near: &String| schema.example(near).or(schema.refusal(near)).is_some();
            for near in near.into_iter().filter(|near| !is_known(near)) {
                let (text, line) = file_with(schema, name, &format!("{near} = 1"));
                let errors = refused(&text);
                let error = errors.errors().iter().find(|e| e.message().contains("unknown name"));
                let error = error.unwrap_or_else(|| panic!("{near} {}: {errors}", schema.title()));
                assert_eq!(error.line(), Some(line), "{errors}");
                assert!(error.message().contains(&format!("`{near}`")), "{errors}");
                if name.len() > 3 {
                    assert!(error.message().contains(&format!("`{name}`?")), "{errors}");
                }
            }
        }
    }
}

#[test]
fn a_name_at_the_wrong_level_is_refused_with_its_right_place() {
    for schema in SCHEMAS {
        for (name, _) in SCHEMAS.iter().flat_map(|other| other.examples()) {
            if schema.example(name).or(schema.refusal(name)).is_some() {
                continue;
            }
            let (text, line) = file_with(schema, name, &format!("{name} = 1"));
            let errors = refused(&text);
            let error = errors.errors().iter().find(|e| e.message().contains("it belongs"));
            let error = error.unwrap_or_else(|| panic!("{name} {}: {errors}", schema.title()));
            assert_eq!(error.line(), Some(line), "{errors}");
        }
    }
    let (_, message) =
        only_error("[listen]\n[[limit]]\nname = \"a\"\nrate = \"1/s\"\nshow_keys = true\n");
    assert!(message.ends_with("it belongs at the top of the file"), "{message}");
}

#[test]
fn a_name_given_twice_is_refused_with_the_line_of_the_second() {
    for schema in SCHEMAS {
        for (name, written) in schema.examples().into_iter().filter(|(_, w)| !w.starts_with('[')) {
            let (text, line) = file_with(schema, name, &format!("{written}\n{written}"));
            let (at, message) = only_error(&text);
            assert_eq!(
                (at, message),
                (Some(line + 1), format!("`{name}` is written twice; drop one"))
            );
        }
    }
    let (line, message) = only_error(&format!("[memory]\n[memory]\n{ONE_LIMIT}"));
    assert_eq!((line, message.as_str()), (Some(2), "`memory` is written twice; drop one"));
}

#[test]
fn every_listed_setting_is_read_and_checked_for_its_type() {
    for schema in SCHEMAS {
        for (name, written) in schema.examples() {
            let (text, line) = file_with(schema, name, &format!("{name} = 1979-05-27"));
            let errors = refused(&text);
            let want = format!("`{name}` takes ");
            let error = errors.errors().iter().find(|e| e.message().starts_with(&want));
            let error = error.unwrap_or_else(|| panic!("{name} {}: {errors}", schema.title()));
            assert_eq!(error.line(), Some(line), "{errors}");
            assert!(error.message().ends_with(&format!("write it like `{written}`")), "{errors}");
        }
    }
}

#[test]
fn the_manual_documents_every_setting_and_no_other() {
    let is_repeated =
        |schema: &&&dyn Names| [NODE_LISTEN.title, NODE_CLUSTER.title].contains(&schema.title());
    for schema in SCHEMAS.iter().filter(|schema| !is_repeated(schema)) {
        let title = schema.title().trim_start_matches("in ");
        let heading = format!("\n## {title}\n").replace("## at", "## At");
        let (_, rest) = MANUAL.split_once(&heading).unwrap_or_else(|| panic!("no {heading}"));
        let section = rest.split("\n## ").next().unwrap_or(rest);
        let rows = section.lines().filter_map(|line| line.strip_prefix("| `"));
        let names = rows.filter_map(|row| row.split("` |").next());
        let mut documented: Vec<_> = names.flat_map(|cell| cell.split("`, `")).collect();
        let mut known: Vec<_> = schema.examples().into_iter().map(|(name, _)| name).collect();
        documented.sort_unstable();
        known.sort_unstable();
        assert_eq!(documented, known, "{title}");
    }
}

#[test]
fn the_examples_of_the_manual_are_accepted() {
    let mut count = 0;
    for block in markers::blocks_in(MANUAL, "toml").map(|block| block.text) {
        let whole = if block.contains("[[limit]]") { "" } else { ONE_LIMIT };
        // The example for one laptop has its addresses in `[node.NAME]` tables, so parse as its
        // node `a`.
        let read = parse(format!("{block}{whole}").as_bytes(), Path::new("c.toml"), &node("a"));
        read.unwrap_or_else(|errors| panic!("{errors}"));
        count += 1;
    }
    assert!(count >= 4, "only {count} examples");
}

#[test]
fn rejects_zero_and_malformed_numbers_with_a_hint() {
    let cases = [
        ("rate = \"0/1s\"", "write `deny = true`"),
        ("rate = \"5/0s\"", "is zero"),
        ("rate = 0", "`rate` takes a string, not a whole number"),
        ("rate = 10", "write it like `rate = \"10/s\"`"),
        ("rate = 10.0", "not a floating-point number"),
        ("rate = nan", "not a floating-point number"),
        ("rate = inf", "not a floating-point number"),
        ("rate = 1e400", "not a floating-point number"),
        ("rate = -1", "not a whole number"),
        ("rate = \"1/s\"\nburst = 0", "a `burst` of `0` lets nothing through"),
        ("rate = \"1/s\"\nburst = -1", "`-1` is out of range for `burst`"),
        ("rate = \"1/s\"\nburst = 1.0", "`burst` takes a whole number"),
        ("rate = \"1/s\"\nburst = \"5\"", "write it like `burst = 100`"),
        ("rate = \"1/s\"\nburst = 99999999999999999999", "is out of range for `burst`"),
    ];
    for (lines, want) in cases {
        let (line, message) = only_error(&format!("[[limit]]\nname = \"a\"\n{lines}\n"));
        assert!(message.contains(want), "{lines}: {message}");
        assert_eq!(line, Some(2 + lines.lines().count()), "{lines}");
    }
}

#[test]
fn exactly_one_of_rate_limit_deny_and_unlimited_is_taken() {
    let cases = [
        ("", "no quota is set"),
        ("deny = false", "no quota is set"),
        ("rate = \"1/s\"\ndeny = true", "only one of"),
        ("deny = true\nunlimited = true", "only one of"),
        ("burst = 5", "`burst` has no effect without `rate`"),
        ("deny = true\nburst = 5", "`burst` has no effect without `rate`"),
        ("limit = \"5 per 15m\"\nrate = \"1/s\"", "only one of"),
        ("limit = \"5 per 15m\"", "`limit` is a count per window"),
    ];
    for (lines, want) in cases {
        for head in [
            "[[limit]]\nname = \"a\"\n",
            "[[limit]]\nname = \"a\"\nrate = \"1/s\"\n[[limit.override]]\nkeys = [\"k\"]\n",
        ] {
            let (_, message) = only_error(&format!("{head}{lines}\n"));
            assert!(message.contains(want), "{lines}: {message}");
        }
    }
    accepted("[[limit]]\nname = \"a\"\nrate = \"1/s\"\ndeny = false\n");
}

#[test]
fn rejects_unsupported_modes_with_a_reason() {
    let limit = |line: &str| format!("{ONE_LIMIT}{line}\n");
    let cases = [
        (limit("accuracy = \"fast\""), "write `overdraft = 8` for `fast`"),
        (limit("accuracy = \"balanced\""), "`overdraft = 0` for `balanced`"),
        (limit("when_isolated = \"open\""), "write `split` or `allow` or `deny`"),
    ];
    for (text, want) in cases {
        let (line, message) = only_error(&text);
        assert!(message.contains(want), "{message}");
        assert_eq!(line, Some(4), "{message}");
    }
}

#[test]
fn the_admin_token_path_is_relative_to_the_file() {
    let config = accepted(&format!("{ONE_LIMIT}[admin]\ntoken_file = \"{{node}}.token\"\n"));
    assert_eq!(config.admin.as_deref(), Some(Path::new("etc/edge-1.token")));
    assert_eq!(accepted(ONE_LIMIT).admin, None);
    let (line, message) = only_error(&format!("{ONE_LIMIT}[admin]\n"));
    assert!(message.contains("where the token is"), "{message}");
    assert_eq!(line, Some(4));
    let (_, message) = only_error(&format!("{ONE_LIMIT}[admin]\ntoken_file = \"\"\n"));
    assert!(message.contains("is empty"), "{message}");
}

#[test]
fn settings_without_effect_are_refused() {
    let cases = [
        ("ipv6_prefix = 56", "has no `{ip}`"),
        ("missing = \"deny\"", "names no attribute"),
        ("key = \"{key}:{endpoint}\"\nmissing = \"deny\"", "names no attribute"),
        ("keys = []", "`keys` is empty"),
        ("attributes = {}", "`attributes` is empty"),
    ];
    for (lines, want) in cases {
        let (_, message) = only_error(&format!("{ONE_LIMIT}{lines}\n"));
        assert!(message.contains(want), "{lines}: {message}");
    }
    accepted(&format!(
        "{ONE_LIMIT}key = \"{{tenant}}:{{ip}}\"\nmissing = \"deny\"\nipv6_prefix = 56\n"
    ));
}

#[test]
fn two_rules_for_the_same_thing_are_refused_with_both_lines() {
    let names = format!("{ONE_LIMIT}\n{ONE_LIMIT}");
    let errors = refused(&names);
    let error = &errors.errors()[0];
    let mut lines = [error.line(), error.other_line()];
    lines.sort_unstable();
    assert_eq!(lines, [Some(2), Some(6)], "{errors}");

    let over = "[[limit.override]]\nkeys = [\"k\"]\nrate = \"1/s\"\n";
    for second in [over, "[[limit.override]]\nkeys = [\"x\", \"k\"]\nrate = \"9/s\"\n"] {
        let errors = refused(&format!("{ONE_LIMIT}{over}{second}"));
        let error = &errors.errors()[0];
        let mut lines = [error.line(), error.other_line()];
        lines.sort_unstable();
        assert_eq!(lines, [Some(4), Some(7)], "{errors}");
    }
}

#[test]
fn limiter_errors_have_a_line() {
    let cases = [
        ("[[limit]]\nname = \"a/b\"\nrate = \"1/s\"\n", 2),
        ("[[limit]]\nrate = \"1/s\"\nname = \"a\"\nkey = \"{ip\"\n", 4),
        ("[[limit]]\nname = \"a\"\nrate = \"1/s\"\nendpoint = \"\"\n", 4),
        ("[[limit]]\nname = \"a\"\nrate = \"1/s\"\n[[limit.override]]\nrate = \"1/s\"\n", 4),
        ("[[limit]]\nname = \"a\"\nrate = \"1/s\"\nburst = 18446744073709551615\n", 4),
        (
            "[[limit]]\nalgorithm = \"sliding-window\"\nname = \"a\"\n\
             limit = \"4611686018427387904 per 1ms\"\n",
            4,
        ),
    ];
    for (text, line) in cases {
        assert_eq!(only_error(text).0, Some(line), "{text}");
    }
}

#[test]
fn a_node_table_applies_only_to_that_node() {
    let text = format!(
        "{ONE_LIMIT}[listen]\nudp = \"127.0.0.1:1\"\nunix = \"{{node}}.sock\"\n\
         [node.edge-2.listen]\nudp = \"127.0.0.1:2\"\nhttp = false\n"
    );
    let on = |name: &str| {
        parse(text.as_bytes(), Path::new("c.toml"), &node(name)).expect("accepted").listen
    };
    let (one, two) = (on("edge-1"), on("edge-2"));
    assert_eq!((one.udp[0].port(), one.http.len()), (1, 1));
    assert_eq!((two.udp[0].port(), two.http.len()), (2, 0));
    assert_eq!(one.unix.expect("a unix socket").path, Path::new("edge-1.sock"));
    assert_eq!(two.unix.expect("a unix socket").path, Path::new("edge-2.sock"));
}

#[test]
fn reports_errors_in_the_tables_of_other_nodes() {
    let cases = [
        ("[node.edge-9.listen]\nudp = \"x\"\n", Some(5), "not an address"),
        ("[node.edge-9]\nudp = \"x\"\n", Some(5), "it belongs in [node.NAME.listen]"),
        ("[node.\"a/b\".listen]\n", Some(4), "`a/b` is not a valid name for a node"),
        ("[node]\nedge-9 = 1\n", Some(5), "write `[node.NAME.listen]`"),
    ];
    for (table, line, want) in cases {
        let (at, message) = only_error(&format!("{ONE_LIMIT}{table}"));
        assert_eq!(at, line, "{message}");
        assert!(message.contains(want), "{message}");
    }
}

#[test]
fn a_name_that_no_node_can_have_is_refused() {
    let read = |name: &str| parse(ONE_LIMIT.as_bytes(), Path::new("c.toml"), &node(name));
    let longest = "x".repeat(NODE_NAME_BYTES_MAX);
    for name in ["a", "edge-1.example.com", "A_1", longest.as_str()] {
        assert!(read(name).is_ok(), "{name}");
    }
    for name in ["", "a/b", "..", "-a", "a b", "é", &format!("{longest}x")] {
        let errors = read(name).expect_err(name).to_string();
        assert!(errors.contains("is not a valid name for a node"), "{errors}");
    }
}

#[test]
fn memory_is_bounded_on_both_sides() {
    let memory = |line: &str| format!("{ONE_LIMIT}[memory]\n{line}\n");
    for line in
        ["max = \"1MiB\"", "max = \"64GiB\"", "max_entries = 1", "max_entries = 1_000_000_000_000"]
    {
        accepted(&memory(line));
    }
    let cases = [
        ("max = \"1023KiB\"", "write `1MiB` to `64GiB`"),
        ("max = \"65GiB\"", "write `1MiB` to `64GiB`"),
        ("max = \"64TiB\"", "write `1MiB` to `64GiB`"),
        ("max = 1073741824", "write it like `max = \"1GiB\"`"),
        ("max = \"1G\"", "`GiB`"),
        ("max_entries = 0", "write 1 to 1000000000000"),
        ("max_entries = 1_000_000_000_001", "write 1 to 1000000000000"),
        ("when_full = \"evict\"", "write `overflow` or `allow` or `deny`"),
    ];
    for (line, want) in cases {
        let (at, message) = only_error(&memory(line));
        assert!(message.contains(want), "{message}");
        assert_eq!(at, Some(5));
    }
}

#[test]
fn the_audit_is_bounded_and_its_sample_is_a_fraction() {
    let audit = |line: &str| format!("{ONE_LIMIT}[audit]\n{line}\n");
    let config = accepted(&audit(""));
    let default = config.audit.expect("the table is enough");
    assert_eq!(default.dir, PathBuf::from("etc/audit"));
    assert_eq!((default.sample.to_one_in(), default.max_bytes), (64, 64 << 20));
    for line in ["sample = \"1/1\"", "sample = \"1/1000000\"", "max_bytes = \"64GiB\""] {
        accepted(&audit(line));
    }
    let cases = [
        ("sample = \"0/64\"", "write `1/1`"),
        ("sample = \"1/0\"", "write `1/1`"),
        ("sample = \"2/64\"", "write `1/1`"),
        ("sample = \"1/1000001\"", "write `1/1`"),
        ("sample = \"1/-3\"", "write `1/1`"),
        ("sample = 64", "`sample` takes a string"),
        ("max_bytes = \"1023KiB\"", "write `1MiB` to `64GiB`"),
        ("max_bytes = \"65GiB\"", "write `1MiB` to `64GiB`"),
        ("dir = \"\"", "`dir` is empty"),
        ("dir = \"{host}\"", "a brace that is not part of `{node}`"),
    ];
    for (line, want) in cases {
        let (at, message) = only_error(&audit(line));
        assert!(message.contains(want), "{message}");
        assert_eq!(at, Some(5));
    }
}

#[test]
fn a_listener_beyond_this_host_is_accepted_with_a_warning() {
    let config = accepted(&format!("{ONE_LIMIT}{ANONYMOUS}[listen]\nudp = \"192.0.2.7:7400\"\n"));
    assert_eq!(config.warnings.len(), 1);
    assert!(config.warnings[0].contains("`192.0.2.7:7400`"));
}

#[test]
fn reports_many_errors_at_once_in_line_order() {
    let errors = refused("unmached = 1\n[memory]\nmax = 5\n[[limit]]\nname = 7\nrate = \"1\"\n");
    let lines: Vec<_> = errors.errors().iter().map(ConfigError::line).collect();
    assert_eq!(lines, [Some(1), Some(3), Some(5), Some(6)], "{errors}");

    let flood: String = (0..100).map(|i| format!("unknown{i} = 1\n")).collect();
    let errors = refused(&format!("{flood}{ONE_LIMIT}"));
    assert_eq!((errors.errors().len(), errors.omitted()), (ERRORS_MAX, 100 - ERRORS_MAX));
    let lines: Vec<_> = errors.errors().iter().filter_map(ConfigError::line).collect();
    assert_eq!(lines, (1..=ERRORS_MAX).collect::<Vec<_>>());
}

#[test]
fn an_error_reads_like_the_compilers() {
    let errors = refused("[[limit]]\nname = \"a\"\nrate = \"10/s\"\nbursts = 60\n");
    assert_eq!(
        errors.to_string(),
        "etc/cluster.toml:4:1: unknown name `bursts` in [[limit]]; did you mean `burst`?\n  |\n\
         4 | bursts = 60\n  | ^^^^^^"
    );
}

#[test]
fn a_file_without_limits_is_refused_with_a_minimal_one() {
    for text in ["", "\n# nothing\n", "show_keys = true\n", "limit = []\n", "\u{feff}"] {
        let (line, message) = only_error(text);
        assert_eq!(line, None);
        let example = message.split_once("\n\n").expect("an example").1;
        accepted(example);
    }
}

#[test]
fn what_is_not_toml_is_refused_with_its_line() {
    for (text, line) in [("[listen\n", 1), ("a = 1\nb = = 2\n", 2), ("x\n", 1), ("a = 0660\n", 1)] {
        let errors = refused(text);
        assert_eq!(errors.errors()[0].line(), Some(line), "{errors}");
    }
    let bytes = b"[[limit]]\nname = \"\xff\"\n";
    let errors = parse(bytes, Path::new("f.toml"), &node("a")).expect_err("not UTF-8");
    assert!(
        errors.to_string().starts_with("f.toml: line 2 has a byte that is not text in UTF-8"),
        "{errors}"
    );
}

#[test]
fn a_file_beyond_the_bound_is_refused() {
    let text = format!("{ONE_LIMIT}#{}", "x".repeat(FILE_BYTES_MAX));
    let (_, message) = only_error(&text);
    assert!(message.contains("larger than 64 MiB"), "{message}");
    let fits = format!("{ONE_LIMIT}#{}", "x".repeat(FILE_BYTES_MAX - ONE_LIMIT.len() - 1));
    accepted(&fits);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn the_most_limits_fit_into_a_file() {
    let limit = |n| {
        format!(
            "# The plan of customer {n}, for each of its addresses.\n[[limit]]\n\
             name = \"customer-{n}-per-address\"\nendpoint = \"POST /v1/customers/{n}/orders\"\n\
             key = \"{{ip}}\"\nalgorithm = \"fixed-window\"\nlimit = \"100 per 1m\"\n\n"
        )
    };
    let text: String = (0..limiter::internals::RULES_MAX).map(limit).collect();
    assert_eq!(accepted(&text).plan.rules().len(), 65_535);
}

#[test]
fn a_file_that_cannot_be_read_says_why() {
    let folder = std::env::temp_dir().join(format!("rlnode-config-test-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let file = folder.join("cluster.toml");
    let error_for = |file: &Path| load(file, &node("a")).expect_err("refused").to_string();
    assert!(error_for(&file).contains("there is no such file"));
    assert!(error_for(&folder).contains("this is a folder"));
    std::fs::write(&file, "").expect("written");
    assert!(error_for(&file).contains("there is no limit in it"));
    std::fs::write(&file, ONE_LIMIT).expect("written");
    assert!(load(&file, &node("a")).is_ok());
    std::fs::remove_dir_all(&folder).expect("removed");
}

/// Damages `text` as a typo, a merge or a template might.
fn mutated(text: &str) -> impl Strategy<Value = Vec<u8>> + use<> {
    let bytes = text.as_bytes().to_vec();
    let token = prop::sample::select(vec![
        "[[limit]]",
        "[limit]",
        "[[limit.override]]",
        "[node.a.listen]",
        "[cluster]",
        "[listen]",
        "\"",
        "\"\"\"",
        "=",
        "{",
        "}",
        "[",
        "]",
        ",",
        ".",
        "\n",
        "\0",
        "\u{feff}",
        "rate",
        "= -1",
        "1e999",
        "nan",
        "limit.override = 3",
        "limit = \"5 per 15m\"",
        "calendar-",
        "0x7fffffffffffffffffff",
        "\"10/s\"",
        "{node}",
        "é",
        "# ",
        "true",
    ]);
    let edit = (any::<prop::sample::Index>(), 0_usize..12, token, any::<bool>());
    prop::collection::vec(edit, 1..6).prop_map(move |edits| {
        let mut bytes = bytes.clone();
        for (at, cut, token, is_raw) in edits {
            let start = at.index(bytes.len() + 1);
            let end = bytes.len().min(start + cut);
            let insert = if is_raw { vec![token.as_bytes()[0] ^ 0x80] } else { token.into() };
            bytes.splice(start..end, insert);
        }
        bytes
    })
}

proptest! {
    #[test]
    fn no_mutation_of_a_valid_file_panics(bytes in prop_oneof![mutated(FULL), mutated(SHIPPED)]) {
        match parse(&bytes, Path::new("c.toml"), &node("edge-1")) {
            Ok(config) => prop_assert!(explain(&config, None).is_ok()),
            Err(errors) => {
                prop_assert!(!errors.errors().is_empty());
                prop_assert!(errors.errors().len() <= ERRORS_MAX);
                prop_assert!(errors.to_string().starts_with("c.toml:"));
            }
        }
    }

    #[test]
    fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), name in "\\PC{0,70}") {
        let errors = parse(&bytes, Path::new("c.toml"), &node(&name)).expect_err("no limits");
        prop_assert!(!errors.to_string().is_empty());
    }
}
