//! Tests discovery, membership changes and a limit that all members share.

use std::time::Duration;

use limiter::Freshness;
use testkit::members::{MemberFleet, is_linked, left, reaches_all, spend, spend_all, start, until};

#[tokio::test]
async fn three_members_share_one_limit() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    spend(&members[..1], "k", 40).await;
    for member in &members {
        until("the usage arrives", || left(member, "k") == 60).await;
    }
    spend_all(&members, "k", 60).await;
}

#[tokio::test]
async fn a_member_says_where_its_peers_are_and_which_address_is_its_own() {
    let fleet = MemberFleet::new(&["a", "b"]);
    let members = fleet.start_all().await;
    let status = || members[0].status();
    let state = |name: &str| {
        let address = fleet.address(name);
        status().addresses.iter().find(|it| it.address == address).map(|it| it.state.clone())
    };
    until("its own address is known", || state("a") == Some(member::AddressState::Itself)).await;
    until("b is linked", || state("b") == Some(member::AddressState::Linked)).await;
    until("gossip knows b", || status().gossip.iter().any(|node| node.node == "b" && node.alive))
        .await;
    assert_eq!(status().listen, fleet.address("a"));
    until("it is synced", || status().cluster.freshness == Freshness::Synced).await;
}

#[tokio::test]
async fn a_member_that_no_list_names_is_found_by_gossip() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    // b and c list only a, so they must find each other through its gossip.
    let mut settings = [fleet.settings("a"), fleet.settings("b"), fleet.settings("c")];
    settings[0].peers = vec![fleet.address("a").to_string()];
    settings[1].peers = vec![fleet.address("a").to_string()];
    settings[2].peers = vec![fleet.address("a").to_string()];
    let members: Vec<_> = settings
        .into_iter()
        .map(|mut settings| {
            settings.expect = Some(3);
            start(settings).unwrap()
        })
        .collect();
    for member in &members {
        until("all are reachable", || reaches_all(member, 3)).await;
    }
}

#[tokio::test]
async fn a_member_gossips_its_advertised_address() {
    let fleet = MemberFleet::new(&["a", "b"]);
    let advertised = std::net::SocketAddr::from(([127, 0, 0, 1], 9));
    let mut settings = [fleet.settings("a"), fleet.settings("b")];
    settings[1].advertise = Some(advertised);
    let members = settings.map(|settings| start(settings).unwrap());
    until("a knows where b can be dialled", || {
        let status = members[0].status();
        let is_advertised = |it: &member::AddressStatus| it.address == advertised && !it.configured;
        status.addresses.iter().any(|it| is_advertised(it) && it.node.as_deref() == Some("b"))
    })
    .await;
}

#[tokio::test]
async fn a_member_that_leaves_gives_its_quota_to_the_others() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let members = fleet.start_all().await;
    spend(&members[2..], "k", 10).await;
    members[2].leave().await;
    assert_eq!(members[2].readiness(), cluster::Readiness::Left);
    for member in &members[..2] {
        until("two are left", || reaches_all(member, 2) && left(member, "k") == 90).await;
    }
    assert!(members[2].forget("a").await.is_err(), "a node that left cannot forget members");
    spend_all(&members[..2], "k", 90).await;
}

#[tokio::test]
async fn a_member_that_is_gone_for_good_is_forgotten_by_hand() {
    let fleet = MemberFleet::new(&["a", "b", "c"]);
    let mut members = fleet.start_all().await;
    assert!(members[0].forget("c").await.is_err(), "it is connected");
    drop(members.pop());
    until("c is gone", || !is_linked(&members[0], "c")).await;
    members[0].forget("c").await.unwrap();
    for member in &members {
        until("two are left", || reaches_all(member, 2)).await;
    }
    assert!(members[0].forget("c").await.is_err(), "it is not a member");
}

/// The command was refused, and the fleet's status then named the member for an hour.
#[tokio::test]
async fn an_operator_who_comes_after_the_timeout_ends_the_report() {
    let fleet = MemberFleet::new(&["a", "b"]);
    let forget_after = Duration::from_secs(1);
    let [a, b] = ["a", "b"].map(|name| {
        let mut settings = fleet.settings(name);
        settings.forget_after = forget_after;
        start(settings).unwrap()
    });
    until("both are reachable", || reaches_all(&a, 2) && reaches_all(&b, 2)).await;
    drop(b);
    until("b is forgotten", || !a.status().forgotten.is_empty()).await;
    a.forget("b").await.unwrap();
    until("the report ends", || a.status().forgotten.is_empty()).await;
    assert!(a.forget("b").await.is_err(), "nothing is left of it");
}
