//! Valid list files that have an entry in common. Such a download once failed every reload and start.

use limiter::{Limiter, Reason, Request, StoreConfig, WhenFull};

use super::*;
use crate::syntax::error::WARNINGS_MAX;

const ONE: &str = "{ file = 'one.txt' }";
const TWO: &str = "{ file = 'two.txt' }";
const SHARED: &str = "192.0.2.7";

/// Reads `lines` below a limit. `ONE` and `TWO` stand for files with these `texts`.
fn with_files(lines: &str, texts: [&str; 2]) -> Result<Config, ConfigErrors> {
    let text = format!("{ONE_LIMIT}{}\n", lines.replace("ONE", ONE).replace("TWO", TWO));
    parse_with_lists(text.as_bytes(), Path::new("etc/c.toml"), &node("a"), &mut |path| {
        Ok(texts[usize::from(path.ends_with("two.txt"))].into())
    })
}

fn limiter_of(config: Config) -> Limiter {
    let when_full = WhenFull::Overflow;
    let store = StoreConfig::new(1 << 20, [7; 16]).with_when_full(when_full);
    Limiter::new(config.plan, store)
}

/// The name of the deciding rule, which is empty for `[allow]`, or else `banned`.
fn decider(limiter: &Limiter, endpoint: &str, address: &str) -> String {
    let request =
        Request::check(endpoint.as_bytes(), b"k").with_attribute(b"ip", address.as_bytes());
    let verdict = limiter.why(0, &request).unwrap().next.verdict;
    if verdict.reason == Reason::Banned { "banned".into() } else { verdict.limit_name.into() }
}

#[test]
fn a_written_entry_beats_a_file_and_between_files_the_exemption_wins() {
    let files = ["192.0.2.1\n192.0.2.7\n", "# bans\n\n::ffff:192.0.2.7\n192.0.2.9\n192.0.2.7\n"];
    for (allow, ban, expected, warning) in [
        (
            "ONE",
            "TWO",
            "",
            "etc/two.txt:3: `192.0.2.7` is not banned, because etc/one.txt:2 exempts",
        ),
        (
            "[ONE, '192.0.2.7']",
            "TWO",
            "",
            "etc/two.txt:3: `192.0.2.7` is not banned, because it is",
        ),
        ("ONE", "[TWO, '192.0.2.7']", "banned", "etc/one.txt:2: `192.0.2.7` stays banned"),
    ] {
        let config =
            with_files(&format!("[allow]\nips = {allow}\n[ban]\nips = {ban}"), files).unwrap();
        assert!(matches!(&config.warnings[..], [only] if only.starts_with(warning)), "{config:?}");
        let limiter = limiter_of(config);
        let deciders = ["192.0.2.1", SHARED, "192.0.2.9"].map(|it| decider(&limiter, "/", it));
        assert_eq!(deciders, ["", expected, "banned"], "{allow} and {ban}");
    }
}

#[test]
fn a_narrower_entry_still_wins_from_any_place() {
    let files = ["192.0.2.0/24\n", "192.0.2.7\n"];
    let config =
        with_files("[allow]\nips = [ONE, '192.0.2.0/25']\n[ban]\nips = TWO", files).unwrap();
    assert_eq!(config.warnings, [""; 0]);
    assert_eq!(decider(&limiter_of(config), "/", SHARED), "banned");
}

#[test]
fn an_entry_that_is_written_twice_stays_an_error_beside_files() {
    let lists = "[allow]\nips = [ONE,\n'192.0.2.7']\n[ban]\nips = [TWO,\n'192.0.2.7']";
    let errors = with_files(lists, [SHARED; 2]).unwrap_err();
    let [error] = errors.errors() else { panic!("{errors}") };
    assert_eq!((error.line(), error.other_line()), (Some(9), Some(6)));

    let written = ["ips = [ONE, '192.0.2.7']", "ips = [TWO, '192.0.2.7']"];
    let errors = with_files(&overrides(written), ["192.0.2.1\n"; 2]).unwrap_err();
    assert!(
        errors.to_string().contains("from `192.0.2.7` and neither is more specific"),
        "{errors}"
    );
}

