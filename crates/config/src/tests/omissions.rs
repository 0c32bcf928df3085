//! Files in which a caller gets past all limits by leaving out a value.

use super::dead_rules::{assert_errors, with_list};
use super::lints::{PER_ADDRESS, REQUEST, limits};
use super::*;

const TABLE: &str = "key = '{key}' => the limit `a` is skipped by a caller who leaves out `key`
    missing = 'skip' => `key`
    key = '{ip}:{agent}' => `agent`
    key = '{agent}:{session}'; present = 'user' => `agent`
    key = '{session}'; endpoint = '/secret'; attributes.agent = 'secret' => `session`
    key = '{user}'
    shadow = true
    key = '*'; match.agent = '*bot*'
    key = '{agent}'; match.agent = '*bot*'
    deny = true; override = [{ name = 'o', keys = 'secret', rate = '1/s' }]
    override = [{ absent = 'key', deny = true }]
    override = [{ absent = 'key', unlimited = true }]
    key = '{key}' & key = '{ip}'; absent = 'key'
    key = '{key}' & key = '{session}'; missing = 'deny'
    key = '{key}' & key = '{ip}'; absent = ['key', 'session'] => `key`
    key = '{key}' & key = '{ip}'; present = 'session' => `key`
    key = '{key}' & key = '{user}'
    key = '{key}' & key = '{user}'; present = 'user' => `key`
    key = '{key}' & key = '{ip}'; shadow = true => `key`
    key = '{key}' & key = '{ip}'; endpoint = '/login' => `key`
    key = '{key}' & key = '{ip}'; endpoint = 'GET *' => `key`
    key = '{key}' & key = '{ip}'; count.status = 401 => `key`
    key = '{key}' & key = '{ip}'; unit = 'tokens' => `key`
    unit = 'tokens' & key = '{ip}'; unit = 'tokens'
    unit = 'tokens' & key = '{ip}'
    endpoint = '/api/*' & key = '{ip}'; endpoint = '/api/{id}' => `key`
    key = '{key}' & count.status = 401; missing = 'deny'
    key = '{key}' & count.refusals = 'a' => the limit `a`
    key = '{key}' & key = '{ip}'; override = [{ match.agent = '*bot*', unlimited = true }]
    endpoint = 'POST /api/{id}' & key = '{ip}'; endpoint = '/api/*'
    endpoint = ['/a', '/secret'] & key = '{ip}'; endpoint = '/a' => `key`
    override = [{ endpoint = '/secret', rate = '1/s' }] & key = '{ip}'; override = [{ endpoint = '/secret', unlimited = true }] => `key`";

#[test]
fn refuses_a_file_that_does_not_decide() {
    assert_errors(REQUEST, TABLE);
    assert_errors(&format!("unmatched = 'deny'\n{REQUEST}"), "key = '{key}'");
    assert_errors("request.key = 'gateway'\n", "key = '{key}'\nkey = '{user}'");
}

#[test]
fn a_concurrency_limit_does_not_stand_in_for_a_rate() {
    let slots = |name, key| format!("[[limit]]\nname = '{name}'\nkey = '{key}'\nconcurrency = 3\n");
    let per_address = slots("b", "{ip}");
    let errors = refused(&format!("{REQUEST}{}{per_address}", limits("key = '{key}'")));
    assert!(errors.errors()[0].message().contains("leaves out `key`"), "{errors}");
    accepted(&format!("{REQUEST}{}{per_address}", slots("a", "{key}")));
}

#[test]
fn each_remedy_of_the_message_makes_the_file_valid() {
    for (rules, _) in TABLE.lines().filter_map(|line| line.trim().split_once(" => ")) {
        let file = format!("{REQUEST}{}", limits(rules));
        let errors = refused(&file);
        let error = &errors.errors()[0];
        assert_eq!(file.lines().nth(error.line().unwrap() - 1), Some("name = 'a'"));
        let offered = Vec::from_iter(error.message().split('`').filter(|it| it.contains(" = ")));
        let [address, present, missing] = offered[..] else { panic!("{errors}") };
        accepted(&format!("{file}[[limit]]\nname = 'z'\nrate = '1/s'\n{address}"));
        for line in [present, missing] {
            let setting = line.split(' ').next().unwrap();
            let (first, others) = rules.split_at(rules.find(" & ").unwrap_or(rules.len()));
            let kept = Vec::from_iter(first.split("; ").filter(|it| !it.starts_with(setting)));
            accepted(&format!(
                "{REQUEST}{}",
                limits(&format!("{line}; {}{others}", kept.join("; ")))
            ));
        }
    }
}

#[test]
fn says_what_must_move_before_a_remedy_fits() {
    let table =
        "override = [{ endpoint = '/admin', deny = true }] => once its overrides with `deny`
        key = '{ip}{key}'; ips = '10.0.0.0/8' => once its `ips` are in an override";
    assert_errors(REQUEST, table);
}

#[test]
fn the_content_of_a_list_changes_no_verdict() {
    let networks = ["192.0.2.1\n", "0.0.0.0/0\n::/0\n"];
    let endpoints = ["/a\n/b\n", "/*\n/b\n"];
    for (rules, contents, is_valid) in [
        ("key = '{key}' & deny = true; ips = LIST", networks, false),
        (
            "key = '{key}' & key = '{ip}'; override = [{ ips = LIST, unlimited = true }]",
            networks,
            true,
        ),
        ("key = '{key}' & key = '{ip}'; endpoint = LIST", endpoints, false),
        ("endpoint = LIST & key = '{ip}'; endpoint = LIST", endpoints, true),
        ("endpoint = LIST & key = '{ip}'; endpoint = '/*'", endpoints, true),
        ("endpoint = '/a' & key = '{ip}'; endpoint = ['/a', LIST]", endpoints, true),
    ] {
        for content in contents {
            let file = format!("{REQUEST}{}", limits(rules));
            assert_eq!(with_list(&file, content).is_ok(), is_valid, "{rules} with {content}");
            assert!(with_list(&format!("{file}{PER_ADDRESS}"), content).is_ok(), "{rules}");
        }
    }
}
