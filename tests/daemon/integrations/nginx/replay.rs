//! A replay of nginx's log agrees with the node that has decided the logged requests.

use testkit::time::PATIENCE;
use testkit::{Config, wait_until};

use super::ONE_WORKER;
use super::recipe::Recipe;
use crate::integrations::access_logs::{nginx_format, replay};

const LIMITS: &str = "
    [request]\nkey = 'header:X-Api-Key'\nattributes = { agent = 'header:User-Agent' }
    [[limit]]\nname = 'per-key'\npresent = 'key'\nrate = '1/h'
    [[limit]]\nname = 'bots'\nkey = '*'\nmatch = { agent = ['*bot*'] }\nrate = '1/h'\nstatus = 403
    [[limit]]\nname = 'login'\nkey = '{ip}'\nendpoint = 'GET /login'\nrate = '1/h'
    [[limit]]\nname = 'guesses'\nkey = '{ip}'\ncount = { status = [403] }\nrate = '2/h'\n";

/// The target, a header and the expected status.
const REQUESTS: [(&str, (&str, &str), u16); 11] = [
    ("/", ("X-Api-Key", "a"), 200),
    ("/", ("X-Api-Key", "a"), 429),
    ("/", ("X-Api-Key", "b"), 200),
    ("/", ("User-Agent", "a \"Bot\""), 200),
    ("/", ("User-Agent", "robot"), 403),
    ("/login", ("Accept", "*/*"), 200),
    ("/LOGIN;a=1", ("Accept", "*/*"), 429),
    ("/a/../b", ("Accept", "*/*"), 400),
    ("/", ("Answer-Status", "403"), 403),
    ("/", ("Answer-Status", "403"), 403),
    ("/", ("Accept", "*/*"), 429),
];

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_replay_denies_what_the_node_has_denied() {
    // A stalled machine must not cause the failure mode.
    let http = format!("http {{ rlnode_timeout 20s; {}", nginx_format("replay.log"));
    let edits = [ONE_WORKER, ("http {", &http)];
    let Some((proxy, _node, _application)) =
        Recipe::Module.run(&Config::new(LIMITS), "access_log site.log replay;", &edits)
    else {
        return;
    };
    for (target, header, status) in REQUESTS {
        let response = proxy.connection().request("GET", target, &[header], b"");
        assert_eq!(response.status, status, "{target} {header:?}");
    }
    let log = || proxy.file("site.log");
    wait_until("all lines", PATIENCE, || log().matches('\n').count() == REQUESTS.len());
    assert!(log().contains(r#""limit":"per-key","reason":"limit""#), "{}", log());
    let report = replay(LIMITS, &log());
    assert_eq!([&report["allowed"], &report["denied"], &report["invalid"]], [6, 5, 1]);
    for limit in report["limits"].as_array().expect("a list") {
        assert_eq!(limit["denied"], 1, "{limit}");
    }
}
