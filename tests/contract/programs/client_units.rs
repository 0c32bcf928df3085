//! Programs of release 0.3.0 that learn which units of a commit no limit counts.

use std::error::Error;
use std::time::Duration;

use client::{Address, Client, Options, Request, ReserveOptions, SettleOutcome, blocking};

use crate::promise::Promises;

#[tokio::test]
async fn a_commit_returns_its_misspelt_units() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new("programs that look for misspelt units");
    let node = super::node();
    let address: Address = node.path("sock").display().to_string().parse()?;
    let options = || Options { timeout: Duration::from_secs(5), ..Options::default() };
    let client = Client::new(address.clone(), options())?;
    let upload = Request::check(b"PUT /files", b"alice").with_unit_cost(b"bytes", 10);
    let costs: [(&[u8], u64); 2] = [(b"bytes", 5), (b"typo", 5)];

    let first = client.reserve(&upload, &ReserveOptions::default()).await?.1.ok_or("denied")?;
    let (settled, unknown) = client.commit_with_unknown(first.id().ok_or("no id")?, &costs).await?;
    assert_eq!((settled.outcome, unknown), (SettleOutcome::Ok, vec![&b"typo"[..]]));

    let second = client.reserve(&upload, &ReserveOptions::default()).await?.1.ok_or("denied")?;
    let mut client = blocking::Client::new(address, options())?;
    let (settled, unknown) = client.commit_with_unknown(second.id().ok_or("no id")?, &costs)?;
    assert_eq!((settled.outcome, unknown), (SettleOutcome::Ok, vec![&b"typo"[..]]));
    Ok(())
}
