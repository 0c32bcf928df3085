//! Runs the configuration from `docs/connect/recipes/nginx.md` in real nginx.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use testkit::log::Log;
use testkit::process::Background;
use testkit::{Config, Fixture, HttpConnection, Node, Stopwatch, process, wait_until};

use crate::limits::paths::LOGIN;

const RECIPE: &str = include_str!("../../docs/connect/recipes/nginx.md");
/// The usual install locations.
const PROGRAMS: [&str; 3] = ["/usr/sbin/nginx", "/usr/local/sbin/nginx", "/usr/bin/nginx"];
/// The documented timeout and its replacement. A busy test machine may stall the node for over 20
/// ms.
const TIMEOUT: (&str, &str) = ("_timeout 20ms;", "_timeout 400ms;");
const FRONT: &str = "front.sock";
const APPLICATION: &str = "application.sock";

/// The recipe's limit. The override shows that the method and path reach the node.
fn config() -> Config {
    Config::new(
        "[[limit]]\nname = \"per-key\"\nrate = \"100/h\"\n\
         [[limit.override]]\nname = \"search\"\nendpoint = \"POST /search\"\nrate = \"2/h\"\n",
    )
}

/// The block of the recipe whose first line is `# name`.
#[track_caller]
fn block(name: &str) -> &'static str {
    let first_line = format!("# {name}\n");
    RECIPE
        .split("```nginx\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .find_map(|block| block.strip_prefix(&first_line))
        .unwrap_or_else(|| panic!("the recipe has no block `{name}`"))
}

/// How nginx handles requests while the node does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailureMode {
    Open,
    Closed,
    Local,
}

/// A complete file with a stub application, and the recipe in front of it.
fn nginx_conf(mode: FailureMode, node_address: &str) -> String {
    let upstream = block("upstream");
    assert_eq!(upstream.matches("127.0.0.1:7480").count(), 1);
    let mut upstream = upstream.replace("127.0.0.1:7480", node_address);
    let mut protected = block("protected").to_owned();
    let subrequest = match mode {
        FailureMode::Open => block("open").to_owned(),
        FailureMode::Local => {
            upstream.push_str(block("local-zone"));
            let (subrequest, _) = block("open").rsplit_once("\n\n").expect("several locations");
            format!("{subrequest}\n{}", block("local-silent"))
        }
        FailureMode::Closed => {
            let (head, rest) = protected.split_once('\n').expect("several lines");
            protected = format!("{head}\n{}{rest}", block("closed-protected"));
            format!("{}{}", block("closed"), block("closed-unavailable"))
        }
    };
    let (shipped, own) = TIMEOUT;
    assert_eq!(subrequest.matches(shipped).count(), 2);
    let subrequest = subrequest.replace(shipped, own);
    format!(
        "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr;\n\
         events {{ worker_connections 256; }}\n\
         http {{\naccess_log off;\nclient_body_temp_path body;\nproxy_temp_path proxy;\n\
         fastcgi_temp_path fastcgi;\nuwsgi_temp_path uwsgi;\nscgi_temp_path scgi;\n\
         upstream application {{ server unix:{APPLICATION}; }}\n{upstream}\
         server {{\nlisten unix:{APPLICATION};\nlocation / {{ return 200 'application'; }}\n\
         location /forbidden {{ return 403 'application'; }}\n}}\n\
         server {{\nlisten unix:{FRONT};\n{protected}{subrequest}}}\n}}\n"
    )
}

/// A running nginx.
struct Nginx {
    process: Background,
    log: Log,
    folder: TempDir,
}

