//! Paces 100 calls to a third party that allows 50 per second.
//!
//! ```text
//! cargo run -p rlnode-client --example pacer
//! cargo run -p rlnode-client --example pacer -- --addr 127.0.0.1:7400
//! ```
//!
//! The first command paces this process alone. The second checks with a node before each call, so
//! that any number of processes share the rate. The node needs the limit from
//! `docs/guide/pacing.md`.

#![expect(clippy::print_stdout, reason = "the example prints its progress")]

use std::error::Error;

use client::{Address, Client, Options, Pacer, Rate};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep};

/// The rate that the third party allows.
const ALLOWED: Rate = Rate::per_second(50);
/// The rate of each of ten processes while no node answers.
const ALONE: Rate = Rate::per_second(5);
const CALLS: u32 = 100;
/// The number of calls that may wait. Further calls fail at once, with a time to retry.
const QUEUE_MAX: usize = 1_000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let pacer = match address()? {
        None => Pacer::new(ALLOWED, QUEUE_MAX)?,
        Some(address) => {
            let client = Client::new(address, Options::default())?;
            Pacer::of_limit(client, b"POST /webhook", b"partner.example", ALONE, QUEUE_MAX)?
        }
    };
    let began = now();
    let mut calls = JoinSet::new();
    for call in 0..CALLS {
        let pacer = pacer.clone();
        calls.spawn(async move {
            match pacer.acquire().await {
                Ok(()) => send(call, began.elapsed()).await,
                Err(error) => println!("call {call} is not sent: {error}"),
            }
        });
    }
    calls.join_all().await;
    Ok(())
}

/// Simulates the call. It may outlast the interval, because the pacer only spaces the starts.
async fn send(call: u32, at: Duration) {
    println!("{:>5} ms  call {call}", at.as_millis());
    sleep(Duration::from_millis(30)).await;
}

/// Returns the value of `--addr`, if any.
fn address() -> Result<Option<Address>, Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    match (arguments.next().as_deref(), arguments.next()) {
        (None, _) => Ok(None),
        (Some("--addr"), Some(address)) => Ok(Some(address.parse()?)),
        _ => Err("usage: pacer [--addr ADDRESS]".into()),
    }
}

#[expect(clippy::disallowed_methods, reason = "the time is only printed")]
fn now() -> Instant {
    Instant::now()
}
