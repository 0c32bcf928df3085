//! Reads a certificate's dates and signature. `webpki` checks them but does not expose them.

use rustls::pki_types::CertificateDer;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert};
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::nom::Parser;

/// A renewal is due at most this long before the expiry.
const DUE_AHEAD_S_MAX: i64 = 30 * 86_400;

/// Last moment at which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Expiry {
    /// Unix time, seconds.
    pub unix_s: i64,
    /// The Unix time by which it should be renewed: when a quarter of its lifetime is left, and at
    /// most 30 days. Automatic issuers usually renew when a third is left.
    pub due_s: i64,
}

impl Expiry {
    /// Returns `None` if the certificate is not valid X.509.
    #[must_use]
    #[doc(hidden)]
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let X509 { begins_s, ends_s, .. } = X509::parse(certificate)?;
        let ahead_s = ((ends_s - begins_s) / 4).clamp(0, DUE_AHEAD_S_MAX);
        Some(Self { unix_s: ends_s, due_s: ends_s - ahead_s })
    }

    /// The earliest times in a `chain`. Returns `None` if it is empty or has invalid X.509.
    #[must_use]
    #[doc(hidden)]
    pub fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let earlier = |a: Option<Self>, b: Option<Self>| {
            Some(Self { unix_s: a?.unix_s.min(b?.unix_s), due_s: a?.due_s.min(b?.due_s) })
        };
        chain.iter().map(Self::of).reduce(earlier)?
    }

    /// The times that a node has reported.
    #[doc(hidden)]
    #[must_use]
    pub fn from_report(unix_s: i64, due_s: i64) -> Self {
        Self { unix_s, due_s }
    }
}

/// Some fields of a certificate. They serve to find mistakes in files, and never to trust a peer.
#[derive(Clone, Debug)]
pub struct X509<'c> {
    /// The first moment at which it is valid, in Unix seconds.
    pub begins_s: i64,
    /// The last one.
    pub ends_s: i64,
    parsed: X509Certificate<'c>,
}

impl<'c> X509<'c> {
    /// Returns `None` if `der` is not a certificate (RFC 5280, 4.1).
    #[must_use]
    pub fn parse(der: &'c [u8]) -> Option<Self> {
        // A peer chooses these bytes, and no caller needs their extensions.
        let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
        let (_, parsed) = parser.parse(der).ok()?;
        let begins_s = parsed.validity().not_before.timestamp();
        let ends_s = parsed.validity().not_after.timestamp();
        Some(Self { begins_s, ends_s, parsed })
    }

    /// Whether it names itself as its issuer.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.parsed.issuer().as_raw() == self.parsed.subject().as_raw()
    }

    /// Whether the owner of the certificate `issuer` has signed it.
    #[must_use]
    pub fn is_signed_by(&self, issuer: &CertificateDer<'_>) -> bool {
        let name = self.parsed.issuer().as_raw();
        if X509::parse(issuer).is_none_or(|it| it.parsed.subject().as_raw() != name) {
            return false;
        }
        let Ok(issuer) = EndEntityCert::try_from(issuer) else { return false };
        let signed = self.parsed.tbs_certificate.as_ref();
        let signature = &self.parsed.signature_value.data;
        ALL_VERIFICATION_ALGS
            .iter()
            .any(|it| issuer.verify_signature(*it, signed, signature).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_is_due_in_the_last_quarter_of_the_lifetime_or_its_last_30_days() {
        let since = |year, day| {
            let mut params = rcgen::CertificateParams::new(vec!["edge-1".to_owned()]).unwrap();
            params.not_before = rcgen::date_time_ymd(year, 5, day);
            params.not_after = rcgen::date_time_ymd(2031, 5, 17);
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone()
        };
        let unix_s = rcgen::date_time_ymd(2031, 5, 17).unix_timestamp();
        let due = |days: i64| Some(Expiry { unix_s, due_s: unix_s - days * 86_400 });
        assert_eq!(Expiry::of(&since(2031, 9)), due(2));
        assert_eq!(Expiry::of_chain(&[since(2031, 9), since(2030, 9)]), due(30));
    }

    #[test]
    fn rejects_every_truncated_certificate() {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(vec!["edge-1".to_owned()]).unwrap();
        let der = params.self_signed(&key).unwrap().der().to_vec();
        for length in 0..der.len() {
            assert_eq!(Expiry::of(&CertificateDer::from(&der[..length])), None);
        }
    }
}
