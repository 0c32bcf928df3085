//! Measures the Rust clients next to the `redis` crate. `scripts/figures interfaces` starts the
//! servers, and runs this program and its counterparts in Python and Node.
//!
//! In the styles `blocking` and `tokio`, one caller sends batches. In `concurrent` and `tower`, the
//! batch is the number of single calls in flight. `tower` has the middleware around an empty
//! application, without an HTTP server.

#![expect(clippy::print_stdout, reason = "the program prints its report")]
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::convert::Infallible;
use std::error::Error;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use clap::Parser;
use client::{Answer, Client, Options, Request, Source, blocking};
use futures_util::stream::{self, StreamExt};
use redis::aio::MultiplexedConnection;
use rlnode_tower::RateLimitLayer;
use serde_json::json;
use tokio::runtime::Runtime;
use tower::{Layer, ServiceExt, service_fn};

/// The version in `Cargo.toml`.
const REDIS: &str = "redis-rs 1.8.5";
const KEYS: usize = 10_000;
const BATCHES: [usize; 2] = [1, 64];
const KEY_HEADER: &str = "x-api-key";
/// The same bucket as the node's: one unit an hour, and a burst of a million.
const PERIOD_MS: u64 = 3_600_000;
const BURST: u64 = 1_000_000;

#[derive(Parser)]
struct ClientsArgs {
    /// UDP port of a node with one limit that never denies
    #[arg(long)]
    udp: String,
    /// Its unix stream socket
    #[arg(long)]
    unix: String,
    /// Unix socket of Redis
    #[arg(long)]
    redis: String,
    /// The token bucket script
    #[arg(long)]
    script: PathBuf,
    /// Seconds for each case in each round
    #[arg(long)]
    seconds: f64,
    /// Number of rounds
    #[arg(long)]
    rounds: usize,
}

/// The client, its style and its transport, and a function that checks keys in a batch until the
/// iterator ends.
type ClientCase<'c> = ([&'c str; 3], Run<'c>);
type Run<'c> = Box<dyn FnMut(&mut Batches<'_>) + 'c>;
type Batches<'k> = dyn Iterator<Item = &'k [String]> + 'k;

fn main() -> Result<(), Box<dyn Error>> {
    let args = ClientsArgs::parse();
    let runtime = &tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _entered = runtime.enter();
    let redis = redis::Client::open(format!("unix://{}", args.redis))?;
    let mut connection = redis.get_connection()?;
    let script = std::fs::read_to_string(&args.script)?;
    let digest: &String = &redis::cmd("SCRIPT").arg("LOAD").arg(script).query(&mut connection)?;

    let mut cases: Vec<ClientCase<'_>> = Vec::new();
    for (transport, address) in [("udp", &args.udp), ("unix", &args.unix)] {
        let options = || Options { timeout: Duration::from_secs(5), ..Options::default() };
        let mut client = blocking::Client::new(address.parse()?, options())?;
        let run = move |batches: &mut Batches<'_>| {
            batches.for_each(|keys| verify(client.check_batch(&requests(keys))));
        };
        cases.push((["rlnode", "blocking", transport], Box::new(run)));
        let client = Client::new(address.parse()?, options())?;
        let run = move |batches: &mut Batches<'_>| {
            runtime.block_on(async {
                for keys in batches {
                    verify(client.check_batch(&requests(keys)).await);
                }
            });
        };
        cases.push((["rlnode", "tokio", transport], Box::new(run)));

        // Only calls with the default time-out share frames. The first of them waits just 20 ms.
        let client = Client::new(address.parse()?, Options::default())?;
        runtime.block_on(client.peek(&Request::check(b"", b"first")))?;
        cases.push((["rlnode", "concurrent", transport], single_checks(runtime, client.clone())));
        cases.push((["rlnode", "tower", transport], middleware(runtime, client)));
    }

    let run = move |batches: &mut Batches<'_>| {
        batches.for_each(|keys| verify_redis(pipeline(digest, keys).query(&mut connection)));
    };
    cases.push(([REDIS, "blocking", "unix"], Box::new(run)));
    let mut connection = runtime.block_on(redis.get_multiplexed_async_connection())?;
    let single = single_commands(runtime, connection.clone(), digest);
    cases.push(([REDIS, "concurrent", "unix"], single));
    cases.push(([REDIS, "tower", "unix"], redis_middleware(runtime, connection.clone(), digest)));
    let run = move |batches: &mut Batches<'_>| {
        runtime.block_on(async {
            for keys in batches {
                verify_redis(pipeline(digest, keys).query_async(&mut connection).await);
            }
        });
    };
    cases.push(([REDIS, "tokio", "unix"], Box::new(run)));

    let rows = measure(cases, Duration::from_secs_f64(args.seconds), args.rounds);
    println!("{}", json!({"language": "Rust", "rows": rows}));
    Ok(())
}

fn single_checks(runtime: &Runtime, client: Client) -> Run<'_> {
    in_flight(runtime, async move |key: &str| {
        let request = Request::check(b"", key.as_bytes());
        let answer = client.check(&request).await;
        verify([answer]);
    })
}

fn single_commands<'c>(
    runtime: &'c Runtime,
    connection: MultiplexedConnection,
    digest: &'c str,
) -> Run<'c> {
    in_flight(runtime, async move |key: &str| {
        spend_in_redis(connection.clone(), digest, key.as_bytes()).await;
    })
}

