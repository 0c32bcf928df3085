//! The options with which a command proves itself to a node, and verifies that node.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::Args;
use serving::host::environment;
use serving::node::access::trim_token;

/// Commands read the variables only when they need them, so that one which is meant for another
/// node or user does no harm.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct CredentialArgs {
    /// File with the token of a `[[caller]]` or of `[admin]`; not needed on the unix socket by the
    /// user that runs the node [default: $RLNODE_TOKEN_FILE, else the token in $RLNODE_TOKEN]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    token_file: Option<PathBuf>,
    /// Authorities that may sign the node's certificate [default: $RLNODE_CA_FILE, else the system's]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    ca_file: Option<PathBuf>,
    /// Certificate to show to the node [default: $RLNODE_CERT_FILE]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    cert_file: Option<PathBuf>,
    /// Private key of that certificate [default: $RLNODE_KEY_FILE]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    key_file: Option<PathBuf>,
    /// Name in the node's certificate [default: $RLNODE_SERVER_NAME, else the address's host]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    server_name: Option<String>,
}

/// The TLS options, with the variables in place of missing flags.
pub(super) struct TlsChoices {
    pub(super) ca_file: Option<PathBuf>,
    /// The files of the certificate and its key.
    pub(super) identity: Option<(PathBuf, PathBuf)>,
    pub(super) server_name: Option<String>,
}

/// The token of a command.
pub(super) enum CommandToken {
    Absent,
    Given(String),
    /// Why the variables give none. That matters only if the node refuses the request.
    Unusable(String),
}

impl CredentialArgs {
    /// # Errors
    /// The file of `--token-file` is unusable.
    pub(super) fn token(&self) -> Result<CommandToken, String> {
        if let Some(file) = &self.token_file {
            return read_token(file);
        }
        let token = match (file_of("RLNODE_TOKEN_FILE"), environment::text("RLNODE_TOKEN")) {
            (Some(file), _) => read_token(&file),
            (None, Some(text)) => to_token(text.as_bytes(), &"`RLNODE_TOKEN`"),
            (None, None) => Ok(CommandToken::Absent),
        };
        Ok(token.unwrap_or_else(CommandToken::Unusable))
    }

    /// # Errors
    /// There is a certificate without a key, or the reverse.
    pub(super) fn tls(&self) -> Result<TlsChoices, String> {
        let cert = self.cert_file.clone().or_else(|| file_of("RLNODE_CERT_FILE"));
        let key = self.key_file.clone().or_else(|| file_of("RLNODE_KEY_FILE"));
        if cert.is_some() != key.is_some() {
            return Err("give both --cert-file and --key-file, or neither".to_owned());
        }
        Ok(TlsChoices {
            ca_file: self.ca_file.clone().or_else(|| file_of("RLNODE_CA_FILE")),
            identity: cert.zip(key),
            server_name: self
                .server_name
                .clone()
                .or_else(|| environment::text("RLNODE_SERVER_NAME")),
        })
    }

    /// Fails if a flag shows that the user expects TLS, so that no token or key travels in clear.
    pub(super) fn allow_plain(&self, address: &dyn Display) -> Result<(), String> {
        let Self { ca_file: None, cert_file: None, key_file: None, server_name: None, .. } = self
        else {
            return Err(format!(
                "`{address}` would be used without TLS; write `https://` for an HTTP port or \
                 `tls://` for the binary protocol, or drop the options for TLS"
            ));
        };
        Ok(())
    }

    /// The credentials for frames over TCP.
    ///
    /// # Errors
    /// The token is unusable.
    pub(super) fn to_client(&self) -> Result<client::Credentials, String> {
        let mut credentials = client::Credentials::from_environment();
        match self.token()? {
            CommandToken::Absent => {}
            CommandToken::Given(token) => credentials = credentials.with_token(token),
            CommandToken::Unusable(why) => return Err(why),
        }
        credentials = self.ca_file.iter().fold(credentials, client::Credentials::with_ca_file);
        credentials = self.cert_file.iter().fold(credentials, client::Credentials::with_cert_file);
        credentials = self.key_file.iter().fold(credentials, client::Credentials::with_key_file);
        Ok(self.server_name.iter().fold(credentials, client::Credentials::with_server_name))
    }
}

impl CommandToken {
    /// What to do if the node has not accepted the command's credentials.
    pub(super) fn remedy(&self) -> &str {
        match self {
            Self::Absent => "give the token with --token-file",
            Self::Given(_) => "give another token with --token-file",
            Self::Unusable(why) => why,
        }
    }
}

fn file_of(variable: &str) -> Option<PathBuf> {
    environment::text(variable).map(PathBuf::from)
}

fn read_token(file: &Path) -> Result<CommandToken, String> {
    let source = format!("the token file `{}`", file.display());
    let content =
        std::fs::read(file).map_err(|error| format!("{source} cannot be read: {error}"))?;
    to_token(&content, &source)
}

fn to_token(content: &[u8], source: &dyn Display) -> Result<CommandToken, String> {
    match str::from_utf8(trim_token(content)) {
        Ok("") => Ok(CommandToken::Absent),
        Ok(token) if !token.contains(char::is_control) => Ok(CommandToken::Given(token.to_owned())),
        _ => Err(format!("{source} has no token; write one line of printable characters")),
    }
}

const HEADING: &str = "Credentials";
