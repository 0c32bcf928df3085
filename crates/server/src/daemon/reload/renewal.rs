//! Reads the certificates, keys and tokens again: in a reload, and when their files change.
//!
//! A file that cannot be used does not fail the reload, because new limits must not depend on it.
//! The node keeps the previous credentials, and says so until it succeeds in reading them.

use std::path::PathBuf;
use std::sync::Arc;

use member::tls::{Credentials, TlsFiles};
use member::{Member, RenewError};
use serving::host::credentials;
use serving::node::Node;
use serving::node::access::{AccessSource, WOULD_OPEN};
use tokio::task::spawn_blocking;

use super::watch::FileStamp;

const LOG_TARGET: &str = "rlnode::reload::renewal";

/// An unusable file is read again this often, because a certificate can become valid, and the tokens
/// of a missing file must end.
const RETRY_NS: u64 = 2_000_000_000;

/// Keeps a node's credentials in line with their files. Its tasks fail only if the node is stopping.
#[derive(Debug)]
pub(super) struct Renewal {
    source: Arc<AccessSource>,
    /// Whether `source` is outdated, because the newer one would have opened the node.
    is_kept_closed: bool,
    /// The files at the last poll, and at the last one that read them.
    polled: Vec<Option<FileStamp>>,
    read: Vec<Option<FileStamp>>,
    read_ns: u64,
    access_errors: Vec<String>,
    member_files: Option<TlsFiles>,
    /// Why those are not active.
    member_error: Option<String>,
}

impl Renewal {
    pub(super) fn new(source: AccessSource) -> Self {
        Self {
            source: Arc::new(source),
            is_kept_closed: false,
            polled: Vec::new(),
            read: Vec::new(),
            read_ns: 0,
            access_errors: Vec::new(),
            member_files: None,
            member_error: None,
        }
    }

    /// Also watches the files with which the node has started as a member.
    pub(super) fn with_member_files(self, member_files: Option<TlsFiles>) -> Self {
        Self { member_files, ..self }
    }

    /// Activates `source`, and the member's credentials in `tls`. Returns the reasons why some were
    /// not activated.
    pub(super) async fn renew(
        &mut self,
        node: &Arc<Node>,
        source: AccessSource,
        tls: Option<TlsFiles>,
    ) -> Vec<String> {
        if source.is_open_by_default() && node.access().is_closed() {
            self.is_kept_closed = true;
        } else {
            *self = Self::new(source);
        }
        self.member_files = tls;
        self.read_access(node).await;
        self.read_member(node).await;
        let errors = self.errors();
        errors.iter().for_each(|error| warn(error));
        errors
    }

    /// Renews the credentials once two polls agree on a change. A certificate and its key thus have half
    /// a second to follow each other. This works even while the configuration file is invalid.
    /// The `stamps` are those of [`Self::files`].
    pub(super) async fn renew_if_changed(
        &mut self,
        node: &Arc<Node>,
        stamps: Vec<Option<FileStamp>>,
    ) {
        let known_errors = self.errors();
        let before = std::mem::replace(&mut self.polled, stamps);
        // A file that never comes to rest must not hold up the others.
        let mut stable = before.iter().zip(&self.polled).enumerate().filter(|(_, (a, b))| a == b);
        let has_changed = stable.any(|(index, (stamp, _))| self.read.get(index) != Some(stamp));
        let must_retry =
            !known_errors.is_empty() && node.clock().now_ns() >= self.read_ns + RETRY_NS;
        if has_changed || must_retry {
            let is_first = std::mem::replace(&mut self.read, self.polled.clone()).is_empty();
            self.read_access(node).await;
            if self.member_error.is_some() || !self.has_active_member_files(node).await {
                self.read_member(node).await;
            }
            let errors = self.errors();
            errors.iter().filter(|it| !known_errors.contains(it)).for_each(|error| warn(error));
            if !is_first && errors.is_empty() {
                tracing::info!(target: LOG_TARGET, "the credentials were renewed");
            }
            node.reloads().record_renewal(errors);
        }
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let mut files: Vec<_> = self.source.files().map(PathBuf::from).collect();
        if let Some(TlsFiles { ca, cert, key, secret, .. }) = &self.member_files {
            files.extend([ca, cert, key].into_iter().chain(secret).cloned());
        }
        files
    }

