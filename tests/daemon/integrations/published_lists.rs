//! Runs the commands that the manual and `rlnode validate` give to convert a published list.

use std::fs;
use std::path::Path;
use std::process::Command;

use markers::block;
use testkit::process::finish;
use testkit::run_in;

use super::proxy::installed;

const PAGE: &str = include_str!("../../../docs/connect/proxies.md");
const PROXIES: &str = "request.trusted_proxies = { file = 'list.json' }
    limit = [{ name = 'a', key = '{ip}', rate = '9/s' }]";
const WORDS: &str = "request.attributes.agent = 'header:User-Agent'
    [[limit]]
    name = 'bots'
    match.agent.words = { file = 'bots.txt' }
    rate = '9/s'";

/// Runs `line` in `folder`, and returns the file `result`.
fn convert(folder: &Path, line: &str, result: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(folder);
    let ended = finish(shell);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    fs::read_to_string(folder.join(result)).expect("the command writes it")
}

/// The command of `program` that `rlnode validate` prints for `file`, if it prints one.
fn advice(folder: &Path, file: &str, program: &str) -> Option<String> {
    fs::write(folder.join("site.toml"), file).expect("a writable folder");
    let message = run_in(folder, &["validate", "site.toml"]).stderr;
    message.split('`').find(|it| it.starts_with(program)).map(str::to_owned)
}

#[test]
fn only_the_networks_of_one_service_become_proxies() {
    if installed("jq").is_none() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let cloud = r#"{"prefixes": [
        {"ip_prefix": "198.51.100.0/24", "service": "EC2"},
        {"ip_prefix": "203.0.113.0/24", "service": "CLOUDFRONT_ORIGIN_FACING"}
    ], "ipv6_prefixes": [
        {"ipv6_prefix": "2001:db8:1::/48", "service": "CLOUDFRONT_ORIGIN_FACING"},
        {"ipv6_prefix": "2001:db8::/32", "service": "AMAZON"}
    ]}"#;
    let networks = "203.0.113.0/24\n2001:db8:1::/48\n";
    for name in ["list.json", "ip-ranges.json"] {
        fs::write(folder.join(name), cloud).expect("a writable folder");
    }
    assert_eq!(advice(folder, PROXIES, "jq "), None);
    assert_eq!(convert(folder, block(PAGE, "sh", "cloudfront"), "cdn.txt"), networks);

    let cdn = r#"{"four": ["203.0.113.0/24"], "six": ["2001:db8:1::/48"]}"#;
    fs::write(folder.join("list.json"), cdn).expect("a writable folder");
    let line = advice(folder, PROXIES, "jq ").expect("one service gets a command");
    assert_eq!(convert(folder, &line, "list.txt"), networks);
}

#[test]
fn the_advice_removes_the_escapes_from_a_list_of_words() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    fs::write(folder.join("bots.txt"), "OneBot\nweb\\ walker\\-2\\.0\n")
        .expect("a writable folder");
    let line = advice(folder, WORDS, "sed ").expect("a command");
    assert_eq!(convert(folder, &line, "bots.txt"), "OneBot\nweb walker-2.0\n");
    assert_eq!(advice(folder, WORDS, "sed "), None);
}
