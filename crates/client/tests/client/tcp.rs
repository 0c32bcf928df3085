//! Tests both clients over plain TCP. `tests/daemon/client_contract` covers TLS, with real nodes.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use client::{
    Backoff, Client, Credentials, ErrorCode, Options, Refusal, Request, Silence, Source, blocking,
};
use tokio::runtime::Builder;

use crate::asynchronous::request;
use crate::fake_node::{FakeListener, Folder, TEST_TIMEOUT, allow, keys, reject};

/// Longer than an answer takes on a busy machine, and shorter than the silence that ends a connection.
const SHORT: Duration = Duration::from_millis(200);

type Outcome = Result<Source, Refusal>;
type Check<'c> = &'c mut dyn FnMut() -> Outcome;

const ANSWERED: Outcome = Ok(Source::Node);
const TIMED_OUT: Outcome = Ok(Source::Fallback(Silence::TimedOut));

#[expect(clippy::disallowed_methods, reason = "rounds run on real time")]
fn pause(duration: Duration) {
    thread::sleep(duration);
}

#[expect(clippy::disallowed_methods, reason = "rounds run on real time")]
fn timed(check: Check<'_>) -> (Outcome, Duration) {
    let started = Instant::now();
    (check(), started.elapsed())
}

/// Runs `calls` with each client, whose list has `N` nodes that follow `script`. No backoff ends.
fn with_each_client<const N: usize>(
    timeout: Duration,
    credentials: &Credentials,
    script: impl Fn(&mut [FakeListener; N]) + Sync,
    calls: impl Fn(Check<'_>),
) {
    for is_async in [false, true] {
        let bound = [(); N].map(|()| FakeListener::bind_tcp());
        let list = bound.each_ref().map(|it| it.1.as_str()).join(",").parse().expect("a list");
        let mut listeners = bound.map(|it| it.0);
        let reconnect = Backoff::new(TEST_TIMEOUT, TEST_TIMEOUT);
        let options = Options { timeout, reconnect, ..Options::default() };
        // This runtime runs only during a call.
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut check: Box<dyn FnMut() -> _> = if is_async {
            let create = async { Client::with_credentials(list, options, credentials.clone()) };
            let client = runtime.block_on(create).expect("a client");
            Box::new(move || runtime.block_on(client.check(&request("k"))))
        } else {
            let client = blocking::Client::with_credentials(list, options, credentials.clone());
            let mut client = client.expect("a client");
            Box::new(move || client.check(&request("k")))
        };
        thread::scope(|scope| {
            scope.spawn(|| script(&mut listeners));
            calls(&mut || {
                check().map(|it| it.source).map_err(|it| it.refusal().expect("a reason"))
            });
        });
    }
}

/// Welcomes the next connection, and returns its token.
fn welcome(node: &mut FakeListener) -> Vec<u8> {
    let (hello, mut frame) = (node.receive(), Vec::new());
    wire::write_welcome(&mut frame, wire::frame_id(&hello));
    node.send(&frame);
    wire::decode_hello(&hello).expect("a hello").expect("a whole frame").to_vec()
}

fn turn_away(node: &mut FakeListener, code: ErrorCode) {
    let hello = node.receive();
    node.send(&reject(&hello, code));
    node.hang_up();
}

fn goaway() -> Vec<u8> {
    let mut frame = Vec::new();
    wire::write_goaway(&mut frame);
    frame
}

fn patient(address: &str) -> Client {
    let options = Options { timeout: TEST_TIMEOUT, ..Options::default() };
    Client::with_credentials(address.parse().expect("an address"), options, Credentials::default())
        .expect("a client")
}

#[test]
fn the_time_out_starts_after_the_welcome() {
    let script = |[node]: &mut [_; 1]| {
        pause(SHORT * 2);
        assert_eq!(welcome(node), b"");
        node.serve_one();
    };
    with_each_client(SHORT, &Credentials::default(), script, |check| assert_eq!(check(), ANSWERED));
}

#[test]
fn a_round_delays_calls_for_one_second_and_outlives_them() {
    let given_up = Barrier::new(2);
    let script = |[node]: &mut [_; 1]| {
        given_up.wait();
        welcome(node);
        node.serve_one();
    };
    with_each_client(SHORT, &Credentials::default(), script, |check| {
        let (first, second) = (timed(check), timed(check));
        given_up.wait();
        let unsent = Ok(Source::Fallback(Silence::Unreachable(ErrorKind::TimedOut)));
        assert_eq!([first.0, second.0, check()], [unsent, unsent, ANSWERED]);
        assert!((second.1..first.1).contains(&Duration::from_secs(1)), "{first:?} {second:?}");
    });
}

#[test]
fn a_goaway_or_a_close_between_calls_costs_no_check() {
    for is_goaway in [true, false] {
        let step = Barrier::new(2);
        let script = |[node]: &mut [_; 1]| {
            welcome(node);
            node.serve_one();
            step.wait();
            if is_goaway {
                node.send(&goaway());
                step.wait();
                assert_eq!(node.try_receive(), None);
                node.hang_up();
            } else {
                node.hang_up();
                step.wait();
            }
            welcome(node);
            node.serve_one();
        };
        with_each_client(TEST_TIMEOUT, &Credentials::default(), script, |check| {
            let first = check();
            step.wait();
            step.wait();
            assert_eq!([first, check()], [ANSWERED; 2]);
        });
    }
}

#[tokio::test]
async fn a_connection_with_a_goaway_drains_while_the_next_one_serves() {
    let (mut node, address) = FakeListener::bind_tcp();
    let script = thread::spawn(move || {
        welcome(&mut node);
        let mut frames = [node.receive(), node.receive()];
        frames.sort_by_key(|frame| keys(frame));
        node.send(&[goaway(), allow(&frames[1])].concat());
        let mut old = node.set_aside();
        welcome(&mut node);
        node.serve_one();
        old.write_all(&allow(&frames[0])).expect("an open connection");
        assert_eq!(old.read(&mut [0]).expect("a close"), 0);
        node
    });
    let client = patient(&address);
    let remaining = async |key| client.check(&request(key)).await.expect("an answer").remaining;
    let later = async { [remaining("2").await, remaining("3").await] };
    assert_eq!(tokio::join!(remaining("1"), later), (Some(1), [Some(2), Some(3)]));
    assert_eq!(client.counts().failed_connections, 0);
    script.join().expect("no panic");
}

#[tokio::test]
async fn frames_wait_for_room_in_a_full_socket() {
    const FRAMES: usize = 400;
    let (mut node, address) = FakeListener::bind_tcp();
    let script = thread::spawn(move || {
        welcome(&mut node);
        pause(SHORT);
        (0..FRAMES).for_each(|_| node.serve_one());
    });
    let client = patient(&address);
    let call = |client: Client| async move {
        client.check_batch(&vec![Request::check(b"", &[b'k'; 1_000]); 50]).await
    };
    let calls: tokio::task::JoinSet<_> = (0..FRAMES).map(|_| call(client.clone())).collect();
    let mut answers = calls.join_all().await.into_iter().flatten();
    assert!(answers.all(|it| it.is_ok_and(|it| it.source == Source::Node)));
    script.join().expect("no panic");
}

#[test]
fn a_connection_outlasts_one_time_out_but_not_half_a_second_of_silence() {
    let script = |[node]: &mut [_; 1]| {
        welcome(node);
        node.receive();
        node.serve_one();
        node.receive();
        let _frozen = node.set_aside();
        welcome(node);
        node.serve_one();
    };
    with_each_client(SHORT, &Credentials::default(), script, |check| {
        assert_eq!([check(), check(), check()], [TIMED_OUT, ANSWERED, TIMED_OUT]);
        pause(SHORT * 2);
        assert_eq!(check(), ANSWERED);
    });
}

/// Late replies counted as signs of life, so every call passed unchecked.
#[test]
fn a_node_that_answers_too_late_is_left() {
    let step = Barrier::new(2);
    let script = |[node]: &mut [_; 1]| {
        welcome(node);
        step.wait();
        node.serve_one();
        let _slow = node.set_aside();
        welcome(node);
        node.serve_one();
    };
    with_each_client(SHORT, &Credentials::default(), script, |check| {
        assert_eq!(check(), TIMED_OUT);
        step.wait();
        pause(SHORT * 2);
        assert_eq!(check(), ANSWERED);
    });
}

#[test]
fn a_check_on_a_broken_connection_is_not_sent_again() {
    let script = |[node]: &mut [_; 1]| {
        welcome(node);
        node.receive();
        node.hang_up();
        welcome(node);
        node.serve_one();
    };
    with_each_client(TEST_TIMEOUT, &Credentials::default(), script, |check| {
        let lost = Ok(Source::Fallback(Silence::Lost(ErrorKind::UnexpectedEof)));
        assert_eq!([check(), check()], [lost, ANSWERED]);
    });
}

#[test]
fn a_refusal_is_an_error_also_during_the_backoff() {
    for (code, outcome) in [
        (ErrorCode::NO_CREDENTIAL, Err(Refusal::NoCredential)),
        (ErrorCode::WRONG_CREDENTIAL, Err(Refusal::WrongCredential)),
        (ErrorCode::NO_RIGHT, Err(Refusal::NoRight)),
        (ErrorCode::Busy, Ok(Source::Fallback(Silence::Unreachable(ErrorKind::ResourceBusy)))),
    ] {
        let script = |[node]: &mut [_; 1]| turn_away(node, code);
        with_each_client(TEST_TIMEOUT, &Credentials::default(), script, |check| {
            assert_eq!([check(), check()], [outcome; 2]);
        });
    }
}

#[test]
fn a_refusal_in_a_list_shows_only_if_no_other_entry_answers() {
    let script = |[first, second]: &mut [_; 2]| {
        turn_away(first, ErrorCode::WRONG_CREDENTIAL);
        pause(SHORT * 3);
        welcome(second);
        second.serve_one();
        let frame = second.receive();
        second.send(&[goaway(), allow(&frame)].concat());
        second.hang_up();
        turn_away(second, ErrorCode::Busy);
    };
    with_each_client(SHORT * 2, &Credentials::default(), script, |check| {
        let refused = Err(Refusal::WrongCredential);
        assert_eq!([check(), check(), check()], [ANSWERED, refused, refused]);
    });
}

#[test]
fn each_connection_shows_the_last_usable_token() {
    let folder = Folder::new();
    let path = folder.0.join("token");
    fs::write(&path, "initial").unwrap();
    let contents =
        [("\u{feff}#old\r\n\r\n one \r\ntwo\r\n", "one"), ("", "one"), ("three", "three")];
    let script = |[node]: &mut [_; 1]| {
        for (_, token) in contents {
            assert_eq!(welcome(node), token.as_bytes());
            let frame = node.receive();
            node.send(&[goaway(), allow(&frame)].concat());
            node.hang_up();
        }
    };
    let credentials = Credentials::default().with_token_file(&path);
    with_each_client(TEST_TIMEOUT, &credentials, script, |check| {
        for (content, _) in contents {
            fs::write(&path, content).unwrap();
            assert_eq!(check(), ANSWERED);
        }
    });
}

#[test]
fn unusable_credentials_fail_only_an_address_that_needs_them() {
    let folder = Folder::new();
    let path = folder.0.join("mistaken");
    fs::write(&path, "secret").unwrap();
    let none = Credentials::default;
    let cases = [
        ("tcp", none().with_token_file(folder.0.join("missing")), "cannot read"),
        ("tcp", none().with_token(" "), "is empty"),
        ("tcp", none().with_token("secret".repeat(43)), "longer than 256"),
        #[cfg(feature = "tls")]
        ("tls", none().with_ca_file(&path), "mistaken` has no certificate"),
        #[cfg(feature = "tls")]
        ("tls", none().with_server_name("a b"), "`a b` is no DNS name"),
    ];
    for (scheme, credentials, hint) in cases {
        let create = |scheme| {
            let addresses = format!("{scheme}://127.0.0.1:1").parse().unwrap();
            blocking::Client::with_credentials(addresses, Options::default(), credentials.clone())
        };
        let message = create(scheme).unwrap_err().to_string();
        assert!(message.contains(hint) && !message.contains("secret"), "{message}");
        assert!(create("udp").is_ok());
    }
}

#[test]
fn debug_output_has_no_token() {
    let (addresses, credentials) =
        ("tcp://127.0.0.1:1".parse().unwrap(), Credentials::default().with_token("secret"));
    let client = blocking::Client::with_credentials(addresses, Options::default(), credentials);
    assert!(!format!("{:?}", client.unwrap()).contains("secret"));
}
