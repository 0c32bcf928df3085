//! Creates a certificate authority and the certificates that it signs for nodes.
//!
//! This module works on PEM text and does no file I/O. The caller supplies the time and the
//! cluster's secret. Private keys are generated randomly.

mod access;

use std::fmt;
use std::ops::Range;

use config::display;
use member::internals::without_comments;
use member::tls::Expiry;
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType,
};
use time::{Duration, OffsetDateTime};

pub use self::access::{AccessAuthority, CertificateUse};

/// Validity of an authority in days. It is long because a renewal touches every host.
pub const AUTHORITY_DAYS: u32 = 3_650;
/// Default validity of a node's certificate in days.
pub const DEFAULT_NODE_DAYS: u32 = 365;
/// Bytes of a cluster's secret.
pub const SECRET_BYTES: usize = 16;
/// The wildcard name. A node with such a certificate chooses its own name.
pub const ANY_NODE: &str = "*";

const CERTIFICATE_TAG: &str = "CERTIFICATE";
const PRIVATE_KEY_TAG: &str = "PRIVATE KEY";
/// Tag of the PEM block that carries the cluster's secret in a key file.
const SECRET_TAG: &str = "RLNODE SECRET";
/// The subject of every authority, and thus the issuer of every node certificate.
const AUTHORITY_NAME: &str = "rlnode authority";
/// Prefix of the URI that carries a node's name in its certificate.
const NAME_URI_PREFIX: &str = "rlnode:node:";
/// Certificates are backdated by this much, for hosts whose clocks are behind.
const BACKDATE: Duration = Duration::hours(1);
/// Maximum length of a DNS label in bytes.
const DNS_LABEL_BYTES_MAX: usize = 63;

/// The PEM text of a certificate file and its key file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The public certificate.
    pub certificate: String,
    /// The private key and the cluster's secret. Only the owner may read them.
    pub key: String,
}

/// A certificate cannot be read or created from the given input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The authority's certificate cannot be read.
    #[error("it contains no certificate from `rlnode cert init`")]
    Certificate,
    /// The authority's key cannot be read.
    #[error("it contains no private key that can sign")]
    Key,
    /// The authority's key file has no secret of [`SECRET_BYTES`] bytes.
    #[error(
        "it contains no `{SECRET_TAG}` block of {SECRET_BYTES} bytes; use the key file \
         from `rlnode cert init`"
    )]
    Secret,
    /// The authority's key does not match its certificate.
    #[error("it is not the key of that certificate")]
    Pair,
    /// A node's key file has another secret than the authority.
    #[error("it belongs to a cluster with another secret")]
    OtherSecret,
    /// The validity period is outside the range that a certificate can express.
    #[error("the certificate would expire after the year 9999")]
    Time,
    /// Key generation or signing failed.
    #[error("the certificate cannot be created: {0}")]
    Signing(String),
}

/// Creates an authority that is valid for [`AUTHORITY_DAYS`] from the Unix time `unix_s`. Its key
/// file includes the cluster's `secret`.
///
/// # Errors
/// [`CertificateError::Time`] and [`CertificateError::Signing`].
pub fn new_authority(
    unix_s: i64,
    secret: [u8; SECRET_BYTES],
) -> Result<CertificateFiles, CertificateError> {
    let key = KeyPair::generate().map_err(signing)?;
    let params = authority(AUTHORITY_NAME, validity(unix_s, AUTHORITY_DAYS)?);
    let certificate = params.self_signed(&key).map_err(signing)?;
    Ok(CertificateFiles { certificate: certificate.pem(), key: key_file(&key, &secret) })
}

/// Returns a warning if a node's certificate needs renewing at `unix_s`.
pub fn expiry_warning(expiry: Expiry, unix_s: i64) -> Option<String> {
    let state = expiry_state(expiry, unix_s)?;
    Some(format!(
        "the certificate of this node {state}: renew it with `rlnode cert renew`, and install it"
    ))
}

/// Returns `has expired` or `expires in 9 days`, if [`expiry_warning`] would warn.
pub fn expiry_state(expiry: Expiry, unix_s: i64) -> Option<String> {
    match expiry.unix_s.saturating_sub(unix_s) {
        ..=0 => Some("has expired".to_owned()),
        _ if unix_s < expiry.due_s => None,
        left_s @ ..3_600 => Some(format!("expires in {}", display::count(left_s / 60, "minute"))),
        left_s @ ..86_400 => Some(format!("expires in {}", display::count(left_s / 3_600, "hour"))),
        left_s => Some(format!("expires in {}", display::count(left_s / 86_400, "day"))),
    }
}

/// An authority that signs for nodes.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    secret: [u8; SECRET_BYTES],
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

