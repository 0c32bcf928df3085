//! Child processes, their temporary folders, and free ports for them.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use compact::SortedSet;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};
use tempfile::TempDir;

use crate::clock;
use crate::convert::to_ns;
use crate::error::BenchError;
use crate::pin::CpuList;

/// How long a server may take to answer for the first time.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a server may take to exit after SIGTERM before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(6);
/// Lines of a server's log that are shown when it fails.
const LOG_LINES_SHOWN: usize = 12;

/// A running server. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    pid: Pid,
    pidfd: OwnedFd,
    log: PathBuf,
}

impl Process {
    /// Starts `command` and logs its output to a file in `folder`. The process is pinned to `cpus`
    /// from the start, so it sizes itself for them.
    ///
    /// # Errors
    /// Fails if the process cannot start.
    pub fn start(
        name: &str,
        command: &mut Command,
        folder: &Folder,
        cpus: Option<&CpuList>,
    ) -> Result<Self, BenchError> {
        let program = command.get_program().display().to_string();
        let fail =
            |error: io::Error| BenchError::because(format!("cannot start `{program}`"), error);
        let log = folder.path().join(format!("{name}.log"));
        let output = File::create(&log).map_err(fail)?;
        command
            .current_dir(folder.path())
            // A node would keep its usage there, beyond the run and perhaps in a real node's place.
            .env_remove("STATE_DIRECTORY")
            .stdin(Stdio::null())
            .stdout(output.try_clone().map_err(fail)?)
            .stderr(output);
        let child = spawn_on(command, cpus)?.map_err(fail)?;
        let pid = Pid::from_child(&child);
        let pidfd = pidfd_open(pid, PidfdFlags::empty()).map_err(|error| fail(error.into()))?;
        Ok(Self { name: name.to_owned(), child, pid, pidfd, log })
    }

    /// Its process id.
    pub fn pid(&self) -> Pid {
        self.pid
    }

    /// Waits up to `timeout` for the process to exit, and returns whether it did.
    pub fn has_ended_within(&self, timeout: Duration) -> bool {
        let ns = to_ns(timeout);
        let deadline_ns = clock::now_ns().saturating_add(ns);
        loop {
            let left_ns = deadline_ns.saturating_sub(clock::now_ns());
            let mut ends = [PollFd::new(&self.pidfd, PollFlags::IN)];
            match poll(&mut ends, Some(&clock::timespec(left_ns))) {
                // A signal interrupted the wait.
                Err(_) => {}
                Ok(0) => return false,
                Ok(_) => return true,
            }
        }
    }

    /// Polls `is_ready` until it returns `true`.
    ///
    /// # Errors
    /// Fails if the process exits or is not ready in time. The error includes the end of its log.
    pub fn wait_until(&self, mut is_ready: impl FnMut() -> bool) -> Result<(), BenchError> {
        let deadline_ns = clock::now_ns() + READY_TIMEOUT.as_secs() * clock::NS_PER_S;
        while !is_ready() {
            if self.has_ended_within(POLL_INTERVAL) {
                return Err(self.failed("ended before it was ready"));
            }
            if clock::now_ns() > deadline_ns {
                let seconds = READY_TIMEOUT.as_secs();
                return Err(self.failed(&format!("is not ready after {seconds} s")));
            }
        }
        Ok(())
    }

    /// Builds an error about the process that includes the end of its log.
    pub fn failed(&self, what: &str) -> BenchError {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines = last_lines(&log, LOG_LINES_SHOWN);
        BenchError::new(format!("{} {what}\n{}", self.name, lines.trim_end()))
    }

