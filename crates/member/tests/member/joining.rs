//! Tests members that join a running cluster.

use cluster::Readiness;
use member::{CheckError, Member};
use testkit::members::{MemberFleet, left, reaches_all, spend, spend_all, start, until};

#[tokio::test]
async fn a_restarted_member_loads_a_snapshot() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let mut members = fleet.start_all().await;
    spend(&members[..1], "k", 40).await;
    until("the usage arrives", || left(&members[1], "k") == 60).await;
    drop(members.pop());
    let again = fleet.start("c");
    assert_eq!(again.allow(b"k", b"").unwrap_err(), CheckError::Starting);
    assert_eq!(again.ready().await, Readiness::Ready);
    members.push(again);
    for member in &members {
        until("all are reachable", || reaches_all(member, 3) && left(member, "k") == 60).await;
    }
    spend_all(&members, "k", 60).await;
}

#[tokio::test]
async fn a_rolling_restart_hands_out_nothing_twice() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let mut members = fleet.start_all().await;
    spend(&members, "k", 94).await;
    for (index, name) in ["a", "b", "c"].into_iter().enumerate() {
        members[index].leave().await;
        members[index] = fleet.start(name);
        for member in &members {
            until("all are reachable", || reaches_all(member, 3)).await;
        }
    }
    spend_all(&members, "k", 6).await;
}

#[tokio::test]
async fn a_lone_member_serves_its_partition_quota() {
    let fleet = MemberFleet::new(&["a", "b", "c", "d"]);
    let alone = fleet.start("a");
    assert_eq!(alone.readiness(), Readiness::Starting);
    assert_eq!(alone.ready().await, Readiness::Ready);
    spend_all(&[alone], "k", 25).await;
}

#[tokio::test]
async fn set_peers_adds_and_removes_addresses() {
    let fleet = MemberFleet::new(&["a", "b"]);
    // Neither looks for the other.
    let start_as_one_of = |name: &str, members| {
        let own = vec![fleet.address(name).to_string()];
        let mut settings = fleet.settings(name);
        settings.peers = own;
        settings.expect = Some(members);
        start(settings).unwrap()
    };
    let a = start_as_one_of("a", 1);
    until("it is alone", || reaches_all(&a, 1)).await;
    spend(std::slice::from_ref(&a), "k", 40).await;
    let named = |member: &Member| {
        let status = member.status();
        let mut named: Vec<_> =
            status.addresses.iter().filter(|it| it.configured).map(|it| it.address).collect();
        named.sort_unstable();
        named
    };
    let both = ["a", "b"].map(|name| fleet.address(name).to_string()).to_vec();
    assert!(a.set_peers(both).await);
    let b = start_as_one_of("b", 2);
    until("they reach each other", || {
        reaches_all(&a, 2) && reaches_all(&b, 2) && left(&b, "k") == 60
    })
    .await;
    // An unlisted peer stays a member until it leaves, and is not dialled afterwards.
    assert!(a.set_peers(vec![fleet.address("a").to_string()]).await);
    until("only its own address is named", || named(&a) == [fleet.address("a")]).await;
    assert!(reaches_all(&a, 2));
    b.leave().await;
    until("one is left", || reaches_all(&a, 1)).await;
    assert_eq!(left(&a, "k"), 60);
    a.leave().await;
    assert!(!a.set_peers(Vec::new()).await, "it is no longer a member");
}
