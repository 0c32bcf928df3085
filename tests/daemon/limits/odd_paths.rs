//! The checks of `/v1/auth` and Envoy's descriptors count under each reading of their path.

use testkit::{Config, Node, run_in};

use crate::grpc::{Descriptor, GrpcClient, call};

/// Servers take each for `/api/login`.
pub(crate) const ODD: [&str; 4] =
    ["/api;v=1/login", "/api/login;.css", "/api%5Clogin", "/api%3Bx/login"];
/// A limit for `/api/login` that lets four requests pass, and exempts style sheets.
pub(crate) const LOGIN_LIMIT: &str = "[[limit]]\nname = 'login'\nendpoint = '/api/*'\n\
    key = '{endpoint}'\nrate = '4/h'\noverride = [{ endpoint = '*.css', unlimited = true }]\n";

const ENVOY: &str = "envoy = '127.0.0.1:0'";

/// Whether a request for a path passes.
type Recipe = fn(&Node, &str) -> bool;
const RECIPES: [Recipe; 2] = [auth_request, descriptors];

fn start(limits: &str) -> Node {
    Node::start(&Config::new(limits).listen(ENVOY))
}

fn auth_request(node: &Node, path: &str) -> bool {
    let headers = [
        ("X-RateLimit-Key", "k"),
        ("X-RateLimit-Attribute-Path-Ignores", "all"),
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", path),
    ];
    let status = node.connection().request("GET", "/v1/auth?deny=403", &headers, b"").status;
    assert!([200, 403].contains(&status), "{path}: {status}");
    status == 200
}

fn descriptors(node: &Node, path: &str) -> bool {
    let descriptor = Descriptor::of(&[("method", "GET"), ("path", path), ("user", "k")]);
    let reply = GrpcClient::connect(node).check(&call("edge", &[descriptor]));
    !reply.expect("an answer").is_over
}

fn printed(node: &Node, words: &[&str]) -> String {
    let address = node.http_path().display().to_string();
    run_in(node.fixture().folder(), &[words, &["--addr", &address]].concat()).stdout
}

#[test]
fn every_spelling_shares_the_bucket_and_counts_once() {
    for passes in RECIPES {
        let node = start(&format!("{LOGIN_LIMIT}[[limit]]\nname = 'all'\nrate = '6/h'\n"));
        assert_eq!(ODD.map(|path| passes(&node, path)), [true; 4]);
        assert_eq!(ODD.map(|path| passes(&node, path)), [false; 4]);
        assert!(!passes(&node, "/api/login"));
        assert_eq!([(); 3].map(|()| passes(&node, "/a;jsessionid=1")), [true, true, false]);
    }
}

#[test]
fn a_limit_on_the_path_as_it_was_sent_still_applies() {
    for passes in RECIPES {
        let node = start("[[limit]]\nname = 'a'\nendpoint = '/map;all'\nrate = '1/h'\n");
        assert_eq!(
            ["/map;all", "/map;all", "/map"].map(|it| passes(&node, it)),
            [true, false, true]
        );
    }
}

#[test]
fn a_path_that_can_mean_any_other_is_denied() {
    for passes in RECIPES {
        let node = start(LOGIN_LIMIT);
        let paths = ["/x/..;/api/login", "/x%5C..%5Capi/login", "/api/login"];
        assert_eq!(paths.map(|path| passes(&node, path)), [false, false, true]);
    }
}

#[test]
fn no_path_is_ambiguous_to_a_file_that_reads_none() {
    for passes in RECIPES {
        let node = start("[[limit]]\nname = 'a'\nrate = '2/h'\n");
        assert_eq!(["/x/..;/b", "/a%00", "/"].map(|path| passes(&node, path)), [true, true, false]);
    }
}

#[test]
fn the_status_names_each_path_that_is_denied_or_would_be() {
    let shadow = format!("{LOGIN_LIMIT}shadow = true\n");
    let listed = Config::new("[[limit]]\nname = 'a'\nendpoint = '*.css'\nrate = '9/h'");
    let cases = [
        (Config::new(LOGIN_LIMIT), "/x/..;/b", "did not pass"),
        (Config::new(&shadow), "/x/..;/b", "would not pass"),
        (listed.top("unmatched = 'deny'"), "/admin;.css", "did not pass"),
    ];
    for (config, path, effect) in cases {
        let node = Node::start(&config.listen(ENVOY));
        assert_eq!(RECIPES.map(|passes| passes(&node, path)), [effect == "would not pass"; 2]);
        let status = printed(&node, &["status"]);
        let line = status.lines().find(|line| line.contains("ambiguous: 2 requests"));
        let shown = path.split_inclusive(';').next().expect("it has a part");
        assert!(line.is_some_and(|it| it.contains(effect) && it.ends_with(shown)), "{status}");
        let fleet = printed(&node, &["status", "--fleet"]);
        assert!(fleet.contains(&format!("were ambiguous, and {effect}")), "{fleet}");
    }
}

