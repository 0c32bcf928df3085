//! Runs one table of policy [cases](cases) through every gateway and middleware.
//!
//! The application behind each is an [`Application`], or a shop in the mode `policy`, which answers
//! like one. That shop's middleware has no option for a key, for proxies or for outcomes.

mod cases;
pub(super) mod gateways;

use std::fs;
use std::net::{IpAddr, SocketAddr};

use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Node, Response, Stopwatch, pause, run, wait_until};

use self::cases::{CASES, File, SCALED};
use self::gateways::Gateway;
use super::Application;
use super::proxy::Proxy;

const LISTENERS: &str = "spoe = '127.0.0.1:0'\nenvoy = '127.0.0.1:0'";

/// Runs the table through the gateway that `start` puts between a node and an application.
#[track_caller]
pub(super) fn verify(gateway: &Gateway, start: impl FnOnce(&Node, &Application) -> Option<Proxy>) {
    let node = start_node();
    let application = Application::start();
    let Some(proxy) = start(&node, &application) else { return };
    let faults = find_faults(gateway, &node, proxy.address, Some(&application));
    assert!(faults.is_empty(), "{faults}{}", proxy.log.text());
}

pub(super) fn start_node() -> Node {
    Node::start(&Config::with_plenty().listen(LISTENERS))
}

/// Runs the table against `address`, and returns a line for each fault.
pub(super) fn find_faults(
    gateway: &Gateway,
    node: &Node,
    address: SocketAddr,
    application: Option<&Application>,
) -> String {
    let mut faults = String::new();
    for (number, case) in (1..).zip(CASES) {
        reload(node, &case.file);
        let is_lacking = case.needs.is_some_and(|it| gateway.lacks(it));
        let allowed = allowed_checks(node);
        let held = Vec::new();
        let mut run =
            Run { gateway, node, address, application, number, is_lacking, allowed, held };
        for (verdicts, request) in case.rows {
            for verdict in verdicts.split(' ') {
                let (verdict, count) = verdict.split_once('*').unwrap_or((verdict, "1"));
                let found =
                    (0..count.parse().expect("a count")).map(|_| run.step(verdict, request));
                if let Some(fault) = found.filter_map(Result::err).last() {
                    faults +=
                        &format!("{}: {verdict} is due for {request:?}: {fault}\n", case.name);
                }
            }
        }
        if allowed_checks(node) != run.allowed {
            faults +=
                &format!("{}: the node has not allowed each served request once\n", case.name);
        }
    }
    faults
}

