//! Starts the new process of a restart as the original command would start it now.
//!
//! systemd waits at a stop only for a main process that is its own child. It kills any other at
//! once. A service therefore starts its successor through a child that exits, so that systemd
//! inherits the new process before it hears of it.

use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};
use serving::host::environment;

use super::channel::{HandoverChannel, HandoverMessage, HandoverStep, encode, unexpected};

/// The value of [`environment::HANDOVER`] for the child in between.
const DETACH: &str = "detach";

/// What a process must know about its own start to repeat it.
#[derive(Debug)]
pub(crate) struct Launcher {
    /// Whether this is the main process of a systemd service.
    pub(crate) is_service: bool,
    /// The working folder by its name, whose links a deployment may point elsewhere.
    folder: Option<PathBuf>,
}

/// The new process.
#[derive(Debug)]
pub(super) enum Launched {
    Child(Child),
    Detached(u32),
}

impl Launcher {
    /// Call this at the start, while the shell's name of the folder is still true.
    pub(crate) fn new(is_service: bool) -> Self {
        let identity = |path: &Path| path.metadata().map(|it| (it.dev(), it.ino())).ok();
        let folder = environment::text(environment::WORKING_FOLDER).map(PathBuf::from);
        let folder = folder.filter(|it| it.is_absolute() && identity(it) == identity(".".as_ref()));
        Self { is_service, folder }
    }

    pub(super) async fn launch(&self) -> io::Result<(Launched, HandoverChannel)> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut channel = HandoverChannel::new(ours)?;
        let mut child = self.spawn(theirs)?;
        if !self.is_service {
            return Ok((Launched::Child(child), channel));
        }
        tokio::task::spawn_blocking(move || child.wait()).await??;
        match channel.receive().await? {
            HandoverMessage::Step(HandoverStep::Detached(id), _) => {
                Ok((Launched::Detached(id), channel))
            }
            HandoverMessage::Step(HandoverStep::Failed { error }, _) => Err(cannot_start(&error)),
            _ => Err(unexpected()),
        }
    }

    fn spawn(&self, channel: UnixStream) -> io::Result<Child> {
        let mut command = own_command(self.is_service)?;
        if let Some(folder) = self.folder.as_ref().filter(|it| it.is_dir()) {
            command.current_dir(folder);
        }
        spawn(command.stdin(OwnedFd::from(channel)))
    }
}

impl Launched {
    pub(super) fn id(&self) -> u32 {
        match self {
            Self::Child(child) => child.id(),
            Self::Detached(id) => *id,
        }
    }

    /// An error means that the process has already ended.
    pub(super) fn kill(&mut self) {
        match self {
            Self::Child(child) => drop(child.kill().and_then(|()| child.wait())),
            Self::Detached(id) => {
                let _ = Pid::from_raw(id.cast_signed()).map(|it| kill_process(it, Signal::KILL));
            }
        }
    }
}

/// Starts the new process, if this one is the child in between. It must then exit.
pub fn detach_if_asked() -> bool {
    if environment::text(environment::HANDOVER).as_deref() != Some(DETACH) {
        return false;
    }
    let step = match own_command(false).and_then(|mut command| spawn(&mut command)) {
        Ok(child) => HandoverStep::Detached(child.id()),
        Err(error) => HandoverStep::Failed { error: error.to_string() },
    };
    // Without this message, the old process sees the end of the channel.
    let channel = io::stdin().as_fd().try_clone_to_owned().map(UnixStream::from);
    let _ = channel.and_then(|mut channel| channel.write_all(&encode(&step)));
    true
}

/// This process's command line again. With `detaches`, this very program runs it and passes it on.
fn own_command(detaches: bool) -> io::Result<Command> {
    let mut arguments = std::env::args_os();
    let program = arguments.next().ok_or(ErrorKind::NotFound)?;
    // The name finds a program that an upgrade has replaced. `/proc/self/exe` does not.
    let mut command = Command::new(if detaches { "/proc/self/exe".as_ref() } else { &*program });
    command.arg0(&program).args(arguments);
    command.env(environment::HANDOVER, if detaches { DETACH } else { "1" });
    Ok(command)
}

fn spawn(command: &mut Command) -> io::Result<Child> {
    let spawned = command.spawn();
    let program = command.get_program().display();
    spawned.map_err(|error| io::Error::other(format!("`{program}` cannot be run: {error}")))
}

pub(super) fn cannot_start(error: &str) -> io::Error {
    io::Error::other(format!("the new process cannot start: {error}"))
}
