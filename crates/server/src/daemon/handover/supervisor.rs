//! Keeps the supervisor from mistaking the end of the old process for the end of the node.

use std::fs::{self, File};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::io::Errno;
use rustix::process::{Pid, getpid, getppid, getsid, test_kill_process};
use serving::host::environment;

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
    // A service may also be a terminal, whose shell outlives its commands.
    if File::open("/dev/tty").is_ok() {
        return false;
    }
    let mut ancestors = std::iter::successors(getppid(), |id| parent_of_wrapper(*id));
    let main = environment::text(environment::SERVICE_PROCESS).and_then(|id| id.parse().ok());
    // `sudo`, `su -` and `env -i` clear the environment.
    let Some(main) = main.and_then(Pid::from_raw) else { return ancestors.any(is_service_script) };
    let has_forked = environment::text(environment::SERVICE_PID_FILE).is_some()
        && test_kill_process(main) == Err(Errno::SRCH);
    has_forked || ancestors.any(|id| id == main)
}

/// Whether the process `id` is a shell that systemd has started as the service of this process.
/// systemd gives each service its own session.
fn is_service_script(id: Pid) -> bool {
    let name_of_parent = parent_of(id).and_then(|parent| status_field(parent, "Name:"));
    let group = read_proc(id, "cgroup").filter(|it| it.trim_end().ends_with(".service"));
    is_shell(id)
        && name_of_parent.as_deref() == Some("systemd")
        && getsid(Some(id)) == Ok(id)
        && group.is_some_and(|group| read_proc(getpid(), "cgroup") == Some(group))
}

/// Returns `None` unless the process `id` is a shell, or has only one child, as `flock` and `su` do.
fn parent_of_wrapper(id: Pid) -> Option<Pid> {
    let children = read_proc(id, &format!("task/{}/children", id.as_raw_nonzero()));
    let only_waits = status_field(id, "Threads:")? == "1"
        && children.unwrap_or_default().split_whitespace().count() <= 1;
    parent_of(id).filter(|_| only_waits || is_shell(id))
}

fn parent_of(id: Pid) -> Option<Pid> {
    Pid::from_raw(status_field(id, "PPid:")?.parse().ok()?)
}

/// Unlike the link to the program, the command line is readable for another user's process.
fn is_shell(id: Pid) -> bool {
    let command = read_proc(id, "cmdline").unwrap_or_default();
    command.split('\0').next().is_some_and(|program| program.ends_with("sh"))
}

fn status_field(id: Pid, name: &str) -> Option<String> {
    let status = read_proc(id, "status")?;
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
}

fn read_proc(id: Pid, file: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{}/{file}", id.as_raw_nonzero())).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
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
