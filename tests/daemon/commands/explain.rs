//! `rlnode explain` and `rlnode why` in a cluster: the ceiling of a limit, and the state of a key.

use serde_json::Value;
use testkit::fleet::{
    HUNDRED_PER_HOUR, SYNC_DEADLINE, await_all_reachable, await_cluster, await_left, spend,
};
use testkit::{Config, Ended, Fixture, Fleet, Node, process, run, run_in, wait_until};

fn run_why(node: &Node, arguments: &[&str]) -> Ended {
    let address = node.stream_path().display().to_string();
    let ended = run(&[&["why"], arguments, &["--addr", &address]].concat());
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended
}

/// The output of `rlnode why --json` for `key` at `GET /`.
fn why_json(node: &Node, key: &str) -> Value {
    let ended = run_why(node, &["GET /", key, "--json"]);
    serde_json::from_str(&ended.stdout).expect("JSON")
}

fn explain(fleet: &Fleet, arguments: &[&str]) -> String {
    let file = fleet.folder().join("cluster.toml").display().to_string();
    let arguments =
        [&["explain", "--verbose", "--config", &file, "--node", "a"], arguments].concat();
    let ended = run(&arguments);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout
}

/// The ceiling depends on the member count and round-trip time, which a running node supplies.
#[test]
fn explain_reports_the_ceiling_of_a_running_cluster() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let absent = fleet.folder().join("absent.sock").display().to_string();
    let file = fleet.folder().join("cluster.toml").display().to_string();
    let refused =
        run(&["explain", "--verbose", "--config", &file, "--node", "a", "--addr", &absent]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    let by_file = "Bounds are for 3 nodes, as the file says, `sync_interval` 200 ms, no round trip \
                   measured, since no node was asked:\n";
    assert!(refused.stdout.contains(by_file), "{}", refused.stdout);

    let nodes = fleet.start();
    // Nodes measure round trips on batches, so the test needs some usage.
    assert_eq!(spend(&nodes[0], "alice", 5), 5);
    await_cluster(&nodes[0], "has measured", |cluster| {
        let peers = cluster["peers"].as_array().expect("a list");
        peers.iter().all(|peer| peer["rtt_us"].is_u64())
    });
    let address = nodes[0].stream_path().display().to_string();
    let output = explain(&fleet, &["per-key", "--addr", &address]);
    let by_node = "Bounds are for 3 nodes, as node `a` counts them, `sync_interval` 200 ms, the \
                   slowest round trip ";
    assert!(output.contains(by_node), "{output}");
    assert!(output.contains("\n  proven:       at most 100 + 100/h x t + "), "{output}");
    assert!(output.contains("while every node reaches all others\n"), "{output}");
    assert!(
        output.contains("\n  proven:       during a partition, the quotas of all groups sum"),
        "{output}"
    );
    assert!(
        output.contains("\n  not proven:   a bound for a window in which nodes come, go"),
        "{output}"
    );
    assert!(output.contains("\n  worst found:  "), "{output}");
    let brief = run(&["explain", "--config", &file, "--node", "a", "--addr", &address]).stdout;
    assert!(brief.starts_with("limit `per-key`") && brief.contains("5 units spent"), "{brief}");
    assert!(brief.split_whitespace().count() <= 120, "{brief}");
    assert!(!output.contains("exact"), "{output}");
    assert!(!output.contains("limits differ"), "{output}");

    // The list of all limits includes the ceiling, and the node exports it as a metric.
    let all = explain(&fleet, &["--addr", &address]);
    let proven = "  proven:       at most 100 + 100/h x t + ";
    let (_, rest) = all.split_once(proven).expect("the ceiling");
    assert!(rest.split(' ').next().is_some_and(|units| units.parse::<u64>().is_ok()), "{all}");
    assert!(rest.contains("\n  worst found:  "), "{all}");
    let ceiling =
        |node: &Node| node.metrics().sum("rlnode_cluster_ceiling_units", &[("limit", "per-key")]);
    // Each of the two peers can hide half a burst.
    assert_eq!(ceiling(&nodes[0]), 100);
}

