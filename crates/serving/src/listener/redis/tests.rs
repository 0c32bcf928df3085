//! Tests of one connection over a socket pair: deferred checks, transactions, shutdown and
//! disconnects.

use tokio::net::UnixStream;
use tokio::task::JoinHandle;

use super::*;
use crate::host::shutdown::Stop;
use crate::node::scripted::{Scripted, virtual_now};

struct Served {
    client: UnixStream,
    node: Arc<Node>,
    stop: Stop,
    task: JoinHandle<()>,
}

impl Served {
    fn of(node: &Arc<Node>) -> Self {
        let (client, server) = UnixStream::pair().expect("a pair");
        let (stop, shutdown) = Stop::new();
        let served = Arc::clone(node);
        let task = tokio::spawn(async move {
            let warnings = Throttle::default();
            RedisConnection::new(server, &served, ClientOrigin::Owner, &warnings)
                .run(shutdown)
                .await;
        });
        Self { client, node: Arc::clone(node), stop, task }
    }

    async fn send(&mut self, lines: &str) {
        self.client.write_all(lines.as_bytes()).await.expect("buffer space");
    }

    /// Waits until the node has received `checks` checks.
    async fn wait_for_checks(&self, checks: u64) {
        while self.node.counters().frames(ListenerKind::Redis) < checks {
            tokio::task::yield_now().await;
        }
    }

    /// Everything that the node writes up to the end of the connection.
    async fn rest(mut self) -> String {
        let mut text = String::new();
        self.client.read_to_string(&mut text).await.expect("text");
        self.task.await.expect("no panic");
        text
    }
}

/// The node's share covers five of the ten units, so the sixth check is deferred.
const CHECK: &str = "RL.CHECK bob / MAXWAIT 1000\r\n";

/// Reduces replies to the lines that show their order: simple strings, array headers, and `allowed`
/// for each decision.
fn outline(replies: &str) -> Vec<&str> {
    let is_marker = |line: &&str| line.starts_with(['+', '*']) || *line == "allowed";
    replies.split("\r\n").filter(is_marker).collect()
}

#[tokio::test]
async fn a_deferred_check_keeps_its_place_in_a_transaction() {
    let (node, peer) = Scripted::node(10);
    let mut served = Served::of(&node);
    served.send(&format!("MULTI\r\n{}PING\r\nEXEC\r\nECHO +x\r\n", CHECK.repeat(6))).await;
    served.wait_for_checks(6).await;
    peer.acknowledge();
    served.client.shutdown().await.expect("a socket");
    let replies = served.rest().await;
    let mut expected = vec!["+OK"];
    expected.extend(["+QUEUED"; 7]);
    expected.push("*7");
    expected.extend(["*22", "allowed"].repeat(6));
    expected.extend(["+PONG", "+x"]);
    assert_eq!(outline(&replies), expected);
    assert_eq!(replies.matches("allowed\r\n:1").count(), 6, "{replies}");
}

#[tokio::test(start_paused = true)]
async fn commands_that_arrive_behind_a_deferred_check_do_not_add_up_their_waits() {
    let (node, peer) = Scripted::node(10);
    peer.set_round_trip_ms(150);
    let (mut served, started) = (Served::of(&node), virtual_now());
    for sent in 1..=9 {
        served.send("RL.CHECK bob / MAXWAIT auto\r\n").await;
        served.wait_for_checks(sent).await;
    }
    served.client.shutdown().await.expect("a socket");
    assert_eq!(served.rest().await.matches("share").count(), 4);
    assert_eq!(virtual_now() - started, node.wait_needed());
}

#[tokio::test]
async fn a_node_that_starts_neither_reserves_nor_settles() {
    let (node, peer) = Scripted::node(10);
    peer.set_ready(false);
    let release = format!("RL.RELEASE {}\r\n", "0".repeat(32));
    let replies = replies_to(&node, &["RL.RESERVE bob /\r\n", &release]).await;
    assert!(
        replies.len() == 2 && replies.iter().all(|it| it.starts_with("-LOADING ")),
        "{replies:?}"
    );
}

#[tokio::test]
async fn shutdown_loses_no_reply() {
    let (node, peer) = Scripted::node(10);
    let mut served = Served::of(&node);
    served.send(&format!("{}PING\r\n", CHECK.repeat(6))).await;
    served.wait_for_checks(6).await;
    served.stop.advance(ShutdownPhase::Closing);
    tokio::time::sleep(2 * FINAL_READ).await;
    peer.acknowledge();
    let replies = served.rest().await;
    assert_eq!(replies.matches("allowed\r\n:1").count(), 6, "{replies}");
    assert!(replies.ends_with("+PONG\r\n"), "{replies}");
}

