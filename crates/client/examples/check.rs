//! Sends one check with tokio.

#![expect(clippy::print_stdout, reason = "the example prints its result")]

use client::{Addresses, Client, OnSilence, Options, Rate, Request, Source};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // While no node answers, this process allows each key ten requests a minute.
    let on_silence = OnSilence::local(Rate::per_minute(10))?;
    let options = Options { on_silence, ..Options::default() };
    let client = Client::with_failover(Addresses::from_environment()?, options)?;

    let answer = client.check(&Request::check(b"POST /search", b"alice")).await?;
    if let Source::Fallback(silence) = answer.source {
        println!("no node answered: {silence}");
    }
    println!("allowed: {}, remaining: {:?}", answer.allowed, answer.remaining);
    Ok(())
}
