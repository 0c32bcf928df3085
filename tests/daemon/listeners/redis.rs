//! The Redis listener, tested with raw RESP.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::process::Signal;
use testkit::fleet::left;
use testkit::resp::{RespClient, Value};
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Node, pause, wait_until};

const LIMITS: &str = "[[limit]]\nname = \"per-key\"\nrate = \"10/h\"\n\
                      [[limit]]\nname = \"pro\"\nrate = \"1000/h\"\n\
                      [[limit.override]]\nattributes = { plan = \"pro\" }\nrate = \"2000/h\"\n";

fn node() -> Node {
    Node::start(&Config::new(LIMITS).with_refunds().listen("redis = \"127.0.0.1:0\"\n"))
}

fn integers(value: &Value) -> Vec<i64> {
    value.array().iter().map(Value::integer).collect()
}

/// PR-08: covers a burst of 0, and the errors, which keep the connection open.
#[test]
fn cl_throttle_answers_as_redis_cell_does() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let mut throttle = |words: &str| client.line(&format!("CL.THROTTLE {words}"));
    assert_eq!(integers(&throttle("z 0 1 10")), [0, 1, 0, -1, 10]);
    assert_eq!(integers(&throttle("z 0 1 10")), [1, 1, 0, 10, 10]);
    assert_eq!(integers(&throttle("n 0 1 10 5")), [1, 1, 1, -1, 0], "it can never pass");
    for (wrong, why) in [
        ("", "Usage: cl.throttle"),
        ("k 5 10", "Usage: cl.throttle"),
        ("k 5 10 60 1 9", "Usage: cl.throttle"),
        ("k 5 x 60", "count per period is 'x'"),
        ("k -1 10 60", "max_burst is '-1'"),
        ("k 5 10 60 -1", "quantity is '-1'"),
        ("k 5 10 9999999999999999", "period is too long"),
    ] {
        let error = throttle(wrong).error();
        assert!(error.starts_with("ERR ") && error.contains(why), "{wrong}: {error}");
    }
}

/// LM-01: the node refuses a zero count or period, and keeps running.
#[test]
fn cl_throttle_refuses_zero_limits() {
    let node = node();
    let mut client = RespClient::connect(&node);
    for wrong in ["k 0 0 60 1", "k 5 10 0 1", "k -1 10 60 1"] {
        let error = client.line(&format!("CL.THROTTLE {wrong}")).error();
        assert!(error.contains("at least"), "{wrong}: {error}");
    }
    assert!(client.line("CL.THROTTLE k 3 99999999999 1").error().starts_with("ERR "));
    assert_eq!(client.line("PING"), Value::Word("PONG".into()));
}

/// AR-03: more than one unit per millisecond is exact.
#[test]
fn cl_throttle_counts_rates_above_a_unit_per_millisecond() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let line = "CL.THROTTLE k 5999 6000 3600 1\r\n";
    let replies = client.pipeline(line.repeat(6_010).as_bytes(), 6_010);
    let passed = replies.iter().filter(|reply| integers(reply)[0] == 0).count();
    assert!((6_000..=6_009).contains(&passed), "{passed}");
    assert_eq!(integers(&replies[0])[1], 6_000);
    // 57,000 units at 6,000 a second refill in 9.5 s. At one per millisecond, they would take 57 s.
    assert_eq!(
        integers(&client.line("CL.THROTTLE f 59999 6000 1 57000")),
        [0, 60_000, 3_000, -1, 10]
    );
}

