//! Reads the certificates, keys and tokens again: in a reload, and those of the listeners also when
//! their files change.
//!
//! A file that cannot be used does not fail the reload, because new limits must not depend on it.
//! The node keeps the previous credentials, and says so until it succeeds in reading them.

use std::sync::Arc;

use member::Member;
use member::tls::{Credentials, TlsFiles};
use tokio::task::spawn_blocking;

use super::watch::{FileStamp, stamp};
use crate::node::Node;
use crate::node::access::AccessSource;

const LOG_TARGET: &str = "rlnode::reload::renewal";

/// An unusable file is read again this often, because a certificate can become valid.
const RETRY_NS: u64 = 10_000_000_000;

/// Keeps a node's credentials in line with their files. Its tasks fail only if the node is stopping.
#[derive(Debug)]
pub(super) struct Renewal {
    source: Arc<AccessSource>,
    /// The files at the last poll, and at the last one that read them.
    polled: Vec<Option<FileStamp>>,
    read: Vec<Option<FileStamp>>,
    read_ns: u64,
    access_errors: Vec<String>,
    member_error: Option<String>,
}

impl Renewal {
    pub(super) fn new(source: AccessSource) -> Self {
        let (polled, read, access_errors) = Default::default();
        Self {
            source: Arc::new(source),
            polled,
            read,
            read_ns: 0,
            access_errors,
            member_error: None,
        }
    }

    /// Activates `source`, and the member's credentials in `tls`. Returns the reasons why some were
    /// not activated.
    pub(super) async fn renew(
        &mut self,
        node: &Arc<Node>,
        source: AccessSource,
        tls: Option<TlsFiles>,
    ) -> Vec<String> {
        *self = Self::new(source);
        self.renew_access(node).await;
        // A standalone node needs a restart to become a member.
        if let Some((member, files)) = node.member().zip(tls) {
            self.member_error = renew_member(node, member, files).await.err();
            self.member_error.iter().for_each(|error| warn(error));
        }
        self.errors()
    }

    /// Renews the access once two polls agree on a change. A certificate and its key thus have half a
    /// second to follow each other. This works even while the configuration file is invalid.
    pub(super) async fn renew_if_changed(&mut self, node: &Arc<Node>) {
        if self.source.files().next().is_none() {
            return;
        }
        let source = Arc::clone(&self.source);
        let stamps = spawn_blocking(move || source.files().map(|file| stamp(file)).collect());
        let Ok(stamps) = stamps.await else { return };
        let before = std::mem::replace(&mut self.polled, stamps);
        let now_ns = node.clock().now_ns();
        let must_retry = !self.access_errors.is_empty() && now_ns >= self.read_ns + RETRY_NS;
        if before == self.polled && (before != self.read || must_retry) {
            self.read_ns = now_ns;
            let is_first = std::mem::replace(&mut self.read, before).is_empty();
            self.renew_access(node).await;
            node.reloads().record_renewal(self.errors());
            if !is_first && self.access_errors.is_empty() {
                tracing::info!(target: LOG_TARGET, "the listeners' credentials were renewed");
            }
        }
    }

    async fn renew_access(&mut self, node: &Arc<Node>) {
        let (source, previous) = (Arc::clone(&self.source), Arc::clone(&node.access()));
        let listeners = node.addresses().to_vec();
        let read = spawn_blocking(move || previous.renewed(&source, &listeners));
        let Ok((access, errors)) = read.await else { return };
        node.set_access(access);
        errors.iter().filter(|it| !self.access_errors.contains(it)).for_each(|error| warn(error));
        self.access_errors = errors;
    }

    fn errors(&self) -> Vec<String> {
        let mut errors: Vec<_> =
            self.access_errors.iter().chain(&self.member_error).cloned().collect();
        errors.dedup();
        errors
    }
}

async fn renew_member(node: &Node, member: &Member, files: TlsFiles) -> Result<(), String> {
    let cert = files.cert.clone();
    let Ok(read) = spawn_blocking(move || Credentials::load(&files)).await else { return Ok(()) };
    let credentials = read.map_err(|error| error.to_string())?;
    node.access().tls().map_or(Ok(()), |it| it.ensure_apart(&credentials.trust().authorities))?;
    let previous_ends_s = member.status().certificate_expiry.unix_s;
    let ends_s = credentials.expiry().unix_s;
    for warning in credentials.warnings() {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    member.renew(credentials).await.map_err(|error| format!("`{}`: {error}", cert.display()))?;
    if ends_s != previous_ends_s {
        tracing::info!(target: LOG_TARGET, file = %cert.display(), ends_s, "certificate renewed");
    }
    Ok(())
}

fn warn(error: &str) {
    tracing::warn!(target: LOG_TARGET, "keeping the previous credentials: {error}");
}
