//! Carries the takes of exact limits from a stop to the next start, in the file of [`persist::owed`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use limiter::Limiter;
use limiter::internals::OwedTakes;
use persist::HostClocks;

use super::{LOG_TARGET, StoragePlace};
use crate::disk::folder::FILE_MODE;

const FILE: &str = "owed";

/// Writes `owed` to `place`, if it has any takes.
pub(super) fn save(place: &StoragePlace, limiter: &Limiter, owed: &OwedTakes, clocks: HostClocks) {
    let takes @ 1.. = owed.count() else { return };
    let content = persist::owed::to_file(owed, limiter.fingerprint(), clocks);
    match place.check_owner().and_then(|()| write(&place.path, &content)) {
        Ok(()) => {
            tracing::info!(target: LOG_TARGET, takes, "stored the changes to exact limits that no leader has confirmed");
        }
        Err(error) => {
            tracing::error!(target: LOG_TARGET, lost = takes, %error, "the changes to exact limits that no leader has confirmed were not stored");
        }
    }
}

/// Queues the takes in `place`, if it has any.
///
/// # Errors
/// Fails if the folder has such a file, and its takes are lost.
pub(super) fn load(place: &StoragePlace, limiter: &Limiter, clocks: HostClocks) -> io::Result<()> {
    let path = place.path.join(FILE);
    // The journal reports a folder that cannot be read.
    if !path.exists() || place.check_owner().is_err() {
        return Ok(());
    }
    let file = fs::read(&path)?;
    // No take may be sent while a later start could find it again.
    fs::remove_file(&path)?;
    File::open(&place.path)?.sync_all()?;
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
