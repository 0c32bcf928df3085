//! The client's side of TLS. After the handshake it only converts bytes, so the generator makes the
//! same system calls as without it.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::ring::{cipher_suite, default_provider};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// This much, an earlier record and an incomplete reply fit into the inbox of a connection.
const RECEIVE_BYTES: usize = 32 * 1024;

#[derive(Debug)]
pub(super) struct TlsSession {
    state: ClientConnection,
    /// The requests that are not encrypted yet.
    pub(super) requests: Vec<u8>,
    /// The buffer for bytes from the socket.
    pub(super) records: Vec<u8>,
}

impl TlsSession {
    /// Completes a handshake on `socket`, and trusts only the certificate in the file `authority`.
    pub(super) fn open(socket: &OwnedFd, authority: &Path) -> io::Result<Self> {
        let mut stream = TcpStream::from(socket.try_clone()?);
        let authority = CertificateDer::from_pem_file(authority).map_err(io::Error::other)?;
        let name = stream.peer_addr()?.ip().into();
        let mut state = config(authority)
            .and_then(|config| ClientConnection::new(Arc::new(config), name))
            .map_err(io::Error::other)?;
        // The window of the load bounds the output.
        state.set_buffer_limit(None);
        while state.is_handshaking() {
            state.complete_io(&mut stream)?;
        }
        Ok(Self { state, requests: Vec::new(), records: vec![0; RECEIVE_BYTES] })
    }

    /// Moves the requests to `out`, as records.
    pub(super) fn encrypt(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        self.state.writer().write_all(&self.requests)?;
        self.requests.clear();
        while self.state.wants_write() {
            self.state.write_tls(out)?;
        }
        Ok(())
    }

    /// Decrypts the first `received` bytes of the buffer into `out`, and returns the length there.
    pub(super) fn decrypt(&mut self, received: usize, out: &mut [u8]) -> io::Result<usize> {
        let (mut records, mut length) = (&self.records[..received], 0);
        while !records.is_empty() && self.state.read_tls(&mut records)? > 0 {
            let progress = self.state.process_new_packets().map_err(io::Error::other)?;
            let end = length + progress.plaintext_bytes_to_read();
            let room = out
                .get_mut(length..end)
                .ok_or_else(|| io::Error::other("an answer is too long"))?;
            self.state.reader().read_exact(room)?;
            length = end;
        }
        Ok(length)
    }
}

/// Offers one cipher, so that all servers do the same work. Both rustls and OpenSSL prefer it.
fn config(authority: CertificateDer<'_>) -> Result<ClientConfig, rustls::Error> {
    let (mut provider, mut roots) = (default_provider(), RootCertStore::empty());
    provider.cipher_suites = vec![cipher_suite::TLS13_AES_256_GCM_SHA384];
    roots.add(authority)?;
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
