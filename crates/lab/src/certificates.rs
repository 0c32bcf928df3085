//! Certificates for the throwaway clusters of the demo and the benchmarks.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use member::tls::TlsFiles;
use serving::host::certificate::{Authority, DEFAULT_NODE_DAYS, SECRET_BYTES, new_authority};
use serving::host::clock::unix_s;

/// An authority whose own key never leaves the memory.
#[derive(Debug)]
pub struct ThrowawayAuthority {
    authority: Authority,
    certificate: String,
}

impl ThrowawayAuthority {
    /// Creates an authority with a new key.
    ///
    /// # Errors
    /// Fails if the signing fails.
    pub fn new() -> io::Result<Self> {
        let ca = new_authority(unix_s(), SECRET).map_err(io::Error::other)?;
        let authority = Authority::read(&ca.certificate, &ca.key).map_err(io::Error::other)?;
        Ok(Self { authority, certificate: ca.certificate })
    }

    /// Writes the files of the member `name` into `folder`. Only this user can read them.
    ///
    /// # Errors
    /// Fails if the signing fails, or a file cannot be written.
    pub fn issue(&self, folder: &Path, name: &str) -> io::Result<TlsFiles> {
        let issued =
            self.authority.issue(name, unix_s(), DEFAULT_NODE_DAYS).map_err(io::Error::other)?;
        let files = TlsFiles::in_folder(folder, name);
        let mut private = OpenOptions::new();
        private.write(true).create(true).truncate(true).mode(0o600);
        private.open(&files.ca)?.write_all(self.certificate.as_bytes())?;
        private.open(&files.cert)?.write_all(issued.certificate.as_bytes())?;
        private.open(&files.key)?.write_all(issued.key.as_bytes())?;
        Ok(files)
    }
}

/// A fixed secret makes every run hash its keys alike. A peer still needs a certificate.
const SECRET: [u8; SECRET_BYTES] = *b"rlbench's secret";

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use member::tls::{Credentials, Identity};

    use super::*;

    #[test]
    fn a_member_gets_its_name_and_a_private_key() {
        let folder = tempfile::tempdir().unwrap();
        let files = ThrowawayAuthority::new().unwrap().issue(folder.path(), "b").unwrap();
        assert_eq!(files.key.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(Credentials::load(&files).unwrap().identity(), &Identity::Named("b".into()));
    }
}
