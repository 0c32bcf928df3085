//! An odd request is refused only if an enforced rule depends on its ambiguity.

use limiter::Reason;
use limiter::internals::Ambiguity;
use limiter::internals::Objection::{Enforced, Shadow};

use super::forwarded::{Site, limit};

/// `count` copies of `text`, with their numbers in place of `N`.
fn numbered(text: &str, count: usize) -> String {
    (0..count).map(|number| text.replace('N', &number.to_string())).collect()
}

#[test]
fn a_dot_is_one_more_reading() {
    let site = Site::new(&limit("l", "endpoint = ['/login', '/users/{id}']"));
    assert_eq!(site.served("GET /./login"), 3);
    for path in
        ["/login", "/%2e/login/.", "/.;a/login", "/.//host/login", "/./users/%2e", "//%75sers/."]
    {
        assert_eq!(site.served(&format!("GET {path}")), 0, "{path}");
    }
    for path in ["/repo/./libstdc%2b%2b.deb", "/search/.%2Fconfigure", "/bucket/./a//b%2Fc"] {
        assert_eq!(site.served(&format!("GET {path}")), 10, "{path}");
    }
}

/// A server may take only some of the steps. The seeded test has found such paths.
#[test]
fn a_partly_reduced_path_counts_and_is_not_exempt() {
    let limited = Site::new(&limit("l", "endpoint = '/users/{id}'"));
    let paths = ["/users/7", r"/users\a%2Fb", r"/users%2Fa\b", "//host/users/a%2Fb"];
    assert_eq!(paths.map(|it| limited.served(&format!("GET {it}"))), [3, 0, 0, 0]);
    for path in [r"//a\b/users/7", r"//host/users/a\b", r"/\host\users/7"] {
        assert_eq!(limited.served(&format!("GET {path}")), 0, "{path}");
    }
    let exempting =
        Site::new(&limit("l", "override = [{ endpoint = ['*.css', '/a'], unlimited = true }]"));
    assert_eq!(
        ["GET /", "GET //a.css", "GET /;b/a;.css"].map(|it| exempting.served(it)),
        [3, 0, 0]
    );
}

#[test]
fn a_parent_segment_matters_to_whatever_reads_the_path() {
    for reader in [
        "endpoint = '/login'",
        "key = '{endpoint}'",
        "count = { status = 401, endpoint = '/login' }",
        "override = [{ endpoint = '*.css', unlimited = true }]",
    ] {
        let enforced = Site::new(&limit("l", reader));
        assert_eq!(enforced.objection("GET /a/../b"), Some(Enforced(Ambiguity::Path)), "{reader}");
        let trial = Site::new(&(limit("all", "") + &limit("l", reader) + "shadow = true"));
        assert_eq!(trial.objection("GET /a/../b"), Some(Shadow(Ambiguity::Path)), "{reader}");
        assert_eq!(trial.served("GET /a/../b"), 2, "{reader}");
    }
    let listing = Site::new(&format!("unmatched = 'deny'\n{}", limit("l", "")));
    assert_eq!(listing.objection("GET /a/../b"), Some(Enforced(Ambiguity::Path)));
    for settings in ["", "endpoint = 'GET *'", "endpoint = '/*'"] {
        assert_eq!(Site::new(&limit("l", settings)).served("GET /../b"), 3, "{settings}");
    }
}

#[test]
fn shadow_mode_serves_what_enforcement_refuses_and_says_so() {
    let wide = numbered(&limit("lN", "present = ['aN']"), 16);
    let file = format!("request.key = 'query:k'\n{}{wide}", limit("l", "missing = 'deny'"));
    let enforced = Site::new(&file);
    let trial = Site::new(&file.replace("rate =", "shadow = true\nrate ="));
    for (request, ambiguity) in [
        ("GET /a%00", Ambiguity::Target),
        ("GET /a#b", Ambiguity::Target),
        ("GET /a/..;/b", Ambiguity::Target),
        ("GET /../a|cost:many", Ambiguity::Cost),
        ("GET /?k=a&k=b", Ambiguity::TwoKeys),
        (&format!("GET /{}", numbered("|attr.aN:x", 16)), Ambiguity::TooManyAttributes),
    ] {
        assert_eq!(enforced.objection(request), Some(Enforced(ambiguity)), "{request}");
        assert_eq!(trial.objection(request), Some(Shadow(ambiguity)), "{request}");
        assert_eq!(trial.served(request), 10, "{request}");
    }
}

