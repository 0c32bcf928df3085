//! The settings that name the credential files, and what can be wrong with those files.

use std::fs::File;
use std::path::PathBuf;

use config::{AccessConfig, Config};

/// The settings from which the node reads its credentials.
#[derive(Clone, Debug)]
pub struct AccessSource {
    pub(super) config: AccessConfig,
    pub(super) admin: Option<PathBuf>,
    pub(super) cluster_ca: Option<PathBuf>,
}

impl AccessSource {
    /// Copies the settings.
    pub fn of(config: &Config) -> Self {
        let cluster_ca = config.cluster.as_ref().map(|it| it.member.tls.ca.clone());
        Self { config: config.access.clone(), admin: config.admin.clone(), cluster_ca }
    }

    /// The files that a renewal reads.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let tokens = self.config.callers.iter().flat_map(|it| &it.token_file).chain(&self.admin);
        tokens.chain(self.config.tls.iter().flat_map(|tls| {
            let authorities =
                [&tls.client_ca, &self.cluster_ca].into_iter().map_while(Option::as_ref);
            [&tls.cert, &tls.key].into_iter().chain(authorities)
        }))
    }

    /// Whether these settings let everybody in only because they say nothing about access.
    pub fn is_open_by_default(&self) -> bool {
        self.config.is_open_by_default
    }
}

/// Why the node cannot use a credential file as it is.
#[derive(Debug)]
pub struct FileFault {
    /// Names the file, the cause and the remedy.
    pub text: String,
    pub(super) affected: Affected,
    /// Whether `rlnode validate` fails, instead of warning.
    pub(super) is_invalid: bool,
}

/// Who needs a file.
#[derive(Debug)]
pub(super) enum Affected {
    Node,
    Caller {
        name: String,
    },
    /// The node can use the file, but some or all TLS clients would fail.
    TlsClients,
}

impl FileFault {
    /// The fault of `files` that the node itself needs. A file that cannot be opened is not invalid,
    /// because the configuration may be meant for another host.
    pub(super) fn of_node(text: String, files: &[&PathBuf]) -> Self {
        let is_invalid = files.iter().all(|file| File::open(file).is_ok());
        Self { text, affected: Affected::Node, is_invalid }
    }
}