#[test]
fn a_file_that_lists_what_may_pass_must_list_every_spelling() {
    for passes in RECIPES {
        let config = Config::new("[[limit]]\nname = 'a'\nendpoint = '*.css'\nrate = '9/h'")
            .top("unmatched = 'deny'");
        let node = Node::start(&config.listen(ENVOY));
        let paths = ["/a.css", "/a;x/b.css", "/admin;.css", "/a.css;x"];
        assert_eq!(paths.map(|path| passes(&node, path)), [true, true, false, false]);
    }
}

#[test]
fn a_suspended_customer_is_denied_under_every_spelling() {
    let folder = tempfile::tempdir().expect("a folder");
    let table = folder.path().join("customers.csv");
    std::fs::write(&table, "key,rate\nk,deny\n").expect("a writable folder");
    let node = start(&format!(
        "[[limit]]\nname = 'a'\nrate = '9/h'\ncustomers = {table:?}\ndeny_in_overrides = true\n\
         override = [{{ endpoint = '/b', rate = '1/h' }}]\n"
    ));
    assert_eq!(RECIPES.map(|passes| passes(&node, "/b;x")), [false; 2]);
}

#[test]
fn a_mapping_of_one_path_meets_its_other_spellings() {
    let node = start(
        "[[limit]]\nname = 'a'\nendpoint = 'login'\nrate = '1/h'\n[[envoy]]\n\
         descriptor = ['method', 'path=/api/login', 'user']\nendpoint = 'login'\nkey = '{user}'\n",
    );
    assert_eq!(ODD.map(|path| descriptors(&node, path)), [true, false, false, false]);
}

#[test]
fn the_status_names_a_check_that_only_another_reading_denies() {
    let exempting = "override = [{ endpoint = '/projects/{id}', unlimited = true }]";
    for (limit, paths, is_named) in [
        (exempting, ["/projects/a%2Fb"; 2], true),
        ("key = '{endpoint}'", ["/p;id=1", "/p;id=2"], true),
        (exempting, ["/p;id=1", "/p;id=2"], false),
    ] {
        for passes in RECIPES {
            let node = start(&format!("[[limit]]\nname = 'a'\nrate = '1/h'\n{limit}\n"));
            assert_eq!(paths.map(|path| passes(&node, path)), [true, false], "{limit}");
            let status = printed(&node, &["status"]);
            let line = "ambiguous: 1 request with a denied reading of the path";
            assert_eq!(status.contains(line), is_named, "{limit}: {status}");
            let fleet = printed(&node, &["status", "--fleet"]);
            assert_eq!(fleet.contains("`paths = \"as-sent\"`"), is_named, "{limit}: {fleet}");
        }
    }
}

#[test]
fn the_status_names_a_request_that_only_its_other_method_denies() {
    let node = start(
        "[[limit]]\nname = 'a'\nrate = '1/h'\n\
         override = [{ endpoint = 'POST /form', unlimited = true }]\n",
    );
    let status_of = |target| {
        let headers = [
            ("X-Forwarded-Method", "POST"),
            ("X-Forwarded-Uri", target),
            ("X-Forwarded-For", "192.0.2.7"),
        ];
        node.connection().request("GET", "/v1/request", &headers, b"").status
    };
    let is_named = || printed(&node, &["status", "--fleet"]).contains("`_method`");
    assert_eq!(["/other?_method=PUT"; 2].map(status_of), [200, 429]);
    assert!(!is_named());
    assert_eq!(["/form", "/form?_method=PUT"].map(status_of), [200, 429]);
    assert!(is_named());
}

#[test]
fn a_table_must_list_a_path_in_the_form_in_which_it_counts() {
    let folder = tempfile::tempdir().expect("a folder");
    let write = |name, text: String| std::fs::write(folder.path().join(name), text).expect(name);
    for (top, rows, is_valid) in [
        ("", "GET /%7Ebob,deny", false),
        ("", "GET /p;id=1,deny", false),
        ("", "GET /p;id=1,deny\nGET /p,deny", true),
        ("paths = 'as-sent'", "GET /%7Ebob,deny", true),
    ] {
        let limit = "name = 'a'\nkey = '{endpoint}'\nrate = '9/h'\ncustomers = 'paths.csv'";
        write("c.toml", format!("{top}\n[[limit]]\n{limit}\n"));
        write("paths.csv", format!("key,rate\n{rows}\n"));
        let ended = run_in(folder.path(), &["validate", "c.toml"]);
        assert_eq!(ended.code == Some(0), is_valid, "{rows}: {}", ended.stderr);
        assert_eq!(ended.stderr.contains("line 2 has a path"), !is_valid, "{}", ended.stderr);
    }
}
