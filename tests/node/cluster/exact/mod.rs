//! Exact limits on real processes and real disks.

mod features;
mod guessers;
mod hosts;
mod logins;
mod model;
mod renames;
mod sequences;
mod soak;
mod subscribers;
mod typists;

use std::io;
use std::path::Path;

use limiter::Request;
use serde_json::Value;
use testkit::time::PATIENCE;
use testkit::traffic::{dial, exchange};
use testkit::{Answer, Node, check, wait_until};

const CLUSTER: &str = "name = \"test\"";
/// The first three nodes of each fleet.
pub(super) const VOTERS: &str = "[exact]\nvoters = [\"a\", \"b\", \"c\"]\ndir = \"{node}.exact\"\n";
pub(super) const LOGINS: &str = "[[limit]]\nname = \"login\"\nendpoint = \"/login\"\n\
                      algorithm = \"sliding-log\"\nlimit = \"5 per 15m\"\nexact = true\n";
const LOGIN: &str = "POST /login";
/// The longest wait that a node grants.
const WAIT_US: u32 = 1_000_000;

/// Sends `requests` in one frame with the longest wait. It connects anew, so it outlives restarts.
fn ask(socket: &Path, requests: &[Request<'_>]) -> io::Result<Vec<Answer>> {
    let answers = exchange(&mut dial(socket)?, requests, Some(WAIT_US))?.into_iter();
    answers.collect::<Result<_, _>>().map_err(|refusal| io::Error::other(format!("{refusal:?}")))
}

#[track_caller]
fn decide(node: &Node, request: Request<'_>) -> Answer {
    ask(&node.stream_path(), &[request]).expect("the node answers").remove(0)
}

/// Whether a denial only says that no leader has answered in time. A busy machine can cause that at
/// any moment. Such a call costs nothing, so asking again must not change any count.
fn is_unanswered(reason: &str) -> bool {
    matches!(reason, "share" | "isolated")
}

/// Sends `request` `count` times at once, and again for each that no leader has answered.
#[track_caller]
fn ask_leader(socket: &Path, request: &Request<'_>, count: usize) -> Vec<Answer> {
    let mut answers = Vec::new();
    wait_until("the leader's answers", 3 * PATIENCE, || {
        let open = vec![request.clone(); count - answers.len()];
        let new = ask(socket, &open).expect("the node answers");
        answers.extend(new.into_iter().filter(|it| !is_unanswered(&it.reason)));
        answers.len() == count
    });
    answers
}

/// Makes an HTTP `call` until a leader has answered it.
#[track_caller]
fn until_answered(mut call: impl FnMut() -> Value) -> Value {
    let mut answer = Value::Null;
    wait_until("the leader's answer", 3 * PATIENCE, || {
        answer = call();
        !answer["reason"].as_str().is_some_and(is_unanswered)
    });
    answer
}

/// Lets the leader decide `count` logins of `user`, and counts those that pass.
#[track_caller]
pub(super) fn logins(socket: &Path, user: &str, count: usize) -> usize {
    ask_leader(socket, &check(LOGIN, user), count).iter().filter(|it| it.allowed).count()
}

/// Waits until all `nodes` see the same leader and two followers, and returns the leader's index.
#[track_caller]
pub(super) fn await_voters(nodes: &[Node]) -> usize {
    let leader = |exact: Value| {
        let voters = exact["voters"].as_array()?;
        let followers = voters.iter().filter(|it| it["state"] == "follower").count();
        let is_whole = followers == 2 && exact["group"].is_string();
        voters.iter().position(|it| is_whole && it["state"] == "leader")
    };
    let mut seen = Vec::new();
    wait_until("a leader and two followers", 3 * PATIENCE, || {
        seen = nodes.iter().map(|node| leader(node.status()["exact"].take())).collect();
        seen.iter().all(|it| it.is_some() && *it == seen[0])
    });
    seen[0].expect("the wait has ended")
}