#[test]
fn a_blank_file_keeps_no_ban_that_a_list_now_exempts() {
    let lists = "[allow]\nips = ONE\n[ban]\nips = TWO";
    let former = with_files(lists, ["::1\n", "192.0.2.7\n192.0.2.9\n"]).unwrap();
    let limiter =
        limiter_of(with_files(lists, [SHARED, ""]).unwrap().keeping_bans_of(&former.plan));
    assert_eq!([SHARED, "192.0.2.9"].map(|it| decider(&limiter, "/", it)), ["", "banned"]);
}

#[test]
fn many_conflicts_are_counted() {
    let many: String = (0..WARNINGS_MAX + 3).map(|it| format!("192.0.2.{it}\n")).collect();
    let tied = overrides(["ips = ONE", "ips = TWO"]);
    for lines in ["[allow]\nips = ONE\n[ban]\nips = TWO", &tied] {
        let warnings = with_files(lines, [&many, &many]).unwrap().warnings;
        assert_eq!(warnings.len(), WARNINGS_MAX + 1);
        assert!(warnings[WARNINGS_MAX].starts_with("3 more warnings"), "{warnings:?}");
    }
}

#[test]
fn a_file_that_bans_a_whole_private_network_gets_a_warning() {
    let warnings =
        |list, file| with_files(&format!("[ban]\nips = {list}"), [file, ""]).unwrap().warnings;
    let [warning] = &warnings("ONE", "203.0.113.0/24\n172.0.0.0/8\nfc00::/7\n")[..] else {
        panic!()
    };
    assert!(warning.starts_with("etc/one.txt:2: `172.0.0.0/8` bans a whole private"), "{warning}");
    assert_eq!(warnings("ONE", "10.1.0.0/16\n192.168.0.9\n"), [""; 0]);
    assert_eq!(warnings("[ONE, '10.0.0.0/8']", "10.0.0.0/8\n"), [""; 0]);
}

/// The overrides `first` and `second`, with these conditions.
fn overrides([first, second]: [&str; 2]) -> String {
    format!(
        "[[limit.override]]\nname = 'first'\nrate = '1/s'\n{first}\n\
         [[limit.override]]\nname = 'second'\ndeny = true\n{second}\n"
    )
}

#[test]
fn the_earlier_of_two_tied_overrides_decides() {
    let files = ["192.0.2.7\n", "192.0.2.9\n192.0.2.7\n"];
    for (conditions, places) in [
        (["ips = ONE", "ips = TWO"], "1 (etc/one.txt:1) and in override 2 (etc/two.txt:2),"),
        (["ips = '192.0.2.7'", "ips = TWO"], "1 and in override 2 (etc/two.txt:2),"),
        (["ips = ONE", "ips = ['192.0.2.7', '192.0.2.9']"], "1 (etc/one.txt:1) and in override 2,"),
    ] {
        let config = with_files(&overrides(conditions), files).unwrap();
        assert!(matches!(&config.warnings[..], [only] if only.contains(places)), "{config:?}");
        let limiter = limiter_of(config);
        let deciders = [SHARED, "192.0.2.9"].map(|it| decider(&limiter, "/", it));
        assert_eq!(deciders, ["a/first", "a/second"]);
    }
}

#[test]
fn the_later_override_keeps_the_requests_that_only_it_matches() {
    let conditions = ["ips = ONE\nendpoint = '/a/{id}'", "ips = TWO\nendpoint = '/{part}/b'"];
    let limiter = limiter_of(with_files(&overrides(conditions), [SHARED; 2]).unwrap());
    assert_eq!(["/a/b", "/c/b"].map(|it| decider(&limiter, it, SHARED)), ["a/first", "a/second"]);
}

#[test]
fn unnamed_overrides_may_get_equal_lists() {
    for second in ["deny = true", "unlimited = true"] {
        let lines = format!(
            "[[limit.override]]\nips = ONE\nunlimited = true\n[[limit.override]]\nips = TWO\n{second}"
        );
        let config = with_files(&lines, [SHARED; 2]).unwrap();
        assert_eq!(decider(&limiter_of(config), "/", SHARED), "a/~1");
    }
}

