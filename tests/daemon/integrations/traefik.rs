//! Runs the plugin in `contrib/traefik` in real Traefik, as `docs/connect/recipes/traefik.md` says.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use markers::block;
use rustix::process::Signal;
use testkit::http::request_bytes;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Fixture, HttpConnection, Node, Stopwatch, wait_until};

use super::flood::assert_flood_is_limited;
use super::proxy::{
    Proxy, assert_large_cost_passes, assert_limits, assert_outage, assert_search_override, config,
    distant_cluster, installed, replaced,
};
use super::site::{
    NO_HEADER, PER_HOST, RIGHT_PASSWORD, WRONG_PASSWORD, assert_hanging_up_gains_nothing,
    assert_limits_by_host, assert_local_limit, assert_no_refusal_is_stored,
    assert_open_while_starting, assert_site_is_unchanged, assert_stall_is_brief,
};
use super::{Application, folder, free_port, local_mode, policy, proxies};

const PAGE: &str = include_str!("../../../docs/connect/recipes/traefik.md");
const PLUGIN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/traefik");
/// Traefik must contact no other host.
const OFFLINE: &str = "global:\n  checkNewVersion: false\n  sendAnonymousUsage: false\n";
const NO_NODE: &str = "/nowhere/rlnode.sock";
const LOCAL: &str = "          failureMode: local\n";
const OPEN: &str = "          failureMode: open\n";
const CLOSED: &str = "          failureMode: closed\n";
const THREE_AN_HOUR: &str = "          localLimit: 3\n          localWindow: 1h\n";
const OWN_MIDDLEWARES: (&str, &str) = (
    "\n  middlewares:\n",
    r"
  middlewares:
    secure: { headers: { stsSeconds: 86400, forceSTSHeader: true } }
    compress: { compress: { encodings: [gzip] } }
    strip: { stripPrefix: { prefixes: [/shop] } }
    verify: { headers: { customRequestHeaders: { X-User: ann } } }
    staff: { basicAuth: { users: ['ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='] } }
",
);
/// This router responds without a check, as soon as Traefik has loaded the routes.
const PROBE: (&str, &str) = (
    "  routers:\n",
    "  routers:\n    probe:\n      rule: Path(`/routes-are-loaded`)\n      service: ping@internal\n",
);

pub(super) fn program() -> Option<PathBuf> {
    let downloaded = Some(folder().join("traefik/bin/traefik")).filter(|it| it.exists());
    downloaded.or_else(|| installed("traefik"))
}

/// Starts the recipe with `changes` to its routes. Returns `None` if Traefik is missing.
#[track_caller]
pub(super) fn traefik(
    node: &Path,
    application: SocketAddr,
    changes: &[(&str, &str)],
) -> Option<Proxy> {
    traefik_of(PAGE, node, application, changes)
}

#[track_caller]
fn traefik_of(
    page: &str,
    node: &Path,
    application: SocketAddr,
    changes: &[(&str, &str)],
) -> Option<Proxy> {
    let socket = ("/run/rlnode/rlnode.sock", node.to_str().expect("a plain path"));
    let routes = replaced(block(page, "yaml", "dynamic"), &[&[socket], changes].concat());
    let conf = block(page, "yaml", "static").to_owned() + "ping:\n  manualRouting: true\n";
    let install = replaced(block(page, "sh", "install"), &[("/usr/share/rlnode/traefik", PLUGIN)]);
    start(&install, &conf, &routes, application)
}

/// Runs the shell lines `preparation`, and then Traefik.
#[track_caller]
pub(super) fn start(
    preparation: &str,
    conf: &str,
    routes: &str,
    application: SocketAddr,
) -> Option<Proxy> {
    let program = program()?;
    let web = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let conf = replaced(conf, &[(":8000", &web.to_string()), ("/etc/traefik/", "")]);
    let conf = format!("{OFFLINE}{conf}{}  filePath: access.log\n", block(PAGE, "yaml", "log"));
    let routes = replaced(routes, &[("127.0.0.1:8080", &application.to_string()), PROBE]);
    let files = [("traefik.yml", &*conf), ("dynamic.yml", &*routes)];
    let proxy = Proxy::start(web.port(), &files, |_| {
        let mut command = Command::new("sh");
        command.arg("-ec").arg(format!("{preparation}exec \"$0\" --configFile=traefik.yml >&2"));
        command.arg(program);
        command
    });
    wait_until("Traefik loading its routes", Duration::from_secs(20), || {
        proxy.connection().get("/routes-are-loaded").status == 200
    });
    Some(proxy)
}

