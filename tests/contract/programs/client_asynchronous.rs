//! A service on tokio that asks its node before each request: every call of `client::Client`.

use std::error::Error;
use std::time::{Duration, SystemTime};

use client::{
    Address, Answer, Backoff, Client, Counts, Detail, Freshness, OnSilence, Options, Reason,
    Request, Source,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "services on tokio that ask their node by `client::Client`";

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

fn options() -> Options {
    Options {
        timeout: Duration::from_secs(5),
        max_wait: Some(Duration::from_millis(5)),
        on_silence: OnSilence::Closed,
        reconnect: Backoff::new(Duration::from_millis(10), Duration::from_secs(1)),
        retry: Backoff::with_seed(Duration::from_millis(1), Duration::from_millis(20), 7),
    }
}

async fn serve(address: &str) -> Outcome {
    let address: Address = address.parse()?;
    let client = Client::new(address, options())?;
    every_field_of_an_answer(&client).await?;
    every_operation(&client).await?;
    many_at_once(&client).await?;
    waiting_until_it_passes(&client).await?;

    let Counts {
        late_replies,
        unknown_replies,
        malformed_replies,
        failed_connections,
        fallback_answers,
        ..
    } = client.counts();
    assert_eq!((late_replies, unknown_replies, malformed_replies), (0, 0, 0));
    assert_eq!((failed_connections, fallback_answers), (0, 0));
    client.close().await;
    Ok(())
}

/// Taken apart without `..`: a field more would break this program.
async fn every_field_of_an_answer(client: &Client) -> Outcome {
    let mut request = Request::check(b"PUT /files", b"alice").with_attribute(b"plan", b"pro");
    request = request.with_unit_cost(b"bytes", 400);
    request.details = true;
    let Answer {
        source,
        allowed,
        limit_name,
        limit,
        remaining,
        reset_after,
        reset_at,
        retry_after,
        delay,
        reason,
        freshness,
        stale,
        details,
        details_cut,
        ..
    } = client.check(&request).await?;
    assert_eq!((source, allowed, limit_name.as_str()), (Source::Node, true, "uploads"));
    assert_eq!((limit, remaining), (Some(1_000), Some(600)));
    assert_eq!(reset_after, Some(Duration::from_secs(1_440)));
    assert!(
        reset_at.is_some_and(|at| at > SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000))
    );
    assert_eq!((retry_after, delay), (Some(Duration::ZERO), Some(Duration::ZERO)));
    assert_eq!((reason, freshness), (Some(Reason::Ok), Some(Freshness::Alone)));
    assert_eq!((stale, details_cut), (Duration::ZERO, false));

    let names: Vec<&str> = details.iter().map(|detail| detail.limit_name.as_str()).collect();
    assert_eq!(names, ["per-key", "uploads"]);
    let Detail {
        limit_name,
        allowed,
        reason,
        shadow,
        limit,
        remaining,
        reset_after,
        retry_after,
        delay,
        ..
    } = details[0].clone();
    assert_eq!(
        (limit_name.as_str(), allowed, reason, shadow),
        ("per-key", true, Some(Reason::Ok), false)
    );
    assert_eq!((limit, remaining), (Some(100), Some(99)));
    assert_eq!(reset_after, Some(Duration::from_secs(36)));
    assert_eq!((retry_after, delay), (Some(Duration::ZERO), Some(Duration::ZERO)));
    Ok(())
}

async fn every_operation(client: &Client) -> Outcome {
    let call = Request::check(b"GET /", b"bob").with_cost(30);
    let left = |answer: Answer| answer.remaining;
    assert_eq!(left(client.check(&call).await?), Some(70));
    assert_eq!(left(client.peek(&call).await?), Some(70));
    assert_eq!(left(client.refund(&call).await?), Some(100));
    // A debit is charged whatever is left.
    let large = Request::check(b"GET /", b"bob").with_cost(150);
    let debited = client.debit(&large).await?;
    assert_eq!((debited.allowed, debited.remaining), (true, Some(0)));
    let denied = client.check(&Request::check(b"GET /", b"bob")).await?;
    assert_eq!((denied.allowed, denied.reason), (false, Some(Reason::Limit)));
    // 50 in debt and one to spend, at 36 s each, less the moment since the debit.
    let wait = denied.retry_after.ok_or("a wait helps")?;
    assert!((1_800..=1_836).contains(&wait.as_secs()), "{wait:?}");
    Ok(())
}

async fn many_at_once(client: &Client) -> Outcome {
    let calls = [
        Request::check(b"GET /", b"carol"),
        Request::check(b"GET /", b""),
        Request::check(b"GET /", b"carol").with_cost(5),
        Request::check(b"POST /closed", b"carol"),
    ];
    let answers = client.check_batch(&calls).await;
    let left: Vec<_> = answers.iter().map(|it| it.as_ref().ok().map(|it| it.remaining)).collect();
    assert_eq!(left, [Some(Some(99)), None, Some(Some(94)), Some(Some(0))]);

    // Clones share one socket; any number of tasks may ask.
    let tasks = (0..20).map(|_| {
        let client = client.clone();
        tokio::spawn(async move { client.check(&Request::check(b"GET /", b"dora")).await })
    });
    let mut allowed = 0;
    for task in tasks.collect::<Vec<_>>() {
        allowed += u32::from(task.await??.allowed);
    }
    assert_eq!(allowed, 20);
    Ok(())
}

async fn waiting_until_it_passes(client: &Client) -> Outcome {
    let quick = Request::check(b"POST /quick", b"erin");
    for _ in 0..3 {
        assert!(client.check_until_allowed(&quick, Duration::from_secs(5)).await?.allowed);
    }
    let closed = Request::check(b"POST /closed", b"erin");
    let never = client.check_until_allowed(&closed, Duration::from_secs(5)).await?;
    assert_eq!((never.allowed, never.retry_after, never.reason), (false, None, Some(Reason::Deny)));
    Ok(())
}

#[test]
fn a_service_on_tokio_runs_as_it_was_written() {
    let _promise = Promises::new(LOSS);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    for address in ["{udp}", "{sock}", "seqpacket://{seq}"] {
        let node = super::node();
        let address = node.fill_in(address);
        if let Err(error) = runtime.block_on(serve(&address)) {
            panic!("{address}: {error}");
        }
    }
}
