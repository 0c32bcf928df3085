//! What a client shows to a node over TCP, and whom it trusts. `tcp::keyring` reads the files.

use std::fmt;
use std::path::PathBuf;

use crate::{OptionsError, environment};

/// The credentials for `tcp://` and `tls://` addresses. Other transports ignore them.
///
/// The client reads the files again for each new connection, so they can be replaced while it runs.
/// If one has become unusable, its last usable content serves. The default shows no credential, and
/// trusts the system's authorities.
#[derive(Clone, Debug, Default)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "only TLS reads most fields"))]
pub struct Credentials {
    pub(crate) token: Option<TokenSource>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) server_name: Option<String>,
}

impl Credentials {
    /// Reads either `RLNODE_TOKEN` or `RLNODE_TOKEN_FILE`, and `RLNODE_CA_FILE`, `RLNODE_CERT_FILE`,
    /// `RLNODE_KEY_FILE` and `RLNODE_SERVER_NAME`. An empty variable counts as unset.
    pub fn from_environment() -> Self {
        let path = |name| environment::variable(name).map(PathBuf::from);
        let token = match (environment::text("RLNODE_TOKEN"), path("RLNODE_TOKEN_FILE")) {
            (Some(_), Some(_)) => Some(TokenSource::Ambiguous),
            (Some(token), None) => Some(TokenSource::Given(Token(token))),
            (None, file) => file.map(TokenSource::File),
        };
        Self {
            token,
            ca_file: path("RLNODE_CA_FILE"),
            cert_file: path("RLNODE_CERT_FILE"),
            key_file: path("RLNODE_KEY_FILE"),
            server_name: environment::text("RLNODE_SERVER_NAME"),
        }
    }

    /// Shows `token`, which has 1 to 256 bytes. It replaces a token file.
    #[must_use]
    pub fn with_token(self, token: impl Into<String>) -> Self {
        Self { token: Some(TokenSource::Given(Token(token.into()))), ..self }
    }

    /// Shows the first line of this file that is not empty. It replaces a token.
    #[must_use]
    pub fn with_token_file(self, path: impl Into<PathBuf>) -> Self {
        Self { token: Some(TokenSource::File(path.into())), ..self }
    }

    /// Trusts the authorities in this PEM file instead of the system's.
    #[must_use]
    pub fn with_ca_file(self, path: impl Into<PathBuf>) -> Self {
        Self { ca_file: Some(path.into()), ..self }
    }

    /// Shows the certificate chain in this PEM file. It needs [`Self::with_key_file`].
    #[must_use]
    pub fn with_cert_file(self, path: impl Into<PathBuf>) -> Self {
        Self { cert_file: Some(path.into()), ..self }
    }

    /// Takes the private key of the client's certificate from this PEM file.
    #[must_use]
    pub fn with_key_file(self, path: impl Into<PathBuf>) -> Self {
        Self { key_file: Some(path.into()), ..self }
    }

    /// Expects this DNS name or IP address in the node's certificate, instead of the address's host.
    #[must_use]
    pub fn with_server_name(self, name: impl Into<String>) -> Self {
        Self { server_name: Some(name.into()), ..self }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum TokenSource {
    Given(Token),
    File(PathBuf),
    /// The environment has both.
    Ambiguous,
}

/// A secret, which `Debug` leaves out.
#[derive(Clone, Default)]
pub(crate) struct Token(pub(crate) String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// Why a client with credentials cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// The caller's options are out of range or inconsistent.
    #[error(transparent)]
    Options(OptionsError),
    /// A setting or file of the caller's credentials is unusable. The message names it.
    #[error("{0}")]
    Credentials(String),
}