    async fn read_access(&mut self, node: &Arc<Node>) {
        let source = Arc::clone(&self.source);
        let previous = Arc::clone(&node.access());
        let listeners = node.addresses().to_vec();
        let now_ns = node.clock().now_ns();
        let read = spawn_blocking(move || previous.renewed(&source, &listeners, now_ns));
        let Ok((access, faults)) = read.await else { return };
        node.set_access(access);
        self.read_ns = now_ns;
        self.access_errors = faults.into_iter().map(|it| it.text).collect();
    }

    async fn read_member(&mut self, node: &Node) {
        // A standalone node needs a restart to become a member.
        self.member_error = match node.member().zip(self.member_files.as_ref()) {
            Some((member, files)) => renew_member(node, member, files).await,
            None => None,
        };
    }

    /// Whether the member already uses what its files hold, as at the first poll or if only a token
    /// has changed. Activating them again would repeat their warnings.
    async fn has_active_member_files(&self, node: &Node) -> bool {
        let Some((member, files)) = node.member().zip(self.member_files.clone()) else {
            return true;
        };
        let Ok(Ok(read)) = spawn_blocking(move || Credentials::load(&files)).await else {
            return false;
        };
        let active = member.credentials();
        read.trust() == active.trust() && read.secret() == active.secret()
    }

    fn errors(&self) -> Vec<String> {
        let mut errors = Vec::from_iter(self.is_kept_closed.then(|| WOULD_OPEN.to_owned()));
        errors.extend_from_slice(&self.access_errors);
        errors.extend(self.member_error.clone());
        errors.dedup();
        errors
    }
}

/// Activates the member's `files`, or returns why not. If only the authorities are usable, or only
/// the certificate with its key, it activates that part.
async fn renew_member(node: &Node, member: &Member, files: &TlsFiles) -> Option<String> {
    let active = member.credentials();
    let task_files = files.clone();
    let read = spawn_blocking(move || {
        let parts =
            [active.with_authorities_of(&task_files), active.with_certificate_of(&task_files)];
        let new_parts = parts.into_iter().flatten().filter(move |it| it.trust() != active.trust());
        (Credentials::load(&task_files), new_parts)
    });
    let (whole, parts) = read.await.ok()?;
    let error = match whole {
        Ok(credentials) => activate(node, member, files, credentials).await.err()?,
        Err(error) => error.to_string(),
    };
    for part in parts {
        if activate(node, member, files, part).await.is_ok() {
            break;
        }
    }
    Some(error)
}

async fn activate(
    node: &Node,
    member: &Member,
    files: &TlsFiles,
    new: Credentials,
) -> Result<(), String> {
    node.access().tls().map_or(Ok(()), |it| it.ensure_apart(&new.trust().authorities))?;
    // For files of another cluster, the member has the better advice.
    if !new.has_untrusted_issuer() {
        credentials::check(files, &new)?;
    }
    let file = files.cert.display();
    let previous_ends_s = member.status().certificate_expiry.unix_s;
    member.renew(new.clone()).await.map_err(|error| match error {
        RenewError::Name => format!("`{file}` belongs to {}; use this node's own", new.names()),
        _ => format!("`{file}`: {error}"),
    })?;
    for warning in new.warnings() {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    let ends_s = new.expiry().unix_s;
    if ends_s != previous_ends_s {
        tracing::info!(target: LOG_TARGET, %file, ends_s, "certificate renewed");
    }
    Ok(())
}

fn warn(error: &str) {
    tracing::warn!(target: LOG_TARGET, "keeping the previous credentials: {error}");
}
