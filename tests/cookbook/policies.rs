//! The cookbook's whole policies serve honest callers, and stop abusers.

use std::time::Duration;

use limiter::WhenLate;

use crate::parse_config;
use crate::site::{Site, Visit, policy};

const API: &str = "policy-api";
const CRAWLERS: &str = "policy-crawlers";
const LOGIN: &str = "policy-login";
pub(crate) const ALL: [&str; 3] = [API, CRAWLERS, LOGIN];

const OFFICE: &str = "192.0.2.7";
const ELSEWHERE: &str = "198.51.100.7";
const STAFF: usize = 50;
const SECOND: Duration = Duration::from_secs(1);

/// A request from the office without a browser's headers.
fn script(line: &str, status: u16) -> Visit {
    Visit::new(OFFICE, line, status)
}

fn browser(line: &str, status: u16) -> Visit {
    script(line, status).with("Sec-Fetch-Site", "same-origin")
}

fn with_key(key: usize, line: &str, status: u16) -> Visit {
    script(line, status).with("Authorization", &format!("Bearer key-{key}"))
}

#[track_caller]
fn assert_office_is_served(site: &Site) {
    site.assert_serves(&script("GET /", 200));
    site.assert_serves(&browser("POST /login", 303));
    site.assert_serves(&with_key(0, "GET /v1/items", 200));
}

#[test]
fn no_policy_draws_a_warning_on_a_cluster() {
    let cluster = "[cluster]
        name = 'edge'
        listen = '0.0.0.0:7470'
        peers = ['10.0.0.1:7470', '10.0.0.2:7470', '10.0.0.3:7470']
        tls = { ca = 'ca.pem', cert = 'fleet.pem', key = 'fleet.key' }";
    for title in ALL {
        let config = parse_config(&[policy(title), cluster].concat()).expect(title);
        assert_eq!(config.warnings, [""; 0], "{title}");
    }
}

#[test]
fn no_invented_value_lifts_the_limit_per_address() {
    let disguised = |number| {
        Visit::new(&format!("2001:db8::{number:x}"), "GET /robots.txt", 200)
            .with("Authorization", &format!("Bearer {number}"))
            .with("Cookie", &format!("sid={number}"))
            .with("Sec-Fetch-Site", "none")
    };
    for site in ALL.map(Site::new) {
        assert_eq!(site.flood(3_010, disguised), (3_000, vec!["per-address"]));
        assert_office_is_served(&site);
    }
}

#[test]
fn the_first_401_of_basic_authentication_blocks_nobody() {
    let line = "GET /shop.git/info/refs";
    for site in ALL.map(Site::new) {
        for _ in 0..200 {
            site.assert_serves(&script(line, 401));
            site.assert_serves(&script(line, 200).with("Authorization", "Basic YW5uOnJpZ2h0"));
        }
        assert_office_is_served(&site);
    }
}

#[test]
fn missing_pictures_block_nobody() {
    for site in ALL.map(Site::new) {
        // A site that has left WordPress keeps such links, and feed readers follow them.
        for number in 0..300 {
            let line = format!("GET /wp-content/uploads/{number}.jpg");
            site.assert_serves(&browser(&line, 404));
            site.assert_serves(&script(&line, 404));
        }
        assert_office_is_served(&site);
    }
}

#[test]
fn retries_during_an_outage_block_nobody() {
    for mut site in ALL.map(Site::new) {
        // A bad deployment can also lose its routes or its permissions.
        for status in [500, 502, 503, 504, 404, 403] {
            for _ in 0..30 {
                site.assert_serves(&with_key(0, "GET /v1/items", status));
                site.flood(3, |_| browser("POST /login", status));
                site.wait(SECOND);
            }
        }
        // A client without back-off runs into the limits.
        assert_eq!(site.flood(4_000, |_| script("GET /", 502)).1, ["per-address"]);
        site.wait(SECOND);
        assert_office_is_served(&site);
    }
}