#[test]
fn explain_omits_the_counters_of_an_unrelated_node() {
    let node = Node::start(&Config::of_rate("100/h").listen("redis = true"));
    assert_eq!(spend(&node, "alice", 3), 3);
    let socket = node.stream_path().display().to_string();
    let explain = |fixture: &Fixture, arguments: &[&str]| {
        let mut command = process::rlnode(&["explain", "--node", fixture.node(), "--config"]);
        command.arg(fixture.config_path()).args(arguments).env("RLNODE_ADDR", &socket);
        let ended = process::finish(command);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout
    };
    let own = explain(node.fixture(), &[]);
    assert!(own.contains("3 allowed") && !own.contains("limits differ"), "{own}");
    let other_limits = Fixture::new(&Config::of_rate("5/h"));
    let other_port = Fixture::new(&Config::of_rate("100/h").listen("udp = \"127.0.0.1:7\""));
    let cluster = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR).fixture("a");
    for unrelated in [&other_limits, &other_port, &cluster] {
        let output = explain(unrelated, &[]);
        assert!(!output.contains("3 allowed"), "{output}");
    }
    let named = explain(&other_limits, &["--addr", &socket]);
    assert!(named.contains("3 allowed") && named.contains("limits differ"), "{named}");
}

#[test]
fn share_denials_and_debt_are_counted_per_limit() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let nodes = fleet.start();
    let of = |node: &Node, what: &str| {
        node.metrics().sum(&format!("rlnode_cluster_{what}"), &[("limit", "per-key")])
    };
    assert_eq!((of(&nodes[0], "share_denied_total"), of(&nodes[1], "debt_units")), (0, 0));
    let mut http = nodes[0].connection();
    let mut post = |body: &str| http.request("POST", "/v1/check", &[], body.as_bytes()).json();
    let denied = post(r#"{"key":"alice","cost":100,"max_wait_ms":0}"#);
    assert_eq!(denied["reason"], "share", "{denied}");
    assert_eq!(of(&nodes[0], "share_denied_total"), 1);
    let address = nodes[0].stream_path().display().to_string();
    let status = run(&["status", "--addr", &address]).stdout;
    assert!(status.contains("1 denied, 1 of them with units left"), "{status}");
    // A debit ignores the level, so it creates debt that replicates to the peer.
    post(r#"{"key":"bob","op":"debit","cost":130}"#);
    wait_until("the debt is known", SYNC_DEADLINE, || of(&nodes[1], "debt_units") > 0);
    assert!((29..=30).contains(&of(&nodes[1], "debt_units")));
}

/// `why` itself spends nothing and creates no entry.
#[test]
fn why_shows_usage_from_another_node() {
    let limits = format!(
        "{HUNDRED_PER_HOUR}\n  [[limit.override]]\n  name = \"search\"\n  endpoint = \"POST /search\"\n  \
         rate = \"5/h\"\n[[limit]]\nname = \"login\"\nendpoint = \"POST /login\"\nrate = \"5/h\"\n"
    );
    let fleet = Fleet::new(&["a", "b", "c"], &limits);
    let nodes = fleet.start();
    let (a, b) = (&nodes[0], &nodes[1]);
    assert_eq!(spend(a, "alice", 60), 60);
    await_left(b, "alice", 40);
    let words = run_why(b, &["GET /", "alice", "--verbose"]).stdout;
    for line in [
        "node b: ready, ",
        "next check: allowed by `per-key`\n",
        "limit per-key: lets it pass\n  looked at  `per-key/search` does not match: the endpoint is \
         not `POST /search`\n             `per-key` decides\n",
        "\n  level      40 of 100, full in 3",
        "not shown: 1 limit for other requests",
        "cluster test: reaches 3 of 3 members\nmember a: reachable, heard ",
        " batches not acknowledged\n",
        "configuration: read ",
    ] {
        assert!(words.contains(line), "no {line:?} in\n{words}");
    }
    let of = |node: &Node| why_json(node, "alice")["limits"][0]["applied"].clone();
    assert_eq!(of(a)["hash"], of(b)["hash"]);
    assert_eq!((&of(a)["bucket"]["level"], &of(b)["bucket"]["level"]), (&40.into(), &40.into()));

    let entries = |node: &Node| node.metrics().sum("rlnode_entries", &[]);
    let decisions = |node: &Node| node.metrics().sum("rlnode_decisions_total", &[]);
    let before = (entries(b), decisions(b));
    for key in ["unknown", "alice", "unknown"] {
        let why = why_json(b, key);
        let has_entry = &why["limits"][0]["applied"]["bucket"]["has_entry"];
        assert_eq!(*has_entry, key == "alice", "{why}");
    }
    assert_eq!((entries(b), decisions(b)), before);

    // The most specific override wins, and an empty key is refused.
    let search = run_why(b, &["POST /search", "alice"]).stdout;
    assert!(search.contains("`per-key/search` decides\n"), "{search}");
    let address = b.stream_path().display().to_string();
    let refused = run(&["why", "GET /", "", "--addr", &address]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("the key is empty"), "{}", refused.stderr);
}

/// `why` reports the missing peer, the partition quota and the unreplicated usage.
#[test]
fn why_shows_a_paused_peer() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let nodes = fleet.start();
    nodes[2].suspend();
    await_cluster(&nodes[0], "has lost `c`", |cluster| cluster["reached"] == 2);
    assert_eq!(spend(&nodes[0], "alice", 10), 10);
    let words = run_why(&nodes[0], &["GET /", "alice"]).stdout;
    assert!(words.contains("\nnode a: ready, split\n"), "{words}");
    assert!(words.contains("cluster test: reaches 2 of 3 members\n"), "{words}");
    assert!(words.contains("member c: missing for "), "{words}");
    assert!(words.contains("; 10 not replicated to missing members\n"), "{words}");
    let why = why_json(&nodes[0], "alice");
    let bucket = &why["limits"][0]["applied"]["bucket"];
    let part = bucket["part"].as_u64().expect("a number");
    assert!((66..=67).contains(&part), "{bucket}");
    assert_eq!(bucket["remaining"], part - 10, "{bucket}");
    nodes[2].signal(rustix::process::Signal::CONT);
    for node in &nodes {
        await_all_reachable(node, 3);
        await_left(node, "alice", 90);
    }
    let resynced = why_json(&nodes[2], "alice");
    let bucket = &resynced["limits"][0]["applied"]["bucket"];
    assert_eq!((&bucket["part"], &bucket["charge"]), (&100.into(), &0.into()));
}

