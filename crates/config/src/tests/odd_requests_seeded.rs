//! Generates rules and odd requests, and holds the node to models of what applications make of them.
//! The models share no code with the product.

use compact::SortedSet;
use rng::Rng;

use super::forwarded::Site;

const SEEDS: u64 = 200;
const PATHS_PER_SEED: usize = 200;

/// A pattern, and a plain path that it matches.
const HANDLERS: [(&str, &str); 6] = [
    ("/login", "/login"),
    ("/api/login", "/api/login"),
    ("/users/{id}", "/users/7"),
    ("/users/{id}/keys", "/users/7/keys"),
    ("/static/*", "/static/a"),
    ("*.css", "/theme/a.css"),
];
/// What apt, S3 clients, npm and browsers send. No pattern matches them.
const HONEST: [&str; 6] = [
    "/repo/./Packages",
    "/repo/./g%2b%2b_1%7e2.deb",
    "/bucket/./a//b",
    "/search/.%2Fconfigure",
    "/@scope%2fname",
    "/compare/v1..v2;jsessionid=1",
];

type Step = fn(&str) -> String;

/// The steps that kinds of servers take before they match a path.
const ROUTERS: [(&str, &[Step]); 11] = [
    ("literal", &[]),
    ("two URL parsers", &[cut_fragment, turn_backslashes, drop_host, resolve_dots, drop_host]),
    ("URI parser", &[cut_fragment, drop_host]),
    ("ignores case", &[cut_fragment, str::to_lowercase]),
    ("decodes", &[cut_fragment, decode]),
    ("merges and decodes", &[merge_slashes, decode_unreserved]),
    ("resolves before it decodes", &[merge_slashes, resolve_dots, decode]),
    ("file server", &[cut_fragment, decode, cut_nul, merge_slashes, resolve_dots]),
    ("servlet container", &[drop_parameters, decode, merge_slashes, resolve_dots]),
    (
        "container behind a proxy",
        &[decode, merge_slashes, resolve_dots, drop_parameters, resolve_dots],
    ),
    ("URL parser", &[cut_fragment, turn_backslashes, drop_host, decode_unreserved, resolve_dots]),
];

fn before(path: &str, end: char) -> String {
    path.split(end).next().unwrap().into()
}

fn cut_fragment(path: &str) -> String {
    before(path, '#')
}

fn cut_nul(path: &str) -> String {
    before(path, '\0')
}

fn decode_unreserved(path: &str) -> String {
    path.replace("%2e", ".").replace("%73", "s").replace("%6c", "l")
}

fn decode(path: &str) -> String {
    decode_unreserved(path).replace("%2F", "/").replace("%3b", ";").replace("%00", "\0")
}

fn turn_backslashes(path: &str) -> String {
    path.replace('\\', "/")
}

fn merge_slashes(path: &str) -> String {
    if path.contains("//") { merge_slashes(&path.replace("//", "/")) } else { path.into() }
}

fn drop_parameters(path: &str) -> String {
    path.split('/').map(|segment| before(segment, ';')).collect::<Vec<_>>().join("/")
}

fn drop_host(path: &str) -> String {
    if !path.starts_with("//") {
        return path.into();
    }
    format!("/{}", path.trim_start_matches('/').split_once('/').unwrap_or_default().1)
}

/// RFC 3986, 5.2.4.
fn resolve_dots(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        kept.push("");
    }
    format!("/{}", kept.join("/"))
}

fn matches(pattern: &str, path: &str) -> bool {
    if let Some((prefix, suffix)) = pattern.split_once('*') {
        return path.starts_with(prefix) && path.ends_with(suffix);
    }
    let path = path.strip_suffix('/').unwrap_or(path);
    let mut pairs = pattern.split('/').zip(path.split('/'));
    pattern.split('/').count() == path.split('/').count()
        && pairs.all(|(wanted, found)| wanted == found || (wanted == "{id}" && !found.is_empty()))
}

/// Respells a plain path in up to four places.
fn odd_path(rng: &mut Rng) -> String {
    const SLASHES: [&str; 17] = [
        "/./",
        "/./",
        "/%2e/",
        "/.;a/",
        "/.%2F",
        "//",
        "%2F",
        "\\",
        ";a/",
        "%3ba/",
        "//host/",
        "/static/",
        "/static/../",
        "/a/%2e./",
        "/a/..;/",
        "/a%2F..%2F",
        "/a//../",
    ];
    const ENDS: [&str; 9] = ["/", "/.", "/%2e", "/..", ";.css", "#.css", "%00.css", "%2F.", ";a"];
    const LETTERS: [(&str, &str); 5] =
        [("s", "%73"), ("l", "%6c"), ("i", "I"), ("/7", "/."), ("/7", "/%2e")];
    let mut path = rng.one_of(&HANDLERS).1.to_owned();
    for _ in 0..rng.between(1, 4) {
        match rng.below(4) {
            0 => path.push_str(rng.one_of(&ENDS)),
            1 => {
                let (plain, odd) = rng.one_of(&LETTERS);
                path = path.replacen(plain, odd, 1);
            }
            _ => {
                let slashes: Vec<_> = path.match_indices('/').map(|(at, _)| at).collect();
                let at = rng.one_of(&slashes);
                path.replace_range(at..=at, rng.one_of(&SLASHES));
            }
        }
        if !path.starts_with('/') {
            path.insert(0, '/');
        }
    }
    path
}