/// AR-06, CO-05: a huge or negative cost neither charges nor refunds.
#[test]
fn invalid_costs_change_nothing() {
    let node = node();
    let mut client = RespClient::connect(&node);
    assert_eq!(integers(&client.line("CL.THROTTLE h 0 1 86400 200000000"))[..4], [1, 1, 1, -1]);
    assert_eq!(integers(&client.line("CL.THROTTLE h 0 1 86400 9223372036854775807"))[0], 1);
    assert_eq!(integers(&client.line("CL.THROTTLE h 0 1 86400 1"))[..3], [0, 1, 0]);
    assert_eq!(client.map("RL.CHECK drained / COST 10")["allowed"], Value::Integer(1));
    for cost in ["-1", "-9223372036854775808", "1.5", "+1", "18446744073709551616", "x"] {
        let error = client.line(&format!("RL.CHECK drained / COST {cost}")).error();
        assert!(error.contains("must be a whole number"), "{cost}: {error}");
        let error = client.line(&format!("RL.REFUND drained / COST {cost}")).error();
        assert!(error.contains("must be a whole number"), "{cost}: {error}");
    }
    assert_eq!(client.map("RL.CHECK drained /")["allowed"], Value::Integer(0), "still drained");
}

/// `THROTTLE` replies in throttlecrab's field order, and shares its buckets with `CL.THROTTLE`.
#[test]
fn throttle_answers_as_throttlecrab_does() {
    let node = node();
    let mut client = RespClient::connect(&node);
    assert_eq!(integers(&client.line("THROTTLE t 2 1 10")), [1, 2, 1, 10, 0]);
    // Some time has passed, and `reset_after` is rounded down.
    pause(Duration::from_millis(2));
    assert_eq!(integers(&client.line("THROTTLE t 2 1 10")), [1, 2, 0, 19, 0]);
    assert_eq!(integers(&client.line("THROTTLE t 2 1 10")), [0, 2, 0, 19, 10]);
    // Two of four are used.
    assert_eq!(integers(&client.line("CL.THROTTLE t 3 1 10")), [0, 4, 1, -1, 30]);
    assert!(client.line("THROTTLE t 0 1 10").error().contains("at least 1"));
}

/// Regression: it was the time until the bucket is full, which is the same only for a burst of 2.
#[test]
fn throttle_computes_reset_after_as_throttlecrab_does() {
    let node = node();
    let mut client = RespClient::connect(&node);
    for (arguments, reset_after) in [
        ("a 1 1 10", 0),
        ("b 1 1 10 0", 0),
        ("c 5 1 10", 40),
        ("d 5 1 10 0", 30),
        ("e 5 1 10 5", 80),
        ("f 5 1 10 6", 30),
        ("g 10 100 60", 5),
        ("h 100 100 3600", 3_564),
    ] {
        let reply = integers(&client.line(&format!("THROTTLE {arguments}")));
        assert_eq!(reply[3], reset_after, "{arguments}");
    }
}

#[test]
fn quoted_arguments_work_in_pipelines_and_transactions() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let lines = ["ann /", "'ann' \"GET /\"", "ann /", r#""\x61nn" """#];
    let lines = lines.map(|arguments| format!("RL.CHECK {arguments}\r\n")).concat();
    let remaining = |replies: &[Value]| -> Vec<i64> {
        replies.iter().map(|reply| reply.clone().pairs()["remaining"].integer()).collect()
    };
    assert_eq!(remaining(&client.pipeline(lines.as_bytes(), 4)), [9, 8, 7, 6]);
    let replies = client.pipeline(format!("MULTI\r\n{lines}EXEC\r\n").as_bytes(), 6);
    assert_eq!(remaining(replies[5].array()), [5, 4, 3, 2]);
    assert_eq!(client.line("ECHO 'a").error(), "ERR Protocol error: unbalanced quotes in request");
    assert!(client.has_ended());
}

#[test]
fn quotes_do_not_hide_another_protocol() {
    let node = node();
    for line in ["GET /'a' HTTP/1.1", "GET /' HTTP/1.1", "If-Match: \"a\"", "set 'a' 0 60 4"] {
        let mut client = RespClient::connect(&node);
        assert!(client.line(line).error().starts_with("ERR Protocol error"), "{line}");
        assert!(client.has_ended(), "{line}");
    }
}

