//! Exact limits on real processes and real disks.

mod features;
mod guessers;
mod hosts;
mod logins;
mod model;
mod pacing;
mod renames;
mod sequences;
mod soak;
mod subscribers;
mod typists;

use std::io;
use std::path::Path;
use std::time::Duration;

use limiter::{Op, Request};
use serde_json::Value;
use testkit::time::PATIENCE;
use testkit::traffic::{dial, exchange};
use testkit::{Answer, Node, check, stall, wait_until};

const CLUSTER: &str = "name = \"test\"";
/// The first three nodes of each fleet.
pub(super) const VOTERS: &str = "[exact]\nvoters = [\"a\", \"b\", \"c\"]\ndir = \"{node}.exact\"\n";
pub(super) const LOGINS: &str = "[[limit]]\nname = \"login\"\nendpoint = \"/login\"\n\
                      algorithm = \"sliding-log\"\nlimit = \"5 per 15m\"\nexact = true\n";
const LOGIN: &str = "POST /login";
/// The longest wait that a node grants.
const WAIT_US: u32 = 1_000_000;
/// A shorter stall neither deposes a leader nor makes a check miss its wait.
const STALL_MARGIN: Duration = Duration::from_millis(250);

/// Sends `requests` in one frame with the longest wait. It connects anew, so it outlives restarts.
fn ask(socket: &Path, requests: &[Request<'_>]) -> io::Result<Vec<Answer>> {
    let answers = exchange(&mut dial(socket)?, requests, Some(WAIT_US))?.into_iter();
    answers.collect::<Result<_, _>>().map_err(|refusal| io::Error::other(format!("{refusal:?}")))
}

#[track_caller]
fn decide(node: &Node, request: Request<'_>) -> Answer {
    ask(&node.stream_path(), &[request]).expect("the node answers").remove(0)
}

/// Whether a denial only says that no leader has answered in time. Such a call costs nothing, so
/// asking again must not change any count.
fn is_unanswered(reason: &str) -> bool {
    matches!(reason, "share" | "isolated")
}

/// Sends `request` `count` times at once. The leader must answer each.
#[track_caller]
fn ask_leader(socket: &Path, request: &Request<'_>, count: usize) -> Vec<Answer> {
    let mut answers = Vec::new();
    expect_answer(|| {
        let open = vec![request.clone(); count - answers.len()];
        let new = ask(socket, &open).expect("the node answers");
        answers.extend(new.into_iter().filter(|it| !is_unanswered(&it.reason)));
        answers.len() == count
    });
    answers
}

/// Makes an HTTP `call`, which the leader must answer.
#[track_caller]
fn answered(mut call: impl FnMut() -> Value) -> Value {
    let mut answer = Value::Null;
    expect_answer(|| {
        answer = call();
        !answer["reason"].as_str().is_some_and(is_unanswered)
    });
    answer
}

/// Repeats an unanswered call only after a stall, and then for as long as an election may take.
#[track_caller]
fn expect_answer(mut is_answered: impl FnMut() -> bool) {
    let (is_in_time, stall) = stall::watch(&mut is_answered);
    if is_in_time {
        return;
    }
    assert!(stall >= STALL_MARGIN, "no leader answered, and the longest stall was only {stall:?}");
    wait_until("the leader's answer after a stall", 3 * PATIENCE, is_answered);
}

/// Lets the leader decide `count` logins of `user`, and counts those that pass.
#[track_caller]
pub(super) fn logins(socket: &Path, user: &str, count: usize) -> usize {
    ask_leader(socket, &check(LOGIN, user), count).iter().filter(|it| it.allowed).count()
}

/// Waits until all `nodes` see the same leader and two followers, and get its answers for
/// [`LOGINS`]. Returns the leader's index. A test calls this after each fault that it causes.
#[track_caller]
pub(super) fn await_voters(nodes: &[Node]) -> usize {
    let leader = |exact: Value| {
        let voters = exact["voters"].as_array()?;
        let followers = voters.iter().filter(|it| it["state"] == "follower").count();
        let is_whole = followers == 2 && exact["group"].is_string();
        voters.iter().position(|it| is_whole && it["state"] == "leader")
    };
    let peek = check(LOGIN, "probe").with_op(Op::Peek);
    let is_served = |node| !is_unanswered(&decide(node, peek.clone()).reason);
    let mut seen = Vec::new();
    wait_until("a leader and two followers", 3 * PATIENCE, || {
        seen = nodes.iter().map(|node| leader(node.status()["exact"].take())).collect();
        seen.iter().all(|it| it.is_some() && *it == seen[0]) && nodes.iter().all(is_served)
    });
    seen[0].expect("the wait has ended")
}