#[test]
fn an_office_starts_work_within_a_minute() {
    for mut site in ALL.map(Site::new) {
        for person in 0..STAFF {
            if person % 3 == 0 {
                site.assert_serves(&browser("POST /login", 401));
            }
            site.assert_serves(&browser("POST /login", 303));
            site.assert_serves(&browser("GET /search?q=news", 200));
            assert_eq!(site.flood(50, |_| with_key(person, "GET /v1/items", 200)), (50, vec![]));
            site.wait(SECOND);
        }
    }
}

#[test]
fn a_hostile_page_gets_no_visitor_blocked() {
    let foreign = |line, status| script(line, status).with("Sec-Fetch-Site", "cross-site");
    let form = foreign("POST /login", 401);
    let picture = foreign("GET /.env", 404);
    let picture_in_a_comment = browser("GET /.env", 404);
    let web_socket = script("GET /.env", 404).with("Origin", "https://hostile.example");
    for mut site in ALL.map(Site::new) {
        for _ in 0..60 {
            site.flood(1, |_| form.clone());
            site.wait(SECOND);
        }
        let traps = [&picture, &picture_in_a_comment, &web_socket];
        site.flood(300, |it| traps[it % 3].clone());
        assert_office_is_served(&site);
    }
}

#[test]
fn named_crawlers_share_one_rate_and_can_still_read_the_rules() {
    let site = Site::new(CRAWLERS);
    let agents = ["Mozilla/5.0 (compatible; GPTBot/1.2)", "claudebot", "CCBot/2.0", "Bytespider"];
    let crawl = |it: usize, line| {
        Visit::new(&format!("10.0.{it}.1"), line, 200).with("User-Agent", agents[it % 4])
    };
    assert_eq!(site.flood(200, |it| crawl(it, "GET /article")), (60, vec!["crawlers"]));
    site.assert_serves(&crawl(0, "GET /robots.txt"));
    site.assert_serves(&script("GET /article", 200).with("User-Agent", "Googlebot/2.1"));
}

#[test]
fn a_disguised_crawler_in_one_network_leaves_costly_pages_to_others() {
    let site = Site::new(CRAWLERS);
    let ipv4 = |it| Visit::new(&format!("10.0.0.{it}"), "GET /wiki/a/history", 200);
    let ipv6 = |it| Visit::new(&format!("2001:db8:0:{it}::1"), "GET /search?q=a", 200);
    assert_eq!(site.flood(250, ipv4), (120, vec!["costly-network"]));
    assert_eq!(site.flood(700, ipv6), (120, vec!["costly-network"]));
    site.assert_serves(&browser("GET /search", 200));
}

#[test]
fn a_swarm_closes_only_costly_pages_and_only_to_anonymous_visitors() {
    let site = Site::new(CRAWLERS);
    let swarm = |it| Visit::new(&format!("2001:db8:{it}::1"), "GET /search?q=a", 200);
    assert_eq!(site.flood(700, swarm), (600, vec!["costly-anonymous"]));
    site.assert_serves(&browser("GET /search", 200).with("Cookie", "theme=dark; sid=ann"));
    assert_office_is_served(&site);
}

#[test]
fn a_guesser_of_passwords_loses_only_the_login_and_for_longer_each_time() {
    let mut site = Site::new(LOGIN);
    let spellings = [
        "POST /login",
        "POST /login.json",
        "POST //%4cogin/",
        "POST /index.php/login;a=1",
        "POST /index.phplogin",
    ];
    for block_s in [900, 3_600] {
        for line in spellings.repeat(4) {
            site.assert_serves(&browser(line, 401));
            site.wait(SECOND);
        }
        assert_eq!(site.send(&browser("POST /login", 303)), Err(("failures", Some(block_s))));
        site.assert_serves(&browser("GET /account", 200));
        site.assert_serves(&Visit::new(ELSEWHERE, "POST /login", 303));
        site.wait(Duration::from_secs(block_s));
    }
}

