//! Programs of release 0.2.0 that reserve at a node, fail over between addresses and read header values.

use std::error::Error;
use std::time::Duration;

use client::blocking::{self, BlockingReservationGuard};
use client::limiter::PlanError;
use client::{
    ADDRESS_VARIABLE, ADDRESSES_MAX, Address, Addresses, AddressesError, Client, OnSilence,
    Options, Rate, RateLimitFields, Request, ReservationGuard, ReservationId, ReserveOptions,
    SETTLE_ATTEMPTS_MAX, SettleError, SettleOutcome, Settled, Silence, Source,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that reserve at their node, or have several nodes";

const MINUTE: Duration = Duration::from_secs(60);

fn options() -> Options {
    Options { timeout: Duration::from_secs(5), ..Options::default() }
}

fn upload(bytes: u64) -> Request<'static> {
    Request::check(b"PUT /files", b"alice").with_unit_cost(b"bytes", bytes)
}

fn range() -> ReserveOptions<'static> {
    ReserveOptions::default()
        .with_ttl(MINUTE)
        .with_min_costs([(&b"bytes"[..], 100)].into_iter().collect())
}

async fn reserve(addresses: Addresses) -> Result<(), Box<dyn Error>> {
    let client = Client::with_failover(addresses, options())?;
    let call = Request::check(b"GET /", b"bob");
    let (answer, RateLimitFields { state, policy, .. }) = client.check_with_headers(&call).await?;
    assert_eq!((answer.source, answer.remaining), (Source::Node, Some(99)));
    assert_eq!((&*state, &*policy), (r#""per-key";r=99;t=36"#, r#""per-key";q=100;w=3600"#));

    let guard: ReservationGuard =
        client.reserve(&upload(4_000), &range()).await?.1.ok_or("denied")?;
    assert_eq!((guard.granted(), guard.ttl()), (&[1_000][..], Some(MINUTE)));
    let Settled { outcome, ttl, .. } = guard.renew(Some(2 * MINUTE)).await?;
    assert_eq!((outcome, ttl.to_secs()), (SettleOutcome::Ok, Some(120)));
    let id: ReservationId = guard.id().ok_or("no id")?;
    // The future borrows nothing, so it can run in a task.
    assert_eq!(tokio::spawn(guard.commit(&[(b"bytes", 400)])).await??.outcome, SettleOutcome::Ok);
    assert_eq!(client.commit(id, &[]).await?.outcome, SettleOutcome::Repeated);

    let open = async || client.reserve(&upload(100), &ReserveOptions::default()).await;
    assert!(open().await?.1.ok_or("denied")?.release().await?.outcome.is_accepted());
    let mut guard = open().await?.1.ok_or("denied")?;
    guard.commit_on_drop(&[(b"bytes", 1)])?;
    let id = guard.detach().ok_or("no id")?;
    assert_eq!(client.renew(id, None).await?.outcome, SettleOutcome::Ok);
    assert_eq!(client.release(id).await?.outcome, SettleOutcome::Ok);
    assert_eq!(client.commit(id, &[(&b""[..], 1); 5]).await, Err(SettleError::TooManyCosts));
    assert_eq!(client.lost_settlements(), 0_u64);
    Ok(())
}

fn reserve_blocking(addresses: Addresses) -> Result<(), Box<dyn Error>> {
    let mut client = blocking::Client::with_failover(addresses, options())?;
    let mut guard: BlockingReservationGuard<'_> =
        client.reserve(&upload(4_000), &range())?.1.ok_or("denied")?;
    assert_eq!((guard.granted(), guard.ttl()), (&[1_000][..], Some(MINUTE)));
    assert!(!guard.client().peek(&upload(500))?.allowed);
    assert_eq!(guard.renew(None)?.outcome, SettleOutcome::Ok);
    let id = guard.id().ok_or("no id")?;
    assert_eq!(guard.commit(&[(b"bytes", 400)])?.outcome, SettleOutcome::Ok);
    assert_eq!(client.commit(id, &[])?.outcome, SettleOutcome::Repeated);

    let plain = ReserveOptions::default();
    assert!(
        client.reserve(&upload(500), &plain)?.1.ok_or("denied")?.release()?.outcome.is_accepted()
    );
    drop(client.reserve(&upload(500), &plain)?.1.ok_or("denied")?);
    let id = client.reserve(&upload(500), &plain)?.1.ok_or("a drop releases")?.detach();
    let id = id.ok_or("no id")?;
    assert_eq!(client.renew(id, Some(MINUTE))?.outcome, SettleOutcome::Ok);
    assert_eq!(client.release(id)?.outcome, SettleOutcome::Ok);
    client.reserve(&upload(1), &plain)?.1.ok_or("denied")?.commit_on_drop(&[(b"bytes", 500)])?;
    assert!(!client.peek(&upload(500))?.allowed);
    assert_eq!(client.lost_settlements(), 0_u64);
    Ok(())
}

#[test]
fn programs_reserve_at_the_first_node_that_answers() {
    let _promise = Promises::new(LOSS);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let nodes = [super::node(), super::node()];
    let [a, b] = nodes.each_ref().map(|node| {
        let list = format!("{},{{sock}}", node.path("absent.sock").display());
        node.fill_in(&list).parse().expect("addresses")
    });
    runtime.expect("a runtime").block_on(reserve(a)).expect("the asynchronous program runs");
    reserve_blocking(b).expect("the blocking program runs");
}

#[test]
fn a_local_limit_decides_for_a_silent_node() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new(LOSS);
    let folder = tempfile::tempdir()?;
    let address: Address = folder.path().join("absent.sock").to_str().ok_or("text")?.parse()?;
    assert_eq!(Addresses::try_from(vec![address.clone()])?.as_slice().len(), 1);
    match Addresses::try_from(Vec::new()) {
        Err(AddressesError::Count(count)) => assert_eq!(count, 0_usize),
        other @ (Ok(_) | Err(AddressesError::Address(_))) => panic!("{other:?}"),
        _ => unreachable!("a new variant"),
    }
    let _: fn() -> Result<Addresses, AddressesError> = Addresses::from_environment;
    assert_eq!((ADDRESS_VARIABLE, ADDRESSES_MAX, SETTLE_ATTEMPTS_MAX), ("RLNODE_ADDR", 16, 4));

    let on_silence: Result<OnSilence, PlanError> = OnSilence::local(Rate::per_hour(1));
    let options = Options { on_silence: on_silence?, ..options() };
    let mut client = blocking::Client::with_failover(Addresses::from(address), options)?;
    let (call, plain) = (Request::check(b"", b"alice"), ReserveOptions::default());
    assert_eq!(client.reserve(&call, &plain)?.1.ok_or("denied")?.id(), None);
    assert!(!client.check(&call)?.allowed);
    let lost = client.release(ReservationId::from_bytes([1; 16]));
    assert!(matches!(lost, Err(SettleError::Unanswered(_))), "{lost:?}");
    let _: fn(Silence) -> SettleError = SettleError::Unanswered;
    let _: fn(client::Error) -> SettleError = SettleError::Client;
    Ok(())
}
