//! The module under floods of h2load: its limit, its queue and its memory.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use rustix::process::Signal;
use testkit::time::PATIENCE;
use testkit::{Config, Stopwatch, free_port, process};

use super::module::{ALL_WORKERS, WORKER_ID, worker_id};
use super::recipe::Recipe::Module;
use super::{ONE_WORKER, start};
use crate::integrations::Application;
use crate::integrations::flood::{ask_honestly, await_turn, recommended_cluster};
use crate::integrations::proxy::installed;

const IMAGE: &str = "location /image { empty_gif; }";

/// Floods the [`IMAGE`]. Returns the numbers of 2xx, 4xx and 5xx responses.
fn flood(h2load: &Path, port: u16, arguments: &str) -> [u64; 3] {
    let mut command = Command::new(h2load);
    command.args(arguments.split(' ')).arg(format!("http://127.0.0.1:{port}/image"));
    let report = process::finish_within(command, Duration::from_secs(600)).stdout;
    [" 2xx", " 4xx", " 5xx"].map(|class| {
        let (before, _) = report.split_once(class).expect(&report);
        before.rsplit(' ').next().and_then(|it| it.parse().ok()).expect(&report)
    })
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_of_twenty_thousand_streams_is_limited() {
    let Some(program) = Module.program() else { return };
    let Some(h2load) = installed("h2load") else { return };
    let _turn = await_turn();
    let cluster = recommended_cluster();
    let port = free_port();
    let listen = format!("listen 127.0.0.1:{port} http2 reuseport; listen PORT");
    let edits = [ALL_WORKERS, ("listen PORT", &listen)];
    let conf = Module.site(&cluster.nodes[0].stream_path(), &Application::start(), IMAGE, &edits);
    let proxy = start(&program, &conf);
    assert_eq!(proxy.connection().get("/static/").status, 404, "a worker runs");

    let stopwatch = Stopwatch::start();
    let flooding = thread::spawn(move || {
        (flood(&h2load, port, "-c200 -m100 -n40000"), stopwatch.elapsed_ms())
    });
    assert_eq!(ask_honestly(proxy.address), [200; 5]);
    let ([passed, denied, _], elapsed_ms) = flooding.join().expect("h2load ends");
    let due = 100 + elapsed_ms / 600;
    assert!(passed <= due * 11 / 10, "{passed} for {due}: {}", proxy.log.text());
    assert_eq!(passed + denied, 40_000);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_full_queue_refuses_even_in_the_open_mode() {
    const HELD: u64 = 65_536 + 512;
    let Some(h2load) = installed("h2load") else { return };
    let _turn = await_turn();
    let lines = format!("{IMAGE} rlnode_failure_mode open;");
    let edits = [ONE_WORKER, Module.long_timeout(), ("PORT;", "PORT http2;")];
    let Some((proxy, node, _application)) = Module.run(&Config::of_rate("1/h"), &lines, &edits)
    else {
        return;
    };
    node.suspend();
    let port = proxy.address.port();
    let flooding = thread::spawn(move || flood(&h2load, port, "-c663 -m100 -n66300"));
    assert!(
        proxy.log.wait_for("too many checks are waiting", 3 * PATIENCE),
        "{}",
        proxy.log.text()
    );
    node.signal(Signal::CONT);
    let [passed, denied, refused] = flooding.join().expect("h2load ends");
    assert_eq!((passed, passed + denied + refused), (1, 66_300));
    assert!((1..=66_300 - HELD).contains(&refused), "{refused}");
}

/// About half of the requests pass and are reported. `RLNODE_FLOOD_REQUESTS` may set the total.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_of_requests_leaves_a_worker_s_memory_flat() {
    let Some(h2load) = installed("h2load") else { return };
    #[expect(clippy::disallowed_methods, reason = "whoever runs the tests sets it")]
    let requests =
        env::var("RLNODE_FLOOD_REQUESTS").map_or(20_000, |it| it.parse::<u64>().expect("a number"));
    let config = Config::new(&format!(
        "[[limit]]\nname = 'a'\nrate = '{}/1000d'\n\
         [[limit]]\nname = 'b'\nrate = '1000000000/h'\ncount = {{ bytes = true }}\n",
        requests / 2
    ));
    let lines = format!("{IMAGE} {WORKER_ID} keepalive_requests {requests};");
    let edits = [ONE_WORKER, Module.long_timeout()];
    let Some((proxy, _node, _application)) = Module.run(&config, &lines, &edits) else { return };
    let worker = worker_id(&proxy);
    flood(&h2load, proxy.address.port(), "--h1 -c16 -n2000");
    let before_kib = process::memory_kib(worker);
    let [passed, denied, _] =
        flood(&h2load, proxy.address.port(), &format!("--h1 -c16 -n{requests}"));
    let after_kib = process::memory_kib(worker);
    assert_eq!(passed + denied, requests);
    // ASan holds freed memory back.
    let maps = fs::read_to_string(format!("/proc/{worker}/maps")).expect("the worker runs");
    assert!(
        maps.contains("libasan") || after_kib < before_kib + 512,
        "{before_kib} to {after_kib} KiB"
    );
}
