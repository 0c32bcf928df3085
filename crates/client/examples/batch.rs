//! Sends a batch with the blocking client.

#![expect(clippy::print_stdout, reason = "the example prints its result")]

use client::{Addresses, Options, Request, Source, blocking::Client};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut client = Client::with_failover(Addresses::from_environment()?, Options::default())?;
    let batch = [Request::check(b"GET /", b"alice"), Request::check(b"GET /", b"bob").with_cost(5)];
    for answer in client.check_batch(&batch) {
        let answer = answer?;
        match answer.source {
            Source::Node => println!("remaining: {:?}", answer.remaining),
            Source::Fallback(silence) => println!("no node answered: {silence}"),
        }
    }
    Ok(())
}
