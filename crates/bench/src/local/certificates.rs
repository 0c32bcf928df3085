//! Creates a temporary certificate authority and a certificate for each member. The files are
//! `ca.pem`, `{node}.pem` and `{node}.key`. A listener with TLS gets an authority of its own.

use std::path::Path;

use member::tls::TlsFiles;
use server::host::certificate::{
    AccessAuthority, Authority, CertificateUse, DEFAULT_NODE_DAYS, new_authority,
};

use crate::error::BenchError;
use crate::process::Folder;

const CA: &str = "ca.pem";
const SECRET: [u8; 16] = *b"rlbench's secret";

/// The paths of the files that [`issue`] writes for the member `name`.
pub fn files(folder: &Path, name: &str) -> TlsFiles {
    TlsFiles {
        ca: folder.join(CA),
        cert: folder.join(cert(name)),
        key: folder.join(key(name)),
        secret: None,
    }
}

fn cert(name: &str) -> String {
    format!("{name}.pem")
}

fn key(name: &str) -> String {
    format!("{name}.key")
}

/// Writes the files of the members `names` into `folder`.
///
/// # Errors
/// Fails if one cannot be written.
pub fn issue(folder: &Folder, names: &[String]) -> Result<(), BenchError> {
    let failed = |error| BenchError::because("cannot create certificates", error);
    let now_s = server::host::clock::unix_s();
    let ca = new_authority(now_s, SECRET).map_err(failed)?;
    let authority = Authority::read(&ca.certificate, &ca.key).map_err(failed)?;
    folder.write(CA, &ca.certificate)?;
    for name in names {
        let issued = authority.issue(name, now_s, DEFAULT_NODE_DAYS).map_err(failed)?;
        folder.write(&cert(name), &issued.certificate)?;
        folder.write(&key(name), &issued.key)?;
    }
    Ok(())
}

/// Writes the files with which the server `name` serves TLS on loopback.
///
/// # Errors
/// Fails if one cannot be written.
pub fn issue_for_listeners(folder: &Folder, name: &str) -> Result<TlsFiles, BenchError> {
    let failed = |error| BenchError::because("cannot create certificates", error);
    let now_s = server::host::clock::unix_s();
    let ca = AccessAuthority::create(now_s).map_err(failed)?;
    let issued = AccessAuthority::read(&ca)
        .expect("the authority has just been created")
        .issue(CertificateUse::Server, &["127.0.0.1".into()], now_s, DEFAULT_NODE_DAYS)
        .map_err(failed)?;
    Ok(TlsFiles {
        ca: folder.write(&format!("{name}-access-ca.pem"), &ca.certificate)?,
        cert: folder.write(&format!("{name}-server.pem"), &issued.certificate)?,
        key: folder.write(&format!("{name}-server.key"), &issued.key)?,
        secret: None,
    })
}
