//! The preview of a new file, and whether it agrees with a limiter that reloads.

use limiter::{Limiter, Op, Request, StoreConfig};
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;
use crate::diff::{Baseline, Cause, Diff, lost_usage};

/// A limit with `settings`, and an override for each of `overrides`. `;` separates lines.
fn file(settings: &str, overrides: &[&str]) -> String {
    let table = |heading: &str, lines: &str| {
        let has_quota =
            ["rate", "limit", "concurrency", "deny"].iter().any(|it| lines.contains(it));
        format!("{heading};{}{lines};", if has_quota { "" } else { "rate = '100/h';" })
    };
    let overrides: String = overrides.iter().map(|it| table("[[limit.override]]", it)).collect();
    (table("[[limit]];name = 'a'", settings) + &overrides).replace(';', "\n")
}

/// The changes and the losses, one line each.
pub(super) fn compare(old: &Config, new: &Config) -> (Vec<String>, Vec<String>) {
    let values = &old.setting_values();
    let old = Baseline {
        plan: &old.plan,
        live: &old.live,
        active: values,
        started: values,
        has_other_secret: false,
    };
    let diff = Diff::between(old, new);
    let changes = diff.limits.iter().map(|it| {
        let lists = it.lists.iter().map(|list| list.describe(false));
        let details: Vec<_> = it.details.iter().cloned().chain(lists).collect();
        format!("{} {}: {}", it.name, it.change.as_str(), details.join("; "))
    });
    let changes = changes.chain(diff.lists.iter().map(|it| it.describe(true)));
    let losses = diff.losses.iter().map(|it| {
        let keys = it.keys.iter().map(|key| std::str::from_utf8(key).unwrap());
        Vec::from_iter([it.rule.label(), it.cause.as_str()].into_iter().chain(keys)).join(" ")
    });
    (changes.collect(), losses.collect())
}

fn lost(old: &str, new: &str) -> String {
    compare(&accepted(old), &accepted(new)).1.join("; ")
}

#[test]
fn an_edit_that_changes_what_the_path_fills_loses_usage() {
    let old = file("endpoint = ['/a/{id}/{x}'];key = '{ip}:{route}:{id}'", &[]);
    let declared = accepted(&format!("request.attributes.id = 'gateway'\n{old}"));
    let (changes, losses) = compare(&accepted(&old), &declared);
    assert!(changes[0].ends_with("the path no longer fills `id`"), "{changes:?}");
    assert_eq!(losses, ["a reread"]);
    assert_eq!(lost(&old, &old.replace("{x}", "{y}")), "a reread");
    assert_eq!(lost(&old, &old.replace("['", "['/b/{id}', '")), "");
}

#[test]
fn a_list_names_what_it_gains_and_loses_with_the_widest_first() {
    let secret = "present = 'key';[request];key = 'header:Authorization'";
    for (place, old, new, expected) in [
        (
            "endpoint = LIST",
            "'/a'",
            "'/b', 'GET /*'",
            "gains 2 entries: `GET /*`, `/b`; `endpoint` loses 1 entry: `/a`",
        ),
        (
            "count.status = 401;count.endpoint = LIST",
            "'/a'",
            "'/a', '/b'",
            "`count.endpoint` gains 1 entry: `/b`",
        ),
        (
            "ips = LIST",
            "'::1'",
            "'::1', '::2', '10.0.0.0/24', 'fd00::/32', '128.0.0.0/1'",
            "gains 4 entries: `128.0.0.0/1`, `fd00::/32`, `10.0.0.0/24` and 1 more (--show-keys",
        ),
        (
            "match.agent = LIST",
            "'z'",
            "'a', 'b', 'c', 'd', '*long*', { words = ['z'] }",
            "gains 6 entries: the word `z`, `*long*` and 4 more (--show-keys",
        ),
        ("match.key = LIST", "'a*'", "'hidden*', '*'", "gains 2 entries: `*` and 1 more"),
        (
            "[[limit.override]];rate = '1/s';endpoint = LIST",
            "'/a'",
            "'/a', '/*'",
            "gains 1 entry: `/*`",
        ),
        ("[allow];ips = LIST", "'::1'", "'::2'", "`allow.ips` loses 1 entry: `::1"),
        ("[request];trusted_proxies = LIST", "'::1'", "'fd00::/8'", "gains 1 entry: `fd00::/8`"),
        ("[ban];keys = LIST", "'a'", "'b'", "`ban.keys` gains 1 entry: `b`"),
        (&format!("{secret};[ban];keys = LIST"), "'a'", "'b'", "gains 1 entry (credentials"),
    ] {
        let [old, new] = [old, new].map(|entries| {
            let lines = place.replace("LIST", &format!("[{entries}]"));
            accepted(&file(&format!("rate = '9/h';{lines}"), &[]))
        });
        let changes = compare(&old, &new).0.join("\n");
        assert!(changes.contains(expected), "{changes}");
    }
}

