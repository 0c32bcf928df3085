//! The `[admin]` token, which authenticates remote operators.

use std::fmt;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Minimum token length in bytes. 16 random letters are too many to guess.
pub const TOKEN_BYTES_MIN: usize = 16;
/// Maximum token length in bytes.
pub const TOKEN_BYTES_MAX: usize = 256;

/// The node reads this much of a token file: the longest token, and room for blank lines.
const FILE_BYTES_MAX: u64 = 4096;

/// The token that operators must present.
pub struct Admin {
    token: Vec<u8>,
    /// Randomly keyed hashers for the comparison. Their keys never leave the process.
    hashers: [RandomState; 2],
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admin")
    }
}

impl Admin {
    /// Reads the token from `file`. See [`trim_token`].
    ///
    /// # Errors
    /// The file cannot be read, other users may read it, or the token is invalid.
    pub fn load(file: &Path) -> Result<Self, AdminError> {
        let fail = |message: String| AdminError { file: file.to_owned(), message };
        let unreadable = |error: io::Error| fail(format!("cannot be read: {error}"));
        let opened = File::open(file).map_err(unreadable)?;
        let metadata = opened.metadata().map_err(unreadable)?;
        let mode = metadata.mode() & 0o777;
        if !is_private(mode, metadata.uid(), rustix::process::geteuid().as_raw()) {
            return Err(fail(format!(
                "may be read by others (mode 0o{mode:03o}); run `chmod 600` on it, or give a \
                 Kubernetes secret `defaultMode: 0440`"
            )));
        }
        let mut bytes = Vec::new();
        opened.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(unreadable)?;
        let token = trim_token(&bytes);
        if !(TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len()) {
            return Err(fail(format!(
                "does not have {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} bytes; write a random one, \
                 for example with `openssl rand -hex 16`"
            )));
        }
        if !token.iter().all(u8::is_ascii_graphic) {
            return Err(fail(
                "must contain only printable ASCII without spaces, saved as UTF-8".into(),
            ));
        }
        Ok(Self::new(token))
    }

    fn new(token: &[u8]) -> Self {
        Self { token: token.to_vec(), hashers: [RandomState::new(), RandomState::new()] }
    }

    /// Returns whether `token` matches. It compares keyed hashes, so the timing does not reveal how
    /// much of the token is right.
    pub fn allows(&self, token: &[u8]) -> bool {
        let differs = |hasher: &RandomState| hasher.hash_one(token) ^ hasher.hash_one(&*self.token);
        self.hashers.iter().fold(0, |all, hasher| all | differs(hasher)) == 0
    }
}

/// Returns the token in a file's `content`, without a byte order mark and surrounding white space.
pub fn trim_token(content: &[u8]) -> &[u8] {
    content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content).trim_ascii()
}

/// Whether a file is private enough for a node that runs as `user_id`.
///
/// The group may read only a file that root provides and the node cannot write. Kubernetes grants
/// access through the group. systemd uses an ACL, whose mask appears as the group's permissions.
fn is_private(mode: u32, owner_id: u32, user_id: u32) -> bool {
    let write_bits = if user_id == owner_id { 0o222 } else { 0o022 };
    let is_provided = owner_id == 0 && mode & write_bits == 0;
    let forbidden_bits = if is_provided { 0o004 } else { 0o044 };
    mode & forbidden_bits == 0
}

/// The token file could not be loaded.
#[derive(Debug)]
pub struct AdminError {
    file: PathBuf,
    message: String,
}

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the token file `{}` {}", self.file.display(), self.message)
    }
}

impl std::error::Error for AdminError {}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn load(content: &str, mode: u32) -> Result<Admin, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("token");
        fs::write(&file, content).expect("written");
        fs::set_permissions(&file, Permissions::from_mode(mode)).expect("set");
        Admin::load(&file).map_err(|error| error.to_string())
    }

    #[test]
    fn accepts_only_the_exact_token() {
        let admin = load(" 0123456789abcdef\n", 0o600).expect("a token");
        assert!(admin.allows(b"0123456789abcdef"));
        for other in ["", "0123456789abcde", "0123456789abcdef\n", "0123456789abcdeg"] {
            assert!(!admin.allows(other.as_bytes()), "{other}");
        }
    }

    #[test]
    fn a_token_that_others_may_read_or_guess_is_refused() {
        for mode in [0o644, 0o640, 0o604] {
            let error = load("0123456789abcdef", mode).expect_err("others may read it");
            assert!(error.contains("chmod 600"), "{error}");
        }
        for content in ["", "short", &"x".repeat(257), &"x".repeat(5_000)] {
            let error = load(content, 0o600).expect_err("no token");
            assert!(error.contains("16 to 256 bytes"), "{error}");
        }
        let error = load("0123456789 abcdef", 0o600).expect_err("a space");
        assert!(error.contains("printable ASCII"), "{error}");
    }

    #[test]
    fn the_group_may_read_only_a_file_that_root_provides() {
        for (mode, owner_id, user_id) in [(0o440, 0, 7), (0o640, 0, 7), (0o440, 0, 0)] {
            assert!(is_private(mode, owner_id, user_id), "{mode:o} {owner_id} {user_id}");
        }
        for (mode, owner_id) in [(0o444, 0), (0o660, 0), (0o440, 7), (0o440, 8)] {
            assert!(!is_private(mode, owner_id, 7), "{mode:o} {owner_id}");
        }
    }

    #[test]
    fn the_longest_token_is_read_whole_however_it_is_saved() {
        let token = "x".repeat(TOKEN_BYTES_MAX);
        for (before, after) in [("", "\r\n"), ("\u{feff}", "\r\n"), ("\r\n\r\n", "\n\n")] {
            let admin = load(&format!("{before}{token}{after}"), 0o600).expect("a token");
            assert!(admin.allows(token.as_bytes()), "{before:?} {after:?}");
        }
    }

    #[test]
    fn the_token_is_not_printed() {
        let admin = load("0123456789abcdef", 0o600).expect("a token");
        assert!(!format!("{admin:?}").contains("0123"));
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = Admin::load(Path::new("/nonexistent/token")).expect_err("no file").to_string();
        assert!(error.contains("`/nonexistent/token` cannot be read"), "{error}");
    }
}
