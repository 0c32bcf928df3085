//! Declares the settings of each table, with an example of each. `cluster.rs` declares its own.
//!
//! `docs/reference/configuration.md` explains the settings, and a test keeps it in step with these
//! lists.

use super::cluster::{CLUSTER, CLUSTER_TLS, NODE_CLUSTER};

/// The settings that one table of the file accepts.
pub(super) struct TableSchema {
    /// The table as messages refer to it, such as `in [listen]`.
    pub(super) title: &'static str,
    /// The name of each setting, and an example line for error messages.
    pub(super) settings: &'static [(&'static str, &'static str)],
    /// Names that are rejected with a specific message.
    pub(super) refused: &'static [(&'static str, &'static str)],
}

/// Quota settings that users may know from other programs.
const QUOTA_REFUSED: &[(&str, &str)] = &[
    (
        "period",
        "`period` is a part of the limit; write `limit = \"5 per 15m\"`, or for a calendar \
         window `limit = \"1000 per calendar-month\"`",
    ),
    (
        "window",
        "`window` is a part of the limit; write `limit = \"5 per 15m\"`, or for a calendar \
         window `limit = \"1000 per calendar-month\"`",
    ),
    (
        "log_max",
        "`log_max`, the most that a sliding log may allow, is 10000 and cannot be changed; leave \
         it out",
    ),
];

