//! Runs the Rust examples against real nodes. `integrations/languages.rs` holds the web applications in
//! Python and Node to the same expectations.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;
use testkit::address::on_loopback;
use testkit::fleet::{self};
use testkit::process::{self, Background, finish, rlnode_path};
use testkit::stall::{FIRST_CALL_MARGIN, repeat_after_stall};
use testkit::time::PATIENCE;
use testkit::{Fixture, HttpConnection, Node, Response, Stopwatch, free_port, run_in, wait_until};

/// A running web application that allows each API key 100 requests a minute.
pub(crate) struct WebExample {
    pub(crate) process: Background,
    pub(crate) address: SocketAddr,
}

impl WebExample {
    /// Starts the command that `prepare` builds for a free address, and waits until it listens.
    #[track_caller]
    pub(crate) fn start(prepare: impl FnOnce(SocketAddr) -> Command) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut command = prepare(address);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let mut process = Background(command.spawn().expect("the example starts"));
        wait_until(&format!("{command:?} to listen"), PATIENCE, || {
            assert!(!process.has_ended(), "{command:?} has ended");
            HttpConnection::tcp(address).is_ok()
        });
        Self { process, address }
    }

    fn get(&self, key: &str) -> Response {
        let mut connection = HttpConnection::tcp(self.address).expect("the example listens");
        connection.request("GET", "/", &[("X-Api-Key", key)], b"")
    }

    /// Sends requests until the first denial, and returns that with the number that were counted.
    /// On a loaded machine, a check can time out and pass without headers.
    fn exhaust(&self, key: &str) -> (Response, u64) {
        let mut counted = 0;
        for _ in 0..1_000 {
            let response = self.get(key);
            if response.status != 200 {
                return (response, counted);
            }
            counted += u64::from(response.header("X-RateLimit-Remaining").is_some());
        }
        panic!("no request was denied");
    }

    /// Asserts what the usual limiter of a framework does too, and returns the denial.
    #[track_caller]
    pub(crate) fn assert_denies_one_key(&self) -> Response {
        let (denial, counted) = self.exhaust("alice");
        assert_eq!(denial.status, 429, "{denial:?}");
        assert!(counted >= 50 && denial.header("Retry-After").is_some(), "{counted}: {denial:?}");
        assert_eq!(self.get("bob").status, 200);
        denial
    }

    /// Asserts that the example denies after 100 requests, and does so exactly like `node`.
    #[track_caller]
    pub(crate) fn assert_limits_like(&self, node: &Node) {
        let stopwatch = Stopwatch::start();
        let (denial, counted) = self.exhaust("carol");
        assert!((50..=101 + stopwatch.elapsed_ms() / 600).contains(&counted), "{counted} passed");
        assert_eq!(self.get("dave").status, 200);

        let mut connection = node.connection();
        let mut responses = (0..1_000).map(|_| connection.get("/v1/auth?endpoint=/&key=own"));
        let own = responses.find(|response| response.status != 200).expect("a denial");
        assert_eq!(denial.status, own.status);
        for name in SAME_HEADERS {
            assert_eq!(denial.header(name), own.header(name), "{name}");
        }
        assert!(denial.number("X-RateLimit-Reset").abs_diff(own.number("X-RateLimit-Reset")) < 30);
        assert_eq!(without_times(denial.json()), without_times(own.json()));
    }

    /// Asserts the behaviour of middleware that asks `node`, and kills the node.
    #[track_caller]
    pub(crate) fn assert_asks(&self, node: Node) {
        self.assert_limits_like(&node);
        assert!(fleet::left(&node, "carol") < 50, "the node has counted");
        node.crash();
        let passed = self.get("carol");
        assert_eq!((passed.status, passed.header("RateLimit")), (200, None));
    }
}

const SAME_HEADERS: [&str; 7] = [
    "Content-Type",
    "Cache-Control",
    "Retry-After",
    "RateLimit",
    "RateLimit-Policy",
    "X-RateLimit-Limit",
    "X-RateLimit-Remaining",
];

/// Replaces the parts of a problem that depend on the moment.
fn without_times(mut problem: Value) -> Value {
    let detail = problem["detail"].as_str().expect("a detail").replace(char::is_numeric, "");
    problem["detail"] = detail.into();
    for name in ["reset_after_ms", "retry_after_ms"] {
        problem[name] = problem[name].is_u64().into();
    }
    problem
}

/// The node that the examples ask for.
pub(crate) fn node() -> Node {
    Fixture::start_with_limit("100/min", &[])
}

/// Returns the command for an example, which `cargo test --workspace` has built.
pub(crate) fn example(name: &str) -> Option<Command> {
    let program = Path::new(rlnode_path()).with_file_name("examples").join(name);
    if !program.exists() {
        process::skip(&format!("the example `{name}` is not built; run cargo test --workspace"));
        return None;
    }
    Some(Command::new(program))
}