/// Each way to limit some handlers, and whether the `PATTERNS` name the others instead.
const FORMS: [(&str, bool); 4] = [
    ("rate = '1/h'\nendpoint = PATTERNS", false),
    ("rate = '9999/h'\noverride = [{ endpoint = PATTERNS, rate = '1/h' }]", false),
    ("rate = '1/h'\ncount = { status = 401, endpoint = PATTERNS }", false),
    ("rate = '1/h'\noverride = [{ endpoint = PATTERNS, unlimited = true }]", true),
];

#[test]
fn no_spelling_reaches_a_limited_handler_uncounted() {
    let mut counted_with_dots = 0;
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let handlers: SortedSet<_> = (0..2).map(|_| rng.one_of(&HANDLERS)).collect();
        let (patterns, plain_paths): (Vec<_>, Vec<_>) = handlers.into_iter().unzip();
        let (form, exempts) = rng.one_of(&FORMS);
        let file = format!(
            "[[limit]]\nname = 'l'\n{}\n",
            form.replace("PATTERNS", &format!("{patterns:?}"))
        );
        let site = Site::new(&file);
        let trial = Site::new(&format!("{file}shadow = true"));
        // The limit is spent after this, so it denies a request that it counts, or wants a report.
        site.served(&format!("GET {}", if exempts { "/" } else { plain_paths[0] }));
        let is_free = |path: &str| {
            let (verdict, token) = site.check(&format!("GET {path}")).ok()?;
            Some(verdict.allowed && token.is_empty())
        };
        for path in if exempts { &plain_paths[..] } else { &HONEST } {
            assert_eq!(is_free(path), Some(true), "seed {seed}: {path}\n{file}");
        }
        for _ in 0..PATHS_PER_SEED {
            let path = odd_path(&mut rng);
            let outcome = is_free(&path);
            for (name, steps) in ROUTERS {
                let routed = steps.iter().fold(path.clone(), |path, step| step(&path));
                let is_limited = patterns.iter().any(|it| matches(it, &routed)) != exempts;
                assert!(
                    !is_limited || outcome != Some(true),
                    "seed {seed}: `{name}` takes {path} for {routed}\n{file}"
                );
            }
            let foretold = trial.objection(&format!("GET {path}")).map(|it| it.is_shadow());
            assert_eq!(foretold, outcome.is_none().then_some(true), "seed {seed}: {path}");
            counted_with_dots += u64::from(outcome == Some(false) && path.contains("/./"));
        }
    }
    assert!(counted_with_dots > SEEDS, "refusing everything would pass the other assertions");
}

fn condition(rng: &mut Rng, name: &str) -> String {
    let forms = ["present = ['N']", "absent = ['N']", "match.N = 'V*'", "attributes.N = 'V'"];
    rng.one_of(&forms).replace('N', name).replace('V', rng.one_of(&["a", "b", "ab"]))
}

/// The rules that have allowed any of `requests`, and whether a report was wanted. `None` means that
/// a request was denied.
fn effect(file: &str, requests: &[String]) -> Option<(Vec<bool>, bool)> {
    let site = Site::new(file);
    let mut wants_report = false;
    for request in requests {
        let (verdict, token) = site.check(request).unwrap();
        if !verdict.allowed {
            return None;
        }
        wants_report |= !token.is_empty();
    }
    Some((site.allowed().iter().map(|count| *count > 0).collect(), wants_report))
}

#[test]
fn repeated_values_select_the_rules_of_all_their_combinations() {
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let mut file = format!(
            "unmatched = '{}'\nrequest.attributes = {{ x = 'query:x', y = 'query:y' }}\n",
            rng.one_of(&["allow", "allow", "deny"])
        );
        for name in ["one", "two"] {
            let [own, other] =
                rng.one_of(&[["x", "y"], ["y", "x"]]).map(|it| condition(&mut rng, it));
            let more = rng.one_of(&[
                "",
                "override = [{ C, rate = '98/h' }]",
                "count = { C, status = 401 }",
            ]);
            file += &format!(
                "[[limit]]\nname = '{name}'\nrate = '99/h'\n{own}\n{}\n",
                more.replace('C', &other)
            );
        }
        // Five values of each make more combinations than the node tries.
        let [xs, ys] = ["x", "y"].map(|name| {
            let mut values = vec!["", "a", "b", "ab", "ba", "c", "d", "e"];
            [(); 5].map(|()| format!("{name}={}", values.swap_remove(rng.index(values.len()))))
        });
        let together = format!("GET /?{}&{}", xs.join("&"), ys.join("&"));
        let apart: Vec<_> =
            xs.iter().flat_map(|x| ys.iter().map(move |y| format!("GET /?{x}&{y}"))).collect();
        assert_eq!(effect(&file, &[together]), effect(&file, &apart), "seed {seed}:\n{file}");
    }
}