#[test]
fn guesses_that_outrun_their_reports_are_bounded() {
    let site = Site::new(LOGIN);
    let guess = script("POST /login", 422);
    let tokens: Vec<_> = (0..500).filter_map(|_| site.check(&guess).ok()).collect();
    assert_eq!(tokens.len(), 20);
    for token in tokens {
        site.report(&guess, &token);
    }
    assert_eq!(site.send(&guess), Err(("failures", Some(900))));
}

#[test]
fn a_greedy_key_uses_up_only_its_own_calls() {
    let site = Site::new(API);
    assert_eq!(site.flood(700, |_| with_key(1, "GET /v1/items", 200)), (600, vec!["per-key"]));
    assert_office_is_served(&site);
}

#[test]
fn a_whole_office_can_refresh_its_expired_tokens() {
    for site in ALL.map(Site::new) {
        for person in 0..STAFF {
            assert_eq!(site.flood(8, |_| with_key(person, "GET /v1/items", 401)), (8, vec![]));
            site.assert_serves(&with_key(person, "POST /v1/refresh", 200));
        }
    }
}

#[test]
fn old_links_clones_and_seeks_block_nobody() {
    let seek = with_key(0, "GET /v1/files/film", 206).with_bytes(1_000_000_000);
    let visits =
        [script("GET /wp-login.php", 404), script("GET /shop/.git/objects/1a/2b", 404), seek];
    for site in ALL.map(Site::new) {
        assert_eq!(site.flood(300, |it| visits[it % 3].clone()), (300, vec![]));
        assert_office_is_served(&site);
    }
}

#[test]
fn costly_pages_count_on_each_of_their_routes() {
    let site = Site::new(CRAWLERS);
    let lines =
        ["GET /search/news", "POST /search", "GET /index.php/search", "GET /index.phpsearch"];
    assert_eq!(site.flood(200, |it| script(lines[it % 4], 200)), (120, vec!["costly-network"]));
    site.assert_serves(&script("GET /search.js", 200));
    site.assert_serves(&script("GET /index.php/Research", 200));
}

#[test]
fn costly_pages_count_in_each_format() {
    let paths = ["/search.html", "/search.json?q=a", "/a/history.html", "/a/history.json"];
    for path in paths {
        let line = format!("GET {path}");
        let site = Site::new(CRAWLERS);
        assert_eq!(
            site.flood(200, |_| script(&line, 200)),
            (120, vec!["costly-network"]),
            "{path}"
        );
        let swarm = |it| Visit::new(&format!("2001:db8:{it}::1"), &line, 200);
        assert_eq!(site.flood(700, swarm), (480, vec!["costly-anonymous"]), "{path}");
        for honest in ["/searchlight", "/search.3f9a.js", "/search.css", "/js/history.js"] {
            site.assert_serves(&script(&format!("GET {honest}"), 200));
        }
    }
}

/// One burst on every host would keep all visitors waiting for minutes.
#[test]
fn no_shared_bucket_of_the_costly_pages_passes_late() {
    let plan = parse_config(policy(CRAWLERS)).expect("a valid policy").plan;
    let leeway_of = |name| plan.rules().iter().find(|it| it.name() == name).expect(name).leeway();
    assert_eq!(leeway_of("costly-anonymous").when_late, WhenLate::Deny);
    assert_eq!(leeway_of("costly-network").when_late, WhenLate::Allow);
}

#[test]
fn a_scanner_loses_only_the_traps() {
    let site = Site::new(LOGIN);
    let probes = ["GET /.env", "GET /app/.git/config", "GET /%2eenv.bak"];
    assert_eq!(site.flood(100, |it| browser(probes[it % 3], 404)), (5, vec!["scanners"]));
    assert_office_is_served(&site);
}