#[test]
fn no_ambiguity_hides_a_ban_or_gains_an_exemption() {
    let file = "request.key = 'query:k'\nban.keys = ['bad']\nallow.keys = ['vip']\n";
    let enforced = Site::new(&(file.to_owned() + &limit("l", "endpoint = '/b'\nmissing = 'deny'")));
    let trial = Site::new(&(file.to_owned() + &limit("l", "shadow = true")));
    let many = format!("/b?{}", numbered("k=N&", 500));
    for target in ["/a/../b?k=bad", "/%00?k=bad", "/?k=bad#x", &format!("{many}k=bad")] {
        let (verdict, _) = trial.check(&format!("GET {target}")).unwrap();
        assert_eq!(verdict.reason, Reason::Banned, "{target}");
    }
    assert_eq!(trial.served(&format!("GET {many}")), 10);
    assert_eq!(enforced.served("GET /a/../b?k=vip"), 10);
    for target in ["/b#?k=vip", &many.replace('?', "?k=vip&")] {
        assert!(enforced.check(&format!("GET {target}")).is_err(), "{target}");
    }
}

#[test]
fn ticked_filters_count_once_however_many_they_are() {
    let sources = numbered("request.attributes.fN = 'query:fN'\n", 8);
    let query = numbered("fN[]=red&fN[]=blue&", 8) + &numbered("f0[]=N&", 500);
    for condition in ["present = ['fN']", "match.fN = 'bl*'", "attributes.fN = 'blue'"] {
        let site = Site::new(&(sources.clone() + &numbered(&limit("lN", condition), 8)));
        assert_eq!(site.served(&format!("GET /?{query}")), 3, "{condition}");
        assert_eq!(site.allowed()[..8], [3; 8], "{condition}");
    }
}

#[test]
fn an_override_may_name_all_filters() {
    let sources = numbered("request.attributes.fN = 'query:fN'\n", 8);
    let names = numbered("'fN',", 8);
    for (settings, served) in [("unlimited = true, absent", 3), ("rate = '2/h', present", 2)] {
        let exception = format!("override = [{{ {settings} = [{names}] }}]");
        let site = Site::new(&(sources.clone() + &limit("l", &exception)));
        assert_eq!(site.served(&format!("GET /?{}", numbered("fN[]=a&", 8))), served, "{settings}");
    }
}

#[test]
fn the_search_for_equal_values_is_bounded() {
    let limits = numbered(&limit("lN", "attributes.f = 'N'"), 32);
    let site = Site::new(&format!("request.attributes.f = 'query:f'\n{limits}"));
    let objection = |text, count| site.objection(&format!("GET /?{}", numbered(text, count)));
    let refusal = Some(Enforced(Ambiguity::TooManyValues));
    assert_eq!([objection("f=N&", 16), objection("f=N&", 17)], [None, refusal]);
    assert_eq!([objection("f=xN&", 512), objection("f=xN&", 513)], [None, refusal]);
}

#[test]
fn shadow_limits_take_no_place_in_the_token_from_an_enforced_one() {
    let trials = numbered(&limit("lN", "count.status = 404\nshadow = true"), 32);
    let site = Site::new(&(trials + &limit("enforced", "count.status = 404")));
    assert_eq!(site.objection("GET /"), Some(Shadow(Ambiguity::TooManyValues)));
    assert_eq!(site.answered("GET /", 404), 3);
}

/// A `POST` with `X-HTTP-Method-Override: DELETE` passed ten times under a limit of three.
#[test]
fn an_override_of_the_method_counts_once_and_lifts_nothing() {
    let overridden = "POST /a|x-http-method-override:DELETE";
    for settings in [
        "endpoint = 'DELETE /a'",
        "endpoint = 'POST /a'",
        "endpoint = ['POST /a', 'DELETE /a']",
        "key = '{ip} {endpoint}'",
        "[[limit.override]]\nendpoint = 'DELETE /a'\nunlimited = true",
        "[[limit.override]]\nendpoint = 'POST /a'\nunlimited = true",
        "[[limit.override]]\nendpoint = 'DELETE /a'\nrate = '9/min'",
    ] {
        let site = Site::new(&limit("l", settings));
        assert_eq!(
            [overridden, "POST /a?_method=delete"].map(|it| site.served(it)),
            [3, 0],
            "{settings}"
        );
    }
    let per_endpoint = Site::new(&limit("l", "key = '{endpoint}'"));
    assert_eq!(["POST /a", overridden].map(|it| per_endpoint.served(it)), [3, 0]);
}

#[test]
fn only_a_requests_own_method_must_be_listed() {
    let site = Site::new(&format!("unmatched = 'deny'\n{}", limit("l", "endpoint = 'POST /a'")));
    assert_eq!(["PUT /a?_method=POST", "POST /a?_method=PUT"].map(|it| site.served(it)), [0, 3]);
}
