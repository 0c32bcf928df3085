//! Reads a node's credentials files and describes their errors.

use std::fmt;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::CertifiedNames;
use rustls::RootCertStore;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::TlsFiles;
use super::identity::certified_names;
use super::secret::{SECRET_LABEL, Secret};
use super::x509::Expiry;

/// The maximum file size. A certificate chain takes a few kilobytes.
const FILE_LEN_MAX: u64 = 1 << 20;

/// No token or key is shorter.
const SECRET_LEN_MIN: usize = 16;

/// The permission bits for users other than the owner and the group.
const OTHERS: u32 = 0o007;

/// The keys with which ring can sign.
pub(super) const KEY_TYPES: &str =
    "use ECDSA with P-256 or P-384 but not P-521, Ed25519, or RSA with 2048, 3072 or 4096 bits";

/// An unusable credentials file. The message names the file, the cause and the fix.
#[derive(Debug, thiserror::Error)]
#[error("`{}`: {fault}", shown_path(.file))]
#[non_exhaustive]
pub struct CredentialsError {
    file: PathBuf,
    fault: Fault,
}

impl CredentialsError {
    pub(super) fn new(file: &Path, fault: Fault) -> Self {
        Self { file: file.to_owned(), fault }
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Returns the cause.
    #[must_use]
    pub fn fault(&self) -> &Fault {
        &self.fault
    }
}

/// Why a credentials file is unusable.
#[derive(Debug)]
#[non_exhaustive]
pub enum Fault {
    /// The file cannot be read.
    Read(io::Error),
    /// The file is larger than 1 MiB.
    TooLarge,
    /// The file is not UTF-8 text.
    NotText,
    /// The certificate is missing or damaged.
    NoCertificate,
    /// The private key is missing or damaged.
    NoKey,
    /// The secret is missing.
    NoSecret,
    /// The secret's PEM block is damaged.
    BadSecret,
    /// The certificate names no node.
    NoName,
    /// The certificate is not valid X.509.
    NotX509,
    /// The TLS library rejected the certificate and key, for this reason.
    Unusable(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                write!(f, "cannot be read ({error}); let the node's user or its group read it")
            }
            Self::Read(error) => write!(
                f,
                "cannot be read ({error}); make it with `rlnode cert init` and \
                 `rlnode cert issue`, or correct `tls` in `[cluster]`"
            ),
            Self::TooLarge => f.write_str("is larger than 1 MiB; use a PEM file"),
            Self::NotText => f.write_str("is not text; convert it to PEM"),
            Self::NoCertificate => {
                f.write_str("has no complete `CERTIFICATE` block; use a PEM file with one")
            }
            Self::NoKey => {
                f.write_str("has no complete `PRIVATE KEY` block; use the PEM file with the key")
            }
            Self::NoSecret => write!(
                f,
                "has no `{SECRET_LABEL}` block; issue the key with `rlnode cert issue`, or set \
                 `secret` in `[cluster]` to a file with the block, which must be the same on \
                 every node"
            ),
            Self::BadSecret => {
                write!(f, "has a damaged `{SECRET_LABEL}` block; copy it again from another node")
            }
            Self::NoName => f.write_str(
                "names no node; give it the URI `rlnode:node:NAME` or a DNS name as subject \
                 alternative name",
            ),
            Self::NotX509 => f.write_str("contains a malformed certificate; issue it again"),
            Self::Unusable(reason) => {
                write!(f, "cannot be used ({reason}); issue a new certificate and key together")
            }
        }
    }
}

/// The content of the file `ca`.
pub(super) struct MemberAuthorities {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) certificates: Vec<Vec<u8>>,
}

/// The content of the other files, which belong together.
pub(super) struct MemberCertificate {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) names: CertifiedNames,
    pub(super) expiry: Expiry,
    pub(super) secret: Secret,
    pub(super) warnings: Vec<String>,
}

pub(super) fn read_authorities(file: &Path) -> Result<MemberAuthorities, CredentialsError> {
    let mut roots = RootCertStore::empty();
    let mut certificates = Vec::new();
    for authority in read_certificates(file)? {
        certificates.push(authority.to_vec());
        roots.add(authority).map_err(|_| CredentialsError::new(file, Fault::NotX509))?;
    }
    Ok(MemberAuthorities { roots: Arc::new(roots), certificates })
}

