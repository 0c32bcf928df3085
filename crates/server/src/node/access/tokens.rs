//! Reads the tokens of operators and callers.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use wire::TOKEN_BYTES_MAX;

/// Minimum token length in bytes. 16 random letters are too many to guess.
const TOKEN_BYTES_MIN: usize = 16;
/// A rotation needs two tokens in a file.
const TOKENS_MAX: usize = 8;
/// The node reads this much of a token file: the longest tokens, and room for blank lines.
const FILE_BYTES_MAX: u64 = 4096;

/// The SHA-256 of a token. The node compares only these, so that its timing does not reveal how much
/// of a token is right.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct TokenDigest([u8; 32]);

impl TokenDigest {
    pub(crate) fn of(token: &[u8]) -> Self {
        Self(digest(&SHA256, token).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl fmt::Debug for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenDigest")
    }
}

/// Whose tokens a file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenOwner {
    /// The file must have a token, which may begin with any character.
    Admin,
    /// Deleting a line or commenting it out withdraws its token, even the last one.
    Caller,
}

/// Reads the tokens in `file`, one on each line.
///
/// # Errors
/// The file cannot be read, other users may read it, or a token is invalid.
pub(super) fn read_tokens(file: &Path, owner: TokenOwner) -> Result<Vec<TokenDigest>, String> {
    let fail = |why: &str| format!("the token file `{}` {why}", file.display());
    let unreadable = |error: io::Error| fail(&format!("cannot be read: {error}"));
    let opened = File::open(file).map_err(unreadable)?;
    let metadata = opened.metadata().map_err(unreadable)?;
    let mode = metadata.mode() & 0o777;
    if !is_private(mode, metadata.uid(), rustix::process::geteuid().as_raw()) {
        return Err(fail(&format!(
            "may be read by others (mode 0o{mode:03o}); run `chmod 600` on it, or give a \
             Kubernetes secret `defaultMode: 0440`"
        )));
    }
    let mut bytes = Vec::new();
    opened.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(unreadable)?;
    let is_admin = owner == TokenOwner::Admin;
    let tokens: Vec<_> = lines(&bytes).filter(|it| is_admin || !it.starts_with(b"#")).collect();
    let fits = |token: &&[u8]| (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len());
    if !tokens.iter().copied().flatten().all(u8::is_ascii_graphic) {
        Err(fail("must contain only printable ASCII without spaces, saved as UTF-8"))
    } else if (is_admin && tokens.is_empty()) || !tokens.iter().all(fits) {
        Err(fail(&format!(
            "does not have {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} bytes on each line; write a \
             random token, for example with `openssl rand -hex 16`"
        )))
    } else if tokens.len() > TOKENS_MAX {
        Err(fail(&format!("has more than {TOKENS_MAX} tokens; remove the old ones")))
    } else {
        Ok(tokens.into_iter().map(TokenDigest::of).collect())
    }
}

/// Returns the first token in a file's `content`, which is the one to send.
pub fn trim_token(content: &[u8]) -> &[u8] {
    // Only an admin token may look like a comment.
    let first = lines(content).find(|it| !it.starts_with(b"#"));
    first.or_else(|| lines(content).next()).unwrap_or_default()
}

/// The lines that are not blank, without byte order marks and surrounding white space.
fn lines(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = content.split(|byte| b"\r\n".contains(byte));
    let lines = lines.map(|it| it.strip_prefix("\u{feff}".as_bytes()).unwrap_or(it).trim_ascii());
    lines.filter(|it| !it.is_empty())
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

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn load(content: &str, mode: u32) -> Result<Vec<TokenDigest>, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("token");
        fs::write(&file, content).expect("written");
        fs::set_permissions(&file, Permissions::from_mode(mode)).expect("set");
        read_tokens(&file, TokenOwner::Admin)
    }

    #[test]
    fn accepts_only_the_exact_token() {
        let admin = load(" 0123456789abcdef\n", 0o600).expect("a token");
        assert!(admin.contains(&TokenDigest::of(b"0123456789abcdef")));
        for other in ["", "0123456789abcde", "0123456789abcdef\n", "0123456789abcdeg"] {
            assert!(!admin.contains(&TokenDigest::of(other.as_bytes())), "{other}");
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
            assert!(admin.contains(&TokenDigest::of(token.as_bytes())), "{before:?} {after:?}");
        }
    }

    #[test]
    fn a_file_has_up_to_eight_tokens() {
        let of = |count| load(&"0123456789abcdef\r\n\r\n".repeat(count), 0o600);
        assert_eq!(of(TOKENS_MAX).expect("tokens").len(), TOKENS_MAX);
        assert!(of(TOKENS_MAX + 1).expect_err("too many").contains("more than 8"));
    }

    #[test]
    fn the_token_is_not_printed() {
        let admin = load("0123456789abcdef", 0o600).expect("a token");
        assert!(!format!("{admin:?}").contains("0123"));
    }

    #[test]
    fn a_missing_file_is_named() {
        let error =
            read_tokens(Path::new("/nonexistent/token"), TokenOwner::Admin).expect_err("no file");
        assert!(error.contains("`/nonexistent/token` cannot be read"), "{error}");
    }
}
