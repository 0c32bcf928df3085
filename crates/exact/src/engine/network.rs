//! Raft's calls between the voters: the caller's side, and the receiver's.

use std::io;
use std::sync::Arc;

use compact::SortedMap;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, RaftNetwork, RaftNetworkFactory, Snapshot};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use wire::exact::{Ballot, ExactMessage, LogEntry, RaftCall, RaftReply, RaftRequest, RawBytes};

use super::convert::{
    LogId, Raft, Types, Vote, entry_bytes, from_entry, to_ballot, to_entry, to_log_id, to_position,
    to_vote,
};
use super::machine::to_snapshot;
use crate::context::Context;

/// One call has no more entries than take this much memory, or else one. It thus delays the mesh's
/// frames on the same link no longer than a batch does.
const APPEND_BYTES_MAX: u64 = 1 << 20;
const SNAPSHOT_PART_BYTES: usize = 256 << 10;
/// The last part may take longer to install. The next attempt then finds it installed.
const SNAPSHOT_PART_TICKS: u32 = 60;

type Replied<T> = Result<T, RPCError<u64, BasicNode, RaftError<u64>>>;

/// The calls of this node that await their reply. The engine has one open call per peer and kind.
#[derive(Debug)]
pub(crate) struct OpenCalls(Mutex<(u64, SortedMap<u64, oneshot::Sender<RaftReply>>)>);

impl OpenCalls {
    /// `first_id` is random, so that a late reply to an earlier process matches no call.
    pub(crate) fn new(first_id: u64) -> Self {
        Self(Mutex::new((first_id, SortedMap::new())))
    }

    fn open(&self) -> (u64, oneshot::Receiver<RaftReply>) {
        let ((last_id, open), (sender, reply)) = (&mut *self.0.lock(), oneshot::channel());
        open.retain(|_, sender| !sender.is_closed());
        *last_id = last_id.wrapping_add(1);
        open.insert(*last_id, sender);
        (*last_id, reply)
    }

    pub(crate) fn handle_reply(&self, id: u64, reply: RaftReply) {
        if let Some(sender) = self.0.lock().1.remove(&id) {
            // The engine may have stopped waiting.
            let _ = sender.send(reply);
        }
    }
}

/// Makes a [`Connection`] for each peer.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) context: Arc<Context>,
    pub(crate) calls: Arc<OpenCalls>,
    pub(crate) group: u64,
}

#[derive(Debug)]
pub(crate) struct Connection {
    network: Network,
    id: u64,
    name: String,
    /// The last entry that the peer has confirmed, and when.
    confirmed: Option<(Option<LogId>, u64)>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, id: u64, node: &BasicNode) -> Connection {
        let (network, name) = (self.clone(), node.addr.clone());
        Connection { network, id, name, confirmed: None }
    }
}

impl Connection {
    async fn call(&self, vote: Vote, request: RaftRequest) -> RaftReply {
        let (Network { context, calls, group }, to) = (&self.network, self.id);
        let (id, reply) = calls.open();
        let call = RaftCall { id, group: *group, to, vote: to_ballot(vote), request };
        if !context.send(&self.name, ExactMessage::Call(call)) {
            return RaftReply::Failed;
        }
        reply.await.unwrap_or(RaftReply::Failed)
    }

    /// Waits for as long as the peer is `heard`, or as long as it is not.
    async fn while_heard_is(&self, heard: bool) {
        let context = &self.network.context;
        let is_heard = || {
            let roster = context.roster.lock();
            roster.find(context.host.now_ns(), &self.name).is_some_and(|it| it.beacon.id == self.id)
        };
        while is_heard() == heard {
            tokio::time::sleep(context.ticks(2)).await;
        }
    }
}

fn unreachable_voter<E: From<Unreachable>>() -> E {
    Unreachable::new(&io::Error::from(io::ErrorKind::NotConnected)).into()
}