pub(super) fn read_own(files: &TlsFiles) -> Result<MemberCertificate, CredentialsError> {
    let chain = read_certificates(&files.cert)?;
    let text = read_text(&files.key)?;
    let key = key(&files.key, &text)?;
    let mut warnings = Vec::new();
    warnings.extend(warning_of(&files.key));
    let secret = match &files.secret {
        Some(file) => {
            warnings.extend(warning_of(file));
            read_secret(file)?
        }
        None => secret(&files.key, &text)?,
    };
    let fault = |fault| CredentialsError::new(&files.cert, fault);
    let expiry = Expiry::of_chain(&chain).ok_or_else(|| fault(Fault::NotX509))?;
    let names = certified_names(&chain[0]).ok_or_else(|| fault(Fault::NoName))?;
    Ok(MemberCertificate { chain, key, names, expiry, secret, warnings })
}

/// Reads the one or more certificates in a PEM file.
///
/// # Errors
/// The file is unusable.
pub fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let text = read_text(file)?;
    let fault = || CredentialsError::new(file, Fault::NoCertificate);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|_| fault())?;
    if certificates.is_empty() { Err(fault()) } else { Ok(certificates) }
}

/// Reads the private key in a PEM file.
///
/// # Errors
/// The file is unusable.
pub fn read_key(file: &Path) -> Result<PrivateKeyDer<'static>, CredentialsError> {
    key(file, &read_text(file)?)
}

/// Reads the cluster secret in a PEM file.
///
/// # Errors
/// The file is unusable.
#[doc(hidden)]
pub fn read_secret(file: &Path) -> Result<Secret, CredentialsError> {
    secret(file, &read_text(file)?)
}

fn key(file: &Path, text: &str) -> Result<PrivateKeyDer<'static>, CredentialsError> {
    let fault = |fault| CredentialsError::new(file, fault);
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| fault(Fault::NoKey))?;
    if any_supported_type(&key).is_err() {
        let why = format!("the key is damaged, or its curve or size is unsupported: {KEY_TYPES}");
        return Err(fault(Fault::Unusable(why)));
    }
    Ok(key)
}

fn secret(file: &Path, text: &str) -> Result<Secret, CredentialsError> {
    let found = Secret::find(text).map_err(|()| CredentialsError::new(file, Fault::BadSecret))?;
    found.ok_or_else(|| CredentialsError::new(file, Fault::NoSecret))
}

fn read_text(file: &Path) -> Result<String, CredentialsError> {
    let fault = |fault| CredentialsError::new(file, fault);
    let size = std::fs::metadata(file).map_err(|error| fault(Fault::Read(error)))?.len();
    if size > FILE_LEN_MAX {
        return Err(fault(Fault::TooLarge));
    }
    let bytes = std::fs::read(file).map_err(|error| fault(Fault::Read(error)))?;
    let text = String::from_utf8(bytes).map_err(|_| fault(Fault::NotText))?;
    Ok(without_comments(&text))
}

/// Returns the `text` of a PEM file without the lines that begin with `#`.
#[must_use]
pub fn without_comments(text: &str) -> String {
    // A byte order mark would hide the block after it, and joined files may have several.
    let text = text.replace('\u{feff}', "");
    text.split_inclusive(['\r', '\n']).filter(|it| !it.trim_start().starts_with('#')).collect()
}

/// The path of a credential file, for a message. People sometimes write the secret itself in place
/// of its path, so this hides a part that does not exist and may be one.
#[must_use]
pub fn shown_path(file: &Path) -> String {
    let existing = file.ancestors().find(|it| it.exists()).unwrap_or(Path::new(""));
    let rest = file.strip_prefix(existing).expect("it is an ancestor").to_string_lossy();
    let looks_random = |it: &str| {
        let is_rare_in_names = |it: &u8| it.is_ascii_digit() || it.is_ascii_uppercase();
        it.len() >= SECRET_LEN_MIN && it.bytes().filter(is_rare_in_names).count() * 4 >= it.len()
    };
    let is_long_word = rest.len() >= SECRET_LEN_MIN && !rest.contains(['.', '/']);
    match is_long_word || rest.split('.').any(looks_random) {
        true => existing.join("***").display().to_string(),
        false => file.display().to_string(),
    }
}

/// A secret file that every user can access still works, so it only causes a warning.
fn warning_of(file: &Path) -> Option<String> {
    let mode = std::fs::metadata(file).ok()?.mode();
    let shown = file.display();
    (mode & OTHERS != 0).then(|| {
        format!("`{shown}` is open to every user of this machine; run `chmod 600 {shown}`")
    })
}
