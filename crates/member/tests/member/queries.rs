//! Members ask each other for reports, and keep the heavy hitters of deferred checks.

use std::time::Duration;

use member::Member;
use member::internals::PeerReply;
use testkit::members::{MemberFleet, acquire, now_ns};
use wire::peer::QUERY_BODY_BYTES_MAX;

const PATIENCE: Duration = Duration::from_secs(20);

async fn ask(member: &Member, body: &[u8], max_wait: Duration) -> Vec<PeerReply> {
    let mut replies = member.ask_peers(body, max_wait).await;
    replies.sort_by(|a, b| a.0.cmp(&b.0));
    replies.into_iter().map(|(_, reply)| reply).collect()
}

#[tokio::test]
async fn a_peer_replies_declines_or_stays_silent() {
    let members = MemberFleet::new(&["a", "b", "c"]).start_all().await;
    let mut queries = members[1].take_queries().unwrap();
    assert!(members[1].take_queries().is_none());
    let largest = vec![7; QUERY_BODY_BYTES_MAX];
    for (body, want) in [
        (largest.clone(), PeerReply::Body(largest.clone().into())),
        ([largest, vec![7]].concat(), PeerReply::Declined),
    ] {
        let serve = async {
            let query = queries.recv().await.unwrap();
            assert_eq!(query.body(), b"ping");
            query.reply(&body);
        };
        let (replies, ()) = tokio::join!(ask(&members[0], b"ping", PATIENCE), serve);
        assert_eq!(replies, [want, PeerReply::Declined]);
    }
    let replies = ask(&members[0], b"unserved", Duration::from_secs(2)).await;
    assert_eq!(replies[0], PeerReply::Silent);
}

#[tokio::test]
async fn a_flood_of_queries_is_declined_and_closes_no_link() {
    let members = MemberFleet::new(&["a", "b"]).start_all().await;
    let mut queries = members[1].take_queries().unwrap();
    let mut flood = tokio::task::JoinSet::new();
    for _ in 0..1_000 {
        let member = members[0].clone();
        flood.spawn(async move { ask(&member, b"?", Duration::from_secs(3)).await });
    }
    let replies = flood.join_all().await.concat();
    assert!(replies.contains(&PeerReply::Declined) && replies.contains(&PeerReply::Silent));
    let body = vec![7; QUERY_BODY_BYTES_MAX];
    assert_eq!(queries.len(), 128);
    while let Ok(query) = queries.try_recv() {
        query.reply(&body);
    }
    drop(queries);
    while ask(&members[0], b"?", Duration::from_secs(1)).await != [PeerReply::Declined] {}
    assert_eq!(members[0].status_now().await.cluster.counts.links, 1);
}

#[tokio::test]
async fn a_deferred_check_counts_once_under_its_key() {
    let members = MemberFleet::new(&["a", "b", "c"]).start_all().await;
    let limiter = members[0].limiter();
    limiter.enable_top(now_ns());
    let admitted = acquire(&members[0], "alice", 120).await;
    assert!(limiter.share_counts().deferred > 0);
    let limit = &limiter.top(now_ns(), 5, 64).limits["l"];
    let counts = [&limit.checks, &limit.denials].map(|it| (&it.keys[0].key[..], it.keys[0].count));
    assert_eq!(counts, [(&b"alice"[..], 120), (b"alice", 120 - admitted as u64)]);
}
