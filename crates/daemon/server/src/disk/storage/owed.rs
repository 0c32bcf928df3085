//! Carries the takes of exact limits from a stop to the next start, in the file of [`persist::owed`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use limiter::Limiter;
use limiter::internals::OwedTakes;
use persist::HostClocks;

use super::LOG_TARGET;
use crate::disk::folder::FILE_MODE;

const FILE: &str = "owed";

/// Writes `owed` to `folder`, if it has any takes.
pub(super) fn save(folder: &Path, limiter: &Limiter, owed: &OwedTakes, clocks: HostClocks) {
    let takes @ 1.. = owed.count() else { return };
    match write(folder, &persist::owed::to_file(owed, limiter.fingerprint(), clocks)) {
        Ok(()) => {
            tracing::info!(target: LOG_TARGET, takes, "stored the changes to exact limits that no leader has confirmed");
        }
        Err(error) => {
            tracing::error!(target: LOG_TARGET, lost = takes, %error, "the changes to exact limits that no leader has confirmed were not stored");
        }
    }
}

/// Queues the takes in `folder`, if it has any.
///
/// # Errors
/// Fails if the folder has such a file, and its takes are lost.
pub(super) fn load(folder: &Path, limiter: &Limiter, clocks: HostClocks) -> io::Result<()> {
    let path = folder.join(FILE);
    // The journal reports a folder that cannot be read.
    if !path.exists() {
        return Ok(());
    }
    let file = fs::read(&path)?;
    // No take may be sent while a later start could find it again.
    fs::remove_file(&path)?;
    File::open(folder)?.sync_all()?;
    let owed = persist::owed::from_file(&file, limiter.fingerprint(), clocks);
    limiter.uplink().inherit(owed.map_err(|why| io::Error::new(ErrorKind::InvalidData, why))?);
    Ok(())
}

fn write(folder: &Path, content: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(FILE_MODE);
    let mut file = options.open(folder.join(FILE))?;
    file.write_all(content)?;
    file.sync_all()?;
    File::open(folder)?.sync_all()
}
