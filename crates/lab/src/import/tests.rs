//! Loads imported configurations with the real parser and compares them with a model of the
//! service.

mod sources;

use std::path::Path;

use config::Config;
use config::descriptor::{Entry, ValuePattern};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::finding::ImportFindings;
use super::reference::{DescriptorNode, Domain};
use super::{ImportSource, Imported, envoy};

fn import(text: &str) -> Imported {
    envoy(&[ImportSource { name: "c.yaml", text }])
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn config(imported: &Imported) -> Config {
    let node = config::HostContext {
        name: "a".into(),
        environment: client::internals::Environment::default(),
    };
    config::parse(imported.file.as_bytes(), Path::new("c.toml"), &node)
        .unwrap_or_else(|errors| panic!("{errors}\n{}", imported.file))
}

fn entries<'e>(pairs: &[(&'e str, &'e str)]) -> Vec<Entry<'e>> {
    pairs.iter().map(|(name, value)| (*name, value.as_bytes())).collect()
}

fn messages(imported: &Imported) -> Vec<String> {
    imported.findings.iter().map(ToString::to_string).collect()
}

/// Returns the limit name and the bucket that a descriptor selects, if any.
fn bucket(config: &Config, domain: &str, entries: &[Entry<'_>]) -> Option<(String, Vec<Vec<u8>>)> {
    let meant =
        config.live.envoy.map_descriptor(config.live.paths, domain, entries.iter().copied());
    let limits = config.plan.limits().iter();
    let limit = limits.filter(|limit| {
        let endpoint = limit.selector().endpoint().expect("each has one");
        endpoint.as_bytes() == meant.endpoint
    });
    let limit = limit.collect::<Vec<_>>();
    assert!(limit.len() <= 1, "one endpoint, one limit");
    let limit = limit.first()?;
    let values = match limit.key() {
        "*" => Vec::new(),
        "{key}" => vec![meant.key],
        _ => meant.attributes.into_iter().map(|(_, value)| value).collect(),
    };
    Some((limit.name().to_string(), values))
}

#[test]
fn imports_limits_with_their_windows_and_buckets() {
    let text = "
domain: edge
descriptors:
  - key: database
    value: users
    rate_limit: {unit: second, requests_per_unit: 500}
  - key: database
    rate_limit: {unit: MONTH, requests_per_unit: 1_000, name: by-database}
  - key: tenant
    descriptors:
      - key: user
        rate_limit: {unit: hour, requests_per_unit: 7}
        shadow_mode: true
        descriptors:
          - key: path
            value: /static/*
            share_threshold: true
            rate_limit: {unit: week, requests_per_unit: 9}
  - key: free
    rate_limit: {unlimited: true}
  - key: closed
    rate_limit: {unit: day, requests_per_unit: 0}
";
    let imported = import(text);
    assert_eq!(messages(&imported), [""; 0]);
    assert!(imported.is_equivalent() && imported.limits == 6);
    for line in [
        "[listen]\nenvoy = \"127.0.0.1:7481\"\n",
        "name = \"edge:database=users\"\nendpoint = \"envoy:edge:database=users\"\nkey = \"*\"\n\
         algorithm = \"fixed-window\"\nlimit = \"500 per 1s\"\n",
        "name = \"by-database\"\nendpoint = \"envoy:by-database\"\n\
         algorithm = \"fixed-window\"\nlimit = \"1000 per 30d\"\n",
        "key = \"{tenant}:{user}\"\nalgorithm = \"fixed-window\"\nlimit = \"7 per 1h\"\nshadow = \
         true\n",
        "limit = \"9 per 7d\"\n",
        "unlimited = true\n",
        "deny = true\n",
        "descriptor = [\"tenant\", \"user\", \"path=/static/*\"]\nkey = \"{tenant} {user}\"\n",
    ] {
        assert!(imported.file.contains(line), "{line}\n---\n{}", imported.file);
    }
    let config = config(&imported);
    let bucket = |pairs: &[(&str, &str)]| bucket(&config, "edge", &entries(pairs));
    let of = |name: &str, values: &[&str]| {
        Some((name.to_owned(), values.iter().map(|it| it.as_bytes().to_vec()).collect::<Vec<_>>()))
    };
    assert_eq!(bucket(&[("database", "users")]), of("edge:database=users", &[]));
    assert_eq!(bucket(&[("database", "bank")]), of("by-database", &["bank"]));
    assert_eq!(bucket(&[("tenant", "a"), ("user", "b")]), of("edge:tenant.user", &["a", "b"]));
    let deep = |path| bucket(&[("tenant", "a"), ("user", "b"), ("path", path)]);
    assert_eq!(deep("/static/x"), of("edge:tenant.user.path=-static--", &["a", "b"]));
    assert_eq!(deep("/static/y"), deep("/static/x"), "shared");
    assert_eq!(deep("/other"), None);
    assert_eq!(bucket(&[("tenant", "a")]), None, "not as deep as a limit");
}

/// The service takes the first matching entry and never backtracks.
#[test]
fn a_dead_end_does_not_fall_back_to_a_wider_path() {
    let text = "
domain: d
descriptors:
  - key: a
    value: \"1\"
    descriptors:
      - {key: b, value: \"2\", rate_limit: {unit: day, requests_per_unit: 1, name: narrow}}
  - key: a
    descriptors:
      - {key: b, rate_limit: {unit: day, requests_per_unit: 1, name: wide}}
";
    let imported = import(text);
    let config = config(&imported);
    let name = |a, b| bucket(&config, "d", &entries(&[("a", a), ("b", b)])).map(|it| it.0);
    assert_eq!(name("1", "2").as_deref(), Some("narrow"));
    assert_eq!(name("1", "3"), None);
    assert_eq!(name("2", "3").as_deref(), Some("wide"));
    assert_eq!(imported.file.matches("# No limit").count(), 1);
}

/// A value with a query must keep matching. Other files get the safer, normalised paths.
#[test]
fn paths_stay_as_they_are_sent_where_a_value_needs_it() {
    let text = |value: &str| {
        format!(
            "domain: d\ndescriptors:\n  - {{key: path, value: '{value}', rate_limit: {{unit: day, \
             requests_per_unit: 1, name: a}}}}\n"
        )
    };
    let met = |value: &str, sent: &str| {
        let config = config(&import(&text(value)));
        assert_eq!(config.warnings, [""; 0]);
        bucket(&config, "d", &entries(&[("path", sent)])).is_some()
    };
    assert!(met("/search?q=*", "/search?q=1") && !met("/search?q=*", "/search"));
    assert!(met("/login", "/login") && met("/login", "//login?x"));
    assert!(!import(&text("/static/*")).file.contains("paths"));
}

/// Tokens that differ only in their last byte get separate buckets.
#[test]
fn long_values_are_compared_in_full() {
    let text = "domain: d\ndescriptors:\n  - key: authorization\n    descriptors:\n      - key: \
                path\n        rate_limit: {unit: year, requests_per_unit: 3}\n";
    let config = config(&import(text));
    let of = |last: &str| {
        let token = format!("Bearer {}{last}", "x".repeat(1_100));
        bucket(&config, "d", &entries(&[("authorization", &token), ("path", "/a")]))
    };
    assert!(of("a").is_some() && of("a") != of("b"));
}

#[test]
fn reports_unsupported_settings_with_their_location() {
    let text = "
domain: d
extra: 1
descriptors:
  - key: a
    rate_limit:
      unit: fortnight
      requests_per_unit: 1
  - key: b
    detailed_metric: true
    rate_limit:
      unit: day
      requests_per_unit: 1
      burst: 5
      replaces: [{name: x}]
  - key: b
    rate_limit: {unit: day, requests_per_unit: 2}
  - key: c
    value: 'x'
    share_threshold: true
    quota_mode: true
    rate_limit: {unit: day, requests_per_unit: -1}
  - value: orphan
  - key: b
    descriptors:
      - key: c
  - key: p
    descriptors:
      - {key: q, rate_limit: {unit: day, requests_per_unit: 1}}
  - key: q
    descriptors:
      - {key: p, rate_limit: {unit: day, requests_per_unit: 1}}
  - key: '{x}'
    rate_limit: {unit: day, requests_per_unit: 1}
";
    let imported = import(text);
    let wanted = [
        "c.yaml:3: `extra` is an unknown setting",
        "c.yaml:7: a: the unit `fortnight` is not known",
        "c.yaml:10: b: `detailed_metric` has no counterpart",
        "c.yaml:14: b: `burst` is an unknown setting",
        "c.yaml:15: b: `replaces` has no counterpart",
        "c.yaml:16: b: duplicate of line 9",
        "c.yaml:18: c=x: `share_threshold` without a `*`",
        "c.yaml:22: c=x: `requests_per_unit` is not a whole number",
        "c.yaml:23: a descriptor without a `key`",
        "c.yaml:24: b: duplicate of line 9",
        "c.yaml:32: q > p: line 29 has the same entries in another order",
        "c.yaml:33: {x}: a brace in a `key`",
    ];
    let messages = messages(&imported);
    assert_eq!(messages.len(), wanted.len(), "{messages:#?}");
    for (messages, wanted) in messages.iter().zip(wanted) {
        assert!(messages.starts_with(wanted), "{messages}, not {wanted}");
    }
    assert!(!imported.is_equivalent());
    assert!(!imported.findings[2].changes_decisions, "a metric decides nothing");
    assert_eq!(imported.file.matches("# Differs from the source: ").count(), wanted.len() - 1);
    assert_eq!(config(&imported).plan.limits().len(), 2);
}

#[test]
fn skips_shadowed_wildcards() {
    let rule = |value: &str| {
        format!(
            "  - {{key: a, value: '{value}', rate_limit: {{unit: day, requests_per_unit: 1}}}}\n"
        )
    };
    let text = |values: &[&str]| {
        let rules: String = values.iter().map(|value| rule(value)).collect();
        format!("domain: d\ndescriptors:\n{rules}")
    };
    let ordered = import(&text(&["/a/b/*", "/a/*", "*"]));
    assert_eq!((ordered.limits, messages(&ordered)), (3, Vec::new()));
    let dead = import(&text(&["/a/*", "/a/b/*"]));
    assert!(dead.is_equivalent());
    assert!(messages(&dead)[0].contains("line 3 matches all these values first"), "{dead:?}");
    let crossed = import(&text(&["/a*", "*.png.webp"]));
    assert!(!crossed.is_equivalent());
    assert!(
        messages(&crossed)[0].contains("line 3 matches some of these values first"),
        "{crossed:?}"
    );
}

#[test]
fn domains_are_a_file_each() {
    let text = |domain: &str| {
        format!(
            "domain: {domain}\ndescriptors:\n  - {{key: a, rate_limit: {{unit: day, \
             requests_per_unit: 1}}}}\n"
        )
    };
    let (one, two) = (text("one"), text("two"));
    let source = |name, text| ImportSource { name, text };
    let both = envoy(&[source("1.yaml", &one), source("2.yaml", &two)]).expect("both");
    let config = config(&both);
    let name = |domain| bucket(&config, domain, &entries(&[("a", "x")])).map(|it| it.0);
    assert_eq!(name("one").as_deref(), Some("one:a"));
    assert_eq!(name("two").as_deref(), Some("two:a"));
    assert_eq!(name("three"), None);
    let twice = envoy(&[source("1.yaml", &one), source("2.yaml", &one)]).expect_err("twice");
    assert!(twice.contains("2.yaml") && twice.contains("1.yaml"), "{twice}");
}

#[test]
fn rejects_files_that_the_service_rejects() {
    for (text, why) in [
        ("domain: [", "c.yaml:2: invalid YAML"),
        ("descriptors: []", "c.yaml: there is no `domain`"),
        ("domain: ''\n", "c.yaml: there is no `domain`"),
        ("- a\n", "c.yaml: there is no `domain`"),
        ("", "c.yaml: there is no `domain`"),
    ] {
        let error = envoy(&[ImportSource { name: "c.yaml", text }]).expect_err(text);
        assert!(error.starts_with(why.split(':').next().expect("a file")), "{error}");
        assert!(error.contains(why.rsplit(": ").next().expect("words")), "{error}");
    }
    assert_eq!(import("domain: d\n").limits, 0);
}

/// A file with `count` limits: exact values, prefixes, suffixes and distinct keys in turn.
fn many_limits(count: usize) -> String {
    let rule = |n: usize| {
        let entry = ["a, value: v#", "b, value: /#/*", "c, value: '*.#'", "k#"][n % 4];
        let entry = entry.replace('#', &n.to_string());
        format!("- {{key: {entry}, rate_limit: {{unlimited: true, name: n}}}}\n")
    };
    format!("domain: d\ndescriptors:\n{}", (1..=count).map(rule).collect::<String>())
}

#[test]
fn imports_thousands_of_descriptors() {
    assert_imports_many(4_095);
}

#[test]
#[ignore = "takes 20 s: scripts/long variants"]
fn imports_as_many_descriptors_as_there_can_be_limits() {
    assert_imports_many(limiter::internals::RULES_MAX);
}

/// Looks up the last descriptor of each kind. `count` is one less than a multiple of four.
fn assert_imports_many(count: usize) {
    let imported = import(&many_limits(count));
    assert_eq!((imported.limits, messages(&imported)), (count, Vec::new()));
    let config = config(&imported);
    let exact = format!("v{}", count - 3);
    let prefixed = format!("/{}/x", count - 2);
    let suffixed = format!("x.{}", count - 1);
    let key = format!("k{count}");
    for entry in [("a", &*exact), ("b", &prefixed), ("c", &suffixed), (&key, "x")] {
        assert!(bucket(&config, "d", &entries(&[entry])).is_some(), "{entry:?}");
    }
    assert_eq!(bucket(&config, "d", &entries(&[("a", "v1")])), None);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn rejects_too_many_limits() {
    let text = many_limits(limiter::internals::RULES_MAX + 1);
    let error = envoy(&[ImportSource { name: "c.yaml", text: &text }]).expect_err("too many");
    assert!(error.contains("65535 `[[limit]]`"), "{error}");
}

#[test]
fn rejects_too_many_mappings() {
    // Each exact value is a dead end that hides each of the limits.
    let limit = |n| json!({ "key": format!("k{n}"), "rate_limit": { "unlimited": true } });
    let mut rules: Vec<_> = (0..512).map(|n| json!({ "key": "a", "value": n })).collect();
    rules.push(json!({ "key": "a", "descriptors": (0..256).map(limit).collect::<Vec<_>>() }));
    let text = json!({ "domain": "d", "descriptors": rules }).to_string();
    let error = envoy(&[ImportSource { name: "c.yaml", text: &text }]).expect_err("too many");
    assert!(error.contains("131070 `[[envoy]]`"), "{error}");
}

/// Models the service: returns the descriptor and the bucket that `entries` select.
fn walk<'d>(
    domain: &'d Domain,
    entries: &[Entry<'_>],
) -> Option<(&'d DescriptorNode, Vec<String>)> {
    let (mut level, mut bucket) = (&domain.descriptors, Vec::new());
    for (at, &(name, bytes)) in entries.iter().enumerate() {
        let value = String::from_utf8(bytes.to_vec()).expect("text");
        let named = || level.iter().filter(|it| it.key == name);
        let whole = named().find(|it| it.values == ValuePattern::Exactly(value.clone()));
        let like = || {
            named().find(|it| {
                matches!(it.values, ValuePattern::Wildcard(_)) && it.values.matches(bytes)
            })
        };
        let any = || named().find(|it| it.values == ValuePattern::Any);
        let next = whole.or_else(like).or_else(any)?;
        bucket.push(if next.shares { next.values.to_string() } else { value });
        if at + 1 == entries.len() {
            return next.limit.is_some().then_some((next, bucket));
        }
        level = &next.children;
    }
    None
}

const VALUES: [&str; 7] = ["", "1", "12", "2", "1*", "*2", "*"];

/// Generates descriptor trees in which no key sequence is a permutation of another.
fn descriptors(depth: usize) -> BoxedStrategy<Vec<Value>> {
    let children = if depth == 2 { Just(Vec::new()).boxed() } else { descriptors(depth + 1) };
    let keys = [["a", "b"], ["c", "a"], ["e", "f"]];
    let one = (0..2_usize, 0..VALUES.len(), any::<bool>(), any::<bool>(), children).prop_map(
        move |(key, value, has_limit, shares, children)| {
            let mut one = json!({ "key": keys[depth][key], "value": VALUES[value] });
            if has_limit {
                one["rate_limit"] = json!({ "unit": "day", "requests_per_unit": 1 });
            }
            if shares && VALUES[value].contains('*') {
                one["share_threshold"] = json!(true);
            }
            one["descriptors"] = Value::Array(children);
            one
        },
    );
    prop::collection::vec(one, 0..4).boxed()
}

proptest! {
    /// Any import that yields a limit yields a valid configuration.
    #[test]
    fn the_output_is_always_a_valid_configuration(
        domain in "\\PC{1,8}",
        rules in prop::collection::vec(
            ("[ab=*{}\"\\\\ \\PC]{1,4}", "[ab*\\PC\\x00-\\x1f\\x7f]{0,4}", "\\PC{0,70}"),
            1..6,
        ),
    ) {
        let rule = |(key, value, name): &(String, String, String)| {
            let limit = json!({ "unit": "day", "requests_per_unit": 1, "name": name });
            let inner = json!([{ "key": value, "rate_limit": limit }]);
            json!({ "key": key, "value": value, "rate_limit": limit, "descriptors": inner })
        };
        let rules: Vec<_> = rules.iter().map(rule).collect();
        let text = json!({ "domain": domain, "descriptors": rules }).to_string();
        if let Ok(imported) = envoy(&[ImportSource { name: "c.yaml", text: &text }])
            && imported.limits > 0
        {
            prop_assert_eq!(config(&imported).plan.limits().len(), imported.limits);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_global_rejects: 100_000, ..ProptestConfig::default() })]

    /// Every descriptor selects the same limit as in the service, and shares a bucket with the same
    /// other descriptors.
    #[test]
    fn descriptors_select_the_same_limits_as_the_service(descriptors in descriptors(0)) {
        let text = json!({ "domain": "d", "descriptors": descriptors }).to_string();
        let source = ImportSource { name: "c.yaml", text: &text };
        let imported = envoy(&[source]).expect("YAML");
        prop_assume!(imported.limits > 0 && imported.is_equivalent());
        let domains = super::source::read(&source, &mut ImportFindings::default()).expect("YAML");
        let config = config(&imported);
        let values = ["", "1", "12", "2", "x"];
        let mut seen = std::collections::HashMap::new();
        for keys in [&["a"][..], &["b"], &["a", "c"], &["a", "a"], &["b", "c"], &["a", "c", "e"]] {
            for number in 0..values.len().pow(3) {
                let pick = |at: usize| values[number / [1, 5, 25][at] % values.len()];
                let pairs: Vec<_> =
                    keys.iter().enumerate().map(|(at, key)| (*key, pick(at))).collect();
                let entries = entries(&pairs);
                let ours = bucket(&config, "d", &entries);
                let theirs = walk(&domains[0], &entries);
                prop_assert_eq!(ours.is_some(), theirs.is_some(), "{:?}\n{}", pairs, imported.file);
                let Some((ours, (own, bucket))) = ours.zip(theirs) else { continue };
                let location = format!("# {} (c.yaml:1)", own.location.path);
                prop_assert!(imported.file.contains(&location), "{}", location);
                let ours_now =
                    seen.entry((own.location.path.clone(), bucket)).or_insert(ours.clone());
                prop_assert_eq!(&*ours_now, &ours);
            }
        }
        let buckets: std::collections::HashSet<_> = seen.values().collect();
        prop_assert_eq!(buckets.len(), seen.len(), "no two have one bucket here");
    }
}

/// Envoy Gateway names a descriptor after its route's host. Such a route was left out.
#[test]
fn a_star_in_a_key_is_literal() {
    let imported = import(
        "domain: d\ndescriptors:\n- key: route/*\n  value: route/*\n  \
         rate_limit: { unit: day, requests_per_unit: 3 }\n",
    );
    assert_eq!(messages(&imported), [""; 0]);
    let config = config(&imported);
    assert!(bucket(&config, "d", &entries(&[("route/*", "route/*")])).is_some());
    assert!(bucket(&config, "d", &entries(&[("route/a", "route/a")])).is_none());
    assert!(config.live.envoy.iter().all(|it| it.always_charge));
}