#[test]
fn a_limit_tightens_or_loosens_only_if_burst_and_rate_agree() {
    for (new, start) in [
        ("rate = '50/h'", "a tightens: 100/h burst 100 -> 50/h burst 50"),
        ("rate = '100/min'", "a loosens"),
        ("rate = '50/min'", "a changes"),
        ("burst = 99", "a tightens"),
        ("deny = true", "a tightens"),
        ("unlimited = true", "a loosens"),
        ("algorithm = 'fixed-window';limit = '100 per calendar-day'", "a tightens"),
        ("shadow = true", "a loosens: `shadow`: default -> true"),
        ("rate = '50/h';shadow = true", "a loosens"),
        ("rate = '200/h';key = '*'", "a changes"),
        ("rate = '200/h';lockout = '1h'", "a changes"),
        ("rate = '90/h';endpoint = '/x'", "a changes"),
        ("concurrency = 100", "a changes"),
        ("keys = 'hidden'", "a changes: `keys` becomes a condition, with 1 entry (--show-keys"),
    ] {
        let (changes, _) = compare(&accepted(&file("", &[])), &accepted(&file(new, &[])));
        assert!(changes.len() == 1 && changes[0].starts_with(start), "{new}: {changes:?}");
    }
    assert_eq!(compare(&accepted(FULL), &accepted(FULL)), (vec![], vec![]));
}

#[test]
fn a_lowered_quota_says_how_long_a_key_can_wait() {
    let wait = |old: &str, new: &str| {
        let (changes, _) = compare(&accepted(&file(old, &[])), &accepted(&file(new, &[])));
        changes[0].split_once("waits up to ").map(|(_, wait)| wait.to_owned())
    };
    let windows = |algorithm| {
        [1_000, 100].map(|it| format!("algorithm = '{algorithm}';limit = '{it} per 1h'"))
    };
    for ([old, new], expected) in [
        (["rate = '1000/h'", "rate = '100/h'"].map(String::from), Some("1 h 1 min")),
        (["rate = '109/h'", "rate = '100/h'"].map(String::from), Some("6 min")),
        (["rate = '100/h'", "rate = '1000/h'"].map(String::from), None),
        (["rate = '1000/h'", "rate = '100/h';shadow = true"].map(String::from), None),
        (["rate = '1000/h'", "rate = '100/h';key = '{ip}'"].map(String::from), None),
        (
            ["1000/d", "100/min"].map(|it| format!("algorithm = 'fixed-window';limit = '{it}'")),
            None,
        ),
        (windows("fixed-window"), Some("1 h")),
        (windows("sliding-window"), Some("2 h")),
        (windows("sliding-log"), Some("1 h")),
    ] {
        assert_eq!(wait(&old, &new).as_deref(), expected, "{old} -> {new}");
    }
}

