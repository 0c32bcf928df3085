//! Compares two sets of credentials without a connection.

use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, Error, RootCertStore};

use super::files::KEY_TYPES;
use super::verifier::ServerVerifier;

/// The public part of a node's credentials. Each certificate is in DER.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsTrust {
    /// The authorities that the node trusts.
    pub authorities: Vec<Vec<u8>>,
    /// Its certificate, followed by any intermediates.
    pub chain: Vec<Vec<u8>>,
}

impl TlsTrust {
    /// Returns whether nodes with these two accept each other, whatever their dates.
    #[must_use]
    pub fn is_mutual(&self, other: &Self) -> bool {
        self.trusts(other) && other.trusts(self)
    }

    /// Returns why a node with the same authorities would refuse this certificate at `unix_s`, in
    /// either role.
    #[must_use]
    pub fn refusal(&self, unix_s: u64) -> Option<String> {
        let (provider, roots, chain) = (provider(), self.roots(), self.certificates());
        let (own, intermediates) = chain.split_first()?;
        let at = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
        let as_server = ServerVerifier::new(&provider, &roots).verify(own, intermediates, at);
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider).build().ok()?;
        let verified = as_server.and_then(|()| clients.verify_client_cert(own, intermediates, at));
        verified.err().map(|error| describe(&error))
    }

    /// Returns whether one of these authorities has signed the certificate of `other`, whatever its
    /// dates.
    pub(super) fn trusts(&self, other: &Self) -> bool {
        let (verifier, chain) =
            (ServerVerifier::new(&provider(), &self.roots()), other.certificates());
        !chain.is_empty() && !verifier.has_untrusted_issuer(&chain)
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.authorities.iter().map(|it| it.as_slice().into()));
        Arc::new(roots)
    }

    fn certificates(&self) -> Vec<CertificateDer<'_>> {
        self.chain.iter().map(|it| it.as_slice().into()).collect()
    }
}

fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => format!(
            "the key or the hash of its authority is unsupported: {KEY_TYPES}, and sign with \
             SHA-256 or SHA-384"
        ),
        _ => error.to_string(),
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