#[track_caller]
pub(super) fn start_all(
    config: &Config,
    changes: &[(&str, &str)],
) -> Option<(Proxy, Node, Application)> {
    let node = Node::start(config);
    let application = Application::start();
    let proxy = traefik(&node.stream_path(), application.address, changes)?;
    Some((proxy, node, application))
}

/// Tests one failure `mode`, under which ten requests get `statuses` during an outage.
#[track_caller]
fn assert_recipe(mode: &str, statuses: [usize; 3]) {
    let fixture = Fixture::new(&config());
    let application = Application::start();
    let node = fixture.start();
    let Some(proxy) = traefik(&fixture.socket_path(), application.address, &[(LOCAL, mode)]) else {
        return;
    };
    assert_limits(&proxy, &application);
    let (_, denial) = proxy.flood(1);
    assert_eq!(denial.text(), r#"{"type":"about:blank","title":"Too Many Requests","status":429}"#);
    assert_eq!(node.connection().get("/v1/auth?key=127.0.0.1").status, 429, "the caller's key");
    assert_outage(&proxy, &fixture, node, [statuses; 2]);
    assert_eq!(proxy.flood(1).1.status, if mode == OPEN { 200 } else { 503 }, "no node runs");
}

/// Requests pass while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn traefik_limits_and_fails_open() {
    assert_recipe(OPEN, [10, 0, 0]);
}

