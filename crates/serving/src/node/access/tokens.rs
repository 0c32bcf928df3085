//! Reads the tokens of operators and callers.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use compact::SortedSet;
use member::internals::shown_path;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use wire::TOKEN_BYTES_MAX;

use super::source::{Affected, FileFault};

/// Minimum token length in bytes. 16 random letters are too many to guess.
const TOKEN_BYTES_MIN: usize = 16;
/// A rotation needs two tokens in a file.
const TOKENS_MAX: usize = 8;
/// This leaves room for comments and for many withdrawn tokens.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// How long the tokens outlast their file. A job that rewrites the file empties it first, but a
/// team that deletes its secret means to withdraw them.
const GRACE_NS: u64 = 60_000_000_000;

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

/// The tokens that one file gives.
#[derive(Clone, Debug, Default)]
pub(super) struct TokenFile {
    tokens: Vec<TokenDigest>,
    /// The beginnings of the tokens, by which the node recognises a copy that was cut off.
    cut: Vec<TokenDigest>,
    /// The lengths of the tokens, by which the node finds them within a comment.
    lengths: SortedSet<usize>,
    /// Whether a comment has ended a token since the file was last usable.
    has_withdrawn: bool,
    /// When the node first found the file missing or empty, since it was last usable.
    absent_since_ns: Option<u64>,
}

enum TokenFault {
    Empty,
    Unreadable(io::Error),
    /// `commented` has the active tokens that the file shows only in comments.
    Invalid {
        why: String,
        commented: Vec<TokenDigest>,
    },
}

impl TokenFile {
    pub(super) fn tokens(&self) -> &[TokenDigest] {
        &self.tokens
    }

    /// Reads the `file` of a `caller`, or that of the admin, at `now_ns`.
    ///
    /// # Errors
    /// The file is unusable. Its tokens stay, but only for [`GRACE_NS`] if it is missing or empty.
    /// Those that it shows only in comments end at once, because they may have leaked.
    pub(super) fn renew(
        &mut self,
        file: &Path,
        caller: Option<&str>,
        now_ns: u64,
    ) -> Result<(), FileFault> {
        let Err(fault) = read_tokens(file, self).map(|read| *self = read) else { return Ok(()) };
        let (why, is_absent) = match &fault {
            TokenFault::Empty => ("is empty".to_owned(), true),
            TokenFault::Unreadable(error) => {
                (format!("cannot be read: {error}"), error.kind() == io::ErrorKind::NotFound)
            }
            TokenFault::Invalid { why, commented } => {
                self.tokens.retain(|token| !commented.contains(token));
                self.has_withdrawn |= !commented.is_empty();
                (why.clone(), false)
            }
        };
        let mut text = format!("the token file `{}` {why}", shown_path(file));
        if is_absent {
            if now_ns.saturating_sub(*self.absent_since_ns.get_or_insert(now_ns)) >= GRACE_NS {
                *self = Self::default();
            }
            text += match self.tokens.is_empty() {
                true => ", and no token is left to keep",
                false => ", so its tokens end within a minute",
            };
            text += "; write a token into it, or a `#` for none";
        } else if self.has_withdrawn {
            text += "; the tokens that were commented out have ended all the same";
        }
        let Some(name) = caller else { return Err(FileFault::of_node(text, &[])) };
        Err(FileFault {
            text: format!("caller `{name}`: {text}"),
            affected: Affected::Caller { name: name.to_owned() },
            is_invalid: matches!(fault, TokenFault::Invalid { .. }),
        })
    }

    fn of(tokens: &[&[u8]]) -> Self {
        let cut = tokens.iter().flat_map(|it| (TOKEN_BYTES_MIN..it.len()).map(|end| &it[..end]));
        Self {
            tokens: tokens.iter().copied().map(TokenDigest::of).collect(),
            cut: cut.filter(|it| !tokens.contains(it)).map(TokenDigest::of).collect(),
            lengths: tokens.iter().map(|it| it.len()).collect(),
            has_withdrawn: false,
            absent_since_ns: None,
        }
    }

    /// The tokens that `content` has only in comments, which here may also follow other words.
    fn commented_in(&self, content: &[u8]) -> Vec<TokenDigest> {
        let mut listed = Vec::new();
        let mut commented = Vec::new();
        for line in lines(content) {
            let mut words = line.split(u8::is_ascii_whitespace).peekable();
            while let Some(word) = words.next_if(|it| !it.starts_with(b"#")) {
                listed.push(TokenDigest::of(word));
            }
            // Any mark can be a part of a token, so none delimits it in `#old="TOKEN",`.
            let parts = words.flat_map(|word| self.lengths.iter().flat_map(|it| word.windows(*it)));
            commented.extend(parts.map(TokenDigest::of).filter(|it| self.tokens.contains(it)));
        }
        let tokens = self.tokens.iter().copied();
        tokens.filter(|it| commented.contains(it) && !listed.contains(it)).collect()
    }
}