pub(super) const TOP: TableSchema = TableSchema {
    title: "at the top of the file",
    settings: &[
        ("unmatched", r#"unmatched = "allow""#),
        ("show_keys", "show_keys = false"),
        ("headers", r#"headers = ["x-ratelimit", "ratelimit"]"#),
        ("paths", r#"paths = "normal""#),
        ("listen", "[listen]"),
        ("memory", "[memory]"),
        ("storage", "[storage]"),
        ("audit", "[audit]"),
        ("cluster", "[cluster]"),
        ("limit", "[[limit]]"),
        ("node", "[node.NAME.listen]"),
        ("admin", "[admin]"),
        ("envoy", "[[envoy]]"),
        ("allow", "[allow]"),
        ("ban", "[ban]"),
    ],
    refused: &[],
};

pub(super) const LISTEN: TableSchema = TableSchema {
    title: "in [listen]",
    settings: &[
        ("udp", r#"udp = "127.0.0.1:7400""#),
        ("http", r#"http = "127.0.0.1:7480""#),
        ("unix", r#"unix = "rlnode.sock""#),
        ("unix_mode", "unix_mode = 0o660"),
        ("unix_group", r#"unix_group = "www-data""#),
        ("redis", r#"redis = "127.0.0.1:7379""#),
        ("envoy", r#"envoy = "127.0.0.1:7481""#),
    ],
    refused: &[],
};

pub(super) const MEMORY: TableSchema = TableSchema {
    title: "in [memory]",
    settings: &[
        ("max", r#"max = "1GiB""#),
        ("max_entries", "max_entries = 1_000_000"),
        ("when_full", r#"when_full = "overflow""#),
        ("reservations", "reservations = 200_000"),
    ],
    refused: &[],
};

pub(super) const STORAGE: TableSchema = TableSchema {
    title: "in [storage]",
    settings: &[("dir", r#"dir = "/var/lib/rlnode/usage""#)],
    refused: &[],
};

pub(super) const ADMIN: TableSchema = TableSchema {
    title: "in [admin]",
    settings: &[("token_file", r#"token_file = "admin.token""#)],
    refused: &[],
};

pub(super) const ENVOY: TableSchema = TableSchema {
    title: "in [[envoy]]",
    settings: &[
        ("domain", r#"domain = "edge""#),
        ("descriptor", r#"descriptor = ["remote_address", "generic_key=slow"]"#),
        ("key", r#"key = "{remote_address}""#),
        ("endpoint", r#"endpoint = "edge""#),
        ("attributes", r#"attributes = { ip = "{remote_address}" }"#),
        ("debit", "debit = true"),
        ("peek_at_zero", "peek_at_zero = true"),
        ("ignore_limit", "ignore_limit = true"),
        ("unit_multiplier", "unit_multiplier = true"),
        ("unit", r#"unit = "bytes""#),
    ],
    refused: &[],
};

/// The settings of both `[allow]` and `[ban]`.
const LISTED: &[(&str, &str)] = &[
    ("keys", r#"keys = ["monitor"]"#),
    ("ips", r#"ips = ["10.0.0.0/8", "2001:db8::/32", "192.0.2.7"]"#),
];

pub(super) const ALLOW: TableSchema =
    TableSchema { title: "in [allow]", settings: LISTED, refused: &[] };

pub(super) const BAN: TableSchema =
    TableSchema { title: "in [ban]", settings: LISTED, refused: &[] };

pub(super) const AUDIT: TableSchema = TableSchema {
    title: "in [audit]",
    settings: &[
        ("dir", r#"dir = "audit""#),
        ("sample", r#"sample = "1/64""#),
        ("max_bytes", r#"max_bytes = "64MiB""#),
    ],
    refused: &[],
};

pub(super) const LIMIT: TableSchema = TableSchema {
    title: "in [[limit]]",
    settings: &[
        ("name", r#"name = "per-key""#),
        ("endpoint", r#"endpoint = "POST /search""#),
        ("attributes", r#"attributes = { plan = "pro" }"#),
        ("keys", r#"keys = ["vip-1", "vip-2"]"#),
        ("key", r#"key = "{key}""#),
        ("unit", r#"unit = "requests""#),
        ("algorithm", r#"algorithm = "token-bucket""#),
        ("rate", r#"rate = "10/s""#),
        ("burst", "burst = 100"),
        ("queue", "queue = true"),
        ("limit", r#"limit = "5 per 15m""#),
        ("time_zone", r#"time_zone = "Europe/Berlin""#),
        ("week_start", r#"week_start = "monday""#),
        ("concurrency", "concurrency = 10"),
        ("lease", r#"lease = "2m""#),
        ("deny", "deny = true"),
        ("unlimited", "unlimited = true"),
        ("on_expiry", r#"on_expiry = "charge""#),
        ("accuracy", r#"accuracy = "balanced""#),
        ("when_isolated", r#"when_isolated = "split""#),
        ("missing", r#"missing = "skip""#),
        ("ipv6_prefix", "ipv6_prefix = 64"),
        ("shadow", "shadow = true"),
        ("share", r#"share = "all""#),
        ("override", "[[limit.override]]"),
    ],
    refused: QUOTA_REFUSED,
};

pub(super) const OVERRIDE: TableSchema = TableSchema {
    title: "in [[limit.override]]",
    settings: &[
        ("name", r#"name = "pro""#),
        ("endpoint", r#"endpoint = "POST /search""#),
        ("attributes", r#"attributes = { plan = "pro" }"#),
        ("keys", r#"keys = ["vip-1", "vip-2"]"#),
        ("algorithm", r#"algorithm = "token-bucket""#),
        ("rate", r#"rate = "10/s""#),
        ("burst", "burst = 100"),
        ("queue", "queue = true"),
        ("limit", r#"limit = "5 per 15m""#),
        ("time_zone", r#"time_zone = "Europe/Berlin""#),
        ("week_start", r#"week_start = "monday""#),
        ("concurrency", "concurrency = 10"),
        ("lease", r#"lease = "2m""#),
        ("deny", "deny = true"),
        ("unlimited", "unlimited = true"),
    ],
    refused: QUOTA_REFUSED,
};

pub(super) const NODE: TableSchema = TableSchema {
    title: "in [node.NAME]",
    settings: &[("listen", "[node.NAME.listen]"), ("cluster", "[node.NAME.cluster]")],
    refused: &[],
};

pub(super) const NODE_LISTEN: TableSchema = TableSchema {
    title: "in [node.NAME.listen]",
    settings: LISTEN.settings,
    refused: LISTEN.refused,
};

/// Every table of the file.
pub(super) const SCHEMAS: [&TableSchema; 16] = [
    &TOP,
    &LISTEN,
    &MEMORY,
    &STORAGE,
    &ADMIN,
    &ENVOY,
    &AUDIT,
    &LIMIT,
    &OVERRIDE,
    &CLUSTER,
    &CLUSTER_TLS,
    &NODE,
    &NODE_LISTEN,
    &NODE_CLUSTER,
    &ALLOW,
    &BAN,
];
