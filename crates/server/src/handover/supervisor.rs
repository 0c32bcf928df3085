//! Keeps the supervisor from mistaking the end of the old process for the end of the node.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{fs, io};

use rustix::process::{Pid, getppid, getsid};

use crate::environment;

/// Whether systemd has started this process as the main one of a service.
pub(crate) fn is_service() -> bool {
    // Versions before 248 do not name the process.
    let is_main = match environment::text(environment::SERVICE_PROCESS) {
        Some(id) => id == std::process::id().to_string(),
        None => getppid().is_some_and(|parent| parent.is_init()),
    };
    is_main && environment::text(environment::SERVICE_RUN).is_some()
}

/// Fails if the supervisor would stop the new process together with this one.
pub(crate) fn check_supervisor(is_service: bool) -> io::Result<()> {
    let why = if std::process::id() == 1 {
        "the node is the first process of its container, which ends with it; replace the container"
    } else if is_service && environment::text(environment::NOTIFY_SOCKET).is_none() {
        "systemd would stop the new process with the old one; add `NotifyAccess=main` to the \
         unit, and use `systemctl restart` this time"
    } else if !is_service && is_wrapped() {
        "systemd would stop the new process with the script that started the old one; let the \
         script `exec` rlnode, and use `systemctl restart` this time"
    } else {
        return Ok(());
    };
    Err(io::Error::other(why))
}

/// Whether only shells stand between this process and the main one of its service. The service then
/// ends with this process. A terminal of a service has a session of its own.
fn is_wrapped() -> bool {
    let main = environment::text(environment::SERVICE_PROCESS).and_then(|id| id.parse().ok());
    let main = main.and_then(Pid::from_raw).filter(|main| getsid(None) == Ok(*main));
    let mut ancestors = std::iter::successors(getppid(), |id| parent_of_shell(*id));
    main.is_some_and(|main| ancestors.any(|id| id == main))
}

/// Returns `None` unless the process `id` is a shell.
fn parent_of_shell(id: Pid) -> Option<Pid> {
    let id = id.as_raw_nonzero();
    let program = fs::read_link(format!("/proc/{id}/exe")).ok()?;
    let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?;
    Pid::from_raw(parent).filter(|_| program.to_string_lossy().ends_with("sh"))
}

/// Tells systemd that the node listens, which a unit of `Type=notify` waits for.
pub(crate) fn announce_ready() {
    match notify("READY=1") {
        Err(error) if environment::text(environment::NOTIFY_SOCKET).is_some() => {
            tracing::warn!(%error, "systemd cannot be told that the node is ready");
        }
        _ => {}
    }
}

/// Tells systemd that the process `id` is the main one now.
pub(crate) fn announce_main(id: u32) -> io::Result<()> {
    notify(&format!("MAINPID={id}"))
}

fn notify(state: &str) -> io::Result<()> {
    let path = environment::text(environment::NOTIFY_SOCKET).ok_or(io::ErrorKind::NotFound)?;
    let address = match path.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&path)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}