fn reload(node: &Node, file: &File) {
    let policy = match file {
        File::Text(text) => (*text).to_owned(),
        File::Manual(page, name) => {
            let text = markers::block(page, "toml", name).to_owned();
            SCALED.iter().fold(text, |text, (rate, scaled)| text.replace(rate, scaled))
        }
    };
    let listen = Config::default().listen(LISTENERS).text();
    fs::write(node.fixture().config_path(), format!("{policy}\n{listen}")).expect("a file");
    let ended = run(&["reload", "--addr", &node.http_path().to_string_lossy()]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

fn allowed_checks(node: &Node) -> u64 {
    node.metrics().sum("rlnode_checks_total", &[("outcome", "allowed")])
}

/// One case at one gateway.
struct Run<'r> {
    gateway: &'r Gateway,
    node: &'r Node,
    address: SocketAddr,
    /// `None` for a middleware.
    application: Option<&'r Application>,
    number: u8,
    is_lacking: bool,
    /// The checks that the node must have allowed so far. The failure mode would leave it fewer.
    allowed: u64,
    held: Vec<HttpConnection>,
}

impl Run<'_> {
    /// Acts on one verdict of a row, and describes any fault.
    fn step(&mut self, verdict: &str, row: &str) -> Result<(), String> {
        let (request, headers) = row.split_once(" =>").map_or((row, None), |it| (it.0, Some(it.1)));
        match verdict {
            "hold" => {
                self.held.push(self.send(request));
                self.allowed += 1;
                wait_until("its check", PATIENCE, || allowed_checks(self.node) >= self.allowed);
                Ok(())
            }
            "end" => {
                for mut connection in self.held.drain(..) {
                    connection.send(b"x").and_then(|()| connection.receive()).expect("an answer");
                }
                self.application.map(Application::take_requests);
                Ok(())
            }
            _ => {
                let stopwatch = Stopwatch::start();
                let mut judged = self.judge(verdict, request);
                while verdict.starts_with('~') && judged.is_err() && stopwatch.elapsed() < PATIENCE
                {
                    pause(std::time::Duration::from_millis(20));
                    judged = self.judge(verdict, request);
                }
                let response = judged?;
                let must_differ = self.is_lacking && verdict.contains('/');
                if headers.is_some_and(|due| has_headers(&response, due.trim()) == must_differ) {
                    return Err(format!("{:?}", response.headers));
                }
                Ok(())
            }
        }
    }

    /// Sends `request`. The application must get it only if the verdict is the application's status.
    fn judge(&mut self, verdict: &str, request: &str) -> Result<Response, String> {
        let statuses = verdict.trim_start_matches(['~', '?']);
        let (usual, lacking) = statuses.split_once('/').unwrap_or((statuses, statuses));
        let due = if self.is_lacking { lacking } else { usual };
        let mut connection = self.send(request);
        let mut response = connection.receive().map_err(|error| error.to_string())?;
        // A server may answer `Expect` even before a denial.
        if response.status == 100 {
            response = connection.receive().map_err(|error| error.to_string())?;
        }
        let status = response.status;
        let received = self.application.map(Application::take_requests);
        let is_served =
            response.text() == "application" || (status == 200 && request.contains("Answer-Bytes"));
        self.allowed += u64::from(is_served);

        let last_value = request.rsplit(": ").next().expect("a part").to_lowercase();
        let is_hidden = received.as_ref().is_some_and(|it| !it.concat().contains(&last_value));
        let own = self.gateway.exceptions.iter().find(|it| request.contains(it.0)).map(|it| it.1);
        let is_excused =
            (verdict.starts_with('?') && is_served && is_hidden) || own == Some(status);
        let is_due = due == status.to_string() || (due == "4xx" && (400..=431).contains(&status));
        let is_applications = due == "200" || request.contains(&format!("Answer-Status: {due}"));
        let must_be_served = is_applications && own.is_none();
        let is_right = is_excused || (is_due && is_served == must_be_served);
        let loses_wait = is_served && status == 429 && response.header("Retry-After") != Some("7");
        if is_right && !loses_wait && received.is_none_or(|it| it.len() == usize::from(is_served)) {
            return Ok(response);
        }
        Err(format!("{status} {:.200}", response.text()))
    }

    fn send(&self, request: &str) -> HttpConnection {
        let (request, caller) = request.split_once("|@").unwrap_or((request, "0.1"));
        let source = match caller {
            "local" => IpAddr::from([127, 0, 0, 1]),
            "proxy" => IpAddr::from([127, 0, 9, 1]),
            _ => format!("127.{}.{caller}", self.number).parse().expect("an address"),
        };
        let mut connection = HttpConnection::tcp_from(source, self.address).expect("it listens");
        // A server may answer and close before it has read an oversized request.
        let _ = connection.send(&to_bytes(request));
        connection
    }
}

/// `due` has the rate limit headers in alphabetical order.
fn has_headers(response: &Response, due: &str) -> bool {
    let lines = response.headers.iter().map(|it| format!("{} {}", it.0, it.1).to_lowercase());
    let mut lines: Vec<_> =
        lines.filter(|it| it.trim_start_matches("x-").starts_with("ratelimit")).collect();
    lines.sort();
    let due = due.to_lowercase().replace(": ", " ");
    let due: Vec<_> = due.split_terminator('|').collect();
    let is_match = |(line, due): (&String, &&str)| {
        due.strip_suffix('*').map_or(line == due, |prefix| line.starts_with(prefix))
    };
    lines.len() == due.len() && lines.iter().zip(&due).all(is_match)
}

/// Each character of `request` stands for one byte.
fn to_bytes(request: &str) -> Vec<u8> {
    let cookies: Vec<_> = (0..200).map(|number| format!("sid={number}; ")).collect();
    let request = request
        .replace("<200 cookies>", &cookies.concat())
        .replace("<braces>", &"{".repeat(150))
        .replace("<2k digits>", &"9".repeat(2_000))
        .replace("<80 lines>", &"|Padding: x".repeat(80))
        .replace("<28k of lines>", &"|Padding: <4k>".repeat(7))
        .replace("<4k>", &"x".repeat(4_000));
    let host = if request.contains("|Host:") { "" } else { "|Host: shop.example" };
    let (line, headers) = request.split_at(request.find('|').unwrap_or(request.len()));
    let head = format!("{line} HTTP/1.1{host}{headers}||").replace('|', "\r\n");
    head.chars().map(|it| u8::try_from(it).expect("one byte")).collect()
}
