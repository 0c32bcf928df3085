//! Stores the networks that the configuration bans, in the file of [`persist::listed_bans`]. A failed
//! download then lifts no ban at a start or a restart, as it lifts none at a reload.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use limiter::{Limiter, Subject};
use persist::listed_bans::{from_file, to_file};

use super::{LOG_TARGET, StoragePlace};
use crate::disk::folder::FILE_MODE;

const FILE: &str = "bans";
/// Becomes [`FILE`] once it is whole.
const NEW_FILE: &str = "bans.new";

/// Returns the networks that the last process in `place` has banned. No fault prevents a start.
pub fn stored_bans(place: &StoragePlace) -> Vec<Subject> {
    let damaged = || io::Error::other("it is damaged, or of a newer format");
    let file = place.check_owner().and_then(|()| fs::read(place.path.join(FILE)));
    match file.and_then(|file| from_file(&file).ok_or_else(damaged)) {
        Ok(banned) => banned,
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            tracing::warn!(
                target: LOG_TARGET,
                dir = %place.path.display(),
                %error,
                "the file `{FILE}` cannot be used, so the node lacks the bans of the blank list"
            );
            Vec::new()
        }
    }
}

/// The file of one process. Use it only while the journal has locked the folder.
#[derive(Debug, Default)]
pub(super) struct BanFile {
    /// The plan whose bans this process has last tried to store.
    plan_number: Option<u64>,
}

impl BanFile {
    /// Stores the bans of `limiter`, if it has another plan than at the last call.
    pub(super) fn step(&mut self, place: &StoragePlace, limiter: &Limiter) {
        let plan_number = limiter.plan_number();
        if self.plan_number.replace(plan_number) == Some(plan_number) {
            return;
        }
        let content = to_file(&limiter.plan().lists().ban);
        if let Err(error) = replace(&place.path, content.as_deref()) {
            tracing::warn!(
                target: LOG_TARGET,
                dir = %place.path.display(),
                %error,
                "the networks of [ban] were not stored, which matters only if a start finds their \
                 list blank"
            );
        }
    }
}

/// Gives the file this `content`, or removes it.
fn replace(folder: &Path, content: Option<&[u8]>) -> io::Result<()> {
    let path = folder.join(FILE);
    // Most reloads change something else, such as a table of customers.
    if fs::read(&path).ok().as_deref() == content {
        return Ok(());
    }
    if let Some(content) = content {
        let new_path = folder.join(NEW_FILE);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(FILE_MODE);
        let mut file = options.open(&new_path)?;
        file.write_all(content)?;
        file.sync_data()?;
        fs::rename(new_path, path)?;
    } else {
        fs::remove_file(path)?;
    }
    File::open(folder)?.sync_all()
}
