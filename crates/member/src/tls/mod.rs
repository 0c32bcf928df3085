//! A node's credentials: certificates, the private key and the cluster secret.
//!
//! Peers use mutual TLS 1.3 and verify both certificates against one authority. They ignore host
//! names, so a certificate identifies its node at any address. 0-RTT and resumption are disabled,
//! so that every connection is fully verified.

pub(crate) mod files;
pub(crate) mod identity;
pub(crate) mod secret;
pub(crate) mod trust;
mod verifier;
pub(crate) mod x509;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::CertifiedNames;
use quinn::crypto::rustls::{NoInitialCipherSuite, QuicClientConfig, QuicServerConfig};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

pub use cluster::Identity;
pub use files::{CredentialsError, Fault};
pub(crate) use identity::certified_names;
pub(crate) use secret::Secret;
pub(crate) use trust::TlsTrust;
pub use x509::Expiry;

use files::{MemberAuthorities, MemberCertificate};
use verifier::ServerVerifier;

/// The ALPN id of the peer protocol. Rustls refuses a peer that does not offer it.
const ALPN: &[u8] = b"rlnode/1";

/// The paths of a node's credentials files.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsFiles {
    /// The authority's certificate, in PEM. The file holds several during a rotation.
    pub ca: PathBuf,
    /// This node's certificate followed by any intermediates, in PEM.
    pub cert: PathBuf,
    /// The private key in PEM, with the cluster secret as a second block.
    pub key: PathBuf,
    /// A separate file with the cluster secret, for key files that lack it.
    pub secret: Option<PathBuf>,
}

impl TlsFiles {
    /// The files at these paths. The key's file also has the cluster secret.
    #[must_use]
    pub fn new(ca: impl Into<PathBuf>, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { ca: ca.into(), cert: cert.into(), key: key.into(), secret: None }
    }

    /// Sets [`Self::secret`].
    #[must_use]
    pub fn with_secret(self, secret: Option<PathBuf>) -> Self {
        Self { secret, ..self }
    }

    /// The files that `rlnode cert` writes to `folder` for `node`.
    #[must_use]
    pub fn in_folder(folder: impl AsRef<Path>, node: &str) -> Self {
        let file = |name: String| folder.as_ref().join(name);
        Self::new(file("ca.pem".into()), file(format!("{node}.pem")), file(format!("{node}.key")))
    }
}

/// The credentials with which a node authenticates itself and verifies its peers.
#[derive(Clone)]
pub struct Credentials {
    authorities: Arc<MemberAuthorities>,
    own: Arc<MemberCertificate>,
    trust: TlsTrust,
    client: TlsDialer,
    server: Arc<QuicServerConfig>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("identity", self.identity()).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Reads the files and checks that they belong together.
    ///
    /// # Errors
    /// Reports the first unusable file.
    pub fn load(files: &TlsFiles) -> Result<Self, CredentialsError> {
        Self::join(
            files::read_authorities(&files.ca)?.into(),
            files::read_own(files)?.into(),
            files,
        )
    }

    /// Reads only the authorities of `files`, and keeps the certificate and the key.
    ///
    /// # Errors
    /// The file is unusable.
    #[doc(hidden)]
    pub fn with_authorities_of(&self, files: &TlsFiles) -> Result<Self, CredentialsError> {
        Self::join(files::read_authorities(&files.ca)?.into(), Arc::clone(&self.own), files)
    }

    /// Reads only the certificate and the key of `files`, and keeps the authorities.
    ///
    /// # Errors
    /// Reports the first unusable file.
    #[doc(hidden)]
    pub fn with_certificate_of(&self, files: &TlsFiles) -> Result<Self, CredentialsError> {
        Self::join(Arc::clone(&self.authorities), files::read_own(files)?.into(), files)
    }

    fn join(
        authorities: Arc<MemberAuthorities>,
        own: Arc<MemberCertificate>,
        files: &TlsFiles,
    ) -> Result<Self, CredentialsError> {
        let (client, server) = configs(&authorities.roots, &own.chain, &own.key)
            .map_err(|error| CredentialsError::new(&files.cert, Fault::Unusable(error)))?;
        let chain = own.chain.iter().map(|it| it.to_vec()).collect();
        let trust = TlsTrust { authorities: authorities.certificates.clone(), chain };
        Ok(Self { authorities, own, trust, client, server })
    }