#[test]
fn settings_lose_usage_only_if_they_select_other_buckets() {
    let cluster = format!("[cluster];{}", CLUSTER_LINES.join(";"));
    for (old, new, expected) in [
        ("", "rate = '1/s';shadow = true;endpoint = '/x'", ""),
        ("", "key = '{ip}'", "a redefined"),
        ("", "unit = 'tokens'", "a redefined"),
        ("", "exact = true", "a redefined"),
        ("", "algorithm = 'leaky-bucket'", "a redefined"),
        ("", "unlimited = true", "a redefined"),
        ("unlimited = true", "key = '{ip}'", ""),
        ("lockout = '1m'", "", "a (lockout) removed"),
        ("key = '{ip}'", "key = '{ip}';ipv4_prefix = 24", "a reread"),
        ("key = '{ip}'", "key = '{ip}';ipv6_prefix = 48", "a reread"),
        ("present = 'key'", "present = 'key';[request];key = 'header:k'", "a reread"),
        ("key = '{ip}'", "key = '{ip}';[request];key = 'header:k'", ""),
        (
            "key = '{t}'",
            "key = '{t}';present = 't';[request];attributes.t = 'header:t'",
            "a reread",
        ),
        (
            "key = '{endpoint}'",
            "key = '{endpoint}';[request];case_sensitive_paths = true",
            "a reread",
        ),
        ("", "[[envoy]];descriptor = ['u', 'v'];key = '{u}'", "a reread"),
        ("", "[[envoy]];descriptor = ['u', 'v'];key = '{v}'", ""),
        ("endpoint = '/x'", "endpoint = '/x';[[envoy]];descriptor = ['u', 'v'];key = '{u}'", ""),
        ("", &cluster, "a cluster"),
    ] {
        assert_eq!(lost(&file(old, &[]), &file(new, &[])), expected, "{old} to {new}");
    }
}

#[test]
fn only_those_who_get_another_bucket_lose_usage() {
    const ONE: &str = "name = 'o';keys = 'k1'";
    const TWO: &str = "name = 'o';keys = ['k1', 'k2']";
    const BOTS: &str = "name = 'b';match.agent = '*bot*'";
    const APPS: &str = "name = 'p';match.agent = '*app*'";
    let cases: [(&[&str], &[&str], &str); 13] = [
        (&[ONE], &[TWO], "a moved k2"),
        (&[TWO], &[ONE], "a/o moved k2"),
        (&[TWO], &[ONE, "name = 'p';keys = 'k2'"], "a/o moved k2"),
        (&[TWO], &[], "a/o removed k1 k2"),
        (&["keys = 'k1'"], &["keys = ['k1', 'k2']"], "a/~1 removed k1; a moved k2"),
        (&["keys = 'k1'"], &["name = 'o';original_name = 'key=k1';keys = 'k1'"], ""),
        (&["endpoint = '/x'"], &["name = 'o';original_name = '/x';endpoint = '/x'"], ""),
        (&[], &["keys = 'k1';deny = true"], ""),
        (&[ONE], &[ONE, "endpoint = '/x'"], "a moved"),
        (&["endpoint = '/x'"], &["endpoint = '/y'", "endpoint = '/x'"], "a moved"),
        (&["name = 'o';ips = '10.0.0.0/8'"], &["name = 'o';ips = '10.0.0.0/9'"], "a/o moved"),
        (&[ONE, BOTS], &[BOTS, ONE], ""),
        (&[APPS, BOTS], &[BOTS, APPS], "a/p moved"),
    ];
    for (old, new, expected) in cases {
        assert_eq!(lost(&file("", old), &file("", new)), expected, "{old:?} to {new:?}");
    }
}

fn with_table(overrides: &[&str], rows: &str) -> Config {
    let settings = "rate = '100/h';customers = 'c.csv';[[limit.plan]];name = 'pro';rate = '900/h'";
    let files = [("c.csv".into(), format!("key,plan,rate\n{rows}"))].into();
    let bundle = Bundle { text: file(settings, overrides), files };
    bundle.parse(Path::new("etc/cluster.toml"), &node("edge-1")).unwrap()
}

