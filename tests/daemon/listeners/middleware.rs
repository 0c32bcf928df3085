//! The records by which a middleware forwards a request. `tests/daemon/integrations` has the real middleware.

use limiter::Request;
use testkit::{Config, Listener, Node};
use wire::forwarded::{MiddlewareRequest, Mode, Note};
use wire::{DecodedAnswer, RequestWriter, ServerFrame, Status, decode_reply};

const LOGIN: &str = "[[limit]]\nname = 'all'\nrate = '9/h'\n\
    [[limit]]\nname = 'login'\nendpoint = '/login'\nrate = '9/h'\n\
    [[limit]]\nname = 'failures'\nendpoint = '/api/login'\nunit = 'failures'\nrate = '9/h'\n";

fn get(target: &str) -> MiddlewareRequest<'_> {
    MiddlewareRequest {
        added: Request::check(b"", b"").with_details(true),
        mode: Mode::Check,
        list_id: 0,
        method: b"GET",
        target: target.as_bytes(),
        address: b"192.0.2.1",
        host: b"shop",
        key_header: b"",
        notes: Vec::new(),
        headers: Vec::new(),
    }
}

fn ask<T>(
    node: &Node,
    request: &MiddlewareRequest<'_>,
    read: impl FnOnce(DecodedAnswer<'_>) -> T,
) -> Result<T, Status> {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, 1);
    writer.middleware_call(request, None).expect("a short request");
    writer.finish();
    let mut client = node.client(Listener::Stream);
    client.send(&frame).expect("the node listens");
    let reply = client.receive().expect("a reply");
    let Ok(ServerFrame::Reply(reply)) = decode_reply(&reply) else { panic!("no reply") };
    reply.answers().next().expect("an answer").map(read)
}

/// The HTTP status, and the units left in each limit that applies.
fn summary(node: &Node, request: &MiddlewareRequest<'_>) -> String {
    let read = |answer: DecodedAnswer<'_>| {
        let status = answer.middleware().expect("its fields").status.to_string();
        let limits =
            answer.details.map(|it| format!("{}={}", it.limit_name, it.remaining.expect("a rate")));
        Vec::from_iter([status].into_iter().chain(limits)).join(" ")
    };
    ask(node, request, read).expect("a decision")
}

#[test]
fn a_request_with_another_list_of_headers_spends_nothing() {
    let node = Node::start(&Config::new(LOGIN).top("request.attributes.user = 'header:X_User'"));
    let read = |answer: DecodedAnswer<'_>| {
        let fields = answer.middleware().expect("its fields");
        (fields.list_id, String::from_utf8_lossy(fields.list).into_owned())
    };
    let (list_id, names) = ask(&node, &get("/"), read).unwrap();
    assert!(names.ends_with("\nx-forwarded-for\nx-user"), "{names}");
    assert_eq!(
        ask(&node, &MiddlewareRequest { list_id, ..get("/") }, read),
        Ok((0, String::new()))
    );
    let outdated = MiddlewareRequest { list_id: !list_id, ..get("/") };
    assert_eq!(ask(&node, &outdated, read), Err(Status::OTHER_HEADERS));
    for (mode, expected) in [(Mode::Peek, "200 all=7"), (Mode::Check, "200 all=6")] {
        assert_eq!(summary(&node, &MiddlewareRequest { mode, ..get("/") }), expected);
    }
}

#[test]
fn an_inner_middleware_counts_only_what_the_outer_one_has_not() {
    let node = Node::start(&Config::new(LOGIN).top("unmatched = 'deny'"));
    assert_eq!(summary(&node, &get("/api/login")), "200 all=8 failures=9");
    let paid = Note::Paid(b"/api/login");
    let inner = MiddlewareRequest { notes: vec![paid], ..get("/login") };
    assert_eq!(summary(&node, &inner), "200 login=8");
    assert_eq!(summary(&node, &MiddlewareRequest { target: b"/other", ..inner.clone() }), "200");
    let reserve = MiddlewareRequest {
        added: inner.added.clone().with_unit_cost(b"failures", 1),
        mode: Mode::Reserve(None),
        notes: vec![paid, Note::Owed(b"failures"), Note::OwedSlots],
        ..inner
    };
    assert_eq!(summary(&node, &reserve), "200 login=7 failures=8");
    assert_eq!(summary(&node, &get("/")), "200 all=7");
}

#[test]
fn a_file_that_lists_what_may_pass_needs_only_one_path_of_a_mount() {
    let login = "[[limit]]\nname = 'login'\nendpoint = '/login'\nrate = '9/h'\n";
    let node = Node::start(&Config::new(login).top("unmatched = 'deny'"));
    let mounted =
        |target, other| MiddlewareRequest { notes: vec![Note::Path(other)], ..get(target) };
    assert_eq!(summary(&node, &mounted("/login", b"/shop/login")), "200 login=8");
    assert_eq!(summary(&node, &mounted("/shop/login", b"/login")), "200 login=7");
    assert_eq!(summary(&node, &mounted("/admin", b"/shop/admin")), "429");
    let reserve = MiddlewareRequest { mode: Mode::Reserve(None), ..get("/admin") };
    assert_eq!(summary(&node, &reserve), "429");
}

#[test]
fn a_local_proxy_selects_an_exemption_only_if_the_file_trusts_it() {
    let claimed = MiddlewareRequest {
        address: b"unix:192.0.2.7",
        headers: vec![(b"X-Forwarded-For", b"192.0.2.7")],
        ..get("/")
    };
    for (trusted, expected) in [("10.0.0.1", "200 all=8"), ("127.0.0.1", "200")] {
        let top = format!("allow.ips = ['192.0.2.7']\nrequest.trusted_proxies = ['{trusted}']");
        let node = Node::start(&Config::new(LOGIN).top(&top));
        assert_eq!(summary(&node, &claimed), expected, "{trusted}");
    }
}
