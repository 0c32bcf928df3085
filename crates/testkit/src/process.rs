//! Runs commands, inspects processes through `/proc`, and reports skipped tests.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::thread::JoinHandle;
use std::time::Duration;

pub use crate::left_out::skip;
use crate::time::PATIENCE;
use crate::wait_until;

/// The path of the program under test. Cargo puts it one folder above the tests' own programs.
/// `RLNODE_TEST_PROGRAM` may give the absolute path of another build.
pub fn rlnode_path() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        #[expect(clippy::disallowed_methods, reason = "whoever runs the tests sets it")]
        if let Ok(path) = std::env::var("RLNODE_TEST_PROGRAM") {
            return path;
        }
        let test = std::env::current_exe().expect("the path of this test");
        let folder = test.ancestors().nth(2).expect("the folder of a build profile");
        folder.join("rlnode").to_str().expect("a path in UTF-8").to_owned()
    });
    &PATH
}

/// The exit code and output of a command.
#[derive(Clone, Debug)]
pub struct Ended {
    /// `None` if a signal killed the process.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// An `rlnode` command whose environment contains only a fixed `PATH`.
pub fn rlnode(arguments: &[&str]) -> Command {
    let mut command = Command::new(rlnode_path());
    command.args(arguments).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

/// Like [`rlnode`], as the user `uid`. It runs a copy in `folder`, because that user may have no way
/// into the build directory. Only root can run it.
pub fn rlnode_as(uid: u32, folder: &Path, arguments: &[&str]) -> Command {
    let copy = folder.join("rlnode");
    // If this process wrote the copy, the child of another test could keep it open, and thus busy.
    let copied = Command::new("install").arg(rlnode_path()).arg(&copy).status();
    assert!(copied.expect("`install` is a part of coreutils").success());
    let mut command = Command::new(copy);
    std::os::unix::process::CommandExt::uid(command.args(arguments).env_clear(), uid);
    command
}

/// Runs `rlnode` to completion.
#[track_caller]
pub fn run(arguments: &[&str]) -> Ended {
    finish(rlnode(arguments))
}

/// Runs `rlnode` with `folder` as its working and temporary directory.
#[track_caller]
pub fn run_in(folder: &Path, arguments: &[&str]) -> Ended {
    finish(rlnode_in(folder, arguments))
}

/// Like [`rlnode`], with `folder` as its working and temporary directory.
pub fn rlnode_in(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = rlnode(arguments);
    command.current_dir(folder).env("TMPDIR", folder);
    command
}

/// Runs a command to completion, and captures its output.
#[track_caller]
pub fn finish(command: Command) -> Ended {
    finish_within(command, PATIENCE)
}

/// Like [`finish`], for a command that takes longer.
#[track_caller]
pub fn finish_within(mut command: Command, timeout: Duration) -> Ended {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stdout = read_whole(child.stdout.take().expect("it is piped"));
    let stderr = read_whole(child.stderr.take().expect("it is piped"));
    let mut status = None;
    wait_until(&format!("{command:?} to exit"), timeout, || {
        status = child.try_wait().expect("a child can be waited for");
        status.is_some()
    });
    let code = status.and_then(|status| status.code());
    let text = |reader: JoinHandle<String>| reader.join().expect("reading does not panic");
    Ended { code, stdout: text(stdout), stderr: text(stderr) }
}

/// Reads `source` in a background thread, so that a full pipe cannot block the child.
fn read_whole(mut source: impl Read + Send + 'static) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut text = String::new();
        source.read_to_string(&mut text).expect("commands print text");
        text
    })
}

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Background(pub Child);

impl Background {
    pub fn has_ended(&mut self) -> bool {
        self.0.try_wait().expect("a child can be waited for").is_some()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Processor time that the process `id` has used, in milliseconds.
pub fn cpu_ms(id: u32) -> u64 {
    /// `USER_HZ`, which does not depend on the kernel's timer frequency.
    const TICKS_PER_S: u64 = 100;
    (stat_field(id, 14) + stat_field(id, 15)) * 1_000 / TICKS_PER_S
}

/// When the process `id` started, in ticks since the boot.
pub(crate) fn start_ticks(id: u32) -> u64 {
    stat_field(id, 22)
}

/// A field of `/proc/ID/stat`, by its number in proc(5). The name is the second.
fn stat_field(id: u32, number: usize) -> u64 {
    let stat = read_proc(id, "stat");
    let after_name = stat.rsplit(')').next().expect("a name in parentheses");
    after_name.split_whitespace().nth(number - 3).and_then(|it| it.parse().ok()).expect("a number")
}

/// The resident memory of the process `id`, in KiB.
pub fn memory_kib(id: u32) -> u64 {
    let status = read_proc(id, "status");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("a line of VmRSS");
    line.split_whitespace().nth(1).and_then(|field| field.parse().ok()).expect("a number")
}

/// Open files of the process `id`.
pub fn open_files(id: u32) -> usize {
    std::fs::read_dir(format!("/proc/{id}/fd")).expect("the process runs").count()
}

/// Threads of the process `id`.
pub fn threads(id: u32) -> usize {
    std::fs::read_dir(format!("/proc/{id}/task")).expect("the process runs").count()
}

/// Whether every thread of the process `id` is stopped by a signal.
pub fn is_suspended(id: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{id}/task")).expect("the process runs");
    threads.map(|thread| thread.expect("an entry").path().join("stat")).all(|stat| {
        let stat = std::fs::read_to_string(stat).expect("the thread is there");
        stat.rsplit(')').next().is_some_and(|after_name| after_name.trim_start().starts_with('T'))
    })
}

/// Whether all threads of the process have exited, even if its parent has not noticed.
pub fn has_exited(id: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    status.is_empty() || (status.contains("State:\tZ") && status.contains("Threads:\t1\n"))
}

fn read_proc(id: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{id}/{file}")).expect("the process runs")
}

/// Prints a measurement. It is visible with `--nocapture`, or if the test fails.
#[expect(clippy::print_stdout, reason = "the test harness captures it")]
pub fn report(what: &str) {
    println!("{what}");
}
