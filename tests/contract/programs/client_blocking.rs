//! A program without a runtime: every call of `client::blocking::Client`.

use std::time::Duration;

use client::blocking::Client;
use client::{Address, Counts, Error, Options, Reason, Request, Source};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs without a runtime that ask their node by `client::blocking::Client`";

fn work(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    let address: Address = address.parse()?;
    let options = Options { timeout: Duration::from_secs(5), ..Options::default() };
    let mut client = Client::new(address, options)?;

    let call = Request::check(b"GET /", b"alice");
    let answer = client.check(&call)?;
    assert_eq!((answer.source, answer.allowed), (Source::Node, true));
    assert_eq!((answer.limit_name.as_str(), answer.limit), ("per-key", Some(100)));
    assert_eq!(answer.remaining, Some(99));
    assert_eq!(client.peek(&call)?.remaining, Some(99));
    assert_eq!(client.debit(&call.clone().with_cost(98))?.remaining, Some(1));
    assert_eq!(client.refund(&call.clone().with_cost(1))?.remaining, Some(2));

    let calls = [call.clone(), call.clone().with_cost(9), Request::check(b"POST /closed", b"a")];
    let answers = client.check_batch(&calls).into_iter().collect::<Result<Vec<_>, Error>>()?;
    let told: Vec<_> = answers.iter().map(|it| (it.allowed, it.reason)).collect();
    let expected =
        [(true, Some(Reason::Ok)), (false, Some(Reason::Limit)), (false, Some(Reason::Deny))];
    assert_eq!(told, expected);
    assert_eq!(client.counts(), Counts::default());
    Ok(())
}

#[test]
fn a_program_without_a_runtime_runs_as_it_was_written() {
    let _promise = Promises::new(LOSS);
    for address in ["{udp}", "udp://{udp}", "{sock}", "unix://{sock}", "{seq}"] {
        let node = super::node();
        let address = node.fill_in(address);
        if let Err(error) = work(&address) {
            panic!("{address}: {error}");
        }
    }
}