#[test]
fn another_period_or_billing_day_of_a_fixed_window_loses_usage() {
    let with = |limit: &str, rows: &str| {
        let text = format!(
            "[[limit]]\nname = 'a'\nalgorithm = 'fixed-window'\nlimit = '{limit}'\ncustomers = 'c.csv'\n\
             columns = {{ billing_day = 'since' }}"
        );
        let files = [("c.csv".into(), format!("key,limit,since\n{rows}"))].into();
        Bundle { text, files }.parse(Path::new("etc/cluster.toml"), &node("edge-1")).unwrap()
    };
    let monthly = "9 per calendar-month";
    let old = with(monthly, "k1,,5\nk2,,5\nk3,,5\nk4,,5\n");
    let rows = "k0,,7\nk1,,6\nk2,99 per calendar-month,5\nk3,9 per calendar-year,2027-01-05\n";
    assert_eq!(compare(&old, &with(monthly, rows)).1, ["a redefined k1 k3"]);
    assert_eq!(compare(&old, &with("99 per calendar-month", "k1,,5\n")).1, [""; 0]);
    assert_eq!(compare(&old, &with("9 per calendar-year", "k1,,2027-01-05\n")).1, ["a redefined"]);
}

#[test]
fn customers_keep_usage_between_plans_but_not_in_an_override() {
    let old = with_table(&[], "k1,pro,\n");
    let (changes, losses) = compare(&old, &with_table(&[], "k1,pro,\nk2,pro,\nk3,pro,\n"));
    assert_eq!(
        changes,
        [
            "a loosens: 2 customers: no row (100/h burst 100) -> plan `pro` (900/h burst 900, overdraft 8)"
        ]
    );
    assert_eq!(losses, [""; 0]);
    assert_eq!(compare(&old, &with_table(&["keys = 'k1'"], "k1,pro,\n")).1, ["a moved k1"]);
    let rows: String = (1..=13).map(|n| format!("k{n},,{n}/h\n")).collect();
    let (changes, _) = compare(&old, &with_table(&[], &rows));
    assert!(changes[0].contains("; 3 customers: other changes; a key"), "{changes:?}");
}

#[test]
fn too_many_changed_overrides_count_as_a_loss() {
    let with = |path: &str| {
        let overrides: Vec<_> =
            (0..150).map(|n| format!("name = '{n}';present = '{path}{n}'")).collect();
        accepted(&file("", &Vec::from_iter(overrides.iter().map(String::as_str)))).plan
    };
    let old = with("x");
    assert!(matches!(lost_usage(&old, &with("y"))[0].cause, Cause::Unknown));
    assert!(lost_usage(&old, &with("x")).is_empty());
}

#[test]
fn an_original_name_is_unique_hidden_in_errors_and_written_again() {
    let error = |overrides: &[&str]| read(&file("", overrides)).unwrap_err().to_string();
    let renamed = "name = 'o';original_name = 'key=k1';keys = 'k2'";
    assert!(error(&["keys = 'k1'", renamed]).contains("would share their usage"));
    assert!(error(&["original_name = '';keys = 'k2'"]).contains("1 to 64"));
    assert!(!error(&["original_name = 'key=k1"]).contains("k1"));
    let plan = accepted(&file("exact = true", &[renamed])).plan;
    assert_eq!(accepted(&write_limits(&plan)).plan.fingerprint(), plan.fingerprint());
}

const KEYS: &[&str] = &["keys = 'k1'", "keys = 'k2'", "keys = ['k1', 'k2']"];
const ENDPOINTS: &[&str] = &[
    "endpoint = '/x'",
    "endpoint = '/x*'",
    "endpoint = ['/*', '/xy']",
    "endpoint = '*y'",
    "endpoint = 'GET /x'",
    "endpoint = 'POST /x*'",
    "endpoint = '/x/{id}'",
    "endpoint = 'POST /{area}/7'",
];
const VALUES: &[&str] = &[
    "ips = '10.0.0.0/16'",
    "ips = ['10.0.0.0/8', '10.0.0.1']",
    "present = 'ip'",
    "present = 'agent'",
    "absent = 'agent'",
    "attributes.agent = 'bot'",
    "attributes.agent = 'app'",
    "match.agent = '*bot*'",
    "match.agent = ['app*', 'bot']",
    "match.key = '*1'",
];

