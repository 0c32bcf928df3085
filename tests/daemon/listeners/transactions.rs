//! Redis transactions, and cross-protocol requests to the Redis listener.

use std::os::unix::net::UnixStream;

use rustix::process::Signal;
use testkit::fleet::left;
use testkit::resp::{RespClient, Value, command};
use testkit::time::PATIENCE;
use testkit::{Config, Node};

/// The bounds of a transaction, in commands and in total bytes.
const COMMANDS_MAX: usize = 1_024;
const BYTES_MAX: usize = 128 * 1_024;
const EXECABORT: &str = "-EXECABORT Transaction discarded because of previous errors.";

fn node() -> Node {
    Node::start(&Config::of_rate("100/h").listen("redis = \"127.0.0.1:0\"\n"))
}

/// The expected replies are those of Redis, verbatim.
#[test]
fn transactions_are_answered_as_redis_answers_them() {
    let node = node();
    let nested = "-ERR MULTI calls can not be nested";
    let aborted_exec = "-EXECABORT Transaction discarded because of: wrong number of arguments for \
                        'exec' command";
    let wrong = |name: &str| format!("-ERR wrong number of arguments for '{name}' command");
    for (lines, replies) in [
        ("MULTI|PING|ECHO a|EXEC", "+OK|+QUEUED|+QUEUED|*2|+PONG|$1|a"),
        ("MULTI|EXEC|PING", "+OK|*0|+PONG"),
        ("multi||ping|exec", "+OK|+QUEUED|*1|+PONG"),
        ("EXEC", "-ERR EXEC without MULTI"),
        ("DISCARD", "-ERR DISCARD without MULTI"),
        ("MULTI|PING|DISCARD|EXEC", "+OK|+QUEUED|+OK|-ERR EXEC without MULTI"),
        ("MULTI|NOPE|DISCARD|PING", "+OK|-ERR unknown command 'NOPE'|+OK|+PONG"),
        ("MULTI|MULTI|PING|EXEC", &format!("+OK|{nested}|+QUEUED|*1|+PONG")),
        (
            "MULTI|SELECT 9|PING|EXEC",
            "+OK|+QUEUED|+QUEUED|*2|-ERR DB index is out of range; use database 0, and a prefix in the keys|+PONG",
        ),
        (
            "MULTI|NOPE|PING|EXEC|PING",
            &format!("+OK|-ERR unknown command 'NOPE'|+QUEUED|{EXECABORT}|+PONG"),
        ),
        (
            "MULTI|ECHO|EXEC|EXEC",
            &format!("+OK|{}|{EXECABORT}|-ERR EXEC without MULTI", wrong("echo")),
        ),
        ("MULTI|MULTI x|EXEC", &format!("+OK|{}|{EXECABORT}", wrong("multi"))),
        ("MULTI|DISCARD x|EXEC", &format!("+OK|{}|{EXECABORT}", wrong("discard"))),
        ("MULTI|PING|EXEC x|EXEC", &format!("+OK|+QUEUED|{aborted_exec}|-ERR EXEC without MULTI")),
        ("EXEC x", aborted_exec),
        ("MULTI|PING|RESET|EXEC", "+OK|+QUEUED|+RESET|-ERR EXEC without MULTI"),
        ("MULTI|UNWATCH|EXEC", "+OK|+QUEUED|*1|+OK"),
        ("MULTI|WATCH a|EXEC", "+OK|-ERR WATCH inside MULTI is not allowed|*0"),
    ] {
        let mut client = RespClient::connect(&node);
        let lines = lines.replace('|', "\r\n");
        client.send(format!("{lines}\r\nQUIT\r\n").as_bytes());
        assert_eq!(
            client.rest(),
            format!("{}\r\n+OK\r\n", replies.replace('|', "\r\n")),
            "{lines}"
        );
    }
}

/// Client libraries wrap pipelines in a transaction. The node charges nothing before `EXEC`.
#[test]
fn checks_wait_for_exec_and_are_spent_in_their_order() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let mut other = RespClient::connect(&node);
    let check = command(&["RL.CHECK", "alice", "GET /", "COST", "40"]);
    let begun = client.pipeline(&[command(&["MULTI"]), check.repeat(3)].concat(), 4);
    assert_eq!(begun[0], Value::Word("OK".into()));
    assert!(begun[1..].iter().all(|reply| *reply == Value::Word("QUEUED".into())), "{begun:?}");
    assert_eq!(other.map("RL.CHECK alice GET COST 5")["remaining"], Value::Integer(95));
    client.send(&command(&["EXEC"]));
    let replies = client.receive();
    let answers = replies.array().iter().map(|reply| {
        let answer = reply.clone().pairs();
        (answer["allowed"].integer(), answer["remaining"].integer())
    });
    assert_eq!(answers.collect::<Vec<_>>(), [(1, 55), (1, 15), (0, 15)]);
    assert_eq!(client.line("PING"), Value::Word("PONG".into()));
}