#[test]
fn an_invalid_command_is_explained_and_spends_nothing() {
    let node = node();
    let mut client = RespClient::connect(&node);
    for (wrong, why) in [
        ("RL.CHECK alice", "Usage: RL.CHECK"),
        ("RL.CHECK alice / COST", "syntax error near 'COST'"),
        ("RL.CHECK alice / FOO 1", "syntax error near 'FOO'"),
        ("NOPE", "unknown command 'NOPE'"),
        ("del a", "unknown command 'del'; reset a bucket with `RL.RESET key \"\"`"),
    ] {
        assert!(client.line(wrong).error().contains(why), "{wrong}");
    }
    assert_eq!(left(&node, "alice"), 10);
}

/// PR-05: the replies do not depend on how the client divides its writes.
#[test]
fn commands_split_anywhere_are_answered_in_order() {
    let node = node();
    let one = |n: usize| {
        let text = n.to_string();
        match n % 3 {
            0 => format!("*2\r\n$4\r\nECHO\r\n${}\r\n{text}\r\n", text.len()),
            1 => format!("ECHO {text}\r\n"),
            _ => "NOPE\r\n".to_owned(),
        }
    };
    let all: String = (0..1_000).map(one).collect();
    let want = |n: usize, reply: &Value| match n % 3 {
        2 => assert!(reply.clone().error().contains("NOPE")),
        _ => assert_eq!(*reply, Value::Bulk(n.to_string().into_bytes())),
    };
    let mut client = RespClient::connect(&node);
    let replies = client.pipeline(all.as_bytes(), 1_000);
    replies.iter().enumerate().for_each(|(n, reply)| want(n, reply));
    for step in [1, 7, 100] {
        let mut client = RespClient::connect(&node);
        let cut: String = (0..60).map(one).collect();
        for piece in cut.as_bytes().chunks(step) {
            client.send(piece);
            if step == 1 {
                pause(Duration::from_micros(200));
            }
        }
        (0..60).for_each(|n| want(n, &client.receive()));
    }
}

/// The client gets an error first, and other connections are unaffected.
#[test]
fn a_protocol_error_closes_the_connection() {
    let node = node();
    let mut steady = RespClient::connect(&node);
    for (bytes, why) in [
        (&b"*1\r\n:4\r\n"[..], "expected '$'"),
        (b"*65\r\n", "invalid multibulk length"),
        (b"*1\r\n$65537\r\n", "invalid bulk length"),
        (&[b'x'; 70_000], "longer than"),
    ] {
        let mut client = RespClient::connect(&node);
        client.send(bytes);
        let error = client.receive().error();
        assert!(error.starts_with("ERR Protocol error") && error.contains(why), "{error}");
        assert!(client.has_ended());
        assert_eq!(steady.line("PING"), Value::Word("PONG".into()));
    }
    let faults =
        node.metrics().errors("redis", "malformed") + node.metrics().errors("redis", "too_large");
    assert_eq!(faults, 4);
    assert_eq!(steady.line("QUIT"), Value::Word("OK".into()));
    assert!(steady.has_ended());
}