fn middleware(runtime: &Runtime, client: Client) -> Run<'_> {
    let layer = RateLimitLayer::from_client(client).key_header(KEY_HEADER);
    let service = layer.layer(service_fn(application));
    in_flight(runtime, async move |key: &str| {
        verify_response(service.clone().oneshot(http_request(key)).await);
    })
}

/// The least that a middleware does with Redis: it runs the script, and adds three headers.
fn redis_middleware<'c>(
    runtime: &'c Runtime,
    connection: MultiplexedConnection,
    digest: &'c str,
) -> Run<'c> {
    in_flight(runtime, async move |key: &str| {
        let request = http_request(key);
        let key = request.headers()[KEY_HEADER].as_bytes();
        let remaining = spend_in_redis(connection.clone(), digest, key).await;
        let Ok(mut response) = application(request).await;
        let reset_s = (BURST - remaining) * PERIOD_MS / 1_000;
        let headers = response.headers_mut();
        headers.insert("x-ratelimit-limit", http::HeaderValue::from(BURST));
        headers.insert("x-ratelimit-remaining", http::HeaderValue::from(remaining));
        headers.insert("x-ratelimit-reset", http::HeaderValue::from(reset_s));
        verify_response(Ok(response));
    })
}

/// Calls `call` for each key, and keeps as many calls in flight as a batch has keys.
fn in_flight<'c>(runtime: &'c Runtime, call: impl AsyncFn(&str) + 'c) -> Run<'c> {
    Box::new(move |batches: &mut Batches<'_>| {
        let mut batches = batches.peekable();
        let calls: Option<usize> = batches.peek().map(|keys| keys.len());
        let keys = stream::iter(batches.flatten());
        let call = &call;
        runtime.block_on(keys.for_each_concurrent(calls, |key| async move {
            call(key.as_str()).await;
        }));
    })
}

fn http_request(key: &str) -> http::Request<()> {
    let request =
        http::Request::builder().extension(std::net::SocketAddr::from(([10, 0, 0, 1], 1)));
    request.header(KEY_HEADER, key).body(()).expect("the key is a valid header")
}

async fn application(_: http::Request<()>) -> Result<http::Response<String>, Infallible> {
    Ok(http::Response::new(String::new()))
}

/// Only a decision of the limiter has headers.
fn verify_response(response: Result<http::Response<String>, Infallible>) {
    let Ok(response) = response;
    let is_decided = response.headers().contains_key("x-ratelimit-remaining");
    assert!(response.status().is_success() && is_decided, "{response:?}");
}

/// Lets the cases take turns, and returns the median of each.
fn measure(
    mut cases: Vec<ClientCase<'_>>,
    time: Duration,
    rounds: usize,
) -> Vec<serde_json::Value> {
    let keys: Vec<_> = (0..KEYS).map(|key| format!("key-{key}")).collect();
    let mut rates = vec![[const { Vec::new() }; BATCHES.len()]; cases.len()];
    for _ in 0..rounds {
        for ((_, run), rates) in cases.iter_mut().zip(&mut rates) {
            for (batch, rates) in BATCHES.into_iter().zip(rates) {
                let (started, mut checks) = (Instant::now(), 0);
                let timed =
                    keys.chunks_exact(batch).cycle().take_while(|_| started.elapsed() < time);
                run(&mut timed.inspect(|keys| checks += keys.len() as u128));
                rates.push(checks * 1_000_000 / started.elapsed().as_micros());
            }
        }
    }
    let mut rows = Vec::new();
    for (([client, style, transport], _), rates) in cases.iter().zip(rates) {
        for (batch, mut rates) in BATCHES.into_iter().zip(rates) {
            rates.sort_unstable();
            rows.push(json!({
                "client": client, "style": style, "transport": transport,
                "batch": batch, "checks_per_s": rates[rounds / 2],
            }));
        }
    }
    rows
}

fn requests(keys: &[String]) -> Vec<Request<'_>> {
    keys.iter().map(|key| Request::check(b"", key.as_bytes())).collect()
}

fn verify(answers: impl IntoIterator<Item = Result<Answer, client::Error>>) {
    for answer in answers {
        let answer = answer.expect("the check is valid");
        assert!(answer.allowed && answer.source == Source::Node, "{answer:?}");
    }
}

fn pipeline(digest: &str, keys: &[String]) -> redis::Pipeline {
    let bucket = bucket_arguments();
    let mut pipeline = redis::pipe();
    for key in keys {
        pipeline.cmd("EVALSHA").arg(digest).arg(1).arg(key).arg(bucket);
    }
    pipeline
}

/// Returns the units that are left.
async fn spend_in_redis(mut connection: MultiplexedConnection, digest: &str, key: &[u8]) -> u64 {
    let mut command = redis::cmd("EVALSHA");
    command.arg(digest).arg(1).arg(key).arg(bucket_arguments());
    let reply: redis::RedisResult<(u8, u64, u64)> = command.query_async(&mut connection).await;
    let (allowed, remaining, _) = reply.expect("Redis answers");
    assert_eq!(allowed, 1);
    remaining
}

fn bucket_arguments() -> (u64, u64, u64, u128) {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis();
    (PERIOD_MS, BURST, 1, now_ms)
}

fn verify_redis(replies: redis::RedisResult<Vec<(u8, u64, u64)>>) {
    assert!(replies.expect("Redis answers").iter().all(|(allowed, ..)| *allowed == 1));
}