/// All three use the same words for a limit that is too small for its cluster.
#[test]
fn validate_explain_and_startup_warn_about_a_small_limit() {
    let limits = "[[limit]]\nname = \"per-key\"\nrate = \"1000/s\"\nburst = 2\n";
    let fleet = Fleet::new(&["a", "b", "c"], limits);
    let warning = "the limit `per-key` fills its burst of 2 in 2 ms, faster than members sync ";
    let file = fleet.folder().join("cluster.toml").display().to_string();
    let valid = run(&["validate", &file, "--node", "a"]);
    assert_eq!(valid.code, Some(0), "{valid:?}");
    assert!(valid.stderr.contains(&format!("warning: {warning}")), "{}", valid.stderr);
    let node = fleet.spawn("a").await_ready();
    assert!(node.log().text().contains(warning), "{}", node.log().text());
    let output = explain(&fleet, &["--addr", &node.stream_path().display().to_string()]);
    assert!(output.contains(&format!("  warning:      {warning}")), "{output}");
}

#[test]
fn explain_says_how_each_algorithm_counts() {
    let node = Node::start(&Config::new(
        "[[limit]]\nname = \"login\"\nalgorithm = \"sliding-log\"\nlimit = \"5 per 15m\"\n\
         [[limit]]\nname = \"plan\"\nalgorithm = \"fixed-window\"\n\
         limit = \"1000 per calendar-week\"\ntime_zone = \"Europe/Berlin\"\n\
         week_start = \"sunday\"\n",
    ));
    let folder = node.fixture().folder().to_owned();
    let file = node.fixture().config_path().display().to_string();
    let valid = run_in(&folder, &["validate", &file, "--node", "n1"]);
    assert_eq!(valid.code, Some(0), "{valid:?}");
    let output = run_in(&folder, &["explain", "--verbose", "--config", &file, "--node", "n1"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    for line in [
        "  allows        at most 5 in any 15 min, per key\n",
        "  algorithm     sliding-log: the time of each unit is kept, 8 B for each: 40 B for a bucket \
         that is used up, in addition to its entry\n",
        "  proven:       on a single node, at most 5 in any 15 min\n",
        "  allows        1000 in each calendar week from sunday on, per key\n",
        "  algorithm     fixed-window: each begins at a midnight of `Europe/Berlin`\n",
    ] {
        assert!(output.stdout.contains(line), "{}\ndoes not contain: {line}", output.stdout);
    }
}
