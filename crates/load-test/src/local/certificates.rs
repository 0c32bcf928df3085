//! Creates a temporary certificate authority and a certificate for each member. The files are
//! `ca.pem`, `{node}.pem` and `{node}.key`.

use lab::certificates::ThrowawayAuthority;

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
