//! Tests reservations over UDP, stream and seqpacket sockets, through both Rust clients.

use std::time::Duration;

use client::{
    Address, Client, Options, Reason, Request, ReservationGuard, ReservationId, ReserveOptions,
    SettleOutcome, Source, blocking,
};
use testkit::time::PATIENCE;
use testkit::{Config, Fleet, Listener, Node, check, fleet, wait_until};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use wire::{RequestWriter, ServerFrame};

/// A budget that refills less than one token during a test.
const TOKENS: &str = "[[limit]]\nname = \"tokens\"\noverdraft = 0\nunit = \"tokens\"\nrate = \"1/h\"\nburst = 10000\n";
const TWO_SLOTS: &str = "[[limit]]\nname = \"in-flight\"\nconcurrency = 2\nlease = \"5m\"\n";

fn address(node: &Node, listener: Listener) -> Address {
    match listener {
        Listener::Stream => Address::Stream(node.stream_path()),
        Listener::Seqpacket => Address::Seqpacket(node.seqpacket_path()),
        _ => node.udp().to_string().parse().expect("an address"),
    }
}

fn patient() -> Options {
    Options { timeout: PATIENCE, ..Options::default() }
}

fn blocking_client(node: &Node, listener: Listener) -> blocking::Client {
    blocking::Client::new(address(node, listener), patient()).expect("valid options")
}

fn tokens(key: &str, estimate: u64) -> Request<'_> {
    check("POST /chat", key).with_unit_cost(b"tokens", estimate)
}

fn tokens_left(client: &mut blocking::Client, key: &str) -> Option<u64> {
    client.peek(&tokens(key, 1)).expect("an answer").remaining
}

/// Reserves and detaches. Returns `None` for a denial.
fn take(client: &mut blocking::Client, request: &Request<'_>) -> Option<ReservationId> {
    let (answer, guard) = client.reserve(request, &ReserveOptions::default()).expect("an answer");
    assert_eq!(answer.source, Source::Node);
    guard?.detach()
}

/// Sends `count` reserves of 1,000 tokens at once, and returns the guards of the allowed ones.
async fn reserve_at_once(
    client: &Client,
    key: &'static str,
    count: usize,
) -> Vec<ReservationGuard> {
    let reserve = |client: Client| async move {
        let reserved = client.reserve(&tokens(key, 1_000), &ReserveOptions::default()).await;
        let (answer, guard) = reserved.expect("an answer");
        assert_eq!(answer.source, Source::Node);
        guard
    };
    let calls: JoinSet<_> = (0..count).map(|_| reserve(client.clone())).collect();
    calls.join_all().await.into_iter().flatten().collect()
}

#[test]
fn parallel_calls_share_a_budget_to_the_unit() {
    let (node, runtime) = (Node::start(&Config::new(TOKENS)), Runtime::new().unwrap());
    for listener in Listener::FRAMES {
        let key = listener.label();
        runtime.block_on(async {
            let client = Client::new(address(&node, listener), patient()).unwrap();
            let guards = reserve_at_once(&client, key, 20).await;
            assert_eq!(guards.len(), 10, "{listener:?}");
            for guard in guards {
                let settled = guard.commit(&[(b"tokens", 400)]).await.unwrap();
                assert_eq!(settled.outcome, SettleOutcome::Ok);
            }
            assert_eq!(reserve_at_once(&client, key, 20).await.len(), 6, "{listener:?}");
            client.close().await;
        });
        // The six guards were dropped.
        assert_eq!(tokens_left(&mut blocking_client(&node, listener), key), Some(6_000));
    }
}

#[test]
fn a_range_gets_what_is_left_and_a_commit_may_exceed_it() {
    let node = Node::start(&Config::new(TOKENS));
    for listener in Listener::FRAMES {
        let (mut client, key) = (blocking_client(&node, listener), listener.label());
        let first = take(&mut client, &tokens(key, 9_300)).unwrap();
        let ttl = Some(Duration::from_secs(30));
        let range = ReserveOptions::default().with_ttl(ttl).with_min_costs(tokens(key, 100).costs);
        let request = tokens(key, 1_000).with_unit_cost(b"cents", 20).with_details(true);
        let (answer, guard) = client.reserve(&request, &range).unwrap();
        let mut guard = guard.unwrap();
        assert_eq!((guard.granted(), guard.ttl()), (&[700, 20][..], ttl));
        assert_eq!((answer.remaining, answer.details.len()), (Some(0), 1));
        assert!(guard.client().reserve(&request, &range).unwrap().1.is_none());
        assert_eq!(guard.client().release(first).unwrap().outcome, SettleOutcome::Ok);
        assert_eq!(guard.commit(&[(b"tokens", 1_500)]).unwrap().outcome, SettleOutcome::Ok);
        assert_eq!(tokens_left(&mut client, key), Some(8_500));
    }
}

