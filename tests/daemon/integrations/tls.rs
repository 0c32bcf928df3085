//! curl, redis-cli and Java over TLS, with the commands of the manual.

use markers::block;
use testkit::tls::write_private;

use crate::access::manual::{PAGE, protected_node, run_line};

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn curl_and_redis_cli_get_answers_or_clear_errors() {
    let (node, token) = protected_node();
    let [by_token, by_certificate, redis] =
        Vec::from_iter(block(PAGE, "sh", "calls").lines()).try_into().expect("three lines");
    for (line, expected) in [
        (by_token, "\"remaining\":99"),
        (by_certificate, "\"remaining\":100"),
        (redis, "remaining\n99"),
        (&format!("{by_token} --tls-max 1.2"), "\"remaining\":98"),
        (&by_token.replace("Bearer ", "Bearer x"), "no caller with this token"),
        (&by_token.replace("Authorization", "Other"), "needs the token or certificate"),
        (&redis.replace("AUTH=", "AUTH=x"), "WRONGPASS"),
        (&redis.replace("AUTH=", "OTHER="), "NOAUTH"),
        (&redis.replace("CHECK", "REFUND"), "lacks the right `refund`"),
    ] {
        let output = run_line(&node, line);
        assert!(output.contains(expected), "{line}: {output}");
    }
    assert_eq!(node.log().count(&token), 0);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_java_example_is_limited_and_reports_a_refusal() {
    let (node, _) = protected_node();
    let folder = node.fixture().folder();
    std::os::unix::fs::symlink(
        concat!(env!("CARGO_MANIFEST_DIR"), "/examples"),
        folder.join("examples"),
    )
    .expect("a link");
    let session = block(include_str!("../../../docs/connect/java.md"), "console", "java");
    let shown: Vec<_> = session.trim_start_matches("$ ").lines().collect();
    let output = run_line(&node, &format!("{}{} 'a b&c' ''", shown[0], " ann".repeat(100)));
    let lines: Vec<_> = output.lines().collect();
    assert_eq!(lines.iter().filter(|it| **it == shown[1]).count(), 101, "{output}");
    assert!(lines[100].contains("allowed=false, retryAfterSeconds=OptionalLong["), "{output}");
    assert!(lines[102].contains("allowed=false") && lines[102].contains("invalid"), "{output}");
    write_private(&folder.join("wrong"), "wrong");
    let output = run_line(&node, &shown[0].replace("shop.token", "wrong"));
    assert!(output.contains("allowed=true") && output.contains("fault=401"), "{output}");
}
