//! What each gateway that reports responses must do with a failure of gRPC, whose status is 200.

use testkit::Config;

use super::proxy::Proxy;

/// Each path has a limit of two responses. The caller's key is its query.
pub(super) fn config() -> Config {
    let limits = [("failed", "401"), ("served", "200"), ("both", "200, 401"), ("broken", "500")];
    let mut file = "[request]\nkey = 'query'\n".to_owned();
    for (name, statuses) in limits {
        file += &format!(
            "[[limit]]\nname = '{name}'\nendpoint = '/{name}'\npresent = 'key'\nrate = '2/h'\n\
             count = {{ status = [{statuses}] }}\n"
        );
    }
    Config::new(&file)
}

/// Asserts that a `grpc-status` adds a status to a response, and never takes one away.
#[track_caller]
pub(super) fn assert_failures_count(proxy: &Proxy) {
    const COUNTED: usize = 2;
    const FREE: usize = 4;
    let long = format!("grpc-status: {}", "9".repeat(2_000));
    let cases: [(&str, &str, &[&str], usize); 13] = [
        ("failed", "200", &["grpc-status: 16"], COUNTED),
        ("failed", "200", &["grpc-status: 16", "grpc-status: 0"], COUNTED),
        ("failed", "401", &["grpc-status: 0"], COUNTED),
        ("failed", "401", &["grpc-status: 14"], COUNTED),
        ("failed", "200", &[], FREE),
        ("failed", "200", &["grpc-status: 0"], FREE),
        ("failed", "200", &["grpc-status: 14"], FREE),
        ("failed", "200", &["grpc-status-details-bin: 16"], FREE),
        ("served", "200", &["grpc-status: 16"], COUNTED),
        ("served", "200", &["grpc-status: odd"], COUNTED),
        ("both", "200", &["grpc-status: 16"], COUNTED),
        ("broken", "200", &[&long], COUNTED),
        ("broken", "200", &["grpc-status:"], FREE),
    ];
    for (number, (path, status, lines, due)) in cases.into_iter().enumerate() {
        let mut headers = vec![("Answer-Status", status)];
        headers.extend(lines.iter().map(|line| ("Answer-Header", *line)));
        let target = format!("/{path}?{number}");
        let statuses =
            [(); FREE].map(|()| proxy.connection().request("GET", &target, &headers, b"").status);
        let passed = statuses.iter().filter(|status| **status != 429).count();
        assert_eq!(passed, due, "{path}, {status}, {lines:?}: {}", proxy.log.text());
    }
}
