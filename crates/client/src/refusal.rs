//! Why a client and a node do not accept each other, and how an [`Error`] carries that.

use std::fmt;

use wire::{ErrorCode, VERSION};

use crate::Error;

/// Why a connection over TCP failed for its credentials. See [`Error::refusal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The node requires a credential, and the client has none.
    NoCredential,
    /// The node does not accept the token, or the name in the client's certificate.
    WrongCredential,
    /// The caller lacks the right `check`.
    NoRight,
    /// The node found the client's certificate expired, or not valid yet.
    CertificateExpired,
    /// The node sent another TLS alert, as for a certificate from a foreign authority.
    TlsAlert,
    /// The client does not trust the node's certificate.
    ServerUntrusted,
    /// The node's certificate has expired, or is not valid yet.
    ServerExpired,
    /// The node's certificate is for another name.
    ServerName,
    /// The credentials that the environment names have never been usable.
    Unusable,
}

/// Programs match on [`Error`] exhaustively, so a refusal is an [`Error::Rejected`]. Those that no
/// frame reports have codes from `0xff00`, which no node sends.
const CODES: [(Refusal, ErrorCode); 9] = [
    (Refusal::NoCredential, ErrorCode::NO_CREDENTIAL),
    (Refusal::WrongCredential, ErrorCode::WRONG_CREDENTIAL),
    (Refusal::NoRight, ErrorCode::NO_RIGHT),
    (Refusal::CertificateExpired, ErrorCode::Unknown(0xff00)),
    (Refusal::TlsAlert, ErrorCode::Unknown(0xff01)),
    (Refusal::ServerUntrusted, ErrorCode::Unknown(0xff02)),
    (Refusal::ServerExpired, ErrorCode::Unknown(0xff03)),
    (Refusal::ServerName, ErrorCode::Unknown(0xff04)),
    (Refusal::Unusable, ErrorCode::Unknown(0xff05)),
];

impl Refusal {
    pub(crate) fn from_code(code: ErrorCode) -> Option<Self> {
        CODES.into_iter().find_map(|(refusal, known)| (known == code).then_some(refusal))
    }

    pub(crate) fn to_error(self) -> Error {
        let (_, code) = CODES.into_iter().find(|it| it.0 == self).expect("each refusal has a code");
        Error::Rejected { code, versions: (VERSION, VERSION) }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoCredential => return ErrorCode::NO_CREDENTIAL.fmt(f),
            Self::WrongCredential => return ErrorCode::WRONG_CREDENTIAL.fmt(f),
            Self::NoRight => return ErrorCode::NO_RIGHT.fmt(f),
            Self::CertificateExpired => {
                "the client's certificate has expired or is not valid yet; renew it"
            }
            Self::TlsAlert => {
                "the node refused the TLS handshake; check that its `client_ca` has signed the \
                 client's certificate"
            }
            Self::ServerUntrusted => {
                "the node's certificate is not trusted; give its authority as the CA file"
            }
            Self::ServerExpired => {
                "the node's certificate has expired or is not valid yet; renew it"
            }
            Self::ServerName => {
                "the node's certificate is for another name; give that one as the server name"
            }
            Self::Unusable => {
                "the credentials in the `RLNODE_` variables are unusable; \
                 `Client::with_credentials` says why"
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_refusal_and_shows_its_message() {
        for (refusal, _) in CODES {
            assert_eq!(refusal.to_error().refusal(), Some(refusal));
            assert_eq!(refusal.to_error().to_string(), refusal.to_string());
        }
        assert_eq!(Error::Rejected { code: ErrorCode::Version, versions: (2, 2) }.refusal(), None);
    }
}
