//! Decides which faults of the credential files stop a start or a restart.
//!
//! A new process has no earlier content to keep. So where a reload would keep a credential, a restart
//! fails, and the old process goes on serving.

use serde::{Deserialize, Serialize};

use super::source::{AccessSource, Affected, FileFault};
use super::{Access, WOULD_OPEN};
use crate::node::labels::ListenerAddress;

/// What the old process of a restart says about its credentials.
#[derive(Debug, Serialize, Deserialize)]
pub struct Protection {
    is_closed: bool,
    /// The callers that have no token to lose.
    without_tokens: Vec<String>,
    /// The certificates that it uses for `cert` and for `client_ca`, each in DER.
    tls: Option<[Vec<Vec<u8>>; 2]>,
}

impl Access {
    /// Reads the credentials of a new process, which may replace a `previous` one.
    ///
    /// # Errors
    /// The process must not start, for this reason.
    pub fn start(
        source: &AccessSource,
        listeners: &[ListenerAddress],
        previous: Option<&Protection>,
    ) -> Result<Self, String> {
        if source.is_open_by_default() && previous.is_some_and(|it| it.is_closed) {
            return Err(WOULD_OPEN.to_owned());
        }
        let (access, faults) = Self::read(source, listeners);
        let is_fatal = |fault: &FileFault| match (&fault.affected, previous) {
            (Affected::Node, _) => true,
            (Affected::Caller { name }, Some(previous)) => !previous.without_tokens.contains(name),
            _ => false,
        };
        let lost_tls = || access.tls.as_ref()?.loss_against(previous?.tls.as_ref()?);
        let fatal = faults.into_iter().find(is_fatal).map(|it| it.text).or_else(lost_tls);
        fatal.map_or(Ok(access), Err)
    }

    /// What protects the listeners now.
    pub fn protection(&self) -> Protection {
        let without_tokens = self.token_files.iter().filter(|(_, file)| file.tokens().is_empty());
        Protection {
            is_closed: self.is_closed(),
            without_tokens: without_tokens.map(|(name, _)| name.clone()).collect(),
            tls: self.tls.as_ref().map(|it| it.to_der()),
        }
    }
}
