//! Compares two sets of credentials without a connection.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;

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
    /// Returns whether one of these authorities has signed the certificate of `other`, whatever its
    /// dates.
    #[must_use]
    pub fn trusts(&self, other: &Self) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.authorities.iter().map(|it| it.as_slice().into()));
        let chain: Vec<CertificateDer<'_>> =
            other.chain.iter().map(|it| it.as_slice().into()).collect();
        let verifier = ServerVerifier::new(&Arc::new(ring::default_provider()), &Arc::new(roots));
        !chain.is_empty() && !verifier.has_untrusted_issuer(&chain)
    }
}