/// `rlnode bench` reads the limits of a node as one text, and compares the hashes.
#[test]
fn the_hash_has_the_order_of_a_tie_and_survives_writing() {
    let partners = "[[limit.override]]\nips = ONE\nrate = '1/s'\n";
    let suspects = "[[limit.override]]\nips = TWO\ndeny = true\n";
    let hashes = |files: [&str; 2]| {
        [[partners, suspects], [suspects, partners]].map(|tables| {
            let plan = with_files(&tables.concat(), files).unwrap().plan;
            assert_eq!(accepted(&write_limits(&plan)).plan.fingerprint(), plan.fingerprint());
            plan.fingerprint()
        })
    };
    let [one, other] = hashes(["192.0.2.7\n::1\n", SHARED]);
    assert_ne!(one, other, "hosts that decide differently must differ");
    let [one, other] = hashes(["::1\n", SHARED]);
    assert_eq!(one, other, "a file without a tie keeps its released hash");
    hashes([SHARED; 2]);
}

#[test]
fn an_override_may_lose_its_last_network_within_the_limit() {
    let with = |limit: &str, exception: &str| {
        let lines = format!("ips = {limit}\n[[limit.override]]\nips = {exception}\ndeny = true");
        with_files(&lines, ["198.51.100.0/24\n", SHARED])
    };
    for (limit, exception) in [("ONE", "TWO"), ("'198.51.100.0/24'", "TWO"), ("ONE", "'192.0.2.7'")]
    {
        let config = with(limit, exception).unwrap();
        let warnings = &config.warnings;
        assert!(
            matches!(&warnings[..], [only] if only.contains(".txt:1: override 1 of")),
            "{warnings:?}"
        );
        assert_eq!(
            accepted(&write_limits(&config.plan)).plan.fingerprint(),
            config.plan.fingerprint()
        );
        let limiter = limiter_of(config);
        assert_eq!(decider(&limiter, "/", "198.51.100.1"), "a");
        assert_eq!(decider(&limiter, "/", SHARED), "");
    }
    let errors = with("'198.51.100.0/24'", "'192.0.2.7'").unwrap_err();
    assert!(errors.to_string().contains("can never match"), "{errors}");
}

#[test]
fn such_an_override_gets_its_warning_however_long_the_lists_are() {
    let list = |net: u8| -> String {
        (0..2_000).map(|host| format!("198.{net}.{}.{}\n", host / 250, host % 250)).collect()
    };
    let lines = "ips = ONE\n[[limit.override]]\nips = TWO\ndeny = true";
    let warnings = with_files(lines, [&list(18), &list(19)]).unwrap().warnings;
    let want = "etc/two.txt:1: override 1 of the limit `a` matches nobody";
    assert!(matches!(&warnings[..], [only] if only.starts_with(want)), "{warnings:?}");
}

#[test]
fn a_written_tie_stays_an_error_whatever_its_lists_repeat() {
    let conditions = ["ips = '192.0.2.7'", "ips = ['192.0.2.7', '192.0.2.7']"];
    let errors = with_files(&overrides(conditions), [""; 2]).unwrap_err();
    assert!(errors.to_string().contains("neither is more specific"), "{errors}");
}

/// Each use of a file once parsed it again, and so kept a copy and repeated its errors.
#[test]
fn a_file_of_networks_is_read_once_for_all_its_uses() {
    let lines = "ips = ONE\n[[limit]]\nname = 'b'\nrate = '1/s'\nips = ['::1', ONE]";
    let errors = with_files(lines, ["10.0.0.0/8\nnonsense\n", ""]).unwrap_err();
    assert_eq!(errors.errors().len(), 1, "{errors}");
    let config = with_files(lines, ["10.0.0.0/8\n", ""]).unwrap();
    let lens = config.plan.limits().iter().map(|it| it.selector().networks().count());
    assert_eq!(Vec::from_iter(lens), [1, 2]);
}