impl Authority {
    /// Reads the text of an authority's two files.
    ///
    /// # Errors
    /// Everything but [`CertificateError::Time`] and [`CertificateError::Signing`].
    pub fn read(certificate: &str, key: &str) -> Result<Self, CertificateError> {
        let certificate =
            block(certificate, CERTIFICATE_TAG).ok_or(CertificateError::Certificate)?;
        let pair = key_pair(key)?;
        let secret = block(key, SECRET_TAG)
            .and_then(|block| block.contents().try_into().ok())
            .ok_or(CertificateError::Secret)?;
        Ok(Self { issuer: issuer(AUTHORITY_NAME, &certificate, pair)?, secret })
    }

    /// Issues a certificate for the node `name`, or for [`ANY_NODE`], valid for `days` from the
    /// Unix time `unix_s`. Its key file includes the cluster's secret.
    ///
    /// # Errors
    /// [`CertificateError::Time`] and [`CertificateError::Signing`].
    pub fn issue(
        &self,
        name: &str,
        unix_s: i64,
        days: u32,
    ) -> Result<CertificateFiles, CertificateError> {
        let key = KeyPair::generate().map_err(signing)?;
        let certificate = self.sign(name, &key, unix_s, days)?;
        Ok(CertificateFiles { certificate, key: key_file(&key, &self.secret) })
    }

    /// Like [`Self::issue`], for the existing `key` file. Returns only the certificate.
    ///
    /// # Errors
    /// [`CertificateError::Key`] and [`CertificateError::OtherSecret`] too.
    pub fn renew(
        &self,
        name: &str,
        key: &str,
        unix_s: i64,
        days: u32,
    ) -> Result<String, CertificateError> {
        if block(key, SECRET_TAG).is_some_and(|secret| secret.contents() != self.secret) {
            return Err(CertificateError::OtherSecret);
        }
        self.sign(name, &key_pair(key)?, unix_s, days)
    }

    fn sign(
        &self,
        name: &str,
        key: &KeyPair,
        unix_s: i64,
        days: u32,
    ) -> Result<String, CertificateError> {
        let ia5 = |text: &str| Ia5String::try_from(text).map_err(signing);
        let mut params = named(name, validity(unix_s, days)?);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Every node both dials its peers and accepts their connections.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.subject_alt_names = vec![SanType::URI(ia5(&format!("{NAME_URI_PREFIX}{name}"))?)];
        if is_dns_name(name) {
            params.subject_alt_names.push(SanType::DnsName(ia5(name)?));
        }
        Ok(params.signed_by(key, &self.issuer).map_err(signing)?.pem())
    }
}

/// Checks that `certificate` is that of the authority `name` with the key `pair`.
fn issuer(
    name: &str,
    certificate: &Pem,
    pair: KeyPair,
) -> Result<Issuer<'static, KeyPair>, CertificateError> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate.contents())
        .map_err(|_| CertificateError::Certificate)?;
    let constraints = parsed.basic_constraints().ok().flatten();
    let is_authority =
        constraints.is_some_and(|it| it.value.ca && it.value.path_len_constraint == Some(0));
    if !is_authority || !parsed.subject().iter_common_name().any(|it| it.as_str() == Ok(name)) {
        return Err(CertificateError::Certificate);
    }
    if parsed.public_key().raw != pair.subject_public_key_info() {
        return Err(CertificateError::Pair);
    }
    // Any dates will do: issued certificates do not include the issuer's validity.
    let params = authority(name, OffsetDateTime::UNIX_EPOCH..OffsetDateTime::UNIX_EPOCH);
    Ok(Issuer::new(params, pair))
}

