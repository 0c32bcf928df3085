//! Reads the files of the credentials, and keeps their last usable content.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use wire::TOKEN_BYTES_MAX;

use super::tls::TlsConfig;
use crate::Credentials;
use crate::address::TcpAddress;
use crate::credentials::{Token, TokenSource};

/// The client reads no more of a file. A bundle of all public authorities has about 250 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The content of the credentials for one address.
#[derive(Clone, Debug)]
pub(super) struct Keyring {
    /// Empty if the client has none.
    pub(super) token: Token,
    /// `None` for plain TCP.
    pub(super) tls: Option<TlsConfig>,
}

impl Keyring {
    /// Reads the files. The token and the TLS files each fall back on their content in `last`.
    pub(super) fn load(
        credentials: &Credentials,
        address: &TcpAddress,
        last: Option<Self>,
    ) -> Result<Self, String> {
        let (last_token, last_tls) = last.map(|it| (it.token, it.tls)).unzip();
        let token = credentials.token.as_ref().map_or(Ok(Token::default()), read_token);
        let tls = address.is_tls.then(|| TlsConfig::load(credentials, &address.host)).transpose();
        Ok(Self {
            token: token.or_else(|error| last_token.ok_or(error))?,
            tls: tls.or_else(|error| last_tls.ok_or(error))?,
        })
    }
}

/// Says which setting or file is unusable for `address`, if any.
pub(crate) fn verify_credentials(
    credentials: &Credentials,
    address: &TcpAddress,
) -> Result<(), String> {
    Keyring::load(credentials, address, None).map(drop)
}

fn read_token(source: &TokenSource) -> Result<Token, String> {
    let (text, subject) = match source {
        TokenSource::Ambiguous => {
            return Err("set `RLNODE_TOKEN` or `RLNODE_TOKEN_FILE`, not both".to_owned());
        }
        TokenSource::Given(Token(text)) => (text.clone(), "the token".to_owned()),
        TokenSource::File(path) => (read_file(path)?, format!("the token in `{}`", path.display())),
    };
    let is_comment = |line: &str| matches!(source, TokenSource::File(_)) && line.starts_with('#');
    match text.lines().map(str::trim).find(|line| !line.is_empty() && !is_comment(line)) {
        Some(token) if token.len() <= TOKEN_BYTES_MAX => Ok(Token(token.to_owned())),
        Some(_) => Err(format!("{subject} is longer than {TOKEN_BYTES_MAX} bytes")),
        None => Err(format!("{subject} is empty")),
    }
}

/// Returns the text of a file without byte order marks. Joined files can have several.
pub(super) fn read_file(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).replace('\u{feff}', ""))
}