fn serve(mut command: Command, arguments: &[&str]) -> WebExample {
    WebExample::start(|address| {
        command.arg(address.to_string()).args(arguments);
        command
    })
}

#[test]
fn axum_counts_in_process() {
    let Some(command) = example("axum_in_process") else { return };
    serve(command, &[]).assert_limits_like(&node());
}

#[test]
fn axum_asks_the_node() {
    let Some(mut command) = example("axum_node") else { return };
    let node = node();
    command.env("RLNODE_ADDR", node.udp().to_string());
    serve(command, &[]).assert_asks(node);
}

#[test]
fn axum_limits_with_tower_governor() {
    let Some(command) = example("axum_governor") else { return };
    serve(command, &[]).assert_denies_one_key();
}

#[test]
fn two_axum_members_share_one_limit() {
    let folder = tempfile::tempdir().unwrap();
    run_in(folder.path(), &["cert", "init", "--dir", "certs"]);
    run_in(folder.path(), &["cert", "issue", "--dir", "certs", "--node", "a", "--node", "b"]);
    let peers: Vec<_> = on_loopback(2).iter().map(SocketAddr::to_string).collect();
    let start = |name, own: &str| {
        let mut command = example("axum_member")?;
        command.current_dir(folder.path());
        Some(serve(command, &[name, own, &peers[0], &peers[1]]))
    };
    let members = std::thread::scope(|scope| {
        let a = scope.spawn(|| start("a", &peers[0]));
        start("b", &peers[1]).zip(a.join().unwrap())
    });
    let Some((b, a)) = members else { return };
    wait_until("the members to link", PATIENCE, || {
        a.get("probe").header("RateLimit-Policy") == Some(r#""per-key";q=100;w=60"#)
    });
    let stopwatch = Stopwatch::start();
    let passed = (0..300).filter(|turn| [&a, &b][turn % 2].get("alice").status == 200).count();
    // Separate limits would pass 200.
    assert!((50..=130 + stopwatch.elapsed_ms() / 600).contains(&(passed as u64)), "{passed}");
}

/// The examples have the default time-out of 20 ms.
#[test]
#[ignore = "needs the whole machine: scripts/gate timers"]
fn the_examples_of_the_client_print_the_answers_on_a_quiet_machine() {
    // This is what `reserve` prints after a time-out.
    let unanswered = [
        "max_tokens: 1000\n",
        "max_tokens: 1000\ncommit: unknown\n",
        "max_tokens: 1000\ncommit: repeated\n",
    ];
    for (name, want) in [
        ("check", "allowed: true, remaining: Some(99)\n"),
        ("batch", "remaining: Some(99)\nremaining: Some(95)\n"),
        ("reserve", "max_tokens: 1000\ncommit: ok\n"),
    ] {
        let Some(program) = example(name) else { return };
        let printed = repeat_after_stall(name, FIRST_CALL_MARGIN, |_| {
            let node = node();
            let mut command = Command::new(program.get_program());
            command.env("RLNODE_ADDR", node.stream_path());
            let ended = finish(command);
            assert!(ended.stderr.is_empty() || ended.stderr.contains("TimedOut"), "{ended:?}");
            let is_silent = ended.stdout.starts_with("no node answered");
            Some(ended.stdout).filter(|it| !is_silent && !unanswered.contains(&it.as_str()))
        });
        assert_eq!(printed, want);
    }
}

#[test]
fn the_pacer_example_ends() {
    let Some(command) = example("pacer") else { return };
    assert_eq!(finish(command).code, Some(0));
}

#[test]
fn the_member_example_joins_a_cluster_that_init_has_set_up() {
    let Some(mut command) = example("member") else { return };
    let peer = on_loopback(1)[0].to_string();
    let flags =
        ["init", "--udp", "127.0.0.1:0", "--http", "127.0.0.1:0", "-o", "-", "--peer", &peer];
    let text = process::run(&flags).stdout.replace("0.0.0.0:7401", &peer);
    let fixture = Fixture::with_text(&text.replace("[listen]", "[listen]\nunix = 'n.sock'"));
    run_in(fixture.folder(), &["cert", "init", "--dir", "certs"]);
    run_in(fixture.folder(), &["cert", "issue", "--dir", "certs", "--node", "*"]);
    let node = fixture.start();
    command.arg(peer).current_dir(fixture.folder());
    let ended = finish(command);
    assert_eq!(ended.stdout, "allowed: true, remaining: Some(99)\n", "{ended:?}");
    assert!(node.log().wait_for("`app-1` left", PATIENCE));
}

#[test]
fn the_first_examples_of_the_client_say_that_no_node_answers() {
    let folder = tempfile::tempdir().expect("a folder");
    for name in ["check", "batch"] {
        let Some(mut command) = example(name) else { return };
        command.env("RLNODE_ADDR", folder.path().join("n.sock"));
        let ended = finish(command);
        assert!(ended.stdout.starts_with("no node answered: "), "{ended:?}");
    }
}
