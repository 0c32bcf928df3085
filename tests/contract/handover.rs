//! Plays either process of a `rlnode restart` to a node of the current tree.
//!
//! [`crate::recordings`] first plays the recorded old process of the latest release. For the other
//! direction, it then plays a new one, and must get back what it gave.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::time::ClockId;
use serde_json::{Value, json};
use socket2::{Domain, SockAddr, Socket, Type};
use tempfile::TempDir;
use testkit::process::rlnode;
use testkit::stall::repeat_after_stall;
use testkit::time::PATIENCE;
use testkit::{HttpConnection, Node, run_in, wait_until};

use crate::cluster::{SECRET, file_of, free_address};
use crate::frames::bytes_of;
use crate::node::{folder_with, spawn_by, write_private};
use crate::pattern;
use crate::promise::{Promises, text};
use crate::saved::{History, Records};

pub(crate) const LOSS: &str =
    "upgrades and rollbacks by `rlnode restart`: they fail, or lose usage";
/// The kind of a message that is a step, in JSON.
const STEP: u8 = 0;
/// The kind of a message with a part of a member's history.
const HISTORY: u8 = 4;
/// The kind of a message with takes that the old process owes to the leader.
const TAKES: u8 = 5;
/// The kind of the message with withdrawals, and with takes whose outcome is unknown.
pub(crate) const DOUBTS: u8 = 6;
/// Where the process that a restart runs finds the test.
const MEETING_SOCKET: &str = "meeting.sock";

/// A line of the recording.
pub(crate) enum Recorded {
    Step(Value),
    Usage(u8, Vec<u8>),
    Reply(Value),
}

pub(crate) fn recording(lines: &str) -> Vec<Recorded> {
    let step = |text| serde_json::from_str(text).expect("JSON");
    let read = |line| match str::split_once(line, ' ').expect("a kind and a payload") {
        ("<", reply) => Recorded::Reply(step(reply)),
        ("0", sent) => Recorded::Step(step(sent)),
        (kind, hex) => Recorded::Usage(kind.parse().expect("a kind"), bytes_of(hex)),
    };
    lines.lines().filter(|line| !line.starts_with('#')).map(read).collect()
}

/// The socket between the two processes.
pub(crate) struct Channel(UnixStream);

impl Channel {
    fn new(socket: UnixStream) -> Self {
        socket.set_read_timeout(Some(PATIENCE)).expect("a time");
        Self(socket)
    }

    fn send(&self, kind: u8, payload: &[u8], socket: Option<BorrowedFd<'_>>) {
        let length = u32::try_from(payload.len()).expect("short").to_le_bytes();
        let bytes = [&length[..], &[kind], payload].concat();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if socket.is_some() {
            control.push(SendAncillaryMessage::ScmRights(socket.as_slice()));
        }
        let sent = sendmsg(&self.0, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL);
        assert_eq!(sent, Ok(bytes.len()), "the other process takes the message");
    }

    fn send_step(&self, step: &Value, socket: Option<BorrowedFd<'_>>) {
        self.send(STEP, step.to_string().as_bytes(), socket);
    }

    fn receive(&self) -> (u8, Vec<u8>, Option<OwnedFd>) {
        let mut head = [0; 5];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let parts = &mut [IoSliceMut::new(&mut head)];
        let received = recvmsg(&self.0, parts, &mut control, RecvFlags::CMSG_CLOEXEC);
        let received = received.expect("the other process sends a message").bytes;
        let socket = match control.drain().next() {
            Some(RecvAncillaryMessage::ScmRights(mut sockets)) => sockets.next(),
            _ => None,
        };
        (&self.0).read_exact(&mut head[received..]).expect("the other process is there");
        let [length @ .., kind] = head;
        let mut payload = vec![0; u32::from_le_bytes(length) as usize];
        (&self.0).read_exact(&mut payload).expect("a whole message");
        (kind, payload, socket)
    }
}

