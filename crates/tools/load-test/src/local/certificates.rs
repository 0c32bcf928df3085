//! Creates a temporary certificate authority and a certificate for each member. The files are
//! `ca.pem`, `{node}.pem` and `{node}.key`. A listener with TLS gets an authority of its own.

use lab::certificates::ThrowawayAuthority;
use member::tls::TlsFiles;
use serving::host::certificate::{AccessAuthority, CertificateUse, DEFAULT_NODE_DAYS};

use crate::error::BenchError;
use crate::process::Folder;

/// Writes the files of the members `names` into `folder`.
///
/// # Errors
/// Fails if one cannot be written.
pub fn issue(folder: &Folder, names: &[String]) -> Result<(), BenchError> {
    let failed = |error| BenchError::because("cannot create certificates", error);
    let authority = ThrowawayAuthority::new().map_err(failed)?;
    for name in names {
        authority.issue(folder.path(), name).map_err(failed)?;
    }
    Ok(())
}

/// Writes the files with which the server `name` serves TLS on loopback.
///
/// # Errors
/// Fails if one cannot be written.
pub fn issue_for_listeners(folder: &Folder, name: &str) -> Result<TlsFiles, BenchError> {
    let failed = |error| BenchError::because("cannot create certificates", error);
    let now_s = serving::host::clock::unix_s();
    let ca = AccessAuthority::create(now_s).map_err(failed)?;
    let issued = AccessAuthority::read(&ca)
        .expect("the authority has just been created")
        .issue(CertificateUse::Server, &["127.0.0.1".into()], now_s, DEFAULT_NODE_DAYS)
        .map_err(failed)?;
    Ok(TlsFiles::new(
        folder.write(&format!("{name}-access-ca.pem"), &ca.certificate)?,
        folder.write(&format!("{name}-server.pem"), &issued.certificate)?,
        folder.write(&format!("{name}-server.key"), &issued.key)?,
    ))
}
