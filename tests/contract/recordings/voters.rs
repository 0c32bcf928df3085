//! The recorded files of three voters, and the link on which their leader brought `a` up to date.

use std::path::Path;

use testkit::process::rlnode;
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Node, wait_until};
use wire::exact::{
    Beacon, ExactMessage, RaftReply, RaftRequest, Takes, TakesOutcome, read_message, write_message,
};

use super::Release;
use super::played_peer::PlayedPeer;
use super::scenario::{Call, await_answers};
use super::site::{NAMES, Site, copy_folder};
use super::transcript::{self, BEACON, EXACT, Frame, Line, RECORDED_TAKES, REPLY};
use super::voter_files::redated;
use crate::node::spawn;
use crate::pattern;
use crate::promise::Promises;

const LOSS: &str = "exact limits: upgraded voters lose their usage, or do not follow their leader";

#[test]
fn voters_continue_from_released_logs_and_snapshots() {
    Release::for_each(|release| {
        let mut promises = release.promises(LOSS);
        let site = Site::cluster(&release, "voter.toml", &NAMES);
        let end = release.json("voters/end.json");
        restore_voters(&site, &release.path("voters"), end["unix_ms"].as_u64().expect("a time"));
        let nodes = NAMES.map(|name| spawn(&site.folder, name)).map(Node::await_ready);
        wait_until("a leader", 3 * PATIENCE, || nodes[0].status()["exact"]["leader"].is_string());
        wait_until(&format!("the status {}", end["exact"]), PATIENCE, || {
            pattern::faults(&end["exact"], &nodes[0].status()["exact"]).is_empty()
        });
        await_answers(&release.scenario().exact_checks, "", &nodes[0], &mut promises);
        // The other two would hide a voter that has given up its files.
        let damaged =
            NAMES.iter().filter(|it| site.path(&format!("{it}.exact/log.damaged")).exists());
        let faults: Vec<_> = damaged.map(|it| format!("`{it}` takes them for damaged")).collect();
        promises.check("each voter reads its files", &faults);
        promises.assert_kept();
    });
}

#[test]
fn a_voter_follows_a_released_leader_and_asks_it() {
    let release = Release::latest();
    let mut promises = release.promises(LOSS);
    let lines = transcript::read(&release.text("voters/link.txt"));
    let name = lines[0].to.as_str();
    let site = Site::cluster(&release, "voter.toml", &[name]);
    copy_folder(&release.path("voters/a.behind"), &site.path("a.exact"), <[u8]>::to_vec);
    let peer = PlayedPeer::start(&site, &lines);
    let node = site.spawn_with_added(&release, rlnode(&[]));
    peer.play(lines.iter().filter(|it| it.frame.kind() != EXACT));
    let node = node.await_ready();

    let leader = PlayedLeader::new(peer, &lines);
    leader.await_beacon("the voter runs", |it| it.group != 0);
    leader.check_replies(&mut promises);
    let mut end = release.json("voters/end.json")["exact"].take();
    leader.await_beacon("the voter has every row", |it| it.rows == end["rows"]);
    end["leader"] = name.into();
    wait_until(&format!("the status {end}"), PATIENCE, || {
        leader.announce();
        pattern::faults(&end, &node.status()["exact"]).is_empty()
    });
    leader.check_takes(&release.scenario().exact_late, &node, &mut promises);
    promises.assert_kept();
}

/// Gives the voters their files from `recording`, as if that had ended now instead of at `end_ms`.
pub(super) fn restore_voters(site: &Site, recording: &Path, end_ms: u64) {
    let age_ns = (unix_ms().cast_signed() - end_ms.cast_signed()) * 1_000_000;
    for folder in NAMES.map(|name| format!("{name}.exact")) {
        copy_folder(&recording.join(&folder), &site.path(&folder), |file| redated(file, age_ns));
    }
}

pub(super) struct PlayedLeader {
    peer: PlayedPeer,
    /// The recorded messages of both sides.
    pub(super) messages: Vec<ExactMessage>,
}

impl PlayedLeader {
    pub(super) fn new(peer: PlayedPeer, link: &[Line]) -> Self {
        let exact = link.iter().filter(|it| it.frame.kind() == EXACT);
        Self { peer, messages: exact.map(|it| read(&it.frame)).collect() }
    }

