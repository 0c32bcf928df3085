//! What each gateway must do with its lines from `docs/connect/proxies.md`. The test plays the
//! proxies itself, so that it can append to `X-Forwarded-For` in both usual ways.

use markers::block;
use testkit::{Config, HttpConnection, Node};

use super::proxy::Proxy;

const PAGE: &str = include_str!("../../../docs/connect/proxies.md");
const BALANCER: [u8; 4] = [127, 0, 9, 1];
const CDN: &str = "203.0.113.9";

/// The proxies in front of a gateway.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chain {
    has_cdn: bool,
}

pub(super) const CHAINS: [Chain; 2] = [Chain { has_cdn: false }, Chain { has_cdn: true }];

/// A file with `lines`, whose limit depends on all four values that a caller might forge.
pub(super) fn config(lines: &str) -> Config {
    Config::new(&format!(
        "{lines}[[limit]]\nname = 'login'\nendpoint = 'POST /login'\nkey = '{{ip}} {{host}}'\n\
         rate = '3/h'\n"
    ))
}

#[derive(Clone, Copy, Debug)]
enum Caller {
    /// The proxies extend the last line of the header.
    Joined(&'static str),
    /// Each proxy adds a line, as HAProxy does.
    InLines(&'static str),
    Direct([u8; 4]),
}

impl Chain {
    /// The page's block `name` for this chain.
    pub(super) fn lines(self, language: &str, name: &str) -> String {
        let lines = block(PAGE, language, name).replace("10.0.0.0", "127.0.9.0");
        if self.has_cdn {
            return lines;
        }
        let lines = lines.replace(r#", "203.0.113.0/24""#, "").replace("/24 203.0.113.0/24", "/24");
        let lines = lines.replace("hops: 2", "hops: 1");
        lines.split_inclusive('\n').filter(|line| !line.contains("203.0.113.0")).collect()
    }

    /// Asserts that each caller gets three logins, whatever it forges.
    #[track_caller]
    pub(super) fn assert_callers_count_apart(self, proxy: &Proxy) {
        self.assert_relayed_callers_count_apart(proxy);
        self.assert_logins(proxy, &[[127, 0, 0, 5], [127, 0, 0, 6]].map(Caller::Direct));
    }

    /// The same for a gateway that only the proxies can reach.
    #[track_caller]
    pub(super) fn assert_relayed_callers_count_apart(self, proxy: &Proxy) {
        self.assert_logins(proxy, &["192.0.2.1", "2001:db8::1"].map(Caller::Joined));
        self.assert_logins(proxy, &["192.0.2.2", "192.0.2.3"].map(Caller::InLines));
    }

    #[track_caller]
    fn assert_logins(self, proxy: &Proxy, callers: &[Caller]) {
        let long_list = ["198.51.100.7"; 60].join(", ");
        let forged: [&[(&str, &str)]; 11] = [
            &[],
            &[("X-Forwarded-For", "198.51.100.1")],
            &[("X-Forwarded-For", "198.51.100.2, 203.0.113.9, 127.0.9.1")],
            &[("X-Forwarded-For", "198.51.100.3"), ("X-Forwarded-For", "198.51.100.4")],
            &[("X-Forwarded-For", "198.51.100.5, \"")],
            &[("X-Forwarded-For", "unknown,,")],
            &[("X-Forwarded-For", &long_list)],
            &[("X-Real-Ip", "198.51.100.8"), ("Forwarded", "for=198.51.100.8")],
            &[("X-Forwarded-Method", "GET")],
            &[("X-Forwarded-Uri", "/")],
            &[("X-Forwarded-Host", "other.example")],
        ];
        let mut faults = Vec::new();
        for &caller in callers {
            let honest = [(&[][..], 200); 3];
            for (headers, due) in honest.into_iter().chain(forged.map(|it| (it, 429))) {
                let status = self.log_in(proxy, caller, headers);
                if status != due {
                    faults.push(format!("{caller:?} got {status} with {headers:?}"));
                }
            }
        }
        assert!(faults.is_empty(), "{self:?}:\n{}", faults.join("\n"));
    }

    /// Asserts that callers whose entries have a port count apart, and cannot forge an address.
    #[track_caller]
    pub(super) fn assert_ports_gain_nothing(self, proxy: &Proxy) {
        self.assert_logins(proxy, &["192.0.2.9:4711", "[2001:db8:9::1]:4711"].map(Caller::Joined));
    }

    /// Asserts that a caller cannot forge an address if the balancer's own entry is unreadable.
    #[track_caller]
    pub(super) fn assert_unreadable_entry_gains_nothing(proxy: &Proxy) {
        Self { has_cdn: false }.assert_logins(proxy, &[Caller::Joined("unknown")]);
    }

    /// Asserts that callers count apart with and without the node. The local failure mode must
    /// allow three requests too.
    #[track_caller]
    pub(super) fn assert_also_without_node(self, proxy: &Proxy, node: Node) {
        self.assert_callers_count_apart(proxy);
        node.crash();
        self.assert_callers_count_apart(proxy);
    }

    fn log_in(self, proxy: &Proxy, caller: Caller, forged: &[(&str, &str)]) -> u16 {
        let mut headers = Vec::from_iter(forged.iter().map(|it| (it.0, it.1.to_owned())));
        let (source, senders) = match caller {
            Caller::Direct(source) => (source, [None, None]),
            Caller::Joined(address) | Caller::InLines(address) => {
                (BALANCER, [Some(address), self.has_cdn.then_some(CDN)])
            }
        };
        for sender in senders.into_iter().flatten() {
            match (caller, headers.last_mut()) {
                (Caller::Joined(_), Some(("X-Forwarded-For", line))) => line.extend([", ", sender]),
                _ => headers.push(("X-Forwarded-For", sender.to_owned())),
            }
        }
        let headers = Vec::from_iter(headers.iter().map(|it| (it.0, &*it.1)));
        let connection = HttpConnection::tcp_from(source.into(), proxy.address);
        connection.expect("it listens").request("POST", "/login", &headers, b"").status
    }
}