/// Reads the tokens in `file`, one on each line that is no comment.
fn read_tokens(file: &Path, active: &TokenFile) -> Result<TokenFile, TokenFault> {
    let opened = File::open(file).map_err(TokenFault::Unreadable)?;
    let metadata = opened.metadata().map_err(TokenFault::Unreadable)?;
    let mode = metadata.mode() & 0o777;
    let mut bytes = Vec::new();
    opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(TokenFault::Unreadable)?;
    if lines(&bytes).next().is_none() {
        return Err(TokenFault::Empty);
    }
    let tokens: Vec<_> = token_lines(&bytes).collect();
    let fits = |token: &&[u8]| (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len());
    let is_cut = |it: &&[u8]| bytes.ends_with(it) && active.cut.contains(&TokenDigest::of(it));
    let ends_early = tokens.last().is_some_and(is_cut);
    let user_id = rustix::process::geteuid().as_raw();
    let why = if bytes.len() as u64 > FILE_BYTES_MAX {
        format!("has more than {FILE_BYTES_MAX} bytes; remove its old comments")
    } else if !tokens.is_empty() && !is_private(mode, metadata.uid(), user_id) {
        format!(
            "may be read by others (mode 0o{mode:03o}); run `chmod 600` on it, or give a \
             Kubernetes secret `defaultMode: 0440`"
        )
    } else if !tokens.iter().copied().flatten().all(u8::is_ascii_graphic) {
        "must contain only printable ASCII without spaces, saved as UTF-8; a comment needs a line \
         of its own"
            .to_owned()
    } else if !tokens.iter().all(fits) {
        format!(
            "does not have {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} bytes on each line; write a \
             random token, for example with `openssl rand -hex 16`"
        )
    } else if tokens.len() > TOKENS_MAX {
        format!("has more than {TOKENS_MAX} tokens; remove the old ones")
    } else if ends_early {
        "ends in the middle of a token; write it again, with a line break at its end".to_owned()
    } else {
        return Ok(TokenFile::of(&tokens));
    };
    // The lost end of a cut file may list a token again.
    let commented = if ends_early { Vec::new() } else { active.commented_in(&bytes) };
    Err(TokenFault::Invalid { why, commented })
}

/// Returns the first token in a file's `content`, which is the one to send.
pub fn trim_token(content: &[u8]) -> &[u8] {
    token_lines(content).next().unwrap_or_default()
}

fn token_lines(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    lines(content).filter(|it| !it.starts_with(b"#"))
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
        let mut read = TokenFile::default();
        read.renew(&file, None, 0).map(|()| read.tokens).map_err(|fault| fault.text)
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
        for content in ["short", &"x".repeat(257), &"x".repeat(5_000)] {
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
    fn a_comment_is_no_token_and_cuts_none() {
        let after = |ruler| load(&format!("{}\n0123456789abcdef-end", "#".repeat(ruler)), 0o600);
        for ruler in [40, 4_078] {
            assert_eq!(after(ruler), Ok(vec![TokenDigest::of(b"0123456789abcdef-end")]));
        }
        assert!(after(65_518).expect_err("too long").contains("more than 65536"));
        assert_eq!(load("#0123456789abcdef\n # gelöscht", 0o644), Ok(Vec::new()));
    }

    #[test]
    fn tokens_outlast_an_invalid_file_and_for_a_minute_a_missing_or_empty_one() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let mut read = TokenFile::default();
        let token = Some("0123456789abcdef-end");
        for (now_s, content, tokens) in [
            (0, token, 1),
            (1, Some(""), 1),
            (50, token, 1),
            (51, Some("short"), 1),
            (900, Some("0123456789abcdef-e"), 1),
            (901, Some("\r\n"), 1),
            (960, None, 1),
            (961, None, 0),
            (962, token, 1),
        ] {
            fs::write(&file, content.unwrap_or_default()).expect("written");
            let path = content.map_or(Path::new("/nonexistent/token"), |_| file.path());
            let outcome = read.renew(path, None, now_s * 1_000_000_000);
            assert_eq!((read.tokens.len(), outcome.is_ok()), (tokens, content == token), "{now_s}");
        }
    }

    #[test]
    fn a_faulty_file_ends_exactly_the_tokens_that_it_shows_only_in_comments() {
        const OLD: &str = "0123456789abcdef-old";
        const KEPT: &str = "0123456789abcdef-kept";
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (content, stays) in [
            ("#OLD\nKEPT # a remark\n", false),
            ("## leaked=\"OLD\", today\nshort\n", false),
            ("KEPT # was OLD\n", false),
            ("#OLD\nOLD # still needed\n", true),
            ("short\n", true),
            ("#OLD\n0123456789abcdef-o", true),
        ] {
            let mut read = TokenFile::of(&[OLD.as_bytes(), KEPT.as_bytes()]);
            fs::write(&file, content.replace("OLD", OLD).replace("KEPT", KEPT)).expect("written");
            let fault = read.renew(file.path(), None, 0).expect_err(content);
            let valid = [OLD, KEPT].map(|it| read.tokens.contains(&TokenDigest::of(it.as_bytes())));
            assert_eq!(valid, [stays, true], "{content}");
            assert_eq!(fault.text.contains("have ended"), !stays, "{content}");
        }
    }
}
