//! Programs that call a third party at an even pace: both pacers, of a process and of a limit.

use std::error::Error;
use std::time::Duration;

use client::{
    AcquireError, Address, Client, DENIED_MAX, Options, Pacer, PacerError, Rate, blocking,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that call others at an even pace";

const HUNDRED_A_SECOND: Rate = Rate { count: 100, period_ns: 1_000_000_000 };
const ONE_AN_HOUR: Rate = Rate { count: 1, period_ns: 3_600_000_000_000 };

fn options() -> Options {
    Options { timeout: Duration::from_secs(5), ..Options::default() }
}

async fn of_this_process() -> Result<(), Box<dyn Error>> {
    let pacer = Pacer::new(HUNDRED_A_SECOND, 1_000)?;
    let calls = (0..5).map(|_| {
        let pacer = pacer.clone();
        tokio::spawn(async move { pacer.acquire().await })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await??;
    }

    let slow = Pacer::new(ONE_AN_HOUR, 1)?;
    slow.try_acquire().await?;
    let Err(AcquireError::NotYet { retry_after }) = slow.try_acquire().await else {
        panic!("two turns in an hour")
    };
    assert!((3_590..=3_600).contains(&retry_after.as_secs()), "{retry_after:?}");
    let waiting = tokio::time::timeout(Duration::from_millis(5), slow.acquire()).await;
    assert!(waiting.is_err(), "{waiting:?}");

    assert!(matches!(Pacer::new(HUNDRED_A_SECOND, 0), Err(PacerError::Queue)));
    let nothing = Rate { count: 0, period_ns: 1 };
    assert_eq!(Pacer::new(nothing, 1).err(), Some(PacerError::Rate(nothing)));
    Ok(())
}

async fn of_a_limit(address: Address) -> Result<(), Box<dyn Error>> {
    let client = Client::new(address, options())?;
    let pacer = Pacer::of_limit(client.clone(), b"POST /webhook", b"partner", ONE_AN_HOUR, 10)?;
    // The limit's pace, and not the one for times without a node.
    for _ in 0..4 {
        pacer.acquire().await?;
    }
    let closed = Pacer::of_limit(client, b"POST /closed", b"partner", ONE_AN_HOUR, 10)?;
    let closed = closed.with_denied_max(Duration::from_millis(100));
    let denied = AcquireError::Denied { limit_name: "closed".into(), retry_after: None };
    assert_eq!(closed.acquire().await, Err(denied));
    Ok(())
}

fn of_a_thread(address: Address) -> Result<(), Box<dyn Error>> {
    let mut pacer = blocking::Pacer::new(HUNDRED_A_SECOND)?;
    for _ in 0..3 {
        pacer.acquire()?;
    }
    let client = blocking::Client::new(address, options())?;
    let pacer = blocking::Pacer::of_limit(client, b"POST /webhook", b"thread", ONE_AN_HOUR)?;
    let mut pacer = pacer.with_denied_max(DENIED_MAX);
    for _ in 0..4 {
        pacer.acquire()?;
    }
    Ok(())
}

#[test]
fn pacers_give_turns_as_they_did() {
    let _promise = Promises::new(LOSS);
    let node = super::node();
    let address: Address = node.fill_in("{sock}").parse().expect("an address");
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.block_on(of_this_process()).expect("turns");
    runtime.block_on(of_a_limit(address.clone())).expect("turns");
    of_a_thread(address).expect("turns");
}
