//! Temporary certificates. They are on disk, in a private directory, only while a node loads them.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use member::tls::TlsFiles;
use server::host::certificate::{Authority, CertificateFiles, SECRET_BYTES, new_authority};
use server::host::{clock, environment};

use super::DemoError;
use super::format::node_name;

/// The validity of a certificate, longer than any demo.
const DAYS: u32 = 2;
/// The most directory names to try. An earlier process with the same id may have left some behind.
const FOLDERS_MAX: u32 = 100;

/// The certificates and keys of all nodes.
#[derive(Debug)]
pub(super) struct DemoCertificates {
    authority: String,
    nodes: Vec<CertificateFiles>,
}

impl DemoCertificates {
    /// Creates an authority and certificates for `members` nodes.
    ///
    /// # Errors
    /// Fails if the system's random source or the signing fails.
    pub(super) fn new(members: usize) -> Result<Self, DemoError> {
        let mut secret = [0; SECRET_BYTES];
        rustix::rand::getrandom(&mut secret, rustix::rand::GetRandomFlags::empty())
            .map_err(|error| DemoError::System("cluster secret", error.into()))?;
        let now_s = clock::unix_s();
        let files = new_authority(now_s, secret).map_err(DemoError::Certificate)?;
        let authority =
            Authority::read(&files.certificate, &files.key).map_err(DemoError::Certificate)?;
        let nodes: Result<_, _> =
            (0..members).map(|index| authority.issue(&node_name(index), now_s, DAYS)).collect();
        Ok(Self { authority: files.certificate, nodes: nodes.map_err(DemoError::Certificate)? })
    }

    /// Writes the files of node `index` to a temporary directory.
    ///
    /// # Errors
    /// Fails if the directory or a file cannot be created.
    pub(super) fn write_files(&self, index: usize) -> Result<TempTlsFiles, DemoError> {
        let folder =
            PrivateDir::new().map_err(|error| DemoError::System("temporary directory", error))?;
        let write = |name: &str, text: &str| {
            let path = folder.0.join(name);
            write_private(&path, text).map(|()| path)
        };
        let files = &self.nodes[index];
        let written = (|| {
            Ok(TlsFiles {
                ca: write("ca.pem", &self.authority)?,
                cert: write("node.pem", &files.certificate)?,
                key: write("node.key", &files.key)?,
                secret: None,
            })
        })();
        let files = written.map_err(|error| DemoError::System("temporary file", error))?;
        Ok(TempTlsFiles { files, _folder: folder })
    }
}

/// Files that a node can read. Dropping it removes them.
#[derive(Debug)]
pub(super) struct TempTlsFiles {
    pub(super) files: TlsFiles,
    _folder: PrivateDir,
}

/// A directory that only this user can enter. Dropping it removes it with its contents.
#[derive(Debug)]
struct PrivateDir(PathBuf);

impl PrivateDir {
    fn new() -> io::Result<Self> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let temporary = environment::of_process().temporary_directory;
        let mut result = Err(io::Error::from(io::ErrorKind::AlreadyExists));
        for _ in 0..FOLDERS_MAX {
            let number = MADE.fetch_add(1, Ordering::Relaxed);
            let path = temporary.join(format!("rlnode-demo-{}-{number}", std::process::id()));
            result = DirBuilder::new().mode(0o700).create(&path).map(|()| Self(path));
            let is_taken =
                result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists);
            if !is_taken {
                break;
            }
        }
        result
    }
}

impl Drop for PrivateDir {
    fn drop(&mut self) {
        // On failure, the system's cleanup of temporary files takes over.
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn files_are_private_and_gone_when_they_were_read() {
        let certificates = DemoCertificates::new(2).expect("certificates");
        let temp_files = certificates.write_files(1).expect("files");
        let folder = temp_files.files.key.parent().expect("a folder").to_owned();
        let mode =
            |path: &Path| fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
        assert_eq!((mode(&folder), mode(&temp_files.files.key)), (0o700, 0o600));
        let credentials = member::tls::Credentials::load(&temp_files.files).expect("valid files");
        assert_eq!(credentials.identity(), &member::tls::Identity::Named("b".to_owned()));
        drop(temp_files);
        assert!(!folder.exists());
    }
}
