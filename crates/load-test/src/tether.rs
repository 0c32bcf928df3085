//! Starts a program that the kernel kills when its parent ends, even if it is paused then.
//!
//! Only the child can ask for that, and code between `fork` and `exec` would need `unsafe`. So the
//! parent starts a copy of itself, which asks and then replaces itself with the program.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::{self, Command};

use rustix::process::{Signal, set_parent_process_death_signal};

/// The name by which the copy knows its task. The parent's id and the command line follow it.
const NAME: &str = "rlnode-tether";

/// A command for `program`, which ends with the *thread* that spawns it. The `main` of this
/// process must begin with [`exec_if_asked`].
pub(crate) fn command(program: &Path) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(NAME).arg(process::id().to_string()).arg(program);
    command
}

/// Replaces this process with the program, if it is such a copy. Otherwise it does nothing.
///
/// # Errors
/// Fails if the program cannot start, or the parent has already ended.
pub fn exec_if_asked() -> io::Result<()> {
    let mut arguments = std::env::args_os();
    if arguments.next().is_none_or(|name| name != NAME) {
        return Ok(());
    }
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // A parent that ended before this request causes no signal.
    if arguments.next() != Some(OsString::from(parent_id().to_string())) {
        return Err(io::Error::other("the test has already ended"));
    }
    let program = arguments.next().ok_or(io::ErrorKind::InvalidInput)?;
    let error = Command::new(&program).args(arguments).exec();
    Err(io::Error::other(format!("cannot start `{}`: {error}", program.display())))
}
