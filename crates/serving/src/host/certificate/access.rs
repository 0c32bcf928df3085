//! The authority of listeners and callers. The members do not trust it, and it lacks their secret.

use std::net::IpAddr;

use rcgen::{ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType};

use super::{
    AUTHORITY_DAYS, CERTIFICATE_TAG, CertificateError, CertificateFiles, authority, block,
    is_dns_name, issuer, key_pair, named, signing, validity,
};

const NAME: &str = "rlnode access authority";

/// The only side of a connection on which a certificate works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateUse {
    /// A listener. Its names are host names, which may begin with `*.`, or IP addresses.
    Server,
    /// A caller. Its name is a host name.
    Caller,
}

impl CertificateUse {
    /// Whether such a certificate can have `name`.
    pub fn permits(self, name: &str) -> bool {
        let is_of_server =
            name.parse::<IpAddr>().is_ok() || name.strip_prefix("*.").is_some_and(is_dns_name);
        is_dns_name(name) || (self == Self::Server && is_of_server)
    }
}

/// Signs for listeners and callers.
#[derive(Debug)]
pub struct AccessAuthority(Issuer<'static, KeyPair>);

impl AccessAuthority {
    /// Creates its files, valid for [`AUTHORITY_DAYS`] from the Unix time `unix_s`.
    ///
    /// # Errors
    /// [`CertificateError::Time`] and [`CertificateError::Signing`].
    pub fn create(unix_s: i64) -> Result<CertificateFiles, CertificateError> {
        let key = KeyPair::generate().map_err(signing)?;
        let signed = authority(NAME, validity(unix_s, AUTHORITY_DAYS)?).self_signed(&key);
        Ok(CertificateFiles {
            certificate: signed.map_err(signing)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Returns `None` unless the files come from [`Self::create`].
    pub fn read(files: &CertificateFiles) -> Option<Self> {
        let certificate = block(&files.certificate, CERTIFICATE_TAG)?;
        issuer(NAME, &certificate, key_pair(&files.key).ok()?).ok().map(Self)
    }

    /// Issues a certificate for one or more `names`, valid for `days` from the Unix time `unix_s`.
    ///
    /// # Errors
    /// [`CertificateError::Time`] and [`CertificateError::Signing`].
    pub fn issue(
        &self,
        purpose: CertificateUse,
        names: &[String],
        unix_s: i64,
        days: u32,
    ) -> Result<CertificateFiles, CertificateError> {
        let key = KeyPair::generate().map_err(signing)?;
        let mut params = named(&names[0], validity(unix_s, days)?);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![match purpose {
            CertificateUse::Server => ExtendedKeyUsagePurpose::ServerAuth,
            CertificateUse::Caller => ExtendedKeyUsagePurpose::ClientAuth,
        }];
        for name in names {
            params.subject_alt_names.push(match name.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(name.as_str().try_into().map_err(signing)?),
            });
        }
        let certificate = params.signed_by(&key, &self.0).map_err(signing)?.pem();
        Ok(CertificateFiles { certificate, key: key.serialize_pem() })
    }
}
