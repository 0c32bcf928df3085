//! Rules that can never apply. Each faulty file stands beside a similar one that some client can use.

use limiter::Request;

use super::lints::{PER_ADDRESS, REQUEST, limits};
use super::*;

/// In `table`, a line with ` => ` must get one error with those words, and any other line none.
#[track_caller]
pub(super) fn assert_errors(top: &str, table: &str) {
    let mut wrong = String::new();
    for line in table.lines() {
        let (text, words) = line.split_once(" => ").map_or((line, None), |(a, b)| (a, Some(b)));
        let errors = read(&format!("{top}{}", limits(text.trim()))).err();
        let is_right = match errors.as_ref().map(ConfigErrors::errors) {
            None => words.is_none(),
            Some([only]) => {
                let message = only.message();
                words.is_some_and(|it| message.contains(it))
                    && only.line().is_some()
                    && !message.contains("secret")
            }
            Some(_) => false,
        };
        if !is_right {
            wrong += &format!("{line}\n{errors:?}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

/// Reads `text`, in which every list's file has `content`.
pub(super) fn with_list(text: &str, content: &str) -> Result<Config, ConfigErrors> {
    let text = text.replace("LIST", "{ file = 'list.txt' }");
    parse_with_lists(text.as_bytes(), Path::new("c.toml"), &node("a"), &mut |_| Ok(content.into()))
}

#[test]
fn refuses_a_count_that_can_count_nothing() {
    let table = "shadow = true & count.refusals = 'a' => is a shadow limit
        shadow = true & count.refusals = 'a'; shadow = true
        deny = true; endpoint = '/secret' & count.refusals = 'a' => has no quota
        deny = true; override = [{ keys = 'k', rate = '1/s' }] & count.refusals = 'a'
        endpoint = '/x' & endpoint = '/secret'; count.refusals = 'a' => other requests
        endpoint = '/x' & endpoint = ['/x', '/y']; count.refusals = 'a'
        endpoint = '/api/*'; count = { status = 401, endpoint = 'POST /secret' } => never counts
        endpoint = 'GET *'; count = { status = 401, endpoint = 'POST /login' } => never counts
        endpoint = 'GET /A/'; count = { status = 401, endpoint = 'HEAD /a' }
        endpoint = '/a%3Ab'; count = { status = 401, endpoint = '/a:b' }
        endpoint = '/api/*'; count = { status = 404, endpoint = '*.php' }
        absent = 'user'; count = { status = 401, match.user = 'secret*' } => never counts
        ips = '10.0.0.0/8'; count = { status = 401, ips = '::1' } => never counts
        keys = 'a'; count = { status = 401, keys = 'secret' } => no value of `key`
        keys = 'a'; count = { status = 401, keys = ['a', 'b'] }
        count = { status = 404, endpoint = '/secret/b' }; override = [{ endpoint = '/secret/*', unlimited = true }] => override 1 takes all
        count.status = 404; override = [{ endpoint = '*.png', unlimited = true }]";
    assert_errors("", table);
}

#[test]
fn refuses_an_override_that_never_decides() {
    let table = "endpoint = ['/a', '*.js']; override = [{ endpoint = '/secret*.css', deny = true }] => override 1 of the limit `a` never decides
        match.host = '*.example'; override = [{ attributes.host = 'secret', deny = true }] => never decides
        override = [{ match.a = '*c*', deny = true }, { match.a = 'secret*', unlimited = true }] => override 2 of the limit `a` never decides: override 1
        override = [{ match.a = 'secret*', unlimited = true }, { match.a = '*c*', deny = true }]
        override = [{ match.a = '*c*', deny = true }, { attributes.a = 'c', unlimited = true }]
        override = [{ endpoint = ['/a', '/secret'], deny = true }, { endpoint = '/secret', rate = '1/s' }] => comes first
        override = [{ endpoint = ['/a', '/b*'], deny = true }, { endpoint = '/b', rate = '1/s' }]
        match.key = 'a*'; override = [{ attributes.key = 'b', deny = true }]";
    assert_errors("", table);
}

#[test]
fn refuses_conditions_that_no_check_meets() {
    let present = format!("present = {:?}", Vec::from_iter(('a'..).take(16)));
    let table = format!(
        "key = '{{user}}'; absent = 'user' => never counts
        key = '{{user}}'; absent = 'user'; missing = 'deny'
        absent = 'key'; key = '{{ip}}' => the address stands in
        match.a = 'x*'; attributes.a = 'secret' => no value of `a`
        match.a = 'x*'; attributes.a = 'Xy'
        match.key = 'x*'; keys = ['secret', 'b'] => no value of `key`
        match.key = 'x*'; keys = ['Xy', 'b']
        {present}
        {present}; key = '{{z}}' => needs 17
        {present}; key = '{{z}}'; deny = true"
    );
    assert_errors("", &table);
    let table = "absent = 'key' => never counts
        override = [{ absent = 'key', rate = '1/h' }] => never counts
        override = [{ absent = 'key', deny = true }]
        absent = 'key'; key = '{ip}'";
    assert_errors(&format!("{REQUEST}{PER_ADDRESS}"), table);
}

#[test]
fn a_rule_that_only_a_list_makes_dead_gets_a_warning_and_can_be_written_out() {
    for (rules, content) in [
        ("endpoint = LIST; count = { status = 401, endpoint = '/login' }", "/a\n/b\n"),
        ("endpoint = '/a/*'; override = [{ endpoint = LIST, deny = true }]", "/b\n/c\n"),
        ("endpoint = '/a/*'; override = [{ endpoint = LIST, deny = true }]", "/b\n"),
        ("endpoint = LIST; override = [{ endpoint = '/a', deny = true }]", "/b\n"),
        (
            "override = [{ endpoint = LIST, deny = true }, { endpoint = '/b', rate = '1/s' }]",
            "/b\n",
        ),
        ("ips = '10.0.0.0/8'; count = { status = 401, ips = LIST }", "192.0.2.1\n"),
        ("match.a = LIST; attributes.a = 'x'", "y\n"),
        ("match.a.words = LIST; attributes.a = 'x'", "y\n"),
        ("override = [{ match.a = LIST, deny = true }, { match.a = 'x', rate = '1/s' }]", "x*\n"),
        ("override = [{ match.a = '*i*', deny = true }, { match.a = LIST, rate = '1/s' }]", "i\n"),
    ] {
        let config = with_list(&limits(rules), content).unwrap_or_else(|it| panic!("{it}"));
        assert_eq!(config.warnings.len(), 1, "{rules}: {:?}", config.warnings);
        accepted(&write_limits(&config.plan));
    }
}

#[test]
fn a_list_does_not_excuse_a_rule_that_is_dead_with_any_content() {
    for rules in [
        "ips = LIST; key = '{user}'; absent = 'user'",
        "ips = LIST; endpoint = '/a'; count = { status = 401, endpoint = '/b' }",
        "override = [{ match.a = LIST, deny = true }, { name = 'o', match.a = LIST, rate = '1/s' }]",
    ] {
        let errors = with_list(&limits(rules), "192.0.2.1\n").expect_err(rules).to_string();
        assert!(errors.contains(" never "), "{errors}");
    }
}

#[test]
fn a_share_that_makes_two_quotas_equal_changes_no_verdict() {
    let window = |count| format!("algorithm = 'fixed-window', limit = '{count} per 1h'");
    let overrides =
        format!("{{ match.a = '*c*', {} }}, {{ match.a = 'c*', {} }}", window(10), window(11));
    let rules = limits(&format!("override = [{overrides}]"));
    let file = format!("{rules}[cluster]\n{}\nshare = '1 of 2'", CLUSTER_LINES.join("\n"));
    assert!(refused(&file).to_string().contains("never decides"), "{}", refused(&file));
}

#[test]
fn no_check_reaches_an_override_that_is_called_dead() {
    let endpoints = ["'/a'", "['/a', '/b']", "['GET /a/', '*.js']", "'/A*'", "['/a%3A', '/c']"];
    let endpoints = endpoints.into_iter().chain(["['/{id}', '/a:']", "'POST *'"]);
    let mut conditions = Vec::from_iter(endpoints.map(|it| format!("endpoint = {it}")));
    let values = ["match.a = 'x*'", "match.a = '*y'", "match.a = 'xy'", "match.a.words = ['x']"];
    let others = ["attributes.a = 'Xy'", "attributes.a = 'z'", "present = 'a'", "absent = 'a'"];
    conditions.extend(values.into_iter().chain(others).map(String::from));
    let paths = ["/a", "/a/", "/A", "/b", "/c", "/a.js", "/A.js", "/a%3A", "/a:"];
    let sent = ["", "GET ", "HEAD ", "POST "].map(|method| paths.map(|it| format!("{method}{it}")));
    let pairs = conditions.iter().flat_map(|a| conditions.iter().map(move |b| (a, b)));
    let files = pairs.flat_map(|(a, b)| {
        let last = format!("{{ name = 'o', {b}, rate = '1/s' }}");
        [
            format!("{a}; override = [{last}]"),
            format!("override = [{{ {a}, deny = true }}, {last}]"),
        ]
    });
    let mut dead = 0;
    for file in files.map(|it| limits(&it)).filter(|it| read(it).is_err()) {
        // The limiter itself refuses the others.
        let Ok(Config { plan, .. }) = parse_written(&file, Path::new("c"), &node("a")) else {
            continue;
        };
        dead += 1;
        for endpoint in sent.iter().flatten() {
            for value in ["", "x", "xy", "Xy", "x y", "y", "z"] {
                let strict = Request::check(endpoint.as_bytes(), b"k")
                    .with_attribute(b"a", value.as_bytes());
                for request in [strict.clone().with_attribute(b"path-ignores", b"all"), strict] {
                    let decider = plan.deciding_in(0, &request).map(limiter::internals::Rule::name);
                    assert_ne!(decider, Some("a/o"), "{endpoint} with `{value}`:\n{file}");
                }
            }
        }
    }
    assert!(dead > 15, "{dead}");
}

#[test]
fn refuses_keys_that_the_other_conditions_exclude() {
    let table = "key = '{endpoint}'; endpoint = '/a'; override = [{ keys = 'GET /secret', deny = true }] => override 1 of the limit `a` selects no request
        key = '{endpoint}'; endpoint = '/a'; override = [{ keys = ['GET /b', 'GET /A/'], deny = true }]
        key = '{endpoint}'; endpoint = 'PUT /a'; keys = 'GET /a' => no value of `endpoint`
        key = '{endpoint}'; endpoint = 'PUT /a'; keys = 'POST /a'
        key = '{endpoint}'; endpoint = 'HEAD /a/{id}'; keys = 'GET /a/7'
        key = '{endpoint}'; endpoint = 'REPORT /a'; keys = 'OTHER /a'
        key = '{endpoint}'; endpoint = 'send*'; keys = 'send mail'
        key = '{endpoint}'; keys = 'GET /a'; override = [{ endpoint = '/b', deny = true }] => override 1
        key = '{endpoint}'; keys = 'GET /a'; count = { status = 401, endpoint = '/b' } => no value of `endpoint`
        key = '{ip}'; ips = '10.0.0.0/8'; override = [{ keys = '192.0.2.7', deny = true }] => no value of `ip`
        key = '{ip}'; ips = '10.0.0.0/8'; override = [{ keys = '::ffff:10.0.0.1', deny = true }]
        key = '{ip}'; ips = '2001:db8::2'; keys = '2001:db8::1'";
    assert_errors("", table);
}

#[test]
fn refuses_a_rule_whose_callers_are_all_allowed() {
    let top = "allow = { keys = ['secret', 'b'], ips = ['10.0.0.0/8', '2001:db8::1'] }\n\
               ban.keys = 'x'\n";
    let table = "keys = ['secret', 'b'] => `[allow]` has all callers in its `keys`
        keys = ['secret', 'c']
        keys = 'x'
        key = '{user}'; keys = 'secret'
        override = [{ keys = 'secret', deny = true }] => override 1 of the limit `a` never applies
        keys = ['b', 'c']; override = [{ keys = ['b', 'd'], deny = true }] => override 1
        count = { status = 401, keys = 'b' } => never applies
        override = [{ ips = '10.1.0.0/16', deny = true }] => in its `ips`
        override = [{ ips = '10.0.0.0/7', deny = true }]
        key = '{ip}'; keys = '10.0.0.1' => in its `keys`
        key = '{ip}'; keys = '2001:db8::1'";
    assert_errors(top, table);
    let listed = format!("allow.ips = LIST\n{}", limits("ips = '192.0.2.7'"));
    let warnings = with_list(&listed, "192.0.2.0/24\n").expect("a download decides").warnings;
    assert!(warnings.concat().contains("`[allow]` has all"), "{warnings:?}");
}

#[test]
fn a_rule_for_one_reading_of_a_path_needs_the_setting_paths() {
    let table = "override = [{ endpoint = '/secret%2Fb', unlimited = true }] => `paths = \"as-sent\"`
        override = [{ endpoint = ['/c', 'GET *;secret'], rate = '9/s' }] => match that path too
        override = [{ endpoint = ['/a%2Fb', '/a/b'], unlimited = true }]
        override = [{ endpoint = '/a;v=1', unlimited = true }, { endpoint = '/a', unlimited = true }]
        override = [{ endpoint = '/a;v=1', deny = true }]
        override = [{ endpoint = '/a%3Ab', unlimited = true }]
        endpoint = '/a;v=1'
        endpoint = ['/secret%c3%a9', '/c'] => lists an `endpoint`
        endpoint = ['/café', '/caf%C3%A9', '/c']
        override = [{ endpoint = ['//secret', '/c'], unlimited = true }] => add its normal form
        key = '{endpoint}'; override = [{ keys = 'GET /secret;id=1', deny = true }] => a path in `keys`
        key = '{endpoint}'; keys = ['GET /%7Esecret'] => a path in `keys`
        key = '{endpoint}'; keys = ['GET /p;id=1', 'GET /p']";
    let of_envoy = "attributes.path = '/secret%5Cb' => a path in `attributes`
        match.path = '*;secret*' => a path in `match`
        match.agent = '*(compatible;*'
        key = '{path}'; keys = '/secret;v=1' => a path in `keys`
        keys = '/O=Shop;CN=ann'; attributes.user = '/a//b'
        attributes.path = '/a/b'";
    let envoy = "listen.envoy = '127.0.0.1:7481'\n";
    let without_errors = |table: &str| {
        Vec::from_iter(table.lines().filter_map(|it| it.split(" => ").next())).join("\n")
    };
    assert_errors("", table);
    assert_errors(envoy, of_envoy);
    assert_errors("", &without_errors(of_envoy));
    for paths in ["normal", "as-sent"] {
        let both = without_errors(&format!("{table}\n{of_envoy}"));
        assert_errors(&format!("paths = '{paths}'\n{envoy}"), &both);
    }
}
