//! Keys with a segment of the path, or with the pattern that matched.

use testkit::{Config, Fixture, Listener, Node, check, run};

const MESSAGES: &str = "[[limit]]\nname = 'messages'\nendpoint = 'POST /channels/{channel}/messages'\n\
                        key = '{ip}:{channel}'\nrate = '2/h'\n";

/// The status of `request`, a method and a target, from one address.
fn forward(node: &Node, request: &str, headers: &[(&str, &str)]) -> u16 {
    let (method, target) = request.split_once(' ').expect("a method and a target");
    let own = [
        ("X-Forwarded-Method", method),
        ("X-Forwarded-Uri", target),
        ("X-Forwarded-For", "192.0.2.1"),
    ];
    node.connection().request("GET", "/v1/request", &[&own, headers].concat(), b"").status
}

fn statuses<const N: usize>(node: &Node, requests: [&str; N]) -> [u16; N] {
    requests.map(|it| forward(node, it, &[]))
}

#[test]
fn all_spellings_of_a_segment_share_its_bucket() {
    let node = Node::start(&Config::new(MESSAGES));
    assert_eq!(statuses(&node, ["POST /channels/a:1/messages"; 3]), [200, 200, 429]);
    for path in [
        "/channels/A:1/messages",
        "/channels/%61%3a%31/messages",
        "//Channels//a:1/messages/?x=1",
        "/channels/a:1;x=2/messages",
        "/channels;v=1/a:1/./messages",
        "/channels%2Fa:1%2Fmessages",
    ] {
        assert_eq!(forward(&node, &format!("POST {path}"), &[]), 429, "{path}");
    }
    assert_eq!(forward(&node, "GET /channels/a:1/messages?_method=POST", &[]), 429);
    assert_eq!(
        statuses(&node, ["POST /channels/b/messages", "GET /channels/a:1/messages"]),
        [200; 2]
    );
}

/// The most reduced reading of this path has one segment more, and matches nothing.
#[test]
fn a_segment_with_an_escaped_slash_counts() {
    let node = Node::start(&Config::new(MESSAGES));
    let requests =
        ["a%2Fb", "a%2fb", "A%2Fb;x", "a%2Fc"].map(|it| format!("POST /channels/{it}/messages"));
    assert_eq!(requests.map(|it| forward(&node, &it, &[])), [200, 200, 429, 200]);
}

#[test]
fn a_site_with_case_sensitive_paths_tells_segments_apart() {
    let node = Node::start(&Config::new(MESSAGES).top("request.case_sensitive_paths = true"));
    assert_eq!(statuses(&node, ["POST /channels/a/messages"; 3]), [200, 200, 429]);
    assert_eq!(forward(&node, "POST /channels/A/messages", &[]), 200);
}

#[test]
fn the_route_is_the_most_specific_pattern_that_matches() {
    let limit = "[[limit]]\nname = 'points'\nkey = '{ip}:{route}'\nrate = '1/h'\n\
                 endpoint = ['/repos/*', 'POST /repos/{owner}/issues', '/repos/{owner}/pulls']\n\
                 override = [{ name = 'writes', endpoint = 'PUT /*', rate = '1/h' }]\n";
    let node = Node::start(&Config::new(limit));
    for pair in [
        ["POST /repos/a/issues", "POST /repos/b/issues"],
        ["GET /repos/a/pulls", "POST /Repos/b/pulls/"],
        ["GET /repos/a/issues", "GET /repos/b"],
        // The override's own pattern is less specific than those of its limit.
        ["PUT /repos/a/pulls", "PUT /repos/b/pulls"],
        ["PUT /repos/a", "PUT /repos/b"],
    ] {
        assert_eq!(statuses(&node, pair), [200, 429], "{pair:?}");
    }
}

#[test]
fn each_endpoint_has_the_segment_in_its_own_place() {
    let limit = "[[limit]]\nname = 'repo'\nkey = '{repo}'\nrate = '4/h'\n\
                 endpoint = ['/{repo}/info', '/api/repos/{repo}/*', '/mirrors/*/{repo}/pack']\n\
                 override = [{ keys = ['large'], unlimited = true }]\n";
    let node = Node::start(&Config::new(limit));
    for (repo, last) in [("x", 429), ("y", 429), ("large", 200)] {
        let paths =
            ["/@/info", "/api/repos/@/a/b", "/mirrors/a/b/@/pack", "/mirrors/a/@/pack/", "/@/info"];
        let found = paths.map(|it| forward(&node, &format!("GET {}", it.replace('@', repo)), &[]));
        assert_eq!(found, [200, 200, 200, 200, last], "{repo}");
    }
}

