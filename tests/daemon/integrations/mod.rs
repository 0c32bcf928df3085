//! Tests with third-party proxies and client libraries.
//!
//! `scripts/clients` installs them and runs these tests. If a program is missing, its test is
//! skipped, or fails in CI.

mod access_logs;
mod alert_intervals;
mod caddy;
mod contract;
mod envoy;
mod flood;
mod haproxy;
mod languages;
mod local_mode;
mod manual;
mod middleware;
mod middleware_floods;
mod multi_tenant;
mod nginx;
mod outcomes;
mod page;
mod page_secrets;
mod policy;
mod prometheus;
mod proxies;
mod proxy;
mod published_lists;
mod redis;
mod site;
mod slots;
mod tier;
mod tls;
mod traefik;
mod visitors;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use testkit::{HttpConnection, Response, free_port, process};

/// The directory under `target` where `scripts/clients` installs its downloads.
fn folder() -> PathBuf {
    let built = PathBuf::from(process::rlnode_path());
    built.ancestors().nth(2).expect("the target folder").join("clients")
}

/// Finds a file under [`folder`]. Reports a skip and returns `None` if it is missing.
#[track_caller]
fn downloaded(pattern: &str, what: &str) -> Option<PathBuf> {
    let found = find(&folder(), &pattern.split('/').collect::<Vec<_>>());
    if found.is_none() {
        process::skip(&format!("{what} is not installed; run scripts/clients"));
    }
    found
}

/// The first path under `folder` with these components. `*` matches any one component.
fn find(folder: &std::path::Path, names: &[&str]) -> Option<PathBuf> {
    let [name, rest @ ..] = names else { return folder.exists().then(|| folder.to_owned()) };
    if *name != "*" {
        return find(&folder.join(name), rest);
    }
    let entries = std::fs::read_dir(folder).ok()?;
    entries.filter_map(Result::ok).find_map(|entry| find(&entry.path(), rest))
}

/// An application that records its requests, and answers with 200 and the word `application`.
///
/// A request may choose its response with the headers `Answer-Status`, `Answer-Bytes` for the body's
/// length, and any number of `Answer-Header: name: value`.
struct Application {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Application {
    fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        let address = listener.local_addr().expect("its address");
        let requests = Arc::default();
        let counted = Arc::clone(&requests);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let counted = Arc::clone(&counted);
                thread::spawn(move || serve(&stream, &counted));
            }
        });
        Self { address, requests }
    }

    /// The number of requests received since the last call.
    fn take_request_count(&self) -> usize {
        self.take_requests().len()
    }

    /// The heads of the complete requests since the last call.
    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock())
    }
}

fn serve(mut stream: &TcpStream, requests: &Mutex<Vec<String>>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if reader.read_until(b'\n', &mut head)? == 0 {
                return Ok(());
            }
        }
        let head = String::from_utf8_lossy(&head).to_lowercase();
        let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        io::copy(&mut reader.by_ref().take(length.unwrap_or(0)), &mut io::sink())?;
        let response = response_to(&head);
        requests.lock().push(head);
        stream.write_all(response.as_bytes())?;
    }
}

fn response_to(head: &str) -> String {
    let values = |name: &'static str| head.lines().filter_map(move |it| it.strip_prefix(name));
    let status = values("answer-status: ").next().unwrap_or("200");
    let headers: String = values("answer-header: ").flat_map(|line| [line, "\r\n"]).collect();
    let body = match values("answer-bytes: ").next() {
        Some(length) => "x".repeat(length.parse().expect("a length")),
        None => "application".to_owned(),
    };
    format!("HTTP/1.1 {status} OK\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

/// Sends `count` GETs. Returns the numbers of 200, 429 and 5xx responses, and the last response.
#[track_caller]
fn flood(proxy: SocketAddr, path: &str, count: usize) -> ([usize; 3], Response) {
    let mut connection = HttpConnection::tcp(proxy).expect("the proxy listens");
    let (mut statuses, mut last) = ([0; 3], None);
    for _ in 0..count {
        let response = connection.get(path);
        match response.status {
            200 => statuses[0] += 1,
            429 => statuses[1] += 1,
            500.. => statuses[2] += 1,
            other => panic!("{other}: {response:?}"),
        }
        if response.header("Connection") == Some("close") {
            connection = HttpConnection::tcp(proxy).expect("the proxy listens");
        }
        last = Some(response);
    }
    (statuses, last.expect("an answer"))
}