    /// Kills the process with SIGKILL, to simulate a crash.
    pub fn kill(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Pauses the process with SIGSTOP.
    pub fn pause(&self) -> Result<(), BenchError> {
        self.signal(Signal::STOP)
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) -> Result<(), BenchError> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub fn stop(&mut self) -> Result<(), BenchError> {
        self.terminate()?;
        self.wait_for_exit()
    }

    /// Stops several processes. It signals them all first, so that their shutdowns overlap.
    pub fn stop_all(processes: Vec<&mut Self>) -> Result<(), BenchError> {
        processes.iter().try_for_each(|process| process.terminate())?;
        processes.into_iter().try_for_each(Self::wait_for_exit)
    }

    fn terminate(&self) -> Result<(), BenchError> {
        // A paused process cannot handle SIGTERM.
        self.resume()?;
        self.signal(Signal::TERM)
    }

    fn wait_for_exit(&mut self) -> Result<(), BenchError> {
        if !self.has_ended_within(STOP_TIMEOUT) {
            let seconds = STOP_TIMEOUT.as_secs();
            return Err(self.failed(&format!("did not stop within {seconds} s")));
        }
        let status = self.child.wait().map_err(|error| BenchError::because(&self.name, error))?;
        if status.success() { Ok(()) } else { Err(self.failed(&format!("stopped with {status}"))) }
    }

    fn signal(&self, signal: Signal) -> Result<(), BenchError> {
        kill_process(self.pid, signal).map_err(|_| self.failed("has ended"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Spawns from a thread that is pinned to `cpus`, because a child inherits that thread's affinity.
fn spawn_on(
    command: &mut Command,
    cpus: Option<&CpuList>,
) -> Result<io::Result<Child>, BenchError> {
    let Some(cpus) = cpus else { return Ok(command.spawn()) };
    thread::scope(|scope| {
        let spawned = scope.spawn(|| cpus.pin_this_thread().map(|()| command.spawn())).join();
        spawned.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let first = lines.len().saturating_sub(count);
    lines[first..].iter().map(|line| format!("  {line}\n")).collect()
}

/// A private temporary folder. Dropping it removes the folder and its contents.
#[derive(Debug)]
pub struct Folder(TempDir);

impl Folder {
    /// A new folder that only this user can enter.
    pub fn new() -> Result<Self, BenchError> {
        let private = Permissions::from_mode(0o700);
        let made = tempfile::Builder::new().prefix("rlbench-").permissions(private).tempdir();
        made.map(Self)
            .map_err(|error| BenchError::because("cannot create a temporary folder", error))
    }

    /// The folder's path.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes a file into the folder and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf, BenchError> {
        let path = self.path().join(name);
        File::create(&path).and_then(|mut file| file.write_all(text.as_bytes())).map_err(
            |error| BenchError::because(format!("cannot write `{}`", path.display()), error),
        )?;
        Ok(path)
    }
}

/// Finds a TCP port on loopback that is currently free.
pub fn free_tcp_port() -> Result<u16, BenchError> {
    let find = || {
        let listener = TcpListener::bind(("127.0.0.1", 0))?;
        let address = listener.local_addr()?;
        // A connection in TIME_WAIT keeps the kernel from giving the port to another benchmark
        // meanwhile.
        let _client = std::net::TcpStream::connect(address)?;
        listener.accept().map(|_| address.port())
    };
    find().map_err(|error| BenchError::because("no free port", error))
}

/// Finds a UDP port on loopback that is currently free.
pub fn free_udp_port() -> Result<u16, BenchError> {
    reserve_udp_port().map(|(_, address)| address.port())
}

/// Binds a UDP port on loopback, which is free again once the socket is dropped.
pub fn reserve_udp_port() -> Result<(UdpSocket, SocketAddr), BenchError> {
    let bound = UdpSocket::bind(("127.0.0.1", 0))
        .and_then(|socket| socket.local_addr().map(|address| (socket, address)));
    bound.map_err(|error| BenchError::because("no free port", error))
}

/// Calls `free` until it has found `count` distinct ports.
///
/// # Errors
/// Fails if no port is free.
pub fn ports(count: usize, free: fn() -> Result<u16, BenchError>) -> Result<Vec<u16>, BenchError> {
    let mut ports = SortedSet::new();
    while ports.len() < count {
        ports.insert(free()?);
    }
    Ok(ports.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_differ() {
        let found = ports(10, free_udp_port).unwrap();
        assert_eq!(found.iter().collect::<SortedSet<_>>().len(), 10);
    }

    #[test]
    fn an_early_exit_is_reported_with_the_end_of_the_log() {
        let folder = Folder::new().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo started; echo port taken >&2; exit 3"]);
        let process = Process::start("server", &mut command, &folder, None).unwrap();
        let failure = process.wait_until(|| false).unwrap_err().to_string();
        assert!(failure.contains("server ended before it was ready"), "{failure}");
        assert!(failure.contains("port taken"), "{failure}");
    }

    #[test]
    fn a_paused_process_is_stopped_like_any_other() {
        let folder = Folder::new().unwrap();
        let mut command = Command::new("sleep");
        command.arg("60");
        let mut process = Process::start("server", &mut command, &folder, None).unwrap();
        process.pause().unwrap();
        let failure = process.stop().unwrap_err().to_string();
        assert!(failure.contains("stopped with signal: 15"), "{failure}");
    }

    #[test]
    fn a_program_that_does_not_exist_is_named() {
        let folder = Folder::new().unwrap();
        let mut command = Command::new("/nonexistent/rlnode");
        let failure = Process::start("node", &mut command, &folder, None).unwrap_err();
        assert!(failure.to_string().contains("`/nonexistent/rlnode`"), "{failure}");
    }

    #[test]
    fn a_folder_is_private_and_removed_on_drop() {
        use std::os::unix::fs::PermissionsExt;
        let folder = Folder::new().unwrap();
        let path = folder.path().to_owned();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        folder.write("file", "text").unwrap();
        drop(folder);
        assert!(!path.exists());
    }

    #[test]
    fn only_the_last_lines_are_shown() {
        assert_eq!(last_lines("a\nb\nc\n", 2), "  b\n  c\n");
        assert_eq!(last_lines("a", 2), "  a\n");
        assert_eq!(last_lines("", 2), "");
    }
}
