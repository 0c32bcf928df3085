//! Reads the certificate, the key and the token again.
//!
//! A file that cannot be used does not fail the reload, because new limits must not depend on it.
//! The node keeps the previous credentials, and says so until a reload succeeds in reading them.

use std::path::PathBuf;

use member::tls::{Credentials, TlsFiles};

use crate::node::Node;
use crate::node::admin::Admin;

const LOG_TARGET: &str = "rlnode::reload::renewal";

/// Activates the token in `token_file` and the credentials in `tls`. Returns the reasons why some
/// were not activated.
pub(super) async fn renew(
    node: &Node,
    token_file: Option<PathBuf>,
    tls: Option<TlsFiles>,
) -> Vec<String> {
    // A standalone node needs a restart to become a member.
    let tls = tls.filter(|_| node.member().is_some());
    let read = tokio::task::spawn_blocking(move || {
        let credentials = tls.map(|files| (Credentials::load(&files), files.cert));
        (token_file.map(|file| Admin::load(&file)).transpose(), credentials)
    });
    // The task fails only if the node is stopping.
    let Ok((admin, credentials)) = read.await else { return Vec::new() };
    let mut errors = Vec::new();
    match admin {
        Ok(admin) => node.set_admin(admin),
        Err(error) => errors.push(error.to_string()),
    }
    match credentials.zip(node.member()) {
        Some(((Ok(credentials), cert), member)) => {
            let previous_ends_s = member.status().certificate_expiry.unix_s;
            let ends_s = credentials.expiry().unix_s;
            for warning in credentials.warnings() {
                tracing::warn!(target: LOG_TARGET, "{warning}");
            }
            match member.renew(credentials).await {
                Ok(()) if previous_ends_s == ends_s => {}
                Ok(()) => {
                    tracing::info!(
                        target: LOG_TARGET,
                        file = %cert.display(),
                        ends_s,
                        "certificate renewed"
                    );
                }
                Err(error) => errors.push(format!("`{}`: {error}", cert.display())),
            }
        }
        Some(((Err(error), _), _)) => errors.push(error.to_string()),
        None => {}
    }
    for error in &errors {
        tracing::warn!(target: LOG_TARGET, "keeping the previous credentials: {error}");
    }
    errors
}