#[test]
fn a_transaction_with_a_refused_command_spends_nothing() {
    let node = node();
    let mut client = RespClient::connect(&node);
    for refused in ["NOPE", "RL.CHECK alice", "CL.THROTTLE alice 1 1", "RL.RESET alice /"] {
        let lines =
            format!("MULTI\r\nRL.CHECK alice /\r\n{refused}\r\nRL.CHECK alice /\r\nEXEC\r\n");
        let replies = client.pipeline(lines.as_bytes(), 5);
        assert!(replies[2].clone().error().len() > 4, "{refused}");
        assert!(replies[4].clone().error().starts_with("EXECABORT "), "{refused}: {replies:?}");
    }
    assert_eq!(left(&node, "alice"), 100);
    assert_eq!(node.metrics().errors("redis", "forbidden"), 1, "the reset");
}

/// The queue of a transaction is bounded. Exceeding the bound aborts the whole transaction.
#[test]
fn a_transaction_that_is_too_long_spends_nothing() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let check = "RL.PEEK alice /\r\n".to_owned();
    let long = format!("ECHO {}\r\n", "x".repeat(4_000));
    let by_bytes = BYTES_MAX / long.len();
    for (command, most) in [(check, COMMANDS_MAX), (long, by_bytes)] {
        let lines = format!("MULTI\r\n{}EXEC\r\n", command.repeat(most));
        let replies = client.pipeline(lines.as_bytes(), most + 2);
        assert_eq!(replies[most + 1].array().len(), most);
        let lines = format!("MULTI\r\n{}RL.CHECK alice /\r\nEXEC\r\n", command.repeat(most + 1));
        let replies = client.pipeline(lines.as_bytes(), most + 4);
        assert!(replies[most + 1].clone().error().contains("too long"), "{:?}", replies[most + 1]);
        assert!(replies[most + 3].clone().error().starts_with("EXECABORT "));
    }
    assert_eq!(left(&node, "alice"), 100);
    assert_eq!(node.metrics().errors("redis", "too_large"), 2);
}

#[test]
fn the_commands_of_transactions_are_listed() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let names = client.line("COMMAND LIST");
    for name in ["multi", "exec", "discard", "watch", "unwatch"] {
        assert!(names.array().contains(&Value::Bulk(name.into())), "{name}");
    }
    let infos = client.line("COMMAND INFO exec cl.throttle nope");
    let [exec, throttle, Value::Null] = infos.array() else { panic!("{infos:?}") };
    assert_eq!(exec.array()[..2], [Value::Bulk(b"exec".to_vec()), Value::Integer(1)]);
    // The name is followed by the arity, the flags and the position of the first key.
    assert_eq!(throttle.array()[1], Value::Integer(-5));
    assert_eq!(throttle.array()[3], Value::Integer(1));
    let count = client.line("COMMAND COUNT").integer();
    assert_eq!(client.line("COMMAND").array().len(), usize::try_from(count).expect("a number"));
}

/// A web page or a forged server-side request can send HTTP whose body contains Redis commands. The
/// test uses the unix socket, where it has operator rights.
#[test]
fn a_request_of_another_protocol_ends_the_connection_and_does_nothing() {
    let node = node();
    let commands = format!(
        "RL.CHECK alice /\r\nRL.BAN KEY alice\r\n{}RL.CHECK alice /\r\n",
        String::from_utf8(command(&["RL.BAN", "KEY", "alice"])).expect("text")
    );
    let begins = [
        "POST /v1/check HTTP/1.1\r\nHost: localhost\r\nContent-Length: 200\r\n\r\n",
        "GET / HTTP/1.1\r\n",
        "RL.BAN / HTTP/1.1\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        "GET /\r\n",
        "Host: localhost\r\n",
        "\r\n\r\nX-Anything:\r\n",
        "EHLO localhost\r\n",
        "set session 0 60 100\r\n",
        "\u{16}\u{3}\u{1}\u{2}\0\u{1}\0\u{1}\r\n",
    ];
    for begin in begins {
        let socket = node.stream_path().with_extension("redis");
        let mut client = RespClient::over(UnixStream::connect(socket).expect("the socket"));
        client.send(format!("{begin}{commands}").as_bytes());
        let output = client.rest();
        assert!(output.starts_with("-ERR Protocol error: "), "{begin}: {output}");
        assert_eq!(output.matches("\r\n").count(), 1, "{begin}: {output}");
    }
    assert_eq!(left(&node, "alice"), 100);
    let mut node = node;
    assert_eq!(node.metrics().errors("redis", "malformed"), begins.len() as u64);
    node.signal(Signal::TERM);
    node.wait(PATIENCE);
    assert!(node.log().wait_for("stopped", PATIENCE));
    assert_eq!(node.log().count("another protocol"), 1, "{}", node.log().text());
}

/// People and `nc` scripts send inline commands, and a typo must not look like another protocol.
#[test]
fn mistyped_inline_commands_keep_the_connection_open() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let lines = b"PNIG\r\nGET alice\r\nSET alice 5 EX 60\r\nPING\r\nRL.CHECK /login POST\r\n";
    let replies = client.pipeline(lines, 5);
    assert!(replies[..3].iter().all(|reply| matches!(reply, Value::Error(_))), "{replies:?}");
    assert_eq!(replies[3], Value::Word("PONG".into()));
    assert_eq!(replies[4].clone().pairs()["allowed"], Value::Integer(1));
}