#[test]
fn only_its_own_id_frees_a_slot_and_any_listener_settles_it() {
    let node = Node::start(&Config::new(TWO_SLOTS));
    let mut other = blocking_client(&node, Listener::Stream);
    for listener in Listener::FRAMES {
        let (mut client, call) = (blocking_client(&node, listener), check("/", listener.label()));
        let [Some(first), Some(second), None] = [(); 3].map(|()| take(&mut client, &call)) else {
            panic!("two slots are free")
        };
        let renewed = client.renew(second, Some(Duration::from_hours(1))).unwrap();
        assert_eq!((renewed.outcome, renewed.ttl.to_secs()), (SettleOutcome::Ok, Some(300)));
        assert_eq!(other.release(first).unwrap().outcome, SettleOutcome::Ok);
        assert!(take(&mut client, &call).is_some());
        assert_eq!(client.release(first).unwrap().outcome, SettleOutcome::Repeated);
        let stranger = ReservationId::from_bytes([9; 16]);
        assert_eq!(client.commit(stranger, &[]).unwrap().outcome, SettleOutcome::Unknown);
        assert_eq!(take(&mut client, &call), None);
    }
}

#[test]
fn a_commit_after_the_time_to_live_is_late_and_charges_once() {
    let node = Node::start(&Config::new(&format!("{TOKENS}on_expiry = \"return\"\n")));
    let mut client = blocking_client(&node, Listener::Udp);
    let brief = ReserveOptions::default().with_ttl(Duration::from_millis(1));
    let id = client.reserve(&tokens("a", 1_000), &brief).unwrap().1.unwrap().detach().unwrap();
    wait_until("the expiry", PATIENCE, || tokens_left(&mut client, "a") == Some(10_000));
    assert_eq!(client.renew(id, None).unwrap().outcome, SettleOutcome::Expired);
    for want in [SettleOutcome::Late, SettleOutcome::Repeated] {
        assert_eq!(client.commit(id, &[(b"tokens", 400)]).unwrap().outcome, want);
        assert_eq!(tokens_left(&mut client, "a"), Some(9_600));
    }
}

#[test]
fn a_reserve_beyond_the_nodes_share_is_deferred_and_keeps_its_place_in_the_frame() {
    let nodes = Fleet::new(&["a", "b"], TOKENS).start();
    fleet::await_connected(&nodes);
    for listener in Listener::FRAMES {
        let request = tokens(listener.label(), 4_900).with_details(true);
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 1);
        writer.want_headers(true);
        // The node's share covers the first reserve. The same one passes again only if it may wait:
        // no share covers nearly all of the rest, even if the peer acknowledges in between.
        for max_wait_us in [1_000_000, 0, 1_000_000] {
            writer.reserve(&request, &ReserveOptions::default(), Some(max_wait_us)).unwrap();
        }
        writer.check(&tokens("other", 1), None).unwrap();
        writer.finish();
        let mut client = nodes[0].client(listener);
        client.send(&frame).unwrap();
        let reply = client.receive().unwrap();
        let Ok(ServerFrame::Reply(reply)) = wire::decode_reply(&reply) else { panic!("no reply") };
        let answers: Vec<_> = reply.answers().map(Result::unwrap).collect();
        let summary = answers.iter().map(|it| (it.reason.unwrap(), it.reservation().is_some()));
        let (granted, checked) = ((Reason::Ok, true), (Reason::Ok, false));
        assert_eq!(
            summary.collect::<Vec<_>>(),
            [granted, (Reason::Share, false), granted, checked]
        );
        assert_eq!(answers[2].details.len(), 1);
        assert!(answers[2].header_values().unwrap().state.starts_with("\"tokens\";r=200;"));
    }
}

#[test]
fn a_commit_reaches_a_stalled_keeper_through_the_next_node_and_charges_once() {
    let nodes = Fleet::new(&["a", "b"], TOKENS).start();
    fleet::await_connected(&nodes);
    let list = format!("{},{}", nodes[0].udp(), nodes[1].udp()).parse().unwrap();
    let options = Options { timeout: Duration::from_secs(1), ..Options::default() };
    let mut client = blocking::Client::with_failover(list, options).unwrap();
    let id = take(&mut client, &tokens("alice", 1_000)).unwrap();
    nodes[0].suspend();
    assert_eq!(client.commit(id, &[(b"tokens", 400)]).unwrap().outcome, SettleOutcome::Pending);
    // The keeper now finds the first attempt in its socket, and gets the second from its peer.
    nodes[0].signal(rustix::process::Signal::CONT);
    for node in &nodes {
        let mut client = blocking_client(node, Listener::Stream);
        wait_until("the commit", PATIENCE, || tokens_left(&mut client, "alice") == Some(9_600));
    }
}