/// Requests get 503 while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn traefik_limits_and_fails_closed() {
    assert_recipe(CLOSED, [0, 0, 10]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly_and_leaves_a_local_limit() {
    // A busy machine could not send the default's 1,000 requests within its ten seconds.
    let hour = (LOCAL, "          localWindow: 1h\n");
    let Some((proxy, node, _application)) = start_all(&config(), &[hour]) else { return };
    assert_stall_is_brief(&proxy, &node);
    assert_local_limit(&proxy, 22);
    assert!(proxy.log.wait_for("rlnode: no answer", PATIENCE));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn requests_pass_while_the_node_starts() {
    if program().is_some() {
        let application = Application::start();
        assert_open_while_starting(|socket| traefik(socket, application.address, &[]).unwrap());
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_new_node_gets_the_first_request_despite_stale_connections() {
    let fixture = Fixture::new(&config());
    let node = fixture.start();
    let application = Application::start().address;
    let Some(proxy) = traefik(&fixture.socket_path(), application, &[(LOCAL, CLOSED)]) else {
        return;
    };
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
    node.crash();
    let _node = fixture.start();
    assert_eq!(proxy.flood(1).0, [1, 0, 0], "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_log_names_the_limit() {
    let Some((proxy, _node, _)) = start_all(&Config::new(PER_HOST), &[]) else { return };
    assert_limits_by_host(&proxy);
    wait_until("the limit's name in the log", PATIENCE, || {
        proxy.file("access.log").contains(r#""downstream_Ratelimit":"\"per-host\";r=0"#)
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn constants_reach_the_node() {
    let config = Config::new(
        "[request.attributes]\narea = 'gateway'\n\
         [[limit]]\nname = 'a'\nattributes.area = 'search'\nrate = '10/h'\n",
    );
    let values = (LOCAL, block(PAGE, "yaml", "values"));
    let Some((proxy, _node, _)) = start_all(&config, &[values]) else { return };
    assert_eq!(proxy.flood(3).0, [2, 1, 0]);

    // A label arrives as one string. The node used to ignore the names that it cannot use.
    let label = "          values: 'cost=1, cost.requests = 11, attr.area=search, key=all, \
                 endpoint=find, kye=a, attr.ip=::1, attr.host=a,'\n";
    let (proxy, node, _) = start_all(&config, &[(LOCAL, label)]).unwrap();
    let (statuses, denial) = proxy.flood(1);
    assert_eq!((statuses, denial.header("Retry-After")), ([0, 1, 0], None), "no wait helps");
    assert_eq!(node.metrics().checks("stream", "denied"), 1);
    for name in ["kye", "attr.ip", "attr.host"] {
        assert!(proxy.log.wait_for(&format!("the value `{name}` is ignored"), PATIENCE));
    }
}

/// Traefik's own lists take these forms, but they made the plugin close its router.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_list_of_proxies_may_have_spaces_and_bare_addresses() {
    const ENTRY: &str = "    address: \":8000\"\n";
    let entry = format!("{ENTRY}    forwardedHeaders: {{ trustedIPs: [127.0.0.1] }}\n");
    let label = "          trustedProxies: '10.0.0.0/8, ::1 , 127.0.0.1,'\n";
    let page = replaced(PAGE, &[(ENTRY, &entry), (LOCAL, label)]);
    let node = Node::start(&Config::of_rate("1/h"));
    let application = Application::start().address;
    let Some(proxy) = traefik_of(&page, &node.stream_path(), application, &[]) else { return };
    let statuses = ["192.0.2.1", "192.0.2.2", "192.0.2.1"]
        .map(|it| status(&proxy, "/", &[("X-Forwarded-For", it)]));
    assert_eq!(statuses, [200, 200, 429]);
}

fn status(proxy: &Proxy, target: &str, headers: &[(&str, &str)]) -> u16 {
    proxy.connection().request("GET", target, headers, b"").status
}

fn one_an_hour_by(source: &str) -> Config {
    Config::new("[[limit]]\nname = 'a'\nrate = '1/h'\nmissing = 'deny'\n")
        .top(&format!("request.key = '{source}'"))
}

/// Traefik turns each `;` of a query into `&`, but the node got `ann;n=1` as a new key.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_node_reads_the_query_that_the_application_gets() {
    let config = one_an_hour_by("query:key");
    let Some((proxy, _node, _)) = start_all(&config, &[]) else { return };
    let statuses = ["/?key=ann", "/?key=ann;n=1", "/a;b?n=2;key=ann", "/?key=ann%3Bn=1"]
        .map(|target| status(&proxy, target, &[]));
    assert_eq!(statuses, [200, 429, 429, 200]);
    let refusal = proxy.connection().get("/?key=bob;key=eve");
    assert_eq!((refusal.status, refusal.header("Retry-After")), (400, None));
    assert!(refusal.json()["detail"].as_str().is_some_and(|it| it.contains("key")), "{refusal:?}");
}

/// Plays a node at `path`, where `answer` gives the reply to each frame.
fn serve_frames(path: &Path, mut answer: impl FnMut(Vec<u8>) -> Vec<u8> + Send + 'static) {
    let listener = UnixListener::bind(path).expect("a new socket");
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("the plugin connects");
        while let Some(frame) = read_frame(&mut stream) {
            stream.write_all(&answer(frame)).expect("the plugin reads");
        }
    });
}

fn read_frame(stream: &mut UnixStream) -> Option<Vec<u8>> {
    let mut frame = vec![0; 8];
    stream.read_exact(&mut frame).ok()?;
    frame.resize(u16::from_le_bytes([frame[4], frame[5]]).into(), 0);
    stream.read_exact(&mut frame[8..]).ok()?;
    Some(frame)
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_the_headers_of_the_list_are_sent_and_a_reload_opens_no_hole() {
    let node = Node::start(&one_an_hour_by("header:X-Old"));
    let mut inner = UnixStream::connect(node.stream_path()).expect("the node listens");
    let (sender, frames) = mpsc::channel();
    let relay = node.fixture().folder().join("relay.sock");
    serve_frames(&relay, move |frame| {
        inner.write_all(&frame).expect("the node reads");
        sender.send(String::from_utf8_lossy(&frame).into_owned()).expect("the test runs");
        read_frame(&mut inner).expect("the node answers")
    });
    let application = Application::start().address;
    let Some(proxy) = traefik(&relay, application, &[(LOCAL, CLOSED)]) else { return };
    let visit = || {
        let headers = [("X-Old", "one"), ("x_OLD", "one"), ("X-New", "two"), ("X-Odd", "three")];
        let status = status(&proxy, "/", &headers);
        let names =
            |frame: String| headers.map(|it| frame.to_lowercase().contains(&it.0.to_lowercase()));
        (status, frames.try_iter().map(names).collect::<Vec<_>>())
    };
    let (all, old, new) = ([true; 4], [true, true, false, false], [false, false, true, false]);
    assert_eq!([visit(), visit()], [(200, vec![all]), (429, vec![old])]);

    fs::write(node.fixture().config_path(), one_an_hour_by("header:X-New").text())
        .expect("a writable file");
    node.signal(Signal::HUP);
    wait_until("the reload", PATIENCE, || node.status()["file"]["reloads"] != 0);
    assert_eq!([visit(), visit()], [(200, vec![old, all]), (429, vec![new])]);
    assert_eq!(proxy.log.count("rlnode: no answer"), 0, "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_old_node_leaves_the_request_to_the_failure_mode() {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("old.sock");
    serve_frames(&socket, |frame| {
        let unsupported = [&[64, 0, 1][..], &[0; 61]].concat();
        [b"RL\x01\x02\x54\0\0\0", &frame[8..20], &unsupported].concat()
    });
    let application = Application::start().address;
    let Some(proxy) = traefik(&socket, application, &[(LOCAL, THREE_AN_HOUR)]) else { return };
    assert_eq!(proxy.flood(4).0, [3, 1, 0]);
    assert!(proxy.log.wait_for("upgrade the node first", PATIENCE), "{}", proxy.log.text());
}

/// Starts the recipe with the middlewares in `list`, where `search` is a second instance with `values`.
#[track_caller]
fn start_twice(config: &Config, list: &str) -> Option<(Proxy, Node, Application)> {
    let node = Node::start(config);
    let application = Application::start();
    let search = format!(
        "{THREE_AN_HOUR}    search:\n      plugin:\n        rlnode:\n          socket: {}\n\
         {THREE_AN_HOUR}          values: [attr.area=search]\n    \
         named:\n      plugin:\n        rlnode:\n          socket: {0}\n\
         {THREE_AN_HOUR}          values: [endpoint=api]\n",
        node.stream_path().display()
    );
    let list = ("middlewares: [rlnode]", &*format!("middlewares: {list}"));
    let changes = [list, OWN_MIDDLEWARES, (LOCAL, &search)];
    Some((traefik(&node.stream_path(), application.address, &changes)?, node, application))
}

/// Each instance used to count the request, in rates, in slots and in the local limit.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_request_that_meets_the_plugin_twice_counts_once_in_each_bucket() {
    let config = Config::new(
        "[request.attributes]\narea = 'gateway'\nuser = 'header:X-User'\n\
         [[limit]]\nname = 'all'\nrate = '9/h'\n\
         [[limit]]\nname = 'slots'\nendpoint = '/*'\nabsent = ['user']\nconcurrency = 1\n\
         [[limit]]\nname = 'search'\nattributes.area = 'search'\nrate = '4/h'\n\
         [[limit]]\nname = 'stripped'\nendpoint = '/cart'\nrate = '3/h'\n\
         [[limit]]\nname = 'user'\nkey = '{user}'\nrate = '2/h'\n",
    );
    for (list, passed, checks) in [
        ("[rlnode, search]", 4, 1),
        ("[search, rlnode, rlnode]", 4, 1),
        ("[rlnode, secure, rlnode]", 9, 1),
        ("[rlnode, strip, rlnode]", 3, 2),
        // One check with that endpoint would miss the limit on the path.
        ("[strip, rlnode, named]", 3, 2),
        // The first instance cannot know the user, so the second must ask again.
        ("[rlnode, verify, search]", 2, 2),
    ] {
        let Some((proxy, node, _)) = start_twice(&config, list) else { return };
        let mut connection = proxy.connection();
        let mut flood =
            |count| (0..count).filter(|_| connection.get("/shop/cart").status == 200).count();
        assert_eq!(flood(1), 1, "{list}: {}", proxy.log.text());
        assert_eq!(node.metrics().checks("stream", "allowed"), checks, "{list}");
        assert_eq!(1 + flood(9), passed, "{list}");
        node.stop();
        assert_eq!(flood(4), 3, "{list}: the local limit");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_wrong_setting_is_named_and_lets_nothing_pass() {
    for (setting, message) in [
        ("failurMode: open", "unknown setting `failurMode`"),
        ("failureMode: shut", "`shut` is no failure mode"),
        ("localWindow: soon", "`1000` in `soon` is no local limit"),
        ("trustedProxies: [cdn]", "`cdn` is no network"),
        ("values: [cost]", "`cost` is no value"),
        ("values: [cost=-1]", "`cost=-1` is no cost"),
        ("values: [cost=1, cost.a=1, cost.b=1, cost.c=1, cost.d=1]", "16 attributes, 4 costs"),
    ] {
        let wrong = (LOCAL, &*format!("          {setting}\n"));
        let application = Application::start().address;
        let Some(proxy) = traefik(Path::new(NO_NODE), application, &[wrong]) else { return };
        assert_eq!(proxy.connection().get("/").status, 404, "{setting}");
        assert!(proxy.log.wait_for(message, PATIENCE), "{}", proxy.log.text());
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    let node = Node::start(&Config::of_rate("100/h"));
    let application = Application::start();
    let sites = ["[secure, staff]", "[rlnode, secure, staff]"].map(|list| {
        let list = ("middlewares: [rlnode]", &*format!("middlewares: {list}"));
        traefik(&node.stream_path(), application.address, &[list, OWN_MIDDLEWARES])
    });
    let [Some(plain), Some(limited)] = sites else { return };
    let visits = [
        ("/", WRONG_PASSWORD, 401),
        ("/", NO_HEADER, 401),
        ("/?a=1", RIGHT_PASSWORD, 200),
        ("/upload", RIGHT_PASSWORD, 200),
    ];
    assert_site_is_unchanged([&plain, &limited], &application, (node, "stream"), &visits);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    if program().is_some() {
        assert_flood_is_limited(1_000, |node| {
            let proxy = traefik(&node.stream_path(), Application::start().address, &[]).unwrap();
            (proxy.address, proxy)
        });
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_that_takes_all_descriptors_gains_nothing() {
    const DESCRIPTORS: usize = 64;
    let node = Node::start(&config());
    let page = replaced(PAGE, &[("# install\n", &format!("# install\nulimit -n {DESCRIPTORS}\n"))]);
    let application = Application::start().address;
    let Some(proxy) = traefik_of(&page, &node.stream_path(), application, &[(LOCAL, OPEN)]) else {
        return;
    };
    let mut caller = proxy.connection();
    assert_eq!(caller.get("/routes-are-loaded").status, 200);
    let _flood = [(); 2 * DESCRIPTORS].map(|()| proxy.connection());
    assert!(proxy.log.wait_for("too many open files", PATIENCE), "{}", proxy.log.text());
    assert_eq!(caller.get("/").status, 503, "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn traefik_waits_for_distant_peers() {
    let cluster = distant_cluster();
    let cost = (LOCAL, "          values: [cost=80]\n");
    let application = Application::start().address;
    let Some(proxy) = traefik(&cluster.nodes[0].stream_path(), application, &[cost]) else {
        return;
    };
    assert_large_cost_passes(&proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_head_that_fits_no_frame_is_refused_in_every_mode() {
    let application = Application::start().address;
    let Some(proxy) = traefik(Path::new(NO_NODE), application, &[(LOCAL, OPEN)]) else { return };
    let status = |target: &str, headers: &[(&str, &str)]| status(&proxy, target, headers);
    let long = "x".repeat(70_000);
    assert_eq!(status("/", &[("Padding", "x"); 240]), 200);
    assert_eq!(status("/", &[("Padding", "x"); 256]), 431);
    assert_eq!(status("/", &[("Padding", &long[..64_000])]), 200);
    assert_eq!(status("/", &[("Padding", &*long)]), 431);
    assert_eq!(status(&format!("/{long}"), &[]), 431);
    assert_eq!(status(&format!("/{}", &long[..40_000]), &[("Padding", &long[..40_000])]), 431);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn hanging_up_gains_nothing() {
    let Some((proxy, _node, application)) = start_all(&config(), &[]) else { return };
    assert_hanging_up_gains_nothing(&proxy, &application);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_queued_request_waits_for_its_turn_unless_its_caller_leaves() {
    let queue = "[[limit]]\nname = 'a'\nalgorithm = 'leaky-bucket'\nrate = '1/s'\nburst = 9\n\
                 queue = true\n";
    let Some((proxy, node, application)) = start_all(&Config::new(queue), &[]) else { return };
    let stopwatch = Stopwatch::start();
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
    proxy.connection().send(&request_bytes("POST", "/", &[], b"{}")).expect("it is sent");
    wait_until("its check", PATIENCE, || node.metrics().checks("stream", "allowed") == 2);
    assert_eq!(proxy.connection().request("POST", "/", &[], b"{}").status, 200);
    assert!(stopwatch.elapsed_ms() >= 1_900, "two turns take two seconds");
    assert_eq!(application.take_request_count(), 2);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn failures_count_before_the_caller_sees_them() {
    let config = Config::new("[[limit]]\nname = 'a'\nrate = '3/h'\ncount.status = [401]\n");
    let staff = ("middlewares: [rlnode]", "middlewares: [rlnode, staff]");
    let Some((proxy, node, _)) = start_all(&config, &[staff, OWN_MIDDLEWARES]) else { return };
    let statuses = |password| {
        [(); 4].map(|()| proxy.connection().request("GET", "/", &[password], b"").status)
    };
    assert_eq!(statuses(RIGHT_PASSWORD), [200; 4]);
    assert_eq!(frames(&node), 4, "a status that no limit counts needs no report");
    assert_eq!(statuses(WRONG_PASSWORD), [401, 401, 401, 429]);
}

fn frames(node: &Node) -> u64 {
    node.metrics().sum("rlnode_frames_total", &[("door", "stream")])
}

fn bytes_per_day(bytes: u32) -> Config {
    Config::new(&format!("[[limit]]\nname = 'a'\nrate = '{bytes}/day'\ncount.bytes = true\n"))
}

/// Both ends of a request that has reached the application, which the test plays.
struct Exchange {
    caller: BufReader<TcpStream>,
    application: BufReader<TcpStream>,
}

impl Exchange {
    #[track_caller]
    fn open(proxy: &Proxy, application: &TcpListener, headers: &[(&str, &str)]) -> Self {
        let mut caller = TcpStream::connect(proxy.address).expect("Traefik listens");
        caller.write_all(&request_bytes("GET", "/", headers, b"")).expect("it is sent");
        application.set_nonblocking(true).expect("an open socket");
        let mut accepted = None;
        wait_until("the request at the application", PATIENCE, || {
            accepted = application.accept().ok();
            accepted.is_some()
        });
        let [caller, mut application] = [caller, accepted.expect("it is there").0].map(|it| {
            it.set_read_timeout(Some(PATIENCE)).expect("an open socket");
            BufReader::new(it)
        });
        read_through(&mut application, "\r\n\r\n");
        Self { caller, application }
    }

    /// Sends `text` as the application, and returns what the caller reads through `end`.
    #[track_caller]
    fn respond(&mut self, text: &str, end: &str) -> String {
        self.application.get_mut().write_all(text.as_bytes()).expect("Traefik reads");
        read_through(&mut self.caller, end)
    }
}

#[track_caller]
fn read_through(stream: &mut BufReader<TcpStream>, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        assert_ne!(stream.read_line(&mut text).expect("it arrives in time"), 0, "{text}");
    }
    text
}

/// Starts Traefik in front of an application that the test plays.
#[track_caller]
fn start_bare(config: &Config) -> Option<(Proxy, Node, TcpListener)> {
    let node = Node::start(config);
    let application = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let address = application.local_addr().expect("it is bound");
    Some((traefik(&node.stream_path(), address, &[])?, node, application))
}

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
const UPGRADE: [(&str, &str); 2] = [("Connection", "Upgrade"), ("Upgrade", "websocket")];
const SWITCH: &str = "HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
const HEAD_END: &str = "\r\n\r\n";

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_part_of_a_stream_arrives_at_once() {
    let Some((proxy, _node, application)) = start_bare(&config()) else { return };
    let mut stream = Exchange::open(&proxy, &application, &[]);
    stream.respond("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n", HEAD_END);
    assert!(stream.respond(CHUNKED, HEAD_END).contains("X-Ratelimit-Remaining: 4"));
    stream.respond("6\r\nfirst\n\r\n", "first\n");
    stream.respond("0\r\nGrpc-Status: 0\r\n\r\n", "Grpc-Status: 0\r\n");

    let mut download = Exchange::open(&proxy, &application, &[]);
    download.respond("HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\nfirst\n", "first\n");
    download.respond("last\n", "last\n");
}

/// Such heads waited for their body, the parts of an error for its end, and its trailers were lost.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nothing_waits_for_the_rest_of_its_response() {
    let Some((proxy, _node, application)) = start_bare(&config()) else { return };
    let mut slow = Exchange::open(&proxy, &application, &[]);
    slow.respond("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 5\r\n\r\n", HEAD_END);
    slow.respond("late\n", "late\n");

    let error = CHUNKED.replace("200 OK", "500 Error");
    let (part, end) = ("6\r\nfirst\n\r\n", "0\r\nCause: disk\r\n\r\n");
    let mut stream = Exchange::open(&proxy, &application, &[]);
    stream.respond(&error, HEAD_END);
    stream.respond(part, "first\n");
    let mut short = Exchange::open(&proxy, &application, &[]);
    short.respond(&[&error, part, end].concat(), "Cause: disk\r\n");
}

/// The plugin flushed each of gzip's writes, which have about 240 bytes.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_compressed_response_leaves_in_large_parts_and_still_streams() {
    let node = Node::start(&config());
    let application = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let list = ("middlewares: [rlnode]", "middlewares: [rlnode, compress]");
    let address = application.local_addr().expect("it is bound");
    let Some(proxy) = traefik(&node.stream_path(), address, &[list, OWN_MIDDLEWARES]) else {
        return;
    };
    // Returns the size of the next chunk.
    let read_chunk = |caller: &mut BufReader<TcpStream>| {
        let size = usize::from_str_radix(read_through(caller, "\r\n").trim(), 16).expect("a size");
        caller.read_exact(&mut vec![0; size + 2]).expect("it arrives in time");
        size
    };
    let page: String =
        (0..10_000_u32).map(|it| it.wrapping_mul(2_654_435_761).to_string()).collect();
    let gzip = [("Accept-Encoding", "gzip")];
    let mut whole = Exchange::open(&proxy, &application, &gzip);
    let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", page.len());
    assert!(whole.respond(&[&head, HEAD_END, &page].concat(), HEAD_END).contains("gzip"));
    let sizes = std::iter::repeat_with(|| read_chunk(&mut whole.caller));
    let sizes: Vec<_> = sizes.take_while(|size| *size > 0).collect();
    assert!(sizes.iter().sum::<usize>() / sizes.len() > 500, "{sizes:?}");

    // The compressed part is smaller than Traefik's buffers, so only a flush sends it.
    let mut stream = Exchange::open(&proxy, &application, &gzip);
    stream.respond(&format!("{CHUNKED}800\r\n{}\r\n", &page[..0x800]), HEAD_END);
    assert!(read_chunk(&mut stream.caller) > 0);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_bytes_of_a_broken_stream_count() {
    let Some((proxy, node, application)) = start_bare(&bytes_per_day(5)) else { return };
    let mut stream = Exchange::open(&proxy, &application, &[]);
    stream.respond(&format!("{CHUNKED}6\r\nfirst\n\r\n"), "first\n");
    drop(stream.application);
    let mut rest = String::new();
    stream.caller.read_to_string(&mut rest).expect("Traefik closes the connection");
    assert_eq!(rest, "\r\n", "the caller must not take the body for complete");
    assert_eq!(node.connection().get("/v1/auth?key=127.0.0.1").status, 429);
    assert_eq!(proxy.log.count("panic"), 0, "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_websocket_counts_once_and_carries_both_directions() {
    let Some((proxy, _node, application)) = start_bare(&Config::of_rate("1/h")) else { return };
    let mut socket = Exchange::open(&proxy, &application, &UPGRADE);
    assert!(socket.respond(SWITCH, HEAD_END).starts_with("HTTP/1.1 101"));
    socket.caller.get_mut().write_all(b"ping\n").expect("Traefik reads");
    read_through(&mut socket.application, "ping\n");
    socket.respond("pong\n", "pong\n");
    assert_eq!(proxy.connection().request("GET", "/", &UPGRADE, b"").status, 429);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_request_holds_its_slot_until_it_ends() {
    let config = Config::new("[[limit]]\nname = 'a'\nconcurrency = 1\nlease = '3s'\n");
    let Some((proxy, node, application)) = start_bare(&config) else { return };
    let await_release = || {
        wait_until("the slot is free", PATIENCE, || node.status()["reservations"]["open"] == 0);
        assert_eq!(node.status()["reservations"]["expired"], 0);
    };
    let mut stream = Exchange::open(&proxy, &application, &[]);
    stream.respond(CHUNKED, HEAD_END);
    pause(Duration::from_secs(4));
    assert_eq!(proxy.connection().get("/").status, 429, "the plugin renews the slot");
    drop(stream.caller);
    await_release();

    let mut complete = Exchange::open(&proxy, &application, &[]);
    complete.respond(&format!("{CHUNKED}0\r\n\r\n"), "\r\n0\r\n");
    await_release();

    let mut socket = Exchange::open(&proxy, &application, &UPGRADE);
    socket.respond(SWITCH, HEAD_END);
    assert_eq!(proxy.connection().get("/").status, 429);
    drop(socket);
    await_release();
}

/// Each slot had a goroutine, and Traefik's Yaegi v2 allows a plugin only 1,000.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_slot_needs_no_goroutine() {
    let node = Node::start(&Config::new("[[limit]]\nname = 'a'\nconcurrency = 9\nlease = '1h'\n"));
    let application = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let debug =
        "  routers:\n    debug:\n      rule: PathPrefix(`/debug`)\n      service: api@internal\n";
    let page = replaced(PAGE, &[("# static\n", "# static\napi: { debug: true }\n")]);
    let address = application.local_addr().expect("it is bound");
    let changes = [("  routers:\n", debug)];
    let Some(proxy) = traefik_of(&page, &node.stream_path(), address, &changes) else { return };
    let _held = Exchange::open(&proxy, &application, &[]);
    assert_eq!(node.status()["reservations"]["open"], 1);
    let stacks = proxy.connection().get("/debug/pprof/goroutine?debug=2").text();
    assert!(stacks.contains("yaegi/interp"), "{stacks}");
    assert!(!stacks.contains("created by github.com/traefik/yaegi"), "{stacks}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_cache_may_store_a_refusal() {
    for (mode, status) in [(THREE_AN_HOUR, 429), (CLOSED, 503)] {
        let Some((proxy, node, _)) = start_all(&config(), &[(LOCAL, mode)]) else { return };
        assert_no_refusal_is_stored(&proxy, node, status);
    }
}

/// Starts Traefik behind `chain`, with a local limit of three requests and further `settings`.
#[track_caller]
fn behind(chain: proxies::Chain, node: &Path, settings: &str) -> Option<Proxy> {
    const ENTRY: &str = "    address: \":8000\"\n";
    let entry = ENTRY.to_owned() + &chain.lines("yaml", "traefik-static");
    let settings = chain.lines("yaml", "traefik-dynamic") + THREE_AN_HOUR + settings;
    let page = replaced(PAGE, &[(ENTRY, &entry), (LOCAL, &settings)]);
    traefik_of(&page, node, Application::start().address, &[])
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_count_apart_behind_proxies() {
    for chain in proxies::CHAINS {
        let node = Node::start(&proxies::config(""));
        let Some(proxy) = behind(chain, &node.stream_path(), "") else { return };
        chain.assert_ports_gain_nothing(&proxy);
        proxies::Chain::assert_unreadable_entry_gains_nothing(&proxy);
        chain.assert_also_without_node(&proxy, node);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_a_proxy_can_name_the_caller_in_its_own_header() {
    let header = "          proxyHeader: cf-connecting-ip\n";
    let Some(proxy) = behind(proxies::CHAINS[0], Path::new(NO_NODE), header) else { return };
    for (source, statuses) in [([127, 0, 9, 1], [200; 4]), ([127, 0, 0, 5], [200, 200, 200, 429])] {
        let mut connection = HttpConnection::tcp_from(source.into(), proxy.address).unwrap();
        let found = ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"]
            .map(|it| connection.request("GET", "/", &[("CF-Connecting-IP", it)], b"").status);
        assert_eq!(found, statuses);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_local_limit_counts_the_callers_of_the_node() {
    const ENTRY: &str = "    address: \":8000\"\n";
    let entry = format!("{ENTRY}    forwardedHeaders: {{ trustedIPs: [127.0.0.1] }}\n");
    let settings = format!("{THREE_AN_HOUR}          trustedProxies: [127.0.0.1/32]\n");
    let page = replaced(PAGE, &[(ENTRY, &entry), (LOCAL, &settings)]);
    let application = Application::start().address;
    let Some(proxy) = traefik_of(&page, Path::new(NO_NODE), application, &[]) else { return };
    local_mode::assert_callers_are_those_of_the_node(proxy.address);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_local_limit_begins_again_after_its_window() {
    let second = (LOCAL, "          localLimit: 1\n          localWindow: 1s\n");
    let application = Application::start().address;
    let Some(proxy) = traefik(Path::new(NO_NODE), application, &[second]) else { return };
    wait_until("a refusal", PATIENCE, || proxy.flood(2).1.header("Retry-After") == Some("1"));
    pause(Duration::from_secs(1));
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
}

/// The page promises that such sites keep working.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn forward_auth_limits_without_the_plugin() {
    let conf = "entryPoints: { web: { address: ':8000' } }\nping: { manualRouting: true }\n\
                providers: { file: { filename: /etc/traefik/dynamic.yml } }\n";
    let routes = "http:
  routers:
    application: { rule: PathPrefix(`/`), middlewares: [rlnode], service: application }
  middlewares:
    rlnode: { forwardAuth: { address: 'http://NODE/v1/request' } }
  services:
    application: { loadBalancer: { servers: [{ url: 'http://127.0.0.1:8080' }] } }
";
    let node = Node::start(&config());
    let application = Application::start();
    let routes = replaced(routes, &[("NODE", &node.http().to_string())]);
    let Some(proxy) = start("", conf, &routes, application.address) else { return };
    assert_eq!(proxy.flood(8).0, [5, 3, 0], "{}", proxy.log.text());
    assert_search_override(&proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_policy_holds() {
    const ENTRY: &str = "    address: \":8000\"\n";
    // Traefik then keeps the `X-Forwarded-*` headers that it receives.
    let entry = format!("{ENTRY}    forwardedHeaders: {{ trustedIPs: [127.0.0.0/8] }}\n");
    let page = replaced(PAGE, &[(ENTRY, &entry)]);
    policy::verify(&policy::gateways::TRAEFIK, |node, application| {
        traefik_of(&page, &node.stream_path(), application.address, &[])
    });
}