impl RaftNetwork<Types> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Replied<AppendEntriesResponse<u64>> {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        let (last, context) =
            (entries.last().map(|it| it.log_id).or(prev_log_id), &self.network.context);
        // The engine announces each commit at once, and the next entry would wait for that round
        // trip. No follower needs to know so soon, so this call fails as if the link had lost it.
        let is_known =
            |(entry, at_ns)| entry == last && context.host.now_ns() - at_ns < context.ticks_ns(1);
        if entries.is_empty() && self.confirmed.is_some_and(is_known) {
            return Err(NetworkError::new(&io::Error::from(io::ErrorKind::WouldBlock)).into());
        }
        let (count, mut bytes) = (entries.len(), 0);
        let fits = |entry: &LogEntry| {
            let is_first = bytes == 0;
            bytes += entry_bytes(entry);
            is_first || bytes <= APPEND_BYTES_MAX
        };
        let entries: Vec<_> = entries.into_iter().map(from_entry).take_while(fits).collect();
        let cut_at =
            entries.last().filter(|_| entries.len() < count).map(|it| to_log_id(it.position));
        let request = RaftRequest::Append(
            prev_log_id.map(to_position),
            entries,
            leader_commit.map(to_position),
        );
        match self.call(vote, request).await {
            RaftReply::Done if cut_at.is_some() => {
                Ok(AppendEntriesResponse::PartialSuccess(cut_at))
            }
            RaftReply::Done => {
                self.confirmed = Some((last, context.host.now_ns()));
                Ok(AppendEntriesResponse::Success)
            }
            RaftReply::Conflict => Ok(AppendEntriesResponse::Conflict),
            RaftReply::Voted(higher) => Ok(AppendEntriesResponse::HigherVote(to_vote(higher))),
            RaftReply::Polled(..) | RaftReply::Failed => Err(unreachable_voter()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Replied<VoteResponse<u64>> {
        match self.call(request.vote, RaftRequest::Vote(request.last_log_id.map(to_position))).await
        {
            RaftReply::Polled(vote, vote_granted, last) => Ok(VoteResponse {
                vote: to_vote(vote),
                vote_granted,
                last_log_id: last.map(to_log_id),
            }),
            _ => Err(unreachable_voter()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        let (file, context) = (*snapshot.snapshot, &self.network.context);
        let send = async {
            for (number, part) in file.chunks(SNAPSHOT_PART_BYTES).enumerate() {
                let offset = number * SNAPSHOT_PART_BYTES;
                let is_last = offset + part.len() == file.len();
                let call = self.call(
                    vote,
                    RaftRequest::Snapshot(offset as u64, RawBytes(part.to_vec()), is_last),
                );
                let reply = tokio::select! {
                    biased;
                    reply = timeout(context.ticks(SNAPSHOT_PART_TICKS), call) => reply,
                    // Its link may have lost the call.
                    () = self.while_heard_is(true) => break,
                };
                match reply {
                    Ok(RaftReply::Done) => {}
                    Ok(RaftReply::Voted(vote)) => return Ok(SnapshotResponse::new(to_vote(vote))),
                    _ => break,
                }
            }
            // Each attempt reads the whole file, so the next one waits until it can succeed.
            drop(file);
            self.while_heard_is(false).await;
            Err(unreachable_voter())
        };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => sent,
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.network.context.ticks(1)))
    }
}

/// The parts of a snapshot that have come, with the vote of their sender.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReceiver(Mutex<(Ballot, Vec<u8>)>);

impl SnapshotReceiver {
    /// Adds a part, and returns the file after the last one. `Err` means that a part is missing.
    fn add(
        &self,
        vote: Ballot,
        offset: u64,
        part: &[u8],
        is_last: bool,
    ) -> Result<Option<Vec<u8>>, ()> {
        let (sender, file) = &mut *self.0.lock();
        if offset == 0 {
            (*sender, *file) = (vote, Vec::new());
        } else if (*sender, file.len() as u64) != (vote, offset) {
            return Err(());
        }
        file.extend_from_slice(part);
        Ok(is_last.then(|| std::mem::take(file)))
    }
}

/// Lets the engine handle a call that is meant for it.
pub(crate) async fn answer(raft: &Raft, snapshots: &SnapshotReceiver, call: RaftCall) -> RaftReply {
    let vote = to_vote(call.vote);
    match call.request {
        RaftRequest::Append(previous, entries, committed) => {
            let request = AppendEntriesRequest {
                vote,
                prev_log_id: previous.map(to_log_id),
                entries: entries.into_iter().map(to_entry).collect(),
                leader_commit: committed.map(to_log_id),
            };
            match raft.append_entries(request).await {
                Ok(AppendEntriesResponse::Success) => RaftReply::Done,
                Ok(AppendEntriesResponse::Conflict) => RaftReply::Conflict,
                Ok(AppendEntriesResponse::HigherVote(vote)) => RaftReply::Voted(to_ballot(vote)),
                Ok(AppendEntriesResponse::PartialSuccess(_)) | Err(_) => RaftReply::Failed,
            }
        }
        RaftRequest::Vote(last) => {
            match raft.vote(VoteRequest::new(vote, last.map(to_log_id))).await {
                Ok(it) => RaftReply::Polled(
                    to_ballot(it.vote),
                    it.vote_granted,
                    it.last_log_id.map(to_position),
                ),
                Err(_) => RaftReply::Failed,
            }
        }
        RaftRequest::Snapshot(offset, RawBytes(part), is_last) => {
            let snapshot = match snapshots.add(call.vote, offset, &part, is_last) {
                Ok(None) => return RaftReply::Done,
                Ok(Some(file)) => to_snapshot(file.into()),
                Err(()) => None,
            };
            let Some(snapshot) = snapshot else { return RaftReply::Failed };
            let installed = raft.install_full_snapshot(vote, snapshot).await;
            installed.map_or(RaftReply::Failed, |it| RaftReply::Voted(to_ballot(it.vote)))
        }
    }
}
