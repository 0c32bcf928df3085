//! Verifies a dialled peer's certificate chain and ignores the host name.
//!
//! Incoming connections use rustls's client verifier, which already behaves this way.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster::CertifiedNames;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::identity::certified_names;
use super::x509::Expiry;

#[derive(Debug)]
pub(super) struct ServerVerifier {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    presented: OnceLock<CertifiedNames>,
}

impl ServerVerifier {
    pub(super) fn new(provider: &Arc<CryptoProvider>, roots: &Arc<RootCertStore>) -> Self {
        let (provider, roots) = (Arc::clone(provider), Arc::clone(roots));
        Self { provider, roots, presented: OnceLock::new() }
    }

    /// Returns a verifier for a new dial, with no identity recorded.
    pub(super) fn for_new_dial(&self) -> Self {
        Self::new(&self.provider, &self.roots)
    }

    /// Returns the names in the first certificate presented, even if verification failed.
    pub(super) fn presented(&self) -> Option<&CertifiedNames> {
        self.presented.get()
    }

    /// Returns whether no trusted authority signed the first certificate of `chain`, ignoring its
    /// dates. Returns `false` if verification fails earlier for another reason.
    pub(super) fn has_untrusted_issuer(&self, chain: &[CertificateDer<'_>]) -> bool {
        use CertificateError::{BadSignature, UnknownIssuer};
        let (own, intermediates) = chain.split_first().expect("a loaded chain is not empty");
        let Some(at) = not_after(own) else { return false };
        let verified = self.verify(own, intermediates, at);
        matches!(verified, Err(Error::InvalidCertificate(UnknownIssuer | BadSignature)))
    }

    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        at: UnixTime,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        let roots = &self.roots;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            roots,
            intermediates,
            at,
            algorithms,
        )
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(names) = certified_names(end_entity) {
            self.presented.get_or_init(|| names);
        }
        let verify = |at| self.verify(end_entity, intermediates, at);
        match verify(now) {
            // Webpki checks dates first. Retry at a valid time to reveal an unknown authority.
            Err(error) if is_validity_error(&error) => {
                Err(not_after(end_entity).and_then(|at| verify(at).err()).unwrap_or(error))
            }
            verified => verified.map(|()| ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn is_validity_error(error: &Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
        )
    )
}

/// The last moment at which a certificate is valid.
fn not_after(certificate: &CertificateDer<'_>) -> Option<UnixTime> {
    let unix_s = u64::try_from(Expiry::of(certificate)?.unix_s).ok()?;
    Some(UnixTime::since_unix_epoch(Duration::from_secs(unix_s)))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
    use rustls::crypto::ring;

    use super::*;

    /// Returns an authority and an expired certificate that it signed.
    fn issue() -> (CertificateDer<'static>, CertificateDer<'static>) {
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let (key, own_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let root = authority.self_signed(&key).unwrap();
        let mut params = CertificateParams::new(vec!["edge-1".to_owned()]).unwrap();
        params.not_after = date_time_ymd(2001, 1, 1);
        let issuer = Issuer::new(authority, key);
        let certificate = params.signed_by(&own_key, &issuer).unwrap();
        (root.der().clone(), certificate.der().clone())
    }

    #[test]
    fn dates_do_not_hide_another_authority() {
        let ((root, ours), (_, theirs)) = (issue(), issue());
        let mut roots = RootCertStore::empty();
        roots.add(root).unwrap();
        let provider = Arc::new(ring::default_provider());
        let verifier = ServerVerifier::new(&provider, &Arc::new(roots));
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_700_000_000));
        let name = ServerName::try_from("peer.rlnode.invalid").unwrap();
        let verify = |it| verifier.verify_server_cert(it, &[], &name, &[], now).unwrap_err();
        assert!(is_validity_error(&verify(&ours)), "{}", verify(&ours));
        assert!(!is_validity_error(&verify(&theirs)), "{}", verify(&theirs));
        assert!(!verifier.has_untrusted_issuer(&[ours]));
        assert!(verifier.has_untrusted_issuer(&[theirs]));
    }
}
