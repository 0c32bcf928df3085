//! Reads a certificate's dates and signature from its DER encoding.
//!
//! `webpki` checks them but does not expose them. These few fields do not justify a full X.509
//! parser, so this module skips the others.

use rustls::pki_types::CertificateDer;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert};

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The constructed tag `[0]` of the version field, which version 1 omits.
const VERSION: u8 = 0xa0;

/// A renewal is due at most this long before the expiry.
const DUE_AHEAD_S_MAX: i64 = 30 * 86_400;

/// Last moment at which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let X509 { begins_s, ends_s, .. } = X509::parse(certificate)?;
        let ahead_s = ((ends_s - begins_s) / 4).clamp(0, DUE_AHEAD_S_MAX);
        Some(Self { unix_s: ends_s, due_s: ends_s - ahead_s })
    }

    /// The earliest times in a `chain`. Returns `None` if it is empty or has invalid X.509.
    #[must_use]
    pub fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let earlier = |a: Option<Self>, b: Option<Self>| {
            Some(Self { unix_s: a?.unix_s.min(b?.unix_s), due_s: a?.due_s.min(b?.due_s) })
        };
        chain.iter().map(Self::of).reduce(earlier)?
    }

    /// The times that a node has reported. A release before 0.5.0 reports no `due_s`.
    #[must_use]
    pub fn from_report(unix_s: i64, due_s: Option<i64>) -> Self {
        Self { unix_s, due_s: due_s.unwrap_or(unix_s.saturating_sub(DUE_AHEAD_S_MAX)) }
    }
}

/// Some fields of a certificate. They serve to find mistakes in files, and never to trust a peer.
#[derive(Clone, Copy, Debug)]
pub struct X509<'c> {
    /// The first moment at which it is valid, in Unix seconds.
    pub begins_s: i64,
    /// The last one.
    pub ends_s: i64,
    issuer: &'c [u8],
    subject: &'c [u8],
    signed: &'c [u8],
    signature: &'c [u8],
}

impl<'c> X509<'c> {
    /// Returns `None` if `der` is not a certificate (RFC 5280, 4.1).
    #[must_use]
    pub fn parse(der: &'c [u8]) -> Option<Self> {
        let content = Der(der).expect(SEQUENCE)?;
        let mut certificate = Der(content);
        let mut fields = Der(certificate.expect(SEQUENCE)?);
        let signed = &content[..content.len() - certificate.0.len()];
        let _algorithm = certificate.expect(SEQUENCE)?;
        let (_unused_bits, signature) = certificate.expect(BIT_STRING)?.split_first()?;

        if fields.0.first() == Some(&VERSION) {
            fields.expect(VERSION)?;
        }
        let _serial_number = fields.expect(INTEGER)?;
        let _algorithm = fields.expect(SEQUENCE)?;
        let issuer = fields.expect(SEQUENCE)?;
        let mut validity = Der(fields.expect(SEQUENCE)?);
        let subject = fields.expect(SEQUENCE)?;
        let mut time = || validity.element().and_then(|(tag, text)| unix_s(tag, text));
        Some(Self { begins_s: time()?, ends_s: time()?, issuer, subject, signed, signature })
    }

    /// Whether it names itself as its issuer.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.issuer == self.subject
    }

    /// Whether the owner of the certificate `issuer` has signed it.
    #[must_use]
    pub fn is_signed_by(&self, issuer: &CertificateDer<'_>) -> bool {
        EndEntityCert::try_from(issuer).is_ok_and(|issuer| {
            let verifies = |it| issuer.verify_signature(it, self.signed, self.signature).is_ok();
            issuer.subject() == self.issuer && ALL_VERIFICATION_ALGS.iter().copied().any(verifies)
        })
    }
}

/// A cursor over DER elements.
struct Der<'b>(&'b [u8]);

impl<'b> Der<'b> {
    /// Returns the tag and the content of the next element.
    fn element(&mut self) -> Option<(u8, &'b [u8])> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            // Two length bytes cover 64 KiB, which is more than any practical certificate.
            0x81 => (usize::from(*rest.first()?), rest.get(1..)?),
            0x82 => {
                (usize::from(u16::from_be_bytes([*rest.first()?, *rest.get(1)?])), rest.get(2..)?)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }

    fn expect(&mut self, wanted: u8) -> Option<&'b [u8]> {
        self.element().filter(|(tag, _)| *tag == wanted).map(|(_, content)| content)
    }
}

/// `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ` (RFC 5280, 4.1.2.5) as Unix time.
fn unix_s(tag: u8, text: &[u8]) -> Option<i64> {
    let (year, rest) = match tag {
        UTC_TIME => {
            let (year, rest) = number(text, 2)?;
            (if year < 50 { 2000 + year } else { 1900 + year }, rest)
        }
        GENERALIZED_TIME => number(text, 4)?,
        _ => return None,
    };
    let (month, rest) = number(rest, 2)?;
    let (day, rest) = number(rest, 2)?;
    let (hour, rest) = number(rest, 2)?;
    let (minute, rest) = number(rest, 2)?;
    let (second, rest) = number(rest, 2)?;
    let is_date = (1..=12).contains(&month) && (1..=31).contains(&day);
    let is_time = hour < 24 && minute < 60 && second <= 60;
    if rest != b"Z" || !is_date || !is_time {
        return None;
    }
    Some(((days_since_1970(year, month, day) * 24 + hour) * 60 + minute) * 60 + second)
}

/// Parses the first `digits` bytes as a decimal number, and returns it with the rest.
fn number(text: &[u8], digits: usize) -> Option<(i64, &[u8])> {
    let (head, rest) = text.split_at_checked(digits)?;
    let value = head.iter().try_fold(0_i64, |value, byte| {
        byte.is_ascii_digit().then(|| value * 10 + i64::from(byte - b'0'))
    })?;
    Some((value, rest))
}

/// Days from 1970-01-01 in the proleptic Gregorian calendar. The year starts in March, so that the
/// leap day comes last (Hinnant, `days_from_civil`).
fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_both_forms_of_time() {
        assert_eq!(unix_s(UTC_TIME, b"700101000000Z"), Some(0));
        assert_eq!(unix_s(UTC_TIME, b"240229120000Z"), Some(1_709_208_000));
        assert_eq!(unix_s(GENERALIZED_TIME, b"20240301000000Z"), Some(1_709_251_200));
        assert_eq!(unix_s(GENERALIZED_TIME, b"99991231235959Z"), Some(253_402_300_799));
    }

    #[test]
    fn rejects_malformed_times() {
        for text in [&b""[..], b"70010100000", b"701301000000Z", b"7001010000000", b"7o0101000000Z"]
        {
            assert_eq!(unix_s(UTC_TIME, text), None);
        }
    }

    #[test]
    fn a_renewal_is_due_in_the_last_quarter_of_the_lifetime_or_its_last_30_days() {
        let since = |year, day| {
            let mut params = rcgen::CertificateParams::new(vec!["edge-1".to_owned()]).unwrap();
            params.not_before = rcgen::date_time_ymd(year, 5, day);
            params.not_after = rcgen::date_time_ymd(2031, 5, 17);
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone()
        };
        let unix_s = days_since_1970(2031, 5, 17) * 86_400;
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
