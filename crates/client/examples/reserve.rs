//! Reserves an estimate, and commits the real cost.

#![expect(clippy::print_stdout, reason = "the example prints its result")]

use client::{Addresses, Client, Options, Request, ReserveOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::with_failover(Addresses::from_environment()?, Options::default())?;

    // Ask for 1,000 tokens, but accept as few as 100.
    let request = Request::check(b"POST /chat", b"alice").with_unit_cost(b"tokens", 1_000);
    let mut options = ReserveOptions::default();
    options.min_costs.push((b"tokens", 100));
    let (answer, guard) = client.reserve(&request, &options).await?;
    let Some(guard) = guard else {
        println!("denied by {}", answer.limit_name);
        return Ok(());
    };

    // Call the backend here. An early return drops the guard, which releases the reservation.
    println!("max_tokens: {}", guard.granted()[0]);
    let settled = guard.commit(&[(b"tokens", 400)]).await?;
    println!("commit: {}", settled.outcome.as_str());
    Ok(())
}
