//! Whatever else a forwarded request has, it is refused or denied if it shows a spent key or cookie,
//! or comes from a spent address. The input is a method, a target and headers, each on a line.
#![no_main]

use std::path::Path;
use std::sync::LazyLock;

use config::HostContext;
use limiter::{Answer, Limiter, StoreConfig, WhenFull};
use rlnode_fuzz::fuzz_target;
use wire::forwarded::{Pair, RawRequest, RequestReader};

const FILE: &str = r#"
limit = [
    { name = "key", present = "key", rate = "1/h" },
    { name = "session", key = "{session}", present = "session", rate = "1/h" },
    { name = "address", key = "{ip}", ips = ["192.0.2.1"], rate = "1/h" },
    { name = "page", key = "{endpoint}:{page}", rate = "1/h", shadow = true },
    { name = "bots", key = "{user}", match = { query = "*a*b" }, rate = "1/h", shadow = true },
    { name = "misses", key = "*", count = { status = 404, endpoint = "/{a}/*.php" }, rate = "1/h" },
]
[request]
key = "header:key"
attributes = { session = "cookie:s", page = "query:p", query = "query", user = "header:authorization" }
"#;

/// Three callers, of whom each has spent one limit.
const SPENT: [(&[u8], Pair<'_>); 3] = [
    (b"192.0.2.1", (b"accept", b"*/*")),
    (b"192.0.2.2", (b"key", b"spent")),
    (b"192.0.2.2", (b"cookie", b"s=spent")),
];

static SITE: LazyLock<Site> = LazyLock::new(|| {
    let host = HostContext {
        name: "edge-1".into(),
        environment: client::internals::Environment::default(),
    };
    let config = config::parse(FILE.as_bytes(), Path::new("c.toml"), &host).expect("a valid file");
    let when_full = WhenFull::Allow;
    let store = StoreConfig::new(1 << 24, [0; 16]).with_when_full(when_full);
    let site = Site { reader: config.live.request, limiter: Limiter::new(config.plan, store) };
    for (address, header) in SPENT {
        assert!(site.passes(&RawRequest { address, headers: &[header], ..RawRequest::default() }));
    }
    site
});

struct Site {
    reader: RequestReader,
    limiter: Limiter,
}

impl Site {
    fn passes(&self, request: &RawRequest<'_>) -> bool {
        let readings = self.reader.read(request);
        let Ok(checked) = self.limiter.check_readings(1, &readings, false) else { return false };
        matches!(checked.answer, Answer::Decided(decision) if decision.verdict.allowed)
    }
}

fn to_pair(line: &[u8]) -> Pair<'_> {
    let mut parts = line.splitn(2, |byte| *byte == b':');
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

fuzz_target!(|bytes: &[u8]| {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let method = lines.next().unwrap_or_default();
    let target = lines.next().unwrap_or_default();
    let others: Vec<_> = lines.map(to_pair).collect();
    for (address, header) in SPENT {
        let mut headers = others.clone();
        headers.insert(bytes.len() % (others.len() + 1), header);
        let request = RawRequest {
            method,
            target,
            address,
            host: target,
            headers: &headers,
            ..RawRequest::default()
        };
        assert!(!SITE.passes(&request));
    }
});
