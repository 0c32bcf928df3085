//! Connects to an HTTP listener that serves TLS, and explains why a handshake has failed.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;

use client::internals::NodeVerifier;
use member::internals::{read_certificates, read_key};
use member::tls::{CredentialsError, Fault};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError, ClientConfig};

use super::credentials::TlsChoices;

/// Opens verified connections to one node.
pub(super) struct HttpsConnector {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl HttpsConnector {
    /// Reads the files for the node at `address`, which is `HOST:PORT`.
    ///
    /// # Errors
    /// A file or the name is unusable.
    pub(super) fn new(address: &str, choices: TlsChoices) -> Result<Self, String> {
        let TlsChoices { ca_file, identity, server_name } = choices;
        let name = server_name.as_deref().unwrap_or_else(|| host_of(address));
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("`{name}` is no DNS name or IP address; give --server-name"))?;
        let verifier = verifier(ca_file.as_deref())?;
        let builder =
            ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier);
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                let chain = read_certificates(&cert).map_err(describe)?;
                let secret = read_key(&key).map_err(describe)?;
                builder.with_client_auth_cert(chain, secret).map_err(|error| {
                    format!("`{}` is no usable key of `{}`: {error}", key.display(), cert.display())
                })?
            }
        };
        Ok(Self { connector: Arc::new(config).into(), name })
    }

    pub(super) async fn connect(&self, address: &str) -> io::Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        self.connector.connect(self.name.clone(), stream).await
    }
}

/// Returns the reason and the remedy, if a refused certificate has caused `error`. The node has then
/// read no request. In TLS 1.3, its refusal arrives only in place of the response.
pub(super) fn refused_certificate(error: &(dyn Error + 'static)) -> Option<String> {
    let cause = std::iter::successors(Some(error), |&it| it.source())
        .find_map(|it| it.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())?;
    Some(match cause {
        rustls::Error::InvalidCertificate(fault) => match fault {
            CertificateError::NotValidForNameContext { .. } => {
                format!("{fault}; use such a name, or give it with --server-name")
            }
            CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYetContext { .. } => {
                client::Refusal::ServerExpired.to_string()
            }
            _ => format!(
                "the node's certificate is not trusted ({fault}); give its authority with --ca-file"
            ),
        },
        rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => {
            client::Refusal::CertificateExpired.to_string()
        }
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::DecryptError,
        ) => client::Refusal::TlsAlert.to_string(),
        _ => return None,
    })
}

fn verifier(ca_file: Option<&Path>) -> Result<Arc<NodeVerifier>, String> {
    let trusted = match ca_file {
        Some(file) => read_certificates(file).map_err(describe)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    NodeVerifier::new(trusted).ok_or_else(|| {
        "the node's certificate is not trusted; give its authority with --ca-file".to_owned()
    })
}

/// The member's own remedy for a missing file is about the cluster's certificates.
fn describe(error: CredentialsError) -> String {
    match error.fault() {
        Fault::Read(why) => format!("`{}` cannot be read: {why}", error.file().display()),
        _ => error.to_string(),
    }
}

/// Strips the port, and the brackets and the zone of IPv6.
fn host_of(address: &str) -> &str {
    let (host, _) = address.rsplit_once(':').expect("a parsed address has a port");
    let host = host.trim_matches(['[', ']']);
    host.split_once('%').map_or(host, |(ip, _)| ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_certificate_must_name_the_bare_host() {
        assert_eq!(["a.b:1", "[::1]:1", "[fe80::1%2]:1"].map(host_of), ["a.b", "::1", "fe80::1"]);
    }
}
