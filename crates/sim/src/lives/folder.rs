//! A storage folder in memory, whose host can crash in the middle of a write.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use compact::SortedMap;
use persist::journal::JournalDisk;

use crate::fingerprint::digest;

/// Its clones share the files.
#[derive(Clone, Debug, Default)]
pub(super) struct SimFolder(Arc<Mutex<FolderState>>);

#[derive(Clone, Debug, Default)]
struct FolderState {
    files: SortedMap<String, Vec<u8>>,
    /// The file that was created last.
    newest: String,
    /// The bytes that still reach the disk before the crash, if one is coming.
    bytes_left: Option<usize>,
    /// The offset and the digest of each read and write that [`SimFolder::take_traffic`] has yet to report.
    traffic: Vec<u64>,
}

impl SimFolder {
    /// Another folder with the same files.
    pub(super) fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.state().clone())))
    }

    /// Makes every change fail after `bytes` more.
    pub(super) fn crash_after(&self, bytes: usize) {
        self.state().bytes_left = Some(bytes);
    }

    /// Lets the changes succeed again.
    pub(super) fn recover(&self) {
        self.state().bytes_left = None;
    }

    /// Returns numbers that identify all bytes that were read or written since the last call.
    pub(super) fn take_traffic(&self) -> Vec<u64> {
        std::mem::take(&mut self.state().traffic)
    }

    fn state(&self) -> MutexGuard<'_, FolderState> {
        self.0.lock().expect("a run has one thread")
    }

    fn change(&self, act: impl FnOnce(&mut FolderState)) -> io::Result<()> {
        let mut state = self.state();
        if state.bytes_left != Some(0) {
            act(&mut state);
        }
        if state.bytes_left == Some(0) { Err(ErrorKind::Interrupted.into()) } else { Ok(()) }
    }
}

impl JournalDisk for SimFolder {
    fn path(&self) -> &Path {
        Path::new("folder")
    }

    fn lock(&mut self) -> io::Result<Vec<(String, u64)>> {
        Ok(self.state().files.iter().map(|(name, it)| (name.clone(), it.len() as u64)).collect())
    }

    fn has_lost(&self, files: &[(String, u64)]) -> bool {
        files.iter().any(|(name, _)| !self.state().files.contains_key(name))
    }

    fn read(&self, name: &str, offset: u64, bytes_max: u64, out: &mut Vec<u8>) -> io::Result<()> {
        let FolderState { files, traffic, .. } = &mut *self.state();
        let rest = &files.get(name).ok_or(ErrorKind::NotFound)?[to_usize(offset)..];
        let bytes = &rest[..rest.len().min(to_usize(bytes_max))];
        traffic.extend([offset, digest(bytes)]);
        out.extend_from_slice(bytes);
        Ok(())
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.change(|state| {
            name.clone_into(&mut state.newest);
            state.files.insert(name.to_owned(), Vec::new());
        })
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(|FolderState { files, newest, bytes_left, traffic }| {
            let written = bytes_left.map_or(bytes.len(), |left| left.min(bytes.len()));
            *bytes_left = bytes_left.map(|left| left - written);
            let file = files.get_mut(newest).expect("a file was created");
            file.truncate(to_usize(offset));
            file.extend_from_slice(&bytes[..written]);
            traffic.extend([offset, digest(&bytes[..written])]);
        })
    }

    fn retire(&mut self, name: &str, new_name: Option<&str>) -> io::Result<()> {
        self.change(|state| {
            let file = state.files.remove(name);
            state.files.extend(new_name.map(str::to_owned).zip(file));
        })
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the files fit in memory")
}
