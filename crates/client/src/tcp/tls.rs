//! The settings and the state of TLS. Only this module and its `verifier` use rustls.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{AlertDescription, CertificateError, ClientConfig, ClientConnection};

use super::keyring::read_file;
use super::verifier::NodeVerifier;
use crate::{Credentials, Refusal};

/// The authorities, the client's certificate and the name to verify.
#[derive(Clone, Debug)]
pub(super) struct TlsConfig {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl TlsConfig {
    /// Reads the files of `credentials`, for a node at `host`.
    pub(super) fn load(credentials: &Credentials, host: &str) -> Result<Self, String> {
        let name = credentials.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("the server name `{name}` is no DNS name or IP address"))?;
        let roots = credentials.ca_file.as_deref().map_or_else(system_roots, read_roots)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(roots);
        let mut config = match (&credentials.cert_file, &credentials.key_file) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => builder
                .with_client_auth_cert(read_certificates(cert)?, read_key(key)?)
                .map_err(|error| {
                    format!("`{}` is no usable key of `{}`: {error}", key.display(), cert.display())
                })?,
            (Some(path), None) | (None, Some(path)) => {
                let path = path.display();
                return Err(format!("only `{path}` is given; give a certificate and its key file"));
            }
        };
        // A resumed session would skip the verification of both certificates.
        config.resumption = Resumption::disabled();
        Ok(Self { config: Arc::new(config), name })
    }

    pub(super) fn start(&self) -> io::Result<TlsSession> {
        let mut session = ClientConnection::new(Arc::clone(&self.config), self.name.clone())
            .map_err(io::Error::other)?;
        // The connection bounds what it queues.
        session.set_buffer_limit(None);
        Ok(TlsSession(Box::new(session)))
    }
}

/// A process reads them once, because they are hundreds of files.
fn system_roots() -> Result<Arc<NodeVerifier>, String> {
    static ROOTS: OnceLock<Arc<NodeVerifier>> = OnceLock::new();
    if let Some(roots) = ROOTS.get() {
        return Ok(Arc::clone(roots));
    }
    let roots = NodeVerifier::new(rustls_native_certs::load_native_certs().certs)
        .ok_or("the system has no certificate authorities; give a CA file")?;
    Ok(Arc::clone(ROOTS.get_or_init(|| roots)))
}

fn read_roots(path: &Path) -> Result<Arc<NodeVerifier>, String> {
    NodeVerifier::new(read_certificates(path)?)
        .ok_or_else(|| format!("`{}` has no valid certificate of an authority", path.display()))
}

/// The message leaves out the parser's error, which may quote a secret in a mistaken file.
fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read_file(path)?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        _ => Err(format!("`{}` has no certificate in PEM form", path.display())),
    }
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(read_file(path)?.as_bytes())
        .map_err(|_| format!("`{}` has no unencrypted private key in PEM form", path.display()))
}

/// The TLS state of one connection.
#[derive(Debug)]
pub(super) struct TlsSession(Box<ClientConnection>);

impl TlsSession {
    /// Writes the records that are due. rustls holds `plain` back until it has verified the node.
    pub(super) fn encrypt(&mut self, plain: &[u8], records: &mut impl Write) -> io::Result<()> {
        self.0.writer().write_all(plain)?;
        while self.0.wants_write() {
            self.0.write_tls(records)?;
        }
        Ok(())
    }

    /// Reads decrypted bytes, with at most one read of `socket`. Fails with `Interrupted` if that
    /// read has completed no record with data.
    pub(super) fn read(&mut self, mut socket: &TcpStream, space: &mut [u8]) -> io::Result<usize> {
        if !self.has_unread() {
            self.0.read_tls(&mut socket)?;
            self.0
                .process_new_packets()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
        self.0.reader().read(space).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::ErrorKind::Interrupted.into(),
            _ => error,
        })
    }

    /// Whether [`Self::read`] has a result without the socket.
    pub(super) fn has_unread(&self) -> bool {
        !self.0.is_handshaking() && !self.0.wants_read()
    }

    pub(super) fn close(&mut self) {
        // During a handshake, the node would log this alert as fatal.
        if !self.0.is_handshaking() {
            self.0.send_close_notify();
        }
    }
}

/// Returns the refusal, if one side's distrust has caused `error`.
pub(super) fn to_refusal(error: &io::Error) -> Option<Refusal> {
    Some(match error.get_ref()?.downcast_ref()? {
        rustls::Error::AlertReceived(alert) => match alert {
            AlertDescription::CloseNotify => return None,
            AlertDescription::CertificateExpired => Refusal::CertificateExpired,
            AlertDescription::CertificateRequired => Refusal::NoCredential,
            _ => Refusal::TlsAlert,
        },
        rustls::Error::InvalidCertificate(fault) => match fault {
            CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYetContext { .. } => Refusal::ServerExpired,
            CertificateError::NotValidForNameContext { .. } => Refusal::ServerName,
            _ => Refusal::ServerUntrusted,
        },
        _ => return None,
    })
}
