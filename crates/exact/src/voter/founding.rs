//! Opens a voter's folder, and finds the group that an empty one belongs to.
//!
//! A voter's id is the random id of its folder. One whose files are lost or damaged thus comes
//! back as another voter, whose word counts only after the group has taken it in.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use compact::CompactSort;
use tokio::time::sleep;
use wire::exact::{Beacon, EntryContent, LogEntry, LogPosition, VoterRecord, VoterSet};

use super::running::announce;
use crate::context::{Context, LOG_TARGET};
use crate::engine::{HEARTBEAT_TICKS, Log, LogView, Machine, MachineState};
use crate::file::FileFault;
use crate::host::Folder;
use crate::rules::{Rule, Rules};

/// In a restart, the previous process may keep the folder for this many ticks.
const LOCK_TICKS: u32 = 200;
const DAMAGED_FILE: &str = "log.damaged";

/// A voter's files, read and checked.
#[derive(Debug)]
pub(super) struct OpenFolder {
    pub(super) log: Log,
    pub(super) view: LogView,
    pub(super) machine: Machine,
}

impl OpenFolder {
    /// The error says what is wrong, and what to do.
    pub(super) async fn open(context: &Context, dir: &Path, rules: &Rules) -> Result<Self, String> {
        let text =
            |error: io::Error| format!("{error}; look at the disk, and at the folder's owner");
        let folder = lock(context, dir).await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                "another process uses it; give each node its own `dir`".into()
            }
            _ => text(error),
        })?;
        let log = folder.read(Log::FILE).await.map_err(text)?;
        let snapshot = folder.read(Machine::FILE).await.map_err(text)?;
        let (view, state) = match read(&log, &snapshot).await {
            Ok(read) => read,
            Err(FileFault::Format(format)) => {
                return Err(format!(
                    "its files have the format {format} of a later release; upgrade, or empty it"
                ));
            }
            Err(FileFault::Damaged) => {
                if !log.is_empty() {
                    tracing::error!(target: LOG_TARGET, dir = %dir.display(), "the files are damaged, so this node joins as a new voter");
                    folder.replace(DAMAGED_FILE, log).await.map_err(text)?;
                }
                folder.replace(Machine::FILE, Bytes::new()).await.map_err(text)?;
                (LogView::new(&context.node, context.host.random().max(1)), MachineState::default())
            }
        };
        let (owner, ..) = view.identity();
        if owner != *context.node {
            return Err(format!(
                "it belongs to the node `{owner}`; give each node its own `dir`, or empty it"
            ));
        }
        if rules.has(Rule::NewTerm) {
            view.resign();
        }
        let machine = Machine::new(state, Arc::clone(&folder), rules.clone());
        let log =
            Log::create(folder, view.clone(), machine.saved.subscribe()).await.map_err(text)?;
        Ok(Self { log, view, machine })
    }

    /// Waits until the voter has a group.
    pub(super) async fn find_group(&mut self, context: &Context) -> io::Result<()> {
        let (_, id, 0) = self.view.identity() else { return Ok(()) };
        tracing::info!(target: LOG_TARGET, "the folder is empty; waiting for a leader, or for all other voters");
        loop {
            announce(context, Beacon { id, ..Beacon::default() });
            sleep(context.ticks(HEARTBEAT_TICKS)).await;
            if let Some(records) = first_records(context, id) {
                return self.log.write(records).await;
            }
        }
    }
}

async fn lock(context: &Context, dir: &Path) -> io::Result<Arc<dyn Folder>> {
    for _ in 0..LOCK_TICKS * 5 {
        match context.host.open_folder(dir).await {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                sleep(context.ticks(1) / 5).await;
            }
            opened => return opened,
        }
    }
    Err(io::ErrorKind::WouldBlock.into())
}

/// An empty log counts as damaged too, because both make a new voter.
async fn read(log: &[u8], snapshot: &[u8]) -> Result<(LogView, MachineState), FileFault> {
    let (view, state) = (LogView::read(log)?, MachineState::read(snapshot).await?);
    let index = |position: Option<LogPosition>| position.map(|it| it.index);
    if index(state.head.last) < index(view.purged()) {
        Err(FileFault::Damaged)
    } else {
        Ok((view, state))
    }
}

/// Joins the leader's group, or else founds one if all voters are there and none has another.
///
/// All founders write the same first entry, and name the group after their ids. So founders that
/// disagree about the voters never count each other's votes.
fn first_records(context: &Context, own_id: u64) -> Option<Vec<VoterRecord>> {
    let names = context.settings.borrow().voters.clone();
    let (roster, now_ns) = (context.roster.lock(), context.host.now_ns());
    // A group that has none of these voters stops at the reload, before it can take one in.
    let is_kept = |group: u64| {
        names.iter().filter_map(|name| roster.find(now_ns, name)).any(|it| it.beacon.group == group)
    };
    if let Some((_, leader)) = roster.leader(now_ns).filter(|(_, it)| is_kept(it.group)) {
        return Some(vec![VoterRecord::Group(leader.group)]);
    }
    let id_of = |name: &str| match *name == *context.node {
        true => Some(own_id),
        false => roster.find(now_ns, name).map(|it| it.beacon.id).filter(|id| *id != 0),
    };
    let nodes = names.into_iter().map(|name| Some((id_of(&name)?, name)));
    let mut nodes = nodes.collect::<Option<Vec<_>>>()?;
    nodes.compact_sort();
    let ids: Vec<_> = nodes.iter().map(|(id, _)| *id).collect();
    let group = ids.iter().fold(0, |sum: u64, id| sum.wrapping_add(*id)).max(1);
    if roster.voters(now_ns).any(|(_, it)| ![0, group].contains(&it.beacon.group)) {
        return None;
    }
    let content = EntryContent::Voters(VoterSet { quorums: vec![ids], nodes });
    Some(vec![
        VoterRecord::Group(group),
        VoterRecord::Entry(LogEntry { position: LogPosition::default(), content }),
    ])
}