    /// Sends the leader's last beacon, with today's clock.
    fn announce(&self) {
        let beacon = self.messages.iter().rev().find_map(|it| match it {
            ExactMessage::Beacon(beacon) if beacon.is_leading => Some(beacon.clone()),
            _ => None,
        });
        let unix_ns = unix_ms() * 1_000_000;
        self.send(&ExactMessage::Beacon(Beacon { unix_ns, ..beacon.expect("a leader's beacon") }));
    }

    /// Stays the leader until the node sends a message that begins with `prefix`, and returns that.
    pub(super) fn announce_until(&self, prefix: [u8; 2]) -> ExactMessage {
        wait_until(&format!("a message {prefix:?}"), PATIENCE, || {
            self.announce();
            self.peer.has_heard(EXACT, &prefix)
        });
        self.receive(prefix)
    }

    fn await_beacon(&self, what: &str, condition: impl Fn(&Beacon) -> bool) {
        wait_until(what, PATIENCE, || {
            self.announce();
            matches!(self.receive(BEACON), ExactMessage::Beacon(it) if condition(&it))
        });
    }

    /// Repeats each call that the released follower has handled, and expects the same reply.
    fn check_replies(&self, promises: &mut Promises) {
        let mut has_snapshot = false;
        for message in &self.messages {
            let ExactMessage::Call(call) = message else { continue };
            let is_reply = |it: &&ExactMessage| matches!(it, ExactMessage::Reply(id, it) if *id == call.id && *it != RaftReply::Failed);
            let Some(expected) = self.messages.iter().find(is_reply) else { continue };
            has_snapshot |= matches!(call.request, RaftRequest::Snapshot(..));
            self.announce();
            self.send(message);
            let found = self.receive(REPLY);
            let fault = (found != *expected).then(|| format!("it is {found:?}, not {expected:?}"));
            promises.check("the reply to a call of Raft", fault.as_slice());
        }
        assert!(has_snapshot, "the recorded leader sends its snapshot");
    }

    /// Each of `calls` must cause the recorded take, and then gets the recorded outcome. If the leader
    /// lacks a limit, the take follows once more, with its quotas.
    fn check_takes(&self, calls: &[Call], node: &Node, promises: &mut Promises) {
        let is_take =
            |it: &&ExactMessage| takes_in(it).is_some() || matches!(it, ExactMessage::Taken(..));
        let recorded: Vec<_> = self.messages.iter().filter(is_take).collect();
        let mut pairs = recorded.chunks(2);
        for call in calls {
            self.announce();
            let mut connection = call.send(node, "");
            let mut faults = Vec::new();
            for pair in pairs.by_ref() {
                let [asked, ExactMessage::Taken(_, outcome)] = pair else {
                    panic!("{pair:?} is not a take and its outcome");
                };
                let message = self.receive(RECORDED_TAKES);
                let found = takes_in(&message).expect("takes");
                let expected = takes_in(asked).expect("takes precede their outcome");
                self.send(&ExactMessage::Taken(found.id, outcome.clone()));
                if found.takes != expected.takes {
                    faults.push(format!("it sends {:?}, not {:?}", found.takes, expected.takes));
                }
                let TakesOutcome::Recorded(_, answers) = outcome else {
                    panic!("{outcome:?} has no answers")
                };
                if *answers != [None] {
                    break;
                }
            }
            faults.extend(call.faults(&connection.receive().expect("a response").json()));
            promises.check(&call.body, &faults);
        }
        assert_eq!(pairs.len(), 0, "each recorded take belongs to a call");
    }

    pub(super) fn send(&self, message: &ExactMessage) {
        let mut payload = Vec::new();
        write_message(&mut payload, message);
        self.peer.send(&Frame::new(EXACT, &payload));
    }

    fn receive(&self, prefix: [u8; 2]) -> ExactMessage {
        read(&self.peer.receive(EXACT, &prefix))
    }
}

pub(super) fn takes_in(message: &ExactMessage) -> Option<&Takes> {
    match message {
        ExactMessage::RecordedTakes(_, takes) => Some(takes),
        _ => None,
    }
}

fn read(frame: &Frame) -> ExactMessage {
    read_message(frame.payload()).expect("a message of the voters")
}