impl Nginx {
    #[track_caller]
    fn start(program: &Path, conf: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let at = folder.path().display();
        // nginx does not resolve unix socket paths against its prefix, so make them absolute.
        let conf = conf.replace("unix:front", &format!("unix:{at}/front"));
        let conf = conf.replace("unix:application", &format!("unix:{at}/application"));
        fs::write(folder.path().join("nginx.conf"), conf).expect("the file is written");
        let mut child = Command::new(program)
            .arg("-p")
            .arg(folder.path())
            .args(["-e", "stderr", "-c", "nginx.conf"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("nginx can be run");
        let log = Log::read(child.stderr.take().expect("it is piped"));
        let mut nginx = Self { process: Background(child), log, folder };
        wait_until("nginx listening", Duration::from_secs(5), || {
            assert!(!nginx.process.has_ended(), "nginx ended:\n{}", nginx.log.text());
            HttpConnection::unix(&nginx.front()).is_ok()
        });
        nginx
    }

    fn front(&self) -> PathBuf {
        self.folder.path().join(FRONT)
    }

    fn connection(&self) -> HttpConnection {
        HttpConnection::unix(&self.front()).expect("nginx listens")
    }
}

/// Finds nginx. Reports a skip and returns `None` if it is missing.
#[track_caller]
fn installed() -> Option<PathBuf> {
    let found = PROGRAMS.iter().map(PathBuf::from).find(|path| path.exists());
    if found.is_none() {
        process::skip("the recipe of nginx: nginx is not installed");
    }
    found
}

/// Asserts that 100 requests reach the application and the rest get 429, all with rate limit
/// headers.
#[track_caller]
fn assert_limits(nginx: &Nginx) {
    let mut connection = nginx.connection();
    let stopwatch = Stopwatch::start();
    let (mut passed, mut denied) = (0, 0);
    for _ in 0..130 {
        // Spoofed headers must not affect the limit.
        let own = [("X-RateLimit-Key", "another"), ("X-RateLimit-Endpoint", "free")];
        let response = connection.request("GET", "/page?query", &own, b"");
        assert_eq!(response.number("X-RateLimit-Limit"), 100, "{response:?}");
        assert!(response.number("X-RateLimit-Reset") > 1_700_000_000);
        assert_eq!(response.header("RateLimit-Policy"), Some("\"per-key\";q=100;w=3600"));
        let left = response.number("X-RateLimit-Remaining");
        let state = response.header("RateLimit").expect("the header");
        assert!(state.starts_with(&format!("\"per-key\";r={left};t=")), "{state}");
        match response.status {
            200 => {
                assert_eq!(response.text(), "application");
                assert_eq!(response.header("Retry-After"), None);
                assert_eq!(left, 99 - passed);
                passed += 1;
            }
            429 => {
                let wait_s = response.number("Retry-After");
                let least_s = 36_000_u64.saturating_sub(stopwatch.elapsed_ms()).div_ceil(1_000);
                assert!((least_s..=36).contains(&wait_s), "{wait_s}");
                assert_eq!(left, 0);
                assert_eq!(response.header("Content-Type"), Some("application/problem+json"));
                assert_eq!(response.json()["status"], 429);
                denied += 1;
            }
            other => panic!("{other}: {response:?}\n{}", nginx.log.text()),
        }
    }
    assert_eq!((passed, denied), (100, 30));
}

/// Asserts that the node gets the method and path, but not the body.
#[track_caller]
fn assert_search_override(nginx: &Nginx) {
    let mut connection = nginx.connection();
    let body = vec![b'x'; 100_000];
    let statuses = ["/search?q=%2F", "/search", "/SEARCH", "/search/"]
        .map(|path| connection.request("POST", path, &[], &body).status);
    assert_eq!(statuses, [200, 200, 429, 429]);
    for path in ["/%2Fsearch", "/search/%2e./x"] {
        assert_eq!(nginx.connection().request("POST", path, &[], b"").status, 400);
    }
}

/// Requests pass while the node is suspended or dead. This test uses TCP.
#[test]
fn the_open_recipe_limits_and_fails_open() {
    let Some(program) = installed() else { return };
    let node = Node::start(&config());
    let nginx = Nginx::start(&program, &nginx_conf(FailureMode::Open, &node.http().to_string()));
    assert_search_override(&nginx);
    assert_limits(&nginx);

    node.suspend();
    let stopwatch = Stopwatch::start();
    for _ in 0..3 {
        assert_passes_unlimited(&nginx);
    }
    assert!(stopwatch.elapsed() < Duration::from_secs(3), "{:?}", stopwatch.elapsed());
    node.signal(Signal::CONT);
    node.crash();
    for _ in 0..5 {
        assert_passes_unlimited(&nginx);
    }
}

#[track_caller]
fn assert_passes_unlimited(nginx: &Nginx) {
    let response = nginx.connection().get("/page");
    assert_eq!((response.status, response.text().as_str()), (200, "application"), "{response:?}");
    assert_eq!(response.header("X-RateLimit-Limit"), None);
    assert_eq!(response.header("Retry-After"), None);
}

/// Requests get 503 until the node returns. This test uses the unix socket.
#[test]
fn the_closed_recipe_limits_and_fails_closed() {
    let Some(program) = installed() else { return };
    let fixture = Fixture::new(&config());
    let node = fixture.start();
    let address = format!("unix:{}", node.http_path().display());
    let nginx = Nginx::start(&program, &nginx_conf(FailureMode::Closed, &address));
    assert_search_override(&nginx);
    assert_limits(&nginx);

    node.suspend();
    assert_unavailable(&nginx);
    node.signal(Signal::CONT);
    node.crash();
    for _ in 0..5 {
        assert_unavailable(&nginx);
    }
    let _node = fixture.start();
    let response = nginx.connection().get("/page");
    assert_eq!((response.status, response.number("X-RateLimit-Remaining")), (200, 99));
}

#[track_caller]
fn assert_unavailable(nginx: &Nginx) {
    let response = nginx.connection().get("/page");
    assert_eq!(response.status, 503, "{response:?}");
    assert_eq!(response.header("Retry-After"), Some("1"));
    assert_eq!(response.json()["status"], 503);
}

/// Without the node, nginx admits five requests, and then one every twelve seconds.
#[test]
fn the_local_recipe_falls_back_to_a_local_limit() {
    let Some(program) = installed() else { return };
    let node = Node::start(&config());
    let nginx = Nginx::start(&program, &nginx_conf(FailureMode::Local, &node.http().to_string()));
    assert_search_override(&nginx);
    assert_limits(&nginx);

    node.crash();
    let stopwatch = Stopwatch::start();
    let statuses: Vec<_> = (0..12).map(|_| nginx.connection().get("/page").status).collect();
    let (passed, rest) = statuses.split_at(5);
    assert_eq!(passed, [200; 5], "{}", nginx.log.text());
    let came_back = rest.iter().filter(|status| **status == 200).count() as u64;
    assert!(came_back <= stopwatch.elapsed().as_secs() / 12, "{statuses:?}");
    let denied = rest.iter().filter(|status| **status == 429).count() as u64;
    assert_eq!(denied + came_back, 7, "{statuses:?}");
    assert_eq!(nginx.connection().get("/page").header("X-RateLimit-Limit"), None);
}

#[test]
fn one_path_has_one_limit_however_it_is_spelled() {
    let Some(program) = installed() else { return };
    let limit = "[[limit]]\nname = \"login\"\nendpoint = \"GET /login\"\nrate = \"10/h\"\n";
    let node = Node::start(&Config::new(limit));
    // Without the rule that refuses some of the spellings, the node sees them all.
    let conf = nginx_conf(FailureMode::Open, &node.http().to_string());
    let nginx = Nginx::start(&program, &conf.replace("if ($request_uri", "# "));
    let mut connection = nginx.connection();
    for (path, left) in LOGIN.into_iter().zip((0..10).rev()) {
        let response = connection.get(path);
        assert_eq!(
            (response.status, response.number("X-RateLimit-Remaining")),
            (200, left),
            "{path}"
        );
    }
    for path in LOGIN.into_iter().chain(["http://localhost/login?x"]) {
        assert_eq!(connection.get(path).status, 429, "{path}");
    }
}

/// Every token is limited, even a missing one.
#[test]
fn no_token_bypasses_the_limit() {
    let Some(program) = installed() else { return };
    let node = Node::start(&Config::of_rate("2/h"));
    let conf = nginx_conf(FailureMode::Open, &node.http().to_string());
    let own = "X-RateLimit-Key $remote_addr;";
    assert_eq!(conf.matches(own).count(), 1);
    let conf = conf.replace(own, "X-RateLimit-Key $http_x_api_key;");
    let nginx = Nginx::start(&program, &conf);
    let statuses = |headers: &[(&str, &str)]| {
        [(); 3].map(|()| nginx.connection().request("GET", "/", headers, b"").status)
    };
    let long = "t".repeat(1_100);
    for token in ["alice", "\u{e9}", &long, &format!("{long}x")] {
        assert_eq!(statuses(&[("X-Api-Key", token)]), [200, 200, 429], "{token}");
    }
    assert_eq!(statuses(&[]), [200, 200, 429]);
    assert_eq!(statuses(&[("X-Api-Key", "")]), [429; 3], "an empty key counts as a missing one");
    // nginx accepts control characters in a header, unlike other servers and the node.
    assert_eq!(statuses(&[("X-Api-Key", "a\u{1}")]), [429; 3]);
}

/// nginx must not mistake the application's 403 for a denial.
#[test]
fn the_applications_own_403_is_left_alone() {
    let Some(program) = installed() else { return };
    let node = Node::start(&config());
    let nginx = Nginx::start(&program, &nginx_conf(FailureMode::Open, &node.http().to_string()));
    let response = nginx.connection().get("/forbidden");
    assert_eq!((response.status, response.text().as_str()), (403, "application"));
    assert_eq!(response.number("X-RateLimit-Remaining"), 99);
}

/// The recipe's `attributes` block works in the subrequest.
#[test]
fn an_attribute_can_be_added() {
    let Some(program) = installed() else { return };
    let limits = "[[limit]]\nname = \"per-key\"\nrate = \"1/h\"\n\
                  [[limit.override]]\nattributes = { plan = \"pro\" }\nrate = \"500/h\"\n";
    let node = Node::start(&Config::new(limits));
    let conf = nginx_conf(FailureMode::Open, &node.http().to_string());
    let subrequest = "proxy_pass_request_body off;\n";
    assert_eq!(conf.matches(subrequest).count(), 1);
    let conf = conf.replace(subrequest, &format!("{subrequest}{}", block("attributes")));
    let nginx = Nginx::start(&program, &conf);
    let pro = nginx.connection().request("GET", "/", &[("X-Plan", "pro")], b"");
    assert_eq!((pro.status, pro.number("X-RateLimit-Limit")), (200, 500));
    assert_eq!(nginx.connection().get("/").number("X-RateLimit-Limit"), 1);
}

#[test]
fn nginx_asks_over_tls_and_a_refused_token_causes_no_outage() {
    let Some(program) = installed() else { return };
    let (node, token) = crate::access::manual::protected_node();
    let tls = block("tls").replace("/etc/nginx", &node.fixture().folder().to_string_lossy());
    let start = |token: &str| {
        // The first member of the tier has stopped.
        let members =
            format!("127.0.0.1:{} max_fails=0; server {}", testkit::free_port(), node.http());
        let conf = nginx_conf(FailureMode::Open, &members)
            .replace("connect_timeout 400ms", "connect_timeout 5s");
        let (_, section) = RECIPE.split_once("## A node on another host").expect("the section");
        let rows = section
            .lines()
            .filter(|it| it.starts_with("| `"))
            .map(|it| Vec::from_iter(it.split('`')));
        let conf = rows.fold(conf, |conf, row| conf.replace(row[1], row[3]));
        let secured = tls.replace("TOKEN", token) + "proxy_pass https";
        Nginx::start(&program, &conf.replace("proxy_pass https", &secured))
    };
    assert_limits(&start(&token));
    assert_eq!(start("wrong").connection().get("/page").status, 200);
    assert!(node.log().wait_for("no caller with this token", testkit::time::PATIENCE));
}
