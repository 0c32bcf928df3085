//! Operator commands on members whose embedding program never sweeps.

use limiter::{Operation, Quota, Rate, Request};
use testkit::members::{MemberFleet, left, now_ns, until};

#[tokio::test]
async fn a_key_override_expires_on_every_member_without_a_sweep() {
    let members = MemberFleet::new(&["a", "b"]).start_all().await;
    let rate = Rate { count: 6, period_ns: 3_600_000_000_000 };
    let operation = Operation::Override {
        request: Request::check(b"", b"k"),
        limit: "l",
        quota: Quota::TokenBucket { rate, burst: 6 },
        for_ns: Some(3_000_000_000),
    };
    members[0].operate(now_ns(), &operation).await.unwrap();
    until("the peer has the override", || left(&members[1], "k") == 6).await;
    for member in &members {
        until("the override expires", || member.limiter().next_expiry_ns().is_none()).await;
        until("the limit applies again", || left(member, "k") == 100).await;
    }
}
