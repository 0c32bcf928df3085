//! Decides whether the client trusts a node's certificate.
//!
//! OpenSSL and Go trust a certificate that the CA file itself has. webpki demands an issuer, and
//! refuses the `CA:TRUE` of `openssl req -x509`. This module makes the four clients agree.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// Trusts some certificates, and those that they have issued.
#[derive(Debug)]
pub struct NodeVerifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeVerifier {
    /// Returns `None` if no certificate is well-formed.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> Option<Arc<Self>> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let algorithms = crypto::ring::default_provider().signature_verification_algorithms;
        (!roots.is_empty()).then(|| Arc::new(Self { trusted, roots, algorithms }))
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(shown)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            chain,
            now,
            algorithms,
        ) {
            Err(error) if lacks_only_an_issuer(&error) && self.trusted.contains(shown) => {}
            result => result?,
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, shown, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, shown, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// webpki finds these faults only after it has checked the dates. The test below holds it to that.
fn lacks_only_an_issuer(error: &Error) -> bool {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => true,
        Error::InvalidCertificate(CertificateError::Other(other)) => {
            matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    /// Returns a certificate for `node.test` from 1975 to 4096, by an unknown issuer.
    fn issue(is_ca: IsCa) -> CertificateDer<'static> {
        let issuer = Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
        let mut params = CertificateParams::new(["node.test".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "node");
        params.is_ca = is_ca;
        params.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().into()
    }

    #[test]
    fn a_certificate_of_the_ca_file_still_needs_its_name_and_dates() {
        for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
            let [trusted, similar] = [is_ca; 2].map(issue);
            let verifier = NodeVerifier::new(vec![trusted.clone()]).unwrap();
            let accepts = |shown, name: &str, year: u64| {
                let now = UnixTime::since_unix_epoch(Duration::from_hours((year - 1970) * 8_766));
                verifier.verify_server_cert(shown, &[], &name.try_into().unwrap(), &[], now).is_ok()
            };
            assert!(accepts(&trusted, "node.test", 2030));
            assert!(!accepts(&similar, "node.test", 2030));
            assert!(!accepts(&trusted, "other.test", 2030));
            assert!(!accepts(&trusted, "node.test", 1971));
            assert!(!accepts(&trusted, "node.test", 5000));
        }
    }
}
