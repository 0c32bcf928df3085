//! Which settings differ between two files, and which of them need a restart.

use super::*;

const MEMBER: &str = "[cluster]\nname = \"edge\"\nlisten = \"127.0.0.1:7401\"\n\
                       peers = [\"edge-1:7401\"]\n\
                       tls = { ca = \"ca.pem\", cert = \"n.pem\", key = \"n.key\" }\n";

/// Returns the changed settings that need a restart, and those that do not.
fn differing(before: &str, after: &str) -> [Vec<String>; 2] {
    let [before, after] =
        [before, after].map(|it| accepted(&format!("{it}{ONE_LIMIT}")).setting_values());
    [Applied::AtRestart, Applied::AtReload].map(|applied| before.differing(&after, applied))
}

#[test]
fn each_setting_that_differs_is_named_once() {
    assert_eq!(differing("", ""), [[""; 0]; 2].map(Vec::from));
    let line = |line: &str| format!("{MEMBER}{line}\n");
    for (before, after, needs_restart) in [
        (String::new(), "[listen]\nudp = \"127.0.0.1:7\"\n".to_owned(), "listen.udp"),
        (String::new(), "[listen]\nhttp = \"127.0.0.1:7\"\n".to_owned(), "listen.http"),
        (String::new(), "[listen]\nunix = \"other.sock\"\n".to_owned(), "listen.unix"),
        (String::new(), "[listen]\nunix_mode = 0o660\n".to_owned(), "listen.unix_mode"),
        (String::new(), "[listen]\nredis = true\n".to_owned(), "listen.redis"),
        (String::new(), "[listen]\nenvoy = true\n".to_owned(), "listen.envoy"),
        (String::new(), "[listen]\nspoe = true\n".to_owned(), "listen.spoe"),
        (String::new(), "[listen]\nmetrics = \"[::]:1\"\n".to_owned(), "listen.metrics"),
        (String::new(), "[memory]\nmax = \"64MiB\"\n".to_owned(), "memory.max"),
        (String::new(), "[memory]\nmax_entries = 7\n".to_owned(), "memory.max_entries"),
        (String::new(), "[memory]\nwhen_full = \"deny\"\n".to_owned(), "memory.when_full"),
        (String::new(), "[audit]\ndir = \"a\"\n".to_owned(), "audit"),
        ("[audit]\ndir = \"a\"\n".to_owned(), "[audit]\ndir = \"b\"\n".to_owned(), "audit.dir"),
        (String::new(), "[storage]\ndir = \"d\"\n".to_owned(), "storage.dir"),
        (String::new(), "storage = false\n".to_owned(), "storage.dir"),
        (String::new(), line(""), "cluster"),
        (line(""), line("sync_interval = \"100ms\""), "cluster.sync_interval"),
        (line(""), line("expect = 3"), "cluster.expect"),
        (line(""), line("ready = \"early\""), "cluster.ready"),
        (line("region = \"us\""), line("region = \"eu\""), "cluster.region"),
        (line(""), line("forget_after = \"7s\""), "cluster.forget_after"),
        (line(""), line("wait_for_late_peers = true"), "cluster.wait_for_late_peers"),
        (line(""), line("").replace("\"edge\"", "\"other\""), "cluster.name"),
    ] {
        assert_eq!(differing(&before, &after), [vec![needs_restart], vec![]], "{before}{after}");
    }
}

#[test]
fn reloadable_settings_need_no_restart() {
    for (before, after, changed) in [
        ("", "unmatched = \"deny\"\n", "unmatched"),
        ("", "show_keys = true\n", "show_keys"),
        ("", "headers = \"none\"\n", "headers"),
        ("", "paths = \"as-sent\"\n", "paths"),
        ("", "[request]\nkey = \"gateway\"\n", "request"),
        ("", "[allow]\nkeys = \"a\"\n", "allow"),
        ("[ban]\nips = \"::1\"\n", "[ban]\nips = \"::2\"\n", "ban"),
        ("", "[[envoy]]\ndescriptor = \"a\"\nkey = \"{a}\"\n", "envoy"),
        ("", "[memory]\nreservations = 7\n", "memory.reservations"),
        ("", "[admin]\ntoken_file = \"t\"\n", "admin.token_file"),
        (MEMBER, &MEMBER.replace("n.pem", "m.pem"), "cluster.tls.cert"),
        (MEMBER, &format!("{MEMBER}secret = \"s\"\n"), "cluster.secret"),
        (MEMBER, &MEMBER.replace("edge-1:7401", "edge-2:7401"), "cluster.peers"),
        (MEMBER, &format!("{MEMBER}share = \"1 of 2\"\n"), "cluster.share"),
    ] {
        assert_eq!(differing(before, after), [vec![], vec![changed]], "{before}{after}");
    }
}

#[test]
fn a_status_differs_for_a_reload_and_for_the_fleet_unless_it_is_the_default() {
    let plain = accepted(ONE_LIMIT);
    for (status, changed) in [(429, vec![]), (403, vec!["limit.status"])] {
        let other = accepted(&format!("{ONE_LIMIT}status = {status}"));
        assert_eq!(
            plain.setting_values().differing(&other.setting_values(), Applied::AtReload),
            changed
        );
        assert_eq!(
            plain.live.gateways_digest() == other.live.gateways_digest(),
            changed.is_empty()
        );
    }
}

/// `plain` settings are compared as a part of something else. Any other table must not use them.
#[test]
fn every_setting_of_a_node_is_compared() {
    let values = accepted(&format!("{MEMBER}[audit]\n{ONE_LIMIT}")).setting_values();
    let tables: [(&str, &dyn Names); 7] = [
        ("listen", &LISTEN),
        ("memory", &MEMORY),
        ("admin", &ADMIN),
        ("audit", &AUDIT),
        ("storage", &STORAGE),
        ("cluster", &CLUSTER),
        ("cluster.tls", &CLUSTER_TLS),
    ];
    for (table, schema) in tables {
        for (name, _) in schema.examples().into_iter().filter(|(name, _)| *name != "tls") {
            assert!(values.names().any(|it| it == format!("{table}.{name}")), "{table}.{name}");
        }
    }
}
