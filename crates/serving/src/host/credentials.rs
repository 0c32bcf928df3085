//! Judges a member's certificate files without starting it.

use std::path::Path;

use config::Config;
use member::Settings;
use member::internals::{Secret, read_secret};
use member::tls::{Credentials, Fault, TlsFiles};

use super::certificate::expiry_warning;
use super::clock::unix_s;

/// Loads the credentials of `settings`, and returns warnings about them.
///
/// A file that cannot be read, or another node's name, is only a warning: the configuration may be
/// meant for another host.
///
/// # Errors
/// No node could join a cluster with these files. The message says why.
pub fn validate(settings: &Settings) -> Result<Vec<String>, String> {
    let credentials = match Credentials::load(&settings.tls) {
        Ok(credentials) => credentials,
        Err(error) if matches!(error.fault(), Fault::Read(_)) => {
            return Ok(vec![format!("the certificates were not checked: {error}")]);
        }
        Err(error) => return Err(error.to_string()),
    };
    check(&settings.tls, &credentials)?;
    let (file, node) = (settings.tls.cert.display(), &settings.node);
    let mut warnings = credentials.warnings().to_vec();
    warnings.extend(expiry_warning(credentials.expiry(), unix_s()));
    if !credentials.names().permits(node) {
        let names = credentials.names();
        warnings.push(format!("`{file}` belongs to {names}; `{node}` cannot start with it"));
    }
    Ok(warnings)
}

/// The file with the cluster secret of `config`, if that is a member's.
pub fn secret_file(config: &Config) -> Option<&Path> {
    let tls = &config.cluster.as_ref()?.member.tls;
    Some(tls.secret.as_ref().unwrap_or(&tls.key))
}

/// The cluster secret in `file`, if that is usable.
pub fn secret_in(file: &Path) -> Option<Secret> {
    // Reading a pipe or a device might never end.
    if !file.is_file() {
        return None;
    }
    read_secret(file).ok()
}

/// Fails if even a node with the same files would refuse `credentials`.
pub fn check(files: &TlsFiles, credentials: &Credentials) -> Result<(), String> {
    let (ca, cert) = (files.ca.display(), files.cert.display());
    if credentials.has_untrusted_issuer() {
        Err(format!(
            "no authority in `{ca}` has signed `{cert}`; install files that belong together"
        ))
    } else if credentials.expiry().unix_s < unix_s() {
        Err(format!("`{cert}` has expired; run `rlnode cert renew`"))
    } else if let Some(why) = credentials.trust().refusal(unix_s().cast_unsigned()) {
        Err(format!(
            "peers would refuse `{cert}` ({why}); it must be valid now, for servers and for clients"
        ))
    } else {
        Ok(())
    }
}