#[test]
fn an_attribute_that_a_check_sends_beats_the_segment_and_names_the_same_buckets() {
    let node = Node::start(&Config::new(&MESSAGES.replace("{ip}", "{key}")));
    for listener in Listener::ALL {
        let mut client = node.client(listener);
        let key = format!("{listener:?}");
        let in_path = check("POST /channels/7/messages", &key);
        let sent = check("POST /channels/8/messages", &key).with_attribute(b"channel", b"7");
        let other = check("POST /channels/8/messages", &key);
        let left = [in_path, sent, other].map(|it| client.decide(&it).remaining);
        assert_eq!(left, [1, 0, 1].map(Some), "{listener:?}");
    }
}

/// A stranger would otherwise spend the units of any user.
#[test]
fn a_segment_never_stands_in_for_an_attribute_with_a_source() {
    let limits = "[request.attributes]\nuser = 'header:X-User'\n\
                  [[limit]]\nname = 'a'\nendpoint = '/users/{user}'\nkey = '{user}'\nrate = '1/h'\n\
                  [[limit]]\nname = 'b'\nkey = '{ip}'\nrate = '99/h'\n";
    let node = Node::start(&Config::new(limits));
    assert_eq!(statuses(&node, ["GET /users/ann"; 2]), [200; 2]);
    assert_eq!(
        [(); 2].map(|()| forward(&node, "GET /users/bob", &[("X-User", "ann")])),
        [200, 429]
    );
}

#[test]
fn a_request_counts_under_the_segments_and_the_route_of_each_reading() {
    let limit = "[[limit]]\nname = 'a'\nkey = '{route}:{repo}'\nrate = '1/h'\n\
                 endpoint = ['POST /{owner}/{repo}/*', 'DELETE /{owner}/{repo}/*']\n\
                 [[limit]]\nname = 'b'\nkey = '{org}'\nrate = '1/h'\nendpoint = 'GET /{org}/*'\n\
                 override = [{ keys = ['large'], unlimited = true }]\n";
    let node = Node::start(&Config::new(limit));
    for pair in [
        ["POST /o/one/x", "POST /o%2Fjunk/one/x"],
        ["DELETE /o/two/x", "POST /o/two/x?_method=DELETE"],
        ["GET /large%2Fother/x", "GET /large%2Fother/x"],
    ] {
        assert_eq!(statuses(&node, pair), [200, 429], "{pair:?}");
    }
}

#[test]
fn an_operator_resets_the_bucket_of_a_path() {
    let node = Node::start(&Config::new(MESSAGES));
    let path = "POST /channels/7/messages";
    assert_eq!(statuses(&node, [path; 3]), [200, 200, 429]);
    let address = node.http_path().display().to_string();
    let bucket = ["--limit", "messages", "--ip", "192.0.2.1", "--endpoint", path];
    let reset = run(&[&["key", "reset", "--addr", &address][..], &bucket].concat());
    assert_eq!(reset.code, Some(0), "{reset:?}");
    assert_eq!(statuses(&node, [path; 3]), [200, 200, 429]);
}

#[test]
fn rows_lists_and_commands_take_an_id_from_the_path_as_the_database_has_it() {
    let limit = "[[limit]]\nname = 'a'\nendpoint = '/users/{user}'\nkey = '{user}'\nrate = '1/h'\n\
                 customers = 'customers.csv'\n\
                 override = [{ keys = ['Team Blue', 'Öl'], deny = true }]\n";
    let fixture = Fixture::new(&Config::new(limit));
    let table = "key,rate\nAbC9xQ,2/h\nauth0|123,2/h\na@B.com,2/h\n";
    std::fs::write(fixture.folder().join("customers.csv"), table).expect("file I/O");
    let node = fixture.start();
    let address = node.http_path().display().to_string();
    let command = |words: &[&str]| {
        let ended = run(&[words, &["--limit", "a", "--addr", &address]].concat());
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout
    };
    for (id, path) in [("AbC9xQ", "GET /users/AbC9xQ"), ("auth0|123", "GET /users/auth0%7C123")] {
        assert_eq!(statuses(&node, [path; 3]), [200, 200, 429], "{id}");
        let listed = command(&["usage", "--csv"]).replace('"', "");
        assert!(listed.contains(&format!("\n{id},a,,counted,2,2,0,")), "{listed}");
        assert!(command(&["key", "peek", id]).contains("0 of 2"));
        command(&["key", "reset", id]);
        assert_eq!(forward(&node, path, &[]), 200, "{id}");
        command(&["key", "override", id, "--deny"]);
        assert_ne!(forward(&node, path, &[]), 200, "{id}");
    }
    let plain = check("/users/a%40B.com", "k");
    assert_eq!(node.client(Listener::Stream).decide(&plain).remaining, Some(1));
    assert!(command(&["usage", "--csv"]).contains("a@B.com,a,,counted,2,1,1,"));
    for path in ["GET /users/Team%20Blue", "GET /users/%C3%96l"] {
        assert_ne!(forward(&node, path, &[]), 200, "{path}");
    }
}
