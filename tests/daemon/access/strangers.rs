//! The budget of connections without a right. They used to get as much memory as callers.

use std::net::{SocketAddr, TcpStream};

use testkit::resp::RespClient;
use testkit::spop::SpopClient;
use testkit::time::PATIENCE;
use testkit::{check, frame_of, wait_until};

use super::*;
use crate::grpc::GrpcClient;

/// Opens `count` connections that send `bytes`, and never read.
fn strangers(address: SocketAddr, count: u64, bytes: &[u8]) -> Vec<TcpStream> {
    let open = |_| {
        let mut stream = TcpStream::connect(address).expect("a connection");
        // The node may close it before that ends.
        let _ = stream.write_all(bytes);
        stream
    };
    (0..count).map(open).collect()
}

fn await_evictions(node: &Node, listener: &str, count: u64) {
    let evicted = || node.metrics().errors(listener, "stranger_limit");
    wait_until("evictions", PATIENCE, || evicted() >= count);
}

fn ask(gateway: &mut HttpConnection, cookie: &str) -> u16 {
    let headers = [("Cookie", cookie), ("Rlnode-Token", &token("shop"))];
    gateway.request("GET", "/v1/auth?key=k", &headers, b"").status
}

#[test]
fn strangers_make_room_on_every_listener_and_callers_stay() {
    let node = start_small(CALLERS);
    let shop = token("shop");
    let mut frames = connect(&node, "tcp", None);
    assert_eq!(greet(&mut frames, &shop), None);
    let mut redis = RespClient::over(connect(&node, "redis", None));
    redis.line(&format!("auth {shop}"));
    let mut gateway = https(&node, None);
    let mut agent = SpopClient::over(connect(&node, "spoe", None));
    let stream = connect(&node, "envoy", None);
    stream.set_nonblocking(true).expect("an option");
    let mut grpc = GrpcClient::over(async { tokio::net::UnixStream::from_std(stream) });
    let mut use_all = || {
        frames.write_all(&frame_of(1, &[check("", "k")])).expect("it is open");
        read_frame(&mut frames).expect("a reply");
        assert_eq!(redis.line("echo a").bulk(), b"a");
        assert_eq!(ask(&mut gateway, "a"), 200);
        assert!(!agent.check(&[("target", "/"), ("token", &shop)]).values.is_empty());
        assert_eq!(grpc.early_status("/grpc.health.v1.Health/Check", Some(&shop), None), None);
    };
    use_all();
    for listener in ["tcp", "http", "redis", "envoy", "spoe", "metrics"] {
        let _silent = strangers(node.tls_address(listener), PLACES + 1, b"");
        await_evictions(&node, listener, 1);
    }
    use_all();
}

#[test]
fn unfinished_commands_evict_neither_an_idle_pool_nor_a_long_first_request() {
    let (node, _) = start_with(CALLERS, Fixture::command);
    let mut pooled = RespClient::connect(&node);
    let long = "x".repeat(60_000);
    let unfinished = format!("*2\r\n$4\r\nECHO\r\n$61000\r\n{long}");
    let _large = strangers(node.address("redis"), 300, unfinished.as_bytes());
    await_evictions(&node, "redis", 300 - (16 << 20) / 60_000);
    assert_eq!(ask(&mut https(&node, None), &long), 200);
    pooled.line(&format!("auth {}", token("shop")));
    assert_eq!(pooled.line("echo a").bulk(), b"a");
}

#[test]
fn unread_responses_and_open_calls_count_although_their_requests_are_short() {
    let (node, _) = start_with(CALLERS, Fixture::command);
    let requests = b"GET /v1/openapi.json HTTP/1.1\r\nHost: x\r\n\r\n".repeat(20);
    let deaf = strangers(node.http(), 100, &requests);
    await_evictions(&node, "http", 1);
    drop(deaf);

    let mut calls = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for stream in (1..500_u32).step_by(2) {
        calls.extend(b"\0\0\x20\x01\x04");
        calls.extend(stream.to_be_bytes());
        calls.extend(b"\x83\x86\x04\x1c/grpc.health.v1.Health/Watch");
    }
    let mut watchers = [(); 7].map(|()| connect(&node, "envoy", None));
    watchers.iter_mut().for_each(|it| it.write_all(&calls).expect("it is sent"));
    await_evictions(&node, "envoy", 1);
}

#[test]
fn a_strangers_health_check_must_be_short() {
    const OUT_OF_RANGE: i32 = 11;
    let (node, _) = start(CALLERS);
    let stream = connect(&node, "envoy", None);
    stream.set_nonblocking(true).expect("an option");
    let mut grpc = GrpcClient::over(async { tokio::net::UnixStream::from_std(stream) });
    assert_eq!(grpc.health(&"x".repeat(1_024)).expect_err("a refusal").code(), OUT_OF_RANGE);
}

#[test]
fn anonymous_clients_that_may_check_are_callers_except_at_the_metrics() {
    let node = start_small("");
    let _callers = strangers(node.http(), 2 * PLACES, b"");
    let _silent = strangers(node.address("metrics"), PLACES + 1, b"");
    await_evictions(&node, "metrics", 1);
    assert_eq!(node.metrics().errors("http", "stranger_limit"), 0);
}

#[test]
fn a_restart_remembers_who_is_a_caller() {
    let mut node = start_small(CALLERS);
    let mut gateway = HttpConnection::tcp(node.http()).expect("a connection");
    let mut probe = HttpConnection::tcp(node.http()).expect("a connection");
    assert_eq!([ask(&mut gateway, "a"), probe.get("/livez").status], [200; 2]);
    node.restart();
    assert_eq!([&mut gateway, &mut probe].map(|it| it.get("/livez").status), [200; 2]);
    let _silent = strangers(node.http(), PLACES + 2, b"");
    await_evictions(&node, "http", 3);
    assert_eq!(ask(&mut gateway, "a"), 200);
}