    /// Returns the identity in this node's certificate. Of several DNS names, that is the first.
    #[must_use]
    #[doc(hidden)]
    pub fn identity(&self) -> &Identity {
        &self.own.names.identity
    }

    /// Returns all names that this node may take.
    #[doc(hidden)]
    #[must_use]
    pub fn names(&self) -> &CertifiedNames {
        &self.own.names
    }

    /// The secret that the whole cluster shares.
    #[must_use]
    #[doc(hidden)]
    pub fn secret(&self) -> &Secret {
        &self.own.secret
    }

    /// Returns the earliest expiry in the certificate chain.
    #[must_use]
    pub fn expiry(&self) -> Expiry {
        self.own.expiry
    }

    /// Returns warnings for the operator, as complete sentences.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.own.warnings
    }

    /// Returns whether no trusted authority signed the certificate, ignoring its dates. If so,
    /// either the authority's file or the certificate is wrong.
    #[must_use]
    #[doc(hidden)]
    pub fn has_untrusted_issuer(&self) -> bool {
        !self.trust.trusts(&self.trust)
    }

    /// Returns the certificates.
    #[must_use]
    #[doc(hidden)]
    pub fn trust(&self) -> &TlsTrust {
        &self.trust
    }

    pub(crate) fn client(&self) -> TlsDialer {
        self.client.clone()
    }

    pub(crate) fn server(&self) -> Arc<QuicServerConfig> {
        Arc::clone(&self.server)
    }
}

/// The dialling side of TLS.
#[derive(Clone)]
pub(crate) struct TlsDialer {
    config: ClientConfig,
    verifier: Arc<ServerVerifier>,
}

impl TlsDialer {
    /// Returns the configuration for one dial, and a handle that later names the node it reached.
    pub(crate) fn dial(&self) -> Result<(Arc<QuicClientConfig>, DialedPeer), NoInitialCipherSuite> {
        let verifier = Arc::new(self.verifier.for_new_dial());
        let mut config = self.config.clone();
        config.dangerous().set_certificate_verifier(Arc::clone(&verifier) as _);
        Ok((Arc::new(QuicClientConfig::try_from(config)?), DialedPeer(verifier)))
    }
}

pub(crate) struct DialedPeer(Arc<ServerVerifier>);

impl DialedPeer {
    /// Returns the only name in the peer's certificate. It is unverified if the handshake failed.
    pub(crate) fn name(&self) -> Option<String> {
        self.0.presented()?.only().map(str::to_owned)
    }
}

/// Builds the client and server TLS configurations.
fn configs(
    roots: &Arc<RootCertStore>,
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
) -> Result<(TlsDialer, Arc<QuicServerConfig>), String> {
    // Name the provider explicitly: the embedding program may have installed another default.
    let provider = Arc::new(ring::default_provider());
    let verifier = Arc::new(ServerVerifier::new(&provider, roots));
    let config = client_config(&provider, &verifier, chain, key).map_err(|e| e.to_string())?;
    let client = TlsDialer { config, verifier };
    let server = server_config(&provider, roots, chain, key).map_err(|e| e.to_string())?;
    let text = |error: NoInitialCipherSuite| error.to_string();
    // Fail at startup instead of at the first dial.
    client.dial().map_err(text)?;
    let server = QuicServerConfig::try_from(server).map_err(text)?;
    Ok((client, Arc::new(server)))
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    verifier: &Arc<ServerVerifier>,
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
) -> Result<ClientConfig, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(verifier) as _)
        .with_client_auth_cert(chain.to_vec(), key.clone_key())?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config.enable_early_data = false;
    Ok(config)
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    let (own_roots, own_provider) = (Arc::clone(roots), Arc::clone(provider));
    let verifier = WebPkiClientVerifier::builder_with_provider(own_roots, own_provider)
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.to_vec(), key.clone_key())?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Ok(config)
}