fn authority(name: &str, validity: Range<OffsetDateTime>) -> CertificateParams {
    let mut params = named(name, validity);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn named(name: &str, validity: Range<OffsetDateTime>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = validity.start;
    params.not_after = validity.end;
    params
}

fn validity(unix_s: i64, days: u32) -> Result<Range<OffsetDateTime>, CertificateError> {
    let now = OffsetDateTime::from_unix_timestamp(unix_s).map_err(|_| CertificateError::Time)?;
    let start = now.checked_sub(BACKDATE).ok_or(CertificateError::Time)?;
    let end = now.checked_add(Duration::days(days.into())).ok_or(CertificateError::Time)?;
    Ok(start..end)
}

fn signing(error: rcgen::Error) -> CertificateError {
    CertificateError::Signing(error.to_string())
}

/// The text of a file with a private key and the secret.
fn key_file(key: &KeyPair, secret: &[u8; SECRET_BYTES]) -> String {
    let blocks =
        [Pem::new(PRIVATE_KEY_TAG, key.serialized_der()), Pem::new(SECRET_TAG, secret.as_slice())];
    pem::encode_many_config(&blocks, EncodeConfig::new().set_line_ending(LineEnding::LF))
}

fn key_pair(text: &str) -> Result<KeyPair, CertificateError> {
    let pair = block(text, PRIVATE_KEY_TAG).and_then(|it| KeyPair::try_from(it.contents()).ok());
    pair.ok_or(CertificateError::Key)
}

/// Returns the first PEM block in `text` that has `tag`.
fn block(text: &str, tag: &str) -> Option<Pem> {
    pem::parse_many(without_comments(text)).ok()?.into_iter().find(|block| block.tag() == tag)
}

/// Whether `name` is a valid host name, which a certificate can also carry as a DNS name.
fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_known = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
        (1..=DNS_LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(is_known)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A name whose last label is numeric could be mistaken for an IP address.
    let is_number = |label: &str| label.bytes().all(|b| b.is_ascii_digit());
    name.split('.').all(is_label) && !name.rsplit('.').next().is_some_and(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: i64 = 1_796_000_000;
    const SECRET: [u8; SECRET_BYTES] = *b"sixteen bytes!!!";

    fn new() -> (CertificateFiles, Authority) {
        let files = new_authority(NOW_S, SECRET).expect("an authority");
        let authority = Authority::read(&files.certificate, &files.key).expect("its own files");
        (files, authority)
    }

    fn contains(files: &CertificateFiles, text: &[u8]) -> bool {
        let der = block(&files.certificate, CERTIFICATE_TAG).expect("a certificate");
        der.contents().windows(text.len()).any(|part| part == text)
    }

    #[test]
    fn issues_uri_and_dns_names_and_a_key_file_with_the_secret() {
        let (_, authority) = new();
        let files = authority.issue("edge-1", NOW_S, DEFAULT_NODE_DAYS).expect("a certificate");
        assert!(contains(&files, b"\x86\x12rlnode:node:edge-1"), "no URI");
        assert!(contains(&files, b"\x82\x06edge-1"), "no DNS name");
        let secret = block(&files.key, SECRET_TAG).expect("a secret");
        assert_eq!(secret.contents(), SECRET);
        assert!(files.key.starts_with("-----BEGIN PRIVATE KEY-----\n"), "{}", files.key);
        assert!(files.key.contains("-----BEGIN RLNODE SECRET-----\n"), "{}", files.key);
    }

    #[test]
    fn an_invalid_host_name_gets_only_a_uri() {
        let (_, authority) = new();
        for name in [ANY_NODE, "edge_1", "10.0.0.7", "a-"] {
            let files = authority.issue(name, NOW_S, 1).expect("a certificate");
            assert!(contains(&files, format!("{NAME_URI_PREFIX}{name}").as_bytes()), "{name}");
            let dns_name = [&[0x82, u8::try_from(name.len()).expect("short")], name.as_bytes()];
            assert!(!contains(&files, &dns_name.concat()), "{name}");
        }
        for name in ["a", "edge-1.example.com", "7a", "x--y"] {
            assert!(is_dns_name(name), "{name}");
        }
    }

    #[test]
    fn validity_begins_an_hour_early_and_lasts_for_the_days() {
        let validity = validity(NOW_S, 2).expect("a time");
        assert_eq!(validity.start.unix_timestamp(), NOW_S - 3_600);
        assert_eq!(validity.end.unix_timestamp(), NOW_S + 2 * 86_400);
        let (_, authority) = new();
        assert_eq!(authority.issue("a", NOW_S, u32::MAX), Err(CertificateError::Time));
        assert_eq!(authority.issue("a", i64::MAX, 1), Err(CertificateError::Time));
    }

    #[test]
    fn invalid_authority_files_give_specific_errors() {
        let (files, authority) = new();
        let other = new_authority(NOW_S, SECRET).expect("another");
        let node = authority.issue("a", NOW_S, 1).expect("a certificate");
        let key_alone = files.key.split("-----BEGIN RLNODE").next().expect("a key").to_owned();
        let short = files.key.replace("c2l4dGVlbiBieXRlcyEhIQ==", "c2l4dGVlbg==");
        assert_ne!(short, files.key);
        let cases = [
            ("", files.key.as_str(), CertificateError::Certificate),
            ("nothing", &files.key, CertificateError::Certificate),
            (&files.certificate, "", CertificateError::Key),
            (&files.certificate, &files.certificate, CertificateError::Key),
            (&files.certificate, &key_alone, CertificateError::Secret),
            (&files.certificate, &short, CertificateError::Secret),
            (&files.certificate, &other.key, CertificateError::Pair),
            (&node.certificate, &node.key, CertificateError::Certificate),
        ];
        for (certificate, key, want) in cases {
            assert_eq!(Authority::read(certificate, key).map(drop), Err(want));
        }
    }
}
