//! Reads a node's identity from its certificate.

use cluster::{CertifiedNames, Identity};
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

/// The maximum length of a node name, in bytes. It fits a DNS label and a short domain.
pub const NAME_LEN_MAX: usize = 128;

const URI_PREFIX: &str = "rlnode:node:";

/// The name in a certificate whose holder may choose its own name.
const FLEET: &str = "*";

/// Reads the name in the URI `rlnode:node:NAME`, or else all valid DNS names.
/// Returns `None` if the certificate has neither, or if the URI's name is invalid.
pub(crate) fn certified_names(certificate: &CertificateDer<'_>) -> Option<CertifiedNames> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let named = certificate.valid_uri_names().find_map(|uri| uri.strip_prefix(URI_PREFIX));
    if let Some(name) = named {
        return match name {
            FLEET => Some(Identity::Fleet.into()),
            name => is_name(name).then(|| Identity::Named(name.to_owned()).into()),
        };
    }
    let mut hosts = certificate.valid_dns_names().filter(|name| is_name(name)).map(str::to_owned);
    let identity = Identity::Named(hosts.next()?);
    Some(CertifiedNames { identity, further: hosts.collect() })
}

/// A valid name is printable, bounded, not empty and not a DNS wildcard.
fn is_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= NAME_LEN_MAX
        && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'*')
}
