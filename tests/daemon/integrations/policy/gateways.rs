//! What each gateway can do. The manual's overview is generated from this list.

use std::fmt::Write;
use std::{env, fs};

use Ability::{Bytes, Headers, Lines, OwnList, Peer, Slots, Statuses};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/connect/recipes/README.md");
const MARK: &str = "<!-- This table is generated. Renew it with: \
                    RLNODE_WRITE_MANUAL=1 cargo test --test daemon generated -->\n\n";

/// What a case may need from a gateway.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Ability {
    /// It reports the status of a response.
    Statuses,
    /// It reports the size of a response.
    Bytes,
    /// It holds a slot until the response has ended.
    Slots,
    /// It sends every dialect of the rate limit headers, but no `X-RateLimit-*` beside the application's.
    Headers,
    /// It adds nothing to the application's own `RateLimit` and `RateLimit-Policy`.
    OwnList,
    /// It sees each line of a repeated header.
    Lines,
    /// It takes a peer on loopback for the caller, not for a local proxy.
    Peer,
}

/// The abilities, and their columns in the manual.
const COLUMNS: [(&[Ability], &str); 6] = [
    (&[Statuses], "[counts responses](../../guide/policies.md#count-responses-or-refusals)"),
    (&[Bytes], "counts bytes"),
    (&[Slots], "[holds concurrency limits](../../guide/reservations.md#behind-a-gateway)"),
    (&[Headers, OwnList], "sends [rate limit headers](#responses)"),
    (&[Lines], "refuses two keys"),
    (&[Peer], "ignores `X-Forwarded-For` from loopback"),
];

pub(in crate::integrations) struct Gateway {
    title: &'static str,
    /// The manual's words for each ability that the gateway lacks. The table asserts the lack.
    lacks: &'static [(Ability, &'static str)],
    /// Its words for each ability that has a restriction.
    restricts: &'static [(Ability, &'static str)],
    /// Whether it adds its own values, and has a local failure mode. Its own tests show both.
    features: [&'static str; 2],
    /// A part of each request to which the gateway may give another status, and that status.
    pub(super) exceptions: &'static [(&'static str, u16)],
}

impl Gateway {
    const fn new(title: &'static str) -> Self {
        Self { title, lacks: &[], restricts: &[], features: ["yes"; 2], exceptions: &[] }
    }

    pub(super) fn lacks(&self, ability: Ability) -> bool {
        self.lacks.iter().any(|it| it.0 == ability)
    }
}

const BY_LENGTH: &[(Ability, &str)] = &[(Bytes, "`Content-Length`")];
const WITH_OUTCOME: (Ability, &str) = (Slots, "only with `outcome`");
const SECOND_LIST: (Ability, &str) = (OwnList, "yes, even beside the application's `RateLimit`");
const LOCAL_PROXY: (Ability, &str) = (Peer, "[no](../middleware.md#behind-a-proxy)");

pub(in crate::integrations) const MODULE: Gateway = Gateway::new("[nginx module](nginx-module.md)");
pub(in crate::integrations) const LUA: Gateway =
    Gateway { lacks: &[(Slots, "no")], ..Gateway::new("[nginx with Lua](nginx-lua.md)") };
pub(in crate::integrations) const AUTH_REQUEST: Gateway = Gateway {
    lacks: &[
        (Statuses, "no"),
        (Bytes, "no"),
        (Slots, "no"),
        (Headers, "all but `ratelimit-06`, even beside the application's"),
        (OwnList, "no"),
    ],
    ..Gateway::new("[nginx with `auth_request`](nginx.md)")
};
pub(in crate::integrations) const HAPROXY: Gateway = Gateway {
    lacks: &[(Slots, "no")],
    restricts: BY_LENGTH,
    ..Gateway::new("[HAProxy](haproxy.md)")
};
pub(in crate::integrations) const ENVOY: Gateway = Gateway {
    restricts: BY_LENGTH,
    features: ["yes", "no"],
    // Envoy may resolve the dots, the first to `/other/login`. It refuses the last two itself.
    exceptions: &[
        ("//%2e%2E", 200),
        ("/..", 429),
        ("/%2e%2E", 429),
        ("Connection: X-Forwarded-For", 400),
        ("Upgrade: \u{ff}", 403),
    ],
    ..Gateway::new("[Envoy with `ext_proc`](../envoy.md)")
};
pub(in crate::integrations) const CADDY: Gateway = Gateway {
    lacks: &[(Statuses, "no"), (Bytes, "no"), (Slots, "no")],
    features: ["yes", "no"],
    ..Gateway::new("[Caddy](caddy.md)")
};
pub(in crate::integrations) const TRAEFIK: Gateway = Gateway {
    features: ["constants", "yes"],
    // Traefik resolves dots, and gives the application `&` in place of the semicolon.
    exceptions: &[("/..", 429), ("/%2e%2E", 429), ("api_key=ann;", 429)],
    ..Gateway::new("[Traefik](traefik.md)")
};
pub(in crate::integrations) const MIDDLEWARE: Gateway = Gateway {
    lacks: &[WITH_OUTCOME, SECOND_LIST, LOCAL_PROXY],
    // The middleware forwards the path that the router gets, and that is not `/login` here.
    exceptions: &[("POST a:http://", 200)],
    features: ["yes", "[its own](../middleware.md#requests-without-a-node)"],
    ..Gateway::new("[middleware](../middleware.md) for tower, ASGI, Express, Fastify and Go")
};
/// uvicorn also gives the router an absolute target as its path.
pub(in crate::integrations) const ASGI: Gateway =
    Gateway { exceptions: &[("http://shop.example/login", 200)], ..MIDDLEWARE };
pub(in crate::integrations) const WSGI: Gateway = Gateway {
    title: "[middleware](../middleware.md) for WSGI",
    lacks: &[WITH_OUTCOME, SECOND_LIST, LOCAL_PROXY, (Lines, "no, the server joins them into one")],
    ..MIDDLEWARE
};

#[test]
#[expect(clippy::disallowed_methods, reason = "a developer sets the variable to renew the page")]
fn the_generated_overview_is_current() {
    let titles = COLUMNS.map(|it| it.1).join(" | ");
    let rule = "---|".repeat(COLUMNS.len() + 3);
    let mut table =
        format!("| recipe | {titles} | adds its own values | local failure mode |\n|{rule}\n");
    for gateway in [MODULE, LUA, AUTH_REQUEST, HAPROXY, ENVOY, CADDY, TRAEFIK, MIDDLEWARE, WSGI] {
        let notes = [gateway.lacks, gateway.restricts].concat();
        let cells = COLUMNS.map(|column| {
            notes.iter().find(|it| column.0.contains(&it.0)).map_or("yes", |it| it.1)
        });
        let cells = [&[gateway.title][..], &cells, &gateway.features].concat();
        writeln!(table, "| {} |", cells.join(" | ")).expect("a string grows");
    }
    let page = fs::read_to_string(PAGE).expect("the page exists");
    let (head, rest) = page.split_once(MARK).expect("the mark");
    let (written, tail) = rest.split_at(rest.find("\n\n").expect("the table's end") + 1);
    if env::var_os("RLNODE_WRITE_MANUAL").is_some() {
        fs::write(PAGE, [head, MARK, &table, tail].concat()).expect("the page is writable");
    } else {
        assert_eq!(written, table, "{MARK}");
    }
}
