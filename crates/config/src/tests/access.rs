//! Callers, TLS, and the notices about open listeners.

use super::*;
use crate::{Right, Rights};

const SHOP: &str = "[[caller]]\nname = \"shop\"\ntoken_file = \"t\"\n";
const NO_UDP: &str = "[listen]\nudp = false\n";
const FILES: &str = "[tls]\ncert = \"c\"\nkey = \"k\"\n";

fn with(tables: &str) -> Config {
    accepted(&format!("{tables}\n{ONE_LIMIT}"))
}

#[test]
fn the_first_caller_closes_the_listeners_unless_the_file_says_otherwise() {
    assert_eq!(with("").access.anonymous, Rights::NONE.with(Right::Check).with(Right::Read));
    let access = with(&format!("{SHOP}{NO_UDP}")).access;
    assert_eq!(
        [access.anonymous, access.callers[0].rights],
        [Rights::NONE, Rights::NONE.with(Right::Check)]
    );
    let access = with(&format!("{SHOP}[access]\nanonymous = \"refund\"")).access;
    assert_eq!(access.anonymous, Rights::NONE.with(Right::Check).with(Right::Refund));
}

#[test]
fn listeners_beyond_loopback_give_a_warning_each() {
    let listen = "[listen]\nudp = [\"127.0.0.1:1\", \"192.0.2.7:2\"]\nhttp = \"[::]:3\"\n";
    let [udp, http] =
        with(&format!("{listen}[access]\nanonymous = \"refund\"")).warnings.try_into().unwrap();
    assert!(udp.starts_with("`udp` listens on `192.0.2.7:2`") && !udp.contains("refunds"), "{udp}");
    assert!(http.starts_with("`http` listens on `[::]:3`") && http.contains("refunds"), "{http}");
    assert!(http.contains("add a [[caller]]"), "{http}");
    let closed = with(&format!("{listen}[access]\nanonymous = []\nopen_udp = true"));
    assert_eq!(closed.warnings[..1], [udp]);
    assert!(closed.warnings[1].starts_with("nobody may check at `http` on `[::]:3`"));
    let local = with("[listen]\nudp = [\"127.9.9.9:1\", \"[::1]:1\", \"[::ffff:127.0.0.1]:1\"]");
    assert_eq!(local.warnings, [""; 0]);
}

#[test]
fn tokens_need_tls_and_tls_needs_callers_to_avoid_a_warning() {
    let of = |address: &str, tables: &str| {
        with(&format!("{NO_UDP}tcp = \"{address}\"\n{tables}")).warnings.concat()
    };
    assert!(of("0.0.0.0:1", SHOP).contains("in clear"));
    assert!(
        of("tls://0.0.0.0:1", &format!("{FILES}[access]\nanonymous = 'check'"))
            .contains("answers any client")
    );
    assert_eq!(of("tls://0.0.0.0:1", &format!("{FILES}{SHOP}")), "");
}

#[test]
fn a_listener_at_which_nobody_may_check_gives_a_warning() {
    let listen = format!("{NO_UDP}tcp = \"tls://127.0.0.1:1\"\n{FILES}client_ca = \"a\"\n");
    for (tables, named) in [
        ("[access]\nanonymous = \"read\"", [true, true]),
        (&format!("{SHOP}rights = \"read\""), [true, true]),
        ("[[caller]]\nname = \"a\"\ncertificate = \"a\"", [true, false]),
        (SHOP, [false, false]),
    ] {
        let warning = with(&format!("{listen}{tables}")).warnings.concat();
        assert_eq!(["`http`", "`tcp`"].map(|it| warning.contains(it)), named, "{warning}");
    }
}

#[test]
fn settings_that_cannot_work_name_their_remedy() {
    let many: String = (0..1_025).map(|it| SHOP.replace("shop", &it.to_string())).collect();
    for (tables, remedy) in [
        ("[listen]\nredis = \"tls://127.0.0.1:1\"", "write [tls]"),
        ("[listen]\nudp = \"tls://127.0.0.1:1\"", "for `tcp`"),
        ("[listen]\nhttp = \"https://127.0.0.1:1\"", "`tls://`"),
        (&format!("{FILES}[listen]\ntcp = [\"[::1]:1\", \"tls://[::1]:1\"]"), "twice"),
        (&format!("{SHOP}[listen]\nudp = \"192.0.2.7:2\""), "`open_udp = true`"),
        ("[tls]\ncert = \"c\"", "lacks `key`"),
        ("[[caller]]\nname = \"a\"", "`token_file` or `certificate`"),
        (&format!("{SHOP}certificate = \"shop\""), "`client_ca`"),
        (&format!("{FILES}client_ca = \"a\"\n{SHOP}certificate = \"CN=shop\""), "DNS name"),
        (&format!("{SHOP}rights = \"operate\""), "`check`, `refund` or `read`"),
        (&SHOP.repeat(2), "rename one"),
        (&many, "more than 1024"),
    ] {
        let listen = if tables.contains("[listen]") { "" } else { NO_UDP };
        let (_, message) = only_error(&format!("{listen}{tables}\n{ONE_LIMIT}"));
        assert!(message.contains(remedy), "{message}");
    }
}

/// A file that had lost its last caller let every host refund after the next start.
#[test]
fn a_listener_beyond_loopback_needs_a_caller_or_anonymous() {
    for setting in ["udp", "tcp", "http", "redis", "envoy", "spoe"] {
        let listen = format!("[listen]\n{setting} = '192.0.2.7:2'\n");
        let (_, message) = only_error(&format!("{listen}{ONE_LIMIT}"));
        assert!(
            message.contains(&format!("`{setting}` in [listen] is at `192.0.2.7:2`")),
            "{message}"
        );
        let line = message.split('`').nth_back(1).unwrap();
        assert_eq!(with(&format!("{listen}[access]\n{line}")).access.anonymous, Rights::DEFAULT);
    }
    let (_, message) = only_error(&format!("{FILES}[listen]\ntcp = 'tls://[::]:2'\n{ONE_LIMIT}"));
    assert!(message.contains("does not say who may use it"), "{message}");
    assert_eq!(with("[listen]\nmetrics = '0.0.0.0:2'").warnings, [""; 0]);
}

#[test]
fn a_file_with_callers_says_whether_udp_stays_open() {
    for silent in
        ["", "[listen]\nudp = '127.0.0.1:1'", "[access]\nanonymous = 'read'\nopen_udp = false"]
    {
        let (_, message) = only_error(&format!("{SHOP}{silent}\n{ONE_LIMIT}"));
        assert!(
            message.contains("`open_udp = true`") && message.contains("`udp = false`"),
            "{message}"
        );
    }
    for said in [NO_UDP, "[access]\nopen_udp = true", "[access]\nanonymous = 'check'"] {
        assert_eq!(with(&format!("{SHOP}{said}")).access.callers.len(), 1);
    }
}
