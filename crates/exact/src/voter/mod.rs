//! A voter. It opens its folder, finds its group, and then runs the engine with four duties:
//!
//! | duty | module |
//! |---|---|
//! | tell all members its state, and stand for election | `election` |
//! | as the leader, decide takes | `lead` |
//! | as the leader, replace voters | `membership` |
//! | answer the other voters | this one |

mod brief_marks;
mod election;
mod founding;
mod lead;
mod margin;
mod membership;
mod running;
mod vouchers;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use wire::exact::{Beacon, ExactMessage, RaftCall, RaftReply};

use self::founding::OpenFolder;
use self::running::{Voter, announce};
pub(crate) use self::vouchers::Question;
use crate::context::{Context, LOG_TARGET};
use crate::engine::{self, OpenCalls, SnapshotReceiver};
use crate::rules::Rules;

/// Twice the takes that the largest cluster has in flight. Further ones are declined.
const TAKES_MAX: usize = 1_024;
/// The most calls that wait, and the most that the engine has. Raft repeats a dropped call.
const CALLS_MAX: usize = 64;
/// A voter that has failed opens its folder again after this many ticks.
const RETRY_TICKS: u32 = 20;

/// A node's place among the voters, whether it has one now or not.
pub(crate) struct Seat {
    context: Arc<Context>,
    pub(crate) rules: Rules,
    open_calls: Arc<OpenCalls>,
    takes: mpsc::Sender<(Arc<str>, Question)>,
    calls: mpsc::Sender<(Arc<str>, RaftCall)>,
    /// [`Self::run_during`] takes it.
    inbox: Mutex<Option<VoterInbox>>,
    /// The running engine, so that it can be stopped.
    engine: Mutex<Option<engine::Raft>>,
}

#[derive(Debug)]
struct VoterInbox {
    takes: mpsc::Receiver<(Arc<str>, Question)>,
    calls: mpsc::Receiver<(Arc<str>, RaftCall)>,
}

impl Seat {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let (takes, calls) = (mpsc::channel(TAKES_MAX), mpsc::channel(CALLS_MAX));
        Self {
            open_calls: Arc::new(OpenCalls::new(context.host.random())),
            context,
            rules: Rules::default(),
            takes: takes.0,
            calls: calls.0,
            inbox: Mutex::new(Some(VoterInbox { takes: takes.1, calls: calls.1 })),
            engine: Mutex::default(),
        }
    }

    pub(crate) fn handle_question(&self, from: Arc<str>, question: Question) {
        let is_running = self.engine.lock().is_some();
        match self.takes.try_reserve() {
            Ok(place) if is_running => place.send((from, question)),
            _ => lead::decline(&self.context, &from, &question),
        }
    }

    pub(crate) fn handle_call(&self, from: Arc<str>, call: RaftCall) {
        let (is_running, id) = (self.engine.lock().is_some(), call.id);
        if !(is_running && self.calls.try_send((Arc::clone(&from), call)).is_ok()) {
            self.context.send(&from, ExactMessage::Reply(id, RaftReply::Failed));
        }
    }

    pub(crate) fn handle_reply(&self, id: u64, reply: RaftReply) {
        self.open_calls.handle_reply(id, reply);
    }

    /// Votes whenever the settings name this node, until `other` is done.
    pub(crate) async fn run_during(&self, other: impl Future<Output = ()>) {
        let mut inbox = self.inbox.lock().take().expect("the seat runs once");
        tokio::select! {
            biased;
            () = other => {}
            never = self.follow_settings(&mut inbox) => match never {},
        }
        self.stop_engine(&mut inbox).await;
    }

    async fn follow_settings(&self, inbox: &mut VoterInbox) -> Infallible {
        let mut settings = self.context.settings.subscribe();
        let own_dir =
            |it: &crate::host::Settings| it.has_voter(&self.context.node).then(|| it.dir.clone());
        loop {
            let dir: Option<PathBuf> = own_dir(&settings.borrow());
            let changed = async { drop(settings.wait_for(|it| own_dir(it) != dir).await) };
            match &dir {
                None => changed.await,
                Some(dir) => tokio::select! {
                    biased;
                    () = changed => self.stop_engine(inbox).await,
                    never = self.keep_voting(dir, inbox) => match never {},
                },
            }
        }
    }

    async fn keep_voting(&self, dir: &Path, inbox: &mut VoterInbox) -> Infallible {
        let mut reported = String::new();
        loop {
            let Err(fault) = self.vote(dir, inbox).await;
            self.stop_engine(inbox).await;
            let fault = format!("`{}`: {fault}", dir.display());
            if reported != fault {
                tracing::error!(target: LOG_TARGET, "this voter cannot vote: {fault}");
            }
            for _ in 0..RETRY_TICKS / engine::HEARTBEAT_TICKS {
                announce(&self.context, Beacon { fault: fault.clone(), ..Beacon::default() });
                sleep(self.context.ticks(engine::HEARTBEAT_TICKS)).await;
            }
            reported = fault;
        }
    }

    async fn vote(&self, dir: &Path, inbox: &mut VoterInbox) -> Result<Infallible, String> {
        let mut folder = OpenFolder::open(&self.context, dir, &self.rules).await?;
        folder.find_group(&self.context).await.map_err(|error| error.to_string())?;
        let voter = Voter::start(
            &self.context,
            (folder.log, folder.view, folder.machine),
            &self.open_calls,
            &self.rules,
        )
        .await?;
        *self.engine.lock() = Some(voter.raft.clone());
        tokio::select! {
            biased;
            never = answer_calls(&voter, &mut inbox.calls) => match never {},
            never = lead::run(&voter, &mut inbox.takes) => match never {},
            fault = election::run(&voter) => Err(fault),
            never = membership::run(&voter) => match never {},
        }
    }

    /// Also tells the members, so that their checks wait for the next leader.
    async fn stop_engine(&self, inbox: &mut VoterInbox) {
        let Some(raft) = self.engine.lock().take() else { return };
        announce(&self.context, Beacon { fault: "it has stopped".into(), ..Beacon::default() });
        lead::decline_all(&self.context, &mut inbox.takes);
        // An engine that waits for a hung disk keeps the folder locked, so no other can write there.
        let _ = timeout(self.context.ticks(10), raft.shutdown()).await;
    }
}

async fn answer_calls(
    voter: &Voter,
    calls: &mut mpsc::Receiver<(Arc<str>, RaftCall)>,
) -> Infallible {
    let snapshots = SnapshotReceiver::default();
    let answer = async |from: Arc<str>, call: RaftCall| {
        let id = call.id;
        // A call for the former folder of this node must not reach a voter that lacks its promises.
        let reply = match (call.group, call.to) == (voter.group, voter.id) {
            true => engine::answer(&voter.raft, &snapshots, call).await,
            false => RaftReply::Failed,
        };
        voter.context.send(&from, ExactMessage::Reply(id, reply));
    };
    let mut answers = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = answers.next() => {}
            Some((from, call)) = calls.recv(), if answers.len() < CALLS_MAX => answers.push(answer(from, call)),
        }
    }
}
