//! How a round staggers its attempts, seen by a proxy on the three addresses of a name.
//!
//! Clients once left each address after 400 ms, and so never reached a busy or distant tier.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::config::PLENTY;
use testkit::fleet::left;
use testkit::process::report;
use testkit::stall::repeat_after_stall;
use testkit::time::PATIENCE;
use testkit::{pause, wait_until};

use super::interruption::forward;
use super::tls::{Secrets, plenty};
use super::{Adapter, one};
use crate::hosts;

/// Relays exactly one connection, so a client that gets an answer has kept that one.
type Case = fn(&Proxy) -> io::Result<()>;

/// These leave a busy machine seconds to spare.
const CASES: [(&str, Case); 3] = [
    ("a busy node keeps its attempt", busy),
    ("a frozen node hides none that is back", frozen),
    ("an attempt lasts longer after a failed round", very_slow),
];
/// What a step of [`distant`] and the proxy's polling leave of the stagger.
const DISTANT_MARGIN: Duration = Duration::from_millis(100);

/// Verifies a client for which [`hosts::NAME`] has the three `ips`.
pub(super) fn verify(ips: &[IpAddr], open: &dyn Fn(&Value) -> Box<dyn Adapter>) {
    let secrets = Secrets::new();
    let node = secrets.start(&plenty("raced"));
    let mut port = 7500;
    let mut run = |case: Case| {
        port += 1;
        let proxy = Proxy::bind(ips, port, node.tcp());
        let script = thread::spawn(move || case(&proxy).map(|()| proxy));
        let addresses = [format!("tls://{}:{port}", hosts::NAME)];
        let client = &mut *open(&secrets.settings(&[], json!({"addresses": addresses})));
        let key = port.to_string();
        let mut is_answered = false;
        wait_until("the end of the case", PATIENCE * 2, || {
            let has_ended = script.is_finished();
            let result = one(client, json!({"key": key}));
            is_answered = result["limit_name"] == "raced";
            assert_eq!(result["allowed"], is_answered, "{result}");
            is_answered || has_ended
        });
        let proxy = script.join().expect("no panic").expect("the client keeps the rule");
        assert!(is_answered, "the client has left the relayed connection");
        assert_eq!(left(&node, &key), PLENTY - 1);
        proxy
    };
    for (rule, case) in CASES {
        report(rule);
        run(case);
    }
    let rule = "a distant node gets the only attempt";
    report(rule);
    repeat_after_stall(rule, DISTANT_MARGIN, |_| {
        run(distant).poll_client().is_none().then_some(())
    });
}

fn busy(proxy: &Proxy) -> io::Result<()> {
    let [first, second, third] = [proxy.accept()?, proxy.accept()?, proxy.accept()?];
    proxy.relay(&first, Duration::ZERO)?;
    await_close(second).and(await_close(third))
}

/// Each step takes less than the stagger, and both together take more.
fn distant(proxy: &Proxy) -> io::Result<()> {
    proxy.relay(&proxy.accept()?, Duration::from_millis(230))
}

fn frozen(proxy: &Proxy) -> io::Result<()> {
    let mut first = proxy.accept()?;
    proxy.turn_away(2)?;
    let again = proxy.accept()?;
    first.set_nonblocking(true)?;
    if io::copy(&mut first, &mut io::sink()).is_ok() {
        return Err(io::Error::other("the client has waited for the end of its first attempt"));
    }
    proxy.relay(&again, Duration::ZERO)
}

fn very_slow(proxy: &Proxy) -> io::Result<()> {
    proxy.turn_away(3)?;
    proxy.relay(&proxy.accept()?, Duration::from_millis(1_650))
}

struct Proxy {
    listeners: Vec<TcpListener>,
    node: SocketAddr,
}

impl Proxy {
    fn bind(ips: &[IpAddr], port: u16, node: SocketAddr) -> Self {
        let bind = |ip: &IpAddr| {
            let listener = TcpListener::bind((*ip, port)).expect("a free port");
            listener.set_nonblocking(true).expect("an option");
            listener
        };
        Self { listeners: ips.iter().map(bind).collect(), node }
    }

    fn poll_client(&self) -> Option<TcpStream> {
        self.listeners.iter().find_map(|it| Some(it.accept().ok()?.0))
    }

    fn accept(&self) -> io::Result<TcpStream> {
        let mut client = None;
        wait_until("an attempt", PATIENCE, || {
            client = self.poll_client();
            client.is_some()
        });
        let client = client.expect("the wait has ended");
        client.set_read_timeout(Some(PATIENCE)).and(Ok(client))
    }

    /// Makes the next attempts fail.
    fn turn_away(&self, attempts: usize) -> io::Result<()> {
        (0..attempts).try_for_each(|_| {
            let mut client = self.accept()?;
            client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")?;
            await_close(client)
        })
    }

    /// Delays the node's handshake and its welcome, and forwards the rest in the background.
    fn relay(&self, mut client: &TcpStream, delay: Duration) -> io::Result<()> {
        let mut node = TcpStream::connect(self.node)?;
        forward(client, &node)?;
        let mut flight = [0; 4_096];
        for _ in 0..2 {
            pause(delay);
            let len = node.read(&mut flight)?;
            client.write_all(&flight[..len])?;
        }
        forward(&node, client)
    }
}

fn await_close(mut client: TcpStream) -> io::Result<()> {
    match io::copy(&mut client, &mut io::sink()) {
        Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
        _ => Ok(()),
    }
}
