//! Keeps the usage of a standalone node when it becomes a member. That usage is stored under the node's hash secret,
//! so the cluster must have the same one.

use std::fs;
use std::path::Path;

use member::tls::TlsFiles;
use persist::journal::StandaloneUsage;

use crate::host::credentials::secret_in;

/// How to give a cluster the secret of the standalone node on this host.
pub(super) const TAKE_OVER: &str = "run `rlnode cert init --force` here, with the node's --config \
                                    and --node and as a user who may read it, and issue the \
                                    certificates again";

/// Reads what a standalone node has stored in `folder`. A folder that cannot be read has nothing.
pub fn standalone_usage(folder: &Path) -> StandaloneUsage {
    let is_journal = |name: &str| name.starts_with("counts-") && !name.contains('.');
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.filter_map(|it| it.file_name().into_string().ok());
    let names: compact::SortedSet<_> = names.filter(|it| is_journal(it)).collect();
    let mut usage = StandaloneUsage::default();
    for name in &names {
        usage.add_file(&fs::read(folder.join(name)).unwrap_or_default());
    }
    usage
}

/// The file that has the cluster secret.
pub(super) fn secret_file(tls: &TlsFiles) -> &Path {
    tls.secret.as_ref().unwrap_or(&tls.key)
}

/// Fails if a member with the cluster secret of `tls` would drop what a standalone node has stored in `folder`.
pub fn check_secret(folder: &Path, tls: &TlsFiles) -> Result<(), String> {
    // Other checks report a secret that cannot be read.
    let Some(secret) = secret_in(secret_file(tls)) else { return Ok(()) };
    let stored = standalone_usage(folder);
    if !stored.depends_on_secret || stored.secret == Some(secret.bytes()) {
        return Ok(());
    }
    Err(format!(
        "`{}` has the usage of a standalone node, which this cluster secret would drop; to keep it, \
         {TAKE_OVER}; to drop it, stop the node and remove that folder",
        folder.display()
    ))
}
