//! Warnings about policies. Each faulty file stands beside the one that its advice leads to.

use limiter::{Limiter, Request, StoreConfig};

use super::*;
use crate::syntax::error::WARNINGS_MAX;

pub(super) const REQUEST: &str = "[request]
    key = 'header:Authorization'
    [request.attributes]
    agent = 'header:User-Agent'
    session = 'cookie:sid'
    query = 'query'
    user = 'gateway'\n";
pub(super) const PER_ADDRESS: &str = "[[limit]]\nname = 'address'\nkey = '{ip}'\nrate = '999/s'\n";

/// Limits named `a`, `b` and so on. A ` & ` separates them, and a `; ` their settings.
pub(super) fn limits(text: &str) -> String {
    let limit = |(name, settings): (char, &str)| {
        let quotas = ["rate", "limit", "deny"];
        let has_quota =
            settings.split("; ").any(|line| quotas.iter().any(|it| line.starts_with(it)));
        let rate = if has_quota { "" } else { "rate = '9/h'\n" };
        format!("[[limit]]\nname = '{name}'\n{rate}{}\n", settings.replace("; ", "\n"))
    };
    ('a'..).zip(text.split(" & ")).map(limit).collect()
}

/// In `table`, a line with ` => ` must get one warning with those words, and any other line none.
#[track_caller]
fn assert_warnings(top: &str, table: &str) {
    let wrong = table.lines().filter_map(|line| {
        let (text, words) = line.split_once(" => ").map_or((line, None), |(a, b)| (a, Some(b)));
        let warnings = accepted(&format!("{top}{}", limits(text.trim()))).warnings;
        let is_right = match &warnings[..] {
            [] => words.is_none(),
            [only] => words.is_some_and(|it| only.contains(it)) && !only.contains("secret"),
            _ => false,
        };
        (!is_right).then(|| format!("{line}\n{warnings:?}\n"))
    });
    let wrong = String::from_iter(wrong);
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn warns_of_values_that_no_request_has() {
    let table = r#"endpoint = '/p/{id}'; key = '{ip}:{id}'
        endpoint = ['/p/{id}', '/q']; key = '{ip}:{id}' => from the endpoint `/q`
        endpoint = '/*/{id}/*'; key = '{ip}:{id}' => from the endpoint `/*/{id}/*`
        key = '{id}'; override = [{ endpoint = '/p/{id}', rate = '1/s' }] => from every path
        key = '{id}'; endpoint = '/p/{id}'; override = [{ endpoint = 'PUT /*', rate = '1/s' }]
        endpoint = '/p/{id}'; key = '{ip}:{endpoint}'
        endpoint = '/p/{any}'; key = '{id}'
        endpoint = '/{host}/{key}'; key = '{host}{key}'
        attributes.host = 'API.example' => write `api.example`
        match.host = ['a.example', 'https://*.example:8443/'] => write `*.example`
        key = '{host}'; keys = 'a.example.' => write `a.example`
        match.host = ['API.example', '*.example', '[::1]']
        endpoint = 'a.example/p/*' => write `/p/*` with `match = { host = "a.example" }`
        endpoint = 'GET *.a.example:80/p' => write `GET /p` with
        endpoint = ['*.git/*', 'shop.Cart/Add', 'jobs/send', 'mail.send']
        endpoint = 'api/*' => write `/api/*`
        endpoint = 'v1/users/{id}' => write `/v1/users/{id}`
        endpoint = 'https://a.example/p' => every host
        endpoint = '/p?a=1' => every query
        count = { status = 401, endpoint = '/p?a=1' } => every query
        count = { status = 401, attributes.agent = 'a*secret' } => to `match`
        match.agent = '.*secret.*' => regular expression
        match = { user = 'auth0|*', host = 'www.*' }"#;
    assert_warnings("paths = 'normal'\n", table);
    let error = refused(&limits(r"endpoint = '^/api/v\d+/exports/.+'")).to_string();
    assert!(error.contains("`/api/{name}/exports/*`, which can match more paths"), "{error}");
}

#[test]
fn warns_of_values_that_the_node_never_reads() {
    let table = "match.agnet = '*bot*' => did you mean `agent`?
        key = '{country}' => has no source
        key = '{user}'; endpoint = '/users/{user}'
        key = '{route}:{id}'; endpoint = '/p/{id}'
        key = '{route}' => has no source
        key = '{id}'; endpoint = '/p/{id}'; attributes.id = '7' => fills only the key
        key = '{id}'; endpoint = '/p/{id}'; keys = 'Acme'
        match.key = ['Bearer secret*', 'secret*'] => scheme
        keys = ['a', 'basic secret'] => scheme
        [ban]; keys = ['Bearer secret', 'secret'] => scheme
        match = { key = 'bearer_*', agent = 'Basic *' }
        [ban]; keys = 'masked-3f9c01d27be4a658' => is a mask
        match.agent = ['OneBot', 'OtherBot'] => the whole agent
        match.agent = 'a|b' => regular expression
        match.agent.words = ['OneBot', 'secret\\ walker'] => (1 of 2 entries), but a backslash
        match.user.words = ['secret\\-team'] => but a backslash
        match.agent.words = ['secret/\\d'] => regular expression
        match.agent.words = ['secret$'] => regular expression
        match.agent.words = ['[Ss]ecret'] => regular expression
        match.agent.words = ['secret/[0-9]'] => regular expression
        match.agent.words = ['web walker', 'Reader [en]']
        match.user.words = ['SHOP\\ann', 'host$']
        match.query = '?secret=*' => `?`
        attributes.session = 'secret%3D' => decodes
        match.query = '*=100%'
        attributes.agent = '' => use `absent`
        override = [{ absent = 'key', deny = true }]
        absent = 'key'; key = '{ip}'
        endpoint = 'api/*' => write `/api/*`";
    assert_warnings(&format!("{REQUEST}{PER_ADDRESS}"), table);
}

#[test]
fn warns_of_more_attributes_than_a_forwarded_request_can_have() {
    let present = |count| format!("present = {:?}", Vec::from_iter(('a'..).take(count)));
    assert_warnings("[request]\n", &format!("{} => names 15", present(15)));
}

#[test]
fn warns_of_a_limit_that_a_lower_one_starves() {
    let table = r#"rate = '5/h' & lockout = '1h' => `count = { refusals = "a" }`
        rate = '5/h' & lockout = '1h'; count.refusals = 'a'
        rate = '9/h' & lockout = '1h'
        rate = '5/h' & override = [{ endpoint = '/admin', deny = true }]
        rate = '5/s' & rate = '100/h'
        rate = '5/h' & key = '{ip}'
        rate = '5/h'; shadow = true & lockout = '1h'
        rate = '5/h'; lockout = '1h' & lockout = '1d' => or drop it
        rate = '5/h'; unit = 'tokens' & unit = 'tokens'
        rate = '5/h'; endpoint = '/a/*' & endpoint = ['GET /a/{id}', '/a/b*'] => `a` denies first
        rate = '5/h'; endpoint = '/a/*' & endpoint = ['/a/b', '/c']
        rate = '5/h'; endpoint = '/a/{id}' & endpoint = '/a/*'
        rate = '5/h'; endpoint = 'GET /a' & endpoint = '/a'
        rate = '5/h'; ips = '10.0.0.0/8' & ips = '10.1.0.0/16' => `a` denies first
        rate = '5/h'; ips = '10.0.0.0/16' & ips = '10.0.0.0/8'
        rate = '5/h'; override = [{ keys = 'k', unlimited = true }] & lockout = '1h'
        rate = '5/h'; override = [{ keys = 'k', rate = '1/s' }] & override = [{ keys = 'k', unlimited = true }] => `a` denies first
        rate = '5/h'; count.status = 401 & count.status = 401 => `a` denies first
        rate = '5/h'; count.status = 401 & count.status = 404"#;
    assert_warnings("", table);
}

#[test]
fn a_limit_that_is_called_starved_denies_nothing_in_a_flood() {
    let mut quotas = Vec::new();
    for (count, seconds) in [(2, 1), (3, 1), (5, 2), (7, 2), (13, 3)] {
        quotas.push(format!("rate = '{count}/{seconds}s'"));
        let windows = ["fixed-window", "sliding-window", "sliding-log"];
        quotas.extend(
            windows.map(|it| format!("algorithm = '{it}'; limit = '{count} per {seconds}s'")),
        );
    }
    let pairs = quotas.iter().flat_map(|a| quotas.iter().map(move |b| format!("{a} & {b}")));
    let mut starved = 0;
    for pair in pairs {
        let config = accepted(&limits(&pair));
        if !config.warnings.concat().starts_with("the limit `b` is never exceeded") {
            continue;
        }
        starved += 1;
        let when_full = WhenFull::Deny;
        let store = StoreConfig::new(1 << 20, [5; 16]).with_when_full(when_full);
        let limiter = Limiter::new(config.plan, store);
        // The flood begins just before all windows end.
        for tick in 290..700 {
            limiter.decide(tick * 20_000_000, &Request::check(b"", b"k")).unwrap();
        }
        assert_eq!(limiter.counts().rules[1].denied, 0, "{pair}");
    }
    assert!(starved > 30, "{starved}");
}

#[test]
fn warns_of_a_count_that_is_unlikely_to_work() {
    let table = "shadow = true & shadow = true; count.refusals = 'a' => is a shadow limit
        lockout = '1h' & count.refusals = 'a' => drop `lockout`
        lockout = '1s' & count.refusals = 'a'
        count.status = 401; lockout = ['1m', '1h'] => with `400s` or more
        count.status = 401; lockout = ['400s', '1h']
        lockout = ['1m', '1h']";
    assert_warnings("", table);
}

#[test]
fn warns_of_a_caller_who_escapes_all_limits() {
    let table = "present = 'key' => `header:authorization`
        missing = 'deny' => `header:authorization`
        key = '{ip}:{agent}'; present = 'agent' => `header:user-agent`
        key = '*'; match.agent = '*bot*' => `header:user-agent`
        key = '{ip}'; absent = 'session' => `cookie:sid`
        key = '{ip}'; absent = 'session' & key = '{ip}'; present = 'session'
        key = '{ip}'; absent = 'key' & key = '{key}' => escapes
        key = '{ip}'; absent = 'user' & key = '{user}'
        key = '{ip}'; match.query = '*page=*'
        key = '{ip}'; override = [{ attributes.agent = 'Friend', unlimited = true }] => escapes
        key = '{ip}'; override = [{ match.agent = '*bot*', ips = '::1', unlimited = true }]
        key = '{ip}'; override = [{ match.agent = '*bot*', rate = '1/s' }]
        key = '{ip}'; override = [{ name = 'o', attributes.session = 'secret', unlimited = true }]
        present = 'key' & key = '{ip}'; shadow = true => escapes
        present = 'key' & key = '{ip}'; endpoint = '/login' => escapes
        present = 'key' & key = '{ip}'; count.status = 404 => escapes
        present = 'key' & key = '{ip}'; count.status = 401
        key = '{agent}'; present = 'agent' & key = '{ip}'; count.status = 401 => escapes
        key = '{ip}'; override = [{ name = 'o', attributes.session = 'true', unlimited = true }] => escapes
        endpoint = 'POST /api/{id}' & key = '{ip}'; endpoint = '/api/*'
        present = 'key'; endpoint = ['/a', '/b'] & key = '{ip}'; endpoint = '/a' => escapes
        deny = true; override = [{ name = 'o', keys = 'secret', rate = '1/s' }]";
    assert_warnings(REQUEST, table);
    let allowed = "key = '{ip}'; [allow]; keys = 'Friend' => any caller can send";
    assert_warnings("request.key = 'header:User-Agent'\n", allowed);
    let cured = table.lines().filter_map(|line| Some(line.split_once(" => ")?.0));
    assert_warnings(&format!("{REQUEST}{PER_ADDRESS}"), &Vec::from_iter(cured).join("\n"));
    let table = "key = '{ip}'; present = 'session'\nkey = '{session}' => escapes";
    assert_warnings(&format!("unmatched = 'deny'\n{REQUEST}"), table);
}

#[test]
fn a_huge_file_gets_few_warnings_and_only_some_comparisons() {
    let limit = |at| format!("[[limit]]\nname = 'l{at}'\nrate = '9/h'\n");
    let file = String::from_iter((0..1_000).map(limit)) + &limits("rate = '1/h'");
    assert_eq!(
        accepted(&file).warnings[WARNINGS_MAX..],
        ["479 more warnings about rules without effect"]
    );
}

#[test]
fn a_limit_with_count_gets_no_advice_about_shares() {
    let file = |count: &str| {
        let limit = limits(&format!("key = '{{ip}}'; rate = '1000/s'; burst = 2; {count}"));
        accepted(&format!("{REQUEST}{limit}[cluster]\n{}", CLUSTER_LINES.join("\n")))
    };
    assert_eq!(file("").warnings.len(), 1);
    let config = file("count.status = 401; status = 403");
    assert_eq!(config.warnings, [""; 0]);
    let text = explain(&config, None).unwrap();
    for words in ["the cookie `sid`", "the status 401", "403 to", "the whole count"] {
        assert!(text.contains(words), "{text}");
    }
    for words in ["proven:", "partition quota", "at once", "warning:"] {
        assert!(!text.contains(words), "{text}");
    }
}

#[test]
fn warns_of_an_entry_that_may_have_a_scheme() {
    let table = "match.key = 'bearer *' => if that is a scheme
        keys = 'Token secret' => if that is a scheme
        [ban]; keys = 'Basic secret' => if that is a scheme
        keys = ['Bearer secret', 'secret', 'Ann Smith']
        key = '{tenant}'; keys = ['Bearer secret', 'Token secret']";
    assert_warnings("", table);
}

#[test]
fn an_entry_with_a_scheme_is_an_error_except_in_the_limits_that_a_node_has_written() {
    for settings in [
        "keys = ['a', 'Bearer secret']",
        "match.key = 'Bearer secret*'",
        "override = [{ keys = 'Api-Key secret-of-16-bytes', deny = true }]",
        "count = { status = 401, keys = 'Bearer secret' }",
        "[allow]; keys = 'Bearer secret'",
        "[allow]; keys = 'secret'; [ban]; keys = 'Bearer secret'",
    ] {
        let text = limits(settings);
        let (line, message) = only_error(&text);
        assert!(line == Some(text.lines().count()) && message.contains("write only KEY"), "{text}");
        assert!(!refused(&text).to_string().contains("secret"), "{text}");
        parse_written(&text, Path::new("c"), &node("a")).unwrap();
    }
}

#[test]
fn warns_of_two_queues_of_which_only_one_is_exact() {
    let queue = "algorithm = 'leaky-bucket'; queue = true; rate = '9/s'; burst = 90";
    for (settings, warns) in [
        ("Q; exact = true & Q", true),
        ("Q & Q", false),
        ("Q; exact = true & Q; exact = true", false),
        ("Q; exact = true; endpoint = '/a' & Q; endpoint = '/b'", false),
        ("Q; exact = true & Q; shadow = true", false),
    ] {
        let warnings = accepted(&limits(&settings.replace('Q', queue))).warnings.concat();
        assert_eq!(warnings.contains("set `exact = true` in both"), warns, "{settings}");
    }
}