fn any_file() -> impl Strategy<Value = String> {
    let maybe = |lines: &'static [&'static str]| prop_oneof![Just(""), select(lines)];
    let quota = select(&["", "", "", "unlimited = true"][..]);
    let lines = (maybe(KEYS), maybe(ENDPOINTS), select(VALUES), quota)
        .prop_map(|lines| <[&str; 4]>::from(lines).join(";"));
    let names = Just(["name = 'o'", "name = 'p'", "name = 'q'"]).prop_shuffle();
    let limit = maybe(&["endpoint = '/x*'", "keys = ['k1', 'k3']"]);
    let files =
        (limit, names, prop::collection::vec(lines, 0..4)).prop_map(|(limit, names, all)| {
            let overrides: Vec<_> =
                names.iter().zip(all).map(|(name, lines)| format!("{name};{lines}")).collect();
            file(limit, &Vec::from_iter(overrides.iter().map(String::as_str)))
        });
    files.prop_filter("two rules conflict", |it| !has_conflict(it))
}

/// Any other error must fail the test, so that no kind of condition drops out unnoticed.
fn has_conflict(file: &str) -> bool {
    let Err(error) = read(file) else { return false };
    let error = error.to_string();
    [
        "neither is more specific",
        "the limit itself does not apply",
        "never decides",
        "selects no request",
    ]
    .iter()
    .any(|it| error.contains(it))
}

/// Two random files differ in so much that one foreseen loss can hide an omitted one.
#[test]
fn the_preview_omits_no_loss_from_one_changed_condition() {
    let conditions = [KEYS, ENDPOINTS, VALUES].concat();
    let with = |condition| file("", &[&format!("name = 'o';{condition}")]);
    for old in &conditions {
        for new in &conditions {
            assert_losses_are_foreseen(&with(old), &with(new));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_reload_loses_no_usage_that_the_preview_omits(old in any_file(), new in any_file()) {
        assert_losses_are_foreseen(&old, &new);
    }
}

fn assert_losses_are_foreseen(old: &str, new: &str) {
    let mut requests = Vec::new();
    for key in ["k1", "k2", "k3"] {
        for endpoint in ["/x", "GET /x", "POST /x", "/xy", "GET /x/7", "POST /x/7", "/z"] {
            let request = Request::check(endpoint.as_bytes(), key.as_bytes());
            for ip in ["", "10.0.0.1", "10.0.0.2", "10.1.0.2", "192.0.2.1"] {
                let request = request.clone().with_attribute(b"ip", ip.as_bytes());
                for agent in ["", "bot", "app", "AppBot"] {
                    requests.push(request.clone().with_attribute(b"agent", agent.as_bytes()));
                }
            }
        }
    }
    let limiter = Limiter::new(accepted(old).plan, StoreConfig::new(1 << 20, [7; 16]));
    let bucket_of = |request: &Request<'_>| {
        let decision = limiter.decide(0, &request.clone().with_op(Op::Peek)).unwrap();
        let verdict = decision.verdict;
        Some((verdict.limit_name.to_owned(), verdict.remaining?))
    };
    requests.iter().for_each(|request| drop(limiter.decide(0, request)));
    let before: Vec<_> = requests.iter().map(bucket_of).collect();
    let old = limiter.plan();
    limiter.replace(0, accepted(new).plan).unwrap();
    let new = limiter.plan();
    let losses = lost_usage(&old, &new);
    for (request, before) in requests.iter().zip(before) {
        let Some((before, after)) = before.zip(bucket_of(request)) else { continue };
        let mut of_rule = losses.iter().filter(|it| it.rule.name() == before.0);
        let is_foreseen = of_rule.any(|it| it.keys.is_empty() || it.keys.contains(&request.key));
        assert!(before == after || is_foreseen, "{request:?}: {before:?} to {after:?}");
    }
}