#[tokio::test]
async fn exec_completes_after_the_client_disconnects() {
    const CHECKS: usize = 1_000;
    let node = Node::with_burst(1_000_000);
    let mut served = Served::of(&node);
    served.send(&format!("MULTI\r\n{}", "RL.CHECK alice /\r\n".repeat(CHECKS))).await;
    let mut queued = vec![0; "+OK\r\n".len() + CHECKS * "+QUEUED\r\n".len()];
    served.client.read_exact(&mut queued).await.expect("replies");
    assert_eq!(node.counters().frames(ListenerKind::Redis), 0);
    served.send("EXEC\r\nRL.CHECK alice /\r\n").await;
    drop(served.client);
    served.task.await.expect("no panic");
    assert_eq!(node.limiter().counts().rules[0].units, CHECKS as u64);
}

#[tokio::test]
async fn an_operator_command_refuses_too_many_attributes() {
    let (node, _) = Scripted::node(10);
    let mut served = Served::of(&node);
    let attributes: String =
        (0..=limiter::internals::ATTRIBUTES_MAX).map(|n| format!(" ATTR a{n} v")).collect();
    served.send(&format!("RL.RESET bob /{attributes}\r\n")).await;
    served.client.shutdown().await.expect("a socket");
    assert_eq!(served.rest().await, "-ERR there are more than 16 attributes\r\n");
}

/// Feeds each of `reads` to one connection, and returns the lines of its replies without the times.
async fn replies_to(node: &Node, reads: &[&str]) -> Vec<String> {
    let (mut written, warnings) = (Vec::new(), Throttle::default());
    let io = tokio::io::join(tokio::io::empty(), &mut written);
    let mut connection = RedisConnection::new(io, node, ClientOrigin::Owner, &warnings);
    for read in reads {
        connection.input.extend_from_slice(read.as_bytes());
        if connection.answer().await.is_err() {
            break;
        }
    }
    let text = String::from_utf8(written).expect("text");
    let pairs = [""].into_iter().chain(text.lines()).zip(text.lines());
    pairs.filter(|(name, _)| !name.ends_with("_ms")).map(|(_, line)| line.to_owned()).collect()
}

#[tokio::test]
async fn a_pipeline_is_answered_and_counted_like_single_commands() {
    // These replies overflow the output buffer in the middle of a batch.
    let mut commands = vec!["RL.CHECK alice /\r\n"; 400];
    for other in [
        "RL.PEEK bob /\r\n",
        "RL.DEBIT bob / COST 3 ATTR plan pro\r\n",
        "RL.REFUND bob /\r\n",
        "RL.CHECK bob / COST 2 NONSENSE\r\n",
        "RL.CHECK bob / COST 2 COST 2\r\n",
        "RL.CHECK bob\r\n",
        "CL.THROTTLE bob 1\r\n",
        "THROTTLE bob 0 1 1\r\n",
        "RL.RESET bob /\r\n",
        "MULTI\r\n",
        "PING\r\n",
        "EXEC\r\n",
        "RL.CHECK bob HTTP/1.1\r\n",
    ] {
        commands.extend([other, CHECK, CHECK]);
    }
    let (single, batched) = (Node::with_burst(300), Node::with_burst(300));
    let want = replies_to(&single, &commands).await;
    assert!(want.last().expect("replies").contains("this is HTTP"));
    assert_eq!(replies_to(&batched, &[&commands.concat()]).await, want);
    assert_eq!(batched.counted(ListenerKind::Redis), single.counted(ListenerKind::Redis));
}

#[tokio::test]
async fn a_batch_stops_at_the_bound_of_pending_replies() {
    let ((node, peer), warnings) = (Scripted::node(1_000), Throttle::default());
    peer.spend_share(node.clock().now_ns(), b"bob");
    let mut connection =
        RedisConnection::new(tokio::io::empty(), &node, ClientOrigin::Owner, &warnings);
    connection.input = CHECK.repeat(PENDING_REPLIES_MAX + 3).into_bytes();
    assert!(!connection.execute());
    assert_eq!(connection.pending.len(), PENDING_REPLIES_MAX);
    assert_eq!(connection.input, CHECK.repeat(3).as_bytes());
}