/// They need the node's user at the unix socket, or the admin token elsewhere.
#[test]
fn operator_commands_need_authorisation() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let config = Config::new(&format!("{LIMITS}[admin]\ntoken_file = \"token\"\n"))
        .listen("redis = \"127.0.0.1:0\"\n");
    let fixture = Fixture::new(&config);
    let file = fixture.folder().join("token");
    std::fs::write(&file, TOKEN).expect("a writable folder");
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).expect("file I/O");
    let node = fixture.start();
    let mut tcp = RespClient::connect(&node);
    assert_eq!(tcp.map("RL.CHECK alice / COST 4")["remaining"], Value::Integer(6));
    assert!(tcp.line("RL.RESET alice /").error().starts_with("NOPERM"));
    assert!(tcp.line("AUTH wrong").error().starts_with("WRONGPASS"));
    assert!(tcp.line("RL.RESET alice /").error().starts_with("NOPERM"));
    assert_eq!(node.metrics().errors("redis", "forbidden"), 3);
    assert_eq!(tcp.line(&format!("AUTH default {TOKEN}")), Value::Word("OK".into()));
    // A check that is pipelined after an operator command sees its effect.
    let replies = tcp.pipeline(b"RL.RESET alice / LIMIT per-key\r\nRL.CHECK alice /\r\n", 2);
    assert_eq!(integers(&replies[0]), [1, 4]);
    assert_eq!(replies[1].clone().pairs()["remaining"], Value::Integer(9));
    assert_eq!(tcp.line("RESET"), Value::Word("RESET".into()));
    assert!(tcp.line("RL.RESET alice /").error().starts_with("NOPERM"), "RESET logs out");
    let mut unix = RespClient::over(
        UnixStream::connect(node.stream_path().with_extension("redis")).expect("the socket"),
    );
    assert_eq!(integers(&unix.line("RL.GRANT alice / 1 LIMIT per-key")), [1, 1]);
    assert!(unix.line("RL.RESET alice / LIMIT unknown").error().contains("no limit"));
    assert!(unix.line("RL.BAN WHO alice").error().contains("KEY <key>"));
}

/// Client libraries send these commands when they connect.
#[test]
fn client_handshakes_succeed() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let ok = Value::Word("OK".into());
    assert!(client.line("HELLO 4").error().starts_with("NOPROTO"));
    assert_eq!(client.map("hello 3 setname app")["server"], Value::Bulk(b"rlnode".to_vec()));
    assert_eq!(client.line("client getname"), Value::Bulk(b"app".to_vec()));
    assert_eq!(client.line("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type internal-ip"), ok);
    assert!(client.line("SELECT 1").error().contains("out of range"));
    assert!(client.line("AUTH x").error().contains("without any password"));
    let info = String::from_utf8(client.line("INFO").bulk()).expect("text");
    assert!(info.contains("redis_version:7") && info.contains("loading:0"), "{info}");
    assert!(client.line("COMMAND COUNT").integer() > 10);
    assert_eq!(client.line("COMMAND DOCS"), Value::Map(Vec::new()));
}

/// Backpressure bounds the client's buffers, and other clients are unaffected.
#[test]
fn a_client_that_reads_nothing_is_not_read_either() {
    let node = node();
    let mut deaf = RespClient::connect(&node);
    deaf.set_timeout(Duration::from_secs(2));
    let flood =
        b"ECHO aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\r\n".repeat(1_000);
    let mut sent = 0;
    while sent < 64 << 20 && deaf.try_send(&flood) {
        sent += flood.len();
    }
    assert!(sent < 64 << 20, "the node took {sent} bytes and wrote none");
    let mut steady = RespClient::connect(&node);
    assert_eq!(steady.line("PING"), Value::Word("PONG".into()));
    drop(deaf);
    wait_until("the connection ends", Duration::from_secs(40), || {
        node.metrics().sum("rlnode_connections", &[("door", "redis")]) == 1
    });
}

/// A slow reader gets complete replies in order, and then EOF.
#[test]
fn a_stop_neither_skips_nor_truncates_replies() {
    let node = node();
    let socket = node.stream_path().with_extension("redis");
    let mut client = RespClient::over(UnixStream::connect(&socket).expect("the socket"));
    // The replies overflow the buffers of the socket and the node.
    let number = |number: usize| format!("{number:0100}");
    client
        .send((0..3_200).map(|n| format!("ECHO {}\r\n", number(n))).collect::<String>().as_bytes());
    node.signal(Signal::TERM);
    wait_until("the listener closes", PATIENCE, || UnixStream::connect(&socket).is_err());
    let replies = client.rest();
    let reply = |n| format!("$100\r\n{}\r\n", number(n));
    let count = replies.len() / reply(0).len();
    assert!(count > 1_000, "{count} replies");
    let expected: String = (0..count).map(reply).collect();
    assert!(replies == expected, "not the first {count} replies in their order");
}
