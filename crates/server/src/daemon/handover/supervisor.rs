//! Keeps the supervisor from mistaking the end of the old process for the end of the node.

use std::fs::{self, File};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::io::Errno;
use rustix::process::{Pid, getppid, test_kill_process};

use crate::host::environment;

const LOG_TARGET: &str = "rlnode::handover::supervisor";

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
        "a wrapper has started the node, so systemd would stop the new process with the old one; \
         start rlnode directly or by `exec`, and use `systemctl restart` this time"
    } else {
        return Ok(());
    };
    Err(io::Error::other(why))
}

/// Whether systemd has started a wrapper, so that the service ends with this process. The wrapper
/// either waits for this process, or has exited and left its id in a PID file.
fn is_wrapped() -> bool {
    let main = environment::text(environment::SERVICE_PROCESS).and_then(|id| id.parse().ok());
    // A service may also be a terminal, whose shell outlives its commands.
    let Some(main) = main.and_then(Pid::from_raw).filter(|_| File::open("/dev/tty").is_err())
    else {
        return false;
    };
    let mut ancestors = std::iter::successors(getppid(), |id| parent_of_wrapper(*id));
    let has_forked = environment::text(environment::SERVICE_PID_FILE).is_some()
        && test_kill_process(main) == Err(Errno::SRCH);
    has_forked || ancestors.any(|id| id == main)
}

/// Returns `None` unless the process `id` is a shell, or has only one child, as `flock` and `su` do.
fn parent_of_wrapper(id: Pid) -> Option<Pid> {
    let read =
        |name: &str| fs::read_to_string(format!("/proc/{}/{name}", id.as_raw_nonzero())).ok();
    let status = read("status")?;
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let children = read(&format!("task/{}/children", id.as_raw_nonzero())).unwrap_or_default();
    let only_waits = field("Threads:")? == "1" && children.split_whitespace().count() <= 1;
    Pid::from_raw(field("PPid:")?.parse().ok()?).filter(|_| only_waits || is_shell(id))
}

fn is_shell(id: Pid) -> bool {
    let program = fs::read_link(format!("/proc/{}/exe", id.as_raw_nonzero()));
    program.is_ok_and(|it| it.to_string_lossy().ends_with("sh"))
}

/// Tells systemd that the node listens, which a unit of `Type=notify` waits for.
pub(crate) fn announce_ready() {
    match notify("READY=1") {
        Err(error) if environment::text(environment::NOTIFY_SOCKET).is_some() => {
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                "systemd cannot be told that the node is ready"
            );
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