#[expect(clippy::disallowed_methods, reason = "the messages have the time since boot")]
pub(crate) fn boot_ns() -> u64 {
    let time = rustix::time::clock_gettime(ClockId::Boottime);
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// Binds the socket for a recorded role, and returns it with its address.
fn bind(role: &Value, folder: &Path) -> (OwnedFd, String) {
    let address = role["address"].as_str().expect("an address");
    if !address.starts_with("127.") {
        let kind = if role["listener"] == "seqpacket" { Type::SEQPACKET } else { Type::STREAM };
        let socket = Socket::new(Domain::UNIX, kind, None).expect("a socket");
        socket.bind(&SockAddr::unix(folder.join(address)).expect("a path")).expect("a free path");
        socket.listen(16).and_then(|()| socket.set_nonblocking(true)).expect("a listener");
        return (socket.into(), address.to_owned());
    }
    let socket: Socket = match role["listener"] == "udp" || role["listener"].is_null() {
        true => UdpSocket::bind(address).expect("a port").into(),
        false => TcpListener::bind(address).expect("a port").into(),
    };
    socket.set_nonblocking(true).expect("a socket");
    let bound = socket.local_addr().ok().and_then(|it| it.as_socket()).expect("an address");
    (socket.into(), bound.to_string())
}

/// Plays the old process for a node of the current tree. Returns the node, and the clients' ends of
/// the connections by their listeners. The node's next restart runs the file `successor`.
pub(crate) fn hand_over(
    folder: &Arc<TempDir>,
    name: &str,
    recording: &[Recorded],
) -> (Node, Vec<(Value, UnixStream)>) {
    let (ours, theirs) = UnixStream::pair().expect("sockets");
    let mut command = rlnode(&[]);
    command.arg0(folder.path().join("successor")).env("RLNODE_HANDOVER", "1");
    let node = spawn_by(command, OwnedFd::from(theirs).into(), folder, name);
    let (channel, mut clients, mut addresses) = (Channel::new(ours), Vec::new(), Vec::new());
    let mut roles = BTreeSet::new();
    for line in recording {
        match line {
            Recorded::Step(step) => {
                let socket = if let Some(role) = step.get("socket") {
                    let (socket, address) = bind(role, folder.path());
                    // A node has a UDP socket for each worker, all with one address.
                    if !role["listener"].is_null() && roles.insert(role.to_string()) {
                        addresses.push(address);
                    }
                    Some(socket)
                } else if let Some(connection) = step.get("connection") {
                    let (client, socket) = UnixStream::pair().expect("sockets");
                    socket.set_nonblocking(true).expect("a socket");
                    client.set_read_timeout(Some(PATIENCE)).expect("a time");
                    clients.push((connection["listener"].clone(), client));
                    Some(socket.into())
                } else {
                    None
                };
                channel.send_step(step, socket.as_ref().map(AsFd::as_fd));
            }
            Recorded::Usage(kind, list) => {
                channel.send(*kind, &[&boot_ns().to_le_bytes()[..], list].concat(), None);
            }
            Recorded::Reply(expected) => {
                let (kind, reply, _) = channel.receive();
                let reply = String::from_utf8_lossy(&reply);
                assert_eq!(
                    (kind, &*reply),
                    (STEP, &*expected.to_string()),
                    "{}",
                    node.log().text()
                );
            }
        }
    }
    let node = node.await_ready();
    let listeners = node.status()["doors"].to_string();
    for address in addresses {
        assert!(listeners.contains(&address), "{address} is not in use: {listeners}");
    }
    wait_until("the restart ends", PATIENCE, || node.status()["process"]["restarting"] == false);
    (node, clients)
}

/// Completes the request that each client of a recording had begun.
pub(crate) fn check_connections(clients: Vec<(Value, UnixStream)>, promises: &mut Promises) {
    assert!(clients.len() >= 3, "every recording has HTTP, Redis and frames");
    for (listener, mut client) in clients {
        // The HTTP client was idle. The others were in a request, that of Redis in a RESP3 transaction.
        let (rest, expected): (&[u8], &[u8]) = match listener.as_str() {
            Some("http") => (b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n", b"HTTP/1.1 200"),
            Some("redis") => (
                b"EC\r\nCLIENT GETNAME\r\nCLIENT SETNAME \"\"\r\nCLIENT GETNAME\r\n",
                b"*1\r\n+PONG\r\n$3\r\napp\r\n+OK\r\n_\r\n",
            ),
            Some("spoe") => (
                b"\0\x18\x03\0\0\0\x01\x07\x01\x05check\x01\x06target\x08\x01/",
                b"\0\0\0\x1b\x67\0\0\0\x01\x07\x01\x01\x03\x02\x07verdict\x08\x07allowed",
            ),
            _ => (
                b"\x23\0\0\0\x07\0\0\0\0\0\0\0\0\0\x01\0\x0f\0\x01\0\0\0\0\0\0\0\x01\0\0\0a",
                b"RL\x01\x02",
            ),
        };
        let mut found = vec![0; expected.len()];
        let read = client.write_all(rest).and_then(|()| client.read_exact(&mut found));
        // The length of HAProxy's frame depends on the rate limit headers that follow the verdict.
        let from = if listener == "spoe" { 4 } else { 0 };
        let fault = (found[from..] != expected[from..])
            .then(|| format!("`{}`: {read:?}", found.escape_ascii()));
        promises.check(&format!("a connection of {listener} continues"), fault.as_slice());
    }
}

/// Requests a restart. Returns the socket that the new process gets, and one that keeps it running.
pub(crate) fn begin_restart(node: &Node, operator: &mut HttpConnection) -> (Channel, UnixStream) {
    let (script, this) = (node.fixture().folder().join("successor"), std::env::current_exe());
    let test = "--ignored --exact handover::the_new_process_passes_its_input_to_the_test";
    // Another process writes the script. One that is forked here could keep it open, and busy.
    let line = format!("#!/bin/sh\nexec '{}' {test}\n", this.expect("a path").display());
    fs::write(script.with_extension("txt"), line).expect("a file in our own folder");
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg(script.with_extension("txt")).arg(&script).status().expect("cp").success());
    fs::set_permissions(script, fs::Permissions::from_mode(0o700)).expect("it is ours");

    let meeting =
        UnixListener::bind(node.fixture().folder().join(MEETING_SOCKET)).expect("a socket");
    meeting.set_nonblocking(true).expect("a socket");
    operator.send(b"POST /v1/restart HTTP/1.1\r\nHost: a\r\n\r\n").expect("the node listens");
    let mut process = None;
    wait_until("the node runs its command line again", PATIENCE, || {
        process = meeting.accept().ok();
        process.is_some()
    });
    let process = Channel::new(process.expect("a connection").0);
    let input = process.receive().2.expect("a socket");
    (Channel::new(input.into()), process.0)
}

#[test]
#[ignore = "a node runs it as its new process"]
#[expect(clippy::disallowed_methods, reason = "the variable is part of the handover")]
fn the_new_process_passes_its_input_to_the_test() {
    let Ok(test) = UnixStream::connect(MEETING_SOCKET) else { return };
    assert!(std::env::var_os("RLNODE_HANDOVER").is_some());
    let test = Channel(test);
    test.send(STEP, b"", Some(io::stdin().as_fd()));
    // The process lasts until the test drops its end.
    let _ = (&test.0).read(&mut [0]);
}

/// Plays a new process of a release, which refuses every other step, order and kind of message.
pub(crate) fn take_over(channel: &Channel) -> Vec<Recorded> {
    let mut messages = Vec::new();
    let mut phase = "sockets";
    let mut last_kinds = Vec::new();
    while phase != "ended" {
        let (kind, payload, socket) = channel.receive();
        if kind != STEP {
            assert_ne!(phase, "sockets", "usage follows the offer");
            assert_eq!(kind == HISTORY, phase == "history", "only the history follows the end");
            let (saved_ns, list) = payload.split_first_chunk().expect("a time");
            let age_ns = boot_ns().checked_sub(u64::from_le_bytes(*saved_ns));
            let is_recent = age_ns.is_some_and(|it| u128::from(it) < PATIENCE.as_nanos());
            assert!(is_recent, "usage has the time since boot");
            messages.push(Recorded::Usage(kind, list.to_vec()));
            continue;
        }
        let step: Value = serde_json::from_slice(&payload).expect("JSON");
        let name = step.as_str().or_else(|| Some(step.as_object()?.keys().next()?));
        let mut reply = None;
        last_kinds.extend((0..step["end"]["owed_lists"].as_u64().unwrap_or(0)).map(|_| TAKES));
        last_kinds.extend((step["end"]["has_doubts"] == true).then_some(DOUBTS));
        match (phase, name.expect("a step has a name"), socket.is_some()) {
            ("sockets", "socket", true) | ("serving", "connection", true) => {}
            ("sockets", "offer", _) => phase = "copying",
            ("copying", "catch_up", _) => reply = Some(json!("caught_up")),
            ("copying", "take_over", _) => {
                reply = Some(json!("serving"));
                phase = "serving";
            }
            ("serving", "end", _) if step["end"]["has_history"] == true => {
                phase = "history";
            }
            ("serving", "end", _) | ("history", "history_end", _) => phase = "ended",
            _ => panic!("the release refuses {step} in the phase `{phase}`"),
        }
        messages.push(Recorded::Step(step));
        if let Some(reply) = reply {
            channel.send_step(&reply, None);
            messages.push(Recorded::Reply(reply));
        }
    }
    for expected in last_kinds {
        let (kind, payload, _) = channel.receive();
        assert_eq!(kind, expected, "only the announced lists follow the history");
        messages.push(Recorded::Usage(kind, payload[size_of::<u64>()..].to_vec()));
    }
    messages
}

/// What an old process has sent.
#[derive(Default)]
struct Sent {
    steps: Vec<Value>,
    records: Records,
    history: History,
}

impl Sent {
    fn of(messages: &[Recorded]) -> Self {
        let mut sent = Self::default();
        for message in messages {
            match message {
                Recorded::Step(step) => sent.steps.push(step.clone()),
                Recorded::Usage(HISTORY, list) => sent.history.read(list),
                Recorded::Usage(TAKES, list) => sent.records.read_takes(list),
                Recorded::Usage(DOUBTS, list) => sent.records.read_doubts(list),
                Recorded::Usage(kind, list) => sent.records.read(*kind, list),
                Recorded::Reply(_) => {}
            }
        }
        sent
    }
}

/// Restarts `node`, which must send the steps and the usage of `recording` that it got.
pub(crate) fn hand_back(node: &mut Node, recording: &[Recorded], promises: &mut Promises) {
    let given = Sent::of(recording);
    let mut operator = node.connection();
    let (channel, _process) = begin_restart(node, &mut operator);
    let found = Sent::of(&take_over(&channel));
    let response = operator.receive().expect("a response").json();
    let expected = json!({ "process": "<number>" });
    promises.check("`POST /v1/restart`", &pattern::faults(&expected, &response));
    promises.check(
        "the old process exits",
        &pattern::faults(&json!(0), &json!(node.wait(PATIENCE).code())),
    );

    for mut step in given.steps {
        if let Some(is_unshared) = step.pointer_mut("/end/is_unshared") {
            *is_unshared = "<bool>".into();
        }
        let is_sent = found.steps.iter().any(|it| pattern::faults(&step, it).is_empty());
        let fault = (!is_sent).then(|| format!("it sends {}", json!(found.steps)));
        promises.check(&format!("the step {step}"), fault.as_slice());
    }
    promises.check("the new process gets all usage", &given.records.faults(&found.records));
    promises.check("the new process gets the history", &given.history.faults(&found.history));
}

/// Waits until `node` serves the `clients` of a recording, and the HTTP connection that asks.
pub(crate) fn await_connections(node: &Node, clients: &[(Value, UnixStream)]) {
    wait_until("the node serves the connections", PATIENCE, || {
        let metrics = node.metrics();
        clients.iter().all(|(listener, _)| {
            let count = if listener == "http" { 2 } else { 1 };
            metrics.text().contains(&format!("rlnode_connections{{door={listener}}} {count}"))
        })
    });
}

/// The other member is absent, so the usage and the cluster's size can come only from `messages`.
fn hand_over_member(messages: &str) -> (Node, Vec<Recorded>) {
    let at = [free_address(), free_address()];
    let folder = folder_with(&file_of(&at));
    write_private(&folder.path().join("secret.pem"), SECRET);
    for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", "a"]] {
        assert_eq!(run_in(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let recording = recording(&messages.replace("{a}", &at[0]));
    (hand_over(&folder, "a", &recording).0, recording)
}

/// The member's messages, with this `view` in the offer.
fn with_view(members: usize, reached: usize, isolated: bool) -> String {
    let view = json!({ "members": members, "reached": reached, "isolated": isolated });
    let fields = format!("\"members\":{members},\"view\":{view}");
    text("handover/member.txt").replace("\"members\":2", &fields)
}

#[test]
fn a_member_goes_on_with_the_offered_view_but_never_passes_it_on() {
    let mut promises = Promises::new(LOSS);
    for (reached, isolated, quota) in [(5, false, 100), (3, false, 60), (2, true, 20)] {
        let (mut node, mut messages) =
            repeat_after_stall("the view applies", Duration::from_millis(500), |_| {
                let (node, messages) = hand_over_member(&with_view(5, reached, isolated));
                let left = testkit::fleet::left(&node, "bob");
                assert!(left <= quota, "{left} are left after a view of {reached}");
                (left == quota).then_some((node, messages))
            });
        messages.retain(|it| matches!(it, Recorded::Usage(..)));
        let own = json!({ "members": 5, "reached": 1, "isolated": true });
        messages.push(Recorded::Step(json!({ "offer": { "view": own } })));
        hand_back(&mut node, &messages, &mut promises);
    }
    promises.assert_kept();
}

/// Offers a standalone node's sockets, and reports `version` if that is given. Returns the reply.
fn reply_to_offer(offer: &Value, version: Option<&str>) -> Value {
    let folder = folder_with(&text("storage/0.2.0/cluster.toml"));
    let (ours, theirs) = UnixStream::pair().expect("sockets");
    let mut command = rlnode(&[]);
    command.env("RLNODE_HANDOVER", "1");
    let _node = spawn_by(command, OwnedFd::from(theirs).into(), &folder, "n1");
    let channel = Channel::new(ours);
    let role = json!({ "listener": "http", "address": "n1.http" });
    let http = UnixListener::from(bind(&role, folder.path()).0);
    channel.send_step(&json!({ "socket": role }), Some(http.as_fd()));
    channel.send_step(&json!({ "offer": offer }), None);
    if let Some(version) = version {
        channel.send_step(&json!("catch_up"), None);
        let mut asking = None;
        wait_until("the new process asks for the status", PATIENCE, || {
            asking = http.accept().ok();
            asking.is_some()
        });
        let (mut asking, _) = asking.expect("a connection");
        let mut request = [0; 27];
        asking.read_exact(&mut request).expect("a request");
        assert_eq!(&request, b"GET /v1/status HTTP/1.0\r\n\r\n");
        let response = format!("HTTP/1.0 200 OK\r\n\r\n{}", json!({ "version": version }));
        asking.write_all(response.as_bytes()).expect("the new process waits");
    }
    serde_json::from_slice(&channel.receive().1).expect("JSON")
}

#[test]
fn a_process_before_0_9_0_is_refused_with_advice() {
    let advice = "upgrade a release before 0.9.0 through 0.9.0";
    let error = |reply: Value| reply["failed"]["error"].as_str().unwrap_or_default().to_owned();
    let mut offer = json!({
        "version": 1, "folder": 0, "fingerprint": 1, "secret": null, "is_ready": true,
        "members": null, "has_storage_fault": false, "is_service": false,
    });
    // Up to release 0.4.0, the offer itself lacks a field.
    let refused = error(reply_to_offer(&offer, None));
    assert!(refused.contains(&format!("speaks another protocol; {advice}")), "{refused}");

    offer["protection"] = json!({ "is_closed": false, "without_tokens": [], "tls": null });
    for version in ["0.5.0", "0.8.0"] {
        let refused = error(reply_to_offer(&offer, Some(version)));
        assert!(refused.contains(&format!("runs `{version}`; {advice}")), "{refused}");
    }
    for version in ["0.9.0", "0.10.0", "1.0.0"] {
        assert_eq!(reply_to_offer(&offer, Some(version)), "caught_up", "{version}");
    }
}

#[test]
fn a_new_process_says_why_it_cannot_start() {
    let mut promises = Promises::new(LOSS);
    let (ours, theirs) = UnixStream::pair().expect("sockets");
    let mut command = rlnode(&[]);
    command.env("RLNODE_HANDOVER", "1");
    let input = OwnedFd::from(theirs).into();
    let _node = spawn_by(command, input, &folder_with("no TOML"), "n1");
    let found = String::from_utf8(Channel::new(ours).receive().1).expect("text");
    let faults = pattern::faults_of_text(r#"{"failed": {"error": "<text>"}}"#, &found);
    promises.check("the step `failed`", &faults);
    promises.assert_kept();
}
